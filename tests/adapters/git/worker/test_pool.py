"""Workers as processes: one that dies, hangs or is late costs an answer, which git gives; none is left behind."""
# ruff: noqa: ASYNC110, ASYNC220 - processes of the test's own, whose end has no event

from __future__ import annotations

import asyncio
import os
import random
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from meshnode.git.worker.merge_base import COMMITS_MAX
from meshnode.git.worker.pool import WorkerPool
from tests.adapters.git.build.merge_histories import Commits
from tests.adapters.git.processes import children
from tests.adapters.git.sample import git

WAIT_MS = 100
HERE = Path(__file__).parents[4]


class Line:
    """A repository of few commits, one after the other, and one beside them."""

    def __init__(self, path: Path) -> None:
        self.path = path
        path.mkdir()
        git("init", "--quiet", "--bare", path=path)
        self.tree = git("mktree", path=path, stdin=b"").decode().strip()
        self.commits = [self.add()]
        self.commits += [self.add(self.commits[0]), self.add(self.commits[0], "beside")]
        git("update-ref", "refs/heads/main", self.commits[1], path=path)
        git("update-ref", "refs/heads/beside", self.commits[2], path=path)

    def add(self, parent: str = "", message: str = "m") -> str:
        """Write a commit."""
        parents = ["-p", parent] if parent else []
        who = ["-c", "user.name=A", "-c", "user.email=a@b"]
        return git(*who, "commit-tree", *parents, "-m", message, self.tree, path=self.path).decode().strip()

    async def ask(self, pool: WorkerPool) -> str | None:
        """The base of the two tips."""
        return await pool.ask(self.path, "merge_base", *self.commits[1:3])

    async def answer(self, pool: WorkerPool) -> str:
        """The same, asked until a worker had the time to start and to answer."""
        async with asyncio.timeout(60):
            while (found := await self.ask(pool)) is None:
                await asyncio.sleep(0)
        return found


@pytest.fixture
def line(tmp_path: Path) -> Line:
    return Line(tmp_path / "line")


@pytest.fixture
async def pool() -> AsyncIterator[WorkerPool]:
    made = WorkerPool(workers_max=1, wait_ms=WAIT_MS)
    yield made
    await made.close()
    assert children() == []


async def test_one_worker_answers_many_questions_one_after_the_other(line: Line, pool: WorkerPool) -> None:
    assert children() == []
    assert await line.answer(pool) == line.commits[0]
    (worker,) = children()
    answers = await asyncio.gather(*(line.ask(pool) for _ in range(5)))
    assert set(answers) <= {line.commits[0], None}
    await line.answer(pool)
    assert children() == [worker]


async def test_worker_that_died_at_rest_is_replaced(line: Line, pool: WorkerPool) -> None:
    await line.answer(pool)
    (worker,) = children()
    os.kill(worker, signal.SIGKILL)
    async with asyncio.timeout(60):
        while worker in children():
            await asyncio.sleep(0)
    assert await line.answer(pool) == line.commits[0]


async def test_late_answer_is_thrown_away_and_the_worker_is_asked_again(line: Line, pool: WorkerPool) -> None:
    await line.answer(pool)
    (worker,) = children()
    os.kill(worker, signal.SIGSTOP)
    assert await line.ask(pool) is None
    assert await line.ask(pool) is None  # it has no place either
    os.kill(worker, signal.SIGCONT)
    other = line.add(line.commits[1])
    async with asyncio.timeout(60):
        while (found := await pool.ask(line.path, "merge_base", other, line.commits[1])) is None:
            await asyncio.sleep(0)
    assert found == line.commits[1]
    assert children() == [worker]


async def test_caller_that_left_leaves_the_worker_to_others(line: Line, pool: WorkerPool) -> None:
    await line.answer(pool)
    (worker,) = children()
    os.kill(worker, signal.SIGSTOP)
    asking = asyncio.create_task(line.ask(pool))
    await asyncio.sleep(0)
    asking.cancel()
    with pytest.raises(asyncio.CancelledError):
        await asking
    os.kill(worker, signal.SIGCONT)
    assert await line.answer(pool) == line.commits[0]
    assert children() == [worker]


async def test_worker_that_dies_at_work_is_not_replaced_at_once(line: Line, pool: WorkerPool) -> None:
    await line.answer(pool)
    (worker,) = children()
    os.kill(worker, signal.SIGSTOP)
    assert await line.ask(pool) is None
    os.kill(worker, signal.SIGKILL)
    async with asyncio.timeout(60):
        while children():
            await asyncio.sleep(0)
    assert await line.ask(pool) is None
    assert children() == []


