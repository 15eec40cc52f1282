"""Walks over all objects that callers ask for take no place of a write, and only a few run at once."""

from __future__ import annotations

import asyncio

import pytest

from meshnode.git.process import walks as limits
from meshnode.git.process.command import GitCommands
from meshnode.sidecar.repository_service import ForeignChecks
from meshnode.telemetry.access import notes_here, taking_notes
from tests.adapters.git.process.test_command import shell
from tests.adapters.git.replica.test_absent import filled
from tests.contract.replica_fixtures import KEY, GitTestDisk, git_disk, source

__all__ = ["git_disk", "source"]


async def test_walks_run_while_writes_have_all_their_places(git_disk: GitTestDisk) -> None:
    await filled(git_disk)
    commands = git_disk.commands = GitCommands(concurrency_max=1, streams_max=1, queue_max=0)
    reader = git_disk.open().reader
    running = asyncio.create_task(commands.run(shell("tail -f /dev/null"), git_dir=None))
    try:
        async with await commands.open(shell("cat"), git_dir=None, deadline_ms=30_000):
            await asyncio.sleep(0)
            assert await reader.fsck(KEY) == []
            assert (await reader.inspect(KEY, is_deep=True)).problems == ()
            assert int(await reader.object_digest(KEY), 16)
    finally:
        running.cancel()
        await asyncio.wait([running])


@pytest.mark.parametrize("walk", ["fsck", "object_digest"])
async def test_callers_walk_by_turns(git_disk: GitTestDisk, monkeypatch: pytest.MonkeyPatch, walk: str) -> None:
    await filled(git_disk)
    monkeypatch.setattr(limits, "WALKS_AT_ONCE", 1)
    monkeypatch.setattr(limits, "WALK_TURN_MS", 600_000)
    reader, ended = git_disk.open().reader, []
    await reader.snapshot(KEY)

    async def ask(caller: str) -> None:
        with taking_notes() as notes:
            notes.actor = caller
            await getattr(reader, walk)(KEY)
        ended.append(caller)

    await asyncio.gather(*map(ask, [*["job"] * 9, "ada"]))
    assert ended.index("ada") == 2


class HeldCommands(GitCommands):
    """Starts no process until it is told to."""

    def __init__(self) -> None:
        super().__init__()
        self.go_on = asyncio.Event()
        self.asked: list[str] = []

    async def open(self, *arguments, **options):
        self.asked.append(notes_here().actor)
        await self.go_on.wait()
        return await super().open(*arguments, **options)

    async def until_asked(self, count: int) -> None:
        """Return when so many have asked, and any others that could."""
        async with asyncio.timeout(20):
            while len(self.asked) < count:  # noqa: ASYNC110 - what is waited for has no event
                await asyncio.sleep(0)
        for _ in range(100):
            await asyncio.sleep(0)


async def walk_as(caller: str, reader) -> str:
    with taking_notes() as notes:
        notes.actor = caller
        return await reader.object_digest(KEY)


async def test_walks_that_outlast_their_turns_do_not_pile_up(git_disk: GitTestDisk, monkeypatch) -> None:
    await filled(git_disk)
    monkeypatch.setattr(limits, "WALK_TURN_MS", 0)
    monkeypatch.setattr(limits, "WALKS_MAX", 3)
    commands = git_disk.commands = HeldCommands()
    reader, most = git_disk.open().reader, limits.WALKS_MAX
    await reader.snapshot(KEY)
    walks = asyncio.gather(*[walk_as(f"job {number}", reader) for number in range(most + 5)])
    await commands.until_asked(most)
    begun = len(commands.asked)
    commands.go_on.set()
    assert len(set(await walks)) == 1
    assert begun == most


async def test_one_callers_long_walks_leave_room_for_another(git_disk: GitTestDisk, monkeypatch) -> None:
    await filled(git_disk)
    monkeypatch.setattr(limits, "WALK_TURN_MS", 0)
    monkeypatch.setattr(limits, "WALKS_AT_ONCE", 1)
    monkeypatch.setattr(limits, "WALKS_MAX", 3)
    commands = git_disk.commands = HeldCommands()
    reader = git_disk.open().reader
    await reader.snapshot(KEY)
    job = asyncio.gather(*[walk_as("job", reader) for _ in range(9)])
    await commands.until_asked(1)
    ada = asyncio.create_task(walk_as("ada", reader))
    await commands.until_asked(2)
    begun = commands.asked.copy()
    commands.go_on.set()
    await asyncio.gather(job, ada)
    assert begun == ["job", "ada"]


async def test_a_sidecars_walks_are_bounded_too_and_who_leaves_gives_its_place_back(git_disk, monkeypatch) -> None:
    await filled(git_disk)
    monkeypatch.setattr(limits, "WALK_TURN_MS", 0)
    monkeypatch.setattr(limits, "WALKS_AT_ONCE", 1)
    commands = HeldCommands()
    checks = ForeignChecks(git_disk, commands)
    *leaving, last = [asyncio.create_task(checks.fsck(KEY)) for _ in range(3)]
    await commands.until_asked(1)
    begun = len(commands.asked)
    for task in leaving:
        task.cancel()
    commands.go_on.set()
    await asyncio.wait(leaving)
    assert (begun, await asyncio.wait_for(last, 60)) == (1, [])
