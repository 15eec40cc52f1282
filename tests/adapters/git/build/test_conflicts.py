"""What `git merge` takes for a conflict is one, and a favoured side settles what it settles there, with the same result."""

import asyncio
import random
import subprocess
from contextlib import asynccontextmanager

import pytest

from meshnode.config import OperationSettings
from meshnode.ports import Favour
from tests.adapters.git.build.merge_histories import EXECUTABLE, FILE, LINK, Commits, Pair, make_texts
from tests.adapters.git.build.test_previews import KEY, LINES, Site
from tests.adapters.git.sample import git


class Sides(Site):
    """A replica with pairs of commits, and a clone of it for stock git."""

    def __init__(self, data, commits):
        self._commits = commits
        super().__init__(data, "sha1", OperationSettings())
        self._clone = data / "clone"
        git("clone", "--quiet", "--shared", "--no-checkout", str(self.path), str(self._clone), path=data)

    def _build(self):
        return self._commits.write(self.path)

    async def check(self, pair, favour):
        """Hold a merge and its preview against `git merge`; the conflicts."""
        ours, theirs = self.oids[pair.ours], self.oids[pair.theirs]
        async with self.workshops.open(KEY, "sha1") as workshop:
            merged = await workshop.merges.merge(ours, theirs, favour, is_unrelated_allowed=True)
        preview = await self.preview(pair.ours, pair.theirs, favour, is_unrelated_allowed=True)
        assert preview.merged == merged
        git("checkout", "--quiet", "--force", "--detach", ours, path=self._clone)
        options = [] if favour is Favour.NONE else [f"-X{favour.value}"]
        who = ["-c", "user.name=A", "-c", "user.email=a@b"]
        command = ["git", *who, "merge", "--no-commit", "--no-ff", "--allow-unrelated-histories", *options, theirs]
        done = await asyncio.to_thread(subprocess.run, command, cwd=self._clone, capture_output=True, check=False)
        assert done.returncode == bool(merged.conflicts), done
        if not merged.conflicts:
            assert merged.tree == git("write-tree", path=self._clone).decode().strip()
        return [(conflict.path, len(conflict.stages)) for conflict in merged.conflicts]


@asynccontextmanager
async def merging(data, base, ours, theirs):
    """Two sides of a base; without one they are unrelated."""
    commits = Commits(random.Random(1), "sha1")
    parents = [] if base is None else [commits.add(base, [], 10)]
    pair = Pair(commits.add(ours, parents, 20), commits.add(theirs, parents, 20), is_apart=False)
    sides = Sides(data, commits)
    try:
        yield lambda favour: sides.check(pair, favour)
    finally:
        await sides.close()


def texts(*contents, mode=FILE):
    return [None if content is None else {"f": (mode, content)} for content in contents]


def files(*paths):
    return {path: (FILE, path.rpartition("/")[2] * 99 + "\n") for path in paths}


async def test_texts_with_repeated_lines_are_settled_as_git_settles_them(tmp_path):
    commits = Commits(random.Random(1), "sha1")
    pairs = list(make_texts(commits, 30))
    sides = Sides(tmp_path, commits)
    try:
        for number, pair in enumerate(pairs):
            assert await sides.check(pair, Favour.OURS if number % 2 else Favour.THEIRS) == []
    finally:
        await sides.close()


SETTLED = {
    "binary": texts("\0base", "\0ours", "\0theirs"),
    "binary on one side": texts("base\n", "ours\n", "\0theirs"),
    "links": texts("base", "ours", "theirs", mode=LINK),
    "unrelated": texts(None, "same\nours\n", "same\ntheirs\n"),
    "no line end": texts("same\nbase", "same\nours", "same\ntheirs\n"),
    "no line end, after carriage returns": texts("same\r\nbase", "same\r\nours\r\n", "same\r\ntheirs"),
    "lines like markers": texts(f"a\n{LINES}", f"b\n=======\n{LINES}", f"<<<<<<< c\n{LINES}end\n"),
    "made executable": [*texts("base\n", "ours\n"), *texts("theirs\n", mode=EXECUTABLE)],
    "a name of two lines": [
        {'"a\\nb"': (FILE, f"a\n{LINES}")},
        {'"a\\nb"': (FILE, f"b\n{LINES}")},
        *texts(f"c\n{LINES}"),
    ],
}


@pytest.mark.parametrize("case", SETTLED)
async def test_a_favoured_side_settles_files_of_any_content(tmp_path, case):
    async with merging(tmp_path, *SETTLED[case]) as check:
        assert await check(Favour.OURS) == await check(Favour.THEIRS) == []


LEFT = {
    "added with two modes": ([None, *texts("ours\n"), *texts("theirs\n", mode=EXECUTABLE)], (b"f", 2)),
    "a directory was split": ([files("d/a", "d/b"), files("x/a", "y/b"), files("d/a", "d/b", "d/new")], (b"d", 0)),
    "a file is in the way of a moved one": (
        [files("d/a"), files("e/a"), files("d/a", "d/new") | {"e/new": (FILE, "other\n")}],
        (b"e/new", 0),
    ),
    "two directories became one": (
        [files("d/a", "e/b"), files("x/a", "x/b"), files("d/a", "e/b", "d/new", "e/new")],
        (b"x/new", 0),
    ),
}


@pytest.mark.parametrize("case", LEFT)
async def test_conflicts_of_modes_and_directories_are_told_whoever_is_favoured(tmp_path, case):
    trees, conflict = LEFT[case]
    async with merging(tmp_path / "alone", *trees) as check:
        assert await check(Favour.NONE) == await check(Favour.THEIRS) == [conflict]
    beside = [tree and tree | {"text": (FILE, f"{number}\n")} for number, tree in enumerate(trees)]
    async with merging(tmp_path / "beside a text", *beside) as check:
        assert await check(Favour.OURS) == [conflict]
