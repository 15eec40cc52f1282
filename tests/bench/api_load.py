"""Writers of one application that call the API in a closed loop, each on a branch that `PushLoad.begin` has made."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from itertools import count
from pathlib import Path
from random import Random
from typing import Self

import uvloop

from meshnode.client import MeshClient, load_private_key, read_cluster_file
from meshnode.v1 import operation_pb2, ref_pb2
from tests.bench.push_load import CHANGED_MAX, DIRECTORIES, FILES, make_text

_ADA = operation_pb2.Person(name="Ada", email="ada@example.org")


class ApiLoad:
    """The writers of one repository; their connections stay open between measurements."""

    def __init__(self, data: Path, slug: str, writers: int) -> None:
        self._data, self._slug, self._chance = data, slug, Random(7)
        self._runner = asyncio.Runner(loop_factory=uvloop.new_event_loop)
        self._turns = [count(number) for number in range(writers)]
        self.tips = [""] * writers
        """The last commit of each writer."""

    def __enter__(self) -> Self:
        self._runner.run(self._connect())
        self.commit_files(1)
        return self

    def __exit__(self, *_: object) -> None:
        self._runner.run(self._mesh.__aexit__(None, None, None))
        self._runner.close()

    def commit_files(self, writes: int) -> float:
        """Have each writer make so many commits of a few files; seconds a write."""
        uploads = [[self._upload(writer) for _ in range(writes)] for writer in range(len(self.tips))]

        async def write(writer: int) -> None:
            self.tips[writer] = (await self._mesh.operation.commit_files(uploads[writer].pop())).oid

        return self._runner.run(self._flood(write, writes))

    def create_commits(self, writes: int) -> float:
        """The same with one message for each commit."""
        requests = [[self._whole(writer) for _ in range(writes)] for writer in range(len(self.tips))]

        async def write(writer: int) -> None:
            self.tips[writer] = (await self._mesh.operation.create_commit(requests[writer].pop())).oid

        return self._runner.run(self._flood(write, writes))

    def update_references(self, writes: int) -> float:
        """Have each writer lead a second branch from one writer's commit to the next one's; seconds a write."""

        async def write(writer: int) -> None:
            tip = self.tips[next(self._turns[writer]) % len(self.tips)]
            update = ref_pb2.RefUpdate(name=f"refs/heads/second{writer}", new_oid=tip)
            await self._mesh.ref.update_refs(ref_pb2.UpdateRefsRequest(repository=self._slug, updates=[update]))

        return self._runner.run(self._flood(write, writes))

    def create_tags(self, writes: int) -> float:
        """Have each writer tag its last commit so many times, with a message; seconds a write."""

        async def write(writer: int) -> None:
            tag = f"refs/tags/w{writer}/{next(self._turns[writer])}"
            request = operation_pb2.CreateTagRequest(
                repository=self._slug, tag=tag, revision=self.tips[writer], tagger=_ADA, message="Built"
            )
            await self._mesh.operation.create_tag(request)

        return self._runner.run(self._flood(write, writes))

    async def _connect(self) -> None:
        nodes, key = read_cluster_file(self._data / "cluster.json"), load_private_key(self._data / "operator.pem")
        self._mesh = await MeshClient(nodes, key=key, application="operator", is_routing=True).__aenter__()

    async def _flood(self, write: Callable[[int], Awaitable[None]], writes: int) -> float:
        async def go_on(writer: int) -> None:
            for _ in range(writes):
                await write(writer)

        began = time.perf_counter()
        await asyncio.gather(*map(go_on, range(len(self.tips))))
        return (time.perf_counter() - began) / (writes * len(self.tips))

    def _upload(self, writer: int) -> list[operation_pb2.CommitFilesRequest]:
        branch = f"refs/heads/w{writer}"
        header = operation_pb2.CommitFilesHeader(repository=self._slug, branch=branch, author=_ADA, message="Files")
        actions = [operation_pb2.CommitFilesRequest(action=action) for action in self._actions()]
        return [operation_pb2.CommitFilesRequest(header=header), *actions]

    def _whole(self, writer: int) -> operation_pb2.CreateCommitRequest:
        return operation_pb2.CreateCommitRequest(
            repository=self._slug, branch=f"refs/heads/w{writer}", author=_ADA, message="Files", actions=self._actions()
        )

    def _actions(self) -> list[operation_pb2.FileAction]:
        chance = self._chance
        return [
            operation_pb2.FileAction(
                kind=operation_pb2.FileAction.KIND_UPDATE,
                path=f"d{chance.randrange(DIRECTORIES)}/f{chance.randrange(FILES)}".encode(),
                content=make_text(chance).body,
            )
            for _ in range(chance.randint(1, CHANGED_MAX))
        ]
