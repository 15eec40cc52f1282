"""Python imports this at the start of a process in whose path it lies: a node's disk is as `__init__.py` says."""

import errno
import fcntl
import os
import sys
from pathlib import Path


def fail_as_ordered(call, path):
    try:
        place = str(Path(f"{_NODE}.{call}").readlink())
    except FileNotFoundError:
        return
    if str(path).startswith(place):
        raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))


def sick(sync):
    def wait_and_sync(descriptor):
        with Path(f"{_NODE}.hang").open("a") as file:
            fcntl.flock(file, fcntl.LOCK_SH)
        fail_as_ordered("sync", Path(f"/proc/self/fd/{descriptor}").readlink())
        sync(descriptor)

    return wait_and_sync


def see(event, arguments):
    if event == "open":
        fail_as_ordered(event, arguments[0])


if "serve" in sys.orig_argv:
    _NODE = Path(sys.orig_argv[sys.orig_argv.index("--config") + 1]).parent
    os.fsync, os.fdatasync = sick(os.fsync), sick(os.fdatasync)
    sys.addaudithook(see)
