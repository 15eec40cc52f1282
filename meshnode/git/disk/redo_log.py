"""One log for all replicas of a node, so that a small step waits for one sync, which steps at the same time share.

    promise     what files are to be --> the log, synced; they are written when somebody wants them, which seldom happens
    write       what files are to be --> the log, synced --> the files, with what was promised before; nothing else is synced
    defer       for a replica that is written all the time: the log, synced with the next step; its files follow behind that sync,
                when somebody wants them or with the checkpoint
    checkpoint  later entries go to a new file --> all that the others name is written and synced --> they go
    carry       a checkpoint of a long log, where a few replicas cannot take their files: their entries go into a file of their own
    mend        a checkpoint after a sync of files has failed: all that the log says is written anew, each file with a sync of its own
    start       what the log says and the files do not is written --> checkpoint

Rule: before a replica is changed in any other way, it is *released*: what the log names of it is written and synced, and an entry
voids those before. So a start never puts anything older in the place of something newer; see `exchanging` for packs, which never change.
Who promises, writes, exchanges or releases holds the replica's lock. Source: docs/adr/0030-small-steps-share-a-log.md.
"""

from __future__ import annotations

import errno
import logging
import os
import threading
from collections.abc import Callable, Collection, Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.deferred_files import DeferredFiles, Join
from meshnode.git.disk.files import add_synced_directory, is_unreadable, read_file
from meshnode.git.disk.layout import Layout
from meshnode.git.disk.redo_entries import Files, FileState, fold_entries, fold_files
from meshnode.git.disk.redo_files import STATE, Put, redo_replica, write_files, write_replica
from meshnode.git.disk.redo_segments import Segment, Segments, read_entries
from meshnode.git.disk.redo_syncs import FileSyncs, Named, sync_names

log = logging.getLogger("meshnode.git")

BYTES_MAX: Final = 64 << 20
"""Where checkpoints fall so far behind, steps sync their own files. It bounds the entries in memory, and what a start reads."""
_LOCKS: Final = 64

Halves = Generator[None, None, None]
"""A step for `threads.Batches`: its entry is appended; then that is synced, and the rest done."""


