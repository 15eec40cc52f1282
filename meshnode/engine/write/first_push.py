"""A push to a name that nothing has yet: the round that brings the first references creates the repository.

So a push that is refused, or breaks off, leaves nothing: no name, no empty repository that somebody else may have pushed to
by the time it could be taken away again. Of two that come at once one creates it, and the other is taken again, as a push to
what is there now.
"""

from __future__ import annotations

import logging
from typing import Any

from meshnode.base.errors import Fenced, RepositoryExists
from meshnode.base.ids import HEAD, RepositoryName, symbolic
from meshnode.core.refs import RefEdit
from meshnode.core.round import WriteKind
from meshnode.engine.ground.records import RecordAt
from meshnode.engine.moves.initial_placement import InitialPlacement
from meshnode.engine.write.api_writes import ApiWrites
from meshnode.engine.write.delivery import Delivery
from meshnode.engine.write.edits import FIRST_BRANCHES, plan_push
from meshnode.engine.write.push import PushRun
from meshnode.engine.write.writer import Draft
from meshnode.ports import RefsSnapshot, WriteResult

log = logging.getLogger("meshnode.engine")


class FirstPush(PushRun):
    """Takes one parsed push to its report, and makes its repository."""

    def __init__(
        self,
        *,
        writes: ApiWrites,
        name: RepositoryName,
        place: InitialPlacement,
        object_format: str,
        mark: str | None,
        **push: Any,
    ) -> None:
        """`mark`: where the catalog remembers that this push made its repository; None: it does not. `push` is as for `PushRun`."""
        delivery = Delivery(writes.writer, None, name, place.key, object_format)
        super().__init__(writer=writes.writer, delivery=delivery, shared=writes.shared, name=name, **push)
        self._writes = writes
        self._place = place
        self._object_format = object_format
        self._mark = mark

    async def _receive_and_write(self) -> WriteResult | None:
        result = await super()._receive_and_write()
        if result is not None:
            self._writer.records.note_record(result.record)
            log.info("repository_created_by_push", extra={"repository": self._name, "actor": self._actor})
        return result

    async def _draft(self, at: RecordAt, snapshot: RefsSnapshot, has_pack: bool) -> Draft | None:
        self._place.check(at.partition)
        edits = await self._with_all_commands(self._plan, snapshot)
        if not edits:
            return None
        try:
            names = await self._writes.reserve(self._name, self.key.repository, self._mark)
        except RepositoryExists as error:
            raise Fenced("another push has created the repository meanwhile; push again", name=self._name) from error
        return Draft(
            kind=WriteKind.CREATE,
            name=self._name,
            edits=edits,
            names=names,
            mark=self._mark,
            object_format=self._object_format,
            has_pack=has_pack,
        )

    def _plan(self, snapshot: RefsSnapshot) -> tuple[RefEdit, ...]:
        edits = plan_push(snapshot, self._push.commands, self._errors, is_atomic=self._push.is_atomic)
        if edits and not any(edit.name == HEAD for edit in edits):  # tags alone
            return (RefEdit(HEAD, None, symbolic(FIRST_BRANCHES[0])), *edits)
        return tuple(edits)
