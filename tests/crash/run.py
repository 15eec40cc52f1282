"""Kills a process at every change it makes to a node's disk, and verifies what a start makes of it.

    python -m tests.crash.run                          every scenario, every point
    python -m tests.crash.run push --list              the points of a scenario
    python -m tests.crash.run push --point 17 --mode torn --keep DIR     one death; the directory stays in DIR
    python -m tests.crash.run push --planted locks-that-stay             is a bug caught?
    python -m tests.crash.run $(seq -f drawn-%g 100) --some 14          stories that seeds draw, some deaths of each

The power is cut in scenarios that go by the redo log: `--mode synced`, `names` or `mixed`.

Everything is imported once; each life is a fork of this process. The directory is made once for a scenario and
copied for each death. What the dying process tells comes through a pipe, fact by fact.
"""

from __future__ import annotations

import argparse
import asyncio
import ctypes
import gc
import os
import re
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from math import inf
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from pathlib import Path
from random import Random
from typing import Any, Final

from meshnode.git.disk import durable
from meshnode.git.replica.description import describe_disk
from meshnode.git.replica.stores import Step
from tests.contract.replica_fixtures import Source, make_source
from tests.crash.drawn import Drawn
from tests.crash.ledger import Fact, Ledger
from tests.crash.ordering import check_order
from tests.crash.planted import PLANTED, PLANTED_IN_START, plant
from tests.crash.points import AFTER, BEFORE, MODES, TORN, Killer, Point
from tests.crash.power import CUTS, PowerCut
from tests.crash.scenario import Scenario, name_of
from tests.crash.scenarios import SCENARIOS
from tests.crash.site import Site
from tests.crash.survey import Survey, survey
from tests.crash.verify import look, verify
from tests.environment import clean_environment

_PR_SET_CHILD_SUBREAPER: Final = 36
_MEMORY: Final = Path("/dev/shm")
"""`kill -9` does not lose what was not synced, so a disk that syncs in no time shows the same."""
NOT_DEAD: Final = "the process did not die there"
"""What is said where a change was not reached: a planted bug may keep a write from getting there, which shows nothing of it."""


@dataclass
class Outcome:
    """What became of a scenario."""

    name: str
    points: int = 0
    deaths: int = 0
    seconds: float = 0.0
    problems: list[str] = field(default_factory=list)


class Stage:
    """One scenario on one working directory."""

    def __init__(self, scenario: Scenario, work: Path, planted: str = "") -> None:
        self.scenario = scenario
        self.planted = planted
        self.data = work / "data"
        self._template = work / "template"
        self._dead = work / "dead"
        self._left = work / "left"
        self.source: Source = make_source(work / "source.git", scenario.object_format)
        self.ledger = Ledger()

    def set_up(self) -> None:
        """Make the directory that every life begins with."""
        asyncio.run(self.scenario.prepare(Site(self.data, self.source, self.ledger)))
        gc.collect()  # lets go of the directory's lock
        self.data.rename(self._template)

    def survey(self) -> Survey:
        """Let the scenario come to its end once, watching."""
        self.renew()

        def site(step: Step) -> Site:
            return Site(self.data, self.source, self.ledger.copy(), step=step, is_logged=self.scenario.is_logged)

        def watched(tell: Callable[[Any], None]) -> None:
            plant(self.planted, is_start=False)
            _tell_result(tell, survey(self.scenario, self.data, site))

        answers, status = live(watched)
        if status != 0 or not answers:
            raise AssertionError(f"{name_of(type(self.scenario))} does not come to its end: {answers}")
        found: Survey = answers[0]
        return found

    def die(self, number: int, mode: str) -> Ledger | str:
        """Live until the `number`-th change and die there; what the world knows then, or why it did not die."""
        self.renew()
        ledger = self.ledger.copy()

        async def doomed(tell: Callable[[Fact], None]) -> None:
            plant(self.planted, is_start=False)
            power = PowerCut(self.data, self._left, number, mode) if mode in CUTS else None
            durable.observe(power or Killer(number, mode))
            await self.scenario.act(
                Site(self.data, self.source, self.ledger.copy(), tell=tell, is_logged=self.scenario.is_logged)
            )
            if power is not None:
                power.cut()

        facts, status = live(lambda tell: asyncio.run(doomed(tell)))
        if status != -signal.SIGKILL:
            return f"{NOT_DEAD} but ended with {status}: {_last_line(facts)}"
        for fact in facts:
            ledger.note(fact)
        if mode in CUTS:
            shutil.rmtree(self.data)
            self._left.rename(self.data)
        return ledger

    def die_at(self, number: int, mode: str) -> list[str]:
        """`die`; what is wrong afterwards."""
        ledger = self.die(number, mode)
        if isinstance(ledger, str):
            return [ledger]
        # Whoever rebuilds a catalog comes before the start. A planted bug is known by what a start shows of it.
        is_described = number % 2 and not self.planted
        if mode in CUTS and is_described:
            describe_disk(self.data)
        problems = [] if mode in CUTS and not is_described else look(self.data, ledger)
        worlds = [("", ledger)] + [(" (published later)", ledger.publishing(one)) for one in ledger.undecided()]
        if len(worlds) > 1:
            copy_over(self.data, self._dead)
        for place, (what, world) in enumerate(worlds):
            if place:
                copy_over(self._dead, self.data)
            problems += [problem + what for problem in self.start(world)]
        return problems

    def start(self, world: Ledger) -> list[str]:
        """Start a node on the directory as it lies there; what is wrong."""
        answers, status = live(partial(_verify_and_tell, self, world))
        return answers[0] if status == 0 and answers else [f"the start ended with {status}: {_last_line(answers)}"]

    def renew(self) -> None:
        """Make the directory what every life begins with."""
        copy_over(self._template, self.data)


