"""Questions of readers keep no write waiting, and only so many of them want the processor at once."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, aclosing
from pathlib import Path

import pytest

from meshnode.base.errors import DeadlineExceeded, Overloaded
from meshnode.git.disk.layout import Layout
from meshnode.git.process import places
from meshnode.git.process.command import GitCommands
from meshnode.git.process.object_pool import ObjectPool
from meshnode.git.process.queries import Queries
from meshnode.git.process.running import GitProcess
from meshnode.git.read.diff_processes import DiffProcesses
from meshnode.telemetry.access import taking_notes
from tests.adapters.git.process.test_command import shell
from tests.adapters.git.read.test_diffs import KEY, opened

WAITING = ["hash-object", "--stdin"]


@pytest.fixture(autouse=True)
def _quick_looks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(places, "LOOK_S", 0.005)


async def ask(commands: GitCommands, args: list[str], deadline_ms: int = 30_000) -> GitProcess:
    return await commands.open(args, git_dir=None, deadline_ms=deadline_ms, is_question=True)


@pytest.mark.parametrize("kind", ["run", "stream", "diff", "blob"])
async def test_a_reader_has_a_place_where_writes_have_none_and_takes_none_of_theirs(tmp_path: Path, kind: str) -> None:
    commands, layout = GitCommands(concurrency_max=1, streams_max=1, queue_max=0), Layout(tmp_path)
    queries, objects = Queries(commands, layout), ObjectPool(commands, layout)
    diffs = DiffProcesses(commands, layout, deadline_ms=30_000, niceness=0)
    async with opened(tmp_path) as disk, AsyncExitStack() as stack:
        stack.push_async_callback(objects.close)
        stack.push_async_callback(diffs.close)
        tree = disk.tree({b"a": ("100644", b"text")})
        await stack.enter_async_context(await commands.open(shell("cat"), git_dir=None, deadline_ms=30_000))
        running = asyncio.create_task(commands.run(shell("tail -f /dev/null"), git_dir=None))
        stack.push_async_callback(asyncio.wait, [running])
        stack.callback(running.cancel)
        await asyncio.sleep(0)
        with pytest.raises(Overloaded):
            await commands.run(["version"], git_dir=None)
        if kind == "run":
            assert (await queries.run(KEY, ["version"], what="tell", deadline_ms=30_000)).stdout
            return
        answers = {
            "stream": queries.stream(KEY, ["version"], what="tell", deadline_ms=30_000),
            "diff": diffs.compare(KEY, ("diff-tree", "-r"), [(disk.nothing, tree)]),
            "blob": objects.stream(KEY, disk.blob(b"text")),
        }
        async with aclosing(answers[kind]) as answer:
            assert [chunk async for chunk in answer]


async def test_a_process_that_computes_is_at_work_though_nobody_waits_for_it(tmp_path: Path) -> None:
    with (tmp_path / "long").open("wb") as file:
        file.truncate(1 << 30)
    async with await ask(GitCommands(), ["hash-object", *[file.name] * 1_000]) as process, asyncio.timeout(20):
        while not process.is_at_work:  # noqa: ASYNC110 - it may wait for the disk now and then
            await asyncio.sleep(0)


async def test_a_question_waits_for_its_like_that_is_at_work_and_for_no_other() -> None:
    commands = GitCommands(concurrency_max=1)
    async with await ask(commands, WAITING) as first:
        reading = asyncio.create_task(first.read())
        with pytest.raises(DeadlineExceeded, match="no place"):
            await ask(commands, WAITING, 100)
        await (await ask(commands, ["version"])).kill()
        with taking_notes() as notes:
            notes.actor = "another"
            await (await ask(commands, WAITING)).kill()
        waiting = asyncio.create_task(ask(commands, WAITING))
    await reading
    await (await waiting).kill()


async def test_a_question_whose_reader_stalls_keeps_no_other_waiting() -> None:
    commands = GitCommands(concurrency_max=1)
    async with await ask(commands, shell("yes")) as first, await ask(commands, shell("yes")) as second:
        assert await first.read(2) == await second.read(2) == b"y\n"


async def test_readers_who_stall_in_all_places_keep_no_short_question_waiting() -> None:
    commands = GitCommands(streams_max=1, queue_max=0)
    async with await ask(commands, shell("yes")):
        assert (await commands.run(["version"], git_dir=None, is_question=True)).returncode == 0


async def test_what_digests_an_answer_takes_no_place_while_that_waits(tmp_path: Path) -> None:
    commands = GitCommands(streams_max=1, queue_max=0)

    async def late() -> AsyncIterator[bytes]:
        await (await commands.open(["version"], git_dir=None, deadline_ms=30_000)).kill()
        yield b"te"
        yield b"xt"

    async with opened(tmp_path) as disk:
        said = await Queries(commands, Layout(tmp_path)).digest(KEY, WAITING, late(), what="hash", deadline_ms=30_000)
        assert said.decode().strip() == disk.blob(b"text")


async def test_a_question_that_finds_no_place_leaves_its_lane() -> None:
    commands = GitCommands(concurrency_max=1, streams_max=1, queue_max=0)
    async with await ask(commands, WAITING):
        with pytest.raises(Overloaded):
            await ask(commands, ["version"])
    async with await ask(commands, ["version"]) as last:
        assert await last.wait() == 0
