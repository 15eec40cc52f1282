"""Lets those who ask the same at the same references have one answer: git makes a clone's pack once, whoever asks.

    first who asks --> git --> file without a name --+--> first
    asks the same, meanwhile or within a minute -----+--> second, each at its own pace
                                                     +--> ...
    the last reader leaves before its end --> git ends, the file is gone

The file is unlinked before it is written, so nothing of it outlives the process. What a slow reader has not taken lies in
the file and not in memory, and git is done at its own pace. Where the disk takes no more, the rest goes to those who read already,
a chunk at a time and at the pace of the slowest.

Rule: an answer is for those alone who may have it anyway: each request was let in and verified by itself, and finds an
answer only at the very snapshot that it was verified at.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import tempfile
from collections.abc import AsyncGenerator, Awaitable, Callable, Hashable
from functools import partial
from pathlib import Path
from typing import Final, Protocol

from meshnode.base.errors import MeshError
from meshnode.config import LimitSettings
from meshnode.git.disk.files import on_disk
from meshnode.git.disk.layout import alternates_of

KEPT_S: Final = 60.0
"""How long a whole answer waits for the next one who asks: a storm of builds begins within seconds."""
ANSWERS_MAX: Final = 256
"""Kept or being made, each an open file; more are made for one reader alone."""
SMALL_BYTES: Final = 1 << 20
"""How much of an answer stays in memory; most repositories' clones need no file."""
PARTS: Final = 4
"""An answer of more than this part of the room is for one reader alone: it would push out all others."""
ALTERNATES_MAX: Final = 16
RETRY_S: Final = 60.0
"""How long answers are made for one reader alone after the disk refused one."""


def _open_nameless(directory: Path) -> int:
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        return os.dup(file.fileno())


class Maker(Protocol):
    """Makes one answer."""

    def chunks(self) -> AsyncGenerator[bytes, None]:
        """Yield the answer; closed early, it ends whatever it has started."""
        ...

    def is_whole(self) -> bool:
        """Whether what was yielded is what everyone who asks is to get, and no complaint."""
        ...


