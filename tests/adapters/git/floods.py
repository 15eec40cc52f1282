"""The packs that a flood of small pushes leaves in a replica."""

from __future__ import annotations

from pathlib import Path
from random import Random

from meshnode.git.replica.delta_search import FLOOD_OBJECTS, PACKS_MIN
from tests.chaos.packs import make_file, make_pack
from tests.contract.replica_fixtures import git


def add_flood(repository: Path, *, alike: int = 0) -> None:
    """Just enough for one, of files that begin with so many bytes in common, and have a few of their own."""
    chance = Random(2)
    common = chance.randbytes(alike)
    for _ in range(PACKS_MIN):
        files = [make_file(common + chance.randbytes(40)) for _ in range(FLOOD_OBJECTS // PACKS_MIN)]
        git("index-pack", "--stdin", "--no-rev-index", git_dir=repository, stdin=make_pack(files))
