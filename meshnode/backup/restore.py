"""Brings repositories back into a cluster, each of them with everything or not at all.

    one part                              the stored bundle goes to the cluster as it is, in one write
    several parts                         stock git puts them together first (`rebuild.py`)
    more references than a write takes    so too; the rest is pushed, and then the repository gets its name

A repository comes back under a new id. What lives under its name stays: it is refused, or the name is taken from it on demand
and the living one is kept under another.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Sequence
from dataclasses import field
from pathlib import Path
from typing import Any, Final

from meshnode.backup.bundles import read_references
from meshnode.backup.library import Library
from meshnode.backup.manifest import Manifest, SavedRepository, StoredPart
from meshnode.backup.rebuild import Rebuilder, Rebuilt, read_part
from meshnode.backup.source import ClusterSource
from meshnode.backup.storage import FileMissing, Storage, StorageFailed
from meshnode.backup.workers import for_each
from meshnode.base.errors import (
    Corrupt,
    Fenced,
    InvalidRequest,
    MeshError,
    NotFound,
    PeerUnavailable,
    RepositoryExists,
    RepositoryNotFound,
)
from meshnode.base.ids import HEAD, NodeId, RepositoryName
from meshnode.base.iterators import closing
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.refs import edits_between, refs_after
from meshnode.git.process.command import GitCommands
from meshnode.git.protocol.send_pack import COMMANDS_MAX
from meshnode.ports import Clock, Entropy
from meshnode.v1 import (
    cluster_applications_pb2,
    cluster_replicas_pb2,
    cluster_settings_pb2,
    common_pb2,
    repository_config_pb2,
    repository_pb2,
)
from meshnode.wire.bundle import for_one_import
from meshnode.wire.reads import object_format_number
from meshnode.wire.transport import CHUNK_BYTES_MAX

BRANCHES: Final = "refs/heads/"
ONE_WRITE_BYTES: Final = 16 << 20
"""A shorter bundle has no room for more references than one write takes, and is not looked into."""
REPLACEMENTS_MAX: Final = 10
"""Attempts to take a name. Where pushes create repositories, one may take it while it is free; it is set aside like the first."""
OWN_SETTING: Final = "backup.target"
"""The one setting that is not restored: a target belongs to one cluster, and this is another."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Restored:
    """What came of restoring everything."""

    names: tuple[str, ...]
    skipped: tuple[str, ...]
    """Names that were taken."""
    failed: dict[str, str]
    """Why something was not restored, by repository or thing of the cluster."""
    with_cluster: bool
    """Whether settings and applications were to come back too."""


