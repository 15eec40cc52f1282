"""Runs git: the only place of this program where a process is spawned.

Every argv is `git` and constants, plus values that passed a parser of `base.ids`; never a shell. The environment is
built from nothing: no user or system configuration, no prompts, nothing inherited whose name starts with `GIT_`.
Configuration travels as GIT_CONFIG_COUNT, which git treats like `-c` and no process list shows.

`subprocess.Popen` without preexec_fn uses vfork, so a spawn costs the same in a process of 600 MB (fork: nine times
as much, and uvloop's own spawn was seen to mix up descriptors beside grpcio). `start_new_session` keeps the vfork
and takes the terminal away, so that nothing can prompt. Popen is called on the loop: it takes 0.3 ms. In a thread
it takes 1.8 ms, as the interpreter lock is handed back and forth, and the loop still stalls for half as long as it
does without (`tests/bench/spawn.py`).

Git refuses to run where its working directory is gone, and the one that a node was started in is anybody's to delete. So
every process runs in `/`, and every path that it is given is absolute. One that takes users' paths for files of a working tree, as
`apply --3way` does even in a bare repository, needs an empty directory of its own.

Source: git(1) "ENVIRONMENT", git-config(1) "SCOPES", CPython Modules/_posixsubprocess.c.
"""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
import subprocess
import sys
import weakref
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from types import MappingProxyType
from typing import Final

from meshnode.base.errors import NO_GIT_NOW, MeshError, Overloaded, beyond_limit
from meshnode.base.quick_dataclass import dataclass
from meshnode.config.processors import MACHINE, PROCESSORS
from meshnode.git.process.input_turns import InputTurns
from meshnode.git.process.places import RETRY_AFTER_MS, RUNS_MAX, Places
from meshnode.git.process.priority import ProcessCrowd, standing_back
from meshnode.git.process.running import GitProcess, OnStderr

