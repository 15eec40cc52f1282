"""A replica that missed very many rounds gets them by one fetch, and keeps none that the fetch will bring."""

from __future__ import annotations

import asyncio

import pytest

from meshnode.base.errors import PeerUnavailable
from meshnode.config import ReplicationSettings
from meshnode.core import repair
from meshnode.engine.replica import participant
from tests.sim.memory_cluster import MAIN
from tests.sim.pushes import push
from tests.sim.test_cluster import NAME, A, play
from tests.sim.test_replay import Slow, Source, heal, miss_two

PAGE = 10


async def push_branches(cluster, name, numbers):
    for number in numbers:
        await push(cluster, "n1", name, [(f"refs/heads/b{number}", "", f"{number + 1:040x}")])


@pytest.mark.parametrize(
    ("rounds", "limits", "passes"),
    [
        (3 * PAGE, {}, [30]),
        (3 * PAGE + 9, {}, [39]),
        (3 * PAGE + 9, {"CAUGHT_UP_ROUNDS": 2 * PAGE}, [20, 19]),
        (3 * PAGE + 9, {"CAUGHT_UP_EDITS": PAGE}, [10, 10, 10, 9]),
    ],
)
def test_one_fetch_brings_as_many_pages_as_there_is_room_for(monkeypatch, caplog, rounds, limits, passes):
    caplog.set_level("INFO", "meshnode.engine")
    monkeypatch.setattr(participant, "HISTORY_PAGE", PAGE)
    for name, value in {"HISTORY_PAGE": PAGE, **limits}.items():
        monkeypatch.setattr(repair, name, value)

    async def story(cluster):
        await miss_two(cluster)
        await push_branches(cluster, NAME, range(rounds - 2))
        await heal(cluster)
        assert [record.rounds for record in caplog.records if record.msg == "catch_up"] == passes

    play(story)


def test_a_source_that_goes_away_between_two_pages_leaves_the_rest_to_another(monkeypatch):
    for module in (participant, repair):
        monkeypatch.setattr(module, "HISTORY_PAGE", PAGE)

    async def story(cluster):
        await miss_two(cluster)
        await push_branches(cluster, NAME, range(2 * PAGE))
        errors = [PeerUnavailable("gone")]

        class Leaving(Source):
            async def history(self, key, after):
                if errors:
                    raise errors.pop()
                return await self._inner.history(key, after)

        for node in ("n1", "n2"):
            cluster.replications[node] = Leaving(cluster.replications[node], [], lambda missed: missed)
        assert await heal(cluster) == 1
        assert not errors

    play(story)


def test_rounds_are_kept_while_the_fetch_runs_and_not_while_it_waits_for_a_slot():
    async def story(cluster):
        slots = ReplicationSettings().repair_slots
        names = [f"far/r{number}" for number in range(slots + 2)]
        for name in names:
            await cluster.create("n1", name)
            await push(cluster, "n1", name, [(MAIN, "", A)])
            await cluster.wait_until_consistent(name)
        await cluster.crash("n3")
        for name in names:
            await push_branches(cluster, name, range(repair.REPLAYED_ROUNDS_MAX + 1))
        fetches, is_free = [], asyncio.Event()
        for node in ("n1", "n2"):
            cluster.replications[node] = Slow(cluster.replications[node], fetches, is_free)
        await cluster.restart("n3")
        await cluster.clock.sleep(5_000)
        for name in names:
            await push_branches(cluster, name, range(20, 23))
        kept = [len(replica.state.prepared) for replica in cluster.nodes["n3"].disk.replicas.values()]
        assert sorted(kept) == [0, 0] + [3] * slots
        is_free.set()
        for name in names:
            await cluster.wait_until_consistent(name)
        assert len(fetches) == len(names)

    play(story)
