"""Work that was begun is brought to its end, whoever goes away, and takes no more threads than it needs."""

from __future__ import annotations

import asyncio
import errno
import threading
from contextvars import ContextVar

import pytest

from meshnode.base.errors import Overloaded
from meshnode.git.disk.files import on_disk
from meshnode.git.disk.threads import BATCH_MAX, THREADS_MAX, Batches, Threads, finish_once_begun, in_thread

WAIT_S = 30


@pytest.mark.parametrize("is_failing", [False, True])
@pytest.mark.parametrize("has_task", [False, True])
async def test_a_cancelled_caller_leaves_only_when_the_work_has_ended(*, is_failing: bool, has_task: bool) -> None:
    loop, begun, go_on, steps = asyncio.get_running_loop(), asyncio.Event(), threading.Event(), []

    def step() -> None:
        loop.call_soon_threadsafe(begun.set)
        assert go_on.wait(WAIT_S)
        steps.append("step")

    async def two_steps() -> None:
        await on_disk(step)
        await on_disk(last)

    def last() -> None:
        step()
        if is_failing:
            raise OSError(errno.EIO, "a disk")

    caller = asyncio.create_task(finish_once_begun(two_steps()) if has_task else on_disk(last))
    await begun.wait()
    for _ in range(3):
        caller.cancel()
        await asyncio.sleep(0)
    assert not caller.done()
    go_on.set()
    await asyncio.wait({caller})
    assert caller.cancelled()
    assert len(steps) == 1 + has_task


async def test_a_time_limit_around_it_ends_as_one() -> None:
    go_on = threading.Event()
    asyncio.get_running_loop().call_later(0, asyncio.get_running_loop().call_soon, go_on.set)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await on_disk(go_on.wait, WAIT_S)
    assert go_on.is_set()


async def test_work_sees_its_callers_context_and_errors_come_back() -> None:
    name: ContextVar[str] = ContextVar("name")
    name.set("a request")
    assert await on_disk(name.get) == "a request"

    def full() -> None:
        raise OSError(errno.ENOSPC, "full")

    with pytest.raises(Overloaded, match="no space"):
        await on_disk(full)
    with pytest.raises(RuntimeError, match="StopIteration"):
        await on_disk(next, iter(()))


async def test_as_many_wait_for_the_disk_at_once_as_there_may_be_threads_and_no_more() -> None:
    everyone = threading.Barrier(THREADS_MAX, timeout=WAIT_S)

    def meet() -> int:
        everyone.wait()
        return threading.get_ident()

    assert len(set(await asyncio.gather(*(on_disk(meet) for _ in range(3 * THREADS_MAX))))) == THREADS_MAX


async def test_all_first_halves_of_a_batch_come_before_the_second_ones_and_each_ends_by_itself() -> None:
    batches, steps = Batches(), []

    def halves(name: str):
        steps.append(f"{name} 1")
        if name == "early":
            return name
        yield
        if name == "failing":
            raise OSError(errno.EIO, name)
        steps.append(f"{name} 2")
        return name

    results = [batches.begin(halves(name)) for name in ("one", "failing", "early", "other")]
    one, failing, early, other = await asyncio.gather(*results, return_exceptions=True)
    assert (one, type(failing), early, other) == ("one", OSError, "early", "other")
    assert steps == ["one 1", "failing 1", "early 1", "other 1", "one 2", "other 2"]
    many = [batches.begin(halves(str(number))) for number in range(2 * BATCH_MAX + 1)]
    assert await asyncio.gather(*many) == [str(number) for number in range(len(many))]


async def test_work_that_gets_no_thread_of_its_own_waits_for_one_that_is_there(monkeypatch) -> None:
    def refuse(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    threads, go_on = Threads("test"), threading.Event()
    first = threads.begin(lambda: go_on.wait(WAIT_S))
    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", refuse)
        second = threads.begin(lambda: "done")
        with pytest.raises(RuntimeError):
            Threads("none").begin(lambda: "never")
    go_on.set()
    assert await asyncio.gather(first, second) == [True, "done"]


async def test_a_batch_that_gets_no_thread_fails_and_the_next_one_runs() -> None:
    refusals = [RuntimeError("can't start new thread")]

    def begin(work):
        if refusals:
            raise refusals.pop()
        return in_thread(work)

    def halves():
        yield
        return "done"

    batches = Batches(begin)
    failed = [batches.begin(halves()) for _ in range(BATCH_MAX + 1)]
    _, waiting = await asyncio.wait(failed, timeout=WAIT_S)
    assert not waiting
    assert {type(one.exception()) for one in failed} == {RuntimeError}
    assert await batches.begin(halves()) == "done"
