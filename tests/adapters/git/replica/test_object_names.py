"""Git is told the path of each object that it is to combine, whatever lies in other packs; where that fails, it finds its own way."""

from __future__ import annotations

import logging
import os
from pathlib import Path

import pytest

from meshnode.git.process.command import GitCommands
from meshnode.git.replica import object_names, upkeep
from meshnode.git.replica.object_names import name_objects
from tests.adapters.git.processes import children
from tests.adapters.git.replica.test_upkeep import many_packs, objects
from tests.chaos.packs import make_billion_paths, make_commit, make_file, make_pack, make_tree
from tests.contract.replica_fixtures import KEY, GitTestDisk, git, git_disk, source

__all__ = ["git_disk", "source"]

OLD_FILE = make_file(b"old")
OLD_TREE = make_tree({"old": OLD_FILE})
OLD_ROOT = make_tree({"same": OLD_TREE})
FIRST = make_commit(None, "first", OLD_ROOT)
WIDE = make_billion_paths(b"again")
OLD = [FIRST, OLD_ROOT, OLD_TREE, OLD_FILE]


async def named(path: Path, brought: list) -> dict[str, bytes]:
    """The paths of what one pack brings to a repository that has `OLD`."""
    git("init", "-q", "--bare", git_dir=path)
    git("index-pack", "--stdin", git_dir=path, stdin=make_pack(OLD))
    name = git("index-pack", "--stdin", git_dir=path, stdin=make_pack(brought)).split()[1].decode()
    (path / "alone/pack").mkdir(parents=True)
    for suffix in ("pack", "idx"):
        os.link(path / f"objects/pack/pack-{name}.{suffix}", path / f"alone/pack/pack-{name}.{suffix}")
    listed = await name_objects(GitCommands(), path, path / "alone", 0)
    return {line[:40].decode(): line[41:] for line in listed.split(b"\n")[:-1]}


@pytest.mark.parametrize("piece_bytes", [300, 64 << 10])
async def test_what_commits_and_merges_bring_has_its_path_and_nothing_else_is_listed(
    tmp_path: Path, piece_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(object_names, "_PIECE_BYTES", piece_bytes)
    one, odd, both, lost = map(make_file, (b"one", b"odd", b"both", b"lost"))
    inner, merged = make_tree({"a file": one}), make_tree({"a file": both})
    roots = [
        make_tree({"in": inner, "moved": OLD_TREE}),
        make_tree({"same": OLD_TREE, f"{'x' * 50}\n{OLD_FILE.oid[:9]}": odd}),
        make_tree({"in": merged, "same": OLD_TREE}),
    ]
    sides = [make_commit(FIRST.oid, "side", root) for root in roots[:2]]
    merge = make_commit(f"{sides[0].oid}\nparent {sides[1].oid}", "merge", roots[2])
    paths = {one: b"in/a file", both: b"in/a file", inner: b"in", merged: b"in"}
    paths[odd] = f'{"x" * 20}\\n{OLD_FILE.oid[:9]}"'.encode()
    brought = [merge, *sides, *roots, *paths, lost]
    assert await named(tmp_path, brought) == {one.oid: paths.get(one, b"") for one in brought}


async def test_commits_that_move_far_more_than_they_bring_are_not_followed(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(object_names, "_ROOM_BYTES", 0)
    wide = make_tree(dict.fromkeys(map(str, range(1_000)), OLD_FILE))
    assert await named(tmp_path, [make_commit(FIRST.oid, "copies", wide), wide]) == {}


@pytest.mark.parametrize(
    ("brought", "cause"),
    [
        (OLD, ""),
        ([make_commit("1" * 40, "of a parent that is not here", OLD_ROOT), *OLD], "cannot read all objects"),
        ([make_commit(None, "wide", WIDE[-1]), *WIDE], "more memory"),
    ],
    ids=["named", "no parent", "a billion paths"],
)
async def test_packs_are_combined_either_way(
    git_disk: GitTestDisk, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, brought: list, cause: str
) -> None:
    monkeypatch.setattr(object_names, "MEMORY_BYTES_MAX", 32 << 20)
    caplog.set_level(logging.INFO)
    stores, repository = await many_packs(git_disk), git_disk.repository(KEY)
    git("index-pack", "--stdin", git_dir=repository, stdin=make_pack(brought))
    before, run, asked = objects(repository), upkeep.GitUpkeep._run, []
    monkeypatch.setattr(upkeep.GitUpkeep, "_run", lambda *given, **more: asked.extend(given[2]) or run(*given, **more))
    report = await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    assert (report.packs_after, objects(repository), children()) == (1, before, [])
    causes = [record.cause for record in caplog.records if record.message == "objects_not_named"]
    assert [cause in told for told in causes] == [True] * bool(cause), causes
    assert ("--stdin-packs" in asked) == bool(cause)
