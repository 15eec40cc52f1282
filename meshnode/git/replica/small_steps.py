"""The steps of a small round by the redo log (`git/disk/redo_log.py`): each waits for one sync, which it shares with others.

    prepare   record and pack are promised to the journal; for a create, the whole directory is
    apply     references are locked and looked at -> pack, references, HEAD, history are written; the journal's files mostly never are
              where branches move all the time: the same is deferred, with no look at the references and no sync of its own
    discard   the journal's files are to be gone

Each step says False, or None, where it has done nothing, and `round_steps.py` does it with syncs of its own: for a large pack, a fork,
references that git moves (to what the pack does not bring, unless it is a packed commit), a long packed-refs, a history that is rewritten. The caller holds the replica's lock.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Generator, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from typing import Final

from meshnode.base.ids import HEAD, SYMBOLIC, ObjectId, RefName
from meshnode.core.refs import RefEdit
from meshnode.core.round import ReplicaKey, Round
from meshnode.git.disk.files import disk_errors, on_disk
from meshnode.git.disk.layout import DIRECTORIES, skeleton_files
from meshnode.git.disk.redo_entries import FileState
from meshnode.git.disk.redo_files import STATE
from meshnode.git.disk.threads import Batches
from meshnode.git.replica.history_lines import format_line
from meshnode.git.replica.joined_packs import PACKS
from meshnode.git.replica.journal import HASH_BYTES, JournalRecord, format_record, parse_record
from meshnode.git.replica.known_targets import AreCommits, Opening, Refs, find_tags, no_pack
from meshnode.git.replica.loose_refs import lock_at_start
from meshnode.git.replica.packed_edits import EDITS_MIN, PACKED_REFS, lock_packed
from meshnode.git.replica.packs import open_pack_of
from meshnode.git.replica.ref_lock import RefLock
from meshnode.git.replica.refs import format_value
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.git.replica.state import encode_state, state_at_creation
from meshnode.git.replica.stored_objects import are_commits
from meshnode.presence import is_taken

PACK_BYTES_MAX: Final = 1 << 20
"""Largest pack that goes through the log, where it is written twice more."""
PACKED_REFS_MAX: Final = 2_000
"""Most references of a replica whose packed-refs goes through the log, each time as a whole."""
PACKED_BYTES_MAX: Final = 1 << 20
"""The same in bytes, for names that are very long."""
REFS_PER_EDIT: Final = 1_000
"""References for each edit of a round from which on its own get a file each: fewer than `packed_edits.BYTES_PER_EDIT` holds, or git would get what lies between."""
LOOSE_MAX: Final = 128
"""Most references of a round that get a file each; all are open at once."""
CROWD: Final = 4
"""Steps in one batch from which on writers wait for each other's files."""
_NAME_BYTES_MAX: Final = 250
"""A reference that is no longer can be a file, and so can its lock."""
_JOURNAL: Final = "mesh/journal"
_HISTORY: Final = "mesh/history"
_NEW: Final = [*(FileState(f"{name}/", b"") for name in (*DIRECTORIES, "mesh", _JOURNAL)), FileState(_HISTORY, b"")]

_Locked = tuple[list[FileState], Mapping[RefName, RefLock]]
"""What the files of references are to be, and the locks that become some of them."""


