"""Reads what replicas remember of a repository's writes: from one that the record believes in, here or at a peer.

The record decides what is published; replicas only know the details. Rounds are taken where they lead, without a gap, to the
very rounds that the record names.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import field

from meshnode.base.errors import MeshError
from meshnode.base.ids import Generation, NodeId, RoundId
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.record import Record, consistent_nodes
from meshnode.core.round import ReplicaKey, Round
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.replica.participant import Participant
from meshnode.engine.replica.replicas import Replicas
from meshnode.ports import Peers

_Question = tuple[NodeId, ReplicaKey, RoundId | None, Generation]


@dataclass(kw_only=True)
class RememberedRounds:
    """Histories of this node's replicas and of its peers'."""

    own: NodeId
    membership: ClusterMembership
    replicas: Replicas
    participant: Participant
    peers: Peers
    _asking: dict[_Question, asyncio.Task[tuple[Sequence[Round], bool]]] = field(default_factory=dict, init=False)
    """Calls under way: those who follow a repository all ask the same at the same moment."""

    def sources(self, record: Record) -> list[NodeId]:
        """Replicas that the record believes in, this node first."""
        try:
            partition = self.membership.partition(record.partition)
        except MeshError:
            return []
        nodes = [node for node in consistent_nodes(record, partition) if node in self.membership.online()]
        return sorted(nodes, key=lambda node: (node != self.own, self.membership.is_suspect(node)))

    async def read(self, node: NodeId, record: Record, after: Generation) -> tuple[Sequence[Round], bool]:
        """Rounds right after `after` at one replica; where there are none, whether it has applied what the record names.

        There are none where that replica has forgotten the first of them. Raises MeshError.
        """
        if node == self.own:
            return await self._read_own(record, after)
        question = (node, record.key, record.round_id, after)
        if (asking := self._asking.get(question)) is None:
            asking = self._asking[question] = self.replicas.spawn("history-of-peer", self._read_at(node, record, after))
            asking.add_done_callback(lambda _: self._asking.pop(question))
        return await asyncio.shield(asking)

    async def _read_own(self, record: Record, after: Generation) -> tuple[Sequence[Round], bool]:
        await self.replicas.ready(record.key)
        state = await self.replicas.load(record.key)
        if state is None or state.generation < record.generation:
            state = await self.replicas.settle(record.key, record)
        rounds = await self.participant.history_as_applied(record.key, after)
        return _usable(rounds, record, after), state is not None and state.generation >= record.generation

    async def _read_at(self, node: NodeId, record: Record, after: Generation) -> tuple[Sequence[Round], bool]:
        if rounds := _usable(await self.peers.history(node, record.key, after), record, after):
            return rounds, True
        description = await self.peers.describe(node, record.key, deep=False)  # first: it may get there meanwhile
        rounds = _usable(await self.peers.history(node, record.key, after), record, after)
        return rounds, description is not None and description.generation >= record.generation


def _usable(rounds: Sequence[Round], record: Record, after: Generation) -> Sequence[Round]:
    return rounds if rounds and rounds[0].generation == after + 1 and _leads_to(rounds, record) else ()


def _leads_to(rounds: Sequence[Round], record: Record) -> bool:
    """Whether the rounds are of the history that the record stands for, as far as the record can tell."""
    published = dict(zip(range(record.generation, 0, -1), reversed(record.recent), strict=False))
    return all(published.get(one.generation, one.round_id) == one.round_id for one in rounds)
