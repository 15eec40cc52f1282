"""Whatever happens to the old place, only the true one of a repository's two places answers, and nothing in either is lost."""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from meshnode.base.errors import Hindered, MeshError, PeerUnavailable
from meshnode.base.iterators import once
from meshnode.git.process.command import GitCommands
from meshnode.ports import TransportRequest
from meshnode.sidecar.foreign.hold import folder_modes, give_back, is_held, take_hold, write_held
from meshnode.sidecar.foreign.places import FolderPlaces, ListedPlaces
from meshnode.sidecar.migration.plan import make_plan
from meshnode.sidecar.migration.table import State
from meshnode.v1 import migration_pb2, operation_pb2, repository_pb2
from tests.adapters.sidecar.foreign import commit, git, make_bare, running_cluster, running_sidecar
from tests.adapters.sidecar.test_migration import ended, moved

NAME = "team/app"


@pytest.fixture
def bare(tmp_path):
    (tmp_path / "names").write_text(f"17,{NAME}\n")
    return make_bare(tmp_path / "repos" / "17.git")


@pytest.fixture
async def sidecar(tmp_path, bare):
    """One whose only repository has moved."""
    places = ListedPlaces(bare.parent, tmp_path / "names")
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(bare.parent, tmp_path / "data", places, cluster=access) as running,
    ):
        await moved(running)
        yield running


async def undo(sidecar):
    await sidecar.api.migration.undo_migration(migration_pb2.UndoMigrationRequest(names=[NAME]))
    return (await ended(sidecar, "undone"))[NAME]


async def take_up(sidecar, **left):
    """Have it go on as after a kill that left the entry so."""
    table = sidecar.parts.table
    await table.put(replace(table.moves[NAME], **left))
    await sidecar.parts.migrator.set_control(table.control)


@contextmanager
def emptied(path):
    """A storage that is not mounted, or a list that is being written."""
    aside = path.rename(path.with_name("aside"))
    (path.mkdir if aside.is_dir() else path.touch)()
    yield
    aside.rename(path)


async def assert_refused(sidecar, work, reason, name=NAME):
    assert reason in await sidecar.git("push", sidecar.url(name), "main:new", cwd=work, check=False)
    assert reason in await sidecar.git("ls-remote", sidecar.url(name), cwd=work, check=False)
    with pytest.raises(MeshError, match=reason):
        await sidecar.commit(name, "main")


@pytest.mark.parametrize("absent", ["repos", "names"])
async def test_a_copy_does_not_stand_in_for_an_old_place_that_is_absent(sidecar, bare, tmp_path, absent):
    work = make_bare(tmp_path / "work.git")
    await undo(sidecar)
    with emptied(tmp_path / absent):
        await assert_refused(sidecar, work, "has not moved")
        asked = operation_pb2.CreateBranchRequest(repository=NAME, branch="refs/heads/new", revision="main")
        with pytest.raises(MeshError, match="has not moved"):
            await sidecar.api.operation.create_branch(asked)
        with pytest.raises(MeshError, match="has not moved"):  # its client had seen the references before
            await anext(
                (
                    await sidecar.parts.switchboard.receive_pack(TransportRequest(name=NAME, actor=""), once(b"0000"))
                ).body
            )
    await sidecar.git("push", sidecar.url(NAME), "main:new", cwd=work)
    assert git("rev-parse", "new", cwd=bare) == git("rev-parse", "main", cwd=work)


@pytest.mark.parametrize("left", [{}, {"repository_id": ""}], ids=["noted", "not noted"])
async def test_the_name_of_a_move_that_found_nothing_is_free_when_its_copy_is_deleted(sidecar, tmp_path, left):
    work = make_bare(tmp_path / "work.git")
    await undo(sidecar)
    with emptied(tmp_path / "repos"):
        await take_up(sidecar, state=State.QUEUED, **left)
        await ended(sidecar, "stayed")
        await sidecar.parts.table.load()
        await assert_refused(sidecar, work, "has not moved")
        await sidecar.parts.cluster.api.repository.delete(repository_pb2.DeleteRequest(name=NAME))
        await sidecar.api.repository.create(repository_pb2.CreateRequest(name=NAME))
        await sidecar.git("push", sidecar.url(NAME), "main:new", cwd=work)