class SmallSteps:
    """Changes files; what memory says of a replica is the caller's to change."""

    def __init__(self, replicas: ReplicaFiles) -> None:
        self._replicas = replicas
        self._layout = replicas.layout
        self._redo = replicas.redo
        self._batches = Batches()

    async def prepare(self, round_: Round, *, is_first: bool) -> bool:
        """Keep a round and its objects in a replica's journal; one that `is_first` makes the replica. Raises as `on_disk`."""
        files = self._plan_journal(round_)
        if not files or (is_first and round_.fork_parent is not None):
            return False
        with disk_errors():
            return await self._batches.begin(self._prepare(round_, files, is_first=is_first))

    async def publish(self, round_: Round) -> Sequence[RefEdit] | None:
        """Apply a round of the journal; the edits that lead to annotated tags. Raises as `on_disk`; Corrupt: its record is damaged."""
        if not self._is_small(round_):
            return None
        base = self._base_of(round_)
        older: set[ObjectId] = set()

        def not_yet(oids: Collection[ObjectId]) -> bool:
            older.update(oids)  # looked for in a thread of its own: the steps of all replicas wait for this one
            return False

        with disk_errors():
            tags = await self._batches.begin(self._publish(round_, base, not_yet))
            if not older or not await on_disk(self._are_commits, round_.key, older):
                return tags
            return await self._batches.begin(self._publish(round_, base, older.issuperset))

    async def discard(self, round_: Round) -> bool:
        """Drop a round from the journal of a replica that the log has something of. Raises as `on_disk`."""
        if not round_.base_generation or not self._redo.is_open() or not self._redo.holds(round_.key):
            return False
        with disk_errors():
            await self._batches.begin(self._discard(round_))
        return True

    def _discard(self, round_: Round) -> Generator[None, None, None]:
        self._redo.write_deferred(round_.key)
        kinds = ("json", "idx", "pack") if round_.has_pack else ("json",)  # no record is ever without its pack
        gone = [FileState(f"{_JOURNAL}/{round_.round_id}.{kind}", None) for kind in kinds]
        yield from self._redo.write(round_.key, gone, {})

    def _are_commits(self, key: ReplicaKey, oids: Collection[ObjectId]) -> bool:
        self._redo.write_deferred(key)
        return are_commits(self._layout.repository(key), oids)

    def _prepare(self, round_: Round, files: list[FileState], *, is_first: bool) -> Generator[None, None, bool]:
        if is_first:
            if is_taken(self._layout.repository(round_.key)):
                return False
            skeleton = [FileState(*file) for file in skeleton_files(round_.object_format).items()]
            files = [*_NEW, *skeleton, *files, FileState(STATE, encode_state(state_at_creation(round_)))]
        yield from self._redo.promise(round_.key, files)
        return True

    def _publish(self, round_: Round, base: Refs, known: AreCommits) -> Generator[None, None, Sequence[RefEdit] | None]:
        key, kept = round_.key, f"{_JOURNAL}/{round_.round_id}"
        record = self._redo.read(key, f"{kept}.json")
        if record is None or self._replicas.history(key).is_too_long(round_):
            return None
        pack_id, encoded = parse_record(record, round_.round_id)
        objects = self._plan_objects(round_, kept, pack_id) if pack_id else []
        tags = None if objects is None else find_tags(round_.edits, _opening(round_, objects), base, known)
        if objects is None or tags is None or self._is_below_logged(round_):
            return None
        line, gone = format_line(round_, encoded), FileState(f"{kept}.json", None)
        is_crowded = self._batches.together >= CROWD
        if not tags and _only_moves(round_) and self._redo.may_defer(key, is_crowded=is_crowded):
            end = self._redo.deferred.end_of(key, _HISTORY) or self._replicas.history(key).end()
            self._redo.defer(key, [*objects, *_plan_refs(round_.edits), FileState(_HISTORY, line, end), gone])
            return tags
        self._redo.write_deferred(key)
        is_new = self._redo.is_unwritten(key, STATE)
        with ExitStack() as held:
            refs = (_plan_refs(round_.edits), {}) if is_new else self._lock_refs(held, round_, objects)
            if refs is None:
                return None
            end = 0 if is_new else self._replicas.history(key).end()
            files = [*objects, *refs[0], FileState(_HISTORY, line, end), gone]
            yield from self._redo.write(key, files, {name: lock.put for name, lock in refs[1].items()})
        return tags

    def _lock_refs(self, held: ExitStack, round_: Round, objects: Sequence[FileState]) -> _Locked | None:
        """Lock what a round changes of the references until `held` ends; None unless they are where it starts."""
        git_dir = self._layout.repository(round_.key)
        if not self._is_packed(round_):
            locks = lock_at_start(held, git_dir, round_.edits)
            return None if locks is None else (_plan_refs(round_.edits), locks)
        packed = lock_packed(held, git_dir, round_.edits, _opening(round_, objects), PACKED_BYTES_MAX)
        if packed is None:
            return None
        files = [FileState(PACKED_REFS, packed.data), *(FileState(edit.name, None) for edit in packed.hiding)]
        return files, {RefName(PACKED_REFS): packed.lock}

    def _is_small(self, round_: Round) -> bool:
        """Whether both steps are likely to go by the log: else the second would sync what the first has not."""
        if round_.inherited or not self._redo.is_open():
            return False
        if self._is_packed(round_):
            known = self._replicas.snapshots.peek(round_.key)
            if not round_.base_generation or known is None or len(known.refs) + len(round_.edits) > PACKED_REFS_MAX:
                return False
            if any(edit.name == HEAD for edit in round_.edits):
                return False
        return all(_is_plain(edit) for edit in round_.edits if edit.name != HEAD)

    def _is_packed(self, round_: Round) -> bool:
        """Whether packed-refs is written anew: for a reference that goes and may stand there; for many, unless it has far more."""
        edits = round_.edits
        if any(edit.new is None and edit.name != HEAD for edit in edits):
            return True
        if len(edits) < EDITS_MIN:
            return False
        return len(edits) > LOOSE_MAX or len(self._replicas.references_before(round_)) < REFS_PER_EDIT * len(edits)

    def _base_of(self, round_: Round) -> Refs:
        """The references that a round begins with, where they are few and in memory; else none."""
        refs = self._replicas.references_before(round_)
        return refs if len(refs) <= PACKED_REFS_MAX else {}

    def _is_below_logged(self, round_: Round) -> bool:
        """Whether the log has the file of a deleted reference where another needs a directory: a start could not make both so."""
        for edit in round_.edits:
            name: str = edit.name
            while name.count("/") > 2:
                name = name.rpartition("/")[0]
                if self._redo.names(round_.key, name):
                    return True
        return False

    def _plan_journal(self, round_: Round) -> list[FileState]:
        """The files of a round in the journal; none where it is not for the log."""
        kept = f"{_JOURNAL}/{round_.round_id}"
        if not self._is_small(round_):
            return []
        if not round_.has_pack:
            return [FileState(f"{kept}.json", format_record(JournalRecord(round_, "")))]
        whole = self._replicas.held_pack(round_.key, round_.round_id)
        if whole is None or len(whole.data) > PACK_BYTES_MAX or self._replicas.quarantine(round_.key, round_.round_id):
            return []
        record = FileState(f"{kept}.json", format_record(JournalRecord(round_, whole.fix.pack_id)))
        return [FileState(f"{kept}.pack", whole.data), FileState(f"{kept}.idx", whole.index), record]

    def _plan_objects(self, round_: Round, kept: str, pack_id: str) -> list[FileState] | None:
        """A pack goes from the journal to where git looks; None where it is not for the log."""
        if not self._redo.is_unwritten(round_.key, f"{kept}.pack") and not self._is_short(round_.key, f"{kept}.pack"):
            return None
        pack, index = self._redo.read(round_.key, f"{kept}.pack"), self._redo.read(round_.key, f"{kept}.idx")
        if not pack or not index:
            return None
        seen = f"{PACKS}{pack_id}"
        gone = [FileState(f"{kept}.pack", None), FileState(f"{kept}.idx", None)]
        return [
            FileState(f"{seen}.pack", pack, 0, gone[0].name),
            FileState(f"{seen}.idx", index, 0, gone[1].name),
            *gone,
        ]

    def _is_short(self, key: ReplicaKey, name: str) -> bool:
        """Whether a pack that is a file already may go by the log too. The other way releases the replica, which makes files of
        all later rounds in its journal: one that has fallen behind would stay on that way, and behind.
        """
        try:
            return os.stat(f"{self._layout.repository(key)}/{name}").st_size <= PACK_BYTES_MAX
        except FileNotFoundError:
            return False


