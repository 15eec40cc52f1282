"""The rounds a replica applied, a line each (`history_lines.py`), oldest first. The last line is the replica's position.

Generations follow each other without a gap.

Cost: one append and one fsync a round; the file is rewritten when it holds twice what is kept.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Sequence
from itertools import chain, islice
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.base.ids import BEGINNING, Generation
from meshnode.core.round import Round, decode_request_keys
from meshnode.git.disk import durable
from meshnode.git.disk.files import sync_directory, write_durable
from meshnode.git.replica.history_lines import (
    Lines,
    base_of,
    body_of,
    format_line,
    open_lines,
    parse_line,
    tail_of,
)
from meshnode.presence import is_there

KEPT_BYTES_MAX: Final = 64 << 20
"""Rounds beyond this many bytes are forgotten too, the newest excepted: ten thousand edits take about 1 MB."""
_CHECK_EVERY: Final = 64
"""Appends between looks at the file's length."""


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
            end, _ = tail_of(descriptor)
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
        if self.is_too_long(round_):
            self._compact(round_)

    def is_too_long(self, newest: Round) -> bool:
        """Whether the file is rewritten after this round; after most it is not even looked at. Raises Corrupt."""
        if newest.generation % _CHECK_EVERY:
            return False
        with open_lines(self._path) as lines:
            first = next(lines.each(), None)
        if first is None:
            return False
        count = newest.generation - parse_line(first, self._path).generation
        return count >= 2 * self._rounds_kept or (count > 0 and lines.end > 2 * self._bytes_kept)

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
        return None if line is None else parse_line(line, self._path)

    def after(self, generation: Generation, limit: int) -> list[Round]:
        """Rounds with generation+1, generation+2, ...; empty where that one is forgotten. Raises Corrupt."""
        with open_lines(self._path) as lines:
            found = lines.each(lines.place_after(generation))
            if (first := next(found, None)) is None:
                return []
            skipped = generation - parse_line(first, self._path).base_generation
            if skipped < 0:
                return []
            wanted = islice(chain([first], found), min(skipped, lines.end), min(skipped + limit, lines.end))
            rounds = [parse_line(line, self._path) for line in wanted]
        for place, round_ in enumerate(rounds):
            if round_.generation != generation + 1 + place:
                raise Corrupt("history has a gap", generation=round_.generation, path=str(self._path))
        return rounds

    def beyond(self, generation: Generation) -> list[Round]:
        """All rounds that are kept of those beyond a generation; the fewer they are, the less is read. Raises Corrupt."""
        with open_lines(self._path) as lines:
            found = lines.each(lines.place_after(generation))
            return [parse_line(line, self._path) for line in found if base_of(line) >= generation]

    def at(self, generation: Generation) -> Round | None:
        """The round that made `generation`, None where it is forgotten or yet to come."""
        found = self.after(Generation(generation - 1), 1)
        return found[0] if found else None

    def find_request(self, request_key: str, actor: str, after: Generation = BEGINNING) -> Round | None:
        """The newest write with this request key of this actor, as `Round.writes` gives it, of those that made a generation
        beyond `after`: the fewer these are, the less is read. Raises Corrupt.
        """
        wanted = json.dumps(request_key, ensure_ascii=False).encode()
        with open_lines(self._path) as lines:
            data = lines.read(lines.place_after(after) if after else 0)
        for line in _lines_with(wanted, data):
            for write in parse_line(line, self._path).writes():
                if (write.request_key, write.actor) == (request_key, actor) and write.generation > after:
                    return write
        return None

    def request_keys(self) -> list[str]:
        """Those of all writes. Raises Corrupt."""
        with open_lines(self._path) as lines:
            return [key for line in lines.each() for key in decode_request_keys(body_of(line, self._path))]

    def _read_tail(self) -> tuple[int, bytes | None]:
        try:
            descriptor = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC)
        except FileNotFoundError:
            return 0, None
        try:
            return tail_of(descriptor)
        finally:
            os.close(descriptor)

    def _compact(self, newest: Round) -> None:
        with open_lines(self._path) as lines:
            kept = lines.read(self._first_kept(lines, newest))
        write_durable(self._path, kept)

    def _first_kept(self, lines: Lines, newest: Round) -> int:
        start = lines.place_after(Generation(newest.generation - self._rounds_kept))
        fitting = lines.next_place(lines.end - self._bytes_kept)
        return min(max(start, fitting), lines.place_after(newest.base_generation))


def _lines_with(wanted: bytes, data: bytes) -> Iterator[bytes]:
    """Those lines of `data` that have these bytes, the last one first."""
    start = len(data)
    while (found := data.rfind(wanted, 0, start)) >= 0:
        start = data.rfind(b"\n", 0, found) + 1
        yield data[start : data.index(b"\n", found)]
