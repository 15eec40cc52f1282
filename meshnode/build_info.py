"""Finds out from which commit this program was made. The version number itself stands in `meshnode/__init__.py`.

    git archive        git writes the commit into COMMIT (export-subst in .gitattributes)
    wheel, sdist       setup.py writes it there; the container image has a wheel installed
    source checkout    git is asked

A node tells version and commit as one text, `0.1.0+0123456789ab`, as https://semver.org (10) has it.
"""

from __future__ import annotations

import os
import subprocess
from functools import cache
from pathlib import Path
from typing import Final

from meshnode.presence import is_there

COMMIT: Final = "$Format:%H$"
"""A commit, or in a source checkout what git would put one in the place of."""

UNKNOWN: Final = "unknown"
DIRTY: Final = "-dirty"
"""Follows the commit where the program's files are not those of the commit."""

_DIGITS: Final = 12
_GIT_S: Final = 20
_MADE_OF: Final = ("meshnode", "pyproject.toml", "setup.py")


@cache
def find_commit() -> str:
    """The first 12 hex digits of the commit, `-dirty` behind them where files were changed since, or `unknown`.

    In a source checkout the first call waits for a git process: make it before an event loop runs.
    """
    return ask_git(Path(__file__).resolve().parent.parent) if COMMIT.startswith("$") else shorten(COMMIT)


def shorten(commit: str) -> str:
    """A commit as it is told: 12 digits, and whether it is dirty."""
    digits, _, rest = commit.partition("-")
    return digits[:_DIGITS] + (DIRTY if rest else "")


def ask_git(source: Path) -> str:
    """The commit that is checked out in `source` itself; a repository around it is another project's."""
    if not is_there(source / ".git"):
        return UNKNOWN
    command = ["git", f"--git-dir={source / '.git'}", f"--work-tree={source}"]
    # Whoever runs a program from a directory trusts its owner already.
    command += ["-c", "safe.directory=*", "status", "--porcelain=v2", "--branch", "--no-renames", "--", *_MADE_OF]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    try:
        done = subprocess.run(
            command,
            cwd=source,
            env={**environment, "GIT_OPTIONAL_LOCKS": "0"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_GIT_S,
            check=True,
        )
    except (OSError, subprocess.SubprocessError):
        return UNKNOWN
    lines = done.stdout.splitlines()
    commit = next((line.split()[-1] for line in lines if line.startswith("# branch.oid ")), "(initial)")
    if commit == "(initial)":
        return UNKNOWN
    return shorten(commit) + (DIRTY if any(not line.startswith("#") for line in lines) else "")


def join_version(version: str, commit: str) -> str:
    """Version and commit as one text."""
    return f"{version}+{commit}"


def split_version(text: str) -> tuple[str, str]:
    """The version and the commit in a node's text; the commit is "" where the node tells none, as 0.1.0 did."""
    version, _, commit = text.partition("+")
    return version, commit
