"""Python imports this at the start of a process in whose path it lies: a file with its pid, or its parent's, shifts `time.time_ns`.

That is what `SystemClock` reads. `time.time` stays: gRPC makes deadlines of it and compares them with the machine's clock.
"""

import os
import time
from contextlib import suppress
from pathlib import Path

_FOLDER = Path(os.environ["CLOCK_STEPS_FOLDER"])
_time_ns = time.time_ns


def shifted_ns():
    for pid in (os.getpid(), os.getppid()):
        with suppress(FileNotFoundError):
            return _time_ns() + int((_FOLDER / str(pid)).read_text()) * 1_000_000_000
    return _time_ns()


time.time_ns = shifted_ns
