"""Lets each sync of a scenario fail in turn as on Linux, has the node go on, cuts the power, and verifies that nothing is lost.

    python -m tests.crash.failed_syncs                      every scenario
    python -m tests.crash.failed_syncs logged-turns --error EIO

The bytes that were to be synced can still be read, and later syncs succeed; but the disk never gets them, unless they are written again.
Source: fsync(2).
"""

from __future__ import annotations

import argparse
import asyncio
import errno
import logging
import os
import shutil
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from meshnode.git.disk import durable
from meshnode.git.disk.durable import Change
from tests.crash.errors import work_through
from tests.crash.planted import PLANTED_FOR_ERRORS
from tests.crash.power import CUTS, Kept, PowerCut
from tests.crash.run import Stage, live, new_work, prepare_process, scenario_of
from tests.crash.scenarios import SCENARIOS


class FailedSync(PowerCut):
    """The `number`-th sync, counted from 1, fails with `error`; the power is cut by `cut` alone."""

    def __init__(self, root: Path, left: Path, number: int, error: int) -> None:
        self._lost: dict[int, set[int]] = {}
        """Of each file, the offsets of bytes that only memory has."""
        super().__init__(root, left, -1, CUTS[number % 2])
        self._syncs_left, self._error, self._is_over = number, error, False

    @property
    def has_failed(self) -> bool:
        return self._syncs_left <= 0

    def end(self) -> None:
        """No sync fails from now on."""
        self._is_over = True

    @contextmanager
    def __call__(self, change: Change) -> Iterator[None]:
        """See one change."""
        file = Path(f"/proc/self/fd/{change.descriptor}")
        if change.kind in {"sync", "sync_all"} and not self._is_over:
            self._syncs_left -= 1
            if not self._syncs_left:
                for inode in self._ours if change.kind == "sync_all" else self._ours & {self._inode(file)}:
                    self._lose(inode)
                raise OSError(self._error, os.strerror(self._error))
        with super().__call__(change):
            yield
        if change.kind == "write" and (lost := self._lost.get(self._inode(file))):
            lost.difference_update(range(change.offset, change.offset + len(change.data)))

    def _lose(self, inode: int) -> None:
        synced = self._synced.get(inode, b"")
        self._lost[inode] = {at for at, byte in enumerate(self._now(inode)) if synced[at : at + 1] != bytes([byte])}

    def _taken(self, inode: int) -> Kept:
        now = self._now(inode)
        if lost := self._lost.get(inode):
            return bytes(0 if at in lost else byte for at, byte in enumerate(now))
        return now


def try_each_sync(stage: Stage, work: Path, error: int, planted: str) -> Iterator[list[str]]:
    """What is wrong, for each sync."""
    for number in count(1):

        async def doomed(tell: Callable[[object], None], number: int = number) -> None:
            if planted:
                PLANTED_FOR_ERRORS[planted]()
            disk = FailedSync(stage.data, work / "cut", number, error)
            durable.observe(disk)
            tell((*await work_through(stage, disk), disk.has_failed))
            disk.cut()

        stage.renew()
        told, status = live(lambda tell: asyncio.run(doomed(tell)))
        assert status == -signal.SIGKILL, told
        ledger, problems, has_failed = told[0]
        shutil.rmtree(stage.data)
        (work / "cut").rename(stage.data)
        if not has_failed:
            return
        yield [*problems, *(f"after a power cut: {problem}" for problem in stage.start(ledger))]


def main(arguments: Sequence[str] | None = None) -> int:
    """The command."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenario", nargs="*", help="all but drawn ones by default")
    parser.add_argument("--error", choices=["ENOSPC", "EIO"], default="ENOSPC")
    parser.add_argument("--planted", choices=PLANTED_FOR_ERRORS, default="")
    options = parser.parse_args(arguments)
    prepare_process()
    logging.disable()
    tried = wrong = 0
    for name in options.scenario or SCENARIOS:
        work, before = new_work(), tried
        stage = Stage(scenario_of(name), work)
        stage.set_up()
        for problems in try_each_sync(stage, work, getattr(errno, options.error), options.planted):
            tried, wrong = tried + 1, wrong + len(problems)
            for problem in problems:
                print(f"!!! {name} sync {tried - before}: {problem}")
        shutil.rmtree(work)
        print(f"{name:20} {tried - before:4} syncs", flush=True)
    return 1 if wrong or not tried else 0


if __name__ == "__main__":
    sys.exit(main())
