"""gRPC's server, made to take in many calls in one turn of the event loop.

`grpc.aio` asks its core for one call at a time, and five turns pass until it asks again. On a busy node a turn takes milliseconds or more:
calls that came together would begin one by one, and a health call would wait behind all of them until the node counts as silent.
Here each method has a lane of its own, which asks for its next call, and one more with each call that it gets.

Rule: this rests on the inside of the pinned grpcio; `tests/unit/rpc/pipeline/test_intake.py` fails where a newer one differs.
Source: grpc/_cython/_cygrpc/aio/server.pyx.pxi.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Mapping, Sequence
from importlib import import_module
from typing import Any, Final

import grpc

LANES_MAX: Final = 16
"""Calls of one method that begin in one turn."""
CALLS_MAX: Final = 8_192
"""Calls that are let in before a token was looked at; the rest is refused without reading a body. What `admission.py`,
`first_messages.py` and `key_search.py` allow all others leaves room to nodes."""

_CORE: Final[Any] = import_module("grpc._cython.cygrpc")


class _Server(_CORE.AioServer):  # type: ignore[misc]
    """Asks for calls of unknown methods alone, which it refuses."""

    def _make_request_call_future(self, method: bytes | None) -> Any:
        if method is None:
            return super()._make_request_call_future(None)
        return asyncio.get_running_loop().create_future()


class Intake:
    """Takes calls to their handlers, by path. Made inside the loop."""

    def __init__(
        self, handlers: Mapping[str, grpc.RpcMethodHandler[Any, Any]], options: Sequence[tuple[str, int]]
    ) -> None:
        logging.getLogger(_CORE.__name__).addFilter(_is_more_than_a_client_gone)
        self._loop = asyncio.get_running_loop()
        self._server = _Server(self._loop, None, (), (), tuple(options), None)
        self._server.add_registered_method_handlers(dict(handlers))
        self._resolver = _CORE._MethodResolver([], dict(handlers))  # noqa: SLF001
        self._lane_counts = Counter(dict.fromkeys(handlers, 0))
        self._lanes: set[asyncio.Task[None]] = set()
        self._calls: set[asyncio.Task[None]] = set()

    def listen(self, address: str, credentials: grpc.ServerCredentials | None) -> int:
        """The port that it has at host:port; 0 where that cannot be had."""
        if credentials is None:
            return int(self._server.add_insecure_port(address.encode()))
        return int(self._server.add_secure_port(address.encode(), credentials))

    async def start(self) -> None:
        """Begin to take calls."""
        await self._server.start()
        for path in self._lane_counts:
            self._add_lane(path)

    async def stop(self, grace_ms: int) -> None:
        """Take no new calls, let running ones end for `grace_ms`, then cancel them. Idempotent."""
        await self._server.shutdown(grace_ms / 1000)
        if self._lanes:
            await asyncio.wait(self._lanes)

    def _add_lane(self, path: str) -> None:
        if self._lane_counts[path] < LANES_MAX:
            self._lane_counts[path] += 1
            lane = self._loop.create_task(self._take_calls(path), name=f"lane {path}")
            self._lanes.add(lane)
            lane.add_done_callback(self._lanes.discard)

    async def _take_calls(self, path: str) -> None:
        loop, method = self._loop, path.encode()
        while self._server.is_running():  # to ask a server that has stopped would end the process
            try:
                state = await self._server._request_registered_call(method)  # noqa: SLF001
            except _CORE._RequestCallError:  # noqa: SLF001 - it stops, or the call has ended before it began
                continue
            work = _CORE._handle_rpc(path, self._resolver, (), state, loop, len(self._calls) >= CALLS_MAX)  # noqa: SLF001
            call = loop.create_task(_CORE._schedule_rpc_coro(work, state, loop, path), name="rpc_task")  # noqa: SLF001
            self._calls.add(call)
            call.add_done_callback(self._calls.discard)
            self._add_lane(path)


def _is_more_than_a_client_gone(record: logging.LogRecord) -> bool:
    """An answer that could not be sent is an error to gRPC, with a traceback, unless it knows by then that the client has left."""
    return not (record.exc_info and isinstance(record.exc_info[1], grpc.aio.InternalError))
