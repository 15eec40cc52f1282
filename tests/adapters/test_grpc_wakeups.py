"""A server's loop takes all of gRPC's wake-ups at once; else the thread that sends them comes to wait for it."""

from __future__ import annotations

import subprocess
import sys

SERVER = """
import asyncio, time
import grpc
from meshnode.app.process import run_server

CALLS = 1_000


async def serve():
    arrived, may_end = asyncio.Semaphore(0), asyncio.Event()

    async def answer(request, _):
        arrived.release()
        await may_end.wait()
        return request

    server = grpc.aio.server()
    server.add_registered_method_handlers("t.S", {"M": grpc.unary_unary_rpc_method_handler(answer)})
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        calls = [channel.unary_unary("/t.S/M")(b"") for _ in range(CALLS)]
        for _ in calls:
            await arrived.acquire()
        may_end.set()
        passes = 0
        while not all(call.done() for call in calls):
            until = time.process_time() + 0.005
            while time.process_time() < until:  # a busy node
                pass
            passes += 1
            await asyncio.sleep(0)
    await server.stop(0)
    print(passes)
    return 0


run_server(serve)
"""


def test_a_thousand_calls_end_in_few_passes_of_a_busy_loop() -> None:
    done = subprocess.run([sys.executable, "-c", SERVER], capture_output=True, text=True, timeout=120, check=True)
    assert int(done.stdout) < 1_000  # one operation a pass: some 3,000