async def test_worker_that_takes_too_long_is_ended(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    commits = Commits(random.Random(1), "sha1")
    for number in range(COMMITS_MAX):
        commits.add({}, [number] if number else [], number)
    side = commits.add({}, [1], 7)
    made = commits.write(tmp_path / "long")
    pool = WorkerPool(workers_max=1, deadline_ms=1)
    async with asyncio.timeout(60):
        while "worker_died" not in caplog.text:
            assert await pool.ask(tmp_path / "long", "merge_base", made[COMMITS_MAX], made[side]) is None
            await asyncio.sleep(0)
        while children():
            await asyncio.sleep(0)
    await pool.close()


async def test_module_that_cannot_start_is_not_tried_again_at_once(
    line: Line, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("PYTHONHOME", "/nonexistent")
    pool = WorkerPool()
    async with asyncio.timeout(60):
        while "worker_not_started" not in caplog.text:
            assert await line.ask(pool) is None
            await asyncio.sleep(0)
    assert await line.ask(pool) is None
    assert len([one for one in caplog.records if one.message == "worker_not_started"]) == 1
    await pool.close()


async def test_damaged_pack_ends_a_worker_and_leaves_its_repository_to_git(
    line: Line, pool: WorkerPool, caplog: pytest.LogCaptureFixture
) -> None:
    for name in ("one", "two"):
        tip = line.add(line.commits[1], random.Random(name).randbytes(50_000).hex())
        git("update-ref", f"refs/heads/{name}", tip, path=line.path)
        line.commits.append(tip)
    git("repack", "-adq", path=line.path)
    git("prune-packed", path=line.path)
    assert await line.answer(pool) == line.commits[0]
    (pack,) = (line.path / "objects/pack").glob("*.pack")
    pack.chmod(0o644)
    os.truncate(pack, 4_096)
    async with asyncio.timeout(60):
        while "worker_died" not in caplog.text:
            assert await pool.ask(line.path, "merge_base", *line.commits[3:5]) is None
            await asyncio.sleep(0)
    (record,) = (one for one in caplog.records if one.message == "worker_died")
    assert f"-{signal.SIGBUS}" in record.cause
    assert children() == []
    assert await line.ask(pool) is None


async def test_packs_may_go_while_they_are_open(line: Line, pool: WorkerPool) -> None:
    git("repack", "-adq", path=line.path)
    assert await line.answer(pool) == line.commits[0]
    tip = line.add(line.commits[1], "more")
    git("update-ref", "refs/heads/more", tip, path=line.path)
    git("repack", "-adfq", path=line.path)
    git("prune-packed", path=line.path)
    assert await line.answer(pool) == line.commits[0]
    async with asyncio.timeout(60):
        while (found := await pool.ask(line.path, "merge_base", tip, line.commits[2])) is None:
            await asyncio.sleep(0)
    assert found == line.commits[0]


async def test_configuration_of_a_repository_is_not_read(line: Line, pool: WorkerPool) -> None:
    (line.path / "config").write_text("[core]\n\trepositoryformatversion = 9\n[extensions]\n\tnone = 1\n[include")
    (line.path / "HEAD").unlink()
    assert await line.answer(pool) == line.commits[0]


async def test_borrowed_objects_are_found(line: Line, pool: WorkerPool, tmp_path: Path) -> None:
    borrower = Line(tmp_path / "borrower")
    (borrower.path / "objects/info/alternates").write_text(f"{line.path}/objects\n")
    tip = line.add(line.commits[1], "lent")
    borrower.commits = [tip, borrower.add(tip, "own"), borrower.add(tip, "other")]
    assert await borrower.answer(pool) == tip


NODE = """
import asyncio, os, pathlib, signal, sys
from meshnode.git.worker.pool import WorkerPool

async def main():
    pool = WorkerPool(workers_max=1)
    while await pool.ask(pathlib.Path(sys.argv[1]), "merge_base", *sys.argv[2:]) is None:
        await asyncio.sleep(0)
    (worker,) = pathlib.Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
    os.kill(int(worker), signal.SIGSTOP)
    print(worker, flush=True)
    await asyncio.sleep(600)

asyncio.run(main())
"""


async def test_worker_ends_with_its_node_even_where_both_are_stuck(line: Line) -> None:
    command = [sys.executable, "-c", NODE, str(line.path), *line.commits[1:3]]
    with subprocess.Popen(command, stdout=subprocess.PIPE, cwd=HERE, text=True) as node:
        assert node.stdout is not None
        worker = int(await asyncio.to_thread(node.stdout.readline))
        node.kill()
    async with asyncio.timeout(60):
        while is_running(worker):
            await asyncio.sleep(0)


def is_running(pid: int) -> bool:
    """Whether a process is there, and is more than what its parent has not taken note of."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] != "Z"
    except (FileNotFoundError, ProcessLookupError):
        return False


async def test_a_write_waits_for_an_answer_that_a_read_does_without(line: Line, pool: WorkerPool, monkeypatch) -> None:
    monkeypatch.setattr("meshnode.git.worker.pool.PATIENCE", 1_000)
    await line.answer(pool)
    (worker,) = children()
    os.kill(worker, signal.SIGSTOP)
    writes = asyncio.gather(*(pool.ask(line.path, "merge_base", *line.commits[1:3], is_for_write=True) for _ in "ab"))
    assert [await line.ask(pool), await line.ask(pool)] == [None, None]
    os.kill(worker, signal.SIGCONT)
    assert await writes == [line.commits[0]] * 2
