"""Repositories that move into a cluster, with everything real but the number of nodes."""

from __future__ import annotations

import asyncio
import errno
import os
import re
import shutil
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from meshnode.base.errors import InvalidRequest, MeshError, NotServed, ReplicaBehind, RepositoryExists
from meshnode.catalog.memory import MemoryCatalog
from meshnode.config import PushSettings
from meshnode.engine.ground.system import SystemClock
from meshnode.sidecar.foreign.hold import folder_modes, is_held, take_hold
from meshnode.sidecar.migration.gate import WriteGate
from meshnode.sidecar.migration.migrator import SMALL_BYTES_MAX, SMALL_PER_PLACE
from meshnode.sidecar.migration.switch import Switch
from meshnode.sidecar.migration.table import Move, MoveTable, State
from meshnode.sidecar.switchboard import Switchboard
from meshnode.v1 import migration_pb2, operation_pb2, ref_pb2, repository_pb2
from tests.adapters.sidecar.foreign import (
    commit,
    config_of,
    fail_below,
    git,
    make_bare,
    make_catalog,
    running_cluster,
    running_sidecar,
)

WAIT_S = 600
SIDECAR = "sidecar"


async def moved(sidecar, *names, state="moved"):
    """Have repositories moved, and wait until none is under way; what is told of each."""
    request = migration_pb2.StartMigrationRequest(names=names)
    await sidecar.api.migration.start_migration(request)
    return await ended(sidecar, state)


async def ended(sidecar, state="moved"):
    async with asyncio.timeout(WAIT_S):
        while True:
            found = await sidecar.api.migration.get_migration_status(migration_pb2.GetMigrationStatusRequest())
            if not set(found.counts) & {"queued", "copying", "holding", "undoing"}:
                break
            await asyncio.sleep(0.02)
    told = {one.name: one for one in found.repositories}
    if state:
        assert {one.state for one in told.values()} == {state}, found
    return told


async def test_more_references_than_one_write_takes_move_too_and_each_object_travels_once(tmp_path, monkeypatch):
    for module in ("core.round", "wire.bundle"):
        monkeypatch.setattr(f"meshnode.{module}.EDITS_MAX", 3)
    monkeypatch.setattr("meshnode.sidecar.migration.copier.COMMANDS_MAX", 1)
    bare = make_bare(tmp_path / "repos" / "team" / "app.git")
    git("branch", "change", cwd=bare)
    for number in range(5):
        git("update-ref", f"refs/changes/{number}", commit(bare, "change", os.urandom(10_000).hex()), cwd=bare)
    git("branch", "-D", "change", cwd=bare)
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(tmp_path / "repos", tmp_path / "data", cluster=access) as sidecar,
    ):
        await moved(sidecar)
        listed = await sidecar.git("ls-remote", "--refs", sidecar.url("team/app"), cwd=tmp_path)
        assert listed.split() == git("show-ref", cwd=bare).split()
        sent_bytes = sidecar.parts.rate.sent_bytes
    assert sent_bytes < 1.2 * sum(file.stat().st_size for file in bare.glob("objects/??/*"))


async def test_what_is_larger_than_the_cluster_takes_is_sent_once_and_stays_with_the_setting(tmp_path, monkeypatch):
    def small_packs(*arguments):
        return replace(config_of(*arguments), push=PushSettings(pack_bytes_max=100_000))

    monkeypatch.setattr("tests.adapters.sidecar.foreign.config_of", small_packs)
    bare = make_bare(tmp_path / "repos" / "team" / "app.git")
    for _ in range(3):
        commit(bare, "main", os.urandom(30_000).hex())
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(tmp_path / "repos", tmp_path / "data", cluster=access) as sidecar,
    ):
        told = await moved(sidecar, state="stayed")
        assert "push.pack_bytes_max" in told["team/app"].reason
        assert sidecar.parts.rate.sent_bytes < 250_000


async def test_a_branch_that_cannot_move_keeps_its_repository_though_it_comes_late(tmp_path, monkeypatch):
    bare, there = make_bare(tmp_path / "repos" / "team" / "app.git"), Switch.there

    async def after_a_push(*args, **options):
        await asyncio.to_thread(git, "branch", os.fsdecode(b"caf\xe9"), cwd=bare)
        return await there(*args, **options)

    monkeypatch.setattr(Switch, "there", after_a_push)
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(tmp_path / "repos", tmp_path / "data", cluster=access) as sidecar,
    ):
        assert "not UTF-8" in (await moved(sidecar, state="stayed"))["team/app"].reason
    assert not is_held(bare)


