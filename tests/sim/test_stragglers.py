"""A peer that is online and keeps answering too late costs writes their grace for seconds, not for as long as it lasts."""

from __future__ import annotations

import asyncio
from itertools import count

import pytest

from meshnode.base.ids import NodeId, RepositoryName
from meshnode.base.recurring_peak import KEPT_S, TIMES
from meshnode.core.placement import leader_rank
from meshnode.engine.replica.participant import Participant
from meshnode.engine.write.stragglers import ANSWERS_MAX, DOUBT_MS, PAUSE_MS, RELAPSE_MS
from meshnode.peer.memory import MemoryPeers
from tests.sim.memory_cluster import SETTINGS, MemoryCluster
from tests.sim.test_cluster import NAME, play

N2, N3 = NodeId("n2"), NodeId("n3")
HANGS_MS = 60_000
FOUND_MS = DOUBT_MS + 3 * PAUSE_MS


class Ways:
    """How late each node has votes and long health calls; short ones are on time, as where full packets are lost."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.vote_ms: dict[str, int] = {}
        self.ping_ms: dict[str, int] = {}
        self._numbers = count(1)
        prepare, ping, vote = MemoryPeers.prepare, MemoryPeers.ping, Participant._vote

        async def late_own_vote(participant, round_):
            if participant._own == round_.coordinator:
                await asyncio.sleep(self.vote_ms.get(round_.coordinator, 0) / 1_000)
            return await vote(participant, round_)

        async def late_prepare(peers, node, *arguments):
            await asyncio.sleep(self.vote_ms.get(node, 0) / 1_000)
            return await prepare(peers, node, *arguments)

        async def late_ping(peers, node, *, is_long=False):
            await asyncio.sleep(is_long * self.ping_ms.get(node, 0) / 1_000)
            await ping(peers, node)

        monkeypatch.setattr(Participant, "_vote", late_own_vote)
        monkeypatch.setattr(MemoryPeers, "prepare", late_prepare)
        monkeypatch.setattr(MemoryPeers, "ping", late_ping)

    def delay(self, node: str, late_ms: int) -> None:
        self.vote_ms[node] = self.ping_ms[node] = late_ms

    async def write(self, cluster: MemoryCluster) -> tuple[int, set[str]]:
        """How long a write takes at n1, and whom it leaves out."""
        began_ms = cluster.clock.monotonic_ms()
        done = await cluster.set_ref("n1", NAME, f"{next(self._numbers):040x}")
        return cluster.clock.monotonic_ms() - began_ms, done.record.inconsistent

    async def straggle(self, cluster: MemoryCluster) -> None:
        await cluster.wait_until_consistent(NAME)
        self.delay(N3, HANGS_MS)
        assert await self.write(cluster) == (SETTINGS.grace_ms, {N3})
        await cluster.clock.sleep(FOUND_MS)
        assert stragglers(cluster) == {N3}

    async def mend(self, cluster: MemoryCluster) -> int:
        """After how long it is taken back."""
        self.delay(N3, 0)
        began_ms = cluster.clock.monotonic_ms()
        while stragglers(cluster):
            assert cluster.clock.monotonic_ms() < began_ms + 60_000
            await cluster.clock.sleep(10)
        return cluster.clock.monotonic_ms() - began_ms


@pytest.fixture
def ways(monkeypatch: pytest.MonkeyPatch) -> Ways:
    return Ways(monkeypatch)


def stragglers(cluster: MemoryCluster) -> frozenset[NodeId]:
    return cluster.engine("n1").membership.stragglers


def test_writes_stop_waiting_for_a_straggler_and_have_it_again_when_it_is_well(ways: Ways) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await ways.straggle(cluster)
        for _ in range(3):
            await cluster.wait_until_consistent(NAME)  # it can still fetch
            assert await ways.write(cluster) == (0, {N3})
            assert await ways.write(cluster) == (0, {N3}), "nor as a learner"
        (warning,) = cluster.engine("n1").activity.warnings()
        assert warning.startswith("n3 answers it too late")
        assert await ways.mend(cluster) <= 2 * PAUSE_MS
        await cluster.wait_until_consistent(NAME)
        assert (await ways.write(cluster), cluster.engine("n1").activity.warnings()) == ((0, set()), [])

    play(story)


def test_a_straggler_is_asked_last_to_lead_though_it_calls(ways: Ways) -> None:
    names = (RepositoryName(f"demo/r{number}") for number in count())
    its_own = next(name for name in names if min(("n1", N2, N3), key=lambda node: leader_rank(name, node)) == N3)

    async def story(cluster: MemoryCluster) -> None:
        for name in (NAME, its_own):
            await cluster.create("n1", name)
        await ways.straggle(cluster)
        cluster.engine("n1").membership.note_alive(N3)
        assert (await cluster.engine("n1").router.leaders(its_own))[0][-1] == N3
        await ways.mend(cluster)
        assert (await cluster.engine("n1").router.leaders(its_own))[0][0] == N3

    play(story)


def test_a_straggler_is_waited_for_where_the_quorum_needs_it(ways: Ways) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await ways.straggle(cluster)
        await cluster.wait_until_consistent(NAME)
        ways.vote_ms[N3] = 1_000
        await cluster.crash(N2)
        assert await ways.write(cluster) == (1_000, {N2})

    play(story)


@pytest.mark.parametrize("why", ["a pause", "its votes come", "its health calls come"])
def test_one_late_vote_makes_no_straggler(ways: Ways, why: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        ways.delay(N3, HANGS_MS)
        await ways.write(cluster)
        for _ in range((DOUBT_MS - PAUSE_MS) // 100):
            await cluster.clock.sleep(100)
            assert not stragglers(cluster)
        if why != "its votes come":
            ways.ping_ms[N3] = 0 if why == "a pause" else 2 * SETTINGS.grace_ms - 10
        if why != "its health calls come":
            ways.vote_ms[N3] = 0
        if why == "its votes come":
            await cluster.create("n1", "demo/other")
        for _ in range(100):
            await cluster.clock.sleep(100)
            assert not stragglers(cluster)

    play(story)


def test_where_all_are_busy_a_health_call_has_longer(ways: Ways) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        for node in (N2, N3):
            ways.delay(node, 100)
        for _ in range(10):
            await ways.write(cluster)
        ways.delay(N3, 1_500)
        assert (await ways.write(cluster))[1] == {N3}
        await cluster.clock.sleep(3 * FOUND_MS)
        assert not stragglers(cluster)

    play(story)


@pytest.mark.parametrize(
    ("stalling", "stall_ms", "times", "rest_s", "grace_ms"),
    [
        (["n1"], 200, TIMES, 0, 600),
        (["n1"], 900, TIMES, 0, SETTINGS.prepared_age_ms // 2),
        (["n1"], 200, TIMES - 1, 0, SETTINGS.grace_ms),
        (["n1"], 200, TIMES, KEPT_S, SETTINGS.grace_ms),
        ([N2, N3], 200, TIMES, 0, SETTINGS.grace_ms),
    ],
    ids=["again and again", "not until it is fenced off", "a pause", "long ago", "not its own"],
)
def test_a_leader_allows_others_the_stalls_that_it_has_itself(ways, *, stalling, stall_ms, times, rest_s, grace_ms):
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        for _ in range(times):
            for late_ms in [stall_ms] + [0] * 10:
                ways.vote_ms = dict.fromkeys(stalling, late_ms)
                assert await ways.write(cluster) == (late_ms, set())
            await cluster.clock.sleep(1_000)
        await cluster.clock.sleep(rest_s * 1_000)
        ways.vote_ms[N3] = HANGS_MS
        assert await ways.write(cluster) == (grace_ms, {N3})

    play(story)


def test_who_straggles_again_and_again_is_taken_back_later_each_time(ways: Ways) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        for answers in (1, 2, 4, 8, ANSWERS_MAX, ANSWERS_MAX, 1):
            if answers == 1:
                await cluster.clock.sleep(RELAPSE_MS)
            await ways.straggle(cluster)
            assert (answers - 1) * PAUSE_MS <= await ways.mend(cluster) <= (answers + 1) * PAUSE_MS

    play(story)


def test_one_that_is_offline_is_no_news_and_is_taken_back_after_its_start(ways: Ways) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await ways.straggle(cluster)
        await cluster.crash(N3)
        await cluster.clock.sleep(20_000)
        assert (stragglers(cluster), cluster.engine("n1").activity.warnings()) == ({N3}, [])
        await cluster.restart(N3)
        assert await ways.mend(cluster) <= 2 * PAUSE_MS

    play(story)


async def flood(ways: Ways, cluster: MemoryCluster, time_ms: int) -> float:
    """Write one after the other; the part of the time that writes waited for nobody."""
    ends_ms, waited_ms = cluster.clock.monotonic_ms() + time_ms, 0
    while cluster.clock.monotonic_ms() < ends_ms:
        waited_ms += (await ways.write(cluster))[0]
        await cluster.clock.sleep(50)
    return 1 - waited_ms / time_ms


def test_a_slow_disk_makes_a_straggler_though_health_calls_are_quick(ways: Ways) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        ways.vote_ms[N3] = HANGS_MS
        await flood(ways, cluster, DOUBT_MS - PAUSE_MS)
        assert not stragglers(cluster)
        await flood(ways, cluster, 15_000)
        assert await flood(ways, cluster, 30_000) > 0.9, "its trials are short and rare"
        assert await ways.mend(cluster) <= ANSWERS_MAX * PAUSE_MS
        await cluster.wait_until_consistent(NAME)
        assert await ways.write(cluster) == (0, set())

    play(story)


@pytest.mark.parametrize(("late", "in_time", "straggles"), [(1, 2, False), (3, 1, True)])
def test_most_rounds_have_to_miss_it(ways: Ways, late: int, in_time: int, straggles: bool) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        seen = set()
        for _ in range(20):
            for ways.vote_ms[N3] in [HANGS_MS] * late + [0] * in_time:
                await ways.write(cluster)
                seen |= stragglers(cluster)
        assert bool(seen) == straggles

    play(story)
