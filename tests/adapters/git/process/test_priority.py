"""Heavy git processes stand back, inside their group and as a group; short ones are as important as the node."""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from meshnode.git.process.command import GitCommands
from meshnode.git.process.priority import CROWDED_MS, HEAVY_MS, ProcessCrowd, stand_back
from meshnode.git.read.range_diff import NICENESS
from meshnode.ports import DiffOptions
from tests.adapters.git.process.test_command import shell
from tests.adapters.git.processes import children
from tests.adapters.git.read.test_diffs import EVERYTHING, KEY, Disk, opened


def heavy_content(seed: int) -> bytes:
    """Lines that take git long to compare with those of another seed."""
    chance = random.Random(seed)
    return b"".join(b"%d\n" % chance.randrange(1_000) for _ in range(60_000))


async def counted(disk: Disk, old: bytes, new: bytes) -> None:
    before, after = (disk.tree({b"a": ("100644", content)}) for content in (old, new))
    async for _ in disk.diffs.count(KEY, before, after, DiffOptions(), EVERYTHING):
        pass


def group_priority(pid: int) -> int | None:
    """The niceness of the group a process is scheduled in; None where there are none, or not everybody may set it at any time."""
    group = Path(f"/proc/{pid}/autogroup")
    return int(group.read_text().split()[-1]) if group.exists() and os.geteuid() == 0 else None


@contextmanager
def crowded(crowd: ProcessCrowd) -> Iterator[None]:
    """The next one stands back by 6."""
    with ExitStack() as stack:
        for _ in range(3):
            stack.enter_context(crowd.one_more())
        yield


async def until_one_has(niceness: int, work: asyncio.Task) -> None:
    """Wait until a process of `work` stands back so far, and end it."""
    try:
        async with asyncio.timeout(20):
            while niceness not in {os.getpriority(os.PRIO_PROCESS, pid) for pid in children()}:
                assert not work.done()
                await asyncio.sleep(0)
    finally:
        work.cancel()
        await asyncio.wait([work])


async def test_process_that_stands_back_does_so_as_a_group_too() -> None:
    async with await GitCommands().open(["hash-object", "--stdin"], git_dir=None, deadline_ms=10_000) as process:
        stand_back(process.pid, 7)
        assert os.getpriority(os.PRIO_PROCESS, process.pid) == 7
        assert group_priority(process.pid) in {7, None}


async def test_what_a_process_starts_stands_back_with_it() -> None:
    """The shell that git starts is there first: one that comes into being just then keeps the priority of before."""
    async with await GitCommands().open(shell("echo up; read go; nice"), git_dir=None, deadline_ms=10_000) as process:
        assert await process.read() == b"up\n"
        assert os.getpriority(os.PRIO_PROCESS, process.pid) == os.getpriority(os.PRIO_PROCESS, 0)
        stand_back(process.pid, 10)
        await process.write(b"go\n")
        assert await process.read() == b"10\n"


async def test_a_command_that_is_run_to_its_end_stands_back_where_it_takes_long() -> None:
    until_it_does = shell('until [ "$(nice)" = 13 ]; do :; done; nice')
    assert (await GitCommands().run(until_it_does, git_dir=None, niceness=13)).stdout == b"13\n"


async def test_nothing_is_brought_forward() -> None:
    async with await GitCommands().open(["hash-object", "--stdin"], git_dir=None, deadline_ms=10_000) as process:
        stand_back(process.pid, 15)
        stand_back(process.pid, 10)
        assert os.getpriority(os.PRIO_PROCESS, process.pid) == 15


def test_readers_stand_back_the_further_the_more_they_are() -> None:
    crowd, found = ProcessCrowd(), {}
    with ExitStack() as stack:
        for count in range(1, 501):
            stack.enter_context(crowd.one_more())
            found[count] = crowd.niceness
    assert [found[count] for count in (1, 2, 3, 4, 6, 500)] == [0, 0, 4, 6, 10, 10]
    assert crowd.niceness == 0


@pytest.mark.parametrize("kind", ["run", "stream"])
async def test_a_heavy_question_stands_back_as_far_as_its_crowd_says(tmp_path: Path, kind: str) -> None:
    async def asking(disk: Disk) -> None:
        queries, endless = disk.diffs._queries, shell("tail -f /dev/null")
        if kind == "run":
            await queries.run(KEY, endless, what="wait", deadline_ms=30_000)
        else:
            await anext(queries.stream(KEY, endless, what="wait", deadline_ms=30_000))

    async with opened(tmp_path) as disk:
        with crowded(disk.processes._commands.readers):
            asked = asyncio.create_task(asking(disk))
            await until_one_has(6, asked)


async def test_a_process_is_one_of_its_crowd_until_it_ends_and_readers_hold_no_write_back() -> None:
    commands = GitCommands()
    with crowded(commands.writers), crowded(commands.readers), crowded(commands.readers):
        async with await commands.open(shell("cat"), git_dir=None, deadline_ms=30_000, crowd=commands.writers):
            assert commands.writers.niceness == 6
        assert commands.writers.niceness == 4
        await until_one_has(6, asyncio.create_task(commands.run(shell("tail -f /dev/null"), git_dir=None)))


async def test_heavy_diff_stands_back_and_its_process_does_not_stay(tmp_path: Path) -> None:
    async with opened(tmp_path) as disk:
        heavy = asyncio.create_task(counted(disk, heavy_content(1), heavy_content(2)))
        priorities = set()
        while not heavy.done():
            priorities |= {os.getpriority(os.PRIO_PROCESS, pid) for pid in children()}
            await asyncio.sleep(0)
        await heavy
        assert max(priorities) == NICENESS
        assert children() == []


async def test_diff_beside_a_heavy_one_is_called_heavy_sooner(tmp_path: Path) -> None:
    async with opened(tmp_path) as disk:
        heavy = asyncio.create_task(counted(disk, heavy_content(1), heavy_content(2)))
        while NICENESS not in {os.getpriority(os.PRIO_PROCESS, pid) for pid in children()}:
            assert not heavy.done()
            await asyncio.sleep(0)
        assert disk.processes.heavy_ms == CROWDED_MS
        await heavy
        assert disk.processes.heavy_ms == HEAVY_MS


async def test_short_diff_is_as_important_as_the_node_and_its_process_stays(tmp_path: Path) -> None:
    async with opened(tmp_path) as disk:
        for number in range(3):
            await counted(disk, b"a\n", b"%d\n" % number)
        (stayed,) = children()
        assert os.getpriority(os.PRIO_PROCESS, stayed) == os.getpriority(os.PRIO_PROCESS, 0)


async def test_range_diff_that_takes_long_stands_back(tmp_path: Path) -> None:
    async with opened(tmp_path) as disk:
        base = disk.commit(disk.tree({b"a": ("100644", heavy_content(1))}), "base")
        old, new = (disk.commit(disk.tree({b"a": ("100644", heavy_content(seed))}), "change", base) for seed in (2, 3))
        priorities = set()

        async def compare() -> None:
            async for _ in disk.diffs.range_diff(KEY, (base, old), (base, new), creation_factor=60):
                pass

        long = asyncio.create_task(compare())
        while not long.done() and NICENESS not in priorities:
            priorities |= {os.getpriority(os.PRIO_PROCESS, pid) for pid in children()}
            await asyncio.sleep(0)
        long.cancel()  # it takes ten seconds, and does nothing new in them
        with suppress(asyncio.CancelledError):
            await long
        assert {os.getpriority(os.PRIO_PROCESS, 0), NICENESS} <= priorities