async def test_a_name_that_both_had_is_the_clusters_when_the_old_one_is_renamed(sidecar, tmp_path):
    made = await sidecar.api.repository.create(repository_pb2.CreateRequest(name="team/taken"))
    (tmp_path / "names").write_text("18,team/taken\n")
    make_bare(tmp_path / "repos" / "18.git")
    assert (await moved(sidecar, state=""))["team/taken"].state == "stayed"
    (tmp_path / "names").write_text("18,team/other\n")
    found = await sidecar.api.repository.get(repository_pb2.GetRequest(name="team/taken"))
    assert found.repository.id == made.repository.id


async def test_the_copy_is_the_one_that_an_undo_was_made_from(sidecar, tmp_path):
    await sidecar.api.repository.rename(repository_pb2.RenameRequest(name=NAME, new_name="team/first"))
    await sidecar.api.repository.fork(repository_pb2.ForkRequest(source_name="team/first", name=NAME))
    await undo(sidecar)
    with emptied(tmp_path / "repos"):
        await assert_refused(sidecar, make_bare(tmp_path / "work.git"), "has not moved")


async def test_what_was_left_behind_is_not_served_moved_or_given_back_under_another_name(sidecar, bare, tmp_path):
    (tmp_path / "names").write_text("17,team/renamed\n")
    await assert_refused(sidecar, bare, "under another name", "team/renamed")
    assert "under another name" in (await moved(sidecar, state=""))["team/renamed"].reason
    await sidecar.parts.migrator.give_back_interrupted()
    assert is_held(bare)
    await assert_refused(sidecar, bare, "under another name", "team/renamed")
    await sidecar.parts.cluster.api.repository.rename(repository_pb2.RenameRequest(name=NAME, new_name="team/renamed"))
    with emptied(tmp_path / "names"):
        assert await sidecar.commit("team/renamed", "main") == git("rev-parse", "main", cwd=bare)


@pytest.mark.usefixtures("sidecar")
async def test_nor_by_a_sidecar_with_another_data_directory(bare, tmp_path):
    async with running_sidecar(bare.parent, tmp_path / "other", ListedPlaces(bare.parent, tmp_path / "names")) as other:
        await assert_refused(other, bare, "--data")


async def test_a_switch_that_could_not_be_given_back_at_the_start_costs_no_permissions(sidecar, bare):
    modes = sidecar.parts.table.moves[NAME].modes
    await take_up(sidecar, state=State.QUEUED)
    await ended(sidecar)
    await undo(sidecar)
    assert folder_modes(bare) == modes


@pytest.mark.parametrize("is_packed", [False, True])
@pytest.mark.parametrize(("old", "new"), [("topic", "topic/a/b"), ("topic/a/b", "topic")])
async def test_a_branch_may_have_become_a_folder_and_the_other_way_round(sidecar, bare, old, new, is_packed):
    await undo(sidecar)
    git("branch", old, "main", cwd=bare)
    if is_packed:
        git("pack-refs", "--all", cwd=bare)
    await moved(sidecar)
    await sidecar.git("push", sidecar.url(NAME), f":{old}", cwd=bare)
    await sidecar.git("push", sidecar.url(NAME), f"main:{new}", cwd=bare)
    await undo(sidecar)
    assert git("branch", "--format=%(refname:short)", cwd=bare).split() == ["main", new]
    git("branch", "--move", new, old, cwd=bare)
    await moved(sidecar)
    assert await sidecar.commit(NAME, old) == git("rev-parse", "main", cwd=bare)


