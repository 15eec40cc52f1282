r"""Previews merges through `git merge-tree --stdin` processes that stay a moment: most of what one costs is the process.

    "<ours> <theirs>\n"  ->  status \0  tree \0  conflicts \0  messages \0      two empty fields: the answer is complete

Previews come in bursts, as when a push has every open merge request of its branch looked at again. A process belongs to one
replica, which it only reads: what it writes goes to a directory that ends with it.

Older gits keep their answers until their input ends, so git is started unbuffered. Where that is not possible or has no effect,
and where a merge is heavy, the input is ended: the answer comes with the end of the process.

Source: git-merge-tree(1) "INPUT FORMAT", "OUTPUT".
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from contextvars import Context
from pathlib import Path
from typing import Final

from meshnode.base.errors import DeadlineExceeded, MeshError, Overloaded, TooLarge, beyond_limit
from meshnode.base.ids import ObjectId, empty_tree
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import OperationSettings
from meshnode.core.round import ReplicaKey
from meshnode.git.build.merges import MERGE_TREE, read_merge
from meshnode.git.build.workshop import CONFIG, STEP_MS, failure_in
from meshnode.git.disk.files import on_disk, remove_tree
from meshnode.git.process.failure import has_unread
from meshnode.git.process.object_cache import Birth, birth_of
from meshnode.git.process.queries import PLAIN
from meshnode.git.process.running import GitProcess
from meshnode.git.replica.quarantine import quarantine_environment
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.ports import MergedTree

IDLE_MAX: Final = 4
IDLE_MS: Final = 3_000
"""How long a process waits for its next merge."""
MERGES_MAX: Final = 200
"""Merges of one process: its memory and its directory grow with each."""
QUICK_MS: Final = 50
"""A merge that takes longer is the last one of its process."""
ANSWER_BYTES_MAX: Final = 64 << 20

_EMPTY_FIELD: Final = b"\0\0"


@dataclass(slots=True, eq=False)
class _Merger:
    """One process, and what it reads."""

    process: GitProcess
    key: ReplicaKey
    birth: Birth | None
    merges: int = 0
    is_ending: bool = False
    expiry: asyncio.TimerHandle | None = None
    """None while somebody asks it."""

    def end_input(self) -> None:
        """Have it say all that it has to say, and end."""
        self.is_ending = True
        self.process.feed(b"")


class MergeProcesses:
    """Idle processes, and those at work."""

    def __init__(
        self, replicas: ReplicaFiles, settings: OperationSettings, *, quick_ms: int = QUICK_MS, idle_ms: int = IDLE_MS
    ) -> None:
        self._replicas = replicas
        self._settings = settings
        self._quick_ms = quick_ms
        self._idle_ms = idle_ms
        self._numbers = itertools.count()
        self._idle: list[_Merger] = []
        """The one that was used last is at the end."""
        self._endings: dict[asyncio.Task[None], GitProcess] = {}

    async def close(self) -> None:
        """End all processes, and wait until their directories are gone. Idempotent."""
        for process in self._endings.values():
            process.terminate()
        if self._endings:
            await asyncio.wait(set(self._endings))

    def is_waiting(self, key: ReplicaKey) -> bool:
        """Whether a process waits for this replica's next merge."""
        return any(merger.key == key for merger in self._idle)

    async def merge(self, key: ReplicaKey, object_format: str, ours: ObjectId, theirs: ObjectId) -> MergedTree:
        """Merge two commits, related or not. The objects of the answer are nowhere to be read.

        Raises:
            Overloaded, DeadlineExceeded, Corrupt, InvalidRequest: as `GitWorkshop.git`.
        """
        place = self._replicas.new_workshop(key, self._settings.workshops_max)  # it counts as an operation
        try:
            if (merger := self._take(key)) is not None:
                try:
                    return await self._ask(merger, ours, theirs)
                except (DeadlineExceeded, Overloaded, TooLarge):
                    raise
                except MeshError:
                    pass  # its packs may be gone, or somebody ended it: only a new one is believed that something is wrong
            return await self._ask(await self._start(key, object_format), ours, theirs)
        finally:
            self._replicas.end_workshop(place)

    def _take(self, key: ReplicaKey) -> _Merger | None:
        birth = birth_of(self._replicas.layout.repository(key))
        merger = next((one for one in reversed(self._idle) if (one.key, one.birth) == (key, birth)), None)
        if merger is not None and merger.expiry is not None:
            self._idle.remove(merger)
            merger.expiry.cancel()
            merger.expiry = None
            merger.process.allow(STEP_MS)
        return merger

    def _keep(self, merger: _Merger) -> None:
        merger.expiry = asyncio.get_running_loop().call_later(self._idle_ms / 1_000, self._retire, merger)
        self._idle.append(merger)
        if len(self._idle) > IDLE_MAX:
            self._retire(self._idle[0])

    def _retire(self, merger: _Merger) -> None:
        if merger in self._idle:
            self._idle.remove(merger)
            merger.process.terminate()

    async def _start(self, key: ReplicaKey, object_format: str) -> _Merger:
        repository = self._replicas.layout.repository(key)
        path = self._replicas.layout.previews(next(self._numbers))
        try:
            await on_disk((path / "objects").mkdir, parents=True)
            process = await self._replicas.commands.open(
                [*MERGE_TREE, "--stdin"],
                git_dir=repository,
                environment={**PLAIN, **quarantine_environment(path, repository)},
                deadline_ms=STEP_MS,
                config=(*CONFIG, f"attr.tree={empty_tree(object_format)}"),  # git 2.43 to 2.45 read HEAD's attributes
                is_bulk=False,
                buffer_bytes=0,
            )
        except BaseException:
            await _remove(path)
            raise
        merger = _Merger(process, key, birth_of(repository))
        ending = asyncio.create_task(self._clean_up_after(merger, path), context=Context())
        self._endings[ending] = process
        ending.add_done_callback(self._endings.pop)
        return merger

    async def _clean_up_after(self, merger: _Merger, path: Path) -> None:
        with contextlib.suppress(DeadlineExceeded):
            await merger.process.wait_for_exit()
        if merger.expiry is not None:  # else whoever asks it closes its pipes, when the last of the answer is read
            merger.expiry.cancel()
            self._retire(merger)
            await merger.process.kill()
        await _remove(path)

    async def _ask(self, merger: _Merger, ours: ObjectId, theirs: ObjectId) -> MergedTree:
        process, is_kept = merger.process, False
        merger.merges += 1
        quick_ms = self._quick_ms if self._replicas.commands.can_set_buffer else 0
        timer = asyncio.get_running_loop().call_later(quick_ms / 1_000, merger.end_input)
        try:
            with contextlib.suppress(BrokenPipeError):  # it has ended, and its output says so
                process.write_at_once(f"{ours} {theirs}\n".encode())
            answer = await _read_answer(process)
            returncode = 0 if _is_complete(answer) else await process.wait()
            if returncode or not answer or has_unread(process.stderr_tail):
                raise failure_in("merge", returncode, process.stderr_tail, self._replicas.layout.repository(merger.key))
            merged = await read_merge(answer.partition(b"\0")[2].removesuffix(b"\0"))
            is_kept = not merger.is_ending and merger.merges < MERGES_MAX and process.returncode is None
            return merged
        finally:
            timer.cancel()
            if is_kept:
                self._keep(merger)
            else:
                await process.kill()


async def _read_answer(process: GitProcess) -> bytes:
    """Read until the answer is complete, or the output ends. Raises Overloaded, DeadlineExceeded."""
    answer = bytearray()
    while not _is_complete(answer) and (chunk := await process.read()):
        answer += chunk
        if len(answer) > ANSWER_BYTES_MAX:
            raise beyond_limit("git gave more output than expected", command="merge-tree", bytes_max=ANSWER_BYTES_MAX)
    return bytes(answer)


def _is_complete(answer: bytes | bytearray) -> bool:
    """Whether the second empty field has come. Advice on submodules takes its place: then only the end of the output tells."""
    return answer.endswith(_EMPTY_FIELD) and answer.index(_EMPTY_FIELD) < len(answer) - len(_EMPTY_FIELD)


async def _remove(path: Path) -> None:
    with contextlib.suppress(OSError, MeshError):  # the next start throws away what is left
        await on_disk(remove_tree, path)