def live(life: Callable[[Callable[[Any], None]], None]) -> tuple[list[Any], int]:
    """Run `life` in a fork; what it told, and its exit code (negative: the signal). No process of its own is left."""
    reader, writer = Pipe(duplex=False)
    sys.stdout.flush()
    pid = os.fork()
    if pid == 0:
        reader.close()
        _live_and_exit(life, writer)
    writer.close()
    told: list[Any] = []
    while True:
        try:
            told.append(reader.recv())
        except EOFError:
            break
    reader.close()
    _, status = os.waitpid(pid, 0)
    while True:
        try:
            os.waitpid(-1, 0)  # git processes that outlived it
        except ChildProcessError:
            break
    return told, os.waitstatus_to_exitcode(status)


def _live_and_exit(life: Callable[[Callable[[Any], None]], None], writer: Connection) -> None:
    code = 1
    try:
        life(writer.send)
        code = 0
    except BaseException:  # noqa: BLE001 - whatever it is, the parent must hear of it
        writer.send(traceback.format_exc())
    finally:
        os._exit(code)


def _tell_result(tell: Callable[[Any], None], work: Awaitable[Any]) -> None:
    async def run() -> Any:
        return await work

    tell(asyncio.run(run()))


def _last_line(told: list[Any]) -> str:
    return str(told[-1]).strip().rpartition("\n")[2][:300] if told else "nothing was told"


def _verify_and_tell(stage: Stage, world: Ledger, tell: Callable[[Any], None]) -> None:
    plant(stage.planted, is_start=True)
    _tell_result(tell, verify(stage.data, stage.source, world, stage.scenario))


def copy_over(source: Path, target: Path) -> None:
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target, symlinks=True)


def plan_deaths(changes: list[Point], *, is_behind_each: bool) -> Iterator[tuple[int, str]]:
    """Where to die. The disk right behind a change is the disk right before the next one (`Survey.unseen` is
    empty), so only the last change is also died behind, unless it is asked for.
    """
    for number, point in enumerate(changes, start=1):
        yield number, BEFORE
        if point.is_tearable:
            yield number, TORN
        if is_behind_each or number == len(changes):
            yield number, AFTER


def plan_cuts(changes: list[Point]) -> Iterator[tuple[int, str]]:
    """Where to cut the power: before each sync, where most is at stake, in one way elsewhere, and at the end."""
    for number, point in enumerate(changes, start=1):
        yield from ((number, mode) for mode in (CUTS if point.kind == "sync" else CUTS[2:]))
    yield from ((len(changes) + 1, mode) for mode in CUTS)


