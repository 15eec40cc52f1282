"""A node that comes back takes the small pushes that it missed as they lie at a peer, and believes nothing of their bytes."""

from __future__ import annotations

import json

import pytest

from tests.e2e.cluster import git, list_refs
from tests.e2e.test_half_applied import VICTIM, log_size, push, told_of


@pytest.mark.parametrize("is_damaged", [False, True], ids=["sound", "a checksum is damaged at the peers"])
def test_missed_pushes_are_replayed_where_their_packs_are_sound(cluster, name, work, is_damaged):
    push(cluster, name, work, "with everyone")
    cluster.wait_consistent(name)
    replicas = {node: cluster.replica_path(node, name) for node in cluster.numbers}
    cluster.stop(VICTIM)
    before = packs_of(replicas)
    for number in range(3):
        (work / "missed").write_text("".join(f"line {line}\n" for line in range(100 + number)))
        git("add", "missed", cwd=work)
        tip = push(cluster, name, work, f"missed {number}")
    git("push", "--quiet", cluster.url(1, name), "main:refs/heads/beside", cwd=work)
    assert [list_refs(cluster.url(node, name))["refs/heads/beside"] for node in (1, 2)] == [tip, tip]
    damaged = packs_of(replicas) - before if is_damaged else set()
    flip_checksums(damaged)
    seen = log_size(cluster)

    cluster.start(VICTIM)
    cluster.wait_consistent(name)
    flip_checksums(damaged)

    told = [json.loads(line) for line in told_of(cluster, replicas[VICTIM].name, seen) if '"catch_up"' in line]
    assert [(one["rounds"], "replayed" in one) for one in told] == [(4, not is_damaged)]
    assert git("rev-parse", "main", "beside", cwd=replicas[VICTIM]).stdout.split() == [tip, tip]
    git("fsck", "--full", "--strict", cwd=replicas[VICTIM])
    cluster.wait_quiet()


def packs_of(replicas):
    return {pack for replica in replicas.values() for pack in replica.glob("objects/pack/*.pack")}


def flip_checksums(packs):
    """Change a bit in pack and index alike, so that git still reads every object."""
    for pack in packs:
        for path, place in ((pack, -1), (pack.with_suffix(".idx"), -21)):
            data = bytearray(path.read_bytes())
            data[place] ^= 1
            path.chmod(0o644)
            path.write_bytes(data)
