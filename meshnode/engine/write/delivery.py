"""Objects from where they come into being to every replica, then one round: the one path of pushes and operations.

    pack --> ingest (git indexes) + shipment (raw bytes to the others) --> index to the others --> connectivity
         --> write slot --> draft --> connectivity, where references moved --> round

Where some of the new values are not whole and the rest is wanted, the rest is packed anew and goes the same way from the
beginning: what only the others lead to ends with the first try, here and at every replica.

A round that another one overtakes goes that way again too, with the pack as it came: its sender need not have it any more.
So does a pack that took long, and whose streams to the others broke meanwhile (`long_arrivals.py`).

Until a round is sent, whoever runs a delivery may be cancelled and nothing is left; from then on (`is_deciding`) it
ends by itself and must not be.
"""

from __future__ import annotations

import logging
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from functools import partial
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import Fenced, InvalidRequest, QuorumLost
from meshnode.base.ids import Generation, ObjectId, RefName, RepositoryName, RoundId
from meshnode.base.waits import patience_s
from meshnode.core.formats import SHARED_ROUNDS
from meshnode.core.record import Record
from meshnode.core.refs import RefEdit
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.records import Found, RecordAt
from meshnode.engine.replica.own_faults import check_files, own_faults_first
from meshnode.engine.write.broken_tips import find_reasons
from meshnode.engine.write.edits import new_tips
from meshnode.engine.write.links import Passage
from meshnode.engine.write.long_arrivals import CutOff, await_quorum
from meshnode.engine.write.ref_policy import check_input_size
from meshnode.engine.write.shared_rounds import MEDIUM_BYTES_MAX, SHARED_CHANGES_MAX, SMALL_BYTES_MAX, SharedRounds
from meshnode.engine.write.shipping import CHUNK_BYTES, Shipment
from meshnode.engine.write.small_writes import NeedsGit, SmallWrite
from meshnode.engine.write.writer import ATTEMPTS_MAX, Draft, Request, Writer
from meshnode.ports import (
    Built,
    KeptPack,
    PackFix,
    PackIngest,
    RefsSnapshot,
    Sender,
    SmallPush,
    StageChunk,
    StageFix,
    WholePack,
    WriteResult,
)

log = logging.getLogger("meshnode.engine")

LOOK_BYTES: Final = 16 << 20
"""How much of a pack comes between two looks at how much may."""

_Pack = AsyncIterator[bytes] | WholePack | None
MakeDeliveryDraft = Callable[[RecordAt, RefsSnapshot, bool], Awaitable[Draft | None]]
"""As `writer.MakeDraft`; the last argument tells whether objects came."""


class PackRefused(InvalidRequest):
    """Git would not take the pack itself, whatever it was to be used for."""


LeaveOut = Callable[[Mapping[RefName, str]], bool]
"""Told which references cannot have their new values, and why; whether the others are wanted."""


class _NotWhole(Exception):
    """Objects came, and not all that the new values lead to."""

    def __init__(self, ingest: PackIngest, reasons: Mapping[RefName, str]) -> None:
        super().__init__(reasons)
        self.ingest = ingest
        self.reasons = reasons


