"""Processes that preview one merge after the other: each answer is that of a git of its own, and nothing stays of them."""

import asyncio
import os
import random
import shutil
import signal
from contextlib import asynccontextmanager

import pytest

from meshnode.base.errors import MeshError
from meshnode.config import OperationSettings, ReplicationSettings
from meshnode.git.build.merge_processes import IDLE_MAX, MergeProcesses
from meshnode.git.process.command import GitCommands
from meshnode.git.replica.replica_files import ReplicaFiles
from tests.adapters.git.build.merge_histories import FILE, MODULE, Commits, make_pairs
from tests.adapters.git.build.test_previews import KEY
from tests.adapters.git.worker.test_merges_beside_git import ask_git

NEVER_MS = 600_000


class Counting(GitCommands):
    """Remembers the processes that it opened."""

    def __init__(self):
        super().__init__()
        self.opened = []

    async def open(self, *args, **kwargs):
        self.opened.append(await super().open(*args, **kwargs))
        return self.opened[-1]


class Site:
    """A replica, and what merges in it."""

    def __init__(self, data, commits, **times):
        self.commands = Counting()
        replicas = ReplicaFiles(data, self.commands, ReplicationSettings(), lambda _: None)
        self.path, self.incoming = replicas.layout.repository(KEY), replicas.layout.incoming
        self.oids = commits.write(self.path)
        self.processes = MergeProcesses(replicas, OperationSettings(), **times)

    async def merge(self, ours=2, theirs=3):
        return await self.processes.merge(KEY, "sha1", self.oids[ours], self.oids[theirs])

    async def told(self, ours=2, theirs=3):
        return (await ask_git(self.commands, self.path, self.oids[ours], self.oids[theirs])).merged


@asynccontextmanager
async def site_of(data, commits=None, *, quick_ms=NEVER_MS, idle_ms=NEVER_MS):
    site = Site(data, commits or conflict(), quick_ms=quick_ms, idle_ms=idle_ms)
    try:
        yield site
    finally:
        await site.processes.close()
    assert list(site.incoming.iterdir()) == []
    assert all(process.returncode is not None for process in site.commands.opened)


def conflict(mode=FILE):
    commits = Commits(random.Random(1), "sha1")
    for digit, parents in (("1", []), ("2", [1]), ("3", [1])):
        commits.add({"a": (mode, digit * 40)}, parents, 10)
    return commits


async def test_one_process_answers_as_a_new_git_does_each_time(tmp_path):
    commits = Commits(random.Random(3), "sha1")
    pairs = list(make_pairs(commits, 80))
    conflicts = 0
    async with site_of(tmp_path, commits, quick_ms=500) as site:
        before = sorted(site.path.rglob("*"))
        found = [await asyncio.gather(site.merge(one.ours, one.theirs), return_exceptions=True) for one in pairs]
        assert sorted(site.path.rglob("*")) == before
        assert len(site.commands.opened) < len(pairs) / 4
        for pair, (merged,) in zip(pairs, found, strict=True):
            told = await site.told(pair.ours, pair.theirs)
            assert isinstance(merged, MeshError) if told is None else merged == told
            conflicts += bool(told and told.conflicts)
    assert conflicts > len(pairs) / 6


async def test_advice_on_submodules_does_not_keep_the_answer_back(tmp_path):
    async with site_of(tmp_path, conflict(MODULE), quick_ms=20) as site:
        for _ in range(2):
            merged = await site.merge()
            assert [one.path for one in merged.conflicts] == [b"a"]
            assert merged == await site.told()


@pytest.mark.parametrize("stdbuf", [None, '#!/bin/sh\nshift\nexec "$@"\n'], ids=["none", "not heeded"])
async def test_git_that_keeps_its_answers_gives_them_when_its_input_ends(tmp_path, monkeypatch, stdbuf):
    programs = tmp_path / "bin"
    programs.mkdir()
    (programs / "git").symlink_to(shutil.which("git"))
    if stdbuf is not None:
        (programs / "stdbuf").write_text(stdbuf)
        (programs / "stdbuf").chmod(0o700)
    monkeypatch.setenv("PATH", str(programs))
    async with site_of(tmp_path, quick_ms=NEVER_MS if stdbuf is None else 20) as site:
        assert await site.merge() == await site.merge() == await site.told()


async def test_process_that_was_ended_while_it_waited_is_replaced(tmp_path):
    async with site_of(tmp_path) as site:
        first = await site.merge()
        os.kill(site.commands.opened[0].pid, signal.SIGKILL)
        assert await site.merge() == first
        assert len(site.commands.opened) == 2


async def test_replica_that_was_replaced_gets_another_process(tmp_path):
    async with site_of(tmp_path) as site:
        await site.merge()
        site.path.rename(tmp_path / "aside")
        shutil.copytree(tmp_path / "aside", site.path)
        await site.merge()
        assert len(site.commands.opened) == 2


async def test_idle_processes_are_few_and_end_by_themselves(tmp_path):
    async with site_of(tmp_path / "few") as site:
        await asyncio.gather(*(site.merge() for _ in range(IDLE_MAX + 1)))
        waits = [asyncio.ensure_future(process.wait()) for process in site.commands.opened]
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        assert sum(process.returncode is None for process in site.commands.opened) <= IDLE_MAX
    await asyncio.wait(waits)
    async with site_of(tmp_path / "end", idle_ms=1) as site:
        await site.merge()
        assert await site.commands.opened[0].wait() == -signal.SIGKILL


async def test_caller_that_leaves_takes_its_process_along(tmp_path):
    async with site_of(tmp_path) as site:
        await site.merge()
        (process,) = site.commands.opened
        os.kill(process.pid, signal.SIGSTOP)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(site.merge(), 0.01)
        assert process.returncode == -signal.SIGKILL
        assert (await site.merge()).conflicts
