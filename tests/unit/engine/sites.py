"""A `Site` for a part that is tested alone; what a test does not name is not to be used."""

from __future__ import annotations

from typing import Any

from meshnode.base.ids import NodeId
from meshnode.engine.ground.meter import NullMeter
from meshnode.engine.ground.own_clock import OwnClock
from meshnode.engine.ground.site import Site
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.engine.ground.system import SystemClock, SystemEntropy


def a_site(own: NodeId, **parts: Any) -> Site:
    world: dict[str, Any] = {
        "catalog": None,
        "clock": SystemClock(),
        "own_clock": OwnClock(SystemClock()),
        "entropy": SystemEntropy(),
        "supervisor": Supervisor(),
        "meter": NullMeter(),
    }
    return Site(own=own, **world | parts)
