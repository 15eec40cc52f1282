"""A repository with a history full of small changes, and a replica beside it that has what its branches reach."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random

import pytest

from meshnode.base.ids import ObjectId
from meshnode.git.disk.layout import Layout
from meshnode.git.process.command import GitCommands
from meshnode.git.process.object_pool import ObjectPool
from meshnode.git.replica.connectivity import NewPack
from meshnode.git.replica.in_memory_connectivity import find_footing
from tests.contract.replica_fixtures import KEY, git

HASH_BYTES = {"sha1": 20, "sha256": 32}
PATHS = ("a", "b", "d/a", "d/b", "d/e/a", "d/e/b", "f/a", "f/g/h/a")


@dataclass
class Site:
    """A source that has everything, and a replica that has what its one branch reaches."""

    source: Path
    replica: Path
    packs: Path
    objects: ObjectPool
    hash_bytes: int
    commits: Sequence[ObjectId]
    """The commits of the source, parents first."""

    def stand_at(self, *tips: ObjectId) -> set[str]:
        """Let the replica's references be these commits; their ids."""
        for number, tip in enumerate(tips):
            git("push", "-q", "-f", str(self.replica), f"{tip}:refs/heads/b{number}", git_dir=self.source)
        return set(tips)

    def needed(self, tip: ObjectId, references: set[str]) -> list[str]:
        """What git would send of a commit."""
        left_out = [f"^{oid}" for oid in sorted(references)]
        listed = git("rev-list", "--objects", "--no-object-names", tip, *left_out, git_dir=self.source)
        return listed.decode().split()

    def pack(self, oids: Sequence[str]) -> NewPack:
        """A complete pack of just these objects."""
        stdin = "".join(f"{oid}\n" for oid in oids).encode()
        name = git("pack-objects", "-q", "--window=50", str(self.packs / "p"), git_dir=self.source, stdin=stdin)
        return NewPack(self.packs / f"p-{name.decode().strip()}.idx", self.hash_bytes)

    async def ask(self, pack: NewPack, tip: str, references: set[str]) -> bool:
        def read(oids, most):
            return self.objects.read(KEY, oids, bytes_max=most)

        footing = await find_footing(read, pack, [ObjectId(tip)], references)
        assert footing is None or footing <= references
        return footing is not None


def story(chance: Random, commits: int, linked: str) -> Iterator[str]:
    """Commits that change, move, remove and bring back files, with merges and a submodule now and then."""
    for mark in range(1, commits + 1):
        yield f"commit refs/heads/main\nmark :{mark}\ncommitter T <t@example.com> {mark} +0000\ndata 1\nx\n"
        if mark > 1:
            yield f"from :{chance.choice([mark - 1, max(1, mark - 3)])}\n"
            if mark > 4 and chance.random() < 0.2:
                yield f"merge :{mark - 2}\n"
        else:
            yield from (f"M 100644 inline {path}\ndata {len(path)}\n{path}\n" for path in PATHS)
        for _ in range(chance.randint(0, 2)):
            one, other = chance.sample(PATHS, 2)
            text = f"{chance.randrange(6)} " * 90
            change = f"M 100644 inline {one}\ndata {len(text)}\n{text}\n"
            yield chance.choice([change, change, change, f"D {one}\n", f"M 100755 inline {other}\ndata 1\ny\n"])
        if chance.random() < 0.1:
            yield f"M 160000 {linked} module\n"


@pytest.fixture(params=["sha1", "sha256"])
async def site(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Site]:
    hash_bytes = HASH_BYTES[request.param]
    source, layout = tmp_path / "source.git", Layout(tmp_path / "data")
    for path in (source, layout.repository(KEY)):
        path.mkdir(parents=True)
        git("init", "-q", "--bare", f"--object-format={request.param}", git_dir=path)
    stream = "".join(story(Random(hash_bytes), 60, "7" * 2 * hash_bytes)).encode()
    git("fast-import", "--quiet", "--force", git_dir=source, stdin=stream)
    commits = git("rev-list", "--topo-order", "--reverse", "main", git_dir=source).decode().split()
    (tmp_path / "packs").mkdir()
    objects = ObjectPool(GitCommands(), layout)
    yield Site(source, layout.repository(KEY), tmp_path / "packs", objects, hash_bytes, list(map(ObjectId, commits)))
    await objects.close()
