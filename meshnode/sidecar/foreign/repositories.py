"""Opens foreign repositories by name and reads their references. Implements `ports.Reads`.

    name -> place on the disk -> view of its settings -> references as they are now -> snapshot

Every read looks at the disk, because another program writes there too: an answer is never older than its request, and
every consistency level is met. A snapshot is used again where the references are the same as before, so what was made of it can be.

There are no rounds here, so a generation is the time at which these references were first seen: it changes when they do and never
goes back, which is what pages of a listing and clients that ask for what they have seen rely on.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import Hindered, InvalidRequest, NotServed, RepositoryNotFound
from meshnode.base.ids import (
    Generation,
    ObjectId,
    RepositoryId,
    RepositoryName,
    parse_repository_name,
)
from meshnode.base.lru import LruCache
from meshnode.core.record import Record
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.files import on_disk
from meshnode.git.process.command import GitCommands
from meshnode.git.replica.snapshot import SnapshotCache, snapshot_of
from meshnode.ports import Clock, Consistency, Objects, ReadView, RefsSnapshot
from meshnode.sidecar.foreign.hold import LEFT_BEHIND, is_held
from meshnode.sidecar.foreign.places import Place, Places, storage_failed
from meshnode.sidecar.foreign.refs import FoundRefs, read_references
from meshnode.sidecar.foreign.view import View, Views
from meshnode.telemetry.logs import logger

_LOG: Final = logger("meshnode.sidecar")

PEELED_MAX: Final = 200_000
"""Tag objects of which is remembered what they lead to; their ids say that for ever."""


class ForeignRepositories:
    """Repositories as they lie on the disk now."""

    def __init__(
        self,
        places: Places,
        views: Views,
        commands: GitCommands,
        objects: Objects,
        clock: Clock,
        *,
        has_held: Callable[[RepositoryName], bool],
    ) -> None:
        """`has_held`: whether this sidecar may be who holds the references of a name."""
        self._has_held = has_held
        self._places = places
        self._views = views
        self._commands = commands
        self._objects = objects
        self._clock = clock
        self._snapshots = SnapshotCache()
        self._peeled: LruCache[ObjectId, ObjectId] = LruCache(PEELED_MAX)

    async def find_place(self, name: RepositoryName) -> Place | None:
        """Where the repository lies, None where there is none. Raises Hindered: the storage will not say, or has only what was left behind."""

        def find() -> tuple[Place | None, bool]:
            try:
                place = self._places.find(name)
                return place, place is not None and is_held(place.path)
            except OSError as error:
                raise storage_failed(error) from error

        place, is_frozen = await on_disk(find)
        if is_frozen and not self._has_held(name):
            raise Hindered(LEFT_BEHIND, name=name)
        return place

    async def open(self, name: RepositoryName) -> View:
        """The repository of that name, for git to work on.

        Raises:
            RepositoryNotFound. Corrupt, InvalidRequest: as `Views.open`.
        """
        place = await self.find_place(name)
        if place is None:
            raise RepositoryNotFound("no such repository", name=name)
        return await self._views.open(place.path)

    async def view(self, name: RepositoryName, consistency: Consistency) -> ReadView:
        """The repository as it is now, whatever is asked for at least."""
        del consistency
        opened = await self.open(name)
        return ReadView(key=opened.key, name=name, snapshot=await self._snapshot(opened), record=None)

    def report_damage(self, key: ReplicaKey, reason: str) -> None:
        """Tell the operator: nobody here mends what another program owns."""
        _LOG.error("repository_damaged", repository_id=key.repository, reason=reason)

    async def check_files(self, key: ReplicaKey) -> None:
        """Nothing to say: there is one copy, so what is not found in it is nowhere."""
        del key

    def likely_key(self, name: RepositoryName) -> ReplicaKey | None:
        """None: nothing is known before the disk was looked at."""
        del name
        return None

    async def find(self, name: RepositoryName) -> Record:
        """There are no records."""
        raise NotServed("a repository outside of a cluster has no record", name=name)

    async def find_by_id(self, repository: RepositoryId) -> Record | None:
        """None: there are no records."""
        del repository
        return None

    async def list_names(self, prefix: str, after: str, limit: int) -> list[RepositoryName]:
        """Names in byte order; those that no client could ask for are left out."""
        return await on_disk(self._list, prefix, after, limit)

    def _list(self, prefix: str, after: str, limit: int) -> list[RepositoryName]:
        places = self._places.walk(prefix=prefix, after=after)
        return list(islice((name for place in places if (name := usable_name(place.name)) is not None), limit))

    async def _snapshot(self, opened: View) -> RefsSnapshot:
        found = await read_references(self._commands, opened)
        await self._peel(opened, found)
        known = self._snapshots.get(opened.key)
        if known is not None and await in_background(len(found.refs), _is_same, known, found):
            return known
        now = max(self._clock.wall_ms(), 0 if known is None else known.generation + 1)
        args = Generation(now), found.refs, found.peeled, opened.object_format
        snapshot = await in_background(len(found.refs), snapshot_of, *args)
        self._snapshots.put(opened.key, snapshot)
        return snapshot

    async def _peel(self, opened: View, found: FoundRefs) -> None:
        """Have `found` say of all references what they lead to."""
        unknown = [oid for oid in dict.fromkeys(found.unpeeled.values()) if self._peeled.get(oid) is None]
        answers = await self._objects.look_up(opened.key, [f"{oid}^{{}}" for oid in unknown]) if unknown else []
        for oid, info in zip(unknown, answers, strict=True):
            if info is not None:  # what is missing may come
                self._peeled.put(oid, info.oid)
        for name, oid in found.unpeeled.items():
            target = self._peeled.get(oid)
            if target is not None and target != oid:
                found.peeled[name] = target
        found.unpeeled = {}


def usable_name(text: str) -> RepositoryName | None:
    """The name as clients ask for it, None where they cannot."""
    try:
        return parse_repository_name(text)
    except InvalidRequest:
        return None


def _is_same(known: RefsSnapshot, found: FoundRefs) -> bool:
    return known.refs == found.refs and known.peeled == found.peeled
