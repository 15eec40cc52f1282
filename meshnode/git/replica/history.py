"""The rounds a replica applied, one checksummed line each, oldest first. The last line is the replica's position.

    <first 16 hex digits of the SHA-256 of the JSON> <JSON of the round> LF

An append is durable when it returns, so a line that is cut short was never promised to anyone: it is ignored and
overwritten (no line end, or zeros where a block never reached the disk). A bad line anywhere else is damage. Generations follow each other without a gap.

Cost: one append and one fsync a round; the file is rewritten when it holds twice what is kept.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.base.ids import BEGINNING, Generation
from meshnode.core.round import Round, decode_request_keys, decode_round, encode_round
from meshnode.git.disk import durable
from meshnode.git.disk.files import read_file, sync_directory, write_durable
from meshnode.presence import is_there

KEPT_BYTES_MAX: Final = 64 << 20
"""Rounds beyond this many bytes are forgotten too, the newest excepted: ten thousand edits take about 1 MB."""
_CHECK_EVERY: Final = 64
"""Appends between looks at the file's length."""
_TAIL_BYTES: Final = 16 << 10
_CHECKSUM_DIGITS: Final = 16
_BASE: Final = re.compile(rb'"base_generation":([0-9]{1,19})[,}]')


class History:
    """One replica's history file. Not safe for two writers at once: the caller holds the replica's lock."""

    def __init__(self, path: Path, rounds_kept: int, bytes_kept: int = KEPT_BYTES_MAX) -> None:
        self._path = path
        self._rounds_kept = rounds_kept
        self._bytes_kept = bytes_kept

    def append(self, round_: Round, encoded: bytes = b"") -> None:
        """Add an applied round, durably; `encoded` is its JSON, where that is at hand."""
        is_new = not is_there(self._path)
        descriptor = durable.create(self._path, os.O_RDWR)
        try:
            end, _ = _tail(descriptor)
            try:
                if end != os.fstat(descriptor).st_size:
                    durable.truncate(descriptor, self._path, end)
                durable.write(descriptor, self._path, format_line(round_, encoded), end)
                durable.sync(descriptor, self._path)
            except OSError:
                durable.truncate(descriptor, self._path, end)
                raise
        finally:
            os.close(descriptor)
        if is_new:
            sync_directory(self._path.parent)
        if self.is_too_long(round_.generation):
            self._compact()

    def is_too_long(self, newest: Generation) -> bool:
        """Whether the file is rewritten after this generation; after most it is not even looked at. Raises Corrupt."""
        if newest % _CHECK_EVERY:
            return False
        try:
            with self._path.open("rb") as file:
                size, line = os.fstat(file.fileno()).st_size, file.readline()
        except FileNotFoundError:
            return False
        if len(line) == size:  # the only one, which a crash may have cut short
            return False
        first = _parse_line(line[:-1], self._path).generation
        return newest - first >= 2 * self._rounds_kept or size > 2 * self._bytes_kept

    def end(self) -> int:
        """Where `append` would write."""
        return self._read_tail()[0]

    def rewrite(self, rounds: Sequence[Round]) -> None:
        """Hold these rounds and no others, durably: what was here before does not lead to what comes next."""
        if rounds:
            write_durable(self._path, b"".join(map(format_line, rounds)))
        elif is_there(self._path):
            durable.unlink(self._path)
            sync_directory(self._path.parent)

    def last(self) -> Round | None:
        """The round applied last, None for none kept. Raises Corrupt."""
        _, line = self._read_tail()
        return None if line is None else _parse_line(line, self._path)

    def after(self, generation: Generation, limit: int) -> list[Round]:
        """Rounds with generation+1, generation+2, ...; empty where that one is forgotten. Read from the end: who follows
        events asks after each round. Raises Corrupt.
        """
        lines = self._lines_beyond(generation)
        if not lines:
            return []
        first = _parse_line(lines[0], self._path).generation
        if generation + 1 < first:
            return []
        rounds = [_parse_line(line, self._path) for line in lines[generation + 1 - first :][:limit]]
        for place, round_ in enumerate(rounds):
            if round_.generation != generation + 1 + place:
                raise Corrupt("history has a gap", generation=round_.generation, path=str(self._path))
        return rounds

    def beyond(self, generation: Generation) -> list[Round]:
        """All rounds that are kept of those beyond a generation; the fewer they are, the less is read. Raises Corrupt."""
        return [
            _parse_line(line, self._path) for line in self._lines_beyond(generation) if _base_of(line) >= generation
        ]

    def at(self, generation: Generation) -> Round | None:
        """The round that made `generation`, None where it is forgotten or yet to come."""
        found = self.after(Generation(generation - 1), 1)
        return found[0] if found else None

    def find_request(self, request_key: str, actor: str, after: Generation = BEGINNING) -> Round | None:
        """The newest write with this request key of this actor, as `Round.writes` gives it, of those that made a generation
        beyond `after`: the fewer these are, the less is read. Raises Corrupt.
        """
        wanted = json.dumps(request_key, ensure_ascii=False).encode()
        for line in reversed(self._lines_beyond(after) if after else self._lines(wanted)):
            if wanted in line:
                for write in _parse_line(line, self._path).writes():
                    if (write.request_key, write.actor) == (request_key, actor) and write.generation > after:
                        return write
        return None

    def request_keys(self) -> list[str]:
        """Those of all writes. Raises Corrupt."""
        return [key for line in self._lines() for key in decode_request_keys(_body_of(line, self._path))]

    def _read_tail(self) -> tuple[int, bytes | None]:
        try:
            descriptor = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC)
        except FileNotFoundError:
            return 0, None
        try:
            return _tail(descriptor)
        finally:
            os.close(descriptor)

    def _compact(self) -> None:
        lines = self._lines()
        kept: list[bytes] = []
        kept_bytes = 0
        for line in reversed(lines[-self._rounds_kept :]):
            kept_bytes += len(line) + 1
            if kept and kept_bytes > self._bytes_kept:
                break
            kept.append(line)
        write_durable(self._path, b"".join(line + b"\n" for line in reversed(kept)))

    def _lines_beyond(self, generation: Generation) -> list[bytes]:
        """The last lines of the file, among them all that made a generation beyond this one."""
        try:
            with self._path.open("rb") as file:
                start = size = os.fstat(file.fileno()).st_size
                lines: list[bytes] = []
                while start:
                    start = max(0, size - max(_TAIL_BYTES, 4 * (size - start)))
                    file.seek(start)
                    lines = _without_torn(file.read(size - start).split(b"\n")[bool(start) : -1])
                    if lines and _base_of(lines[0]) <= generation:
                        break
        except FileNotFoundError:
            return []
        return lines

    def _lines(self, wanted: bytes = b"") -> list[bytes]:
        """Whole lines, or none where `wanted` is in none; the checksums are checked when they are parsed."""
        data = read_file(self._path) or b""
        return _without_torn(data.split(b"\n")[:-1]) if wanted in data else []


def format_line(round_: Round, encoded: bytes = b"") -> bytes:
    """A round as the file has it; `encoded` is its JSON, where that is at hand."""
    body = encoded or encode_round(round_)
    return _checksum(body) + b" " + body + b"\n"


def _without_torn(lines: list[bytes]) -> list[bytes]:
    while lines and b"\0" in lines[-1]:
        lines.pop()
    return lines


def _parse_line(line: bytes, path: Path) -> Round:
    return decode_round(_body_of(line, path))


def _body_of(line: bytes, path: Path) -> bytes:
    checksum, _, body = line.partition(b" ")
    if checksum != _checksum(body):
        raise Corrupt("history has a damaged line", path=str(path))
    return body


def _base_of(line: bytes) -> int:
    """The generation that a line's round stands on; 0 where the line does not say."""
    found = _BASE.search(line)
    return 0 if found is None else int(found[1])


def _checksum(body: bytes) -> bytes:
    return hashlib.sha256(body).hexdigest()[:_CHECKSUM_DIGITS].encode()


def _tail(descriptor: int) -> tuple[int, bytes | None]:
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
        data = os.pread(descriptor, length, start) + data
