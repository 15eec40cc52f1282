"""Serves BackupService: the list of all repositories, and each of them whole.

bundle of a repository    its references at one generation, from a replica that leads no writes where there is one
                          git stands back, and writes come first: nobody waits for a backup
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import field
from typing import Any, Final, NamedTuple

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt, InvalidRequest, MeshError
from meshnode.base.ids import (
    HEAD,
    NodeId,
    ObjectId,
    RefName,
    RefValue,
    RepositoryName,
    is_zero,
    parse_object_id,
    symbolic_target,
)
from meshnode.base.iterators import closing
from meshnode.base.lru import LruCache
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.activity import Copy, NodeActivity
from meshnode.engine.orders.backup_throttle import BackupThrottle
from meshnode.engine.orders.repository_listing import WORK, ListedRepository, RepositoryListing, UnreadableRecord
from meshnode.git.read.contents import GitContents
from meshnode.ports import Clock, Consistency, ObjectKind, Objects, RefsSnapshot, Router
from meshnode.rpc.content.object_reads import ObjectReads
from meshnode.rpc.pipeline.call import Answer, Call, first_message
from meshnode.rpc.pipeline.forward import Route
from meshnode.rpc.pipeline.forward_stream import StreamForwarder
from meshnode.v1 import backup_pb2 as pb
from meshnode.wire.reads import object_format_number
from meshnode.wire.refs import resolve
from meshnode.wire.transport import CHUNK_BYTES_MAX

KNOWN_MAX: Final = 10_000
NICENESS: Final = 10
DAMAGED_MS: Final = 600_000
"""How long a copy that was found damaged gives no bundle, unless it is replaced: the next attempt may take minutes to fail too."""
DAMAGED_MAX: Final = 1_000
_BY_NAME: Final = Route("repository")


class _Damage(NamedTuple):
    copy: Copy
    until_ms: int
    reason: str


@dataclass(frozen=True, kw_only=True)
class BackupServicer:
    """mesh.v1.BackupService."""

    listing: RepositoryListing
    object_reads: ObjectReads
    objects: Objects
    contents: GitContents
    throttle: BackupThrottle
    streams: StreamForwarder
    """Asks the node that leads writes last: `FollowersFirst`."""
    clock: Clock
    activity: NodeActivity
    _damaged: LruCache[ReplicaKey, _Damage] = field(default_factory=lambda: LruCache(DAMAGED_MAX), init=False)
    """Copies that are refused at once: only before its first message does a read go on to another replica."""

    async def list_repository_states(
        self, requests: AsyncIterator[pb.ListRepositoryStatesRequest], _: Call
    ) -> AsyncIterator[Answer]:
        """Every repository, a page a message."""
        await first_message(requests)
        async with closing(self.listing.pages()) as pages:
            async for page in pages:
                yield await in_background(WORK * len(page), _states_message, page)

    async def read_repository(
        self, requests: AsyncIterator[pb.ReadRepositoryRequest], call: Call
    ) -> AsyncIterator[Answer]:
        """One repository as a bundle."""
        request = await first_message(requests)
        async with closing(self.streams.answers(_BY_NAME, request, call, self._read)) as answers:
            async for answer in answers:
                yield answer

    async def _read(self, request: Any, _: Call) -> AsyncIterator[Answer]:
        if len(request.known_oids) > KNOWN_MAX:
            raise InvalidRequest("too many known objects", most=KNOWN_MAX)
        async with self.object_reads.open(request.repository, request.consistency) as read:
            copy, found = self.activity.copy_of(read.key), self._damaged.get(read.key)
            if found is not None and not found.copy.is_gone and self.clock.monotonic_ms() < found.until_ms:
                raise Corrupt(found.reason)
            snapshot = read.view.snapshot
            oids = [parse_object_id(oid, object_format=snapshot.object_format) for oid in request.known_oids]
            infos = await self.objects.look_up(read.key, [oid for oid in oids if not is_zero(oid)]) if oids else []
            known = [info for info in infos if info is not None]
            if not known:  # a lone pack is taken for all that there is
                await self.object_reads.reads.check_files(read.key)
            yield pb.ReadRepositoryResponse(
                position=read.position,
                head=symbolic_target(snapshot.refs.get(HEAD, RefValue(""))) or "",
                is_incremental=bool(known),
            )
            references = await in_background(len(snapshot.refs), _references, snapshot)
            if not references:
                return
            chunks = self.contents.bundle(
                read.key,
                references,
                [info.oid for info in known],
                snapshot.object_format,
                needed=[info.oid for info in known if info.kind is ObjectKind.COMMIT],
                is_everything=True,
                niceness=NICENESS,
            )
            try:
                async with closing(self.throttle.paced(chunks)) as paced:
                    async for chunk in paced:
                        for start in range(0, len(chunk), CHUNK_BYTES_MAX):
                            yield pb.ReadRepositoryResponse(data=chunk[start : start + CHUNK_BYTES_MAX])
            except Corrupt as damage:
                self._damaged.put(read.key, _Damage(copy, self.clock.monotonic_ms() + DAMAGED_MS, str(damage)))
                raise


class FollowersFirst:
    """A `ports.Router` that sends reads to the node that leads writes only where no other can answer."""

    def __init__(self, router: Router) -> None:
        self._router = router

    def is_own_likely(self, name: RepositoryName) -> bool:
        """Never: this node may be the one that leads."""
        del name
        return False

    def note_refusal(self, name: RepositoryName, node: NodeId, error: MeshError) -> None:
        """As the router that it stands before."""
        self._router.note_refusal(name, node, error)

    def asked(self, node: NodeId, method: str) -> contextlib.AbstractContextManager[Callable[[], None]]:
        """As the router that it stands before."""
        return self._router.asked(node, method)

    async def read_candidates(self, name: RepositoryName, consistency: Consistency) -> list[NodeId]:
        """The same nodes in the same order, but for the one that leads."""
        candidates = await self._router.read_candidates(name, consistency)
        leaders: list[NodeId] = []
        with contextlib.suppress(MeshError):  # nobody leads now
            leaders = (await self._router.write_candidates(name))[:1]
        return sorted(candidates, key=lambda node: node in leaders)

    async def write_candidates(self, name: RepositoryName) -> list[NodeId]:
        """As the router that it stands before."""
        return await self._router.write_candidates(name)


def _references(snapshot: RefsSnapshot) -> list[tuple[RefName, ObjectId]]:
    """All references but HEAD with the objects they lead to."""
    values = [(name, resolve(snapshot, name)) for name in snapshot.names if name != HEAD]
    return [(name, ObjectId(oid)) for name, oid in values if oid is not None]


def _states_message(page: Sequence[ListedRepository | UnreadableRecord]) -> pb.ListRepositoryStatesResponse:
    return pb.ListRepositoryStatesResponse(
        repositories=[_state_message(one) for one in page if isinstance(one, ListedRepository)],
        unreadable=[
            pb.RepositoryState(id=one.repository, unreadable=f"its record in the catalog cannot be read: {one.error}")
            for one in page
            if isinstance(one, UnreadableRecord)
        ],
    )


def _state_message(listed: ListedRepository) -> pb.RepositoryState:
    record, config, unreadable = listed.record, listed.config, ""
    if isinstance(config, Corrupt):
        config, unreadable = {}, f"its configuration in the catalog cannot be read: {config}"
    return pb.RepositoryState(
        id=record.repository,
        name=record.name,
        generation=record.generation,
        refs_digest=record.refs_digest,
        object_format=object_format_number(record.object_format),
        fork_parent_id=record.fork_parent or "",
        fork_root_id=record.fork_root,
        replication_factor=listed.replication_factor,
        head_chosen=record.is_head_chosen,
        config=config,
        unreadable=unreadable,
    )
