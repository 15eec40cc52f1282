"""One disk that hangs or fails keeps no repository from being written, though its node answers and is the usual leader."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from meshnode.base.errors import OutcomeUnknown
from meshnode.engine.replica.disk_watch import BEAT_MS
from meshnode.engine.write.lone_writers import IN_A_ROW
from meshnode.engine.write.slow_leader import KEEP_ALIVE_S
from meshnode.engine.write.stalls import LOOK_S, STALLED_S_MAX
from meshnode.engine.write.url_imports import UrlImports
from meshnode.git.disk.threads import finish_once_begun
from meshnode.ports import Consistency, ImportSource, RefChange, WriteResult
from meshnode.rpc.pipeline.passes import ELSEWHERE_WRITE, is_worth_elsewhere
from tests.sim.memory_cluster import SETTINGS, MemoryCluster
from tests.sim.plan import STALLS_FROM
from tests.sim.pool import run_many
from tests.sim.pushes import in_pieces, push_bytes, request
from tests.sim.test_cluster import NAME, A, play
from tests.sim.test_handed_pushes import push_elsewhere
from tests.sim.test_lone_writers import led_by, nodes
from tests.sim.test_shared_rounds import branch, oid

KNOWN_MS = BEAT_MS + SETTINGS.lease_ms + SETTINGS.lease_ms // 3 + 100
"""From the beginning of a stall until all nodes know of it."""
KEYED = {"request_key": "mine", "actor": "t"}


class HangingDisk:
    """While it hangs, no step of a round ends, nor can one be broken off."""

    def __init__(self) -> None:
        self._works = asyncio.Event()
        self._works.set()
        self.hang, self.resume = self._works.clear, self._works.set
        self.error = ""

    def beat(self) -> asyncio.Future[str]:
        return asyncio.ensure_future(self.behind(lambda: asyncio.sleep(0, self.error))())

    def behind(self, step: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
        async def late(*arguments: object, **named: object) -> Any:
            await finish_once_begun(self._works.wait())
            return await step(*arguments, **named)

        return late


def play_on_disks(story: Callable[[MemoryCluster, dict[str, HangingDisk]], Awaitable[None]]) -> None:
    """The story gets the disks of the nodes, that of the usual leader first."""

    async def whole(cluster: MemoryCluster) -> None:
        disks = {name: HangingDisk() for name in cluster.nodes}
        for name, disk in disks.items():
            await cluster.crash(name)
            cluster.beats[name] = disk.beat
            stores = (await cluster.restart(name)).replicas.disk
            store, stores.packs.open_ingest = stores.store, disk.behind(stores.packs.open_ingest)
            store.prepare, store.apply = disk.behind(store.prepare), disk.behind(store.apply)
        try:
            ranked = await nodes(cluster)
            await cluster.wait_until_consistent(NAME)
            await story(cluster, {name: disks[name] for name in ranked})
        finally:
            for disk in disks.values():
                disk.resume()

    play(whole)


def test_writes_and_reads_go_round_a_disk_that_hangs_and_nobody_waits_for_its_vote() -> None:
    async def story(cluster: MemoryCluster, disks: dict[str, HangingDisk]) -> None:
        usual, second, third = disks
        disks[usual].hang()
        await cluster.clock.sleep(KNOWN_MS)
        assert "its disk takes no writes (a small write takes more" in cluster.engine(usual).activity.warnings()[0]
        for node in disks:
            assert await cluster.engine(node).router.write_candidates(NAME) == [second, third, usual]
            assert (await cluster.engine(node).router.write_candidates("a/new"))[-1] == usual
            assert (await cluster.engine(node).router.read_candidates(NAME, Consistency()))[-1] == usual
        begun_ms = cluster.clock.monotonic_ms()
        for number in range(1, IN_A_ROW + 3):
            assert await led_by(cluster, usual, number) == second
        assert cluster.clock.monotonic_ms() - begun_ms < SETTINGS.grace_ms
        disks[usual].resume()
        await cluster.clock.sleep(KNOWN_MS)
        await cluster.wait_until_consistent(NAME)
        assert cluster.engine(usual).activity.warnings() == []
        assert await cluster.engine(third).router.write_candidates(NAME) == [usual, second, third]

    play_on_disks(story)


@pytest.mark.parametrize("entry", [0, 2], ids=["at the leader", "at another node"])
@pytest.mark.parametrize("is_applying", [False, True], ids=["in its vote", "behind the last write"])
def test_a_push_that_is_caught_by_the_stall_is_led_by_the_next_and_takes_effect_once(
    entry: int, is_applying: bool
) -> None:
    async def story(cluster: MemoryCluster, disks: dict[str, HangingDisk]) -> None:
        usual, second, _ = disks
        if is_applying:
            assert await led_by(cluster, usual, 9) == usual
        disks[usual].hang()
        before, begun_ms = (await cluster.record(NAME)).generation, cluster.clock.monotonic_ms()
        async with asyncio.timeout(60):
            assert await led_by(cluster, list(disks)[entry], 1) == second
        assert cluster.clock.monotonic_ms() - begun_ms < KEEP_ALIVE_S * 1_000 + 500
        disks[usual].resume()
        await cluster.clock.sleep(KNOWN_MS)
        assert (await cluster.wait_until_consistent(NAME)).generation == before + 1

    play_on_disks(story)


def test_so_is_a_push_that_creates_its_repository() -> None:
    async def story(cluster: MemoryCluster, disks: dict[str, HangingDisk]) -> None:
        usual, second, _ = (await cluster.engine("n1").router.leaders("a/new"))[0]
        disks[usual].hang()
        wanted = replace(request("a/new", may_create=True, is_forwarded=False), is_small=True)
        async with asyncio.timeout(2 * KEEP_ALIVE_S):
            body = in_pieces(push_bytes([(branch(1), "", oid(1))]))
            reply = await cluster.engine(usual).transport.receive_pack(wanted, body)
            assert f"ok {branch(1)}".encode() in b"".join([data async for data in reply.body])
        assert reply.outcome.node == second
        made = await cluster.record("a/new")
        disks[usual].resume()
        await cluster.clock.sleep(KNOWN_MS)
        after = await cluster.wait_until_consistent("a/new")
        assert (after.repository, after.generation) == (made.repository, 1)

    play_on_disks(story)


CALLS = {
    "references": lambda writes: writes.update_refs(NAME, [RefChange(name=branch(1), expected="", new=A)], **KEYED),
    "rename": lambda writes: writes.rename(NAME, "a/new", **KEYED),
    "create": lambda writes: writes.create("a/new", object_format="sha1", default_branch=None, **KEYED),
    "fork": lambda writes: writes.fork(NAME, "a/new", **KEYED),
}


@pytest.mark.parametrize("kind", CALLS)
def test_a_call_that_is_caught_by_the_stall_is_given_up_and_takes_effect_once_at_the_next(kind: str) -> None:
    async def story(cluster: MemoryCluster, disks: dict[str, HangingDisk]) -> None:
        usual, second, _ = disks
        await cluster.set_ref(usual, NAME, A)
        disks[usual].hang()
        with pytest.raises(OutcomeUnknown, match="led the write hangs") as unknown:
            await asyncio.wait_for(CALLS[kind](cluster.engine(usual).writes), KNOWN_MS / 1_000 + LOOK_S)
        assert is_worth_elsewhere(unknown.value, ELSEWHERE_WRITE)
        done = await CALLS[kind](cluster.engine(second).writes)
        disks[usual].resume()
        await cluster.clock.sleep(KNOWN_MS)
        after = await cluster.wait_until_consistent(done.record.name)
        assert (after.repository, after.round_id) == (done.record.repository, done.round_id)

    play_on_disks(story)


def test_a_long_push_waits_a_minute_for_the_disk_and_its_client_is_told_why_it_ends() -> None:
    async def story(cluster: MemoryCluster, disks: dict[str, HangingDisk]) -> None:
        usual, *_ = disks
        disks[usual].hang()
        begun_ms = cluster.clock.monotonic_ms()
        body = in_pieces(push_bytes([(branch(1), "", oid(1))], padding=2 << 20))
        reply = await cluster.engine(usual).transport.receive_pack(request(NAME, is_forwarded=False), body)
        async with asyncio.timeout(2 * STALLED_S_MAX):
            assert b"the disk of the node that led the push hangs" in b"".join([data async for data in reply.body])
        assert cluster.clock.monotonic_ms() - begun_ms > STALLED_S_MAX * 1_000

    play_on_disks(story)


def test_one_that_was_kept_goes_to_another_leader_then() -> None:
    async def story(cluster: MemoryCluster, disks: dict[str, HangingDisk]) -> None:
        usual, *_ = disks
        disks[usual].hang()
        async with asyncio.timeout(2 * STALLED_S_MAX):
            report, leaders = await push_elsewhere(
                cluster, [(branch(1), "", oid(1))], padding=2 << 20, front=usual, as_http=True
            )
        assert f"ok {branch(1)}" in report
        assert len(leaders.asked) == 1

    play_on_disks(story)


@pytest.mark.parametrize("others", ["hang too", "are one too few"])
def test_a_disk_that_a_quorum_needs_is_waited_for(others: str) -> None:
    async def story(cluster: MemoryCluster, disks: dict[str, HangingDisk]) -> None:
        usual, second, third = disks
        if others == "hang too":
            disks[usual].hang()
            disks[third].hang()
        else:
            await cluster.engine(third).drain()
            await cluster.crash(third)
        disks[second].hang()
        await cluster.clock.sleep(KNOWN_MS)
        pushing = asyncio.create_task(led_by(cluster, usual, 1))
        await asyncio.sleep(KEEP_ALIVE_S + 1)
        for disk in disks.values():
            disk.resume()
        assert await pushing == usual

    play_on_disks(story)


def test_the_last_good_copy_is_a_source_of_repairs_though_its_disk_takes_no_writes() -> None:
    async def story(cluster: MemoryCluster, disks: dict[str, HangingDisk]) -> None:
        usual, second, third = disks
        await cluster.crash(third)
        await led_by(cluster, usual, 1)
        await cluster.clock.sleep(BEAT_MS)
        await cluster.crash(second)
        disks[usual].error = "Read-only file system"
        await cluster.clock.sleep(KNOWN_MS)
        await cluster.restart(third)
        await cluster.clock.sleep(10_000)
        assert third not in (await cluster.record(NAME)).inconsistent

    play_on_disks(story)


@pytest.mark.parametrize("runs", [12, pytest.param(500, marks=pytest.mark.proof)])
def test_small_pushes_under_faults_and_disks_that_hang(runs: int) -> None:
    failed, counts = run_many(STALLS_FROM, runs, jobs=2)
    assert failed == []
    assert min(counts["fault: hanging_disk"], counts["small pushes handed over"]) > runs, counts


@pytest.mark.parametrize("waits_for", ["its disk", "its client"])
def test_an_import_is_given_up_after_a_minute_and_can_be_repeated_elsewhere(waits_for: str) -> None:
    async def story(cluster: MemoryCluster, disks: dict[str, HangingDisk]) -> None:
        usual, second, _ = disks

        async def pack(*, is_whole: bool) -> AsyncGenerator[bytes, None]:
            yield b"PACK" + bytes(8) + A.encode()
            if not is_whole:
                await asyncio.Event().wait()

        async def bring(node: str, *, is_whole: bool = True) -> WriteResult:
            imports = cluster.engine(node).imports
            async with aclosing(pack(is_whole=is_whole)) as data:
                source = ImportSource(object_format="sha1", references={branch(1): A}, default_branch=None, pack=data)
                return await imports.run(imports.create_from("a/new", source, default_branch=None, **KEYED))

        disks[usual].hang()
        begun_ms = cluster.clock.monotonic_ms()
        with pytest.raises(OutcomeUnknown, match="hangs"):
            await asyncio.wait_for(bring(usual, is_whole=waits_for == "its disk"), 3_600)
        assert 0 < cluster.clock.monotonic_ms() - begun_ms - STALLED_S_MAX * 1_000 < KNOWN_MS + 2 * LOOK_S * 1_000
        made = await bring(second)
        disks[usual].resume()
        await cluster.clock.sleep(KNOWN_MS)
        assert (await cluster.wait_until_consistent("a/new")).repository == made.record.repository

    play_on_disks(story)


def test_so_is_an_import_from_a_url_that_hangs_before_anything_came() -> None:
    async def story(cluster: MemoryCluster, disks: dict[str, HangingDisk]) -> None:
        usual = next(iter(disks))
        remotes = Mock(look=disks[usual].behind(AsyncMock()))
        imports = UrlImports(imports=cluster.engine(usual).imports, remotes=remotes)
        disks[usual].hang()
        with pytest.raises(OutcomeUnknown, match="hangs"):
            async with asyncio.timeout(2 * STALLED_S_MAX):
                await imports.run("a/new", "https://git.example.org/a", default_branch=None, on_bytes=Mock(), **KEYED)

    play_on_disks(story)
