"""The lines of a replica's history, and how one is found without reading the others: a busy replica's has megabytes.

    <first 16 hex digits of the SHA-256 of the JSON> <JSON of the round> LF

An append is durable when it returns, so a line that is cut short was never promised to anyone: it is ignored and
overwritten (no line end, or zeros where a block never reached the disk). A bad line anywhere else is damage.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from io import BytesIO
from pathlib import Path
from typing import BinaryIO, Final

from meshnode.base.errors import Corrupt
from meshnode.base.ids import Generation
from meshnode.core.round import Round, decode_round, encode_round
from meshnode.git.disk.files import read_at

_TAIL_BYTES: Final = 16 << 10
_BUFFER_BYTES: Final = 64 << 10
_BLOCK_BYTES: Final = 1 << 20
"""What is copied or searched at once: a search holds the interpreter, and a thread keeps the memory that it has had."""
_CHECKSUM_DIGITS: Final = 16
_BASE: Final = re.compile(rb'"base_generation":([0-9]{1,19})[,}]')


class Lines:
    """The whole lines of an open file, each without its end; places are offsets at which one begins."""

    def __init__(self, file: BinaryIO, end: int) -> None:
        self._file = file
        self.end: Final = end

    def blocks(self, start: int, end: int) -> Iterator[bytes]:
        """The bytes between two places, in pieces."""
        return (self._read(at, min(at + _BLOCK_BYTES, end)) for at in range(start, end, _BLOCK_BYTES))

    def _read(self, start: int, end: int) -> bytes:
        self._file.seek(start)
        return self._file.read(end - start)

    def each(self, start: int = 0) -> Iterator[bytes]:
        """The lines from a place on."""
        self._file.seek(start)
        while start < self.end and (line := self._file.readline()):
            start += len(line)
            yield line[:-1]

    def having(self, wanted: bytes, start: int) -> Iterator[bytes]:
        """Those lines from a place on that have these bytes, the last one first."""
        end, size = self.end, _BLOCK_BYTES
        while end > start:
            place = self.next_place(max(start, end - size), end)
            data = self._read(place, end)
            at = len(data)
            while (found := data.rfind(wanted, 0, at)) >= 0:
                at = data.rfind(b"\n", 0, found) + 1
                yield data[at : data.index(b"\n", found)]
            end, size = place, _BLOCK_BYTES if data else 2 * size

    def next_place(self, offset: int, limit: int | None = None) -> int:
        """The first place from an offset on, or `limit`."""
        if offset <= 0:
            return 0
        self._file.seek(offset - 1)
        return offset - 1 + len(self._file.readline((self.end if limit is None else limit) - offset + 1))

    def last_place(self, is_early: Callable[[bytes], bool]) -> int:
        """That of the last line which `is_early`, where all before it are too; else of some early one, or 0."""
        low, high = 0, self.end
        middle = max(high // 2, high - _TAIL_BYTES)  # mostly it is one of the last
        while middle > low:
            place = self.next_place(middle, high)
            if place < high and is_early(self._file.readline()[:-1]):
                low = place
            else:
                high = middle
            middle = (low + high) // 2
        return low

    def place_after(self, generation: Generation) -> int:
        """A place behind which all rounds beyond a generation stand: that of the first of them, unless lines are damaged."""
        return self.last_place(lambda line: base_of(line) <= generation and is_sound(line))


@contextmanager
def open_lines(path: Path) -> Iterator[Lines]:
    """The lines that a file has now; none where it is not there."""
    try:
        file = path.open("rb", _BUFFER_BYTES)
    except FileNotFoundError:
        yield Lines(BytesIO(), 0)
        return
    with file:
        yield Lines(file, tail_of(file.fileno())[0])


def format_line(round_: Round, encoded: bytes = b"") -> bytes:
    """A round as the file has it; `encoded` is its JSON, where that is at hand."""
    body = encoded or encode_round(round_)
    return _checksum(body) + b" " + body + b"\n"


def parse_line(line: bytes, path: Path) -> Round:
    """The round of a line. Raises Corrupt."""
    return decode_round(body_of(line, path))


def body_of(line: bytes, path: Path) -> bytes:
    """The JSON of a line. Raises Corrupt."""
    if not is_sound(line):
        raise Corrupt("history has a damaged line", path=str(path))
    return line[_CHECKSUM_DIGITS + 1 :]


def is_sound(line: bytes) -> bool:
    """Whether a line is as it was written."""
    checksum, _, body = line.partition(b" ")
    return checksum == _checksum(body)


def base_of(line: bytes) -> int:
    """The generation that a line's round stands on; 0 where the line does not say."""
    found = _BASE.search(line)
    return 0 if found is None else int(found[1])


def _checksum(body: bytes) -> bytes:
    return hashlib.sha256(body).hexdigest()[:_CHECKSUM_DIGITS].encode()


def tail_of(descriptor: int) -> tuple[int, bytes | None]:
    """The last whole line, and the offset behind it. Cut short by a crash: no line end, or zeros never written."""
    start = os.fstat(descriptor).st_size
    data = b""
    while True:
        whole = data.rfind(b"\n") + 1
        begin = data.rfind(b"\n", 0, whole - 1) + 1 if whole else 0
        if whole and (begin or not start):
            line = data[begin : whole - 1]
            if b"\0" not in line:
                return start + whole, line
            data = data[:begin]
            if begin:
                continue
        if not start:
            return 0, None
        length = min(max(_TAIL_BYTES, len(data)), start)
        start -= length
        data = read_at(descriptor, length, start) + data
