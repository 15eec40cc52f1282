"""Asks all the time which repositories are not well, and says how long a victim's copies were bad before it was named.

faults:   |---- node away ----|        counted from the fault's begin, without the time in which another one went on:
answers:  -  -  n2 n2 n2 n2 n2 -       who is cut off from all others, or starts, can neither ask nor tell
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.cli.client import ClusterClient
from meshnode.cli.unhealthy import METHOD
from meshnode.v1 import cluster_health_pb2 as pb
from tests.chaos.cluster import ChaosCluster
from tests.chaos.etcd import MEMBERS
from tests.chaos.history import FaultEvent, History, Named
from tests.chaos.plan import Kind

NAMED_S: Final = 10.0
"""Until then a node whose copies are no good is named."""
WATCHED: Final = frozenset({Kind.AWAY.value, Kind.ABSENT_FILE.value, Kind.EXPIRED_CERTIFICATE.value})
"""Faults that make a node's copies bad for longer than that, unless they are mended."""
_PAUSE_S: Final = 0.25
_CALL_MS: Final = 2_000


async def watch(cluster: ChaosCluster, history: History) -> None:
    """Note who is named, until cancelled."""
    assert cluster.target is not None
    async with ClusterClient(cluster.target) as client:
        while True:
            request = pb.ListUnhealthyRepositoriesRequest()
            try:
                answer = await client.call(METHOD, request, pb.ListUnhealthyRepositoriesResponse, timeout_ms=_CALL_MS)
                named = {fault.node for one in answer.repositories for fault in one.faults}
                if not history.named or history.named[-1].nodes != named:
                    history.named.append(Named(at=history.now(), nodes=frozenset(named)))
            except MeshError as error:
                history.note_failed_read(f"health: {error.message}")
            await asyncio.sleep(_PAUSE_S)


@dataclass(frozen=True, kw_only=True)
class Naming:
    """What became of one fault."""

    fault: FaultEvent
    was_named: bool
    """False: the fault was over before."""
    after_s: float

    @property
    def is_late(self) -> bool:
        """Whether it took longer than it may."""
        return self.after_s > NAMED_S


def judge_naming(history: History, until: float) -> list[Naming]:
    """How long each watched fault's victim went unnamed; of a node that holds no replica there is nothing to tell."""
    found = []
    holders = {node for nodes in history.replicas.values() for node in nodes}
    for fault in history.faults:
        if fault.kind in WATCHED and fault.victims and (not holders or fault.victims[0] in holders):
            ended = min(fault.ended_at, until)
            moments = [fault.begun_at, *(one.at for one in history.named if fault.begun_at < one.at < ended)]
            named_at = next((at for at in moments if fault.victims[0] in history.named_at(at)), None)
            after_s = _counted_s(history, fault, ended if named_at is None else named_at)
            found.append(Naming(fault=fault, was_named=named_at is not None, after_s=after_s))
    return found


def _counted_s(history: History, fault: FaultEvent, until: float) -> float:
    """Seconds from a fault's begin in which the cluster could tell of it."""
    spans = sorted(
        (max(other.begun_at, fault.begun_at), min(_excused_until(other, fault), until))
        for other in history.faults
        if other is not fault
    )
    counted, since = 0.0, fault.begun_at
    for begun, ended in spans:
        if begun < ended:
            counted += max(0.0, begun - since)
            since = max(since, ended)
    return counted + max(0.0, until - since)


def _excused_until(other: FaultEvent, fault: FaultEvent) -> float:
    """Until when another fault kept everybody from telling; its begin where it did not.

    Nobody tells anything without etcd, nor where no node runs; and a victim is not heard while it is cut off, killed or starts
    again, but need not be where it is away anyhow.
    """
    if other.kind == Kind.KILL_ALL.value and fault.kind == Kind.AWAY.value:
        return max(other.ended_at, min(other.served_at.values(), default=0.0))
    if fault.kind != Kind.AWAY.value and fault.victims[0] in other.victims:
        return max(other.ended_at, other.served_at.get(fault.victims[0], 0.0))
    return other.ended_at if set(MEMBERS).intersection(other.victims) else other.begun_at
