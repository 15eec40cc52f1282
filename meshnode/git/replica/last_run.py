"""What a node's disk tells its next start, so that it need not look at every replica before it serves.

    <data>/touched/<partition>-<repository>   an empty file: the replica was changed within the last minutes, not by the redo log alone
    <data>/catalog-revision.json              how far the catalog had got a moment ago, as this node saw it

A mark costs no sync of its own: it is made before the files that a change syncs, and the file systems in use keep that order.
One that is lost all the same is no harm: every replica is looked at before its first use (`engine/replica/first_use.py`).
"""

from __future__ import annotations

import json
import os
from contextlib import suppress
from typing import Final

from meshnode.base.errors import Corrupt, MeshError
from meshnode.base.ids import parse_partition_id, parse_repository_id
from meshnode.core.formats import LEVEL_FIRST
from meshnode.core.round import ReplicaKey
from meshnode.git.disk import durable
from meshnode.git.disk.files import read_file, write_durable
from meshnode.git.disk.layout import Layout
from meshnode.ports import LastRun

NOTE: Final = "catalog-revision.json"
QUIET_NOTES: Final = 2
"""A mark goes when so many notes were written since the last change."""


class LastRunNotes:
    """Writes the notes and reads those of the run before. Everything but `is_marked`, `due` and `count_note` waits for the disk.

    Replicas are marked in threads, several at a time, so whoever goes through the marks takes a copy first.
    """

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._noted = 0
        self._notes_since: dict[ReplicaKey, int] = {}
        """How many notes were written since the last change of a marked replica."""

    def read(self) -> LastRun:
        """What the last run has left."""
        self._notes_since = dict.fromkeys(self._marked(), 0)
        return LastRun(revision=self._revision(), touched=tuple(self._notes_since), is_empty=not self._has_replicas())

    def is_marked(self, key: ReplicaKey) -> bool:
        """Whether the replica has a mark, which counts from now on."""
        if key not in self._notes_since:
            return False
        self._notes_since[key] = 0
        return True

    def mark(self, key: ReplicaKey) -> None:
        """Mark a replica that is about to be changed, unless it is marked."""
        if self.is_marked(key):
            return
        self._notes_since[key] = 0
        with suppress(OSError):  # a full disk must not keep anybody from deleting
            os.close(durable.create(self._place(key), os.O_WRONLY, 0o600))

    def due(self) -> list[ReplicaKey]:
        """Marked replicas that were not changed for a while."""
        return [key for key, notes in list(self._notes_since.items()) if notes >= QUIET_NOTES]

    def unmark(self, key: ReplicaKey) -> None:
        """Take a mark away, where it is still due. The caller holds the replica's lock."""
        if self._notes_since.get(key, 0) >= QUIET_NOTES:
            durable.unlink(self._place(key), is_missing_fine=True)
            del self._notes_since[key]

    def note_revision(self, revision: int) -> None:
        """Write down how far the catalog has got, where it has moved."""
        if revision != self._noted:
            value = {"v": LEVEL_FIRST, "revision": revision}
            write_durable(self._layout.data / NOTE, json.dumps(value).encode() + b"\n")
            self._noted = revision

    def count_note(self) -> None:
        """Note that all marks have become older by one note."""
        for key in list(self._notes_since):
            self._notes_since[key] += 1

    def _place(self, key: ReplicaKey) -> str:
        return f"{self._layout.touched}/{parse_partition_id(key.home)}-{parse_repository_id(key.repository)}"

    def _marked(self) -> list[ReplicaKey]:
        found = []
        for place in sorted(self._layout.touched.iterdir()):
            home, _, repository = place.name.partition("-")
            with suppress(MeshError, ValueError):
                found.append(ReplicaKey(parse_partition_id(int(home)), parse_repository_id(repository)))
        return found

    def _revision(self) -> int:
        try:
            found = json.loads(read_file(self._layout.data / NOTE) or b"{}").get("revision", 0)
        except (ValueError, AttributeError, Corrupt):
            return 0
        return found if isinstance(found, int) and found > 0 else 0

    def _has_replicas(self) -> bool:
        """Whether anything is where replicas are. Looks no further than the first."""
        for partition in self._layout.repositories.iterdir():
            with suppress(NotADirectoryError), os.scandir(partition) as inside:
                if next(inside, None) is not None:
                    return True
        return False
