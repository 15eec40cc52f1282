r"""Asks processes beside the node, which read objects by libgit2 (`git/worker/main.py`).

    ask -> an idle worker -> its answer
            \-> none is free or answers within `WAIT_MS`, it dies, it cannot tell: None, and git is asked

The first question starts a worker, and whoever finds all of them at work another one, up to `WORKERS_MAX`; nobody waits for a start.

libgit2 maps packs into memory: a page that cannot be read ends whoever touches it, so that must not be the node. A repository
whose reader died is git's for a while, which says what is wrong with it. An answer that comes late is read and thrown away, then
its worker is free again; one that takes longer than `DEADLINE_MS` ends it.
"""

from __future__ import annotations

import asyncio
import json
import logging
import math
from collections.abc import Coroutine
from contextvars import Context
from pathlib import Path
from typing import Any, Final, TypeAlias, TypeVar

from meshnode.base.errors import DeadlineExceeded
from meshnode.base.lru import LruCache
from meshnode.base.quick_dataclass import dataclass
from meshnode.git.process.object_cache import birth_of
from meshnode.git.process.python_module import start_module
from meshnode.git.process.running import GitProcess

log = logging.getLogger("meshnode.git")

WORKERS_MAX: Final = 2
"""Most worker processes; each takes some 35 MB, and up to as much again for what it has read."""
WAITING_MAX: Final = 64
"""Questions that wait for a worker."""
WAIT_MS: Final = 20
"""What a question may wait for a worker, and then for its answer, before git is asked; most take less than one."""
PATIENCE: Final = 10
"""Times as long that a question of a write waits. Git would need a workshop and two processes for it, when the machine is busy already."""
DEADLINE_MS: Final = 10_000
LIFETIME_MS: Final = 600_000
FRESH_MS: Final = LIFETIME_MS - 2 * DEADLINE_MS
"""A worker older than this gets no question. When it has ended, packs that were removed are mapped no more."""
REST_MS: Final = 10_000
"""How long no other worker is started after one died."""
AVOIDED_MS: Final = 600_000
"""How long a repository whose reader died is left to git."""
AVOIDED_MAX: Final = 1_000
OID_DIGITS: Final = 40
"""Length of an object id in SHA-1, the only object format that libgit2 reads."""

_MODULE: Final = "meshnode.git.worker.main"

T = TypeVar("T")
Given: TypeAlias = str | bool | None


@dataclass(frozen=True, slots=True)
class _Worker:
    process: GitProcess
    started_at: float

    def is_fresh(self, now: float) -> bool:
        """Whether it may be asked."""
        return self.process.returncode is None and now - self.started_at < FRESH_MS / 1_000


