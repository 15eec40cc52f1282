"""Keeps repositories that follow another server like what is there, by the node that leads their writes.

    every `imports.mirror_interval_ms`: look there --> the same references? done
                                                   --> fetch what is new --> one round: references as they are over there

A mirror takes no other writes (`engine/write/ref_policy.py`), so nothing that somebody pushed is ever undone. Where two nodes take
themselves for the one that leads, or one was held up by its disk or a slow fetch, the first round wins: who looked before that
round writes nothing, for what it saw may be older. A server that shows nothing where there was something is not followed: it is
more often broken than emptied.

While a mirror is told of as failing, the next node in line tries too: the first may be cut off from its peers, and nobody else would
write to the repository and so put it out of line.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass, field
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import InvalidRequest, MeshError
from meshnode.base.ids import SYMBOLIC, NodeId, ObjectId, RepositoryId, parse_repository_id
from meshnode.config import ImportSettings
from meshnode.core.default_branch import BRANCHES
from meshnode.core.keys import CONFIGS, config_key, mirror_key
from meshnode.core.mirrors import MIRROR_ACTOR, MirrorState, decode_mirror_state, encode_mirror_state
from meshnode.core.record import Record, RepositoryState, consistent_nodes
from meshnode.core.refs import RefEdit
from meshnode.core.repository_config import decode_repository_config
from meshnode.core.round import WriteKind
from meshnode.engine.ground.entry_feed import EntryFeed
from meshnode.engine.ground.records import Found, RecordAt
from meshnode.engine.ground.site import Site
from meshnode.engine.write.delivery import Delivery
from meshnode.engine.write.edits import new_tips, plan_mirror
from meshnode.engine.write.writer import Draft, Request, Writer
from meshnode.ports import Compare, Put, RefsSnapshot, RemoteRepository, Remotes

log = logging.getLogger("meshnode.engine")

TICK_MS: Final = 1_000
AT_ONCE_MAX: Final = 4
HAVES_MAX: Final = 10_000
"""Objects that the other server is told of, so that it sends only what is new; half a megabyte."""
FAILURE_CHARACTERS_MAX: Final = 300


@dataclass(kw_only=True)
class Mirrors:
    """The mirrors that this node leads. Follows `configs/` (`engine/ground/entry_feed.py`)."""

    site: Site
    writer: Writer
    remotes: Remotes
    settings: ImportSettings
    _due_ms: dict[RepositoryId, int] = field(default_factory=dict, init=False)
    """When each mirror of the cluster is to be looked at next."""
    _seen: set[RepositoryId] | None = field(default=None, init=False)
    _running: set[RepositoryId] = field(default_factory=set, init=False)

    def start(self) -> None:
        """Begin to follow."""
        EntryFeed(site=self.site, prefix=CONFIGS, followers=(self,)).start()
        self.site.supervisor.keep("mirrors", self._run_forever)

    def restarted(self) -> None:
        """All configurations come again."""
        self._seen = set()

    def took(self, key: str, value: bytes | None) -> None:
        """A repository is configured, or no more. One that cannot be read is not followed."""
        try:
            repository = parse_repository_id(key.removeprefix(CONFIGS))
            is_mirror = value is not None and bool(decode_repository_config(value).mirror_of)
        except MeshError as error:
            log.warning("mirror_not_understood", extra={"key": key, "error": str(error)})
            return
        if not is_mirror:
            self._due_ms.pop(repository, None)
            return
        if self._seen is not None:
            self._seen.add(repository)
        wait_ms = self.site.entropy.below(self.settings.mirror_interval_ms)  # so that they do not all come at once
        self._due_ms.setdefault(repository, self.site.clock.monotonic_ms() + wait_ms)

    def completed(self) -> None:
        """Everything that there was has come."""
        seen, self._seen = self._seen or set(), None
        for repository in self._due_ms.keys() - seen:
            del self._due_ms[repository]

    async def _run_forever(self) -> None:
        while True:
            await self.site.clock.sleep(TICK_MS)
            now_ms = self.site.clock.monotonic_ms()
            due = [one for one, due_ms in self._due_ms.items() if due_ms <= now_ms and one not in self._running]
            due.sort(key=self._due_ms.__getitem__)  # who waits longest comes first
            for repository in due[: AT_ONCE_MAX - len(self._running)]:
                self._running.add(repository)
                self.site.supervisor.spawn("push-mirror", self._follow(repository))

    async def _follow(self, repository: RepositoryId) -> None:
        """Look at a mirror's turn whether it is this node's, and bring it up to date."""
        try:
            record = await self.writer.records.find_by_id(repository)
            if record is None or record.state is not RepositoryState.ACTIVE:
                return
            line = self._line(record)
            is_leading = self.site.own in line[:1]
            if not is_leading and not (self.site.own in line[1:2] and await self._told_failure(repository)):
                return
            at = await self.writer.records.read(record.key)
            if at.record is None or not at.config.mirror_of:
                return
            failure = ""
            try:
                if await self.update(at.record, at.config.mirror_of):
                    log.info("mirror_updated", extra={"repository": record.name})
            except MeshError as error:
                failure = str(error)[:FAILURE_CHARACTERS_MAX]
                log.warning("mirror_failed", extra={"repository": record.name, "error": failure})
            if is_leading or not failure:
                await self._tell(repository, failure, at.config_revision)
        except MeshError as error:
            log.info("mirror_postponed", extra={"repository": repository, "error": str(error)})
        finally:
            self._running.discard(repository)
            if repository in self._due_ms:
                self._due_ms[repository] = self.site.clock.monotonic_ms() + self.settings.mirror_interval_ms

    def _line(self, record: Record) -> list[NodeId]:
        """The nodes that may lead it, in their order."""
        membership = self.writer.membership
        nodes = consistent_nodes(record, membership.partition(record.partition))
        return [node for node in nodes if membership.takes_work(node)]

    async def _told_failure(self, repository: RepositoryId) -> str | None:
        """Why it did not follow the last time; "": it did; None: nothing is told yet."""
        (entry,) = await self.writer.records.get([mirror_key(repository)])
        return None if entry is None else decode_mirror_state(entry.value).failure

    async def update(self, record: Record, url: str) -> bool:
        """Make a repository's references what they are at `url`; whether they were changed.

        Nothing is written once there is a later round than that of `record`. Raises as `Remotes.look` and `Writer.write`.
        """
        remote = await self.remotes.look(url)
        _, snapshot = await self.writer.base(record.key)
        edits = await _plan(snapshot, remote)
        if not edits:
            return False
        if not remote.references or remote.object_format != record.object_format:
            raise InvalidRequest("the other server shows another repository than before, or none; nothing was changed")
        wants, haves = await in_background(len(snapshot.refs) + len(edits), _question, snapshot, edits)

        async def draft(at: RecordAt, snapshot: RefsSnapshot, has_pack: bool) -> Draft | None:
            assert at.record is not None
            is_current = at.config.mirror_of == url and at.record.generation == record.generation
            edits = await _plan(snapshot, remote) if is_current else ()
            return Draft(kind=WriteKind.UPDATE, name=at.record.name, edits=edits, has_pack=has_pack) if edits else None

        async def request() -> Request:
            return Request("", MIRROR_ACTOR)

        async with AsyncExitStack() as stack:
            pack = None
            if wants:
                pack = await stack.enter_async_context(aclosing(self.remotes.fetch(remote, wants, haves)))
            return await Delivery.to(self.writer, Found(record)).run(pack, edits, draft, request) is not None

    async def _tell(self, repository: RepositoryId, failure: str, config_revision: int) -> None:
        """Note how it went, where that is news and the repository is still configured as it was."""
        if await self._told_failure(repository) == failure:
            return
        state = MirrorState(node=self.site.own, failure=failure, since_ms=self.site.clock.wall_ms())
        await self.site.catalog.transact(
            [Compare(config_key(repository), config_revision)],
            [Put(mirror_key(repository), encode_mirror_state(state))],
        )


def _question(snapshot: RefsSnapshot, edits: Sequence[RefEdit]) -> tuple[list[ObjectId], list[ObjectId]]:
    """What is wanted, and what is here already: first where the references were that move, then branches, for new work stands on those."""
    known = {*snapshot.refs.values(), *snapshot.peeled.values()}
    moved = [edit.old for edit in edits if edit.old]
    branches = [value for name, value in snapshot.refs.items() if name.startswith(BRANCHES)]
    values = dict.fromkeys([*moved, *branches, *snapshot.refs.values()])
    haves = [ObjectId(value) for value in values if not value.startswith(SYMBOLIC)]
    return [oid for oid in new_tips(edits)[0] if oid not in known], haves[:HAVES_MAX]


async def _plan(snapshot: RefsSnapshot, remote: RemoteRepository) -> tuple[RefEdit, ...]:
    size = len(snapshot.refs) + len(remote.references)
    return await in_background(size, plan_mirror, snapshot, remote.references, remote.default_branch)
