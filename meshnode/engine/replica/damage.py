"""What becomes of a damaged replica: a peer's copy takes its place, or it stays in use where nobody has a better one.

    damaged --> do its references still answer? --yes--> is a replica that the record believes in sound? it reads all of its own
                        |                                     yes: out of use    no: stays in use, told, looked at again
                        no: out of use at once
    out of use --> listed, on condition that the record still believes in that replica --> its repair has ended --> set aside
               --> filled anew
    its references answer again before that, as when a disk was away --> in use; it stays if all of it can be read

Rule: the last replica that can serve is never taken away. Whoever lists itself names, in the compare-and-set, a record that
believes in another replica; and that one has just found itself sound, so no two can go on the word of each other. Where there is none, a sound non-voter
will do, which no record can vouch for: should it fail, and nobody be believed in, repair puts the damaged copy back.

Damage is that of one copy. At any step here a first look or a repair may set it aside, or a move drop it:
what takes its place is left alone.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from collections.abc import Callable, Collection
from dataclasses import field
from typing import Final

from meshnode.base.errors import CatalogUnavailable, Corrupt, DeadlineExceeded, MeshError, Overloaded
from meshnode.base.ids import NodeId
from meshnode.base.lru import LruCache
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.record import Record, consistent_nodes
from meshnode.core.round import ReplicaKey
from meshnode.core.scrub import Verdict
from meshnode.engine.ground.activity import Copy, NodeActivity
from meshnode.engine.ground.records import RecordAt, Records
from meshnode.engine.ground.site import Site
from meshnode.engine.replica.looks import look_quickly
from meshnode.engine.replica.repairer import SETTLE_MS, Repairer
from meshnode.engine.replica.replicas import Replicas
from meshnode.ports import Peers, ReplicaDescription, Trouble

log = logging.getLogger("meshnode.engine")

RETRY_MS: Final = (250, 500, 1_000, 2_000, 5_000, 10_000)
"""Pauses after tries that the catalog or the disk was in the way of, or that found nobody else believed in."""
RELAPSE_MS: Final = 60_000
"""Copies that are replaced within this time of each other are a row. From the third on each waits as a try does."""
_ROWS_MAX: Final = 10_000
_LOOK_MS: Final = 250
"""Time between two looks whether a repair has ended."""


@dataclass(frozen=True, slots=True)
class Removal:
    """What was done about a damaged replica."""

    is_out: bool
    """Whether the replica was taken out of use; False: it stays."""
    kept: str = ""
    """Where the damaged copy is; "" for nowhere."""
    is_whole: bool = False
    """It stays because nothing is wrong with it any more."""


class _CopyGone(Exception):
    """The copy that a try is about is not here any more."""


@dataclass(kw_only=True)
class DamagedReplicas:
    """Looks after damaged replicas of this node, each by a task of its own."""

    site: Site
    records: Records
    replicas: Replicas
    peers: Peers
    repairer: Repairer
    activity: NodeActivity
    is_repaired: Callable[[ReplicaKey], bool]
    """Whether a repair of the replica is running."""
    on_gone: Callable[[ReplicaKey, str], None]
    """Called with a replica that was set aside, and why, to have it filled anew."""
    _running: dict[ReplicaKey, asyncio.Task[Removal]] = field(default_factory=dict, init=False)
    _again: dict[ReplicaKey, str] = field(default_factory=dict, init=False)
    """Replicas that were found damaged while they were looked after, and what was found last."""
    _mute: set[ReplicaKey] = field(default_factory=set, init=False)
    """Those whose references did not answer at the last try."""
    _rows: LruCache[ReplicaKey, tuple[int, int]] = field(default_factory=lambda: LruCache(_ROWS_MAX), init=False)
    """How many copies of a replica were replaced in a row, and when that ends."""

    def take_out(self, key: ReplicaKey, reason: str) -> asyncio.Task[Removal]:
        """Have a damaged replica replaced, unless there is nothing better; the same task for who asks meanwhile."""
        task = self._running.get(key)
        if task is not None:
            self._again[key] = reason
        else:
            log.error("replica_damaged", extra={"repository": key.repository, "reason": reason})
            if not self.activity.is_damaged(key):  # people are to know while it is found out who has a better one
                self.activity.note_trouble(key, Trouble.DAMAGED, reason, is_serving=True)
            work = self._take_out(key, self.activity.copy_of(key), reason)
            task = self._running[key] = self.site.supervisor.spawn("replica-take-out", work)
            task.add_done_callback(lambda done: self._end(key, done))
        return task

    def _end(self, key: ReplicaKey, task: asyncio.Task[Removal]) -> None:
        """Look again at a replica that stays, if more was found meanwhile: that took it out of use."""
        del self._running[key]
        self._mute.discard(key)
        reason = self._again.pop(key, None)
        if reason is not None and not task.cancelled() and task.exception() is None and not task.result().is_out:
            self.take_out(key, reason)

    async def _take_out(self, key: ReplicaKey, copy: Copy, reason: str) -> Removal:
        """Try until something came of it."""
        for failures in itertools.count():
            if copy.is_gone and self.activity.trouble_of(key, Trouble.DAMAGED) is None:
                self.on_gone(key, reason)
                return Removal(is_out=True)
            try:
                removal = await self._try(key, self.activity.copy_of(key), reason)
                if removal is not None:
                    return removal
            except _CopyGone:
                continue
            except MeshError as error:  # the catalog is out of reach, or the disk is full
                log.warning("take_out_postponed", extra={"repository": key.repository, "error": str(error)})
            await self.site.clock.sleep(RETRY_MS[min(failures, len(RETRY_MS) - 1)])
        raise AssertionError("counted to the end")

    async def _try(self, key: ReplicaKey, copy: Copy, reason: str) -> Removal | None:
        """Do what can be done about the replica now; None: nothing yet."""
        at = await self.records.read(key)
        if at.record is None:
            self._note(key, copy, reason, is_serving=False)
            return await self._replace(key, copy, reason)
        others = [node for node in consistent_nodes(at.record, at.partition) if node != self.site.own]
        can_answer = await self._can_answer(key, at)
        self._note(key, copy, reason, is_serving=can_answer)
        is_unheard = False
        if not can_answer:
            self._mute.add(key)
        elif key in self._mute and await self._has_recovered(key):
            return Removal(is_out=False, is_whole=True)
        else:
            sound = await self._sound_ones(key, at.record, others)
            others, is_unheard = sound or [], sound is None
        non_voters = () if others else await self.repairer.sources.proven(at.record, at.partition)
        if not others and not await self._sound_ones(key, at.record, non_voters):
            if not can_answer:
                return None
            _check_here(copy)
            log.error("last_replica_damaged", extra={"repository": key.repository, "reason": reason})
            # Alone it takes no write anyway, and who comes back may have what it would forget.
            await self.replicas.disk.store.mend(key, may_forget=not is_unheard)
            return Removal(is_out=False)
        self._note(key, copy, reason, is_serving=False)
        if not await self.repairer.exclude(key, reason, resting_on=others or None):
            return None
        return await self._replace(key, copy, reason)

    def _note(self, key: ReplicaKey, copy: Copy, reason: str, *, is_serving: bool) -> None:
        _check_here(copy)
        if is_serving:
            self.activity.note_trouble(key, Trouble.DAMAGED, reason, is_serving=True)
        else:
            self.activity.note_damaged(key, reason)

    async def _can_answer(self, key: ReplicaKey, at: RecordAt) -> bool:
        """Whether the replica's references are still those of its record; then only objects may be missing. So they may where
        what is published cannot be applied for want of a file.
        """
        assert at.record is not None
        try:
            try:
                await self.replicas.settling.within(key, at.record, SETTLE_MS)
            except (Corrupt, CatalogUnavailable, DeadlineExceeded, Overloaded):
                raise
            except MeshError as error:
                log.info("damaged_replica_not_settled", extra={"repository": key.repository, "error": str(error)})
                return True
            return (await look_quickly(self.site.own, self.replicas, key, at)).finding.verdict is not Verdict.DAMAGED
        except Corrupt:
            return False

    async def _has_recovered(self, key: ReplicaKey) -> bool:
        """Whether a replica that answers again is whole. It catches up meanwhile: its peers may have been as badly off."""
        self._mute.discard(key)
        self._again.pop(key, None)
        self.replicas.report_behind(key, "its files can be read again")
        seen = await self.replicas.disk.reader.inspect(key, is_deep=True)
        if seen.state is None or seen.absent or seen.problems or key in self._again:
            return False
        log.warning("replica_whole_again", extra={"repository": key.repository})
        self.activity.end_trouble(key, Trouble.DAMAGED)
        return True

    async def _sound_ones(self, key: ReplicaKey, record: Record, nodes: Collection[NodeId]) -> list[NodeId] | None:
        """The first of the nodes to say that its replica is whole, after it has read all of it; nobody: an empty list.

        None: some were asked, and none has answered.
        """
        asked = {
            self.site.supervisor.spawn(f"ask-whole-{node}", self._is_sound(node, key, record)): node for node in nodes
        }
        try:
            waiting = set(asked)
            while waiting:
                done, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
                if sound := [asked[task] for task in done if task.result()]:
                    return sound
            return None if {task.result() for task in asked} == {None} else []
        finally:
            for task in asked:
                task.cancel()

    async def _is_sound(self, node: NodeId, key: ReplicaKey, record: Record) -> bool | None:
        try:
            account = await self.peers.describe(node, key, deep=True)
        except MeshError as error:
            log.info("peer_not_known_to_be_sound", extra={"peer": node, "error": str(error)})
            return False if isinstance(error, Corrupt) else None
        return account is not None and is_whole(account, record)

    async def _replace(self, key: ReplicaKey, copy: Copy, reason: str) -> Removal:
        """Move the damaged copy away and have a peer's take its place."""
        clock = self.site.clock
        count, ends_ms = self._rows.get(key) or (0, 0)
        count *= clock.monotonic_ms() < ends_ms
        if count >= 2:  # the disk spoils each new copy too: every turn costs it room, and the catalog a write
            await clock.sleep(RETRY_MS[min(count - 2, len(RETRY_MS) - 1)])
        while self.is_repaired(key):  # a repair that fetches on top of the damaged objects must not end in its place
            await clock.sleep(_LOOK_MS)
        _check_here(copy)
        kept = await self.repairer.set_aside(key, reason)
        self._rows.put(key, (count + 1, clock.monotonic_ms() + RELAPSE_MS))
        self.on_gone(key, reason)
        return Removal(is_out=True, kept=kept)


def _check_here(copy: Copy) -> None:
    if copy.is_gone:
        raise _CopyGone


def is_whole(account: ReplicaDescription, record: Record) -> bool:
    """Whether a replica that has read all of its files has what the record says, or will have it from its journal."""
    has_record = account.generation >= record.generation or record.round_id in (account.prepared or ())
    return has_record and not account.is_damaged
