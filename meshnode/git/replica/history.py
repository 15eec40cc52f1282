"""The rounds a replica applied, a line each (`history_lines.py`), oldest first. The last line is the replica's position.

Generations follow each other without a gap. Kept are the last so many rounds and, where a flood makes those in seconds, all of the last
so long: a caller whose answer was lost asks again after a time, not after a number of writes.

Cost: one append and one fsync a round; the file is rewritten when it holds twice what is kept.
"""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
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
    is_sound,
    open_lines,
    parse_line,
    tail_of,
)
from meshnode.presence import is_there

KEPT_BYTES_MAX: Final = 64 << 20
"""Rounds beyond this many bytes are forgotten too, the newest excepted: ten thousand edits take about 1 MB."""
RECENT_BYTES_MAX: Final = 16 << 20
"""No round is kept for its age alone beyond this many bytes: some 80,000 writes of shared rounds, or 25,000 rounds of one write."""
_CHECK_EVERY: Final = 64
"""Appends between looks at the file's length."""


class History:
    """One replica's history file. Not safe for two writers at once: the caller holds the replica's lock."""

    def __init__(self, path: Path, rounds_kept: int, bytes_kept: int = KEPT_BYTES_MAX, kept_ms: int = 0) -> None:
        self._path = path
        self._rounds_kept = rounds_kept
        self._bytes_kept = bytes_kept
        self._kept_ms = kept_ms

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
        return not newest.generation % _CHECK_EVERY and self._has_twice(newest)

    def _has_twice(self, newest: Round) -> bool:
        with open_lines(self._path) as lines:
            first = next(lines.each(), None)
        if first is None:
            return False
        oldest = parse_line(first, self._path)
        count = newest.generation - oldest.generation
        is_recent = oldest.is_within(2 * self._kept_ms, newest) and lines.end <= 2 * RECENT_BYTES_MAX
        return (count >= 2 * self._rounds_kept and not is_recent) or (count > 0 and lines.end > 2 * self._bytes_kept)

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

    def end_with(self, rounds: Sequence[Round]) -> None:
        """Hold these rounds, durably, and those that are here and lead to them."""
        if not rounds:
            self.rewrite(())
            return
        with open_lines(self._path) as lines:
            start, end = self._leading_to(lines, rounds[0])
            write_durable(self._path, chain(lines.blocks(start, end), [b"".join(map(format_line, rounds))]))
        if end and self._has_twice(rounds[-1]):
            self._compact(rounds[-1])

    def _leading_to(self, lines: Lines, next_: Round) -> tuple[int, int]:
        """Where the lines up to the base of a round lie, from behind the last damaged one; (0, 0) where that base is not among them."""
        start = end = 0
        for line in lines.each():
            end += len(line) + 1
            if not is_sound(line):
                start = end
            elif base_of(line) + 1 >= next_.base_generation:
                return (start, end) if parse_line(line, self._path).round_id == next_.base_round_id else (0, 0)
        return 0, 0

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
            for line in lines.having(wanted, lines.place_after(after) if after else 0):
                for write in parse_line(line, self._path).writes():
                    if (write.request_key, write.actor) == (request_key, actor) and write.generation > after:
                        return write
        return None

    def request_keys(self) -> list[str]:
        """Those of all writes. Raises Corrupt."""
        with open_lines(self._path) as lines:
            return [key for line in lines.each() for key in decode_request_keys(body_of(line, self._path))]

    def damage_end(self) -> int:
        """The place behind the last damaged line, 0 for none; all are read."""
        found = end = 0
        with open_lines(self._path) as lines:
            for line in lines.each():
                end += len(line) + 1
                found = found if is_sound(line) else end
        return found

    def forget_before(self, place: int) -> None:
        """Hold the lines from a place on, durably."""
        with open_lines(self._path) as lines:
            write_durable(self._path, lines.blocks(place, lines.end))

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
            write_durable(self._path, lines.blocks(self._first_kept(lines, newest), lines.end))

    def _first_kept(self, lines: Lines, newest: Round) -> int:
        def is_old(line: bytes) -> bool:
            return is_sound(line) and not parse_line(line, self._path).is_within(self._kept_ms, newest)

        by_count = lines.place_after(Generation(newest.generation - self._rounds_kept))
        by_age = lines.next_place(max(lines.last_place(is_old) + 1, lines.end - RECENT_BYTES_MAX))
        fitting = lines.next_place(lines.end - self._bytes_kept)
        return min(max(min(by_count, by_age), fitting), lines.place_after(newest.base_generation))
