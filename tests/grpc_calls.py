"""Which calls of gRPC are still in memory: as long as one is, its closed channel goes on dialling."""

import gc
from contextlib import contextmanager

import grpc


@contextmanager
def counting_calls():
    """Gives what counts those that were made since; nothing looks for cycles meanwhile."""

    def find():
        return {one for one in gc.get_objects() if grpc.aio.Call in type(one).__mro__}

    gc.disable()
    try:
        before = find()  # those of other tests may go at any time
        yield lambda: len(find() - before)
    finally:
        gc.enable()