async def test_a_repository_moves_while_people_work_and_comes_back_with_what_they_did(tmp_path):
    root = tmp_path / "repos"
    bare = make_bare(root / "team" / "app.git", commits=3, branch="develop")
    git("branch", "master", cwd=bare)
    git("tag", "-a", "-m", "one", "v1", cwd=bare)
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(root, tmp_path / "data", cluster=access) as sidecar,
    ):
        url, clone = sidecar.url("team/app"), tmp_path / "c"
        await sidecar.git("clone", "--quiet", url, "c", cwd=tmp_path)

        pushes = 0

        async def push() -> None:
            nonlocal pushes
            git("commit", "--quiet", "--allow-empty", "-m", f"push {pushes}", cwd=clone)
            await sidecar.git("push", "--quiet", "origin", "develop", cwd=clone)
            pushes += 1

        await push()
        moving = asyncio.create_task(moved(sidecar))
        while not moving.done():
            await push()
        told = (await moving)["team/app"]
        assert not told.late_references
        assert is_held(bare)
        left = git("rev-parse", "develop", cwd=bare)
        await push()
        assert git("rev-parse", "develop", cwd=bare) == left, "the old place does not change any more"
        assert "Unable to create" in git("update-ref", "refs/heads/develop", "develop~1", cwd=bare, check=False)
        assert "Unable to" in git("branch", "-D", "master", cwd=bare, check=False)

        fresh = tmp_path / "fresh"
        await sidecar.git("clone", "--quiet", url, "fresh", cwd=tmp_path)
        assert git("rev-parse", "--abbrev-ref", "HEAD", cwd=fresh) == "develop"
        assert git("log", "-1", "--format=%s", cwd=fresh) == f"push {pushes - 1}"
        assert await sidecar.commit("team/app", "v1") == await sidecar.commit("team/app", "master")
        changed = operation_pb2.CreateBranchRequest(repository="team/app", branch="refs/heads/api", revision="develop")
        await sidecar.api.operation.create_branch(changed)
        old = re.sub(
            r"[+-]\d{4}\n", "+051800\n", git("cat-file", "commit", "HEAD", cwd=clone)
        )  # nodes let this through
        made = git("hash-object", "-t", "commit", "-w", "--literally", "--stdin", cwd=clone, stdin=f"{old}\n")
        await sidecar.git("push", "--quiet", "origin", f"{made}:refs/heads/old", cwd=clone)

        await sidecar.api.migration.undo_migration(migration_pb2.UndoMigrationRequest(names=["team/app"]))
        await ended(sidecar, "undone")
        assert not is_held(bare)
        assert git("log", "-1", "--format=%s", "api", cwd=bare) == f"push {pushes - 1}"
        assert git("symbolic-ref", "HEAD", cwd=bare) == "refs/heads/develop"
        assert git("rev-parse", "old", cwd=bare) == made
        assert git("-c", "fsck.badTimezone=ignore", "fsck", "--strict", cwd=bare) == ""
        await push()
        assert git("log", "-1", "--format=%s", "develop", cwd=bare) == f"push {pushes - 1}"
        assert (await moved(sidecar))["team/app"].state == "moved"
        assert await sidecar.commit("team/app", "develop") == git("rev-parse", "develop", cwd=clone)


async def test_forks_share_objects_there_too_and_every_kind_keeps_its_head(tmp_path):
    root = tmp_path / "repos"
    lender = make_bare(root / "z" / "lender.git", commits=2)
    (root / "a").mkdir()
    git("clone", "--quiet", "--bare", "--shared", str(lender), str(root / "a" / "fork.git"), cwd=tmp_path)
    own = commit(root / "a" / "fork.git", "own", "only in the fork")
    make_bare(root / "a" / "empty.git", commits=0, branch="trunk")
    make_bare(root / "a" / "sha256.git", args=("--object-format=sha256",))
    unborn = make_bare(root / "a" / "unborn.git")
    git("symbolic-ref", "HEAD", "refs/heads/later", cwd=unborn)
    shallow = root / "a" / "shallow.git"
    git("clone", "--quiet", "--bare", "--depth=1", f"file://{lender}", str(shallow), cwd=tmp_path)
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(root, tmp_path / "data", cluster=access) as sidecar,
    ):
        told = await moved(sidecar, state="")
        assert told.pop("a/shallow").state == "stayed"
        assert {one.state for one in told.values()} == {"moved"}, told
        api = sidecar.parts.cluster.api
        shown = await api.repository.get(repository_pb2.GetRequest(name="a/fork"))
        assert shown.repository.fork_parent_id
        assert await sidecar.commit("a/fork", "own") == own
        for name, branch in (("a/empty", "trunk"), ("a/unborn", "later"), ("a/sha256", "main")):
            head = await api.ref.get_default_branch(ref_pb2.GetDefaultBranchRequest(repository=name))
            assert head.name == f"refs/heads/{branch}"
        told = await moved(sidecar, "a/shallow", state="")
        assert "git fetch --unshallow" in told["a/shallow"].reason


