"""Which calls of gRPC are still in memory: as long as one is, its closed channel goes on dialling."""

import asyncio
import gc
from contextlib import contextmanager

import grpc


async def _end_of_their_tasks():
    """gRPC runs a task for a call, which may end some turns of the loop after it."""
    source = grpc.aio._call.__file__
    files = {
        task: getattr(getattr(task.get_coro(), "cr_code", None), "co_filename", "") for task in asyncio.all_tasks()
    }
    if theirs := [task for task, file in files.items() if file == source]:
        _, pending = await asyncio.wait(theirs, timeout=60)
        assert not pending


@contextmanager
def counting_calls():
    """Gives what counts those that were made since; nothing looks for cycles meanwhile."""

    def find():
        return {one for one in gc.get_objects() if grpc.aio.Call in type(one).__mro__}

    async def count():
        await _end_of_their_tasks()
        await asyncio.sleep(0)  # the callbacks of one that has just ended
        return len(find() - before)

    gc.disable()
    try:
        before = find()  # those of other tests may go at any time
        yield count
    finally:
        gc.enable()
