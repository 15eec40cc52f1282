"""The durable steps of a round, each repeatable after a crash behind any of them. All wait for the disk.

    prepare   pack beside the journal -> journal record                          (the vote may be given)
    apply     pack where git looks -> references -> HEAD -> history -> journal record away

The history's last line is the replica's position, so its append is what "applied" means. A step that was done
already is passed over; whatever does not fit is damage and stops the replay.

Small rounds go by the redo log instead (`small_steps.py`). Here a push costs each replica four fsyncs to prepare (pack, index,
record, directory), four to apply (pack directory, reference, its directory, history), and no process.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from meshnode.base.errors import Corrupt, MeshError
from meshnode.base.ids import HEAD, RoundId
from meshnode.core.refs import RefEdit
from meshnode.core.round import ReplicaKey, Round
from meshnode.git.disk.durable import Place
from meshnode.git.disk.files import sync_directory, write_new
from meshnode.git.replica.creation import create_replica
from meshnode.git.replica.inheritance import Inheritance, keep_inheritance, put_inheritance
from meshnode.git.replica.journal import (
    JournalRecord,
    drop_applied,
    drop_record,
    keep_pack,
    move_pack,
    read_encoded,
    take_pack,
    write_first_record,
    write_record,
)
from meshnode.git.replica.known_targets import Refs
from meshnode.git.replica.loose_refs import write_loose_refs
from meshnode.git.replica.packed_edits import write_together
from meshnode.git.replica.quarantine import remove_empty_quarantine
from meshnode.git.replica.refs import sync_loose, write_symbolic
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.git.replica.state import state_at_creation
from meshnode.git.replica.stores import (
    APPLY_HEAD,
    APPLY_HISTORY,
    APPLY_JOURNAL,
    APPLY_OBJECTS,
    APPLY_REFS,
    PREPARE_JOURNAL,
    PREPARE_OBJECTS,
)


class RoundSteps:
    """Changes files; what memory says of a replica is the caller's to change. The caller holds the replica's lock."""

    def __init__(self, replicas: ReplicaFiles) -> None:
        self._replicas = replicas
        self._layout = replicas.layout
        self._step = replicas.step

    def journal(self, round_: Round, directory: Path, inheritance: Inheritance | None = None) -> None:
        """Keep a round and its objects in a replica's journal."""
        self._replicas.begin_change(round_.key)
        try:
            self._keep_round(round_, directory, inheritance)
            sync_directory(directory)
        except (OSError, MeshError):
            drop_record(directory, round_.round_id)
            raise
        self._empty_quarantine(round_)
        self._step(PREPARE_JOURNAL)

    def _keep_round(self, round_: Round, directory: Path, inheritance: Inheritance | None) -> None:
        write_record(directory, *self._keep_objects(round_, directory, inheritance))

    def _keep_objects(
        self, round_: Round, directory: Place, inheritance: Inheritance | None
    ) -> tuple[JournalRecord, list[str]]:
        """Put a round's objects, or what it inherits, beside the journal; its record, and the files whose bytes are not durable yet."""
        whole = self._replicas.held_pack(round_.key, round_.round_id)
        pack_id = ""
        unsynced: list[str] = []
        if round_.has_pack and whole is not None:
            pack_id, unsynced = whole.fix.pack_id, keep_pack(directory, round_.round_id, whole)
        elif round_.has_pack:
            pack_id = take_pack(self._replicas.quarantine(round_.key, round_.round_id), Path(directory), round_)
        elif inheritance is not None:
            unsynced = keep_inheritance(directory, round_.round_id, inheritance)
        self._step(PREPARE_OBJECTS)
        return JournalRecord(round_, pack_id), unsynced

    def _empty_quarantine(self, round_: Round) -> None:
        place = self._replicas.quarantine(round_.key, round_.round_id)
        if place is not None:
            remove_empty_quarantine(place)

    def create(self, round_: Round, inheritance: Inheritance | None = None) -> None:
        """Make a replica with its first round in the journal."""
        self._replicas.begin_change(round_.key)
        create_replica(self._layout, state_at_creation(round_), partial(self._begin_journal, round_, inheritance))
        self._empty_quarantine(round_)
        self._step(PREPARE_JOURNAL)

    def _begin_journal(self, round_: Round, inheritance: Inheritance | None, mesh: str) -> Sequence[str]:
        """Keep the first round. The history is there as well: its name is synced with the others, and not by that round's apply."""
        write_new(f"{mesh}/history", b"")
        directory = f"{mesh}/journal"
        record, unsynced = self._keep_objects(round_, directory, inheritance)
        return [*unsynced, write_first_record(directory, record)]

    def publish(self, round_: Round, base: Refs) -> bool:
        """Let git see the round's objects; where references can be moved from `base` without a process, do all that is left, and say so."""
        key = round_.key
        self._replicas.begin_change(key)
        pack_id, encoded = self._publish_objects(key, round_.round_id)
        if round_.inherited:
            put_inheritance(self._layout.repository(key), round_.round_id)
        edits = [edit for edit in round_.edits if edit.name != HEAD]
        left: Sequence[RefEdit] | None = None if edits else ()
        if edits:
            pack = pack_id and f"{self._layout.packs(key)}/pack-{pack_id}"
            git_dir = self._layout.repository(key)
            left = write_together(git_dir, round_.object_format, edits, pack, base)
            if left is None and pack and write_loose_refs(git_dir, round_.object_format, edits, pack):
                left = edits
        if left is None:
            return False
        self._step(APPLY_REFS)
        self.settle(key, round_, left, encoded)
        return True

    def _publish_objects(self, key: ReplicaKey, round_id: RoundId) -> tuple[str, bytes]:
        """Let git see the round's objects; as `read_encoded`."""
        journal = self._layout.journal(key)
        found = read_encoded(journal, round_id)
        if found is None:
            raise Corrupt("round is not in the journal", round=round_id, repository=key.repository)
        if pack_id := found[0]:
            move_pack(f"{journal}/{round_id}", self._layout.packs(key), pack_id)
        self._step(APPLY_OBJECTS)
        return found

    def settle(self, key: ReplicaKey, round_: Round, edits: Sequence[RefEdit], encoded: bytes = b"") -> None:
        """Do what comes behind the references; `edits` are those whose names are not durable yet."""
        sync_loose(self._layout.repository(key), edits)
        for edit in round_.edits:
            if edit.name == HEAD:
                write_symbolic(self._layout.repository(key), HEAD, edit.new)
        self._step(APPLY_HEAD)
        self.record(key, round_, encoded)

    def record(self, key: ReplicaKey, round_: Round, encoded: bytes = b"") -> None:
        """Take a round from the journal into the history; `encoded` is its JSON, where that is at hand."""
        self._replicas.history(key).append(round_, encoded)
        self._step(APPLY_HISTORY)
        drop_applied(self._layout.journal(key), round_)
        self._step(APPLY_JOURNAL)