async def test_a_repository_without_branches_moves_and_comes_back_with_its_head(tmp_path):
    bare = make_bare(tmp_path / "repos" / "team" / "rights.git")
    git("update-ref", "refs/meta/config", "main", cwd=bare)
    git("symbolic-ref", "HEAD", "refs/meta/config", cwd=bare)  # as Gerrit has it where only rights are kept
    git("update-ref", "-d", "refs/heads/main", cwd=bare)
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(tmp_path / "repos", tmp_path / "data", cluster=access) as sidecar,
    ):
        await moved(sidecar)
        await sidecar.api.migration.undo_migration(migration_pb2.UndoMigrationRequest(names=["team/rights"]))
        await ended(sidecar, "undone")
    assert git("symbolic-ref", "HEAD", cwd=bare) == "refs/meta/config"


async def test_what_another_program_adds_in_the_old_place_is_found_and_a_taken_name_is_told(tmp_path):
    root = tmp_path / "repos"
    bare = make_bare(root / "team" / "app.git")
    make_bare(root / "team" / "taken.git")
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(root, tmp_path / "data", cluster=access) as sidecar,
    ):
        api = sidecar.parts.cluster.api
        await api.repository.create(repository_pb2.CreateRequest(name="team/taken"))
        with pytest.raises(RepositoryExists):
            await sidecar.api.repository.create(repository_pb2.CreateRequest(name="team/taken"))
        await sidecar.api.repository.create(repository_pb2.CreateRequest(name="team/new"))
        assert list((await sidecar.api.repository.list(repository_pb2.ListRequest())).names) == [
            "team/app",
            "team/new",
            "team/taken",
        ]
        told = await moved(sidecar, state="")
        assert (told["team/taken"].state, told["team/app"].state) == ("stayed", "moved")
        assert "another repository of that name" in told["team/taken"].reason
        (bare / "refs" / "heads").chmod(0o755)  # as root may
        git("update-ref", "refs/heads/late", "main", cwd=bare)
        assert list((await ended(sidecar, ""))["team/app"].late_references) == ["refs/heads/late"]


async def test_a_copy_that_was_deleted_is_made_again_and_never_over_somebody_elses(tmp_path):
    make_bare(tmp_path / "repos" / "team" / "app.git")
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(tmp_path / "repos", tmp_path / "data", cluster=access) as sidecar,
    ):
        api = sidecar.parts.cluster.api.repository
        await moved(sidecar)
        await sidecar.api.migration.undo_migration(migration_pb2.UndoMigrationRequest(names=["team/app"]))
        await ended(sidecar, "undone")
        await api.delete(repository_pb2.DeleteRequest(name="team/app"))
        other = (await api.create(repository_pb2.CreateRequest(name="team/app"))).repository
        told = await moved(sidecar, state="")
        assert "another repository of that name" in told["team/app"].reason
        shown = (await api.get(repository_pb2.GetRequest(name="team/app"))).repository
        assert (shown.id, shown.generation) == (other.id, other.generation)
        await api.delete(repository_pb2.DeleteRequest(name="team/app"))
        await moved(sidecar)


async def test_a_copy_that_was_deleted_before_its_id_was_written_down_is_not_switched_to(tmp_path):
    bare = make_bare(tmp_path / "repos" / "team" / "app.git")
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(tmp_path / "repos", tmp_path / "data", cluster=access) as sidecar,
    ):
        await moved(sidecar, "team/app")
        await sidecar.api.migration.undo_migration(migration_pb2.UndoMigrationRequest(names=["team/app"]))
        await ended(sidecar, "undone")
        table = sidecar.parts.table
        await table.put(replace(table.moves["team/app"], repository_id=""))
        await sidecar.parts.cluster.api.repository.delete(repository_pb2.DeleteRequest(name="team/app"))

        await moved(sidecar, "team/app", state="stayed")
        assert not is_held(bare)
        await moved(sidecar, "team/app")
        assert await sidecar.commit("team/app", "main") == git("rev-parse", "main", cwd=bare)


