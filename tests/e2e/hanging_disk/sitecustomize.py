"""Python imports this at the start of a process in whose path it lies: the syncs of a node wait for a lock (`__init__.py`)."""

import fcntl
import os
import sys
from pathlib import Path


def behind_lock(sync, lock):
    def wait_and_sync(descriptor):
        with lock.open("a") as file:
            fcntl.flock(file, fcntl.LOCK_SH)
        sync(descriptor)

    return wait_and_sync


if "serve" in sys.orig_argv:
    _LOCK = Path(f"{Path(sys.orig_argv[sys.orig_argv.index('--config') + 1]).parent}.hang")
    os.fsync, os.fdatasync = behind_lock(os.fsync, _LOCK), behind_lock(os.fdatasync, _LOCK)
