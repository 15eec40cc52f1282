"""Previews and merges on a real disk: by workers where that will do, by git where not, and nothing of them stays."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest

from meshnode.base.errors import Corrupt, InvalidRequest, Overloaded
from meshnode.base.ids import ObjectId, PartitionId, RepositoryId
from meshnode.config import OperationSettings, ReplicationSettings
from meshnode.core.round import ReplicaKey
from meshnode.git.build.merge_processes import MergeProcesses
from meshnode.git.build.merges import GitMerges
from meshnode.git.build.patches import GitPatches
from meshnode.git.build.previews import GitMergePreviews
from meshnode.git.build.workshop import GitWorkshop, GitWorkshops
from meshnode.git.process.command import GitCommands
from meshnode.git.process.object_pool import ObjectPool
from meshnode.git.process.queries import Queries
from meshnode.git.read.ancestry import GitAncestry
from meshnode.git.replica.replica_files import ReplicaFiles
from meshnode.git.worker.pool import WorkerPool
from meshnode.ports import Favour, MergePreview, MergeRelation, NewCommit, Person
from tests.adapters.git.build.merge_histories import FILE, Commits, Tree
from tests.adapters.git.sample import git
from tests.adapters.git.worker.in_process import InProcess

KEY = ReplicaKey(PartitionId(1), RepositoryId("0" * 32))
LINES = "".join(f"line {number}\n" for number in range(20))
BASE: Tree = {"text": (FILE, LINES), "a/x": (FILE, "x\n"), "b/y": (FILE, "y\n")}


class Site:
    """A replica with branches to be merged, and what merges them."""

    def __init__(self, data: Path, object_format: str, settings: OperationSettings) -> None:
        self.object_format = object_format
        self.replicas = ReplicaFiles(data, GitCommands(), ReplicationSettings(), lambda _: None)
        self.path = self.replicas.layout.repository(KEY)
        self.incoming = self.replicas.layout.workshop(KEY, 0).parent
        self.incoming.mkdir(parents=True)
        self.oids = self._build()
        self.pool = ObjectPool(self.replicas.commands, self.replicas.layout)
        workers, layout = InProcess(), self.replicas.layout
        if object_format != "sha1":
            workers = WorkerPool()
        self.workshops = GitWorkshops(
            self.replicas, self.pool, settings, partial(GitMerges, workers=workers), GitPatches
        )
        ancestry = GitAncestry(Queries(self.replicas.commands, layout), workers)
        self.processes = MergeProcesses(self.replicas, settings)
        self.previews = GitMergePreviews(layout, workers, ancestry, self.processes, self.workshops)

    async def close(self) -> None:
        """End everything; nothing may be left."""
        await self.processes.close()
        await self.workshops.close()
        await self.pool.close()
        assert list(self.incoming.iterdir()) == []

    def _build(self) -> dict[str, ObjectId]:
        commits = Commits(random.Random(1), self.object_format)
        top: Tree = {**BASE, "text": (FILE, LINES.replace("line 1\n", "TOP\n"))}
        end: Tree = {**BASE, "text": (FILE, LINES.replace("line 18\n", "END\n"))}
        other: Tree = {**BASE, "text": (FILE, LINES.replace("line 1\n", "OTHER\n"))}
        marks = {"base": commits.add(BASE, [], 10)}
        sides: dict[str, Tree] = {
            "new": {**BASE, "a/new": (FILE, "new\n")},
            "newer": {**BASE, "a/newer": (FILE, "newer\n")},
            "top": top,
            "end": end,
            "outer": {**BASE, "text": (FILE, LINES.replace("line 1\n", "TOP\n").replace("line 18\n", "END\n"))},
            "middle": {**BASE, "text": (FILE, LINES.replace("line 9\n", "MIDDLE\n"))},
            "other": other,
            "long": {**BASE, "a/x": (FILE, LINES)},
        }
        for name, tree in sides.items():
            marks[name] = commits.add(tree, [marks["base"]], 20)
        edited = LINES.replace("line 3\n", "EDITED\n")
        moved: Tree = {**BASE, "b/moved": (FILE, LINES), "b/copy": (FILE, LINES)}  # which one it is only git can tell
        marks["edited"] = commits.add({**BASE, "a/x": (FILE, edited)}, [marks["long"]], 30)
        marks["moved"] = commits.add({path: moved[path] for path in moved if path != "a/x"}, [marks["long"]], 30)
        both: Tree = {**top, "a/new": (FILE, "new\n")}
        marks["left"] = commits.add({**both, "left": (FILE, "l\n")}, [marks["top"], marks["new"]], 30)
        marks["right"] = commits.add({**both, "right": (FILE, "r\n")}, [marks["new"], marks["top"]], 30)
        marks["unrelated"] = commits.add({"z": (FILE, "z\n")}, [], 30)
        oids = commits.write(self.path)
        return {name: oids[mark] for name, mark in marks.items()}

    async def preview(self, ours: str, theirs: str, favour: Favour = Favour.NONE, **more: bool) -> MergePreview:
        """Preview a merge of two branches."""
        options = {"is_unrelated_allowed": False, **more}
        return await self.previews.preview(
            KEY, self.object_format, self.oids[ours], self.oids[theirs], favour, **options
        )

    def told(self, ours: str, theirs: str) -> str:
        """The tree that git makes of it."""
        options = ["--write-tree", "--allow-unrelated-histories"]
        return git("merge-tree", *options, self.oids[ours], self.oids[theirs], path=self.path).decode().split()[0]

    def files(self) -> list[Path]:
        """Everything in the replica."""
        return sorted(self.path.rglob("*"))

    def tree(self, name: str) -> ObjectId:
        """The tree of a branch."""
        return ObjectId(git("rev-parse", f"{self.oids[name]}^{{tree}}", path=self.path).decode().strip())


@pytest.fixture(params=["sha1", "sha256"])
async def site(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Site]:
    made = Site(tmp_path, request.param, OperationSettings(workshops_max=2))
    yield made
    await made.close()


@pytest.fixture
async def full_site(tmp_path: Path) -> AsyncIterator[Site]:
    """One whose node has no place for a workshop."""
    made = Site(tmp_path, "sha1", OperationSettings(workshops_max=0))
    yield made
    await made.close()


async def loose(workshop: GitWorkshop) -> set[str]:
    """The kinds of what lies in a workshop, and how many of each."""
    oids = ["".join(path.parts[-2:]) for path in (await workshop.directory() / "objects").glob("??/*")]
    kinds = [git("cat-file", "-t", oid, path=workshop.place).decode().strip() for oid in oids]
    return {f"{kinds.count(kind)} {kind}" for kind in kinds}


async def test_what_workers_tell_takes_no_place(full_site: Site) -> None:
    site = full_site
    before = site.files()
    for ours, theirs, relation, tree in (
        ("new", "newer", MergeRelation.DIVERGED, None),
        ("base", "new", MergeRelation.AHEAD, site.tree("new")),
        ("new", "base", MergeRelation.CONTAINED, site.tree("new")),
        ("new", "new", MergeRelation.CONTAINED, site.tree("new")),
    ):
        found = await site.preview(ours, theirs)
        assert found.relation is relation
        assert found.merged is not None
        assert not found.merged.conflicts
        if tree is not None:
            assert found.merged.tree == tree
    assert site.files() == before
    with pytest.raises(Overloaded, match="too many operations"):
        await site.preview("edited", "moved")


@pytest.mark.parametrize(
    ("ours", "theirs", "relation"),
    [
        ("new", "newer", MergeRelation.DIVERGED),
        ("top", "end", MergeRelation.DIVERGED),
        ("outer", "middle", MergeRelation.DIVERGED),
        ("edited", "moved", MergeRelation.DIVERGED),
        ("left", "right", MergeRelation.DIVERGED),
        ("new", "left", MergeRelation.AHEAD),
    ],
)
async def test_preview_finds_the_tree_that_git_makes(
    site: Site, ours: str, theirs: str, relation: MergeRelation
) -> None:
    before = site.files()
    found = await site.preview(ours, theirs)
    assert site.files() == before
    assert found.relation is relation
    assert found.merged is not None
    assert not found.merged.conflicts
    assert found.merged.tree == site.told(ours, theirs)


async def test_previews_after_one_that_needed_git_say_the_same(site: Site) -> None:
    pairs = [("new", "newer"), ("top", "end"), ("base", "new"), ("new", "base"), ("new", "new"), ("new", "unrelated")]
    first = [await site.preview(*pair) for pair in pairs]
    await site.preview("edited", "moved")
    assert [await site.preview(*pair) for pair in pairs] == first


async def test_preview_tells_which_texts_were_merged_as_git_does(full_site: Site) -> None:
    found = await full_site.preview("top", "end")
    assert found.merged is not None
    assert [(note.kind, note.paths, note.text) for note in found.merged.notes] == [
        ("Auto-merging", (b"text",), "Auto-merging text")
    ]
    assert found.merged.tree == full_site.told("top", "end")


async def test_conflict_is_told_and_a_favoured_side_settles_it(site: Site) -> None:
    before = site.files()
    found = await site.preview("top", "other")
    assert found.merged is not None
    assert [conflict.path for conflict in found.merged.conflicts] == [b"text"]
    assert "CONFLICT (contents)" in {note.kind for note in found.merged.notes}
    favoured = await site.preview("top", "other", Favour.OURS)
    assert favoured.merged is not None
    assert not favoured.merged.conflicts
    assert favoured.merged.tree == site.tree("top")
    assert site.files() == before


async def test_unrelated_histories_are_merged_only_where_allowed(site: Site) -> None:
    assert (await site.preview("new", "unrelated")).merged is None
    found = await site.preview("new", "unrelated", is_unrelated_allowed=True)
    assert found.relation is MergeRelation.UNRELATED
    assert found.merged is not None
    assert found.merged.tree == site.told("new", "unrelated")


async def test_damage_is_told_as_damage(site: Site) -> None:
    blob = git("rev-parse", f"{site.oids['middle']}:text", path=site.path).decode().strip()
    for pack in (site.path / "objects/pack").glob("*.pack"):
        pack.rename(site.path / "taken")
        git("unpack-objects", "-q", path=site.path, stdin=(site.path / "taken").read_bytes())
    for index in (site.path / "objects/pack").iterdir():
        index.unlink()
    (site.path / "objects" / blob[:2] / blob[2:]).unlink()
    assert (await site.preview("new", "middle")).merged is not None
    for ours in ("outer", "top"):
        with pytest.raises(Corrupt):
            await site.preview(ours, "middle")


async def test_merge_in_a_workshop_leaves_its_trees_there_and_no_commits(site: Site) -> None:
    async with site.workshops.open(KEY, site.object_format) as workshop:
        assert await workshop.merges.relate(site.oids["new"], site.oids["newer"]) is MergeRelation.DIVERGED
        merged = await workshop.merges.merge(site.oids["new"], site.oids["newer"], Favour.NONE)
        assert await loose(workshop) == {"2 tree"}
        assert git("ls-tree", "-r", "--name-only", merged.tree, path=await workshop.directory()).split() == [
            b"a/new",
            b"a/newer",
            b"a/x",
            b"b/y",
            b"text",
        ]
        with pytest.raises(InvalidRequest, match="no history"):
            await workshop.merges.merge(site.oids["new"], site.oids["unrelated"], Favour.NONE)


async def test_steps_go_on_from_trees_of_the_workshop_whoever_wrote_them(site: Site) -> None:
    base, new, newer = (site.tree(name) for name in ("base", "new", "newer"))
    top, end, middle = (site.tree(name) for name in ("top", "end", "middle"))
    long, edited, moved = (site.tree(name) for name in ("long", "edited", "moved"))
    is_by_worker = site.object_format == "sha1"
    async with site.workshops.open(KEY, site.object_format) as workshop:
        first = (await workshop.merges.merge_trees(base, new, newer)).tree
        second = (await workshop.merges.merge_trees(base, first, top)).tree
        assert (await loose(workshop) == {"3 tree"}) is is_by_worker
        text = await workshop.merges.merge_trees(base, second, end)
        assert (await loose(workshop) == {"1 blob", "4 tree"}) is is_by_worker
        assert [note.kind for note in text.notes] == ["Auto-merging"]
        third = await workshop.merges.merge_trees(base, text.tree, middle)
        assert not third.conflicts
        assert any("commit" in kind for kind in await loose(workshop)) is not is_by_worker
        by_git = await workshop.merges.merge_trees(long, edited, moved)
        assert any("commit" in kind for kind in await loose(workshop))
        assert not by_git.conflicts
        assert by_git.tree == (await workshop.merges.merge_trees(long, moved, edited)).tree
        back = (await workshop.merges.merge_trees(newer, third.tree, base)).tree
        names = git("ls-tree", "-r", "--name-only", back, path=await workshop.directory()).split()
        assert names == [b"a/new", b"a/x", b"b/y", b"text"]


async def test_questions_about_commits_make_no_directory_until_something_is_written(site: Site) -> None:
    new, newer, unrelated = (site.oids[name] for name in ("new", "newer", "unrelated"))
    async with site.workshops.open(KEY, site.object_format) as workshop:
        assert await workshop.merges.list_picks(new, newer, 10) == [newer]
        assert await workshop.merges.relate(new, unrelated) is MergeRelation.UNRELATED
        assert list(site.incoming.iterdir()) == []
        who = Person(name="Ada", email="", seconds=0)
        made = await workshop.write_commit(
            NewCommit(tree=site.tree("base"), parents=[newer], author=who, committer=who, message=b"back")
        )
        assert workshop.built(made).keys() == {made}
        assert await workshop.merges.list_picks(new, made, 10) == [newer, made]
