"""Writes the log in a thread of its own, so that a disk that hangs, or a pipe that nobody reads, stops no request.

Rule: whoever logs never waits. Lines go out in their order, and whole; those that cannot are counted and nothing else happens.
"""

from __future__ import annotations

import contextlib
import os
import select
import stat
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from queue import SimpleQueue
from typing import Final

from meshnode.telemetry.log_rotation import LogRotation

WAITING_BYTES_MAX: Final = 16 << 20
"""Some 25,000 lines of the access log."""
PAUSE_S: Final = 0.05
"""After each write. Lines that come meanwhile share the next one: the loop hands over the interpreter once for all of them."""
FLUSH_S: Final = 2.0
"""How long a process that ends waits for its last lines."""


class LogWriter:
    """Takes lines for a descriptor, of which it keeps a copy until `close`.

    `on_lost` is told the number of lines that will never be written; `tell` gives the line of an event and its fields.
    A regular file is rotated at `bytes_max`; 0: never.
    """

    def __init__(
        self,
        fd: int,
        on_lost: Callable[[int], None],
        tell: Callable[[str, Mapping[str, object]], bytes],
        *,
        bytes_max: int = 0,
    ) -> None:
        self._fd = os.dup(fd)
        self._is_file = stat.S_ISREG(os.fstat(fd).st_mode)
        self._on_lost = on_lost
        self._tell = tell
        self._rotation = LogRotation(self._fd, bytes_max) if bytes_max and self._is_file else None
        self._is_rotation_failing = False
        self._waiting: SimpleQueue[bytes | threading.Event | None] = SimpleQueue()
        # Of each pair those who log change the first and the thread the second, so they need no lock in common.
        self._bytes_given = self._bytes_done = 0
        self._lines_refused = self._lines_failed = 0
        self._lines_told = 0
        self._rest = b""
        """Of a line of which the disk took a part. It goes out before the next, else that one would be unreadable too."""
        threading.Thread(target=self._run, name="log", daemon=True).start()

    def put(self, line: bytes) -> None:
        """Have a line written, with its line break. One caller at a time."""
        if self._bytes_given - self._bytes_done + len(line) > WAITING_BYTES_MAX:
            self.lose()
            return
        self._bytes_given += len(line)
        self._waiting.put(line)

    def lose(self) -> None:
        """Count a line that did not come about. One caller at a time."""
        self._lines_refused += 1
        self._on_lost(1)

    def flush(self) -> None:
        """Wait until the lines so far are written or lost, for `FLUSH_S` at most. Not for the event loop."""
        done = threading.Event()
        self._waiting.put(done)
        done.wait(FLUSH_S)

    def close(self) -> None:
        """Have the thread end after the lines so far."""
        self._waiting.put(None)

    def _run(self) -> None:
        self._rest = b"\n" if self._is_file and _ends_within_a_line(self._fd) else b""
        while True:
            taken = [self._waiting.get()]
            taken += [self._waiting.get() for _ in range(self._waiting.qsize())]
            lines = [one for one in taken if isinstance(one, bytes)]
            if lines and self._write_lines(lines):
                self._report_losses()
            self._bytes_done += sum(map(len, lines))
            for one in taken:
                if isinstance(one, threading.Event):
                    one.set()
            if None in taken:
                with contextlib.suppress(OSError):
                    os.close(self._fd)
                return
            if len(lines) == len(taken):
                time.sleep(PAUSE_S)

    def _write_lines(self, lines: list[bytes]) -> bool:
        data = b"".join(lines)
        self._make_room(len(data))
        if failed := self._write(data):
            self._count_failed(failed)
        return not failed

    def _make_room(self, size_bytes: int) -> None:
        """Where that fails the file grows, and says so once."""
        try:
            is_new = self._rotation is not None and self._rotation.make_room(size_bytes)
        except OSError as error:
            if not self._is_rotation_failing:
                self._is_rotation_failing = not self._write(self._tell("log_not_rotated", {"error": str(error)}))
            return
        self._is_rotation_failing = False
        if is_new:
            if self._rest.strip():
                self._count_failed(1)
            self._rest = b""

    def _count_failed(self, lines: int) -> None:
        self._lines_failed += lines
        self._on_lost(lines)

    def _report_losses(self) -> None:
        lost = self._lines_refused + self._lines_failed
        untold = lost - self._lines_told
        if untold > 0 and not self._write(self._tell("log_lines_lost", {"lines": untold})):
            self._lines_told = lost

    def _write(self, lines: bytes) -> int:
        """Returns how many of the lines were not even begun."""
        data, is_begun = self._rest + lines, bool(self._rest)
        at = 0
        with contextlib.suppress(OSError):
            while at < len(data):
                at += self._write_some(data, at)
                is_begun = data[at - 1 : at] != b"\n"
        end = data.index(b"\n", at) + 1 if is_begun else at
        self._rest = data[at:end]
        return data.count(b"\n", end)

    def _write_some(self, data: bytes, at: int) -> int:
        end = len(data)
        if not self._is_file:  # where several processes share a pipe, only so much stays in one piece: pipe(7)
            end = data.rfind(b"\n", at, at + select.PIPE_BUF) + 1 or data.index(b"\n", at) + 1
        while True:
            try:
                return os.write(self._fd, memoryview(data)[at:end])
            except BlockingIOError:  # whoever shares the pipe has made it so
                room = select.poll()
                room.register(self._fd, select.POLLOUT)
                room.poll()


def _ends_within_a_line(fd: int) -> bool:
    """Whether the last process left a part of a line in the file, or a power cut left zeros."""
    with contextlib.suppress(OSError), Path(f"/proc/self/fd/{fd}").open("rb") as file:  # `fd` may be for writing only
        file.seek(-1, os.SEEK_END)
        return file.read(1) != b"\n"
    return False
