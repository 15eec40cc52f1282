"""A repository that follows another server has what is there, takes no other writes, and stops when it is told to."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from unittest.mock import Mock

import pytest

from meshnode.base.errors import Forbidden, InvalidRequest, RemoteUnavailable
from meshnode.base.ids import HEAD, RepositoryName
from meshnode.core.keys import config_key, mirror_key
from meshnode.engine.write.soft_deletes import SoftDeletes
from meshnode.engine.write.url_imports import UrlImports
from meshnode.ports import RemoteRepository
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.pushes import push
from tests.sim.virtual_time import run_virtual

NAME = RepositoryName("a/mirror")
URL = "https://git.example/a/source.git"
TOPIC = "refs/heads/topic"
A, B, C = "a" * 40, "b" * 40, "c" * 40
LONG_MS = 6_000
"""Several looks at the other server, whenever they began."""


class Elsewhere:
    """Another server, with one repository."""

    def __init__(self) -> None:
        self.references = {MAIN: A, TOPIC: B}
        self.default_branch = MAIN
        self.is_broken = False
        self.wanted: list[set[str]] = []
        self.had: set[str] = set()

    async def look(self, url: str) -> RemoteRepository:
        if self.is_broken:
            raise RemoteUnavailable("the other server cannot be reached")
        return RemoteRepository(
            url=url, object_format="sha1", references=dict(self.references), default_branch=self.default_branch
        )

    async def fetch(self, _remote, wants, haves):
        self.had = set(haves)
        self.wanted.append(set(wants))
        yield b"PACK" + bytes(8) + b" ".join(oid.encode() for oid in wants)


def play(story: Callable[[MemoryCluster, Elsewhere], Awaitable[None]]) -> None:
    """Run a story that begins with a mirror."""

    async def run() -> None:
        cluster = MemoryCluster(["n1", "n2", "n3"], deleted_kept_ms=3_600_000)
        cluster.remotes = elsewhere = Elsewhere()
        await cluster.start()
        try:
            await UrlImports(imports=cluster.engine("n1").imports, remotes=elsewhere).run(
                NAME, URL, default_branch=None, request_key="", actor="t", on_bytes=lambda _: None, is_mirror=True
            )
            await story(cluster, elsewhere)
        finally:
            await cluster.stop()

    run_virtual(run())


async def state(cluster: MemoryCluster) -> tuple[str, str] | None:
    """What is told of the mirror: its URL, and why it cannot follow."""
    mirrors, rest = await cluster.engine("n2").configs.mirrors("", 100)
    assert rest == ""
    return next(((one.url, one.state.failure if one.state else "-") for one in mirrors if one.name == NAME), None)


def test_it_has_what_the_other_server_has_also_when_nodes_go() -> None:
    async def story(cluster: MemoryCluster, elsewhere: Elsewhere) -> None:
        assert await cluster.read_all("n3", NAME) == {HEAD: f"ref:{MAIN}", MAIN: A, TOPIC: B}
        assert await state(cluster) == (URL, "-")
        elsewhere.references, elsewhere.default_branch = {TOPIC: C, f"{MAIN}/deeper": A}, TOPIC
        await cluster.clock.sleep(LONG_MS)
        assert await cluster.read_all("n3", NAME) == {HEAD: f"ref:{TOPIC}", TOPIC: C, f"{MAIN}/deeper": A}
        assert elsewhere.wanted == [{A, B}, {C}]
        assert await state(cluster) == (URL, "")
        for node in ("n1", "n2", "n3"):
            await cluster.crash(node)
            elsewhere.references[TOPIC] = node[1] * 40
            await cluster.clock.sleep(LONG_MS)
            assert await cluster.read("n3" if node != "n3" else "n1", NAME, TOPIC) == node[1] * 40
            await cluster.restart(node)
        generation = (await cluster.record(NAME)).generation
        await cluster.clock.sleep(LONG_MS)
        assert (await cluster.record(NAME)).generation == generation  # nothing new, nothing written

    play(story)


def test_it_follows_though_the_node_that_leads_it_is_cut_off_from_its_peers() -> None:
    async def story(cluster: MemoryCluster, elsewhere: Elsewhere) -> None:
        for node in ("n2", "n3"):
            cluster.links.cut_both("n1", node)
        elsewhere.references[TOPIC] = C
        await cluster.clock.sleep(3 * LONG_MS)
        assert await cluster.read("n3", NAME, TOPIC) == C
        assert await state(cluster) == (URL, "")

    play(story)


def test_among_very_many_references_the_other_server_hears_first_of_those_that_new_work_stands_on(monkeypatch) -> None:
    monkeypatch.setattr("meshnode.engine.write.mirrors.HAVES_MAX", 3)

    async def story(cluster: MemoryCluster, elsewhere: Elsewhere) -> None:
        elsewhere.references |= {f"refs/changes/{number}/head": str(number) * 40 for number in range(1, 9)}
        await cluster.clock.sleep(LONG_MS)
        elsewhere.references["refs/changes/7/head"] = C
        await cluster.clock.sleep(LONG_MS)
        assert (elsewhere.wanted[-1], elsewhere.had) == ({C}, {"7" * 40, A, B})

    play(story)


def test_nothing_else_writes_to_it_until_it_is_detached() -> None:
    async def story(cluster: MemoryCluster, elsewhere: Elsewhere) -> None:
        assert "follows another server" in await push(cluster, "n1", NAME, [(MAIN, A, C)])
        with pytest.raises(Forbidden, match="follows another server"):
            await cluster.set_ref("n1", NAME, C)
        await cluster.engine("n3").configs.detach(NAME)
        with pytest.raises(InvalidRequest, match="follows no other server"):
            await cluster.engine("n3").configs.detach(NAME)
        assert "ok refs/heads/main" in await push(cluster, "n1", NAME, [(MAIN, A, C)])
        elsewhere.references[TOPIC] = C
        await cluster.clock.sleep(LONG_MS)
        assert await cluster.read_all("n2", NAME) == {HEAD: f"ref:{MAIN}", MAIN: C, TOPIC: B}
        assert await state(cluster) is None

    play(story)


def test_what_keeps_it_from_following_is_told_and_changes_nothing() -> None:
    async def story(cluster: MemoryCluster, elsewhere: Elsewhere) -> None:
        elsewhere.is_broken = True
        await cluster.clock.sleep(LONG_MS)
        assert await state(cluster) == (URL, "the other server cannot be reached")
        elsewhere.is_broken, elsewhere.references = False, {}
        await cluster.clock.sleep(LONG_MS)
        _, failure = await state(cluster) or ("", "")
        assert "or none; nothing was changed" in failure
        assert await cluster.read("n1", NAME, TOPIC) == B
        elsewhere.references = {MAIN: C}
        await cluster.clock.sleep(LONG_MS)
        assert await state(cluster) == (URL, "")
        assert await cluster.read_all("n1", NAME) == {HEAD: f"ref:{MAIN}", MAIN: C}

    play(story)


def test_a_mirror_that_is_deleted_rests_and_follows_again_when_it_is_brought_back() -> None:
    async def story(cluster: MemoryCluster, elsewhere: Elsewhere) -> None:
        await cluster.clock.sleep(LONG_MS)
        repository = (await cluster.record(NAME)).repository
        keys = [config_key(repository), mirror_key(repository)]
        assert None not in await cluster.catalog.get(keys)
        await cluster.engine("n1").writes.delete(NAME, request_key="", actor="t")
        elsewhere.references[TOPIC] = C
        await cluster.clock.sleep(LONG_MS)
        assert await cluster.catalog.get(keys) == [None, None]
        await SoftDeletes(writes=cluster.engine("n1").writes).undelete(NAME, None, request_key="", actor="t")
        assert await cluster.read("n2", NAME, TOPIC) == B
        await cluster.clock.sleep(LONG_MS)
        assert await cluster.read("n2", NAME, TOPIC) == C

    play(story)


@pytest.mark.parametrize("step", ["look", "fetch"])
def test_a_node_that_was_held_up_does_not_take_it_back_to_what_it_saw_before(step: str) -> None:
    async def story(cluster: MemoryCluster, elsewhere: Elsewhere) -> None:
        is_held, is_let_go = asyncio.Event(), asyncio.Event()

        async def hold(at: str) -> None:
            if at == step:
                is_held.set()
                await is_let_go.wait()

        async def look(url: str) -> RemoteRepository:
            seen = await elsewhere.look(url)
            await hold("look")
            return seen

        async def fetch(*arguments):
            await hold("fetch")
            async for data in elsewhere.fetch(*arguments):
                yield data

        elsewhere.references[TOPIC] = C
        former = replace(cluster.engine("n3").mirrors, remotes=Mock(look=look, fetch=fetch))
        late = asyncio.create_task(former.update(await cluster.record(NAME), URL))
        await is_held.wait()
        elsewhere.references[TOPIC] = A
        await cluster.clock.sleep(LONG_MS)
        assert await cluster.read("n1", NAME, TOPIC) == A
        is_let_go.set()
        assert not await late
        assert await cluster.read("n1", NAME, TOPIC) == A

    play(story)
