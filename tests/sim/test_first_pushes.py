"""Pushes to names that nothing has yet: what brings the first references makes the repository, and nothing else does."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import cast

import pytest

from meshnode.base.errors import RepositoryNotFound
from meshnode.base.ids import HEAD, NodeId, RefName, RepositoryName
from meshnode.base.iterators import closing
from meshnode.core.formats import LEVEL_FIRST, LEVEL_NEWEST
from meshnode.core.round import WriteKind
from meshnode.ports import (
    GitService,
    ImportSource,
    RemoteTransport,
    Replication,
    StageMessage,
    StageOpen,
    StagePrepare,
    Vote,
)
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.pushes import Command, in_pieces, push, push_bytes, request
from tests.sim.test_cluster import NAME, A, B, play
from tests.sim.test_handed_pushes import Leaders
from tests.sim.test_pushes import TOPIC, leftovers
from tests.sim.virtual_time import run_virtual

TAG = "refs/tags/v1"


async def check_nothing_there(cluster: MemoryCluster) -> None:
    with pytest.raises(RepositoryNotFound):
        await cluster.engine("n1").writer.records.find(RepositoryName(NAME))
    assert leftovers(cluster) == []
    assert not any(node.disk.replicas for node in cluster.nodes.values())


def test_the_first_references_and_their_repository_are_one_write() -> None:
    async def story(cluster: MemoryCluster) -> None:
        assert f"ok {TOPIC}" in await push(cluster, "n2", NAME, [(TOPIC, "", A)], may_create=True)
        assert await cluster.read("n3", NAME, HEAD) == f"ref:{TOPIC}"
        record = await cluster.wait_until_consistent(NAME)
        assert record.generation == 1
        (round_,) = await cluster.engine("n3").replicas.disk.reader.history(record.key, 0, 10)
        assert (round_.kind, {edit.name for edit in round_.edits}) == (WriteKind.CREATE, {HEAD, TOPIC})

    play(story)


class Listening:
    """A participant, and the kinds of messages that came to it."""

    def __init__(self, participant: Replication) -> None:
        self._participant = participant
        self.kinds: list[type] = []

    def __getattr__(self, name: str) -> object:
        return getattr(self._participant, name)

    async def prepare(self, opening: StageOpen, messages: AsyncIterator[StageMessage]) -> Vote:
        async def noted() -> AsyncIterator[StageMessage]:
            async for message in messages:
                self.kinds.append(type(message))
                yield message

        return await self._participant.prepare(opening, noted())


@pytest.mark.parametrize(("level", "is_whole"), [(LEVEL_NEWEST, True), (LEVEL_FIRST, False)])
def test_a_small_first_push_is_one_message_where_every_node_takes_such(level: int, *, is_whole: bool) -> None:
    async def story() -> None:
        cluster = MemoryCluster(["n1", "n2", "n3"], format_level=level)
        if not is_whole:
            cluster.first_release.add(NodeId("n3"))
        await cluster.start()
        try:
            cluster.replications.update({node: Listening(one) for node, one in cluster.replications.items()})
            assert f"ok {MAIN}" in await push(cluster, "n1", NAME, [(MAIN, "", A)], may_create=True)
            heard = [one.kinds for one in cluster.replications.values() if one.kinds]
            assert [kinds == [StagePrepare] for kinds in heard] == [is_whole] * 2
            key = (await cluster.wait_until_consistent(NAME)).key
            assert all(A in node.disk.replicas[key].objects for node in cluster.nodes.values())
            assert leftovers(cluster) == []
        finally:
            await cluster.stop()

    run_virtual(story())


def test_a_first_push_of_tags_leaves_the_default_branch_to_the_first_one_with_branches() -> None:
    async def story(cluster: MemoryCluster) -> None:
        assert f"ok {TAG}" in await push(cluster, "n1", NAME, [(TAG, "", A)], may_create=True)
        assert await cluster.read("n2", NAME, HEAD) == f"ref:{MAIN}"
        await push(cluster, "n1", NAME, [(TOPIC, "", B)])
        assert await cluster.read("n2", NAME, HEAD) == f"ref:{TOPIC}"

    play(story)


@pytest.mark.parametrize(
    ("commands", "pack"),
    [
        ([(MAIN, "", A)], b"PACK that brings nothing"),
        ([(MAIN, B, A)], None),
        ([(MAIN, A, "")], None),
        ([("HEAD", "", A)], None),
        ([(MAIN, "", A), (f"{MAIN}/below", "", A), ("refs/heads/other", B, A)], b"PACK that brings nothing"),
    ],
)
def test_a_refused_first_push_leaves_the_name_to_others(commands: list[Command], pack: bytes | None) -> None:
    async def story(cluster: MemoryCluster) -> None:
        report = await push(cluster, "n1", NAME, commands, pack=pack, may_create=True)
        assert "ng " in report
        assert "ok refs" not in report
        await check_nothing_there(cluster)
        source = ImportSource(
            object_format="sha1",
            references={RefName(MAIN): A},
            default_branch=None,
            pack=in_pieces(b"PACK" + bytes(8) + A.encode()),
        )
        await cluster.engine("n2").imports.create_from(
            RepositoryName(NAME), source, default_branch=None, request_key="", actor="t"
        )
        assert await cluster.read("n3", NAME) == A

    play(story)


def test_what_can_be_done_of_a_first_push_is_done_unless_it_is_atomic() -> None:
    async def story(cluster: MemoryCluster) -> None:
        commands = [(MAIN, "", A), (TOPIC, B, A)]
        report = await push(cluster, "n1", NAME, commands, may_create=True, is_atomic=True)
        assert f"ng {MAIN}" in report
        await check_nothing_there(cluster)
        report = await push(cluster, "n1", NAME, commands, may_create=True)
        assert f"ok {MAIN}" in report
        assert f"ng {TOPIC}" in report
        assert await cluster.read("n3", NAME, TOPIC) is None

    play(story)


def test_looking_before_a_push_creates_nothing() -> None:
    async def story(cluster: MemoryCluster) -> None:
        engine = cluster.engine("n1")
        seen = await engine.transport.info_refs(request(NAME, may_create=True), GitService.RECEIVE_PACK)
        assert b"capabilities^{}" in b"".join([chunk async for chunk in seen.body])
        with pytest.raises(RepositoryNotFound):
            await engine.transport.info_refs(request(NAME), GitService.UPLOAD_PACK)
        probe = await engine.transport.receive_pack(request(NAME, may_create=True), in_pieces(b"0000"))
        assert [chunk async for chunk in probe.body] == []
        await check_nothing_there(cluster)

    play(story)


def test_a_client_that_goes_away_while_it_pushes_first_leaves_nothing() -> None:
    async def story(cluster: MemoryCluster) -> None:
        is_half_way = asyncio.Event()

        async def stalling() -> AsyncIterator[bytes]:
            yield push_bytes([(MAIN, "", A)], padding=3_000_000)[:2_000_000]
            is_half_way.set()
            await asyncio.Event().wait()

        async def client() -> None:
            reply = await cluster.engine("n1").transport.receive_pack(request(NAME, may_create=True), stalling())
            async with closing(reply.body) as chunks:
                async for _ in chunks:
                    pass

        task = asyncio.ensure_future(client())
        await is_half_way.wait()
        task.cancel()
        await asyncio.wait({task})
        await check_nothing_there(cluster)

    play(story)


@pytest.mark.parametrize(("second", "is_taken"), [(TOPIC, True), (MAIN, False)])
def test_of_two_first_pushes_at_once_one_creates_and_the_other_goes_on_from_there(
    second: str, *, is_taken: bool
) -> None:
    """Both have found nothing by that name when their objects arrive."""

    async def story(cluster: MemoryCluster) -> None:
        together = asyncio.Barrier(2)

        async def body(commands: list[Command]) -> AsyncIterator[bytes]:
            data = push_bytes(commands, padding=10_000)
            yield data[:-1]
            await together.wait()
            yield data[-1:]

        async def client(node: str, commands: list[Command]) -> str:
            transport = cluster.engine(node).transport
            transport.remote = cast("RemoteTransport", Leaders(cluster))
            reply = await transport.receive_pack(
                request(NAME, may_create=True, actor=node, is_forwarded=False), body(commands)
            )
            async with closing(reply.body) as chunks:
                return b"".join([chunk async for chunk in chunks]).decode(errors="replace")

        reports = await asyncio.gather(client("n1", [(MAIN, "", A)]), client("n2", [(second, "", B)]))
        taken = [f"ok {ref}" in report for ref, report in zip((MAIN, second), reports, strict=True)]
        assert taken.count(True) == (2 if is_taken else 1)
        assert (await cluster.wait_until_consistent(NAME)).generation == taken.count(True)
        if is_taken:
            assert [await cluster.read("n3", NAME, ref) for ref in (MAIN, TOPIC)] == [A, B]
        assert leftovers(cluster) == []

    play(story)
