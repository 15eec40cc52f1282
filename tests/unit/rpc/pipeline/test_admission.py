"""Calls of applications that find no place wait for one: for a while, callers by turns, and no place is lost on the way."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

import pytest

from meshnode.auth.registry import Caller, CallerKind
from meshnode.base.errors import MeshError
from meshnode.core.applications import Role
from meshnode.rpc.pipeline import admission
from meshnode.rpc.pipeline.admission import WAIT_MS, WAITING_BYTES_MAX, Admission
from tests.sim.virtual_time import run_virtual
from tests.unit.rpc.fakes import FakeActivity
from tests.unit.rpc.pipeline.test_pipeline import METHODS

READ = next(one for one in METHODS if one.path == "/mesh.v1.RefService/GetDefaultBranch")


@dataclass
class Door:
    """Has one place."""

    activity: FakeActivity = field(default_factory=FakeActivity)

    def __post_init__(self) -> None:
        self.admission = Admission(self.activity, calls_max=1)
        self.began_s = asyncio.get_running_loop().time()

    def now_ms(self) -> int:
        return round((asyncio.get_running_loop().time() - self.began_s) * 1_000)

    async def call(self, name: str = "job", work_ms: int = 100, time_ms: int = 60_000, size: int = 0):
        """When it began; or how and when it was refused."""
        caller = Caller(name, CallerKind.APPLICATION, Role.READER)
        if self.admission.should_wait(caller, READ, size):
            await self.admission.wait(caller, time_ms)
        at_ms = self.now_ms()
        try:
            with self.admission.enter(caller, READ):
                await asyncio.sleep(work_ms / 1_000)
        except MeshError as error:
            return type(error).__name__, at_ms
        return at_ms


def test_callers_have_the_place_by_turns() -> None:
    async def story():
        door = Door()
        return await asyncio.gather(*map(door.call, ["job", "job", "job", "job", "ada"]))

    assert run_virtual(story()) == [0, 100, 300, 400, 200]


def test_a_call_is_refused_in_time_and_at_once_where_it_is_large_or_the_line_is_full(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(admission, "WAITING_MAX", 2)

    async def story():
        door = Door()
        large = door.call(size=WAITING_BYTES_MAX + 1)
        return await asyncio.gather(door.call(work_ms=60_000), large, door.call(), door.call(time_ms=600), door.call())

    assert run_virtual(story()) == [0, *(("Overloaded", at_ms) for at_ms in (0, WAIT_MS, 300, 0))]


@pytest.mark.parametrize("is_called", [False, True])
def test_one_that_leaves_the_line_takes_no_place_along(is_called: bool) -> None:
    async def story():
        door = Door()
        with door.admission.enter(Caller("job", CallerKind.APPLICATION, Role.READER), READ):
            leaving, last = (asyncio.create_task(door.call()) for _ in range(2))
            await asyncio.sleep(0.1)
            if not is_called:
                leaving.cancel()
        leaving.cancel()
        return await last

    assert run_virtual(story()) == 100


def test_all_who_wait_are_told_when_the_node_drains_and_no_other_begins_to_wait() -> None:
    async def story():
        door = Door()
        calls = asyncio.gather(*(door.call() for _ in range(3)))
        await asyncio.sleep(0.05)
        door.activity.draining = True
        return await door.call(), await calls

    assert run_virtual(story()) == (("Draining", 50), [0, ("Draining", 100), ("Draining", 100)])
