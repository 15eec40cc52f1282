"""How fast a node lets itself be filled. Virtual time; n4 is joining, the others are replicas."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from meshnode.base.errors import PeerUnavailable
from meshnode.base.ids import NodeId
from meshnode.config import RebalanceSettings
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.activity import SERVING_MS, NodeActivity
from meshnode.engine.replica.looks_for_moves import LooksForMoves
from meshnode.engine.replica.pace import GAP_MAX_MS, HEARD_MS, REST_FACTOR, FillPace
from tests.sim.virtual_time import VirtualClock, run_virtual
from tests.unit.core.builders import N1, N2, N3, N4, PARTITION, REPOSITORY, a_partition
from tests.unit.engine.sites import a_site

KEY = ReplicaKey(PARTITION, REPOSITORY)
MIB = 1 << 20


class Scene:
    def __init__(self, own: NodeId = N4, **settings: int) -> None:
        self.clock = VirtualClock()
        self.activity = NodeActivity(self.clock)
        self.online = {node: SimpleNamespace(is_stalled=False) for node in (N1, N2, N3, N4)}
        partitions = {PARTITION: a_partition(N1, N2, N3, joining=(N4,))}
        self.site = a_site(own, clock=self.clock)
        self.membership = SimpleNamespace(partitions=lambda: partitions, online=lambda: self.online)
        self.records = SimpleNamespace(partition_of=lambda key: key.home)
        self.pace = FillPace(
            self.site,
            self.membership,
            self.records,
            self.activity,
            RebalanceSettings(**{"replicas_per_s_max": 0, **settings}),
        )

    async def fill(self, takes_ms: int = 0) -> int:
        """When it began."""
        async with self.pace.turn(KEY):
            began_ms = self.clock.monotonic_ms()
            await self.clock.sleep(takes_ms)
        return began_ms

    async def gaps_ms(self, takes_ms: int) -> set[int]:
        """From one beginning to the next, of four that wait together after one has ended."""
        await self.fill(takes_ms)
        began = sorted(await asyncio.gather(*(self.fill(takes_ms) for _ in range(4))))
        return {began[one + 1] - began[one] for one in range(3)}


def filled(own: NodeId, bytes_per_s_max: int, chunks: int) -> int:
    """Milliseconds that so many chunks of 1 MiB take."""

    async def story() -> int:
        scene = Scene(own, bytes_per_s_max=bytes_per_s_max)
        for _ in range(chunks):
            await scene.pace.take(KEY, MIB)
        return scene.clock.monotonic_ms()

    return run_virtual(story())


def test_what_fills_a_joining_node_comes_in_at_a_bounded_rate() -> None:
    assert 9_900 <= filled(N4, 10 * MIB, 100) <= 10_000
    assert filled(N4, 0, 100) == 0, "no bound"


@pytest.mark.parametrize(
    ("own", "per_s", "count", "took_ms"), [(N4, 20, 101, 5_000), (N4, 1, 1, 0), (N4, 0, 9, 0), (N1, 1, 9, 0)]
)
def test_new_replicas_of_a_joining_node_are_begun_at_a_bounded_rate(
    own: NodeId, per_s: int, count: int, took_ms: int
) -> None:
    async def story() -> int:
        scene = Scene(own, replicas_per_s_max=per_s)
        return max(await asyncio.gather(*(scene.fill() for _ in range(count))))

    assert run_virtual(story()) == took_ms


def test_repair_of_a_replica_is_never_held_back() -> None:
    async def story() -> set[int]:
        scene = Scene(N1)
        scene.pace.note_users_at_source()
        return await scene.gaps_ms(10)

    assert filled(N1, MIB, 100) == 0
    assert run_virtual(story()) == {0}


@pytest.mark.parametrize(
    ("percent", "takes_ms", "gap_ms"),
    [(10, 8, 80), (50, 8, 16), (1, 8, GAP_MAX_MS), (10, 900, GAP_MAX_MS), (100, 8, 0)],
)
def test_fills_take_their_share_of_the_time_while_users_are_served(percent: int, takes_ms: int, gap_ms: int) -> None:
    async def story() -> set[int]:
        scene = Scene(share_percent=percent)
        scene.pace.note_users_at_source()
        return await scene.gaps_ms(takes_ms)

    assert run_virtual(story()) == {gap_ms}


@pytest.mark.parametrize(
    ("use", "holds_ms"),
    [
        (lambda scene: scene.activity.note_read(), SERVING_MS),
        (lambda scene: scene.activity.note_write(), SERVING_MS),
        (lambda scene: scene.pace.note_users_at_source(), HEARD_MS),
    ],
    ids=["read here", "written here", "at a source"],
)
def test_a_move_gives_way_when_users_come_and_no_longer_when_they_have_gone(use, holds_ms: int) -> None:
    async def story() -> None:
        scene = Scene()
        assert await scene.gaps_ms(10) == {0}
        use(scene)
        assert await scene.gaps_ms(10) == {100}
        await scene.clock.sleep(holds_ms)
        assert await scene.gaps_ms(10) == {0}

    run_virtual(story())


def test_a_move_that_brings_back_a_missing_copy_gives_way_to_nobody() -> None:
    async def story() -> set[int]:
        scene = Scene()
        del scene.online[N3]
        scene.pace.note_users_at_source()
        return await scene.gaps_ms(10)

    assert run_virtual(story()) == {0}


def test_fills_do_not_give_way_while_the_disk_of_a_replica_takes_no_writes() -> None:
    async def story(*, is_stalled: bool) -> set[int]:
        scene = Scene(share_percent=10)
        scene.online[N3].is_stalled = is_stalled
        scene.activity.note_read()
        return await scene.gaps_ms(10)

    assert (run_virtual(story(is_stalled=False)), run_virtual(story(is_stalled=True))) == ({100}, {0})


@pytest.mark.parametrize(
    ("has_users", "percent", "offline", "rests"),
    [(True, 10, None, True), (False, 10, None, False), (True, 100, None, False), (True, 10, N3, False)],
)
def test_looks_that_a_move_waits_for_give_way_when_its_fills_would(has_users, percent, offline, rests) -> None:
    async def story() -> int:
        scene = Scene(N1, share_percent=percent)
        scene.online.pop(offline, None)
        if has_users:
            scene.activity.note_read()
        looks = LooksForMoves(
            site=scene.site,
            membership=scene.membership,
            lease=None,
            records=scene.records,
            residents=None,
            store=None,
            first_use=SimpleNamespace(ready=lambda _: scene.clock.sleep(10)),
            pace=scene.pace,
        )
        assert await looks._is_looked_at(KEY)
        return scene.clock.monotonic_ms()

    assert run_virtual(story()) == 10 + rests * 10 * REST_FACTOR


def test_a_fill_that_fails_or_is_given_up_keeps_no_other_waiting() -> None:
    async def story() -> None:
        scene = Scene()
        scene.pace.note_users_at_source()
        await scene.fill(10)
        given_up = asyncio.create_task(scene.fill(10))
        await scene.clock.sleep(20)
        given_up.cancel()
        with pytest.raises(PeerUnavailable):
            async with scene.pace.turn(KEY):
                raise PeerUnavailable("gone")
        assert await scene.fill() == 200

    run_virtual(story())
