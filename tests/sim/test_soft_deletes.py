"""A deleted repository comes back for a while, whole and under a new id, whatever becomes of nodes meanwhile; then it is gone."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import aclosing

import pytest

from meshnode.base.errors import (
    InvalidRequest,
    MeshError,
    ReplicaBehind,
    RepositoryExists,
    RepositoryNotFound,
)
from meshnode.base.ids import HEAD, NodeId, RepositoryId, RepositoryName
from meshnode.core import keys
from meshnode.core.formats import LEVEL_FIRST
from meshnode.core.keys import config_key, record_key, soft_delete_key
from meshnode.core.nodes import NodeState
from meshnode.core.record import Record, RepositoryState, decode_record
from meshnode.core.repository_config import decode_repository_config
from meshnode.core.round import WriteKind
from meshnode.engine.write.soft_deletes import SoftDeletes
from meshnode.ports import (
    Change,
    Consistency,
    ConsistencyLevel,
    Delete,
    Heartbeat,
    InitialPositions,
    Put,
    RefChange,
    Scope,
    WriteResult,
)
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.virtual_time import run_virtual

NAME, OTHER = RepositoryName("demo/one"), RepositoryName("demo/two")
KEPT_MS = 3_600_000
A, B = "a" * 40, "b" * 40


def play(story: Callable[[MemoryCluster], Awaitable[None]], nodes: int = 3, **options: int) -> None:
    """Run a story that begins with a repository of one branch."""

    async def run() -> None:
        cluster = MemoryCluster(
            [f"n{number}" for number in range(1, nodes + 1)], **{"deleted_kept_ms": KEPT_MS, **options}
        )
        await cluster.start()
        try:
            await cluster.create("n1", NAME, MAIN)
            await cluster.set_ref("n1", NAME, A)
            await story(cluster)
        finally:
            await cluster.stop()

    run_virtual(run())


async def delete(cluster: MemoryCluster, name: str = NAME, key: str = "", **options: bool) -> WriteResult:
    return await cluster.engine("n1").writes.delete(RepositoryName(name), request_key=key, actor="ann", **options)


def deletes(cluster: MemoryCluster, at: str) -> SoftDeletes:
    return SoftDeletes(writes=cluster.engine(at).writes)


async def undelete(
    cluster: MemoryCluster, wanted: str = NAME, name: str | None = None, at: str = "n1", key: str = ""
) -> WriteResult:
    named = None if name is None else RepositoryName(name)
    return await deletes(cluster, at).undelete(wanted, named, request_key=key, actor="ann")


async def record_of(cluster: MemoryCluster, repository: RepositoryId) -> Record:
    (entry,) = await cluster.catalog.get([record_key(repository)])
    assert entry is not None
    return decode_record(entry.value)


async def wait_until_gone(cluster: MemoryCluster, repository: RepositoryId) -> None:
    """Wait until a repository is deleted for good, and no entry tells of it."""
    for _ in range(1_000):
        if (await record_of(cluster, repository)).state is RepositoryState.DELETED:
            assert await cluster.catalog.get([soft_delete_key(repository)]) == [None]
            return
        await cluster.clock.sleep(500)
    raise AssertionError("still there")


def copies(cluster: MemoryCluster, repository: RepositoryId) -> list[NodeId]:
    """Nodes with data of a repository."""
    return [
        name
        for name, node in cluster.nodes.items()
        if any(key.repository == repository and not one.state.is_deleted for key, one in node.disk.replicas.items())
    ]


def test_what_was_deleted_comes_back_whole_under_a_new_id() -> None:
    async def story(cluster: MemoryCluster) -> None:
        engine = cluster.engine("n1")
        await engine.configs.update(NAME, {"receive.denyDeletes": "true"}, (), expected_version=None, actor="t")
        await cluster.set_ref("n1", NAME, B, ref="refs/tags/v1")
        before = await cluster.read_all("n2", NAME)
        old = (await delete(cluster)).record.repository
        with pytest.raises(RepositoryNotFound):
            await cluster.read("n2", NAME)
        assert await engine.reads.list_names("", "", 10) == []
        assert await cluster.catalog.get([config_key(old)]) == [None]
        (told,) = await deletes(cluster, "n3").page("", 10)
        assert (told.name, told.repository, told.deleted_by) == (NAME, old, "ann")
        back = (await undelete(cluster, at="n2")).record
        assert back.repository != old
        assert back.fork_root == old
        assert await cluster.read_all("n3", NAME) == before == {HEAD: f"ref:{MAIN}", MAIN: A, "refs/tags/v1": B}
        (config,) = await cluster.catalog.get([config_key(back.repository)])
        assert config is not None
        assert decode_repository_config(config.value).denies_deletes
        assert await deletes(cluster, "n1").page("", 10) == []
        await wait_until_gone(cluster, old)
        await cluster.wait_until_consistent(NAME)
        assert await cluster.read_all("n3", NAME) == before

    play(story)


def test_the_name_is_free_at_once_and_the_deleted_one_comes_back_beside_who_has_it() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await delete(cluster)
        await cluster.create("n2", NAME)
        with pytest.raises(RepositoryExists):
            await undelete(cluster)
        await undelete(cluster, name=OTHER)
        assert await cluster.read("n2", OTHER) == A
        assert await cluster.read("n2", NAME) is None

    play(story)


def test_of_several_that_had_the_name_one_is_chosen_by_its_id() -> None:
    async def story(cluster: MemoryCluster) -> None:
        first = (await delete(cluster)).record.repository
        await cluster.create("n1", NAME)
        await cluster.set_ref("n1", NAME, B)
        second = (await delete(cluster)).record.repository
        for attempt in (undelete(cluster), deletes(cluster, "n1").purge(NAME, request_key="", actor="t")):
            with pytest.raises(InvalidRequest, match="by its id") as refused:
                await attempt
            assert set(str(refused.value.fields["ids"]).split(", ")) == {first, second}
        await undelete(cluster, first)
        assert await cluster.read("n2", NAME) == A

    play(story)


def test_a_repeated_request_takes_effect_once() -> None:
    async def story(cluster: MemoryCluster) -> None:
        deleted = await delete(cluster, key="one")
        await cluster.create("n1", NAME)
        again = await delete(cluster, key="one")
        assert (again.is_repetition, again.record.repository) == (True, deleted.record.repository)
        assert (await cluster.record(NAME)).is_live
        back = await undelete(cluster, name=OTHER, key="two")
        await wait_until_gone(cluster, deleted.record.repository)
        again = await undelete(cluster, name=OTHER, key="two", at="n3")
        assert (again.is_repetition, again.record.repository) == (True, back.record.repository)
        with pytest.raises(RepositoryNotFound):
            await undelete(cluster, name="demo/three", key="three")

    play(story)


def test_it_goes_for_good_when_its_time_is_over_or_somebody_wants_it_gone() -> None:
    async def story(cluster: MemoryCluster) -> None:
        soft = deletes(cluster, "n2")
        old = (await delete(cluster)).record.repository
        await cluster.clock.sleep(KEPT_MS - 10_000)
        assert len(copies(cluster, old)) == 3
        await wait_until_gone(cluster, old)
        await cluster.clock.sleep(5_000)
        assert copies(cluster, old) == []
        with pytest.raises(RepositoryNotFound):
            await undelete(cluster, old)
        for number in range(2):
            await cluster.create("n1", NAME)
            other = (await delete(cluster, is_for_good=number == 1)).record
            if not number:
                gone = await soft.purge(other.repository, request_key="k", actor="t")
                again = await soft.purge(other.repository, request_key="k", actor="t")
                assert (again.round_id, again.is_repetition) == (gone.round_id, True)
            assert (await record_of(cluster, other.repository)).state is RepositoryState.DELETED
            assert await soft.page("", 10) == []

    play(story)


def test_it_outlives_a_node_that_was_away_and_the_loss_of_another() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.wait_until_consistent(NAME)
        await cluster.crash("n3")
        old = (await delete(cluster)).record.repository
        await cluster.restart("n3")
        await cluster.clock.sleep(20_000)
        assert (await record_of(cluster, old)).inconsistent == frozenset()
        await cluster.crash("n1")
        await undelete(cluster, at="n3")
        assert await cluster.read("n2", NAME) == A

    play(story)


def test_it_moves_with_its_partition() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.wait_until_consistent(NAME)
        old = (await delete(cluster)).record
        await cluster.engine("n2").membership.set_state(NodeId("n1"), NodeState.DELETING)
        for _ in range(1_000):
            if len(copies(cluster, old.repository)) == 3 and "n1" not in copies(cluster, old.repository):
                break
            await cluster.clock.sleep(500)
        else:
            raise AssertionError(await cluster.partition(old.partition))
        await undelete(cluster, at=copies(cluster, old.repository)[-1])
        assert await cluster.read("n2", NAME) == A

    play(story, nodes=5)


def test_nobody_is_served_who_asks_for_the_name_by_what_a_node_remembers() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.wait_until_consistent(NAME)
        engine = cluster.engine("n2")
        await cluster.read("n2", NAME)
        seen = await cluster.record(NAME)
        hidden = (await delete(cluster)).record.name
        await cluster.clock.sleep(1_000)
        for consistency in (
            Consistency(ConsistencyLevel.ANY),
            Consistency(ConsistencyLevel.AT_LEAST, seen.generation),
            Consistency(ConsistencyLevel.AT_LEAST, seen.generation, seen.repository),
        ):
            for name in (NAME, hidden):
                with pytest.raises((RepositoryNotFound, ReplicaBehind)):
                    await engine.reads.view(name, consistency)
        with pytest.raises(RepositoryNotFound):
            await engine.reads.view(hidden, Consistency())

    play(story)


def test_a_write_that_was_under_way_is_refused_once_the_repository_is_deleted() -> None:
    async def story(cluster: MemoryCluster) -> None:
        engine = cluster.engine("n1")
        record = await cluster.record(NAME)
        cluster.plant(B)
        async with engine.writer.slots.hold(record.key):
            change = RefChange(name=MAIN, expected=None, new=B)  # type: ignore[arg-type]
            writing = engine.supervisor.spawn(
                "test", engine.writes.update_refs(NAME, [change], request_key="", actor="t")
            )
            while not engine.writer.slots.waiting():
                await cluster.clock.sleep(10)
            deleted = cluster.engine("n2").writes.delete(NAME, request_key="", actor="t")
            repository = (await deleted).record.repository
        with pytest.raises(RepositoryNotFound):
            await writing
        assert not (await record_of(cluster, repository)).is_live
        await undelete(cluster)
        assert await cluster.read("n2", NAME) == A

    play(story)


def test_followers_are_told_of_a_deletion_once() -> None:
    async def story(cluster: MemoryCluster) -> None:
        async with aclosing(cluster.engine("n2").feed.watch(Scope(), None, 1_000)) as events:
            assert isinstance(await anext(events), InitialPositions)
            old = (await delete(cluster)).record.repository
            told = await anext(events)
            while isinstance(told, Heartbeat):
                told = await anext(events)
            await deletes(cluster, "n1").purge(old, request_key="", actor="t")
            assert [type(await anext(events)) for _ in range(5)] == [Heartbeat] * 5
        assert isinstance(told, Change)
        assert (told.round.kind, told.round.name, told.round.actor) == (WriteKind.DELETE, NAME, "ann")

    play(story)


def test_while_an_older_program_may_come_back_a_deletion_is_for_good() -> None:
    async def story(cluster: MemoryCluster) -> None:
        old = (await delete(cluster)).record
        assert old.state is RepositoryState.DELETED
        assert await cluster.catalog.range(keys.SOFT_DELETED, after="", limit=1) == []

    async def run() -> None:
        cluster = MemoryCluster(["n1", "n2", "n3"], deleted_kept_ms=KEPT_MS, format_level=LEVEL_FIRST)
        cluster.first_release.add(NodeId("n3"))
        await cluster.start()
        try:
            await cluster.create("n1", NAME)
            await story(cluster)
        finally:
            await cluster.stop()

    run_virtual(run())


def test_a_repository_cannot_be_given_the_name_that_it_has_when_it_is_deleted() -> None:
    async def story(cluster: MemoryCluster) -> None:
        record = await cluster.record(NAME)
        with pytest.raises(MeshError, match="when it is deleted"):
            await cluster.engine("n1").writes.rename(
                NAME, RepositoryName(f".deleted/{record.repository}/x"), request_key="", actor="t"
            )

    play(story)


def test_a_catalog_that_lost_or_kept_too_much_of_it_is_put_right() -> None:
    async def story(cluster: MemoryCluster) -> None:
        old = (await delete(cluster)).record.repository
        key = soft_delete_key(old)
        (entry,) = await cluster.catalog.get([key])
        live = (await cluster.create("n1", OTHER)).record.repository
        stray = soft_delete_key(live)
        await cluster.catalog.transact([], [Delete(key), Put(stray, entry.value)])
        began_ms = cluster.clock.wall_ms()
        await cluster.clock.sleep(90_000)
        (told,) = await deletes(cluster, "n2").page("", 10)
        assert (told.repository, told.name, told.deleted_by) == (old, NAME, "")
        assert told.deleted_at_ms >= began_ms, "its time begins anew"
        assert await cluster.catalog.get([stray]) == [None]
        await cluster.clock.sleep(KEPT_MS)
        await wait_until_gone(cluster, old)
        assert await cluster.read("n2", OTHER) is None

    play(story)
