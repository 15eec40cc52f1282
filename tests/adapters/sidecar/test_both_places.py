"""Calls about repositories as wholes, and streamed writes, reach the place where the repository is."""

from __future__ import annotations

import pytest

from meshnode.base.errors import InvalidRequest, NotServed, RepositoryNotFound
from meshnode.v1 import migration_pb2, operation_pb2, ref_pb2, repository_pb2
from tests.adapters.sidecar.foreign import git, make_bare, running_cluster, running_sidecar
from tests.adapters.sidecar.test_migration import ended, moved

GONE, HERE = "team/gone", "team/here"


@pytest.fixture
async def sidecar(tmp_path):
    root = tmp_path / "repos"
    for name in (GONE, HERE):
        git("tag", "-a", "-m", "one", "v1", cwd=make_bare(root / f"{name}.git"))
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(root, tmp_path / "data", cluster=access) as running,
    ):
        await moved(running, GONE)
        yield running


async def test_facts_of_a_repository_come_from_either_place(sidecar):
    api = sidecar.api.repository
    for name, node in ((GONE, "n1"), (HERE, "sidecar")):
        got, size = (
            await api.get(repository_pb2.GetRequest(name=name)),
            await api.size(repository_pb2.SizeRequest(name=name)),
        )
        assert (got.repository.name, got.position.node, size.position.node) == (name, node, node)
        assert size.bytes > 0
        assert (await api.exists(repository_pb2.ExistsRequest(name=name))).exists
        listed = await sidecar.api.ref.list_refs(ref_pb2.ListRefsRequest(repository=name))
        assert listed.refs[1].peeled_oid == listed.refs[0].oid
    assert not (await api.exists(repository_pb2.ExistsRequest(name="team/none"))).exists
    with pytest.raises(RepositoryNotFound):
        await api.size(repository_pb2.SizeRequest(name="team/none"))


async def test_pages_of_names_have_both_places_in_order(sidecar):
    for name in ("team/a", "team/h", "team/z"):
        await sidecar.api.repository.create(repository_pb2.CreateRequest(name=name))
    for size in (1, 2, 5):
        request, names = repository_pb2.ListRequest(page_size=size), []
        while not names or request.page_token:
            page = await sidecar.api.repository.list(request)
            names += page.names
            request.page_token = page.next_page_token
        assert names == ["team/a", GONE, "team/h", HERE, "team/z"]


async def test_streamed_writes_reach_the_cluster_and_take_no_name_of_the_old_place(sidecar):
    def files(name):
        author = operation_pb2.Person(name="Ann", email="ann@example.org")
        header = operation_pb2.CommitFilesHeader(repository=name, branch="refs/heads/main", author=author, message="m")
        action = operation_pb2.FileAction(kind="KIND_CREATE", path=b"new", content=b"new")
        return [operation_pb2.CommitFilesRequest(header=header), operation_pb2.CommitFilesRequest(action=action)]

    bundle = [one.data async for one in sidecar.api.repository.get_bundle(repository_pb2.GetBundleRequest(name=HERE))]

    def upload(name):
        header = repository_pb2.CreateFromBundleRequest(header=repository_pb2.ImportHeader(name=name))
        return [header, repository_pb2.CreateFromBundleRequest(data=b"".join(bundle))]

    written = await sidecar.api.operation.commit_files(files(GONE))
    assert await sidecar.commit(GONE, "main") == written.oid
    await sidecar.api.repository.create_from_bundle(upload("team/new"))
    assert await sidecar.commit("team/new", "main") == await sidecar.commit(HERE, "main")
    with pytest.raises(NotServed):
        await sidecar.api.operation.commit_files(files(HERE))
    with pytest.raises(NotServed):
        await sidecar.api.repository.create_from_bundle(upload(HERE))


async def test_an_undo_may_be_asked_for_again_with_those_that_have_come_back(sidecar):
    api = sidecar.api.migration
    with pytest.raises(InvalidRequest, match="has not moved"):
        await api.undo_migration(migration_pb2.UndoMigrationRequest(names=[GONE, HERE]))
    await moved(sidecar, HERE)
    await api.undo_migration(migration_pb2.UndoMigrationRequest(names=[GONE]))
    await ended(sidecar, "")
    await api.undo_migration(migration_pb2.UndoMigrationRequest(names=[GONE, HERE]))
    await ended(sidecar, "undone")
    first = await api.get_migration_status(migration_pb2.GetMigrationStatusRequest(page_size=1))
    second = await api.get_migration_status(migration_pb2.GetMigrationStatusRequest(page_token=first.next_page_token))
    assert [[one.name for one in page.repositories] for page in (first, second)] == [[GONE], [HERE]]
