"""Crash points of every scenario, each with a process that really dies there: all of them where time allows."""

from __future__ import annotations

import os
import subprocess

import pytest

from tests.budget import share_s
from tests.crash import errors, failed_syncs
from tests.crash import run as crash_run
from tests.crash.planted import PLANTED, PLANTED_IN_START
from tests.crash.scenarios import SCENARIOS
from tests.forks import import_before_forks, run_fork

SHARE_S = 3
"""For one scenario, beside the quarter of its deaths that is always died; the longest takes a minute of a quiet core."""
ENDS_S = 1_500.0

import_before_forks(crash_run.__name__, errors.__name__, failed_syncs.__name__)

CAUGHT = {
    "vote-before-the-record": ("push", "what it had voted for is lost"),
    "objects-before-the-publish": ("push", "of an unpublished round can be read"),
    "references-before-the-publish": ("push", "which no published generation says"),
    "history-before-references": ("push", "the node takes itself out"),
    "record-gone-before-the-history": ("push", "what it had voted for is lost"),
    "a-log-that-is-not-synced": ("logged-create", "what it had voted for is lost"),
    "a-checkpoint-that-syncs-nothing": ("logged-pushes", "what it had voted for is lost"),
    "a-vote-gone-before-its-apply": ("logged-lazily", "what it had voted for is lost"),
    "a-log-with-a-gap": ("logged-lazily", "what it had voted for is lost"),
    "entries-that-are-not-carried-over": ("logged-carry", "what it had voted for is lost"),
    "entries-that-are-never-void": ("logged-beside-git", "what it had voted for is lost"),
    "a-joined-pack-that-is-not-logged": ("logged-deferred", "git fsck"),
    "a-start-that-redoes-nothing": ("logged-create", "what it had voted for is lost"),
    "a-start-that-tidies-nothing": ("create-empty", "left over: trash"),
    "locks-that-stay": ("push", "left over: repositories"),
}
"""The scenario that shows the bug, and as what."""


def run(*arguments: str) -> subprocess.CompletedProcess[str]:
    """`python -m tests.crash.run ARGUMENTS`, without its imports."""
    return run_fork(crash_run.main, arguments, os.environ, ENDS_S)


@pytest.mark.parametrize("name", SCENARIOS)
def test_whatever_change_a_node_dies_at_it_starts_again_with_all_it_promised(name: str) -> None:
    done = run(name, "--seconds", str(share_s(SHARE_S)))
    assert done.returncode == 0, done.stdout + done.stderr


def test_so_it_does_in_stories_that_are_drawn() -> None:
    done = run("drawn-1", "drawn-2", "drawn-3", "--some", "10")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("name", [*PLANTED, *PLANTED_IN_START])
def test_a_planted_bug_is_caught(name: str) -> None:
    scenario, complaint = CAUGHT[name]
    done = run(scenario, "--planted", name)
    assert done.returncode == 1, done.stdout + done.stderr
    assert complaint in done.stdout


@pytest.mark.parametrize("error", ["EACCES", "ENOMEM"])
def test_a_log_or_journal_that_cannot_be_read_is_not_taken_for_an_empty_one(error: str) -> None:
    only = r"^(stat|list) /(redo|\S+/journal)/? |^stat /repositories/~/~ redo_files"
    done = run_fork(errors.main, ["logged-pushes", "--error", error, "--only", only], os.environ, ENDS_S)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize(
    ("name", "error"),
    [("logged-turns", "ENOSPC"), ("logged-lazily", "EIO"), ("logged-create", "EIO"), ("push-at-participant", "EIO"),
     ("many-references", "ENOSPC"), ("delete", "EIO")],
)  # fmt: skip
def test_whatever_sync_fails_a_later_power_cut_takes_nothing_that_was_promised(name: str, error: str) -> None:
    done = run_fork(failed_syncs.main, [name, "--error", error], os.environ, ENDS_S)
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_second_sync_that_is_believed_is_caught() -> None:
    arguments = ["logged-turns", "--planted", "a-second-sync-that-is-believed"]
    done = run_fork(failed_syncs.main, arguments, os.environ, ENDS_S)
    assert "after a power cut: aaaa: the node takes itself out" in done.stdout, done.stdout + done.stderr
