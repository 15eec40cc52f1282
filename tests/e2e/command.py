"""Runs the `meshnode` command, in forks where that shows the same (`tests/forks.py`); `Cluster.up` runs the program itself."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from meshnode.cli.root import _COMMANDS, cli
from tests.forks import ENDING_S, ROOT, import_before_forks, run_fork

import_before_forks(
    __name__, "rich.console", "rich.table", *(place.partition(":")[0] for place, _ in _COMMANDS.values())
)


def run_command(
    arguments: Sequence[str], environment: Mapping[str, str], timeout_s: float
) -> subprocess.CompletedProcess[str]:
    """`meshnode ARGUMENTS`; where this is broken off, it is asked to end, and stops the nodes it was starting.

    Killed at once, it could leave a process that is about to become a node and does not show yet whose it is.
    """
    return run_fork(_meshnode, arguments, environment, timeout_s)


def customized(folder: Path) -> dict[str, str]:
    """What to add to a program's environment to have it import the `sitecustomize.py` of a folder."""
    return {"PYTHONPATH": os.pathsep.join(filter(None, (str(folder), os.environ.get("PYTHONPATH", ""))))}


def _meshnode(arguments: Sequence[str]) -> None:
    sys.argv = ["meshnode", *arguments]
    cli(args=list(arguments), prog_name="meshnode")


def run_program(
    arguments: Sequence[str], environment: Mapping[str, str], timeout_s: float, *, program: Path = ROOT
) -> subprocess.CompletedProcess[str]:
    """The same with the program itself, as it is started from a shell; its package is taken from `program`."""
    command = [sys.executable, "-m", "meshnode", *arguments]
    with subprocess.Popen(
        command,
        cwd=program,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            output, errors = process.communicate(timeout=timeout_s)
        except BaseException:
            process.terminate()
            try:
                process.communicate(timeout=ENDING_S)
            finally:
                process.kill()
            raise
    return subprocess.CompletedProcess(command, process.returncode, output, errors)
