"""Writes that make objects, with this node as coordinator. Implements `ports.Operations`.

    upload -> workshop (blobs) -> place of the branch -> [ references as they are -> recipe -> pack -> a push's way ]
                                                       ^-------- moved meanwhile, nothing expected --------+

Operations on one reference wait for each other (`reference_turns.py`), so that those which expect nothing of it do not undo each
other's work over and over; pushes and other coordinators may still be faster, which is what the rebuilding is for.
Where another node has become the usual leader, a whole line would lose against its writes again and again: each is sent there instead.
A client that goes away before its round is sent takes everything with it; after that the round ends by itself.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from meshnode.base.errors import Fenced, InvalidRequest, RefConflict, ReplicaBehind
from meshnode.base.ids import HEAD, SYMBOLIC, ObjectId, RefValue, symbolic_target
from meshnode.core.refs import RefEdit
from meshnode.core.round import ReplicaKey, Round, WriteKind
from meshnode.engine.ground.records import Found, RecordAt
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.engine.replica.own_faults import own_faults_first
from meshnode.engine.write.delivery import Delivery, MakeDeliveryDraft
from meshnode.engine.write.edits import EditPlan
from meshnode.engine.write.recipe_context import Base, Made, Recipe
from meshnode.engine.write.recipes import RecipeBook
from meshnode.engine.write.ref_policy import check_edits
from meshnode.engine.write.reference_turns import ReferenceTurns
from meshnode.engine.write.shared_rounds import SharedRounds
from meshnode.engine.write.small_writes import NeedsGit
from meshnode.engine.write.stalls import STALLED_S_MAX, unless_stalled
from meshnode.engine.write.writer import Draft, Request, Writer
from meshnode.ports import (
    GIT_REFUSED_PACK,
    OBJECTS_MISSING,
    OBJECTS_UNREACHED,
    FilePart,
    OperationRequest,
    OperationResult,
    Outcome,
    RefsSnapshot,
    Router,
    Target,
    Workshop,
    Workshops,
    WriteResult,
)

log = logging.getLogger("meshnode.engine")

ATTEMPTS_MAX: Final = 8
"""Times an operation is built where others keep moving its reference; each takes tens of milliseconds."""


class _Moved(Exception):
    """The reference, or one that it stands on, is not where it was when the operation was built."""


@dataclass(kw_only=True)
class ApiOperations:
    """Implements `ports.Operations`."""

    writer: Writer
    shared: SharedRounds
    workshops: Workshops
    recipes: RecipeBook
    supervisor: Supervisor
    places: ReferenceTurns
    router: Router

    async def run(
        self, target: Target, operation: OperationRequest, parts: AsyncIterator[FilePart] | None = None
    ) -> OperationResult:
        """Build what is wished for on the reference as it is, and write it: one round, or nothing."""
        found = await self.shared.find(target.repository)
        record = found.record
        await self.writer.check_may_coordinate(record)
        key = record.key
        run: _Run | None = None

        async def work() -> OperationResult:
            nonlocal run
            async with (
                own_faults_first(self.writer.replicas, key),  # a workshop borrows the replica's objects
                self.workshops.open(key, record.object_format) as workshop,
            ):
                run = _Run(self, target, key, workshop, await self.recipes.prepare(operation, workshop, parts))
                return await run.run(found)

        return await unless_stalled(
            self.supervisor.spawn("operation", work()),
            partial(self.writer.is_dispensable, key, record),
            abandon=lambda: run is None or run.abandon(),
            patience_s=STALLED_S_MAX if target.is_uploaded else 0,
        )


class _Run:
    """One operation whose uploads are in the workshop."""

    def __init__(
        self, operations: ApiOperations, target: Target, key: ReplicaKey, workshop: Workshop, recipe: Recipe
    ) -> None:
        self._operations = operations
        self._writer = operations.writer
        self._target = target
        self._key = key
        self._workshop = workshop
        self._recipe = recipe
        self._delivery: Delivery | None = None
        self.is_abandoned = False
        """Nobody waits any more: no further attempt."""

    def abandon(self) -> bool:
        """Note that nobody waits any more; whether this may be cancelled, which it must not be while a round is on its way."""
        self.is_abandoned = True
        if self._delivery is None:
            return True
        self._delivery.is_abandoned = True
        return not self._delivery.is_deciding

    async def run(self, found: Found) -> OperationResult:
        """`found` was read for this operation; it will do for the first attempt, unless another one writes before."""
        places, key, target = self._operations.places, self._key, self._target
        known = None if places.is_taken(key, target.ref) else found
        async with places.take(key, target.ref, target.actor), self._writer.turns.take(key, target.actor):
            for attempt in range(1, ATTEMPTS_MAX + 1):
                try:
                    return await self._attempt(known if attempt == 1 else None)
                except (_Moved, Fenced):
                    log.info(
                        "operation_overtaken",
                        extra={"repository": self._key.repository, "ref": self._target.ref, "attempt": attempt},
                    )
                    if self.is_abandoned:
                        break
                    if not target.is_uploaded or attempt == ATTEMPTS_MAX:  # it may be too long to be sent again
                        await self._check_still_leader()
        raise RefConflict(
            "others keep writing to the reference or its repository; nothing was written",
            ref=self._target.ref,
            attempts=ATTEMPTS_MAX,
        )

    async def _check_still_leader(self) -> None:
        leader, *_ = await self._operations.router.write_candidates(self._target.repository)
        if leader != self._writer.site.own:
            raise ReplicaBehind("another node leads the repository's writes now; nothing was written", leader=leader)

    async def _attempt(self, known: Found | None) -> OperationResult:
        record, snapshot = await self._writer.base(self._key, None if known is None else known.record)
        done = await self._repetition()
        if done is not None:
            return done
        base = Base(self._key, snapshot, self._target.ref, self._head(snapshot))
        made = await self._recipe(base)
        if made.outcome is not Outcome.WRITTEN or made.new == base.head:
            outcome = Outcome.UP_TO_DATE if made.outcome is Outcome.WRITTEN else made.outcome
            return OperationResult(
                outcome=outcome,
                oid=base.head,
                previous=base.head,
                repository=record.repository,
                generation=snapshot.generation,
                merged=made.merged,
                stopped_at=made.stopped_at,
            )
        return await self._write(known or Found(record), base, made)

    def _head(self, snapshot: RefsSnapshot) -> ObjectId | None:
        """What the reference holds. Raises RefConflict where that is not what is expected."""
        target = self._target
        actual = snapshot.refs.get(target.ref)
        if target.expected is not None and (actual or "") != target.expected:
            raise RefConflict(
                "reference is not at its expected old value", ref=target.ref, expected=target.expected, actual=actual
            )
        if actual is not None and symbolic_target(actual) is not None:
            raise InvalidRequest("the reference is symbolic; name the one it leads to", ref=target.ref)
        return None if actual is None else ObjectId(actual)

    async def _write(self, found: Found, base: Base, made: Made) -> OperationResult:
        delivery = self._delivery = Delivery.to(self._writer, found)
        target = self._target
        old = None if base.head is None else RefValue(base.head)
        new = None if made.new is None else RefValue(made.new)
        repeated: list[OperationResult] = []

        async def draft(at: RecordAt, snapshot: RefsSnapshot, has_pack: bool) -> Draft | None:
            assert at.record is not None
            done = await self._repetition()
            if done is not None:
                repeated.append(done)
                return None
            self._head(snapshot)
            if snapshot.refs.get(target.ref) != old:
                raise _Moved
            if new is None and symbolic_target(snapshot.refs.get(HEAD, RefValue(""))) == target.ref:
                raise InvalidRequest("the default branch cannot be deleted; choose another default branch first")
            plan = EditPlan(snapshot, at.record.is_head_chosen)
            plan.add(target.ref, old, new)
            plan.point_head_at_first_branch()
            edits = plan.result()
            packs = self._writer.replicas.disk.packs
            await check_edits(packs, self._key, at.config, edits, round_id=delivery.round_id)
            return Draft(kind=WriteKind.UPDATE, name=at.record.name, edits=edits, has_pack=has_pack)

        result = await self._deliver(delivery, base, made, [RefEdit(target.ref, old, new)], draft)
        if result is None:
            return repeated[0]
        return OperationResult(
            outcome=Outcome.WRITTEN,
            oid=made.new,
            previous=base.head,
            repository=found.record.repository,
            generation=result.generation,
            round_id=result.round_id,
        )

    async def _deliver(
        self, delivery: Delivery, base: Base, made: Made, edits: Sequence[RefEdit], draft: MakeDeliveryDraft
    ) -> WriteResult | None:
        """Write what was made: as it is in memory where that will do, else as git packs it."""
        shared = self._operations.shared
        if not made.has_objects or made.new is None:
            return await delivery.run(None, edits, draft, self._request, shared=shared)
        if shared.is_allowed and (built := self._workshop.built(made.new)) is not None:
            with suppress(NeedsGit):
                return await delivery.share(shared, built, edits, draft, self._request, near=made.haves)
            if self.is_abandoned:
                raise _Moved
        haves = _haves(made, base.snapshot)
        async with aclosing(self._workshop.pack(made.new, haves)) as pack:  # type: ignore[type-var]
            try:
                return await delivery.run(pack, edits, draft, self._request, shared=shared)
            except (InvalidRequest, RefConflict) as error:
                if error.message == OBJECTS_UNREACHED:  # references led there when it was built
                    raise _Moved from error
                if error.message.startswith((GIT_REFUSED_PACK, OBJECTS_MISSING)):
                    await self._workshop.check_packed(made.new, haves)
                raise

    async def _request(self) -> Request:
        return Request(self._target.request_key, self._target.actor)

    async def _repetition(self) -> OperationResult | None:
        """What the same request did before, None where it did nothing yet."""
        if not self._target.request_key:
            return None
        target, reader = self._target, self._writer.replicas.disk.reader
        done = await reader.find_request(self._key, target.request_key, target.actor)
        return None if done is None else _repeated(done, self._target)


def _haves(made: Made, snapshot: RefsSnapshot) -> Sequence[ObjectId]:
    """What the pack of an operation may leave out: what references lead to.

    A recipe may have built on a commit that only lies here: of a deleted branch, or of a fork's parent. That has to travel.
    """
    named = snapshot.named()
    if all(oid in named for oid in made.haves):
        return made.haves
    return sorted(ObjectId(value) for value in named if not value.startswith(SYMBOLIC))


def _repeated(done: Round, target: Target) -> OperationResult:
    edit = next((edit for edit in done.edits if edit.name == target.ref), None)
    if edit is None:
        raise InvalidRequest("the request key was used for another write", request_key=target.request_key)
    return OperationResult(
        outcome=Outcome.WRITTEN,
        oid=None if edit.new is None else ObjectId(edit.new),
        previous=None if edit.old is None else ObjectId(edit.old),
        repository=done.repository,
        generation=done.generation,
        round_id=done.round_id,
        is_repetition=True,
    )
