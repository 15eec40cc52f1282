"""What pushes wait for while a repository changes its place is what was written since, at full speed."""

from __future__ import annotations

import asyncio
import os
import random
from dataclasses import replace

import pytest

from meshnode.engine.ground.system import SystemClock
from meshnode.sidecar.migration.pace import RateLimit
from meshnode.sidecar.migration.switch import Switch
from tests.adapters.sidecar.foreign import commit, git, make_bare, running_cluster, running_sidecar
from tests.adapters.sidecar.test_migration import moved
from tests.adapters.sidecar.test_true_place import NAME, undo


@pytest.fixture
def bare(tmp_path):
    path = make_bare(tmp_path / "repos" / f"{NAME}.git")
    commit(path, "main", random.Random(1).randbytes(50_000).hex())
    commit(path, "main", "small again")
    return path


@pytest.fixture
async def sidecar(tmp_path, bare):
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(bare.parent.parent, tmp_path / "data", cluster=access) as running,
    ):
        yield running


async def test_an_undo_brings_only_what_was_pushed_since(sidecar, bare, tmp_path):
    await moved(sidecar)
    work = tmp_path / "work.git"
    await sidecar.git("clone", "--quiet", "--bare", sidecar.url(NAME), str(work), cwd=tmp_path)
    new = commit(work, "main", "after the move")
    await sidecar.git("push", "--quiet", "origin", "main", cwd=work)
    await undo(sidecar)
    assert git("rev-parse", "main", cwd=bare) == new
    assert git("fsck", "--strict", cwd=bare) == ""
    assert sum(pack.stat().st_size for pack in bare.glob("objects/pack/*.pack")) < 1_000


async def test_an_undo_brings_no_more_where_references_are_too_many_to_be_named(sidecar, bare, tmp_path, monkeypatch):
    monkeypatch.setattr("meshnode.sidecar.migration.switch.NAMED_MAX", 1)
    for number in range(2):
        git("update-ref", f"refs/changes/{number}", commit(bare, "change", os.urandom(5_000).hex()), cwd=bare)
        git("branch", "-D", "change", cwd=bare)
    await moved(sidecar)
    work = tmp_path / "work.git"
    await sidecar.git("clone", "--quiet", "--bare", sidecar.url(NAME), str(work), cwd=tmp_path)
    for branch in "ab":
        git("branch", branch, "main", cwd=work)
    new = [commit(work, branch, branch) for branch in "ab"]
    await sidecar.git("push", "--quiet", "origin", "a", "b", cwd=work)
    await undo(sidecar)
    assert git("rev-parse", "a", "b", cwd=bare).split() == new
    assert git("fsck", "--strict", cwd=bare) == ""
    assert sum(pack.stat().st_size for pack in bare.glob("objects/pack/*.pack")) < 1_000


async def test_a_switch_does_not_wait_for_the_rate(sidecar, bare, monkeypatch):
    there, late = Switch.there, []

    async def after_a_push(switch, *args, **options):
        late.append(await asyncio.to_thread(commit, bare, "main", random.Random(2).randbytes(5_000).hex()))
        await sidecar.parts.table.set_control(replace(sidecar.parts.table.control, bytes_per_s=1))
        return await there(switch, *args, **options)

    monkeypatch.setattr(Switch, "there", after_a_push)
    await moved(sidecar)
    assert [await sidecar.commit(NAME, "main")] == late


class StoppedClock(SystemClock):
    def __init__(self):
        self.slept_ms = []

    def monotonic_ms(self):
        return 0

    async def sleep(self, ms):
        self.slept_ms.append(ms)


async def test_what_could_not_wait_for_the_rate_makes_the_others_wait():
    clock = StoppedClock()
    rate = RateLimit(clock, lambda: 1_000)
    await rate.wait(500)
    rate.count(2_000)
    await rate.wait(500)
    assert (clock.slept_ms, rate.sent_bytes) == ([500, 3_000], 3_000)
