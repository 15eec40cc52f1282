"""Deleted repositories that can be brought back: found by name or id, restored as a fork, and removed for good.

    undelete   a fork under the old name or another one, with the old configuration; what was deleted goes soon after
    purge      the delete round that leaves a tombstone

A fork shares objects with what it is made of, so nothing is copied, however large the repository. Both take effect once for a
request and its repetitions, like every change of names.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass, replace

from meshnode.base.errors import Corrupt, InvalidRequest, RefConflict, RepositoryExists, RepositoryNotFound
from meshnode.base.ids import NodeId, RepositoryId, RepositoryName, parse_repository_id, parse_repository_name
from meshnode.core.keys import SOFT_DELETED, config_key, soft_delete_key
from meshnode.core.record import Record, consistent_nodes
from meshnode.core.request_marks import request_mark_key
from meshnode.core.round import WriteKind
from meshnode.core.soft_delete import SoftDelete, decode_soft_delete, encode_soft_delete
from meshnode.engine.ground.ranges import read_all
from meshnode.engine.ground.records import RecordAt
from meshnode.engine.write.api_writes import ApiWrites
from meshnode.engine.write.rounds import NameChange
from meshnode.engine.write.writer import Draft, Request
from meshnode.ports import Compare, Delete, Entry, Put, RefsSnapshot, WriteResult

log = logging.getLogger("meshnode.engine")


@dataclass(frozen=True, kw_only=True)
class SoftDeletes:
    """Deleted repositories of the cluster."""

    writes: ApiWrites

    async def page(self, after: str, limit: int) -> Sequence[SoftDelete]:
        """What can be brought back, by id, and has an id after `after`."""
        catalog = self.writes.writer.site.catalog
        found: list[SoftDelete] = []
        while len(found) < limit:
            page = await catalog.range(SOFT_DELETED, after=SOFT_DELETED + after if after else "", limit=limit)
            found += [one for one in map(_kept, page) if one is not None]
            if len(page) < limit:
                break
            after = page[-1].key.removeprefix(SOFT_DELETED)
        return found[:limit]

    def ends_at_ms(self, deleted: SoftDelete) -> int:
        """Until when it can be brought back, as far as this node's settings say."""
        return deleted.ends_at_ms(self.writes.settings.deleted_kept_ms)

    async def find(self, wanted: str) -> tuple[SoftDelete, Record]:
        """The deleted repository with this id, or that had this name.

        Raises:
            RepositoryNotFound: there is none. InvalidRequest: there are several; it names their ids.
        """
        try:
            (entry,) = await self.writes.writer.records.get([soft_delete_key(parse_repository_id(wanted))])
            entries = [] if entry is None else [entry]
            name = None
        except InvalidRequest:
            entries = await read_all(self.writes.writer.site.catalog, SOFT_DELETED)
            name = parse_repository_name(wanted)
        found = [one for one in map(_kept, entries) if one is not None and name in {None, one.name}]
        if len(found) > 1:
            newest = sorted(found, key=lambda one: -one.deleted_at_ms)
            raise InvalidRequest(
                "several deleted repositories had this name; say which one by its id, the last deleted first",
                name=wanted,
                ids=", ".join(one.repository for one in newest[:10]),
            )
        record = await self.writes.writer.records.find_by_id(found[0].repository) if found else None
        if record is None:
            raise RepositoryNotFound("no deleted repository with this name or id can be brought back", name=wanted)
        return found[0], record

    async def candidates(self, wanted: str) -> tuple[SoftDelete, list[NodeId]]:
        """The deleted repository, and the nodes that may lead a write of it, the preferred one first. Raises as `find`."""
        deleted, record = await self.find(wanted)
        membership = self.writes.writer.membership
        nodes = consistent_nodes(record, membership.partition(record.partition))
        return deleted, membership.ordered(list(nodes))

    async def undelete(self, wanted: str, name: RepositoryName | None, *, request_key: str, actor: str) -> WriteResult:
        """Bring a deleted repository back under a new id; `name` None: under the name that it had.

        Raises:
            RepositoryExists: the name is taken. Else as `find` and `ApiWrites.fork`.
        """
        asked = ("undelete", wanted, name or "")
        mark = request_mark_key(WriteKind.CREATE, asked, request_key=request_key, actor=actor)
        return await self.writes.once(mark, self._undelete(wanted, name, mark, Request(request_key, actor)))

    async def _undelete(
        self, wanted: str, name: RepositoryName | None, mark: str | None, request: Request
    ) -> WriteResult:
        deleted, _ = await self.find(wanted)
        key = soft_delete_key(deleted.repository)

        async def find() -> Record:
            return (await self.find(deleted.repository))[1]

        async def restore(repository: RepositoryId) -> NameChange:
            (entry,) = await self.writes.writer.records.get([key])
            now = None if entry is None else _kept(entry)
            if entry is None or now is None:
                raise RepositoryNotFound("the deleted repository is gone, or was brought back by somebody", name=wanted)
            return NameChange(
                compares=[Compare(key, entry.revision)],
                writes=[
                    Put(key, encode_soft_delete(replace(now, is_restored=True))),
                    *([] if now.config is None else [Put(config_key(repository), now.config)]),
                ],
            )

        try:
            return await self.writes.fork_found(find, name or deleted.name, mark, request, restore)
        except RepositoryExists as error:
            raise RepositoryExists(
                "another repository has the name; bring the deleted one back under another", **error.fields
            ) from error

    async def purge(self, wanted: str, *, request_key: str, actor: str) -> WriteResult:
        """Remove a deleted repository for good. Raises as `find`, and as every write."""
        mark = request_mark_key(WriteKind.DELETE, ("purge", wanted), request_key=request_key, actor=actor)
        return await self.writes.once(mark, self._purge(wanted, mark, Request(request_key, actor)))

    async def _purge(self, wanted: str, mark: str | None, request: Request) -> WriteResult:
        _, record = await self.find(wanted)
        result = await self.remove(record, request, mark, is_expired=False)
        if result is None:
            raise RepositoryNotFound("the deleted repository is gone already", name=wanted)
        return result

    async def remove(
        self, record: Record, request: Request, mark: str | None = None, *, is_expired: bool = True
    ) -> WriteResult | None:
        """Delete for good what is deleted and kept; None where it is not any more, or where it was brought back meanwhile and
        has not `is_expired` by that.
        """
        writer, key = self.writes.writer, soft_delete_key(record.repository)

        async def draft(at: RecordAt, _snapshot: RefsSnapshot | None) -> Draft | None:
            done, entry = await writer.records.get([mark or key, key])
            if mark is not None and done is not None:
                raise RefConflict("the same request took effect before")
            if at.record is None or at.record.is_live or entry is None:
                return None
            deleted = decode_soft_delete(entry.value)
            if deleted.is_restored and not is_expired:
                return None
            return Draft(
                kind=WriteKind.DELETE,
                name=deleted.name,
                names=NameChange(compares=[Compare(key, entry.revision)], writes=[Delete(key)]),
                mark=mark,
            )

        await writer.check_may_coordinate(record)
        return await writer.write_without_objects(record.key, draft, request, known=record)


def _kept(entry: Entry) -> SoftDelete | None:
    """What an entry says that can be brought back; None for what was, and for what a newer program wrote."""
    try:
        deleted = decode_soft_delete(entry.value)
    except Corrupt as error:
        log.warning("soft_delete_passed_over", extra={"key": entry.key, "error": str(error)})
        return None
    return None if deleted.is_restored else deleted