async def test_a_sidecar_that_was_killed_goes_on_and_a_pause_outlives_it(tmp_path):
    root = tmp_path / "repos"
    repositories = [make_bare(root / "team" / f"r{number}.git") for number in range(4)]
    catalog = await make_catalog(SIDECAR)
    async with running_cluster(tmp_path / "n1") as access:
        async with running_sidecar(root, tmp_path / "data", cluster=access, catalog=catalog) as sidecar:
            await sidecar.api.migration.pause_migration(migration_pb2.PauseMigrationRequest(paused=True))
            assert sidecar.parts.table.control.is_paused
            await sidecar.api.migration.start_migration(migration_pb2.StartMigrationRequest(at_once=1))
        async with running_sidecar(root, tmp_path / "data", cluster=access, catalog=catalog) as sidecar:
            await ended(sidecar)
        async with running_sidecar(root, tmp_path / "data", cluster=access, catalog=catalog) as sidecar:
            assert all(is_held(path) for path in repositories)
            assert await sidecar.commit("team/r0", "main") == git("rev-parse", "main", cwd=repositories[0])
        with pytest.raises(InvalidRequest, match="--cluster"):
            async with running_sidecar(root, tmp_path / "data", catalog=catalog):
                pass
    await catalog.close()


@pytest.mark.parametrize("state", [State.COPYING, State.HOLDING])
async def test_a_switch_that_was_interrupted_is_given_back_and_done_again(tmp_path, state):
    bare = make_bare(tmp_path / "repos" / "team" / "app.git")
    catalog = await make_catalog(SIDECAR)
    modes = folder_modes(bare)
    take_hold(bare, "sha1")
    left = Move(name="team/app", state=state, order=1, request_key="key", modes=modes)
    await MoveTable(catalog, SystemClock()).put(left)
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(tmp_path / "repos", tmp_path / "data", cluster=access, catalog=catalog) as sidecar,
    ):
        await ended(sidecar)
        assert is_held(bare)
        assert await sidecar.commit("team/app", "main") == git("rev-parse", "main", cwd=bare)
        undoing = replace(sidecar.parts.table.moves["team/app"], state=State.UNDOING)
        await sidecar.parts.table.put(undoing)
    async with running_cluster(tmp_path / "n2") as access:  # another one, which has nothing
        async with running_sidecar(tmp_path / "repos", tmp_path / "data", cluster=access, catalog=catalog) as sidecar:
            told = await ended(sidecar, "")
            assert (told["team/app"].state, bool(told["team/app"].reason)) == ("moved", True)
            assert is_held(bare)
    await catalog.close()


@pytest.mark.parametrize("number", [errno.ESTALE, errno.EACCES])
async def test_an_old_place_that_fails_sends_no_push_astray_and_hinders_nothing_that_has_moved(
    tmp_path, monkeypatch, number
):
    root, catalog, work = tmp_path / "repos", await make_catalog(SIDECAR), make_bare(tmp_path / "work.git")
    stays, _ = make_bare(root / "team" / "stays.git"), make_bare(root / "team" / "moves.git")
    async with running_cluster(tmp_path / "n1") as access:
        async with running_sidecar(root, tmp_path / "data", cluster=access, catalog=catalog) as sidecar:
            await moved(sidecar, "team/moves")
            await sidecar.parts.table.put(Move(name="team/stays", state=State.STAYED, order=2, request_key="key"))
        fail_below(monkeypatch, root, number)
        async with running_sidecar(root, tmp_path / "data", cluster=access, catalog=catalog) as sidecar:
            said = await sidecar.git("push", sidecar.url("team/stays"), "main:new", cwd=work, check=False)
            with pytest.raises(MeshError, match="the old storage cannot be read"):
                await sidecar.api.repository.create(repository_pb2.CreateRequest(name="team/stays"))
            asked = repository_pb2.ExistsRequest(name="team/stays")
            assert not (await sidecar.parts.cluster.api.repository.exists(asked)).exists
            assert os.strerror(number) in said
            await sidecar.git("push", sidecar.url("team/moves"), "main:new", cwd=work)
            assert await sidecar.commit("team/moves", "new") == git("rev-parse", "main", cwd=work)
            assert (await ended(sidecar, ""))["team/moves"].state == "moved"
            monkeypatch.undo()
            await sidecar.git("push", sidecar.url("team/stays"), "main:new", cwd=work)
            assert git("rev-parse", "new", cwd=stays) == git("rev-parse", "main", cwd=work)
    await catalog.close()