class RedoLog:
    """The log of a data directory that this process has to itself. All but the questions wait for the disk, and raise OSError."""

    def __init__(self, layout: Layout, on_redo: Callable[[ReplicaKey], None], join: Join) -> None:
        """`on_redo` is told of each replica that `redo` comes to: a round of it may be open."""
        self._layout = layout
        self._on_redo = on_redo
        self.is_allowed: Callable[[], bool] = lambda: False
        """Whether no older program, which would not read the log, may come to the directory."""
        self.syncs: Final = FileSyncs(layout)
        """After its `failure` the log takes no steps, and no replica is released, until a checkpoint has mended the files."""
        self.carry_from_bytes = BYTES_MAX // 4
        """A shorter log waits as a whole for a replica that cannot take its files."""
        self._segments = Segments(layout)
        self.deferred: Final = DeferredFiles(layout, self._segments, join)
        """Objects, references and history of a replica that is in here must not be read before `write_deferred`."""
        self.unreadable: Final[dict[ReplicaKey, OSError]] = {}
        """Replicas in which the last checkpoint met an I/O error. Their entries stay until that ends, or they are `leaving`."""
        self._unwritten: dict[ReplicaKey, Files] = {}
        self._since: dict[ReplicaKey, Segment] = {}
        """Where the first entry of what is unwritten lies, if it is of this run."""
        self._begun: set[ReplicaKey] = set()
        """Those of `_unwritten` of which some may have been written, in whole or in part."""
        self._writing = [threading.Lock() for _ in range(_LOCKS)]
        """For what is unwritten of a replica: readers and checkpoints come to that without its own lock."""
        self._checkpointing = threading.Lock()

    # ------------------------------------------------------------ questions

    def is_open(self) -> bool:
        """Whether a step may go by the log now."""
        is_sound = self.syncs.failure is None and not self._segments.has_gap()
        return is_sound and self._segments.size_bytes() < BYTES_MAX and self.is_allowed()

    def is_turn_due(self) -> bool:
        """Whether so much was logged since the last `turn` that the next one must not wait: in all, or of one replica."""
        return self._segments.open_bytes() >= BYTES_MAX // 4 or self.deferred.is_turn_due()

    def owed(self) -> tuple[int, int]:
        """The most bytes and inodes that its entries will yet take: their files, and an entry more where packs are joined. Blocking."""
        return 2 * self._segments.size_bytes(), self._segments.count_names()

    def holds(self, key: ReplicaKey | None = None) -> bool:
        """Whether the log has something of a replica; of None: anything at all."""
        return self._segments.holds(key)

    def is_unwritten(self, key: ReplicaKey, name: str = "") -> bool:
        """Whether a file of the replica, or with no name any, must not be read before `redo`."""
        files = self._unwritten.get(key, {})
        return name in files if name else bool(files) or key in self.deferred

    def names(self, key: ReplicaKey, name: str) -> bool:
        """Whether an entry that is not void names a file of the replica."""
        return self._segments.has_name(key, name)

    def may_defer(self, key: ReplicaKey, *, is_crowded: bool) -> bool:
        """Whether a round that is applied now goes by `defer`, if it is plain. `is_crowded`: others wait for the disk with it."""
        return key not in self._begun and self.deferred.takes(key, is_crowded=is_crowded)

    # ------------------------------------------------------------ steps

    def read(self, key: ReplicaKey, name: str) -> bytes | None:
        """A file that is written as a whole, as it is to be; None where there is none."""
        known = self._unwritten.get(key, {}).get(name)
        return read_file(f"{self._layout.repository(key)}/{name}") if known is None else known.data

    def promise(self, key: ReplicaKey, files: Sequence[FileState]) -> Halves:
        """Make durable that a replica has new files; `STATE` among them: that there is such a replica, where there was none."""
        with self._segments.enter(key, files) as step:
            yield
            step.sync()
            with self._lock_of(key):
                self._add(key, files, step.segment)

    def write(self, key: ReplicaKey, files: Sequence[FileState], locks: Mapping[str, Put]) -> Halves:
        """Change files of a replica that has none deferred, durably; `locks` as of `write_files`. After an error nothing is changed,
        or `redo` ends it.
        """
        self.deferred.note_round(key)
        with self._segments.enter(key, files) as step:
            yield
            step.sync()
            with self._lock_of(key):
                self._write(key, self._add(key, files, step.segment), locks)

    def defer(self, key: ReplicaKey, files: Sequence[FileState]) -> None:
        """Log what files are to be, and write none. Those of them that were promised go.

        A power cut may take this back, until somebody has wanted the files or a later step has ended.
        """
        self.deferred.note_round(key)
        with self._segments.enter(key, files, is_lazy=True) as step:
            with self._lock_of(key):
                promised = self._unwritten.get(key, {})
                self.deferred.add(key, [one for one in files if one.name not in promised], step.segment)
                gone = [one for one in files if one.name in promised]
                if promised and (len(gone) == len(promised) or not self._add(key, gone, step.segment)):
                    del self._unwritten[key], self._since[key]

    def write_deferred(self, key: ReplicaKey, *, may_join: bool = True) -> None:
        """Write what is deferred of a replica, for somebody who wants it. After an error that may pass it stays so."""
        if key in self.deferred:
            self.deferred.note_reader(key)
            self.deferred.write(key, may_join=may_join)

    def redo(self, key: ReplicaKey, *, may_join: bool = True) -> None:
        """Write what is unwritten of a replica. After an error that may pass it stays unwritten."""
        self.write_deferred(key, may_join=may_join)
        if key in self._unwritten:
            with self.deferred.writing(key), self._lock_of(key):
                if key in self._unwritten:
                    self._redo(key)

    def release(self, key: ReplicaKey) -> None:
        """Have a replica stand on its own files again."""
        if not self.holds(key):
            return
        self.redo(key)
        self.syncs.sync([(key, self._segments.names_of(key))])
        self._void(key)

    @contextmanager
    def leaving(self, key: ReplicaKey) -> Iterator[Files]:
        """`release` a damaged replica that leaves its place inside. Where an I/O error forbids that, it takes along what the log says of it."""
        try:
            self.release(key)
        except OSError as error:
            self._note_hindrance(key, error)
            if key not in self.unreadable:
                raise
        else:
            yield {}
            return
        with self.deferred.writing(key):
            yield fold_entries(self._segments.entries_of(key)).get(key, {})
            self.deferred.drop(key)
            with self._lock_of(key):
                self._end(key)
        self._void(key)

    def _void(self, key: ReplicaKey) -> None:
        self.unreadable.pop(key, None)
        try:
            with self.deferred.writing(key):  # or `_mend` could go on behind it
                self._segments.void(key)
        except OSError:
            self.checkpoint()  # which needs no room for the log: a full disk must not keep anybody from deleting

    @contextmanager
    def exchanging(self, key: ReplicaKey, new: Collection[str], old: Sequence[str]) -> Iterator[None]:
        """Have `new` files durably take the place of `old` ones inside, with no release: they hold all that those did.

        So a start that brings old ones back does no harm, and an entry only spares it that. One that took a new file away would.
        """
        if not self._segments.names_of(key).isdisjoint(new):
            self.release(key)
        elif self.names(key, STATE):
            # A power cut could take the whole directory, and the log would not bring the new files back.
            self.syncs.sync_ways(key, new)
        with self.deferred.writing(key):
            yield
            named = self._segments.names_of(key)
            if gone := [FileState(name, None) for name in old if name in named]:
                with suppress(OSError), self._segments.enter(key, gone) as step:
                    step.sync()

    # ------------------------------------------------------------ the log as a whole

    def recover(self) -> None:
        """Bring what the last run logged into the files, before anything else looks at them. Raises Corrupt."""
        add_synced_directory(self._layout.redo)
        self._layout.note_place()
        self.syncs.open()
        self._unwritten = fold_entries(read_entries(self._layout.redo))
        self._begun = set(self._unwritten)
        self._segments.adopt(self._unwritten)
        with suppress(OSError):  # a process that was killed leaves entries in memory alone
            sync_names(self._layout.redo, os.listdir(self._layout.redo))
        with suppress(OSError):  # told by the next checkpoint, and to whoever wants a replica that is unwritten
            self.checkpoint()

    def checkpoint(self) -> None:
        """Make all that was logged before durable in the files, and remove its entries; after an error those stay that are needed."""
        self._segments.close()
        self._remove_closed(is_turn=False)

    def turn(self) -> None:
        """A checkpoint of what was logged before the last turn: most that was promised then has been applied since."""
        self.deferred.turn()
        try:
            self._remove_closed(is_turn=True)
        finally:
            self._segments.close()

    def _remove_closed(self, *, is_turn: bool) -> None:
        """Only a turn joins packs, which leaves an entry, and has time to let steps go first."""
        with self._checkpointing:
            self.unreadable.clear()
            if self.syncs.failure is not None:
                self._mend()
                return
            closed, named = self._segments.closed()
            is_long = sum([segment.end for segment in closed]) >= self.carry_from_bytes
            hindered = self._try_each(named, lambda key, _: self._write_due(key, may_join=is_turn))
            if is_long or not hindered:
                if closed:
                    self._segments.sync_lazy(but=closed)  # what these promised may be nowhere else
                written = [one for one in named if one[0] not in hindered]
                try:
                    self.syncs.sync(written, is_urgent=not is_turn)
                except OSError:
                    if not is_long or self.syncs.failure is not None:
                        raise
                    hindered |= self._try_each(written, lambda key, names: self.syncs.sync([(key, names)]))
                if not hindered or self._segments.carry_over(closed, hindered):
                    self._segments.remove(closed)
            if hindered:
                raise hindered.popitem()[1]

    def _write_due(self, key: ReplicaKey, *, may_join: bool) -> None:
        if self.deferred.is_due(key):
            self.deferred.write(key, may_join=may_join)
        if key in self._unwritten and ((since := self._since.get(key)) is None or since.is_closed):
            self.redo(key, may_join=may_join)

    def _try_each(self, named: Named, work: Callable[[ReplicaKey, Collection[str]], None]) -> dict[ReplicaKey, OSError]:
        """What has kept work on replicas from being done: the others may do without what one lacks."""
        hindered = {}
        for key, names in named:
            try:
                work(key, names)
            except OSError as error:
                self._note_hindrance(key, error)
                hindered[key] = error
        return hindered

    def _mend(self) -> None:
        """Write anew all that the log says, and remove its entries."""
        self.syncs.pass_over_errors()
        self._segments.close()
        closed, named = self._segments.closed()
        for key, files in fold_entries(entry for segment in closed for entry in segment.acted_on()).items():
            try:
                self._write_anew(key, files, closed)
            except OSError as error:
                self._note_hindrance(key, error)
                raise
        self._segments.sync_lazy(but=closed)
        self.syncs.end_failure(named)
        self._segments.remove(closed)
        log.warning("checkpoint_works_again", extra={"replicas": len({key for key, _ in named})})

    def _write_anew(self, key: ReplicaKey, files: Files, closed: Sequence[Segment]) -> None:
        self.redo(key, may_join=False)
        with self.deferred.writing(key), self._lock_of(key):
            if self._segments.holds_beyond(key, closed):
                raise OSError(errno.EAGAIN, "a replica has changed meanwhile")
            if self.holds(key):
                try:
                    redo_replica(self._layout, key, files, is_anew=True)
                except Corrupt as error:
                    self.deferred.give_up(key, error)

    def _note_hindrance(self, key: ReplicaKey, error: OSError) -> None:
        if is_unreadable(error):
            self.unreadable[key] = error

    # ------------------------------------------------------------ inside

    def _lock_of(self, key: ReplicaKey) -> threading.Lock:
        return self._writing[hash(key) % _LOCKS]

    def _add(self, key: ReplicaKey, files: Sequence[FileState], segment: Segment) -> Files:
        """Note what is unwritten, in a new dictionary: the one before may be being read. What goes before it came is left out."""
        before = self._unwritten.get(key, {})
        if not before:
            self._since[key] = segment
        after = dict(before)
        fold_files(after, files)
        if before and key not in self._begun:
            after = {name: one for name, one in after.items() if one.data is not None or name not in before}
        self._unwritten[key] = after
        return after

    def _write(self, key: ReplicaKey, unwritten: Files, locks: Mapping[str, Put]) -> None:
        if key in self._begun:
            self._redo(key)
            return
        self._begun.add(key)
        if STATE in unwritten:
            self._layout.check_place()
            write_replica(self._layout.repository(key), unwritten)
        else:
            write_files(self._layout.repository(key), unwritten, locks)
        self._end(key)

    def _redo(self, key: ReplicaKey) -> None:
        self._begun.add(key)
        self._on_redo(key)
        try:
            redo_replica(self._layout, key, self._unwritten[key])
        except Corrupt as error:  # what that means is found as other damage is
            log.warning("replica_not_redone", extra={"repository": key.repository, "error": str(error)})
        self._end(key)

    def _end(self, key: ReplicaKey) -> None:
        self._unwritten.pop(key, None)
        self._since.pop(key, None)
        self._begun.discard(key)