@pytest.mark.parametrize("is_interrupted", [False, True])
async def test_an_undo_keeps_what_came_late_to_the_old_place(sidecar, bare, monkeypatch, is_interrupted):
    (bare / "refs" / "heads").chmod(0o755)  # as root may
    late = {}
    for name in ("alone", "both", "above", "below/it", "pushed"):
        late[name] = git("commit-tree", "-m", name, "main^{tree}", cwd=bare)
        git("update-ref", f"refs/heads/{name}", late[name], cwd=bare)
    await sidecar.git("push", sidecar.url(NAME), "main:both", "main:above/it", "main:below", "pushed", cwd=bare)
    if is_interrupted:

        def write_and_fail(*arguments):
            monkeypatch.undo()
            write_held(*arguments)
            raise Hindered("once")

        monkeypatch.setattr("meshnode.sidecar.migration.undone_refs.write_held", write_and_fail)
    told = await undo(sidecar)
    main = git("rev-parse", "main", cwd=bare)
    assert dict(line.split()[::-1] for line in git("show-ref", cwd=bare).splitlines()) == {
        **{f"refs/heads/{name}": main for name in ("main", "both", "above/it", "below")},
        **{f"refs/heads/{name}": late[name] for name in ("alone", "pushed")},
        **{f"refs/before-undo/{late[name]}": late[name] for name in ("both", "above", "below/it")},
    }
    assert "refs/before-undo/" in told.notes[-1]
    await sidecar.git("push", sidecar.url(NAME), "+alone:below", cwd=bare)

    await moved(sidecar)
    await sidecar.git("push", sidecar.url(NAME), ":alone", cwd=bare)
    await undo(sidecar)
    assert "alone" not in git("show-ref", cwd=bare), "it was late only once"


async def test_a_listing_has_no_name_that_the_cluster_has_given_up(sidecar):
    await sidecar.api.repository.rename(repository_pb2.RenameRequest(name=NAME, new_name="team/renamed"))
    assert list((await sidecar.api.repository.list(repository_pb2.ListRequest())).names) == ["team/renamed"]


async def test_a_folder_with_several_names_moves_once_under_its_own(tmp_path):
    root = tmp_path / "repos"
    bare = make_bare(root / f"{NAME}.git")
    (root / "app.git").symlink_to(bare)
    (root / "crew").symlink_to("team")
    plan = await make_plan(FolderPlaces(root), GitCommands(), lambda _done, _all: None)
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(root, tmp_path / "data", cluster=access) as sidecar,
    ):
        told = await moved(sidecar, state="")
        assert {name: one.state for name, one in told.items()} == {NAME: "moved", "app": "stayed", "crew/app": "stayed"}
        assert f"another name of {NAME}" in told["app"].reason
        await assert_refused(sidecar, bare, "under another name", "app")
    assert ([one.place.name for one in plan.movable], len(plan.surveys)) == ([NAME], 3)


@pytest.mark.parametrize("fails_first", [False, True])
async def test_an_undo_keeps_what_was_written_after_somebody_removed_the_locks(sidecar, bare, fails_first):
    before = git("rev-parse", "main", cwd=bare)
    give_back(bare, {})
    late = commit(bare, "main", "in the old place")
    if fails_first:
        (bare / "packed-refs.tmp").mkdir()
        await take_up(sidecar, state=State.UNDOING)
        await ended(sidecar, "moved")
        (bare / "packed-refs.tmp").rmdir()
    await undo(sidecar)
    assert git("rev-parse", "main", f"refs/before-undo/{late}", cwd=bare).split() == [before, late]
    assert not list(bare.rglob("*.lock"))


async def test_a_repository_without_references_comes_back(sidecar, bare):
    await undo(sidecar)
    git("update-ref", "-d", "refs/heads/main", cwd=bare)
    await sidecar.parts.cluster.api.repository.delete(repository_pb2.DeleteRequest(name=NAME))
    await moved(sidecar)
    await undo(sidecar)
    assert git("for-each-ref", cwd=bare) == ""