class WorkerPool:
    """Workers that are idle, at work, or about to start."""

    def __init__(
        self, *, workers_max: int = WORKERS_MAX, wait_ms: int = WAIT_MS, deadline_ms: int = DEADLINE_MS
    ) -> None:
        self._workers_max = workers_max
        self._wait_s = wait_ms / 1_000
        self._deadline_s = deadline_ms / 1_000
        self._idle: asyncio.LifoQueue[_Worker] = asyncio.LifoQueue()
        self._processes: set[GitProcess] = set()
        self._count = 0
        """Number of worker processes, those that are about to start included."""
        self._ready = 0
        """Number of worker processes that have started."""
        self._waiting = 0
        self._tasks: set[asyncio.Task[Any]] = set()
        """Starts, and questions that are at a worker."""
        self._avoided: LruCache[Path, float] = LruCache(AVOIDED_MAX)
        """Until when a repository is read by git alone, on the loop's clock."""
        self._rests_until = 0.0

    async def close(self) -> None:
        """End all workers, for good. Idempotent."""
        self._rests_until = math.inf
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for process in list(self._processes):
            await process.kill()

    async def ask(self, repository: Path, what: str, *given: Given, is_for_write: bool = False) -> Any:
        """What a worker says of a repository's objects; None where git is to be asked.

        `what` and `given` are as `git/worker/main.py` has them; every text is an object id. One that `is_for_write` has `PATIENCE`.
        """
        now = asyncio.get_running_loop().time()
        if any(isinstance(one, str) and len(one) != OID_DIGITS for one in given):
            return None
        if (self._avoided.get(repository) or 0) > now:
            return None
        if self._idle.empty() and self._ready == self._count < self._workers_max and now >= self._rests_until:
            self._count += 1
            self._run(self._start())
        wait_s = self._wait_s * (PATIENCE if is_for_write else 1)
        worker = await self._next_idle(wait_s) if self._idle.empty() else self._idle.get_nowait()
        if worker is None:
            return None
        asking = self._run(self._ask(worker, repository, what, given))
        done, _ = await asyncio.wait([asking], timeout=wait_s)
        return asking.result() if done else None

    async def _next_idle(self, wait_s: float) -> _Worker | None:
        """The next worker that comes free; None where none does in time."""
        if not self._ready or self._waiting >= WAITING_MAX:
            return None
        self._waiting += 1
        try:
            async with asyncio.timeout(wait_s):
                return await self._idle.get()
        except TimeoutError:
            return None
        finally:
            self._waiting -= 1

    def _run(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Do something that goes on when its caller has left: in a context of its own, as no call is charged with it."""
        task = asyncio.create_task(work, context=Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _start(self) -> None:
        """Start a worker, which says when it can be asked."""
        now = asyncio.get_running_loop().time()
        try:
            process = GitProcess(
                start_module(_MODULE), name="worker", deadline_ms=LIFETIME_MS, on_exit=lambda: None, is_bulk=False
            )
        except OSError as error:
            self._count -= 1
            self._rest()
            log.warning("worker_not_started", extra={"cause": str(error)})
            return
        self._processes.add(process)
        is_ready = False
        try:
            await _read_line(process)
            is_ready = True
            self._ready += 1
            self._idle.put_nowait(_Worker(process, now))
        except (EOFError, DeadlineExceeded) as error:
            self._rest()
            log.warning("worker_not_started", extra={"cause": str(error)})
        finally:
            if not is_ready:
                await self._end(process)

    async def _ask(self, worker: _Worker, repository: Path, what: str, given: tuple[Given, ...]) -> Any:
        """Ask a worker, and have it wait for the next question."""
        is_over = False
        try:
            if not worker.is_fresh(asyncio.get_running_loop().time()):
                return None
            objects = str((repository / "objects").absolute())
            question = {"objects": objects, "birth": birth_of(repository), "what": what, "given": given}
            async with asyncio.timeout(self._deadline_s):
                await worker.process.write(json.dumps(question).encode() + b"\n")
                answer = json.loads(await _read_line(worker.process))
            is_over = True
            return answer
        except (TimeoutError, EOFError, BrokenPipeError, DeadlineExceeded, json.JSONDecodeError) as error:
            self._avoid(repository, error)
            return None
        finally:
            if is_over:
                self._idle.put_nowait(worker)
            else:
                self._ready -= 1
                await self._end(worker.process)

    async def _end(self, process: GitProcess) -> None:
        try:
            await process.kill()
        finally:
            self._processes.discard(process)
            self._count -= 1

    def _avoid(self, repository: Path, error: Exception) -> None:
        """Leave a repository to git whose reader died or hangs, and start no other worker at once."""
        self._avoided.put(repository, asyncio.get_running_loop().time() + AVOIDED_MS / 1_000)
        self._rest()
        log.warning("worker_died", extra={"repository": repository.name, "cause": repr(error)})

    def _rest(self) -> None:
        self._rests_until = max(self._rests_until, asyncio.get_running_loop().time() + REST_MS / 1_000)


async def _read_line(process: GitProcess) -> bytes:
    """A line of output. Raises EOFError: the process ended."""
    line = bytearray()
    while not line.endswith(b"\n"):
        chunk = await process.read()
        if not chunk:
            raise EOFError(f"it ended with {await process.wait_for_exit()}: {process.stderr_tail[-300:]}")
        line += chunk
    return bytes(line)
