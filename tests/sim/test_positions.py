"""Reads that follow users' positions, over a store that is cut off, slow, emptied and taken back in time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any, Final

import pytest

from meshnode.base.ids import Generation, RepositoryName
from meshnode.core import position_agreement
from meshnode.core.positions import Seen
from meshnode.engine.ground.router import LEADING_MS
from meshnode.engine.node import NodeEngine
from meshnode.engine.positions.look import Look
from meshnode.ports import Consistency, ConsistencyLevel
from meshnode.telemetry.access import taking_notes
from tests.sim.memory_cluster import MemoryCluster
from tests.sim.plan import (
    CALM,
    POSITION_FAULTS,
    POSITIONS_FROM,
    USER_PUSH,
    USER_READ,
    USERS_FROM,
    Fault,
    Operation,
    Plan,
    make_plan,
)
from tests.sim.pool import run_many
from tests.sim.runs import run_plan, run_seed
from tests.sim.shrink import format_failure, shrink
from tests.sim.test_cluster import NAME, A, play
from tests.sim.virtual_time import run_virtual
from tests.sim.world import Plant

SEEDS: Final = 8
RUNS: Final = 1_000


@pytest.mark.parametrize("seed", range(POSITIONS_FROM, POSITIONS_FROM + SEEDS))
def test_no_user_misses_what_they_wrote_saw_or_were_told(seed: int) -> None:
    result = run_seed(seed)
    assert not result.violations, format_failure(shrink(result.plan))


@pytest.mark.proof
def test_nor_do_those_of_many_seeds() -> None:
    failed, counts = run_many(POSITIONS_FROM, RUNS, jobs=2)
    assert counts["reads of users: at_least"] > 5 * counts["runs"], "the store did its work"
    assert not failed, format_failure(shrink(make_plan(failed[0][0])))


def test_every_fault_of_the_store_is_in_some_plan() -> None:
    drawn = {fault.kind for seed in range(POSITIONS_FROM, POSITIONS_FROM + RUNS) for fault in make_plan(seed).faults}
    assert drawn >= {*POSITION_FAULTS}


def _keep_after_it_was_shown(engine: NodeEngine) -> None:
    """Answers first, and writes to the store when there is time."""
    assert engine.positions is not None
    right = engine.positions.show

    async def later(look: Look, shown: Seen | None) -> None:
        await engine.world.clock.sleep(2_000)
        await right(look, shown)

    async def show(look: Look, shown: Seen | None) -> None:
        engine.supervisor.spawn("late-show", later(look, shown))

    async def nowhere(_: RepositoryName) -> None:
        """Else the look keeps where the own replica stands, which is what is shown."""

    engine.positions.show, engine.positions.stand_of = show, nowhere


def _tell_whatever_the_store_says(engine: NodeEngine) -> None:
    """Takes a store that cannot be written to for nobody's business."""
    assert engine.positions is not None
    trust = engine.positions.trust

    async def keep(write: Callable[[str], Awaitable[None]]) -> None:
        view = await trust._current_view()
        epoch = view.kept_epoch(engine.world.clock.monotonic_ms())
        if epoch is not None:
            await trust._is_written(write, epoch)

    trust.keep = keep  # type: ignore[method-assign]


def _answer_at_once_after_giving_up(engine: NodeEngine) -> None:
    """Gives positions up in the catalog, and does not wait until others have read it."""
    assert engine.positions is not None
    trust = engine.positions.trust

    async def keep(write: Callable[[str], Awaitable[None]]) -> None:
        view = await trust._current_view()
        epoch = view.kept_epoch(engine.world.clock.monotonic_ms())
        if epoch is not None and not await trust._is_written(write, epoch) and view.agreement.is_on:
            await trust._withdraw()

    trust.keep = keep  # type: ignore[method-assign]


def _believe_any_process(engine: NodeEngine) -> None:
    """Has whatever store there is know every epoch."""
    assert engine.positions is not None
    store: Any = engine.positions.store
    right = store.get, store.swap

    async def begun(method: Callable[..., Awaitable[Any]], epoch: str, *rest: Any) -> Any:
        store._server.begin(epoch)
        return await method(epoch, *rest)

    store.get, store.swap = partial(begun, right[0]), partial(begun, right[1])


