"""Looks at the cluster once more when a pack has taken long to come: a hiccup of seconds is not to cost an upload of minutes.

    pack is here --> can this node lead, and do the streams that it went on still reach a quorum? --yes--> round
                       | no
                     can it lead, and does a quorum answer? --yes--> `CutOff`: the leader sends the pack anew
                       | no
                     look again, for as long as the pack took, 30 s at most

It decides nothing: the round checks all of it again, and says why where the wait was in vain.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from typing import Final

from meshnode.base.errors import CatalogUnavailable, PeerUnavailable, QuorumLost, ReadOnly, ReplicaBehind
from meshnode.base.ids import NodeId
from meshnode.base.waits import patience_s
from meshnode.core.quorum import has_quorum
from meshnode.core.record import consistent_nodes
from meshnode.core.round import ReplicaKey
from meshnode.engine.write.shipping import Shipment
from meshnode.engine.write.writer import Writer

LONG_MS: Final = 1_000
"""A pack that came sooner is sent again at little cost."""
WAIT_MS_MAX: Final = 30_000
LOOK_MS: Final = 250


class CutOff(QuorumLost):
    """A quorum is there, and too few of it have the pack. No round was sent."""


async def await_quorum(writer: Writer, key: ReplicaKey, shipment: Shipment, *, took_ms: int) -> None:
    """Return when the round of a pack that took `took_ms` to come is likely to be published, or when waiting is over.

    Raises CutOff.
    """
    if took_ms < LONG_MS:
        return
    clock = writer.site.clock
    ends_ms = clock.monotonic_ms() + 1_000 * patience_s(min(took_ms, WAIT_MS_MAX) / 1_000)
    while True:
        with suppress(ReplicaBehind, ReadOnly, CatalogUnavailable):
            voters, replicas = await _voters(writer, key)
            have_it = voters & {writer.site.own, *shipment.reached}
            if has_quorum(have_it, replicas):
                return
            if has_quorum([*have_it, *await _answering(writer, voters - have_it)], replicas):
                raise CutOff("quorum lost, nothing was written: the pack did not reach enough replicas; try again")
        if clock.monotonic_ms() >= ends_ms:
            return
        await clock.sleep(LOOK_MS)


async def _answering(writer: Writer, nodes: Collection[NodeId]) -> list[NodeId]:
    """Those that a pack could be sent to now. A node that has died is online until its lease ends."""
    membership, found = writer.membership, []
    for node in sorted(nodes):
        if node in membership.online() and not membership.is_suspect(node):
            with suppress(PeerUnavailable):
                await writer.peers.ping(node)
                found.append(node)
    return found


async def _voters(writer: Writer, key: ReplicaKey) -> tuple[set[NodeId], tuple[NodeId, ...]]:
    """Whose votes would count now, and all replicas. Raises as `Writer.base` where this node cannot lead."""
    at = await writer.records.read(key)
    if at.record is None:
        return set(at.partition.replicas), at.partition.replicas
    await writer.base(key, at.record)
    return set(consistent_nodes(at.record, at.partition)), at.partition.replicas