@dataclass(frozen=True, kw_only=True)
class Restorer:
    """Restores out of one storage into one cluster."""

    storage: Storage
    source: ClusterSource
    clock: Clock
    entropy: Entropy
    directory: Path
    """Directory in which repositories of several parts are put together."""
    refused_factors: dict[str, str] = field(default_factory=dict)
    """Why a repository has as many replicas as the cluster's setting says and not its own number, by its name in the backup."""

    async def restore(
        self, saved: SavedRepository, name: RepositoryName, *, generation: int = 0, is_replacing: bool = False
    ) -> common_pb2.Repository:
        """Create `name` as the repository was; at an older `generation` where the backup has it (0: the newest).

        Raises:
            RepositoryExists: the name is taken, and not to be taken from who has it. NotFound: no such generation.
            Fenced: pushes took the name each time that it was free.
            Corrupt, StorageFailed: the backup is damaged or cannot be read. MeshError: as the cluster answers.
        """
        parts = _parts_up_to(saved, generation)
        if not is_replacing:
            return await self._create(saved, name, parts)
        waiting = self._beside(name, "restored")
        await self._create(saved, waiting, parts)
        for _ in range(REPLACEMENTS_MAX):
            with contextlib.suppress(RepositoryNotFound):
                await self._rename(name, self._beside(name, "replaced"))
            with contextlib.suppress(RepositoryExists):
                return await self._rename(waiting, name)
        raise Fenced(
            "pushes create the name anew all the time: stop them, and rename the restored repository",
            name=name,
            restored=waiting,
        )

    async def restore_all(
        self, manifest: Manifest, *, is_filling_up: bool, with_cluster: bool = False, at_once: int = 4
    ) -> Restored:
        """Restore all repositories of a backup.

        `is_filling_up`: leave out those whose names are taken; else the cluster must be empty.
        Settings and applications come into another cluster that is empty; else only `with_cluster`: one that is missing there
        may have been removed because its key was stolen.

        Raises:
            StorageFailed: the cluster is not empty, or the storage cannot be read.
        """
        library = Library(self.storage)
        repositories = await library.repositories(manifest)
        taken = {listed.name for listed in await self.source.list_repositories()}
        if taken and not is_filling_up:
            raise StorageFailed(
                "the cluster has repositories, and everything is restored into an empty one",
                repositories=len(taken),
                advice="name the repository that you want back, or add --missing for all whose names are free",
            )
        with_cluster = with_cluster or (not taken and await self.source.id() != manifest.cluster_id)
        failed = await self._restore_cluster(library, manifest) if with_cluster else {}
        done: list[str] = []

        async def restore(saved: SavedRepository) -> None:
            try:
                await self.restore(saved, saved.name)
            except MeshError as error:
                if isinstance(error, PeerUnavailable | StorageFailed) and not isinstance(error, FileMissing):
                    raise
                failed[saved.name] = str(error)
            else:
                done.append(saved.name)

        await for_each([one for one in repositories if one.name not in taken], restore, at_once=at_once)
        failed |= {f"replication factor of {name}": reason for name, reason in self.refused_factors.items()}
        for one in manifest.not_saved:
            if one.name not in taken:
                what = f"newest state of {one.name}" if one.kept_generation else one.name
                failed[what] = f"the backup could not save it: {one.reason}"
        skipped = sorted(taken & {one.name for one in repositories})
        return Restored(names=tuple(sorted(done)), skipped=tuple(skipped), failed=failed, with_cluster=with_cluster)

    async def _create(self, saved: SavedRepository, name: RepositoryName, parts: int) -> common_pb2.Repository:
        last = saved.parts[parts - 1]
        if not last.file:
            empty = repository_pb2.CreateRequest(
                name=name,
                object_format=object_format_number(saved.object_format),
                default_branch=last.head.removeprefix(BRANCHES),
                default_branch_chosen=saved.head_chosen,
            )
            made = (await self.source.repository.create(empty)).repository
        elif parts == 1 and await self._is_one_write(last):
            made = (await self._upload(name, last.head, read_part(self.storage, last))).repository
        else:
            async with Rebuilder(self.storage, GitCommands(), self.directory).rebuilt(saved, parts) as rebuilt:
                made = await self._send(rebuilt, name, last.head)
        if saved.config:
            await self.source.repository.set_config(repository_config_pb2.SetConfigRequest(name=name, set=saved.config))
        if saved.replication_factor:
            request = cluster_replicas_pb2.SetRepositoryFactorRequest(repository=name, factor=saved.replication_factor)
            try:
                await self.source.cluster.set_repository_factor(request)
            except InvalidRequest as error:  # a smaller cluster
                self.refused_factors[saved.name] = str(error)
        return made

    async def _is_one_write(self, part: StoredPart) -> bool:
        if part.size < ONE_WRITE_BYTES:
            return True
        async with closing(self.storage.read(part.file)) as chunks:
            references = await read_references(chunks)
        references.pop(HEAD, None)
        return len(for_one_import(references)) == len(references)

    async def _send(self, rebuilt: Rebuilt, name: RepositoryName, head: str) -> common_pb2.Repository:
        there = for_one_import(rebuilt.references)
        rest = edits_between(there, rebuilt.references)
        if not rest:
            return (await self._upload(name, head, rebuilt.bundle(there))).repository
        with contextlib.suppress(RepositoryNotFound):
            await self.source.repository.get(repository_pb2.GetRequest(name=name))
            raise RepositoryExists("the name is taken", name=name)  # now, and not after an hour
        waiting = self._beside(name, "restored")
        try:
            node = NodeId((await self._upload(waiting, head, rebuilt.bundle(there))).position.node)
            for start in range(0, len(rest), COMMANDS_MAX):
                some = rest[start : start + COMMANDS_MAX]
                await self.source.push(node, waiting, rebuilt.push(some, there))
                there = refs_after(there, some)
            return await self._rename(waiting, name)
        except (MeshError, asyncio.CancelledError):
            with contextlib.suppress(MeshError):
                await self.source.repository.delete(repository_pb2.DeleteRequest(name=waiting, purge=True))
            raise

    def _beside(self, name: RepositoryName, word: str) -> RepositoryName:
        return RepositoryName(f"{name}.{word}-{self.entropy.new_id()[:8]}")

    async def _upload(self, name: str, head: str, bundle: AsyncIterator[bytes]) -> repository_pb2.CreateResponse:
        damage: list[MeshError] = []

        async def messages() -> AsyncIterator[repository_pb2.CreateFromBundleRequest]:
            yield repository_pb2.CreateFromBundleRequest(
                header=repository_pb2.ImportHeader(
                    name=name, default_branch=head.removeprefix(BRANCHES), request_key=self.entropy.new_id()
                )
            )
            try:
                async for data in bundle:
                    for start in range(0, len(data), CHUNK_BYTES_MAX):
                        yield repository_pb2.CreateFromBundleRequest(data=data[start : start + CHUNK_BYTES_MAX])
            except MeshError as error:
                damage.append(error)
                raise

        try:
            async with closing(bundle):
                return await self.source.repository.create_from_bundle(messages())
        except MeshError:
            if damage:
                raise damage[0] from None
            raise

    async def _rename(self, name: str, new_name: str) -> common_pb2.Repository:
        request = repository_pb2.RenameRequest(name=name, new_name=new_name, request_key=self.entropy.new_id())
        return (await self.source.repository.rename(request)).repository

    async def _restore_cluster(self, library: Library, manifest: Manifest) -> dict[str, str]:
        """Settings and applications that the cluster does not have; what could not be restored, and why."""
        failed: dict[str, str] = {}
        try:
            saved: dict[str, Any] = json.loads(await library.read_list(manifest.cluster))
        except (Corrupt, FileMissing) as error:
            return {"settings and applications": str(error)}
        cluster = self.source.cluster
        settings = {key: value for key, value in saved["settings"].items() if key != OWN_SETTING}
        if settings:
            try:
                await cluster.update_settings(cluster_settings_pb2.UpdateSettingsRequest(set=settings))
            except MeshError as error:
                failed["settings"] = str(error)
        listed = await cluster.list_applications(cluster_applications_pb2.ListApplicationsRequest())
        known = {one.application for one in listed.applications}
        for application in saved["applications"]:
            if application["application"] not in known:
                try:
                    await self._add_application(application)
                except MeshError as error:
                    failed[f"application {application['application']}"] = str(error)
        return failed

    async def _add_application(self, application: dict[str, Any]) -> None:
        """With the keys whose time is not over. Of its two one stays, and comes last; older backups know of no ends."""
        name, now_ms = application["application"], self.clock.wall_ms()
        left_s = {key: (at_ms - now_ms) // 1_000 for key, at_ms in application.get("drop_at_ms", {}).items()}
        staying = [key for key in application["public_keys"] if key not in left_s]
        first, *others = [key for key, seconds in left_s.items() if seconds > 0] + staying
        await self.source.cluster.add_application(
            cluster_applications_pb2.AddApplicationRequest(
                application=name, role=f"APPLICATION_ROLE_{application['role'].upper()}", public_key=first
            )
        )
        for key in others:
            await self.source.cluster.add_application_key(
                cluster_applications_pb2.AddApplicationKeyRequest(
                    application=name, public_key=key, drop_other_after_s=left_s.get(first, 0)
                )
            )


def find_repository(repositories: Sequence[SavedRepository], name: str) -> SavedRepository:
    """The repository that had a name when the backup was made. Raises NotFound."""
    for repository in repositories:
        if repository.name == name:
            return repository
    raise NotFound("the backup has no such repository", repository=name, repositories=len(repositories))


def _parts_up_to(saved: SavedRepository, generation: int) -> int:
    if not generation:
        return len(saved.parts)
    generations = [part.generation if part.repository == saved.id else 0 for part in saved.parts]
    if generation not in generations:
        had = ", ".join(str(one) for one in generations if one)
        raise NotFound("the backup does not have that generation", repository=saved.name, has=had)
    return generations.index(generation) + 1
