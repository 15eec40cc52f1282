"""Bugs put into the real store in place of what it does: dying at every change must show each of them.

They are planted in the processes that die, or in those that start afterwards; never in this one.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from typing import Any, Final

from meshnode.core.round import ReplicaKey, Round, decode_round
from meshnode.git.disk import redo_log, redo_syncs
from meshnode.git.disk.layout import Layout
from meshnode.git.disk.redo_entries import FileState
from meshnode.git.disk.redo_segments import Segment, Segments
from meshnode.git.disk.redo_syncs import FileSyncs
from meshnode.git.replica import round_steps, store
from meshnode.git.replica.journal import JournalRecord, drop_record, move_pack, pack_id_of, take_pack, write_record
from meshnode.git.replica.round_steps import RoundSteps


def vote_before_the_record() -> None:
    """The journal record is written when the round is applied, not before the vote."""
    publish_objects = RoundSteps._publish_objects

    def keep(self: RoundSteps, round_: Round, directory: Path, _inheritance: None) -> None:
        take_pack(self._replicas.quarantine(round_.key, round_.round_id), directory, round_)

    def publish(self: RoundSteps, key: ReplicaKey, round_id: Any) -> tuple[str, bytes]:
        journal = self._layout.journal(key)
        state = self._replicas._states.peek(key)
        assert state is not None
        round_ = next(one for one in state.prepared if one.round_id == round_id)
        write_record(journal, JournalRecord(round_, pack_id_of(journal / f"{round_id}.idx", round_.object_format)))
        return publish_objects(self, key, round_id)

    _put(RoundSteps, _keep_round=keep, _publish_objects=publish)


def objects_before_the_publish() -> None:
    """The pack goes where git looks as soon as it is voted for."""

    def eager(quarantine: Path | None, directory: Path, round_: Round) -> str:
        pack_id = take_pack(quarantine, directory, round_)
        move_pack(directory / round_.round_id, directory.parents[1] / "objects" / "pack", pack_id)
        return pack_id

    _put(round_steps, take_pack=eager)


def references_before_the_publish() -> None:
    """References move with the vote."""
    journal = RoundSteps.journal

    def eager(self: RoundSteps, round_: Round, directory: Path, inheritance: None) -> None:
        journal(self, round_, directory, inheritance)
        git_dir = self._layout.repository(round_.key)
        for edit in round_.edits:
            (git_dir / edit.name).parent.mkdir(parents=True, exist_ok=True)
            (git_dir / edit.name).write_text(f"{edit.new}\n")

    _put(RoundSteps, journal=eager)


def history_before_references() -> None:
    """The replica says that it applied the round, then applies it."""
    publish_objects = RoundSteps._publish_objects

    def early(self: RoundSteps, key: ReplicaKey, round_id: Any) -> tuple[str, bytes]:
        record = publish_objects(self, key, round_id)
        self._replicas.history(key).append(decode_round(record[1]))
        return record

    def late(self: RoundSteps, key: ReplicaKey, round_: Round, _encoded: bytes = b"") -> None:
        drop_record(self._layout.journal(key), round_.round_id)

    _put(RoundSteps, _publish_objects=early, record=late)


def record_gone_before_the_history() -> None:
    """The journal forgets the round before the history has it."""

    def swapped(self: RoundSteps, key: ReplicaKey, round_: Round, _encoded: bytes = b"") -> None:
        drop_record(self._layout.journal(key), round_.round_id)
        self._replicas.history(key).append(round_)

    _put(RoundSteps, record=swapped)


def a_log_that_is_not_synced() -> None:
    """Steps end before their entries are durable."""
    _put(Segments, sync=lambda *_: None)


def a_checkpoint_that_syncs_nothing() -> None:
    """Entries go while the files that they name are in memory alone."""
    _put(redo_syncs, sync_names=lambda *_: None, sync_names_together=lambda *_: None)


def _lazy_unless_in(caller: str) -> None:
    sync_lazy = Segments.sync_lazy

    def unless_called(self: Segments, **arguments) -> None:
        if inspect.stack(0)[1].function != caller:
            sync_lazy(self, **arguments)

    _put(Segments, sync_lazy=unless_called)


def a_vote_gone_before_its_apply() -> None:
    """The file of the log that has a vote goes while the apply's entry is in memory alone."""
    _lazy_unless_in("_remove_closed")


def a_log_with_a_gap() -> None:
    """A new file of the log is synced, and the end of the one before is not."""
    _lazy_unless_in("_begin")


def entries_that_are_not_carried_over() -> None:
    """The log's files go while the new one that has a hindered replica's entries is in memory alone."""
    sync = Segments.sync

    def unless_carried(self: Segments, segment: Segment, end: int) -> None:
        if inspect.stack(0)[1].function == "carry_over":
            segment.synced = end
        sync(self, segment, end)

    _put(Segments, sync=unless_carried)


def entries_that_are_never_void() -> None:
    """A start puts what the log says in the place of what git has written since."""
    _put(Segments, void=lambda *_: None)


def a_joined_pack_that_is_not_logged() -> None:
    """Packs become one that neither the log nor a sync has."""
    enter = Segments.enter

    def unless_joined(self: Segments, key: ReplicaKey, files: list, **more) -> object:
        is_joined = bool(files) and all(one.name.startswith("objects/") for one in files)
        return enter(self, key, [FileState("refs/", b"")] if is_joined else files, **more)

    _put(Segments, enter=unless_joined)


def a_second_sync_that_is_believed() -> None:
    """A sync of files fails, and the next checkpoint only syncs them again."""
    _put(FileSyncs, _noting_failure=lambda _: nullcontext())


def a_start_that_redoes_nothing() -> None:
    """The log is emptied unread."""
    _put(redo_log, redo_replica=lambda *_: None)


def a_start_that_tidies_nothing() -> None:
    """What the last run left stays."""

    def nothing(_layout: Layout) -> None:
        return

    _put(store, tidy_directories=nothing)


def locks_that_stay() -> None:
    """Git's locks of the last run stay."""

    def nothing(_layout: Layout, _key: ReplicaKey) -> None:
        return

    _put(store, tidy_after_crash=nothing)


PLANTED: Final[dict[str, Callable[[], None]]] = {
    one.__name__.replace("_", "-"): one
    for one in (
        vote_before_the_record,
        objects_before_the_publish,
        references_before_the_publish,
        history_before_references,
        record_gone_before_the_history,
        a_log_that_is_not_synced,
        a_checkpoint_that_syncs_nothing,
        a_vote_gone_before_its_apply,
        a_log_with_a_gap,
        entries_that_are_not_carried_over,
        entries_that_are_never_void,
        a_joined_pack_that_is_not_logged,
    )
}
PLANTED_FOR_ERRORS: Final[dict[str, Callable[[], None]]] = {
    "a-second-sync-that-is-believed": a_second_sync_that_is_believed
}
"""They show only where a sync fails."""
PLANTED_IN_START: Final[dict[str, Callable[[], None]]] = {
    one.__name__.replace("_", "-"): one
    for one in (a_start_that_tidies_nothing, locks_that_stay, a_start_that_redoes_nothing)
}


def plant(name: str, *, is_start: bool) -> None:
    """Plant a bug where it belongs: in the process that dies, or in the one that starts afterwards."""
    bug = (PLANTED_IN_START if is_start else PLANTED).get(name)
    if bug is not None:
        bug()


def _put(owner: object, **functions: Callable[..., Any]) -> None:
    for name, function in functions.items():
        assert hasattr(owner, name), f"there is no {name} to put a bug in place of"
        setattr(owner, name, function)
