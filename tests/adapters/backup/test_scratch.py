"""Restoring to look at a backup takes room, and leaves none taken."""

from __future__ import annotations

import errno
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest

from meshnode.backup import worker
from meshnode.backup.library import Library
from meshnode.backup.order import Order
from meshnode.backup.rebuild import NoRoom, Rebuilder
from meshnode.base.errors import Corrupt, MeshError
from meshnode.git.process.command import Completed, GitCommands
from tests.adapters.backup.fake_cluster import FakeCluster, git


async def test_what_a_killed_worker_left_goes_and_no_room_is_no_damage(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.add("a/one")
    calls = {
        name: getattr(cluster, name) for name in ("id", "list_repositories", "read", "describe", "audit_entries_after")
    }
    monkeypatch.setattr(worker, "_open_source", lambda _: SimpleNamespace(**calls, close=AsyncMock()))
    scratch = tmp_path / "scratch"
    (scratch / "restore-left").mkdir(parents=True)
    order: Any = {"tls": None, "bytes_per_s_max": 0, "keep_ms": 0, "sample": 1, "anew": [], "nodes": [], "key": ""}
    order = Order(target=str(tmp_path / "backups"), issuer="node:n1", scratch=str(scratch), **order)
    answer = await worker.work(order)
    assert (answer.failure, scratch.exists()) == ("", False)

    download = Rebuilder._download
    monkeypatch.setattr(Rebuilder, "_download", lambda self, part, _: download(self, part, Path("/dev/full")))
    answer = await worker.work(order)
    assert "No space left" in answer.failure
    assert answer.damaged == ()


@pytest.mark.parametrize(
    "complaint",
    [
        "fatal: write error: No space left on device",
        "fatal: write error: Disk quota exceeded",
        "fatal: sha1 file 'objects/pack/tmp_idx_a' write error. Out of diskspace",
    ],
)
async def test_a_git_that_has_no_room_tells_of_no_damage(cluster, storage, back_up, tmp_path, complaint):
    async def run(args, **_):
        stderr = f"{complaint}\nerror: index-pack died\n".encode()
        return Completed(returncode=int(args[0] == "bundle"), stdout=b"", stderr=stderr)

    cluster.add("a/one")
    (saved,) = await Library(storage).repositories(await back_up())
    with pytest.raises(MeshError, match="no room") as failed:
        async with Rebuilder(storage, SimpleNamespace(run=run), tmp_path).rebuilt(saved, 1):
            pass
    assert failed.value.fields["cause"] == complaint


async def test_parts_that_do_not_make_what_was_saved_are_damage(cluster, storage, back_up, tmp_path):
    cluster.add("a/one")
    await back_up()
    cluster.commit("a/one")
    (saved,) = await Library(storage).repositories(await back_up())
    first, second = saved.parts
    for part, words in ((second, "git cannot restore"), (replace(first, head="refs/heads/x"), "other references")):
        with pytest.raises(Corrupt, match=words):
            async with Rebuilder(storage, GitCommands(), tmp_path).rebuilt(replace(saved, parts=(part,)), 1):
                pass
    assert not list(tmp_path.glob("restore-*"))


async def test_no_room_for_references_is_no_damage(cluster, storage, back_up, tmp_path):
    cluster.add("a/one")
    (saved,) = await Library(storage).repositories(await back_up())
    full = patch.object(Path, "write_bytes", side_effect=OSError(errno.ENOSPC, "full"))
    with full, pytest.raises(NoRoom):
        async with Rebuilder(storage, GitCommands(), tmp_path).rebuilt(saved, 1):
            pass


async def test_replace_references_are_saved_and_not_obeyed(cluster, storage, back_up, tmp_path):
    repository = cluster.add("a/one")
    tip, tree = git(repository.path, "rev-parse", "main", "main^{tree}").decode().split()
    cluster.commit("a/one", "other")
    git(repository.path, "update-ref", f"refs/replace/{tip}", tree)
    await back_up()
    cluster.commit("a/one", "other")
    (saved,) = await Library(storage).repositories(await back_up())
    async with Rebuilder(storage, GitCommands(), tmp_path).rebuilt(saved, 2) as rebuilt:
        assert rebuilt.references[f"refs/replace/{tip}"] == tree