def spread(deaths: list[tuple[int, str]]) -> list[tuple[int, str]]:
    """The same deaths, each eighth of the list from all over the scenario."""
    return [death for first in (0, 4, 2, 6, 1, 5, 3, 7) for death in deaths[first::8]]


def scenario_of(name: str) -> Scenario:
    """The scenario of a name on the command line."""
    if drawn := re.fullmatch(r"drawn-(\d+)", name):
        return Drawn(int(drawn[1]))
    if name not in SCENARIOS:
        sys.exit(f"no such scenario: {name}; there are drawn-SEED, {', '.join(SCENARIOS)}")
    return SCENARIOS[name]()


def run_scenario(name: str, work: Path, options: argparse.Namespace) -> Outcome:
    """Die everywhere in one scenario."""
    began = time.monotonic()
    stage = Stage(scenario_of(name), work, options.planted)
    stage.set_up()
    found = stage.survey()
    outcome = Outcome(name, points=len(found.changes))
    if not options.planted:
        outcome.problems += [f"{name}: changed without being a point: {path}" for path in found.unseen]
    if not options.planted and not stage.scenario.is_logged:
        outcome.problems += [f"{name}: {complaint}" for complaint in check_order(found.points)]
    deaths = list(plan_deaths(found.changes, is_behind_each=options.all_modes))
    if stage.scenario.is_logged or not options.planted:  # a planted bug is known by what a kill shows of it
        deaths = [*plan_cuts(found.changes)][::-1] + deaths
    if options.some:
        deaths = Random(name).sample(deaths, min(options.some, len(deaths)))
    if options.point:
        deaths = [(options.point, options.mode)]
    if options.list:
        for number, point in enumerate(found.points, start=1):
            print(f"{number:4} {point}")
    if options.list or options.survey:
        deaths = []
    floor = len(deaths) // 4
    for number, mode in spread(deaths):
        is_time_over = time.monotonic() - began > options.seconds
        is_caught = options.planted and any(NOT_DEAD not in problem for problem in outcome.problems)
        if is_caught or (is_time_over and outcome.deaths >= floor):
            break
        outcome.deaths += 1
        point = found.changes[number - 1] if number <= len(found.changes) else "the end"
        outcome.problems += [f"{name} {number} {mode} ({point}): {text}" for text in stage.die_at(number, mode)]
    outcome.seconds = time.monotonic() - began
    return outcome


def prepare_process() -> None:
    """Have every run be the same, and git processes that outlive a fork be this one's to reap."""
    clean_environment(os.environ)
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def new_work() -> Path:
    """A directory for a `Stage`."""
    return Path(tempfile.mkdtemp(prefix="crash-", dir=_MEMORY if _MEMORY.is_dir() else None))


def main(arguments: Sequence[str] | None = None) -> int:
    """The command."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenario", nargs="*", help="all but drawn ones by default")
    parser.add_argument("--some", type=int, default=0, help="die at so many of the points only")
    parser.add_argument("--list", action="store_true", help="print the points and end")
    parser.add_argument("--survey", action="store_true", help="check completeness and order of syncs, kill nobody")
    parser.add_argument("--point", type=int, default=0, help="die at this change only")
    parser.add_argument("--mode", choices=[*MODES, *CUTS], default=BEFORE)
    parser.add_argument("--all-modes", action="store_true", help="die behind every change too")
    parser.add_argument(
        "--planted",
        choices=[*PLANTED, *PLANTED_IN_START],
        default="",
        help="put a bug into the store, and end when it is caught",
    )
    parser.add_argument("--seconds", type=float, default=inf, help="a quarter of the deaths, and more until then")
    parser.add_argument("--keep", type=Path, help="work here, and leave what is there at the end")
    options = parser.parse_args(arguments)
    prepare_process()
    problems = 0
    for name in options.scenario or SCENARIOS:
        work = options.keep or new_work()
        work.mkdir(exist_ok=True)
        outcome = run_scenario(name, work, options)
        if not options.keep:
            shutil.rmtree(work)
        for problem in outcome.problems:
            print(f"!!! {problem}")
        problems += len(outcome.problems)
        print(f"{name:20} {outcome.points:4} points {outcome.deaths:4} deaths {outcome.seconds:6.1f} s", flush=True)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
