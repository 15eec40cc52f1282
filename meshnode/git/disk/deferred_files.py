"""What applied rounds have made of busy replicas' files, while the redo log alone has it.

    rounds follow each other --> their files are folded in memory --> a reader, or the checkpoint: each is written once

Rule: a replica is here until all of its files are written. A round never waits for that: one thread does the steps of all replicas, and
would follow a checkpoint from each to the next.
"""

from __future__ import annotations

import logging
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import field
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.base.lru import LruCache
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.layout import Layout
from meshnode.git.disk.redo_entries import Files, FileState, fold_files
from meshnode.git.disk.redo_files import redo_replica, write_files
from meshnode.git.disk.redo_segments import Segment, Segments

log = logging.getLogger("meshnode.git")

FILES_MAX: Final = 200
"""Of one replica: whoever reads there waits until they are written."""
ROUNDS_A_TURN: Final = FILES_MAX // 8
"""A round brings two files, and they wait for two turns. At `FILES_MAX` a round would have to write them, each by itself."""
COUNTED_MAX: Final = 10_000
"""Replicas whose written packs are counted until somebody asks; a count that is forgotten delays upkeep by as many packs."""
_LOCKS: Final = 64

Join = Callable[[Files], Sequence[FileState]]
"""Says which fewer files may take the place of some, and that those are gone."""


@dataclass(eq=False, slots=True)
class _Deferred:
    """Files of one replica that are written together."""

    since: Segment
    """Where their first entry lies."""
    files: Files = field(default_factory=dict)
    is_begun: bool = False
    """Some may have been written; later ones are not folded in."""
    has_failed: bool = False


class DeferredFiles:
    """Those of all replicas of a node."""

    def __init__(self, layout: Layout, segments: Segments, join: Join) -> None:
        self._layout = layout
        self._segments = segments
        self._join = join
        self.after_rounds = 2
        """A replica's files are deferred when so many rounds were applied in two turns, and nobody wanted the files in between."""
        self.lost: Final[set[ReplicaKey]] = set()
        """Replicas so damaged that their files were given up. Whoever remembers their state forgets it, and takes them out of here."""
        self._replicas: dict[ReplicaKey, list[_Deferred]] = {}
        """Oldest first; all but the last are begun."""
        self._lock = threading.Lock()
        self._writing = [threading.Lock() for _ in range(_LOCKS)]
        self._rounds: tuple[Counter[ReplicaKey], Counter[ReplicaKey]] = Counter(), Counter()
        """Those of this turn, and of the one before."""
        self._wanted: tuple[set[ReplicaKey], set[ReplicaKey]] = set(), set()
        """Replicas whose files somebody has wanted, in the same two."""
        self._written_packs: LruCache[ReplicaKey, int] = LruCache(COUNTED_MAX)

    def __contains__(self, key: ReplicaKey) -> bool:
        return key in self._replicas

    def note_round(self, key: ReplicaKey) -> None:
        """Count a round that is applied."""
        self._rounds[0][key] += 1

    def note_reader(self, key: ReplicaKey) -> None:
        """Note that somebody wanted the files, who may well come again."""
        for rounds in self._rounds:
            rounds.pop(key, None)
        self._wanted[0].add(key)

    def is_turn_due(self) -> bool:
        """Whether a replica has had so many rounds in this turn that its files must not wait longer."""
        return max(self._rounds[0].copy().values(), default=0) >= ROUNDS_A_TURN

    def turn(self) -> None:
        """Forget the rounds before the last turn."""
        self._rounds = Counter(), self._rounds[0]
        self._wanted = set(), self._wanted[0]

    def takes(self, key: ReplicaKey, *, is_crowded: bool) -> bool:
        """Whether the files of a replica's next round are to be deferred; its first one too, where the disk `is_crowded`."""
        with self._lock:
            if parts := self._replicas.get(key):
                return not parts[0].has_failed and sum([len(part.files) for part in parts]) < FILES_MAX
        if is_crowded and not any(key in wanted for wanted in self._wanted):
            return True
        return sum([rounds[key] for rounds in self._rounds]) >= self.after_rounds

    def end_of(self, key: ReplicaKey, name: str) -> int | None:
        """The length that a file is to have; None: that which it has."""
        with self._lock:
            known = [part.files[name] for part in self._replicas.get(key, ()) if name in part.files]
        return known[-1].offset + len(known[-1].data or b"") if known else None

    def is_due(self, key: ReplicaKey) -> bool:
        """Whether a replica has files whose first entry a checkpoint has come to."""
        with self._lock:
            return key in self._replicas and self._replicas[key][0].since.is_closed

    def add(self, key: ReplicaKey, files: Sequence[FileState], segment: Segment) -> None:
        """Take the files of an entry of the log."""
        with self._lock:
            parts = self._replicas.setdefault(key, [])
            if not parts or parts[-1].is_begun:
                parts.append(_Deferred(segment))
            fold_files(parts[-1].files, files)

    def take_written_packs(self, key: ReplicaKey) -> int:
        """How many packs of a replica have become files since this was asked last."""
        with self._lock:
            if count := self._written_packs.peek(key):
                self._written_packs.drop(key)
        return count or 0

    def writing(self, key: ReplicaKey) -> threading.Lock:
        """The lock of whoever writes a replica's files without its own: they all have one name for what is half written."""
        return self._writing[hash(key) % _LOCKS]

    def write(self, key: ReplicaKey, *, may_join: bool) -> None:
        """Write those that a replica has now; to join some costs an entry. Raises OSError for a reason that may pass: they stay then."""
        with self.writing(key):
            with self._lock:
                parts = list(self._replicas.get(key, ()))
                for part in parts:
                    part.is_begun = True
            for part in parts:
                if may_join and not parts[0].has_failed:
                    part.files = self._joined(key, part.files)
                with suppress(OSError):  # then only the files can make it durable
                    self._segments.sync_lazy()
                try:
                    self._write(key, part.files)
                except OSError:
                    part.has_failed = True
                    raise
                packs = sum([name.endswith(".pack") for name, one in part.files.items() if one.data is not None])
                with self._lock:
                    self._written_packs.put(key, (self._written_packs.peek(key) or 0) + packs)
                    self._replicas[key].remove(part)
                    if not self._replicas[key]:
                        del self._replicas[key]

    def drop(self, key: ReplicaKey) -> None:
        """Forget the files of a replica that is gone. The caller is `writing`."""
        with self._lock:
            self._replicas.pop(key, None)

    def give_up(self, key: ReplicaKey, damage: Corrupt) -> None:
        """Note that a replica's files cannot be made what the log says."""
        log.warning("replica_not_redone", extra={"repository": key.repository, "error": str(damage)})
        self.lost.add(key)

    def _write(self, key: ReplicaKey, files: Files) -> None:
        try:
            try:
                write_files(self._layout.repository(key), files, {})
            except OSError:  # perhaps only something left over in the way
                redo_replica(self._layout, key, files)
        except Corrupt as error:
            self.give_up(key, error)

    def _joined(self, key: ReplicaKey, files: Files) -> Files:
        """Where its entry fails and holds all the same, a start puts the new files in the place of the others."""
        if joined := self._join(files):
            with suppress(OSError), self._segments.enter(key, joined) as step:
                step.sync()
                replaced = {one.name for one in joined}
                made = {one.name: one for one in joined if one.data is not None}
                return made | {name: one for name, one in files.items() if name not in replaced}
        return files