class Delivery:
    """One write that may bring objects. Runs once."""

    def __init__(
        self,
        writer: Writer,
        record: Record | None,
        name: RepositoryName,
        key: ReplicaKey,
        object_format: str,
        *,
        sender: Sender = Sender.USER,
    ) -> None:
        """`record` None: the write creates the repository; its draft then sees no references."""
        self._writer = writer
        self._record = record
        self._name = name
        self.key: Final = key
        self._object_format = object_format
        self._sender = sender
        self.pack_id = ""
        """Checksum of the pack that came; known when the draft and the request are made."""
        self.is_deciding = False
        self.is_abandoned = False
        """Nobody waits any more: a round that is overtaken is the last one."""
        self.attempts_max = ATTEMPTS_MAX
        """How many of its rounds may be overtaken."""
        self._round_ids = [writer.new_round_id()]
        self._size_bytes = 0
        """Size of the pack, as it came."""
        self._ingest_checked: PackIngest | None = None
        """What took in the pack that came, once that was checked."""
        self._kept: KeptPack | None = None
        """The pack that came, until the delivery ends."""
        self._passage: Passage | None = None
        self._found: Found | None = None

    @classmethod
    def to(cls, writer: Writer, found: Found) -> Delivery:
        """One write to a repository that exists."""
        record = found.record
        delivery = cls(writer, record, record.name, record.key, record.object_format)
        delivery._found = found
        return delivery

    @property
    def round_id(self) -> RoundId:
        """Id of the round that is being made, or was made last."""
        return self._round_ids[-1]

    async def run(
        self,
        pack: AsyncIterator[bytes] | None,
        edits: Sequence[RefEdit],
        make_draft: MakeDeliveryDraft,
        make_request: Callable[[], Awaitable[Request]],
        *,
        shallow: Collection[ObjectId] = (),
        leave_out: LeaveOut | None = None,
        shared: SharedRounds | None = None,
        deleted: Sequence[RefName] = (),
    ) -> WriteResult | None:
        """Take the objects in, check that the new values of `edits` are whole, and write what `make_draft` says.

        `shared`: where the write may wait for others, if it is small; one that creates its repository goes whole, and alone.
        `edits` and `deleted` then name every reference that it may change. `make_draft` may be called again. `shallow`:
        commits at which the sender's history ends. `leave_out` None: one value that is not whole refuses the write. None where
        the draft found nothing to do.

        Raises:
            PackRefused: as `PackIngest.write`, `finish` and `check_limits`. InvalidRequest: as `PackIngest.check_connected`.
            MeshError: as `Writer.write`.
        """
        writer, key = self._writer, self.key
        line: AbstractAsyncContextManager[None] = nullcontext()
        is_small = len(edits) + len(deleted) <= SHARED_CHANGES_MAX
        whole: WholePack | None = None
        if shared is not None and is_small and shared.is_allowed:
            bytes_max = SMALL_BYTES_MAX if self._record is None else MEDIUM_BYTES_MAX
            try:
                head, pack = (b"", None) if pack is None else await _begin(pack, bytes_max)
            except InvalidRequest as error:  # the client's end of it broke
                raise PackRefused(error.message, **error.fields) from error
            if head is not None and self._record is None:
                whole = await self._read_first(head, edits)
            elif head is not None:
                with suppress(NeedsGit), shared.room_for(len(head)):
                    return await self.share(shared, head, edits, make_draft, make_request, deleted=deleted)
            if head is not None and len(head) <= SMALL_BYTES_MAX and whole is None:
                line = shared.at_git.place(self._name, (await make_request()).actor)
        await self._catch_up()
        counted = None if pack is None else self._counted(pack)
        attempt = partial(self._try, make_draft=make_draft, make_request=make_request)
        try:
            async with line, self._room_for(whole, make_request), own_faults_first(writer.replicas, key):
                return await self._persist(
                    whole or counted, partial(attempt, edits=edits, shallow=shallow, leave_out=leave_out)
                )
        except _NotWhole as found:
            assert leave_out is not None
            rest = [edit for edit in edits if edit.name not in found.reasons] if leave_out(found.reasons) else []
            self._round_ids.append(writer.new_round_id())
            again = found.ingest.pack_of((await in_background(len(rest), new_tips, rest))[0]) if rest else None
            return await self._persist(again, partial(attempt, edits=rest))
        finally:
            for round_id in self._round_ids:
                if round_id != self.round_id or not self.is_deciding:
                    await writer.replicas.clean_up(writer.replicas.disk.store.discard(key, round_id))

    async def share(
        self,
        shared: SharedRounds,
        data: bytes | Built,
        edits: Sequence[RefEdit],
        make_draft: MakeDeliveryDraft,
        make_request: Callable[[], Awaitable[Request]],
        *,
        deleted: Sequence[RefName] = (),
        near: Sequence[ObjectId] = (),
    ) -> WriteResult | None:
        """Write together with others, where that is allowed. `near` as of `PackStore.read_small`.

        Raises NeedsGit: nothing was done, and `run` may follow; else as `run`.
        """
        writer, packs, key = self._writer, self._writer.replicas.disk.packs, self.key
        names = [*(edit.name for edit in edits), *deleted]

        async def draft(at: RecordAt, snapshot: RefsSnapshot) -> Draft | None:
            if self.is_abandoned:
                raise Fenced("nothing was written: another write came first, and nobody waits for this one")
            if not isinstance(data, bytes) and 0 < at.config.input_bytes_max < small.size_bytes:
                raise NeedsGit  # which makes deltas of it
            check_input_size(at.config, small.size_bytes)
            return await make_draft(at, snapshot, small.size_bytes > 0)

        writer.peers.begin_write(key.repository)
        try:
            async with own_faults_first(writer.replicas, key):
                small = await self._read_small(data, edits, names, near)
                write = SmallWrite(
                    pack=small,
                    names=names,
                    make_draft=draft,
                    request=await make_request(),
                    on_deciding=self._on_deciding,
                    since_ms=writer.site.clock.monotonic_ms(),
                    found=self._found,
                    rounds_left=self.attempts_max,
                )
                return await shared.write(key, write)
        except NeedsGit:
            self.is_deciding = False  # it may have been sent with others once, and been overtaken
            raise
        except QuorumLost as lost:
            if not isinstance(data, bytes) or len(data) <= SMALL_BYTES_MAX or self.is_abandoned:
                raise
            self.is_deciding = False
            raise NeedsGit from lost  # the link may be too thin to bring it within the time for a vote
        finally:
            packs.release_small(key, self.round_id)
            writer.peers.end_write(key.repository)

    @asynccontextmanager
    async def _room_for(
        self, first: WholePack | None, make_request: Callable[[], Awaitable[Request]]
    ) -> AsyncIterator[None]:
        """Hold room on the link for the pack that travels with a repository's first round, if there is one. Raises Overloaded."""
        if first is None:
            yield
            return
        replicas = self._writer.membership.partition(self.key.home).replicas
        with self._writer.links.passage(replicas, len(first.data)) as passage:
            if not passage.take():
                await passage.wait((await make_request()).actor, patience_s(math.inf))
            self._passage = passage
            yield

    async def _read_small(
        self, data: bytes | Built, edits: Sequence[RefEdit], names: Sequence[RefName], near: Sequence[ObjectId]
    ) -> SmallPush:
        """What comes, checked in memory. Raises NeedsGit, PackRefused."""
        tips, commits = new_tips(edits)
        try:
            small = await self._writer.replicas.disk.packs.read_small(
                self.key, self.round_id, data, tips, commits=commits, names=names, near=near, catch_up=self._catch_up
            )
        except InvalidRequest as error:
            raise PackRefused(error.message, **error.fields) from error
        if small is None:
            raise NeedsGit
        self.pack_id = small.pack_id
        return small

    async def _catch_up(self) -> None:
        """What comes may lean on what the last write brought, and that is applied a moment after its answer."""
        if self._record is not None:
            await self._writer.catch_up(self._record)

    async def _read_first(self, data: bytes, edits: Sequence[RefEdit]) -> WholePack | None:
        """The small pack of a new repository, checked, as it travels with its round; None where git must check it. Raises PackRefused."""
        packs = self._writer.replicas.disk.packs
        tips, commits = new_tips(edits)
        try:
            small = await packs.read_first(data, self._object_format, tips, commits=commits)
        except InvalidRequest as error:
            raise PackRefused(error.message, **error.fields) from error
        if small is None:
            return None
        self.pack_id, self._size_bytes = small.pack_id, small.size_bytes
        return packs.join([small], self._object_format)

    async def _persist(
        self, pack: _Pack, attempt: Callable[[_Pack], Awaitable[WriteResult | None]]
    ) -> WriteResult | None:
        """`attempt`, again where the pack was cut off from the others, or the round is overtaken.

        Not a create that was overtaken: its id is never used again once it was fenced off.
        """
        try:
            for _ in range(1, self.attempts_max):
                try:
                    return await attempt(pack)
                except CutOff:
                    log.info("pack_sent_again", extra={"repository": self._name})
                except Fenced:
                    if self._record is None or self.is_abandoned:
                        raise
                self.is_deciding, self._ingest_checked = False, None
                self._round_ids.append(self._writer.new_round_id())
                if self._record is not None:
                    self._record = (await self._writer.base(self.key))[0]
                pack = None if self._kept is None else self._kept.read()
            return await attempt(pack)
        finally:
            kept, self._kept = self._kept, None
            if kept is not None:
                await kept.close()

    async def _try(
        self,
        pack: _Pack,
        edits: Sequence[RefEdit],
        make_draft: MakeDeliveryDraft,
        make_request: Callable[[], Awaitable[Request]],
        *,
        shallow: Collection[ObjectId] = (),
        leave_out: LeaveOut | None = None,
    ) -> WriteResult | None:
        """One round, from its first byte on. Raises as `run`; _NotWhole where there is somebody to `leave_out`."""
        writer, key = self._writer, self.key
        began_ms = writer.site.clock.monotonic_ms()
        async with writer.shipment(key, self.round_id, self._object_format, self._record) as shipment:
            has_pack = await self._receive(shipment, pack, edits, shallow=shallow, leave_out=leave_out)
            await shipment.let_arrive()
            if self._kept is not None:
                await await_quorum(writer, key, shipment, took_ms=writer.site.clock.monotonic_ms() - began_ms)

            async def draft(at: RecordAt, snapshot: RefsSnapshot | None) -> Draft | None:
                check_input_size(at.config, self._size_bytes)
                drafted = await make_draft(at, snapshot or self._nothing(), has_pack)
                if drafted is not None and snapshot is not None and self._ingest_checked is not None:
                    await self._ingest_checked.check_again()
                return drafted

            return await writer.write(
                key, self.round_id, shipment, draft, request=await make_request(), on_deciding=self._on_deciding
            )

    def _on_deciding(self) -> None:
        self.is_deciding = True

    def _nothing(self) -> RefsSnapshot:
        """The references of a repository that is being created."""
        return RefsSnapshot(generation=Generation(0), refs={}, peeled={}, object_format=self._object_format)

    async def _receive(
        self,
        shipment: Shipment,
        pack: _Pack,
        edits: Sequence[RefEdit],
        *,
        shallow: Collection[ObjectId],
        leave_out: LeaveOut | None,
    ) -> bool:
        """Take the pack in and check what it brings; whether there was one."""
        disk = self._writer.replicas.disk
        if isinstance(pack, WholePack):
            assert self._passage is not None
            await shipment.bring(pack, self._passage)
            await disk.packs.take_whole(self.key, shipment.round_id, self._object_format, pack)
            return True
        oids, commits = await in_background(len(edits), new_tips, edits)
        if pack is None:
            if oids:
                await disk.packs.check_tips(self.key, oids, commits=commits)
            return False
        ingest = await disk.packs.open_ingest(
            self.key, shipment.round_id, self._object_format, shallow=shallow, sender=self._sender
        )
        try:
            fix = await self._ingest(ingest, pack, shipment)
            if oids:
                try:
                    await ingest.check_connected(oids, commits=commits)
                except InvalidRequest as error:
                    if leave_out is None:
                        raise
                    await check_files(self._writer.replicas, self.key, error)
                    raise _NotWhole(ingest, await find_reasons(ingest, edits, error)) from error
                self._ingest_checked = ingest if fix is not None else None
            if self._kept is None:
                self._kept = await ingest.keep()
            return fix is not None
        finally:
            await ingest.close()

    def _name_of(self, ingest: PackIngest, fix: PackFix) -> str:
        """What a repetition of the pack is recognised by, whoever takes it in: the checksum that it came with. Older programs
        know a pack only as git has completed it.
        """
        if not self._writer.membership.settings().allows(SHARED_ROUNDS):
            return fix.pack_id
        return ingest.checksum.hex()

    async def _ingest(self, ingest: PackIngest, pack: AsyncIterator[bytes], shipment: Shipment) -> PackFix | None:
        try:
            async for data in pack:
                for start in range(0, len(data), CHUNK_BYTES):
                    chunk = data[start : start + CHUNK_BYTES]
                    await ingest.write(chunk)
                    await shipment.offer(StageChunk(chunk))
            fix = await ingest.finish()
            if fix is not None:
                self.pack_id = self.pack_id or self._name_of(ingest, fix)
                await shipment.ship_index(ingest, StageFix(fix))  # completed over there while this node checks on
                await ingest.check_limits()
        except InvalidRequest as error:
            raise PackRefused(error.message, **error.fields) from error
        return fix

    async def _counted(self, pack: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """Look now and then how large a pack may be while it comes. The write slot decides; this saves the bytes."""
        async for data in pack:
            before, self._size_bytes = self._size_bytes, self._size_bytes + len(data)
            if self._record is not None and self._size_bytes // LOOK_BYTES != before // LOOK_BYTES:
                check_input_size((await self._writer.records.read(self.key)).config, self._size_bytes)
            yield data


async def _begin(pack: AsyncIterator[bytes], bytes_max: int) -> tuple[bytes | None, AsyncIterator[bytes]]:
    """All of a pack of at most `bytes_max`, None for a larger one; and the pack as it was."""
    pieces: list[bytes] = []
    size = 0
    async for data in pack:
        pieces.append(data)
        size += len(data)
        if size > bytes_max:
            return None, _chained(pieces, pack)
    return b"".join(pieces), _chained(pieces, None)


async def _chained(pieces: Sequence[bytes], rest: AsyncIterator[bytes] | None) -> AsyncIterator[bytes]:
    for data in pieces:
        yield data
    if rest is not None:
        async for data in rest:
            yield data
