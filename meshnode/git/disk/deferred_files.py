"""What applied rounds have made of busy replicas' files, while the redo log alone has it.

    rounds follow each other --> their files are folded in memory --> a reader, or the checkpoint: each is written once

Rule: whoever changes or writes those of a replica holds the log's lock for it (`redo_log.py`). A replica is here until all of its files are
written.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from dataclasses import field
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.layout import Layout
from meshnode.git.disk.redo_entries import Files, FileState, fold_files
from meshnode.git.disk.redo_files import redo_files, write_files
from meshnode.git.disk.redo_segments import Segment, Segments

log = logging.getLogger("meshnode.git")

FILES_MAX: Final = 200
"""Of one replica: whoever reads there waits until they are written."""

Join = Callable[[Files], Sequence[FileState]]
"""Says which fewer files may take the place of some, and that those are gone."""


@dataclass(eq=False, slots=True)
class _Deferred:
    """The files of one replica."""

    since: Segment
    """Where their first entry lies."""
    files: Files = field(default_factory=dict)
    is_begun: bool = False
    """Some may have been written."""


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
        self._replicas: dict[ReplicaKey, _Deferred] = {}
        self._rounds: tuple[Counter[ReplicaKey], Counter[ReplicaKey]] = Counter(), Counter()
        """Those of this turn, and of the one before."""

    def __contains__(self, key: ReplicaKey) -> bool:
        return key in self._replicas

    def note_round(self, key: ReplicaKey) -> None:
        """Count a round that is applied."""
        self._rounds[0][key] += 1

    def note_reader(self, key: ReplicaKey) -> None:
        """Note that somebody wanted the files, who may well come again."""
        for rounds in self._rounds:
            rounds.pop(key, None)

    def turn(self) -> None:
        """Forget the rounds before the last turn."""
        self._rounds = Counter(), self._rounds[0]

    def takes(self, key: ReplicaKey) -> bool:
        """Whether the files of a replica's next round are to be deferred."""
        if (deferred := self._replicas.get(key)) is not None:
            return not deferred.is_begun and len(deferred.files) < FILES_MAX
        return sum([rounds[key] for rounds in self._rounds]) >= self.after_rounds

    def end_of(self, key: ReplicaKey, name: str) -> int | None:
        """The length that a file is to have; None: that which it has."""
        known = self._replicas[key].files.get(name) if key in self._replicas else None
        return None if known is None else known.offset + len(known.data or b"")

    def begin_in(self, key: ReplicaKey, segments: Container[Segment]) -> bool:
        """Whether a replica has files whose first entry lies in one of these."""
        return key in self._replicas and self._replicas[key].since in segments

    def add(self, key: ReplicaKey, files: Sequence[FileState], segment: Segment) -> None:
        """Take the files of an entry that is durable."""
        fold_files(self._replicas.setdefault(key, _Deferred(segment)).files, files)

    def write(self, key: ReplicaKey, *, may_join: bool = False) -> None:
        """Write those of a replica; to join some costs an entry. Raises OSError for a reason that may pass: they stay here then."""
        deferred, top = self._replicas.get(key), self._layout.repository(key)
        if deferred is None:
            return
        if may_join and not deferred.is_begun:
            deferred.files = self._joined(key, deferred.files)
        deferred.is_begun = True
        try:
            try:
                write_files(top, deferred.files, {})
            except OSError:  # perhaps only something left over in the way
                redo_files(top, deferred.files)
        except Corrupt as error:
            log.warning("replica_not_redone", extra={"repository": key.repository, "error": str(error)})
            self.lost.add(key)
        del self._replicas[key]

    def _joined(self, key: ReplicaKey, files: Files) -> Files:
        """Where its entry fails and holds all the same, a start puts the new files in the place of the others."""
        if joined := self._join(files):
            with suppress(OSError), self._segments.entered(key, joined) as place:
                self._segments.sync(*place)
                replaced = {one.name for one in joined}
                made = {one.name: one for one in joined if one.data is not None}
                return made | {name: one for name, one in files.items() if name not in replaced}
        return files
