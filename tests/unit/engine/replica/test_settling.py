"""How long a read waits for a replica that has published rounds to apply."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from meshnode.base.errors import Overloaded, ReplicaBehind
from meshnode.base.ids import NodeId
from meshnode.core.round import EDITS_PER_MS, ReplicaKey
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.system import SystemClock
from meshnode.engine.replica.settling import WAIT_MAX_MS, WAIT_MIN_MS, WAIT_TURNS, Settling
from tests.sim.virtual_time import run_virtual
from tests.unit.core.builders import a_record, a_round

TAKES_MS = 10 * WAIT_MIN_MS


class Tasks:
    """As much of a supervisor as it takes."""

    def spawn(self, _name: str, work: Any) -> asyncio.Task[Any]:
        return asyncio.create_task(work)


@pytest.mark.parametrize("edits", [1, EDITS_PER_MS * TAKES_MS])
def test_a_large_round_is_waited_for_longer(edits: int) -> None:
    waiting = a_round()
    state: Any = type("State", (), {"prepared": (replace(waiting, edits=waiting.edits[:1] * edits),)})

    async def load(_key: ReplicaKey) -> Any:
        return state

    async def settle(_key: ReplicaKey, _record: Any) -> Any:
        await asyncio.sleep(TAKES_MS / 1_000)
        return None

    async def read() -> None:
        settling = Settling(
            own=NodeId("n1"),
            supervisor=Tasks(),  # type: ignore[arg-type]
            activity=NodeActivity(SystemClock()),
            load=load,
            settle=settle,
            on_blocked=lambda _key, _reason: None,
        )
        await settling.in_time(waiting.key, a_record())

    if edits == 1:
        with pytest.raises(ReplicaBehind):
            run_virtual(read())
    else:
        run_virtual(read())


@pytest.mark.parametrize("ending", ["applied", "failed", "hangs"])
def test_who_comes_while_a_round_is_applied_anyway_waits_for_that_and_settles_only_if_it_must(ending: str) -> None:
    waiting, record, settled = a_round(), a_record(), []
    done = SimpleNamespace(prepared=(), round_id=record.round_id, generation=record.generation)
    states = [SimpleNamespace(prepared=(waiting,))]

    async def load(_key):
        return states[-1]

    async def apply():
        await asyncio.sleep(TAKES_MS / 1_000 if ending == "hangs" else 0.01)
        if ending == "failed":
            raise Overloaded("no space left on device")
        states.append(done)

    async def settle(_key, _record):
        settled.append(True)
        await asyncio.wait({applying})  # as for the replica's lock
        return done

    async def read():
        nonlocal applying
        settling = Settling(
            own=NodeId("n1"),
            supervisor=Tasks(),
            activity=NodeActivity(SystemClock()),
            load=load,
            settle=settle,
            on_blocked=lambda _key, _reason: None,
        )
        applying = asyncio.create_task(settling.beside(waiting.key, apply()))
        await asyncio.sleep(0)
        (found,) = await asyncio.gather(settling.in_time(waiting.key, record), return_exceptions=True)
        took_ms = 1_000 * asyncio.get_running_loop().time()
        await asyncio.gather(applying, return_exceptions=True)
        return found, took_ms

    applying = None
    found, took_ms = run_virtual(read())
    assert isinstance(found, ReplicaBehind) if ending == "hangs" else found is done
    assert took_ms <= WAIT_MIN_MS + 1
    assert bool(settled) is (ending != "applied")


@pytest.mark.parametrize(
    ("turn_ms", "takes_ms", "refused_ms"),
    [(1, 2_000, WAIT_MIN_MS), (10, 2_000, None), (5, 60_000, 5 * WAIT_TURNS), (50, 60_000, WAIT_MAX_MS)],
)
def test_the_first_replica_that_a_flood_slows_down_is_waited_for_by_turns_of_the_loop(turn_ms, takes_ms, refused_ms):
    waiting = a_round()

    async def load(_key):
        return SimpleNamespace(prepared=(waiting,))

    async def flood():
        while True:
            asyncio.get_running_loop().spend(turn_ms / 1_000)
            await asyncio.sleep(0)

    async def read():
        loop = asyncio.get_running_loop()
        settling = Settling(
            own=NodeId("n1"),
            supervisor=Tasks(),
            activity=NodeActivity(SystemClock()),
            load=load,
            settle=lambda _key, _record: asyncio.sleep(takes_ms / 1_000),
            on_blocked=lambda _key, _reason: None,
        )
        flooding = asyncio.create_task(flood())
        try:
            await settling.in_time(waiting.key, a_record())
        except ReplicaBehind:
            return 1_000 * loop.time()
        finally:
            flooding.cancel()
        return None

    assert run_virtual(read()) == (refused_ms and pytest.approx(refused_ms, abs=10 * turn_ms))
