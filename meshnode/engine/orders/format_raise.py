"""Raises the cluster's format level when every node runs a program that knows the next one (`core/formats.py`).

    every listed node up, and all know more --> audit entry --> one compare-and-set of the cluster's entry

A node that is away counts as one that knows nothing new: nobody can tell which program it comes back with. So the way back to
an older program stays open until all are seen with the newer one at once, and is shut by the same write that lets new things
be written: from then on a program that does not know the level cannot read the cluster's entry, and does not start.

Rule: the write names the entry that says of each node that it is up. One that has stopped since, perhaps to be set back, is in
the way. (Of more nodes than a transaction can name, the rest are as they were read a moment before. So is a node that was
killed, as long as its lease lasts, and a machine that joins just then. An old program that comes up in such a moment refuses
what it cannot read.)
"""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.audit import AuditEntry
from meshnode.core.cluster import decode_settings, encode_settings, level_known_to_all
from meshnode.core.keys import CLUSTER, NODES, ONLINE
from meshnode.core.nodes import decode_node, decode_online
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.ranges import read_all
from meshnode.engine.ground.site import Site
from meshnode.engine.orders.audit import AuditTrail
from meshnode.ports import Compare, Put

log = logging.getLogger("meshnode.engine")

COMPARES_MAX: Final = 64
"""Most conditions that one transaction may have (port Catalog)."""
AUDIT_MS: Final = 2_000


@dataclass(kw_only=True)
class FormatRaise:
    """Looks whether the level can be raised, and raises it. Who plans moves does so; two at once do no harm."""

    site: Site
    membership: ClusterMembership
    audit: AuditTrail

    async def run_if_due(self) -> bool:
        """Raise the level where this node's view of the cluster says that it can be; whether it was.

        Raises:
            CatalogUnavailable, OutcomeUnknown: look again later.
        """
        membership = self.membership
        if membership.settings().allows(level_known_to_all(membership.nodes(), membership.online())):
            return False
        (entry,) = await self.site.catalog.get([CLUSTER])
        if entry is None:
            return False
        listed = [decode_node(one.value).node for one in await read_all(self.site.catalog, NODES)]
        leases = await read_all(self.site.catalog, ONLINE)
        before = decode_settings(entry.value)
        level = level_known_to_all(listed, {one.node: one for one in (decode_online(lease.value) for lease in leases)})
        if before.allows(level):
            return False
        compares = [Compare(one.key, one.revision) for one in (entry, *leases)]
        write = Put(CLUSTER, encode_settings(replace(before, format_level=level)))
        return await self._write(compares[:COMPARES_MAX], write, before.format_level, level)

    async def _write(self, compares: list[Compare], write: Put, before: int, level: int) -> bool:
        """Write the new level, with an entry in the audit log: nobody can go back behind it."""
        clock, who = self.site.clock, f"node:{self.site.own}"
        started_ms = clock.monotonic_ms()
        draft = AuditEntry(
            sequence=0,
            act_id=self.site.entropy.new_id(),
            at_ms=clock.wall_ms(),
            node=self.site.own,
            who=who,
            key_id="",
            actor=who,
            peer="",
            method="raise format level",
            request={"before": str(before), "after": str(level)},
            request_id="",
        )
        action = await self.audit.begin(draft, timeout_ms=AUDIT_MS)

        async def end(outcome: str, detail: str) -> None:
            took_ms = clock.monotonic_ms() - started_ms
            await self.audit.finish(action, outcome=outcome, detail=detail, facts={}, took_ms=took_ms)

        try:
            revision = await self.site.catalog.transact(compares, [write])
        except MeshError as error:
            await end(error.code, error.message)
            raise
        if revision is None:
            await end("ABORTED", "a node stopped, or the cluster's entry changed meanwhile")
            return False
        log.info("format_level_raised", extra={"before": before, "after": level})
        await end("OK", "")
        return True