_THREADS: Final = min(PROCESSORS, MACHINE // 2, 20)
"""For packs, on a part of a machine. No more than `index-pack` would take of all of it: each thread holds bases of its own."""
_CONFIG: Final = (
    "safe.directory=*",  # the data directory is ours by configuration, whoever owns its files
    "gc.auto=0",
    "maintenance.auto=false",  # housekeeping is scheduled, never a side effect
    "core.hooksPath=/dev/null",
    "attr.tree=",  # git 2.43 to 2.45 look at every commit with the attributes that HEAD has just now
    "commitGraph.generationVersion=1",  # version 2 goes by dates, and is wrong about ancestors beyond their 34 bits
    *([f"pack.threads={_THREADS}"] if PROCESSORS < MACHINE else []),
)
_HOLDING_PATHS: Final = frozenset({"diff-tree", "range-diff", "blame", "log", "archive", "merge-tree"})
"""What has git keep all paths of a tree or a change in memory. Ten trees of ten entries each can name a billion."""
_PICKING: Final = "--cherry-pick"
"""Has `rev-list` do so too."""
WORKING_DIRECTORY: Final = Path("/")
"""Directory in which git runs: one that always stays."""
_NOTHING: Final[Mapping[str, str]] = MappingProxyType({})
_EXHAUSTED: Final = {errno.EAGAIN, errno.ENOMEM, errno.EMFILE, errno.ENFILE}
_PIPES: Final = 5
"""What a spawn needs at most: three pipes, one of Popen's own, and a pidfd."""
_IS_LEAKING: Final = sys.version_info < (3, 11, 4)
"""Popen leaves pipes open where it runs out of descriptors between two of them (CPython issue 87474)."""


@dataclass(frozen=True, slots=True)
class Completed:
    """A process that ended by itself; `returncode` is negative for a crash, `stderr` the last 64 KiB."""

    returncode: int
    stdout: bytes
    stderr: bytes


class GitCommands:
    """Git processes with bounds: how many at once, how many waiting, for how long, how much output."""

    def __init__(
        self,
        *,
        concurrency_max: int = RUNS_MAX,
        streams_max: int = 256,
        queue_max: int = 4_096,
        config: Sequence[str] = (),
        paths_bytes_max: Callable[[], int] = lambda: 0,
    ) -> None:
        """Bound `run` and `open` apart, so that long transfers never keep short commands waiting; and each that `is_question`
        apart from the rest (`places.py`).

        `config` holds for every process that is not told otherwise. `paths_bytes_max` gives the memory of each that holds paths; 0: any.

        Raises:
            MeshError: there is no git on the PATH.
        """
        path = os.environ.get("PATH", os.defpath)
        git = shutil.which("git", path=path)
        if git is None:
            raise MeshError("git is not installed", path=path)
        self._git = git
        self._stdbuf = shutil.which("stdbuf", path=path)
        self._path = path
        self._config = (*_CONFIG, *config)
        self._paths_bytes_max = paths_bytes_max
        self._inherited: weakref.WeakKeyDictionary[object, int] = weakref.WeakKeyDictionary()
        self._runs = Places(concurrency_max, queue_max)
        self._streams = Places(streams_max, queue_max)
        self._question_runs = Places(streams_max, queue_max, lane_max=concurrency_max)
        self._question_streams = Places(streams_max, queue_max, lane_max=concurrency_max)
        self.readers: Final = ProcessCrowd()
        self.writers: Final = ProcessCrowd()
        self.input_turns: Final = InputTurns()

    @property
    def can_set_buffer(self) -> bool:
        """Whether this machine has coreutils' `stdbuf`; a git that is linked statically does not heed it."""
        return self._stdbuf is not None

    def hand_down(self, descriptor: int, *, owner: object) -> None:
        """Let every process inherit a descriptor, by which it is known when this one is gone (`git/process/orphans.py`).

        That holds for as long as `owner` is there, who may close it as it goes.
        """
        self._inherited = weakref.WeakKeyDictionary({owner: descriptor})

    def withhold(self, owner: object) -> None:
        """Let nobody inherit the descriptor of `owner` any more: it is about to be closed."""
        self._inherited.pop(owner, None)

    async def run(
        self,
        args: Sequence[str],
        *,
        git_dir: Path | None,
        stdin: bytes = b"",
        environment: Mapping[str, str] = _NOTHING,
        deadline_ms: int = 60_000,
        stdout_bytes_max: int = 64 << 20,
        config: Sequence[str] = (),
        niceness: int = 0,
        is_question: bool = False,
        directory: Path = WORKING_DIRECTORY,
        attend: Callable[[GitProcess], Awaitable[None]] | None = None,
    ) -> Completed:
        """Run `git <args>` to its end; a non-zero exit is an answer, not an error.

        `config` holds `key=value` strings; `environment` is added to the clean one (quarantines need GIT_* there).
        The deadline includes the wait for a place. `niceness` (0 to 19): it stands back that far where it is heavy (`priority.py`).
        `attend` is awaited while it runs; its output is read afterwards, so that must fit into a pipe.

        Raises:
            DeadlineExceeded: not finished within `deadline_ms`; the process group is killed.
            Overloaded: too many wait already, the machine is out of processes, or more output than
                `stdout_bytes_max`.
            Hindered: it was killed from outside, or the machine had too little for it. TooLarge: it needs more than `paths_bytes_max`.
        """
        process = await self._spawn(
            self._question_runs if is_question else self._runs,
            args,
            environment=self._environment(git_dir, environment, config),
            deadline_ms=deadline_ms,
            has_stdin=bool(stdin),
            is_bulk=False,
            directory=directory,
        )
        async with process:
            process.feed(stdin)
            chunks: list[bytes] = []
            size = 0
            with standing_back(process, niceness, self.readers if is_question else self.writers):
                if attend is not None:
                    await attend(process)
                while chunk := await process.read():
                    size += len(chunk)
                    if size > stdout_bytes_max:
                        raise beyond_limit(
                            "git gave more output than expected", command=args[0], bytes_max=stdout_bytes_max
                        )
                    chunks.append(chunk)
            returncode = await process.wait()
            return Completed(returncode, b"".join(chunks), process.stderr_bytes)

    async def open(
        self,
        args: Sequence[str],
        *,
        git_dir: Path | None,
        environment: Mapping[str, str] = _NOTHING,
        deadline_ms: int,
        config: Sequence[str] = (),
        stdin: bool = True,
        is_bulk: bool = True,
        buffer_bytes: int | None = None,
        on_stderr: OnStderr | None = None,
        is_question: bool = False,
        crowd: ProcessCrowd | None = None,
    ) -> GitProcess:
        """Start `git <args>` with pipes; the caller owns it: `async with await commands.open(...) as process`.

        `stdin` False gives it an empty input, `is_bulk` False small pipes. `on_stderr` is called with each line of
        standard error. `buffer_bytes` is how much output git gathers before it writes, as far as `can_set_buffer` says.
        It is one of `crowd` until it ends, and stands back with them.

        Raises:
            DeadlineExceeded: no place came free within `deadline_ms`.
            Overloaded: too many wait already, or the machine is out of processes.
        """
        return await self._spawn(
            self._question_streams if is_question else self._streams,
            args,
            environment=self._environment(git_dir, environment, config),
            deadline_ms=deadline_ms,
            has_stdin=stdin,
            is_bulk=is_bulk,
            on_stderr=on_stderr,
            crowd=crowd,
            launcher=() if buffer_bytes is None or self._stdbuf is None else (self._stdbuf, f"-o{buffer_bytes}"),
        )

    async def _spawn(
        self,
        places: Places,
        argv: Sequence[str],
        *,
        environment: Mapping[str, str],
        deadline_ms: int,
        has_stdin: bool,
        is_bulk: bool,
        on_stderr: OnStderr | None = None,
        crowd: ProcessCrowd | None = None,
        launcher: Sequence[str] = (),
        directory: Path = WORKING_DIRECTORY,
    ) -> GitProcess:
        loop = asyncio.get_running_loop()
        expires_at = loop.time() + deadline_ms / 1000
        place = await places.take(_command_of(argv), expires_at)
        until_exit = ExitStack()
        until_exit.callback(place.leave)
        try:
            process = GitProcess(
                self._start([*launcher, self._git, *argv], environment, directory, has_stdin=has_stdin),
                name=argv[0],
                deadline_ms=max(int((expires_at - loop.time()) * 1000), 1),
                on_exit=until_exit.close,
                on_stderr=on_stderr,
                is_bulk=is_bulk,
            )
        except OSError as error:
            place.leave()
            if error.errno in _EXHAUSTED:
                raise Overloaded(
                    NO_GIT_NOW, command=argv[0], cause=str(error), retry_after_ms=RETRY_AFTER_MS
                ) from error
            raise MeshError("cannot start git", command=argv[0], cause=str(error)) from error
        except BaseException:  # a NUL in an argument, say: the place must not stay taken
            place.leave()
            raise
        place.give_to(process)
        if crowd is not None:
            until_exit.enter_context(standing_back(process, 0, crowd))
        if _holds_paths(argv) and (bytes_max := self._paths_bytes_max()):
            process.limit_memory(bytes_max)
        return process

    def _start(
        self, argv: Sequence[str], environment: Mapping[str, str], directory: Path, *, has_stdin: bool
    ) -> subprocess.Popen[bytes]:
        if _IS_LEAKING:
            _check_descriptors()
        inherited = dict(self._inherited)  # its owner is not collected before the process has it
        return subprocess.Popen(
            argv,
            stdin=subprocess.PIPE if has_stdin else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            bufsize=0,
            close_fds=True,
            pass_fds=tuple(inherited.values()),
            start_new_session=True,
            cwd=directory,
            env=environment,
        )

    def _environment(self, git_dir: Path | None, extra: Mapping[str, str], config: Sequence[str]) -> dict[str, str]:
        result = {
            "PATH": self._path,
            "HOME": "/nonexistent",
            "LC_ALL": "C",
            "GIT_CONFIG_NOSYSTEM": "1",
            "GIT_CONFIG_GLOBAL": os.devnull,
            "GIT_TERMINAL_PROMPT": "0",
            "GIT_NO_REPLACE_OBJECTS": "1",  # a client's private view, which whoever may push can set
            "GIT_CONFIG_COUNT": str(len(self._config) + len(config)),
        }
        for number, setting in enumerate((*self._config, *config)):
            result[f"GIT_CONFIG_KEY_{number}"], _, result[f"GIT_CONFIG_VALUE_{number}"] = setting.partition("=")
        if git_dir is not None:
            result["GIT_DIR"] = str(git_dir.absolute())
        result.update(extra)
        return result


def _check_descriptors() -> None:
    """Check that a spawn will not run out of descriptors. Raises OSError, with none taken."""
    taken: list[int] = []
    try:
        for _ in range(_PIPES):
            taken.extend(os.pipe())
    finally:
        for descriptor in taken:
            os.close(descriptor)


def _holds_paths(argv: Sequence[str]) -> bool:
    return _command_of(argv) in _HOLDING_PATHS or _PICKING in argv


def _command_of(argv: Sequence[str]) -> str:
    return next((word for word in argv if not word.startswith("-")), "")