CUT = Fault(at_ms=2_990, kind="positions_cut", nodes=("n1",), duration_ms=4_000)
GONE_BACK = Fault(at_ms=2_500, kind="positions_gone_back", nodes=("n1",), duration_ms=800)
BUGS: Final[dict[str, tuple[Plant, tuple[Fault, ...]]]] = {
    "keep what was shown after it was shown": (_keep_after_it_was_shown, ()),
    "tell whatever the store says": (_tell_whatever_the_store_says, (CUT,)),
    "answer at once after giving up": (_answer_at_once_after_giving_up, (CUT,)),
    "believe a store that came back from the past": (_believe_any_process, (GONE_BACK,)),
}


def story(*faults: Fault) -> Plan:
    """Users who read at n2, which no write reaches, then something new at n1, then at n2 again. n3 leads the write."""

    def steps(client: int) -> Iterator[tuple[int, str, int]]:
        yield 0, USER_READ, 1
        if client == 0:
            yield 2_600, USER_PUSH, 2
        yield 3_000, USER_READ, 0
        yield 3_001, USER_READ, 1
        yield 3_500, USER_READ, 1

    return Plan(
        seed=POSITIONS_FROM,
        nodes=("n1", "n2", "n3"),
        factor=3,
        repositories=("stable/r0",),
        clients=4,
        weather=CALM,
        faults=(Fault(at_ms=2_400, kind="isolate", nodes=("n2",), duration_ms=5_600), *faults),
        operations=tuple(
            Operation(
                number=USERS_FROM + 10 * client + number,
                at_ms=at_ms,
                client=client,
                kind=kind,
                repository=0,
                ref=0,
                node=node,
                choice=0,
                is_repeated=False,
            )
            for client in range(4)
            for number, (at_ms, kind, node) in enumerate(steps(client))
        ),
        has_positions=True,
    )


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_caught(bug: str) -> None:
    plant, faults = BUGS[bug]
    assert run_plan(story(*faults)).violations == ()
    assert any("and knew of" in violation for violation in run_plan(story(*faults), plant=plant).violations)


def test_a_replica_that_is_a_write_short_waits_for_it_and_the_notes_say_so() -> None:
    async def story() -> None:
        cluster = MemoryCluster(["n1", "n2", "n3"])
        await cluster.start()
        record = (await cluster.create("n1", "team/app")).record
        await cluster.set_ref("n1", "team/app", "1" * 40)
        await cluster.wait_until_consistent("team/app")
        reads = cluster.engine("n2").reads
        reads.goes_by_positions = lambda: True

        async def read(generation: int) -> bool:
            wanted = Consistency(ConsistencyLevel.AT_LEAST, Generation(generation), record.repository)
            with taking_notes() as notes:
                assert (await reads.view(RepositoryName("team/app"), wanted)).generation == generation
            return notes.has_waited

        assert not await read(2)
        reading = asyncio.ensure_future(read(3))
        await asyncio.sleep(0)
        await cluster.set_ref("n1", "team/app", "2" * 40)
        assert await reading
        await cluster.stop()

    run_virtual(story())


def test_a_node_goes_by_an_agreement_for_less_than_others_wait() -> None:
    assert position_agreement.TRUST_MS < position_agreement.SURE_MS


@pytest.mark.parametrize("leader", ["n1", "n2", "n3"])
def test_whoever_has_just_led_a_write_is_asked_last_at_a_position_be_it_the_usual_leader_or_not(leader: str) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        written = await cluster.set_ref(leader, NAME, A)
        wanted = Consistency(ConsistencyLevel.AT_LEAST, written.generation, (await cluster.record(NAME)).repository)
        routers = {node: cluster.engine(node).router for node in cluster.nodes}
        for node, router in routers.items():
            await cluster.read(node, NAME)
            router.goes_by_positions = lambda: True
            assert (await router.read_candidates(NAME, wanted))[-1] == router.likely_leader(NAME) == leader
        await cluster.clock.sleep(LEADING_MS)
        for node, router in routers.items():
            assert (await router.read_candidates(NAME, wanted))[0] == node

    play(story)