async def test_all_repositories_are_not_those_that_a_failing_storage_still_shows(tmp_path, monkeypatch):
    root = tmp_path / "repos"
    stale, _ = make_bare(root / "team" / "stale.git"), make_bare(root / "team" / "well.git")
    (root / "lost+found").mkdir()
    fail_below(monkeypatch, root / "lost+found", errno.EACCES)
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(root, tmp_path / "data", cluster=access) as sidecar,
    ):
        with monkeypatch.context() as meanwhile:
            fail_below(meanwhile, stale, errno.ESTALE)
            with pytest.raises(MeshError, match="the old storage cannot be read"):
                await moved(sidecar)
            with pytest.raises(MeshError, match="the old storage cannot be read"):
                await sidecar.api.repository.list(repository_pb2.ListRequest())
        assert set(await moved(sidecar)) == {"team/stale", "team/well"}


async def test_while_the_cluster_is_away_people_go_on_in_the_old_place(tmp_path):
    bare = make_bare(tmp_path / "repos" / "team" / "app.git")
    async with running_cluster(tmp_path / "n1") as access:
        pass
    async with running_sidecar(tmp_path / "repos", tmp_path / "data", cluster=access) as sidecar:
        await sidecar.api.migration.start_migration(migration_pb2.StartMigrationRequest(names=["team/app"]))
        async with asyncio.timeout(WAIT_S):
            while not sidecar.parts.table.moves["team/app"].reason:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        await sidecar.git("clone", "--quiet", sidecar.url("team/app"), "c", cwd=tmp_path)
        git("commit", "--quiet", "--allow-empty", "-m", "goes on", cwd=tmp_path / "c")
        await sidecar.git("push", "--quiet", "origin", "main", cwd=tmp_path / "c")
        assert not is_held(bare)
        assert await sidecar.commit("team/app", "main") == git("rev-parse", "main", cwd=bare)


@pytest.mark.parametrize(
    ("at_once", "size", "begun"), [(1, 0, 1), (2, 0, SMALL_PER_PLACE + 1), (2, SMALL_BYTES_MAX, 2)]
)
async def test_many_small_repositories_count_as_one_of_those_that_move_at_once(tmp_path, at_once, size, begun):
    first = make_bare(tmp_path / "repos" / "team" / "first.git")
    (first / "description").write_bytes(bytes(size))
    for number in range(SMALL_PER_PLACE + 3):
        shutil.copytree(first, first.with_name(f"r{number}.git"))
    async with running_cluster(tmp_path / "n1") as access:
        pass  # so none gets to its end
    async with running_sidecar(tmp_path / "repos", tmp_path / "data", cluster=access) as sidecar:
        await sidecar.api.migration.start_migration(migration_pb2.StartMigrationRequest(at_once=at_once))
        moves = sidecar.parts.table.moves.values()
        async with asyncio.timeout(WAIT_S):
            while sum(bool(move.reason) for move in moves) < begun:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        assert sum(move.state is not State.QUEUED for move in moves) == begun


async def test_a_write_by_the_api_waits_for_an_undo_and_does_nothing_in_the_place_that_was_left():
    table, gate = MoveTable(MemoryCatalog(), SystemClock()), WriteGate(WAIT_S * 1_000)
    move = Move(name="team/app", state=State.UNDOING, order=1, request_key="key")
    await table.put(move)
    cluster = SimpleNamespace(forward_unary=AsyncMock())
    switchboard = Switchboard(
        own=SIDECAR,
        repositories=SimpleNamespace(find_place=AsyncMock()),
        here=None,
        cluster=cluster,
        table=table,
        gate=gate,
        at_git=None,
    )
    body = ref_pb2.UpdateRefsRequest(repository="team/app").SerializeToString()
    write = switchboard.forward_unary("n1", "/mesh.v1.RefService/UpdateRefs", body, (), timeout_ms=1_000)
    async with gate.held("team/app", wait_ms=1_000):
        writing = asyncio.create_task(write)
        await asyncio.sleep(0)
        await table.put(replace(move, state=State.UNDONE))
    with pytest.raises(ReplicaBehind):
        await writing
    cluster.forward_unary.assert_not_awaited()


async def test_a_sidecar_without_a_cluster_says_how_to_name_one(tmp_path):
    make_bare(tmp_path / "repos" / "team" / "app.git")
    async with running_sidecar(tmp_path / "repos", tmp_path / "data") as sidecar:
        with pytest.raises(NotServed, match="--cluster"):
            await sidecar.api.migration.start_migration(migration_pb2.StartMigrationRequest())
