"""What comes back is what was saved, and nothing that lives is harmed by it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from meshnode.backup.library import Library
from meshnode.backup.restore import REPLACEMENTS_MAX, Restorer, find_repository
from meshnode.backup.storage import StorageFailed
from meshnode.base.errors import (
    Corrupt,
    Fenced,
    InvalidRequest,
    NotFound,
    PeerUnavailable,
    RepositoryExists,
    RepositoryNotFound,
)
from meshnode.base.ids import RepositoryName
from meshnode.engine.ground.system import SystemEntropy
from meshnode.v1 import backup_pb2, cluster_applications_pb2, repository_pb2
from tests.adapters.backup.conftest import HOUR_MS, START_MS
from tests.adapters.backup.fake_cluster import FakeCluster, git


class NewCluster:
    """Takes repositories in, as far as `Restorer` asks for it, and keeps the bundles."""

    def __init__(self) -> None:
        self.bundles: dict[str, bytes] = {}
        self.failure: Exception | None = None
        self.cluster_id = "another"
        self.repository = self
        self.settings: dict[str, str] = {}
        self.cluster = SimpleNamespace(
            list_applications=self._list_applications,
            update_settings=self._update_settings,
            set_repository_factor=self._set_repository_factor,
        )

    async def id(self) -> str:
        return self.cluster_id

    async def _list_applications(self, _: Any) -> Any:
        return cluster_applications_pb2.ListApplicationsResponse()

    async def _update_settings(self, request: Any) -> None:
        self.settings.update(request.set)

    async def _set_repository_factor(self, _: Any) -> None:
        raise InvalidRequest("too few nodes for the replication factor")

    async def list_repositories(self) -> list[backup_pb2.RepositoryState]:
        return [backup_pb2.RepositoryState(name=name) for name in self.bundles]

    async def create_from_bundle(self, messages: AsyncIterator[Any]) -> repository_pb2.CreateResponse:
        if self.failure is not None:
            raise self.failure
        name = (await anext(messages)).header.name
        if name in self.bundles:
            raise RepositoryExists("the name is taken", name=name)
        data = b"".join([message.data async for message in messages])
        self.bundles[name] = data
        answer = repository_pb2.CreateResponse()
        answer.repository.name = name
        return answer

    async def rename(self, request: repository_pb2.RenameRequest) -> repository_pb2.RenameResponse:
        if request.name not in self.bundles:
            raise RepositoryNotFound("no such repository", name=request.name)
        self.bundles[request.new_name] = self.bundles.pop(request.name)
        return repository_pb2.RenameResponse(repository={"name": request.new_name})


@pytest.fixture
def new() -> NewCluster:
    return NewCluster()


@pytest.fixture
def restorer(storage: Any, new: NewCluster, clock: Any, numbers: Any, tmp_path: Path) -> Restorer:
    return Restorer(storage=storage, source=new, clock=clock, entropy=numbers, directory=tmp_path)  # type: ignore[arg-type]


NAME = RepositoryName("a/one")


async def test_parts_come_back_as_one_and_any_of_them_by_its_generation(
    cluster: FakeCluster, storage: Any, back_up: Any, new: NewCluster, restorer: Restorer
) -> None:
    repository = cluster.add(NAME)
    before = repository.references()
    await back_up()
    cluster.commit(NAME, "topic")
    manifest = await back_up()
    saved = find_repository(await Library(storage).repositories(manifest), NAME)
    await restorer.restore(saved, NAME)
    await restorer.restore(saved, RepositoryName("a/old"), generation=1)
    for name, wanted in ((NAME, repository.references()), ("a/old", before)):
        (repository.path / "bundle").write_bytes(new.bundles[name])
        listed = git(repository.path, "bundle", "list-heads", "bundle").decode().splitlines()
        assert {ref: oid for oid, ref in (line.split(" ") for line in listed)} == wanted
    with pytest.raises(NotFound, match="has=1, 2"):
        await restorer.restore(saved, RepositoryName("a/none"), generation=3)
    with pytest.raises(RepositoryExists):
        await restorer.restore(saved, NAME)


async def test_replacing_keeps_the_living_one_and_needs_none(
    cluster: FakeCluster, storage: Any, back_up: Any, new: NewCluster, restorer: Restorer
) -> None:
    cluster.add(NAME)
    saved = find_repository(await Library(storage).repositories(await back_up()), NAME)
    await restorer.restore(saved, NAME, is_replacing=True)
    assert list(new.bundles) == [NAME]
    new.bundles[NAME] = b"living"
    await restorer.restore(saved, NAME, is_replacing=True)
    (kept,) = [name for name in new.bundles if name != NAME]
    assert (kept.startswith("a/one.replaced-"), new.bundles[kept]) == (True, b"living")


@pytest.mark.parametrize("pushes", [2, REPLACEMENTS_MAX])
async def test_what_pushes_create_while_the_name_is_free_is_set_aside_too(
    cluster, storage, back_up, new, restorer, *, pushes
) -> None:
    cluster.add(NAME)
    saved = find_repository(await Library(storage).repositories(await back_up()), NAME)
    coming, rename = [b"pushed"] * pushes, new.rename

    async def raced(request):
        if request.new_name == NAME and coming:
            new.bundles[NAME] = coming.pop()
            raise RepositoryExists("the new name is taken", name=NAME)
        return await rename(request)

    new.rename, new.bundles[NAME] = raced, b"living"
    restorer = replace(restorer, entropy=SystemEntropy())
    if pushes < REPLACEMENTS_MAX:
        await restorer.restore(saved, NAME, is_replacing=True)
        restored = NAME
    else:
        with pytest.raises(Fenced, match="stop them") as refused:
            await restorer.restore(saved, NAME, is_replacing=True)
        restored = refused.value.fields["restored"]
    assert b"git bundle" in new.bundles.pop(restored)
    assert sorted(new.bundles.values()) == [b"living", *[b"pushed"] * pushes]


async def test_a_damaged_part_creates_nothing(
    cluster: FakeCluster, storage: Any, back_up: Any, new: NewCluster, restorer: Restorer
) -> None:
    cluster.add(NAME)
    saved = find_repository(await Library(storage).repositories(await back_up()), NAME)
    file = Path(storage.url) / saved.last.file
    file.write_bytes(file.read_bytes()[:-1] + b"?")
    with pytest.raises(Corrupt, match="damaged"):
        await restorer.restore(saved, NAME)
    assert new.bundles == {}


async def test_everything_needs_an_empty_cluster_or_fills_up(
    cluster: FakeCluster, back_up: Any, new: NewCluster, restorer: Restorer
) -> None:
    for name in ("a/one", "a/two", "a/three"):
        cluster.add(name)
    manifest = await back_up()
    new.bundles["a/two"] = b"living"
    with pytest.raises(StorageFailed, match="into an empty one"):
        await restorer.restore_all(manifest, is_filling_up=False)
    done = await restorer.restore_all(manifest, is_filling_up=True)
    assert (done.names, done.skipped, done.failed) == (("a/one", "a/three"), ("a/two",), {})
    assert new.bundles["a/two"] == b"living"
    assert new.settings == {}
    new.bundles.clear()
    new.failure = PeerUnavailable("gone")
    with pytest.raises(PeerUnavailable):
        await restorer.restore_all(manifest, is_filling_up=False)


async def test_what_the_backup_lacks_keeps_nothing_else_from_coming_back(
    cluster: FakeCluster, storage: Any, back_up: Any, restorer: Restorer
) -> None:
    for name in ("a/gone", "a/one", "a/two"):
        cluster.add(name)
    manifest = await back_up()
    lost = find_repository(await Library(storage).repositories(manifest), "a/gone")
    await storage.delete([lost.last.file, manifest.cluster.file])
    done = await restorer.restore_all(manifest, is_filling_up=False)
    assert done.names == ("a/one", "a/two")
    assert sorted(done.failed) == ["a/gone", "settings and applications"]


async def test_a_smaller_cluster_takes_what_had_more_replicas(
    cluster: FakeCluster, storage: Any, back_up: Any, new: NewCluster, restorer: Restorer
) -> None:
    cluster.add(NAME)
    manifest = await back_up()
    (saved,) = await Library(storage).repositories(manifest)
    await restorer.restore(replace(saved, replication_factor=5), NAME, is_replacing=True)
    assert list(new.bundles) == [NAME]
    assert "too few nodes" in restorer.refused_factors[NAME]


@pytest.mark.parametrize(
    ("is_same", "is_asked", "comes"), [(False, False, True), (True, False, False), (True, True, True)]
)
async def test_a_cluster_that_was_emptied_keeps_its_settings_and_applications(
    back_up, new, restorer, *, is_same, is_asked, comes
):
    manifest = await back_up()
    if is_same:
        new.cluster_id = manifest.cluster_id
    done = await restorer.restore_all(manifest, is_filling_up=False, with_cluster=is_asked)
    assert (done.with_cluster, new.settings) == (comes, {"scrub.slots": "2"} if comes else {})


async def test_a_restore_names_what_the_backup_could_not_save(cluster, back_up, restorer):
    cluster.add("a/behind")
    await back_up()
    cluster.commit("a/behind")
    cluster.add("a/never")
    cluster.failures = {name: [Corrupt("damaged object")] * 3 for name in ("a/behind", "a/never")}
    done = await restorer.restore_all(await back_up(), is_filling_up=False)
    assert (done.names, sorted(done.failed)) == (("a/behind",), ["a/never", "newest state of a/behind"])


@pytest.mark.parametrize(
    ("ends", "wanted"),
    [
        ({}, ["a", ("b", 0)]),
        ({"drop_at_ms": {"a": START_MS}}, ["b"]),
        ({"drop_at_ms": {"b": START_MS + HOUR_MS + 60_000}}, ["b", ("a", 60)]),
    ],
)
async def test_a_key_ends_when_it_was_to(cluster, back_up, new, restorer, *, ends, wanted):
    application = {"application": "ci", "role": "writer", "public_keys": ["a", "b"], **ends}
    cluster.describe = AsyncMock(return_value={"settings": {}, "applications": [application]})
    added = []
    new.cluster.add_application = AsyncMock(side_effect=lambda one: added.append(one.public_key))
    new.cluster.add_application_key = AsyncMock(
        side_effect=lambda one: added.append((one.public_key, one.drop_other_after_s))
    )
    await restorer.restore_all(await back_up(), is_filling_up=False)
    assert added == wanted


async def test_settings_or_an_application_that_are_refused_are_named_and_the_rest_goes_on(
    cluster, back_up, new, restorer
):
    cluster.add(NAME)
    applications = [{"application": name, "role": "writer", "public_keys": [name]} for name in ("ci", "web")]
    cluster.describe = AsyncMock(return_value={"settings": {"a.b": "1"}, "applications": applications})
    new.cluster.update_settings = AsyncMock(side_effect=InvalidRequest("no such setting"))
    new.cluster.add_application = AsyncMock(side_effect=[InvalidRequest("not a key"), None])
    done = await restorer.restore_all(await back_up(), is_filling_up=False)
    assert (done.names, done.failed) == ((NAME,), {"settings": "no such setting", "application ci": "not a key"})
    assert new.cluster.add_application.await_count == 2
