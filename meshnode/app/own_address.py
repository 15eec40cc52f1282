r"""Has the catalog name another address of this node, after its settings changed and the old one leads here no more.

    listed and configured differ --> the listed one leads here, or the configured one does not: it stays
                                 \-> LOOKS times in a row it is the other way round: the configured one is listed

So a setting that leads elsewhere, and that nobody has minded so far, does no harm.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import Final

from meshnode.auth.answers import CallFailed
from meshnode.auth.channel import HEALTH
from meshnode.base.ids import NodeId
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import ListenSettings
from meshnode.config.checks import is_loopback, parse_address
from meshnode.core.keys import node_key
from meshnode.core.nodes import Node, decode_node, encode_node
from meshnode.peer.channels import ChannelFactory
from meshnode.ports import Catalog, Clock, Compare, Put

log = logging.getLogger("meshnode.app")

LOOKS: Final = 3
"""Looks in a row after which it is not a name server that was away for a moment."""
LOOK_MS: Final = 3_000
REST_MS: Final = 60_000
"""Time to the next look where the listed address leads here: it may be given up later."""
CALL_MS: Final = 2_000


@dataclass(kw_only=True)
class OwnAddress:
    """Where others call this node."""

    own: NodeId
    listen: ListenSettings
    catalog: Catalog
    clock: Clock
    open_channel: ChannelFactory

    async def settle(self) -> None:
        """Return when the address that the settings name is listed. Raises MeshError: look again later."""
        wanted, lost, is_told = self.listen.grpc_url or self.listen.grpc, 0, False
        while parse_address(wanted)[1] != 0:  # else the system chooses the port
            (entry,) = await self.catalog.get([node_key(self.own)])
            listed = None if entry is None else decode_node(entry.value)
            if entry is None or listed is None or listed.grpc_url == wanted:
                return
            moved = replace(listed, grpc_url=wanted)
            lost = 0 if await self._leads_here(listed) else lost + 1
            if lost >= LOOKS and _is_for_others(moved, listed) and await self._leads_here(moved):
                change = Put(entry.key, encode_node(moved))
                if await self.catalog.transact([Compare(entry.key, entry.revision)], [change]) is not None:
                    log.info("grpc_url_changed", extra={"before": listed.grpc_url, "now": wanted})
            elif not is_told and lost in {0, LOOKS}:
                is_told = True
                log.warning("grpc_url_kept", extra={"listed": listed.grpc_url, "configured": wanted})
            await self.clock.sleep(LOOK_MS if lost else REST_MS)

    async def _leads_here(self, node: Node) -> bool:
        """Whether this node answers at an address; what anybody else says there is not believed."""
        channel = self.open_channel(node)
        try:
            await channel.unary(HEALTH, b"", timeout_ms=CALL_MS)
        except CallFailed as failed:
            return failed.was_answered
        finally:
            await channel.close()
        return True


def _is_for_others(moved: Node, listed: Node) -> bool:
    """An address that leads to whoever calls it is none for other machines."""
    return is_loopback(listed.grpc_url) or not is_loopback(moved.grpc_url)
