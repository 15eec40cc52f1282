"""Has a node that keeps no positions take them away from the others, before it serves.

Its users would be shown and told things that no entry says. So whoever believes entries must have stopped by then.
"""

from __future__ import annotations

import logging
from typing import Final

from meshnode.base.errors import CatalogUnavailable, MeshError
from meshnode.core.keys import POSITIONS
from meshnode.core.position_agreement import SURE_MS, agreement_without, decode_agreement, encode_agreement
from meshnode.engine.ground.site import Site
from meshnode.ports import Compare, Put

log = logging.getLogger("meshnode.engine")

PAUSE_MS: Final = 500


async def abstain(site: Site) -> None:
    """Return when nobody counts on this node any more. Waits for a catalog that does not answer."""
    while True:
        try:
            return await _leave(site)
        except MeshError as error:
            log.warning("start_waits_for_catalog", extra={"error": str(error)})
        await site.clock.sleep(PAUSE_MS)


async def _leave(site: Site) -> None:
    """Write and wait even where the agreement says it already.

    It may have said so for a moment only; and whoever listed the nodes before this one joined may be about to turn positions on.
    """
    (entry,) = await site.catalog.get([POSITIONS])
    if entry is None:
        return
    agreement = decode_agreement(entry.value)
    write = Put(POSITIONS, encode_agreement(agreement_without(agreement, site.own)))
    if await site.catalog.transact([Compare(POSITIONS, entry.revision)], [write]) is None:
        raise CatalogUnavailable("the agreement on positions changed meanwhile")
    if agreement.is_on:
        log.warning(
            "positions_given_up", extra={"reason": "this node has no positions.url; set it, or turn reads.by back"}
        )
    if agreement.epoch:
        await site.clock.sleep(SURE_MS)
