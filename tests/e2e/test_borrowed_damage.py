"""Damage in objects that a replica borrows from what is no replica: a parent that is gone for good, or a copy in `damaged/`."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from tests.e2e.cluster import Cluster, git, running_cluster
from tests.e2e.test_scrub import VICTIM, flip_a_byte_in_a_pack, invent_a_reference, leader_of, scrub


@pytest.fixture(scope="module")
def asked(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    off = {"MESHNODE_SCRUB__INTERVAL_MS": "0", "MESHNODE_REPOSITORIES__DELETED_KEPT_MS": "0"}
    with running_cluster(tmp_path_factory.mktemp("borrowed") / "mesh", environment=off) as running:
        yield running


def family(cluster: Cluster, work: Path, name: str) -> tuple[str, str]:
    """A parent and its fork. The middle of their pack is in a file that only the branch `topic` has."""
    parent, fork = f"{name}/parent", f"{name}/fork"
    git("checkout", "--quiet", "-b", "topic", cwd=work)
    (work / "picture").write_bytes(Random(1).randbytes(600_000))
    git("add", "picture", cwd=work)
    git("commit", "--quiet", "-m", "picture", cwd=work)
    git("push", "--quiet", cluster.url(1, parent), "main", "topic", cwd=work)
    cluster.wait_consistent(parent)
    cluster.meshnode("repo", "fork", parent, fork)
    cluster.wait_consistent(fork)
    return parent, fork


def harmed_family(cluster: Cluster, work: Path, name: str) -> tuple[str, str]:
    """The same, where the parent has deleted that branch and the victim's copy of the file is damaged."""
    parent, fork = family(cluster, work, name)
    git("push", "--quiet", cluster.url(1, parent), ":topic", cwd=work)
    cluster.wait_consistent(parent)
    flip_a_byte_in_a_pack(cluster.replica_path(VICTIM, parent), work)
    return parent, fork


def verdict(cluster: Cluster, name: str) -> str:
    found = scrub(cluster, name)[1][f"n{VICTIM}"]["verdict"]
    cluster.wait_consistent(name)
    return found


def can_be_cloned(cluster: Cluster, name: str, work: Path) -> bool:
    """From the victim's files, whoever would answer for it."""
    shutil.rmtree(work / "clone", ignore_errors=True)
    source = str(cluster.replica_path(VICTIM, name))
    return git("clone", "--quiet", "--bare", "--no-local", source, str(work / "clone"), check=False).returncode == 0


def lose_a_pack(replica: Path, _work: Path) -> None:
    next(replica.glob("objects/pack/*.pack")).unlink()


@pytest.mark.parametrize("harm", [flip_a_byte_in_a_pack, lose_a_pack])
def test_a_fork_is_mended_whose_parent_is_gone_for_good(asked: Cluster, work: Path, harm) -> None:
    parent, fork = family(asked, work, harm.__name__)
    lender = asked.replica_path(VICTIM, parent)
    asked.meshnode("repo", "delete", parent, "--yes")
    assert verdict(asked, fork) == "sound"
    harm(lender, work)
    assert not can_be_cloned(asked, fork, work)
    assert verdict(asked, fork) == "damaged"
    assert can_be_cloned(asked, fork, work)
    assert asked.meshnode("repo", "verify", fork, check=False).returncode == 0


def test_a_fork_is_mended_that_needs_what_only_its_parents_damaged_copy_has(asked: Cluster, work: Path) -> None:
    parent, fork = harmed_family(asked, work, "left")
    for pack in asked.replica_path(VICTIM, parent).glob("objects/pack/*.pack"):
        os.utime(pack, (time.time() + 3_600,) * 2)  # git would look here first
    assert verdict(asked, parent) == "damaged"
    assert not can_be_cloned(asked, fork, work)
    assert verdict(asked, fork) == "damaged"
    assert can_be_cloned(asked, fork, work)
    assert (verdict(asked, fork), verdict(asked, parent)) == ("sound", "sound")
    assert asked.meshnode("repo", "verify", parent, check=False).returncode == 0


def test_a_fork_that_is_filled_on_a_parent_with_hidden_damage_has_that_replaced(asked: Cluster, work: Path) -> None:
    parent, fork = harmed_family(asked, work, "hidden")
    invent_a_reference(asked.replica_path(VICTIM, fork), work)
    damaged = asked.node_path(VICTIM) / "damaged"
    before = set(damaged.iterdir())
    assert verdict(asked, fork) == "damaged"
    asked.wait_consistent(parent)
    assert can_be_cloned(asked, fork, work)
    assert len(set(damaged.iterdir()) - before) == 2, "each of them once"


def test_what_is_damaged_in_its_leaders_old_copy_can_be_pushed_again(asked: Cluster, work: Path) -> None:
    name = next(f"again{number}" for number in range(100) if leader_of(asked, f"again{number}/parent") == VICTIM)
    parent, _ = harmed_family(asked, work, name)
    assert verdict(asked, parent) == "damaged"
    (work / "film").write_bytes(Random(2).randbytes(2 << 20))  # too large to be checked without git
    git("add", "film", cwd=work)
    git("commit", "--quiet", "-m", "film", cwd=work)
    git("push", "--quiet", asked.url(VICTIM, parent), "topic", cwd=work)
    asked.wait_consistent(parent)
    assert verdict(asked, parent) == "sound"
    assert can_be_cloned(asked, parent, work)
