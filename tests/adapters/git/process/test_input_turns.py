"""Only a few processes are given a long input at once; one that waits for its sender, or takes long, keeps nobody waiting."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack

import pytest

from meshnode.base.ids import RoundId
from meshnode.git.process import input_turns
from meshnode.git.process.command import GitCommands
from meshnode.git.process.input_turns import FREE_BYTES, InputInTurns
from meshnode.git.process.running import GitProcess
from meshnode.telemetry.access import taking_notes
from tests.adapters.git.process.test_command import shell
from tests.adapters.git.replica.costly_packs import pack_of
from tests.adapters.git.replica.test_pack_limits import noise
from tests.contract.replica_fixtures import KEY, GitTestDisk, git_disk, source

__all__ = ["git_disk", "source"]

LONG = bytes(FREE_BYTES + 1)
BEHIND = shell("tail -f /dev/null")
"""Never gets through its input."""
QUICK = shell("cat >/dev/null")

Start = Callable[[list[str]], Awaitable[tuple[GitProcess, InputInTurns]]]


@pytest.fixture(autouse=True)
def _one_endless_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"AT_ONCE": 1, "TURN_MS": 10**6, "LINE_MS": 10**9, "LOOK_S": 0.001}.items():
        monkeypatch.setattr(input_turns, name, value)


@pytest.fixture
async def start() -> AsyncIterator[Start]:
    commands = GitCommands()
    async with AsyncExitStack() as stack:

        async def started(args: list[str]) -> tuple[GitProcess, InputInTurns]:
            process = await stack.enter_async_context(await commands.open(args, git_dir=None, deadline_ms=60_000))
            return process, InputInTurns(commands.input_turns, process)

        yield started


async def waiting(writing: Awaitable[None]) -> asyncio.Future[None]:
    """A write that is seen to wait through many looks."""
    task = asyncio.ensure_future(writing)
    assert not (await asyncio.wait([task], timeout=0.05))[0]
    return task


async def test_a_long_input_waits_until_the_process_before_it_ends_and_a_short_one_does_not(start: Start) -> None:
    (behind, first), (_, second) = await start(BEHIND), await start(QUICK)
    await first.write(LONG)
    async with asyncio.timeout(20):
        await second.write(LONG[1:])
        await first.write(b"more in the same turn")
        rest = await waiting(second.write(b"x"))
        await behind.kill()
        await rest


async def test_a_turn_lasts_while_git_works_on_what_has_all_come(start: Start) -> None:
    (working, first), (_, second) = await start(shell("cat >/dev/null; tail -f /dev/null")), await start(QUICK)
    await first.write(LONG[1:])
    reading = asyncio.create_task(working.read())
    await first.write(b"x")
    await working.close_stdin()
    rest = await waiting(second.write(LONG))
    working.terminate()
    await asyncio.wait_for(asyncio.gather(reading, rest), 20)


async def test_a_process_that_waits_for_its_sender_keeps_nobody_waiting_and_needs_a_new_turn(start: Start) -> None:
    (_, slow), (behind, other) = await start(QUICK), await start(BEHIND)
    async with asyncio.timeout(20):
        await slow.write(LONG)
        await other.write(LONG)
        rest = await waiting(slow.write(b"x"))
        await behind.kill()
        await rest


@pytest.mark.parametrize("limit", ["TURN_MS", "LINE_MS"])
async def test_a_turn_ends_in_time_though_git_is_behind(
    start: Start, monkeypatch: pytest.MonkeyPatch, limit: str
) -> None:
    monkeypatch.setattr(input_turns, limit, 10)
    for _ in range(2):
        await asyncio.wait_for((await start(BEHIND))[1].write(LONG), 20)


async def test_callers_alternate_and_one_that_leaves_the_line_holds_nothing(start: Start) -> None:
    order = []

    async def write(caller: str, into: InputInTurns) -> None:
        with taking_notes() as notes:
            notes.actor = caller
            await into.write(LONG)
        order.append(caller)

    behind, first = await start(BEHIND)
    await first.write(LONG)
    callers = ["gone", "job", "job", "job", "ada"]
    gone, *writes = [await waiting(write(caller, (await start(QUICK))[1])) for caller in callers]
    gone.cancel()
    await behind.kill()
    await asyncio.wait_for(asyncio.gather(*writes), 20)
    assert order == ["job", "ada", "job", "job"]


async def test_a_pack_is_indexed_in_turns(git_disk: GitTestDisk) -> None:
    arriving = await git_disk.open().packs.open_ingest(KEY, RoundId("d" * 32), "sha1")
    try:
        async with await git_disk.commands.open(BEHIND, git_dir=None, deadline_ms=60_000) as behind:
            await InputInTurns(git_disk.commands.input_turns, behind).write(LONG)
            writing = await waiting(arriving.write(pack_of([noise(FREE_BYTES)])))
        await asyncio.wait_for(writing, 20)
        assert await arriving.finish() is not None
    finally:
        await arriving.close()