class SharedAnswers:
    """Answers by what was asked, of one node."""

    def __init__(
        self,
        directory: Path,
        limits: LimitSettings,
        count: Callable[[str], None] = lambda _: None,
        *,
        open_file: Callable[[Path], int] = _open_nameless,
        era: Callable[[], int] = lambda: 0,
        free_bytes: Callable[[], int | None] = lambda: None,
    ) -> None:
        """`limits.clone_cache_bytes` bounds all answers together, by what they are expected to take; 0 shares nothing.

        `count` is told of each request: "made", "shared" or "alone". `era` grows when a damaged copy goes: a fork's answer may have its bytes.
        Of `free_bytes`, where that is known, answers take half at most: writes need the same disk.
        """
        self._open_file = partial(open_file, directory)
        self._limits = limits
        self._count = count
        self._era = era
        self._free_bytes = free_bytes
        self._answers: dict[Hashable, _Answer] = {}
        self._read_out: set[_Answer] = set()
        """Nobody else gets them, and somebody still reads them: they take their room until then."""
        self._alone_until_s = 0.0

    async def stream(
        self,
        key: Hashable,
        snapshot: object,
        *,
        make: Callable[[], Maker],
        expect_bytes: Callable[[], Awaitable[int]],
        chunk_bytes: int,
    ) -> AsyncGenerator[bytes, None]:
        """Yield the answer to `key` at a snapshot, in chunks of at most `chunk_bytes`. `expect_bytes` tells about how long
        it will be.

        Raises what the maker raises, for everyone who waits for its answer.
        """
        key = (self._era(), key)
        answer = self._find(key, snapshot)
        if answer is None and self._limits.clone_cache_bytes:
            size_bytes = max(SMALL_BYTES, await expect_bytes())
            answer = self._find(key, snapshot) or self._begin(key, snapshot, size_bytes, make)
        if answer is None:
            self._count("alone")
            async with contextlib.aclosing(make().chunks()) as chunks:
                async for chunk in chunks:
                    yield chunk
            return
        reader = answer.join()
        try:
            while chunk := await answer.read(reader, chunk_bytes):
                yield chunk
        finally:
            answer.leave(reader)
            if not answer.readers:
                self._read_out.discard(answer)
                answer.close_if_unused()
                if not answer.is_whole:
                    self._forget(key, answer)
                    await answer.stop()

    def _find(self, key: Hashable, snapshot: object) -> _Answer | None:
        answer = self._answers.get(key)
        if answer is None or answer.snapshot is not snapshot or not answer.takes_readers:
            return None
        self._count("shared")
        return answer

    def _begin(self, key: Hashable, snapshot: object, size_bytes: int, make: Callable[[], Maker]) -> _Answer | None:
        if size_bytes > self._limits.clone_cache_bytes // PARTS or not self._has_room(size_bytes):
            return None
        self._count("made")
        if key in self._answers:
            self._forget(key, self._answers[key])
        answer = self._answers[key] = _Answer(snapshot, size_bytes, self._open_file)
        answer.begin(make(), lambda made: self._ended(key, made))
        return answer

    def _has_room(self, size_bytes: int) -> bool:
        if asyncio.get_running_loop().time() < self._alone_until_s:
            return False
        idle = [key for key, answer in self._answers.items() if answer.is_whole and not answer.readers]
        while idle and not self._fits(size_bytes):
            self._forget(idle[0], self._answers[idle.pop(0)])
        return self._fits(size_bytes)

    def _fits(self, size_bytes: int) -> bool:
        there = [*self._answers.values(), *self._read_out]
        wanted, free = size_bytes + sum(answer.size_bytes for answer in there), self._free_bytes()
        if free is not None and wanted > free // 2:
            return False
        return wanted <= self._limits.clone_cache_bytes and len(there) < ANSWERS_MAX

    def _ended(self, key: Hashable, answer: _Answer) -> None:
        loop = asyncio.get_running_loop()
        if not answer.is_kept:
            self._alone_until_s = loop.time() + RETRY_S
        if answer.is_whole and self._answers.get(key) is answer:
            answer.timer = loop.call_later(KEPT_S, self._forget, key, answer)
        else:
            self._forget(key, answer)

    def _forget(self, key: Hashable, answer: _Answer) -> None:
        """Let nobody else have it; the file goes with its last reader."""
        if self._answers.get(key) is not answer:
            return
        del self._answers[key]
        if answer.timer is not None:
            answer.timer.cancel()
        answer.is_forgotten = True
        answer.close_if_unused()
        if answer.readers:
            self._read_out.add(answer)


