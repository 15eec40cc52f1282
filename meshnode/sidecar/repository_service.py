"""Serves the part of RepositoryService that looks at repositories as wholes: which there are, and how large they are."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from meshnode.base.errors import RepositoryExists, RepositoryNotFound
from meshnode.base.ids import Generation, NodeId, parse_repository_name
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.files import on_disk
from meshnode.git.process.command import GitCommands
from meshnode.git.process.fsck import run_fsck
from meshnode.git.process.walks import Walks
from meshnode.ports import Clock, Consistency
from meshnode.rpc.pipeline.call import Answer, Call
from meshnode.rpc.pipeline.forward import Forwarder, Route
from meshnode.rpc.pipeline.page_token import PageToken, format_page_token, parse_page_token
from meshnode.sidecar.foreign.repositories import ForeignRepositories
from meshnode.sidecar.foreign.view import Views
from meshnode.sidecar.needs_cluster import hand_on, refusal
from meshnode.sidecar.switchboard import Switchboard
from meshnode.v1 import common_pb2, repository_pb2
from meshnode.wire.reads import object_format_number, page_size_of, position_message

PREFIX_CHARS_MAX: Final = 255
FSCK_MS: Final = 3_600_000

_BY_NAME: Final = Route("name")


class SidecarRepositories:
    """Methods of mesh.v1.RepositoryService. What has moved, and what is new, the cluster answers for."""

    def __init__(
        self,
        own: NodeId,
        repositories: ForeignRepositories,
        switchboard: Switchboard,
        forwarder: Forwarder,
        clock: Clock,
    ) -> None:
        self._own = own
        self._repositories = repositories
        self._switchboard = switchboard
        self._forwarder = forwarder
        self._clock = clock

    async def create(self, request: repository_pb2.CreateRequest, call: Call) -> Answer:
        """A new repository, in the cluster."""
        name = parse_repository_name(request.name)
        cluster = await self._switchboard.cluster_of(name)
        if cluster is None:
            if await self._repositories.find_place(name) is not None:
                raise RepositoryExists("the name is taken", name=name)
            raise refusal(call.method)
        return await hand_on(self._switchboard, cluster, name, call, self._clock)

    async def get(self, request: repository_pb2.GetRequest, call: Call) -> Answer:
        """What can be said of a repository."""
        return await self._forwarder.run(_BY_NAME, request, call, self._get)

    async def size(self, request: repository_pb2.SizeRequest, call: Call) -> Answer:
        """Bytes on disk."""
        return await self._forwarder.run(_BY_NAME, request, call, self._size)

    async def exists(self, request: repository_pb2.ExistsRequest, call: Call) -> Answer:
        """Whether there is a repository of that name."""
        name = parse_repository_name(request.name)
        cluster = await self._switchboard.cluster_of(name)
        if cluster is not None:
            return await hand_on(self._switchboard, cluster, name, call, self._clock)
        return repository_pb2.ExistsResponse(exists=await self._repositories.find_place(name) is not None)

    async def list(self, request: repository_pb2.ListRequest, _: Call) -> Answer:
        """Names in byte order, of both places. A page is short by those that have moved and are not in the cluster any more."""
        size = page_size_of(request.page_size, default=100, largest=1_000)
        token = parse_page_token(request.page_token)
        after = "" if token is None else token.last
        found: set[str] = set(await self._repositories.list_names(request.prefix[:PREFIX_CHARS_MAX], after, size + 1))
        gone = set(filter(self._switchboard.has_moved, found))
        if self._switchboard.cluster is not None:
            asked = repository_pb2.ListRequest(prefix=request.prefix, page_size=size, page_token=request.page_token)
            there = await self._switchboard.cluster.api.repository.list(asked)
            found.update(there.names)
            gone.difference_update(there.names)
            has_more = bool(there.next_page_token)
        else:
            has_more = False
        names = sorted(found, key=str.encode)
        response = repository_pb2.ListResponse(names=[name for name in names[:size] if name not in gone])
        if len(names) > size or (has_more and names):
            response.next_page_token = format_page_token(PageToken(Generation(0), names[:size][-1]))
        return response

    async def _get(self, request: repository_pb2.GetRequest, _: Call) -> Answer:
        view = await self._repositories.view(parse_repository_name(request.name), Consistency())
        repository = common_pb2.Repository(
            name=view.name,
            id=view.key.repository,
            generation=view.generation,
            object_format=object_format_number(view.snapshot.object_format),
        )
        return repository_pb2.GetResponse(
            repository=repository, position=position_message(view.generation, self._own, view.key.repository)
        )

    async def _size(self, request: repository_pb2.SizeRequest, _: Call) -> Answer:
        name = parse_repository_name(request.name)
        place = await self._repositories.find_place(name)
        if place is None:
            raise RepositoryNotFound("no such repository", name=name)
        return repository_pb2.SizeResponse(
            bytes=await on_disk(size_of, place.path), position=position_message(Generation(0), self._own)
        )


class ForeignChecks:
    """Has git look for damage in a foreign repository."""

    def __init__(self, views: Views, commands: GitCommands) -> None:
        self._views = views
        self._commands = commands
        self._walks = Walks()

    async def fsck(self, key: ReplicaKey) -> list[str]:
        """What `git fsck` has to complain about, one line each."""
        path = self._views.repository(key)
        async with self._walks.take():
            return await run_fsck(
                self._commands, path, ["--full"], quiet=("notice: ", "Checking "), deadline_ms=FSCK_MS
            )


def size_of(repository: Path) -> int:
    """Bytes of all files below a directory, as far as they can be read; a file with two names counts twice."""
    total = 0
    for folder, _, files in os.walk(repository):
        for file in files:
            try:
                total += os.lstat(os.path.join(folder, file)).st_size  # noqa: PTH118 - of very many files
            except OSError:
                continue
    return total
