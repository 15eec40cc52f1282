"""What nearly every part of the engine needs: whose node it is, and the world as this process reaches it."""

from __future__ import annotations

from meshnode.base.ids import NodeId
from meshnode.base.quick_dataclass import dataclass
from meshnode.engine.ground.meter import Meter
from meshnode.engine.ground.own_clock import OwnClock
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.ports import Catalog, Clock, Entropy


@dataclass(frozen=True, kw_only=True, slots=True)
class Site:
    """One node's place in the world; made once and handed to each part."""

    own: NodeId
    catalog: Catalog
    clock: Clock
    own_clock: OwnClock
    entropy: Entropy
    supervisor: Supervisor
    meter: Meter
