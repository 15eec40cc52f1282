"""Creates repositories with content: objects and references in one round, the first one. Implements `ports.Imports`.

A create that brings a pack goes the way of a push, to a repository that does not exist yet: until its round is
published there is nothing, not even a name; a client that goes away before that leaves nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from dataclasses import dataclass
from typing import Any, TypeVar

from meshnode.base.background import in_background
from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import (
    HEAD,
    Generation,
    RefName,
    RefValue,
    RepositoryId,
    RepositoryName,
    parse_ref_name,
    symbolic,
)
from meshnode.core.keys import config_key
from meshnode.core.refs import RefEdit
from meshnode.core.repository_config import RepositoryConfig, encode_repository_config
from meshnode.core.request_marks import request_mark_key
from meshnode.core.round import WriteKind, check_edit_count
from meshnode.engine.ground.records import RecordAt
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.engine.write.api_writes import ApiWrites
from meshnode.engine.write.delivery import Delivery
from meshnode.engine.write.edits import FIRST_BRANCHES, EditPlan
from meshnode.engine.write.rounds import NameChange
from meshnode.engine.write.stalls import STALLED_S_MAX, unless_stalled
from meshnode.engine.write.writer import Draft, Request
from meshnode.ports import ImportSource, Put, RefsSnapshot, WriteResult

T = TypeVar("T")


@dataclass(kw_only=True)
class ApiImports:
    """Implements `ports.Imports`."""

    writes: ApiWrites
    supervisor: Supervisor

    async def run(self, work: Coroutine[Any, Any, T]) -> T:
        """All of an import, from opening its source on. Raises what it does; OutcomeUnknown where this node's disk hangs."""
        task = self.supervisor.spawn("import", work)
        return await unless_stalled(task, self._is_dispensable, abandon=lambda: True, patience_s=STALLED_S_MAX)

    def _is_dispensable(self) -> bool:
        """Whether this node's disk is stalled, and others can create a repository without it."""
        own, membership = self.writes.writer.site.own, self.writes.writer.membership
        homes = (home.replicas for home in membership.partitions().values() if not home.family)
        return membership.is_stalled(own) and any(own in membership.dispensable(nodes, nodes) for nodes in homes)

    async def create_from(
        self,
        name: RepositoryName,
        source: ImportSource,
        *,
        default_branch: RefName | None,
        request_key: str,
        actor: str,
        mirror_of: str = "",
    ) -> WriteResult:
        """Create a repository with everything that `source` has."""
        place = self.writes.places.draw()
        key = place.key
        head = default_branch or source.default_branch or FIRST_BRANCHES[0]
        edits = (RefEdit(HEAD, None, symbolic(head)), *await in_background(len(source.references), _edits, source))
        delivery = Delivery(self.writes.writer, None, name, key, source.object_format, sender=source.sender)
        request = Request(request_key, actor)
        mark = request_mark_key(WriteKind.CREATE, (name,), request_key=request_key, actor=actor)

        async def draft(at: RecordAt, _snapshot: RefsSnapshot, has_pack: bool) -> Draft:
            place.check(at.partition)
            return Draft(
                kind=WriteKind.CREATE,
                name=name,
                edits=edits,
                names=_configured(await self.writes.reserve(name, key.repository, mark), key.repository, mirror_of),
                mark=mark,
                object_format=source.object_format,
                has_pack=has_pack,
                is_head_chosen=default_branch is not None,
            )

        async def make_request() -> Request:
            return request

        async def deliver() -> WriteResult:
            await self.writes.reserve(
                name, key.repository, mark
            )  # a name that is taken is said before anything is sent
            result = await delivery.run(source.pack, edits, draft, make_request, shared=self.writes.shared)
            assert result is not None
            self.writes.writer.records.note_record(result.record)
            return result

        task = self.supervisor.spawn("push-import", self.writes.once(mark, deliver()))
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            if not delivery.is_deciding:
                task.cancel()
                await asyncio.wait({task})
            raise


def _configured(names: NameChange, repository: RepositoryId, mirror_of: str) -> NameChange:
    """What gives a name to a new repository, with what makes a mirror of it, where it is to be one."""
    if not mirror_of:
        return names
    config = encode_repository_config(RepositoryConfig(version=1, mirror_of=mirror_of))
    return NameChange(compares=names.compares, writes=[*names.writes, Put(config_key(repository), config)])


def _edits(source: ImportSource) -> tuple[RefEdit, ...]:
    """References to be made, checked to have names and to be able to live beside each other. Raises InvalidRequest, TooLarge."""
    check_edit_count(len(source.references) + 1)  # with HEAD
    if source.references and source.pack is None:
        raise InvalidRequest("there are references, but no objects")
    plan = EditPlan(RefsSnapshot(generation=Generation(0), refs={}, peeled={}))
    for ref, oid in sorted(source.references.items()):
        plan.add(parse_ref_name(ref), None, RefValue(oid))
    return plan.result()