class _Answer:
    """One answer while it is made, and after."""

    def __init__(self, snapshot: object, size_bytes: int, open_file: Callable[[], int]) -> None:
        self.snapshot = snapshot
        self.readers: dict[object, int] = {}
        """How far each has read."""
        self.timer: asyncio.TimerHandle | None = None
        """Ends the time for which the answer is kept."""
        self._expected_bytes = size_bytes
        self.is_whole = False
        self.is_forgotten = False
        self.is_kept = True
        """Whether the store has taken all of it so far."""
        self._store = _Store(open_file)
        self._made_bytes = 0
        self._last = b""
        """The last chunk that was made, where it is not in the store."""
        self._is_over = False
        self._changed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    @property
    def size_bytes(self) -> int:
        """What it takes, as expected, or as it is where that is more."""
        return max(self._expected_bytes, self._store.size)

    @property
    def takes_readers(self) -> bool:
        """Whether one who comes now can have all of it, and should."""
        return self.is_whole or (self.is_kept and not self._is_over)

    def begin(self, maker: Maker, on_end: Callable[[_Answer], None]) -> None:
        """Have it made."""
        # Owned by its readers: the last one that leaves early ends it and waits for that.
        self._task = asyncio.create_task(self._make(maker, on_end), name="shared answer")

    def join(self) -> object:
        """Add a reader, at the beginning."""
        reader = object()
        self.readers[reader] = 0
        return reader

    def leave(self, reader: object) -> None:
        """Remove a reader."""
        del self.readers[reader]
        self._wake()

    async def read(self, reader: object, size: int) -> bytes:
        """Return a reader's next bytes, at most `size`; b"" at the end. Raises what ended the answer early."""
        at = self.readers[reader]
        while at >= self._made_bytes and not self._is_over:
            await self._changed.wait()
        if at >= self._made_bytes:
            assert self._task is not None
            await asyncio.wait({self._task})
            self._task.result()
            return b""
        if at < self._store.size:
            chunk = await self._store.read(at, size)
        else:
            chunk = self._last[at - self._made_bytes :][:size]
        self.readers[reader] += len(chunk)
        if not self.is_kept:
            self._wake()
        return chunk

    async def stop(self) -> None:
        """End what makes it."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    def close_if_unused(self) -> None:
        """Give the disk's room back. An exception's frames may hold this object for days."""
        if self.is_forgotten and self._is_over and not self.readers:
            self._store.close()

    async def _make(self, maker: Maker, on_end: Callable[[_Answer], None]) -> None:
        try:
            async with contextlib.aclosing(maker.chunks()) as chunks:
                async for chunk in chunks:
                    await self._add(chunk)
                    self._wake()
            self.is_whole = self.is_kept and maker.is_whole()
        finally:
            self._is_over = True
            on_end(self)
            self.close_if_unused()
            self._wake()

    async def _add(self, chunk: bytes) -> None:
        if self.is_kept:
            try:
                await self._store.write(chunk)
            except MeshError:
                self.is_kept = False
        if not self.is_kept:
            while any(at < self._made_bytes for at in self.readers.values()):
                await self._changed.wait()
            self._store.close()
            self._last = chunk
        self._made_bytes += len(chunk)

    def _wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()


class _Store:
    """Bytes that are appended and read anywhere: in memory while they are few, then in a file without a name."""

    def __init__(self, open_file: Callable[[], int]) -> None:
        self.size = 0
        self._open_file = open_file
        self._small = bytearray()
        self._file: int | None = None

    def close(self) -> None:
        """Keep nothing. Idempotent."""
        self._small.clear()
        file, self._file = self._file, None
        if file is not None:
            with contextlib.suppress(OSError):  # of a write that nobody needs any more
                os.close(file)

    __del__ = close

    async def write(self, data: bytes) -> None:
        """Append; after an error it is as before. Raises as `on_disk`."""
        if self._file is None and self.size + len(data) <= SMALL_BYTES:
            self._small += data
        else:
            await on_disk(self._write, data)
            self._small.clear()
        self.size += len(data)

    def _write(self, data: bytes) -> None:
        if self._file is None:
            file = self._open_file()
            try:
                _write_all(file, bytes(self._small), 0)
            except OSError:
                os.close(file)
                raise
            self._file = file  # from here on it is read there, so all that was in memory must be in it
        _write_all(self._file, data, self.size)

    async def read(self, at: int, size: int) -> bytes:
        """What is there from `at` on, at most `size` bytes."""
        size = min(size, self.size - at)
        if self._file is None:
            return bytes(self._small[at : at + size])
        return await on_disk(os.pread, self._file, size, at)


def _write_all(file: int, data: bytes, at: int) -> None:
    rest = memoryview(data)
    while rest:
        written = os.pwrite(file, rest, at)
        rest, at = rest[written:], at + written


def packs_bytes(repository: Path) -> int:
    """About how long a whole clone is: the packs of a repository, and of those it shares objects with. Blocking."""
    total = 0
    known: set[Path] = set()
    waiting = [repository]
    while waiting and len(known) < ALTERNATES_MAX:
        place = waiting.pop()
        if place in known:
            continue
        known.add(place)
        with contextlib.suppress(FileNotFoundError), os.scandir(place / "objects" / "pack") as entries:
            total += sum(entry.stat().st_size for entry in entries if entry.name.endswith(".pack"))
        waiting += [objects.parent for objects in alternates_of(place)]
    return total
