"""Lets each access to a node's disk fail in turn, while it works and while it starts, and verifies that nothing is lost.

    python -m tests.crash.errors                               every scenario, every access that none before it had
    python -m tests.crash.errors push --only '^list /redo'     the accesses whose names match
    python -m tests.crash.errors push --error EACCES

The node may refuse its work or its start, or take a replica out. What it stands by must be right, though, and a start on the
mended disk has all that was promised. Only EIO is damage, and may cost a replica.
"""

from __future__ import annotations

import argparse
import asyncio
import errno
import logging
import re
import shutil
import sys
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, Protocol

from meshnode.base.errors import MeshError
from tests.crash.accesses import Accesses
from tests.crash.ledger import Ledger
from tests.crash.points import BEFORE
from tests.crash.power import CUTS
from tests.crash.recovery import started
from tests.crash.run import Stage, copy_over, live, new_work, prepare_process, scenario_of
from tests.crash.scenarios import SCENARIOS
from tests.crash.site import Site
from tests.crash.verify import TAKEN_OUT, verify_start

DEATHS: Final = 4
"""Points of a scenario, evenly spread, after which starts are hindered."""
_AFTER_ASIDE: Final = ("left over", "has no tombstone")
"""A damaged copy is kept as it is, also amid its delete."""

Life = Callable[[Accesses], Awaitable[tuple[Ledger, list[str]]]]
"""Gives what the world knows at its end, and what was wrong meanwhile."""


class Fault(Protocol):
    def end(self) -> None:
        """The disk is well again."""


async def work_through(stage: Stage, accesses: Fault) -> tuple[Ledger, list[str]]:
    """The scenario up to its first error; then the same stores go on, with what they have in memory."""
    ledger, site = stage.ledger.copy(), None
    with suppress(MeshError, OSError, AssertionError):  # scenarios also call below the ports, and expect success
        site = Site(stage.data, stage.source, ledger, is_logged=stage.scenario.is_logged)
        await stage.scenario.act(site)
    accesses.end()
    if site is None:
        return ledger, []
    if site.stores.replicas.redo.syncs.failure is not None:
        await site.stores.replicas.checkpoint()  # as a node's next one would
    site.ledger = _with_votes_counted(ledger)
    return site.ledger, await _recover(stage, site, accesses)


async def _start(stage: Stage, ledger: Ledger, accesses: Accesses) -> tuple[Ledger, list[str]]:
    try:
        site = Site(stage.data, stage.source, ledger)
        problems = await _recover(stage, site, accesses)
    except MeshError:
        return ledger, []
    return ledger, [problem for problem in problems if TAKEN_OUT not in problem]


async def _recover(stage: Stage, site: Site, accesses: Fault) -> list[str]:
    async with started(site) as node:
        accesses.end()
        problems = await verify_start(site, stage.scenario, node)
    await site.stores.replicas.checkpoint()
    return problems


def _with_votes_counted(ledger: Ledger) -> Ledger:
    """The world that asks most of the node."""
    undecided = ledger.undecided()
    return ledger.publishing(undecided[0]) if undecided else ledger


def _lives(stage: Stage, dead: Path) -> Iterator[tuple[str, Callable[[], None], Life]]:
    """What each is called, and what makes the directory that it begins with."""
    yield "at work", stage.renew, partial(work_through, stage)
    changes, mode = len(stage.survey().changes), CUTS[0] if stage.scenario.is_logged else BEFORE
    for number in sorted({1 + changes * part // (DEATHS + 1) for part in range(1, DEATHS + 1)}):
        ledger = stage.die(number, mode)
        assert isinstance(ledger, Ledger), ledger
        copy_over(stage.data, dead)
        life = partial(_start, stage, _with_votes_counted(ledger))
        yield f"at the start after {number} {mode}", partial(copy_over, dead, stage.data), life


@dataclass
class Trials:
    """Lets accesses fail that have not failed yet."""

    number: int
    only: str
    tried: set[tuple[bool, str]]
    """Whether at work, and which."""

    def run(self, stage: Stage, work: Path) -> Iterator[str]:
        """What is wrong."""
        for when, renew, life in _lives(stage, work / "hindered"):
            renew()
            seen, _, problems = self._live(stage, life, "")
            yield from (f"{when}: {problem}" for problem in problems)
            for access in seen:
                if re.search(self.only, access) and (when == "at work", access) not in self.tried:
                    self.tried.add((when == "at work", access))
                    renew()
                    yield from (f"{when} ({access}): {problem}" for problem in self._try(stage, life, access))

    def _try(self, stage: Stage, life: Life, access: str) -> list[str]:
        _, ledger, problems = self._live(stage, life, access)
        if ledger is not None:
            problems += [f"afterwards: {problem}" for problem in stage.start(ledger)]
        if self.number != errno.EIO:
            return problems
        allowed = (TAKEN_OUT, *(_AFTER_ASIDE if any(stage.data.rglob("set-aside")) else ()))
        return [problem for problem in problems if not any(words in problem for words in allowed)]

    def _live(self, stage: Stage, life: Life, failing: str) -> tuple[list[str], Ledger | None, list[str]]:
        def hindered(tell: Callable[[object], None]) -> None:
            accesses = Accesses(stage.data, failing, self.number)
            ledger, problems = asyncio.run(life(accesses))
            tell((list(accesses.seen), ledger, problems))

        (told,), status = live(hindered)
        return told if status == 0 else ([], None, [told.strip().rpartition("\n")[2]])


def main(arguments: Sequence[str] | None = None) -> int:
    """The command."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenario", nargs="*", help="all but drawn ones by default")
    parser.add_argument("--error", choices=["ENOMEM", "EACCES", "ENOSPC", "EIO"], default="ENOMEM")
    parser.add_argument("--only", default="", help="a regular expression")
    options = parser.parse_args(arguments)
    prepare_process()
    logging.disable()
    trials, problems = Trials(getattr(errno, options.error), options.only, set()), 0
    for name in options.scenario or SCENARIOS:
        work, before = new_work(), len(trials.tried)
        stage = Stage(scenario_of(name), work)
        stage.set_up()
        for problem in trials.run(stage, work):
            print(f"!!! {name} {problem}")
            problems += 1
        shutil.rmtree(work)
        print(f"{name:20} {len(trials.tried) - before:4} accesses", flush=True)
    return 1 if problems or not trials.tried else 0


if __name__ == "__main__":
    sys.exit(main())
