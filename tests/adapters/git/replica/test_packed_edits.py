"""Many references moved at once without a process: as git would, or not at all."""

from __future__ import annotations

import random
import shutil
from copy import copy
from pathlib import Path

import pytest

from meshnode.core.refs import RefEdit
from meshnode.git.replica.packed_edits import BYTES_PER_EDIT, EDITS_MIN, write_together
from meshnode.git.replica.packed_file import HEADER
from meshnode.git.replica.refs import sync_loose
from tests.adapters.git.replica.test_loose_refs import Repository, edit, failing
from tests.adapters.git.sample import git

NAMES = ["a", "a/b", "a/b/c", "a/d", "b", "b-", "x/y", "x/z", "x.y", "\u00fc", "y", "z/1", "z/2", "z"]


def together(repository: Repository, *edits: RefEdit, has_pack: bool = True) -> bool:
    pack = str(repository.index.with_suffix("")) if has_pack else ""
    left = write_together(repository.path, repository.object_format, edits, pack, {} if has_pack else repository.refs())
    if left is not None:
        sync_loose(repository.path, left)
    return left is not None


def made(repository: Repository, count: int = EDITS_MIN) -> list[RefEdit]:
    return [edit(f"refs/heads/n{number}", None, repository.commits[0]) for number in range(count)]


@pytest.fixture(params=["sha1", "sha256"])
def repository(tmp_path: Path, request: pytest.FixtureRequest) -> Repository:
    return Repository(tmp_path / "r", request.param)


def test_loose_and_packed_ones_move_at_once_and_tags_keep_what_they_lead_to(repository: Repository) -> None:
    first, second, *_ = repository.commits
    assert repository.by_git(*made(repository), edit("refs/tags/v1", None, repository.tag))
    git("pack-refs", "--all", path=repository.path)
    assert repository.by_git(edit("refs/heads/n1", first, second))
    edits = [
        edit("refs/heads/n0", first, second),
        edit("refs/heads/n1", second, first),
        edit("refs/heads/new", None, second),
    ]
    tags = [edit("refs/tags/light", None, first), edit("refs/tags/v2", None, repository.tag_of_tag)]
    assert together(repository, *edits, *tags)
    assert repository.files() == set()
    assert repository.refs() == {
        "refs/heads/n0": second, "refs/heads/n1": first, "refs/heads/n2": first, "refs/heads/n3": first,
        "refs/heads/new": second, "refs/tags/light": first, "refs/tags/v1": repository.tag,
        "refs/tags/v2": repository.tag_of_tag,
    }  # fmt: skip
    assert git("rev-parse", "v1^{commit}", path=repository.path).decode().strip() == repository.commits[-1]
    before = (repository.path / "packed-refs").read_bytes()
    git("pack-refs", "--all", path=repository.path)
    assert (repository.path / "packed-refs").read_bytes() == before, "git writes the same"


def test_without_objects_references_go_and_are_led_to_commits(repository: Repository) -> None:
    first, second, unnamed, *_ = repository.commits
    assert together(repository, *made(repository), edit("refs/tags/v1", None, repository.tag))
    assert repository.by_git(edit("refs/heads/n1", first, second))
    edits = [
        edit("refs/heads/n0", first, None),
        edit("refs/heads/n1", second, None),
        edit("refs/tags/v1", repository.tag, None),
        edit("refs/tags/light", None, second),
        edit("refs/heads/n2", first, unnamed),
    ]
    assert not together(repository, *edits, edit("refs/heads/nowhere", None, "1" * len(first)), has_pack=False)
    assert not together(repository, *edits, edit("refs/tags/v2", None, repository.tag), has_pack=False), (
        "a tag names it"
    )
    assert together(repository, *edits, has_pack=False)
    assert repository.refs() == {"refs/heads/n2": unnamed, "refs/heads/n3": first, "refs/tags/light": second}
    before = (repository.path / "packed-refs").read_bytes()
    git("pack-refs", "--all", path=repository.path)
    assert (repository.path / "packed-refs").read_bytes() == before, "git writes the same"


def test_what_is_not_plain_is_left_to_others(repository: Repository) -> None:
    first, second, *_ = repository.commits
    assert not together(repository, *made(repository, EDITS_MIN - 1)), "few"
    assert not together(repository, *made(repository), edit("refs/heads/v1", None, repository.tag)), "a branch of a tag"
    assert not together(repository, *made(repository), edit("refs/heads/gone", first, None)), "a deletion of nothing"
    assert repository.by_git(edit("refs/heads/n3", None, second))
    assert not together(repository, *made(repository)), "there already"
    packed = repository.path / "packed-refs"
    for content in (b"# pack-refs with: peeled \n", HEADER + b"damaged\n", HEADER + b"x" * EDITS_MIN * BYTES_PER_EDIT):
        packed.write_bytes(content)
        assert not together(repository, *made(repository)[:3], edit("refs/heads/m", None, first)), content[:40]
        assert packed.read_bytes() == content
    packed.unlink()
    for lock in ("packed-refs.lock", "refs/heads/n3.lock"):
        (repository.path / lock).write_bytes(b"somebody's")
        assert not together(repository, *made(repository)[:3], edit("refs/heads/n3", second, first)), lock
        assert (repository.path / lock).read_bytes() == b"somebody's"
        (repository.path / lock).unlink()
    assert repository.refs() == {"refs/heads/n3": second}


@pytest.mark.parametrize("kind", ["write", "sync", "rename"])
def test_a_full_disk_leaves_no_lock_and_nothing_moved(repository: Repository, kind: str) -> None:
    with failing(kind, "packed-refs.lock"), pytest.raises(OSError, match="no space"):
        together(repository, *made(repository))
    assert repository.refs() == {}
    assert not (repository.path / "packed-refs.lock").exists()


@pytest.mark.parametrize("seed", range(4))
def test_any_edits_leave_what_git_would_leave(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    mine = Repository(tmp_path / "mine")
    twin = copy(mine)
    twin.path = Path(shutil.copytree(mine.path, tmp_path / "twin"))
    moved = 0
    for _ in range(30):
        now = twin.refs()
        edits = []
        for short in chance.sample(NAMES, chance.randint(EDITS_MIN, 6)):
            name = f"refs/{chance.choice(('heads', 'heads', 'tags'))}/{short}"
            old = now.get(name) if chance.random() < 0.97 else chance.choice(mine.commits)
            tags = [mine.tag, mine.tag_of_tag] if name.startswith("refs/tags/") else []
            edits.append(edit(name, old, chance.choice([*mine.commits, *tags, *[None] * bool(old)])))
        is_moved = together(mine, *edits)
        moved += is_moved
        assert twin.by_git(*edits) or not is_moved, edits
        if not is_moved:
            mine.by_git(*edits)
        assert mine.refs() == twin.refs()
        if chance.random() < 0.3 and now:
            gone = chance.choice(sorted(mine.refs()))
            for one in (mine, twin):
                one.by_git(edit(gone, one.refs()[gone], None))
    assert moved > 3, moved
