"""What every read of objects has in common: a view at the asked consistency, revisions resolved against it, and a
replica that is reported as soon as damage is met.

    async with self._object_reads.open(request.repository, request.consistency) as read:
        commit = await read.resolve(request.revision, ObjectKind.COMMIT)
        body = await read.cached(("CommitService.Get", commit.oid), lambda: ...)
        return body + Response(position=read.position).SerializeToString()
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterable
from contextlib import asynccontextmanager
from typing import Final, NamedTuple

from google.protobuf.message import Message

from meshnode.base.errors import Corrupt, InvalidRequest, MeshError, NotFound
from meshnode.base.ids import NodeId, ObjectId, RepositoryId, parse_repository_name
from meshnode.base.iterators import closing
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.round import ReplicaKey
from meshnode.ports import BegunLookUp, ObjectInfo, ObjectKind, Objects, Reads, ReadView, Revisions, TreeAhead
from meshnode.rpc.content.answer_cache import AnswerCache
from meshnode.v1 import common_pb2
from meshnode.wire.reads import consistency_of, position_message

KEPT_BYTES_MAX: Final = 512 << 10
"""A longer answer in several messages is not kept: it is rarely asked for twice, and would push out many others."""


class First(NamedTuple):
    """What a read will resolve first, as in `Revisions.resolve`."""

    revision: str
    kind: ObjectKind | None = None
    ahead: TreeAhead | None = None


@dataclass(frozen=True, kw_only=True)
class ObjectReads:
    """Opens reads of this node's replicas."""

    own: NodeId
    reads: Reads
    objects: Objects
    revisions: Revisions
    cache: AnswerCache
    era: Callable[[], int] = lambda: 0
    """Grows when a damaged copy goes. No answer is kept beyond that: it may have been made of that copy, also by a fork."""

    @asynccontextmanager
    async def open(
        self, repository: str, consistency: common_pb2.Consistency, *, first: First | None = None
    ) -> AsyncIterator[ObjectRead]:
        """A read of one repository. Corrupt that is raised inside takes the replica out.

        What will be resolved `first` is asked of git while the catalog is, where it can be; nothing of it is told, and
        nothing that it finds counts, before the read stands on a view.

        Raises:
            InvalidRequest, RepositoryNotFound, ReplicaBehind, CatalogUnavailable: as `Reads.view`.
        """
        name, wanted = parse_repository_name(repository), consistency_of(consistency)
        key = None if first is None else self.reads.likely_key(name)
        begun = None if first is None or key is None else self.revisions.begin(key, *first[:2], ahead=first.ahead)
        try:
            view = await self.reads.view(name, wanted)
            try:
                yield ObjectRead(self, view, begun, self.era())
            except Corrupt as damage:
                self.reads.report_damage(view.key, str(damage))
                raise
            except (InvalidRequest, NotFound):
                await self.reads.check_files(view.key)
                raise
        finally:
            if begun is not None:
                await begun.drop()

    def likely_key(self, repository: str) -> ReplicaKey | None:
        """The replica that a read of this repository will most likely stand on; nothing of it may be told before."""
        return self.reads.likely_key(parse_repository_name(repository))

    def known(self, repository: RepositoryId, question: Hashable) -> bytes | None:
        """The answer to a question that names objects by id only, from memory; None where it is not there."""
        return self.cache.known((self.era(), repository, question))


@dataclass(frozen=True)
class ObjectRead:
    """One read: the view it stands on."""

    source: ObjectReads
    view: ReadView
    begun: BegunLookUp | None = None
    era: int = 0

    @property
    def key(self) -> ReplicaKey:
        """The replica that answers."""
        return self.view.key

    @property
    def position(self) -> common_pb2.Position:
        """Where the answer stands."""
        return position_message(self.view.generation, self.source.own, self.key.repository)

    async def resolve(
        self, revision: str, kind: ObjectKind | None = None, *, ahead: TreeAhead | None = None
    ) -> ObjectInfo:
        """The object that `revision` names; `ahead` and what it raises as of `Revisions.resolve`."""
        if self.begun is not None:
            await self.begun.finish()
        return await self.source.revisions.resolve(self.key, self.view.snapshot, revision, kind, ahead=ahead)

    @asynccontextmanager
    async def commits(self, *revisions: str) -> AsyncIterator[list[ObjectId]]:
        """The commits that revisions name, for work that reads them itself. Raises as `resolve`.

        Git is asked about a branch only where that work fails: it may have for want of the branch's commit.
        """
        tips = [self.source.revisions.branch_tip(self.view.snapshot, revision) for revision in revisions]
        oids = [
            tip or (await self.resolve(one, ObjectKind.COMMIT)).oid for tip, one in zip(tips, revisions, strict=True)
        ]
        try:
            yield oids
        except MeshError:
            for revision in revisions:
                await self.resolve(revision, ObjectKind.COMMIT)
            raise

    async def check_misses(self, found: Iterable[object]) -> None:
        """For an answer that says "not there" by a None in `found`. Raises Corrupt: as `Reads.check_files`."""
        if any(one is None for one in found):
            await self.source.reads.check_files(self.key)

    async def check_excluded(self, ends: Iterable[ObjectId | None]) -> None:
        """For a walk that leaves out what `ends` lead to: git stops there, silently, at a missing commit. Raises as `check_misses`."""
        if any(ends):
            await self.source.reads.check_files(self.key)

    async def cached(self, question: Hashable, make: Callable[[], Awaitable[Message | bytes]]) -> bytes:
        """The answer to a question that names objects by id only, from memory where it was asked before."""

        async def serialised() -> bytes:
            answer = await make()
            return answer if isinstance(answer, bytes) else answer.SerializeToString()

        return await self.source.cache.get((self.era, self.key.repository, question), serialised)

    def known(self, question: Hashable) -> bytes | None:
        """The answer to such a question from memory; None where it is not there."""
        return self.source.known(self.key.repository, question)

    def keep(self, question: Hashable, answer: bytes) -> None:
        """Keep an answer, without its position, for the next who asks."""
        self.source.cache.keep((self.era, self.key.repository, question), answer)

    async def keeping(self, question: Hashable, head: bytes, messages: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """The messages of a long answer as they come, `head` (with the position) put before the first.

        Once all were taken they are kept, without `head`, as one serialised message for the next who asks.
        """
        kept: list[bytes] = []
        size = 0
        async with closing(messages) as each:
            async for message in each:
                size += len(message)
                if size <= KEPT_BYTES_MAX:
                    kept.append(message)
                yield head + message
                head = b""
        if size <= KEPT_BYTES_MAX:
            self.keep(question, b"".join(kept))