def _opening(round_: Round, objects: Sequence[FileState]) -> Opening:
    """What opens the pack among a round's files; an empty one where it has none."""
    if not objects:
        return no_pack(round_.object_format)
    return partial(open_pack_of, objects[0].data or b"", objects[1].data or b"", HASH_BYTES[round_.object_format])


def _only_moves(round_: Round) -> bool:
    """Whether a round only moves a few references that are there: no name can be in another's way."""
    edits = round_.edits
    is_moving = all(edit.old and edit.new and edit.name != HEAD for edit in edits)
    return round_.has_pack and 0 < len(edits) < EDITS_MIN and is_moving


def _is_plain(edit: RefEdit) -> bool:
    is_symbolic = (edit.old or "").startswith(SYMBOLIC) or (edit.new or "").startswith(SYMBOLIC)
    return not is_symbolic and len(edit.name.encode()) <= _NAME_BYTES_MAX


def _plan_refs(edits: Sequence[RefEdit]) -> list[FileState]:
    """Loose references, each behind the directories that may be new for it, and HEAD last."""
    files = []
    for edit in sorted(edits, key=lambda edit: edit.name == HEAD):
        parts = edit.name.split("/")
        first = 3 if parts[1:2] == ["heads"] else 2
        files += [FileState("/".join(parts[:end]) + "/", b"") for end in range(first, len(parts))]
        files.append(FileState(edit.name, format_value(edit.new)))
    return files