async def test_a_cluster_that_did_not_answer_may_have_a_copy(sidecar, tmp_path, monkeypatch):
    await undo(sidecar)
    with emptied(tmp_path / "repos"):
        monkeypatch.setattr(sidecar.parts.cluster, "find", AsyncMock(side_effect=PeerUnavailable("away")))
        await take_up(sidecar, state=State.QUEUED, repository_id="")
        await ended(sidecar, "stayed")
        monkeypatch.undo()
        await assert_refused(sidecar, make_bare(tmp_path / "work.git"), "has not moved")


async def test_an_undo_is_not_told_as_done_while_its_locks_are_there(sidecar, monkeypatch):
    put, told = sidecar.parts.table.put, []

    async def put_and_ask(move):
        await put(move)
        told.extend(
            (await sidecar.api.migration.get_migration_status(migration_pb2.GetMigrationStatusRequest())).counts
        )

    monkeypatch.setattr(sidecar.parts.table, "put", put_and_ask)
    await undo(sidecar)
    assert told == ["undoing"] * 3


async def test_a_page_of_names_does_not_look_at_all_that_have_moved(sidecar, tmp_path, monkeypatch):
    names = [f"a/{number}" for number in range(8)]
    for name in names:
        make_bare(tmp_path / "repos" / f"{name}.git", commits=0)
    (tmp_path / "names").write_text("".join(f"{name},{name}\n" for name in names))
    await moved(sidecar)
    for name in names[2:5]:
        await sidecar.api.repository.delete(repository_pb2.DeleteRequest(name=name))
    looked, listed, asked = [], [], repository_pb2.ListRequest(page_size=2)
    monkeypatch.setattr("meshnode.sidecar.foreign.places.is_repository", lambda path: looked.append(path) or True)
    while not listed or asked.page_token:
        looked.clear()
        page = await sidecar.api.repository.list(asked)
        assert len(looked) <= 3
        listed += page.names
        asked.page_token = page.next_page_token
    assert listed == [*names[:2], *names[5:], NAME]


async def test_an_obstacle_in_the_old_place_says_nothing_of_an_earlier_copy(sidecar, bare, tmp_path):
    await undo(sidecar)
    (bare / "shallow").write_text(git("rev-parse", "main", cwd=bare) + "\n")
    await take_up(sidecar, state=State.QUEUED, repository_id="", may_have_copy=True)
    await ended(sidecar, "stayed")
    with emptied(tmp_path / "repos"):
        await assert_refused(sidecar, make_bare(tmp_path / "work.git"), "has not moved")


async def test_a_name_that_was_undone_has_no_claim_to_a_later_hold(sidecar, bare, tmp_path):
    await undo(sidecar)
    take_hold(bare, "sha1")  # as a move under another name does
    await sidecar.parts.migrator.give_back_interrupted()
    assert is_held(bare)
    await assert_refused(sidecar, make_bare(tmp_path / "work.git"), "old place of a repository that has moved")


async def test_an_undo_whose_locks_do_not_go_at_once_stays_an_undo(sidecar, bare, monkeypatch):
    monkeypatch.setattr(
        "meshnode.sidecar.migration.switch.give_back", Mock(side_effect=Hindered("too many open files"))
    )
    await undo(sidecar)
    assert not is_held(bare)


async def test_a_repository_moves_whose_default_branch_was_deleted_after_its_copy(sidecar, bare):
    await undo(sidecar)
    git("branch", "other", "main", cwd=bare)
    git("update-ref", "-d", "refs/heads/main", cwd=bare)
    await moved(sidecar)
    assert await sidecar.git("ls-remote", sidecar.url(NAME), cwd=bare) == git("ls-remote", ".", cwd=bare)
