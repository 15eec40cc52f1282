"""Keeps this node to what is agreed on positions, and keeps promises to users where the store does not.

    every REFRESH_MS: read the agreement -> keep positions, say so; come back after trouble; turn them on or off

    before a user is told anything:  the epoch that somebody may believe --> entry written --> told
                                     written it cannot be --> apart, in the catalog; SURE_MS later nobody believes --> told

What may be believed and when is decided in `core/position_agreement.py`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import field, replace
from typing import Final

from meshnode.base.errors import CatalogUnavailable, MeshError
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.formats import POSITIONS
from meshnode.core.keys import NODES
from meshnode.core.keys import POSITIONS as AGREEMENT
from meshnode.core.nodes import decode_node
from meshnode.core.position_agreement import (
    SURE_MS,
    AgreementView,
    PositionAgreement,
    agreement_apart,
    agreement_kept_by,
    agreement_on,
    decode_agreement,
    encode_agreement,
    view_after,
)
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.ranges import read_all
from meshnode.engine.ground.records import Records
from meshnode.engine.ground.site import Site
from meshnode.ports import Compare, Put
from meshnode.ports.positions import PositionStore, PositionsUnavailable

log = logging.getLogger("meshnode.engine")

REFRESH_MS: Final = 600
"""Three looks in the time for which one is good."""
KEEP_MS: Final = 1_000
"""How long the store may take to write an entry. One that takes longer is as good as none."""
CHECK_MS: Final = 5_000
"""How long a store that nobody relies on may take to answer, new connections included."""
RETURN_MS: Final = 5_000
"""Time after trouble before positions are kept again: a store that comes and goes costs more than none."""
TRIES_MAX: Final = 6
"""Turns of the loops below. Each ends in a change of the agreement, or in the end of an epoch."""


@dataclass(kw_only=True)
class PositionTrust:
    """What this node may believe of the store, and must write to it."""

    site: Site
    store: PositionStore
    records: Records
    membership: ClusterMembership
    is_wanted: Callable[[], bool]
    """Whether this node's settings have any read go by positions."""
    _view: AgreementView | None = field(default=None, init=False)
    _withdrawing: asyncio.Task[None] | None = field(default=None, init=False)
    _trouble_ms: int | None = field(default=None, init=False)
    """When the store failed last; None: it works, as far as is known."""

    @property
    def is_followed(self) -> bool:
        """Whether this node has anything to do with positions: it wants them, or the cluster has had them. Nobody can turn
        them on before this node says that it keeps them.
        """
        return self.membership.has_position_agreement or self.is_wanted()

    def start(self) -> None:
        """Begin to follow the agreement."""
        self.site.supervisor.keep("positions-agreement", self._follow_forever)

    def believed_epoch(self) -> str | None:
        """The epoch whose entries may be believed at this moment; None for none."""
        now_ms = self.site.clock.monotonic_ms()
        return None if self._view is None or self._trouble_ms is not None else self._view.believed_epoch(now_ms)

    def marked_epoch(self) -> str | None:
        """The epoch in which a write that begins now is to be marked; None where nobody believes any."""
        now_ms = self.site.clock.monotonic_ms()
        return None if self._view is None or self._trouble_ms is not None else self._view.kept_epoch(now_ms)

    async def keep(self, write: Callable[[str], Awaitable[None]]) -> None:
        """Write something into the epoch that somebody may believe, or see to it that nobody does. Then it may be told.

        Raises:
            CatalogUnavailable: neither can be made sure just now.
        """
        clock = self.site.clock
        if self._view is None and not self.is_followed:
            return
        for _ in range(TRIES_MAX):
            view = await self._current_view()
            epoch = view.kept_epoch(clock.monotonic_ms())
            if epoch is None:
                return
            if await self._is_written(write, epoch):
                if view.is_current(clock.monotonic_ms()):
                    return
            elif view.agreement.is_on:
                await self._withdraw()
            else:
                await clock.sleep(max(0, view.since_ms + SURE_MS - clock.monotonic_ms()))
        raise CatalogUnavailable("the positions of users can neither be kept nor given up just now; try again")

    async def _is_written(self, write: Callable[[str], Awaitable[None]], epoch: str) -> bool:
        if self._trouble_ms is not None:
            return False
        try:
            async with asyncio.timeout(KEEP_MS / 1000):
                await write(epoch)
        except (PositionsUnavailable, TimeoutError) as error:
            self.note_trouble(str(error))
            return False
        return True

    def note_trouble(self, reason: str) -> None:
        """Use the store no more until it has been looked at. `reason` "": it did not answer in time."""
        if self._trouble_ms is None:
            log.warning("positions_not_kept", extra={"reason": reason or "the store does not answer in time"})
        self._trouble_ms = self.site.clock.monotonic_ms()

    # ------------------------------------------------------------ the agreement

    async def _current_view(self) -> AgreementView:
        view = self._view
        if view is None or not view.is_current(self.site.clock.monotonic_ms()):
            return await self._read()
        return view

    async def _read(self) -> AgreementView:
        asked_ms = self.site.clock.monotonic_ms()
        (entry,) = await self.records.get([AGREEMENT])
        before = self._view
        if before is not None and before.asked_ms > asked_ms:
            return before  # a later look was faster
        agreement = None if entry is None else decode_agreement(entry.value)
        self._view = view_after(
            before,
            agreement,
            revision=0 if entry is None else entry.revision,
            asked_ms=asked_ms,
            answered_ms=self.site.clock.monotonic_ms(),
        )
        return self._view

    async def _write(self, view: AgreementView, agreement: PositionAgreement) -> AgreementView:
        """Put another agreement in the place of the one that was read; what holds then."""
        if agreement != view.agreement or not view.revision:
            await self.site.catalog.transact(
                [Compare(AGREEMENT, view.revision)], [Put(AGREEMENT, encode_agreement(agreement))]
            )
        return await self._read()

    async def _withdraw(self) -> None:
        """Have nobody believe positions any more; one change for all who wait for it."""
        if self._withdrawing is None or self._withdrawing.done():
            self._withdrawing = self.site.supervisor.spawn_apart("positions-withdraw", self._turn_off())
        await asyncio.shield(self._withdrawing)

    async def _turn_off(self) -> None:
        for _ in range(TRIES_MAX):
            view = await self._read()
            if not view.agreement.is_on:
                return
            try:
                view = await self._write(view, agreement_apart(view.agreement, self.site.own))
            except MeshError as error:
                log.info("positions_not_given_up_yet", extra={"error": str(error)})
            else:
                if not view.agreement.is_on:
                    log.warning("positions_given_up", extra={"epoch": view.agreement.epoch})
                    return
        raise CatalogUnavailable("the agreement on positions cannot be changed just now; try again")

    async def _follow_forever(self) -> None:
        while True:
            try:
                if self.is_followed:
                    await self._follow()
            except (MeshError, PositionsUnavailable) as error:
                log.info("positions_agreement_not_followed", extra={"error": str(error)})
            await self.site.clock.sleep(REFRESH_MS)

    async def _follow(self) -> None:
        """Read the agreement, and do this node's part in it."""
        view, own = await self._read(), self.site.own
        if not self.membership.settings().allows(POSITIONS):
            return
        agreement = view.agreement
        if not await self._is_able(agreement):
            if own not in agreement.apart and (agreement.is_on or own in agreement.keepers):
                await self._write(view, agreement_apart(agreement, own))
        elif own not in agreement.keepers or own in agreement.apart:
            if view.revision or self.is_wanted():
                await self._write(view, agreement_kept_by(agreement, own))
        elif agreement.turned_on_by == own and not self.is_wanted():
            await self._write(view, replace(agreement, turned_on_by=None))
        elif not agreement.is_on and self.is_wanted():
            await self._turn_on(view)

    async def _is_able(self, agreement: PositionAgreement) -> bool:
        """Whether the store can be used, and is the one agreed on; after trouble it is looked at when a while has passed."""
        now_ms = self.site.clock.monotonic_ms()
        if self._trouble_ms is not None and now_ms < self._trouble_ms + RETURN_MS:
            return False
        try:
            async with asyncio.timeout((KEEP_MS if agreement.is_on else CHECK_MS) / 1000):
                await (self.store.get(agreement.epoch, [""]) if agreement.is_on else self.store.check())
        except (PositionsUnavailable, TimeoutError) as error:
            self.note_trouble(str(error))
            return False
        self._trouble_ms = None
        return True

    async def _turn_on(self, view: AgreementView) -> None:
        """Begin a new epoch where nobody can believe the last one any more, and nobody is in the way."""
        if self.site.clock.monotonic_ms() < view.since_ms + SURE_MS:
            return
        listed = [decode_node(entry.value).node for entry in await read_all(self.site.catalog, NODES)]
        epoch = self.site.entropy.new_id()
        agreement = agreement_on(
            view.agreement, by=self.site.own, epoch=epoch, listed=listed, online=self.membership.online()
        )
        if agreement is None:
            return
        await self.store.begin(epoch)
        view = await self._write(view, agreement)
        if view.agreement.epoch == epoch:
            log.info("positions_kept", extra={"epoch": epoch, "nodes": sorted(agreement.keepers)})
