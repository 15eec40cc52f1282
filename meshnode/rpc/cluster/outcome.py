"""Finds out what became of a round: published, never to be published, not decided yet, or forgotten.

The record's last rounds decide, then a consistent replica's history, then the journals. A round that may still be
published is in the journals of a quorum; so where more replicas than a quorum can spare say that they do not have it,
and the record read after that does not either, it can never be published.

Rule: "not published" is a promise and is never guessed.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import aclosing, suppress
from enum import Enum
from functools import partial
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.ids import Generation, NodeId, RepositoryId, RoundId
from meshnode.core.participant import Position
from meshnode.core.partition import Partition
from meshnode.core.quorum import quorum_size
from meshnode.core.record import Record, RepositoryState, consistent_nodes
from meshnode.core.round import ReplicaKey, Round, carrier_of
from meshnode.engine.replica.history_pages import pages_before
from meshnode.ports import Membership, Peers, Reads, ReplicaDescription, Replication
from meshnode.rpc.cluster.accounts import Account, Accounts

ACCOUNT_MS: Final = 2_000
"""How long each replica may take to say what is in its journal."""


class Verdict(Enum):
    """What became of a round."""

    PUBLISHED = "published"
    NOT_PUBLISHED = "not_published"
    UNDECIDED = "undecided"
    FORGOTTEN = "forgotten"


class OutcomeFinder:
    """Looks for rounds."""

    def __init__(
        self,
        *,
        own: NodeId,
        reads: Reads,
        replication: Replication,
        peers: Peers,
        membership: Membership,
        accounts: Accounts,
    ) -> None:
        self._own = own
        self._reads = reads
        self._replication = replication
        self._peers = peers
        self._membership = membership
        self._accounts = accounts

    async def find(self, repository: RepositoryId, round_id: RoundId) -> tuple[Verdict, Generation]:
        """What became of `round_id`, and the generation of the record that says so.

        Several writes may have shared a round: one of them is where their round is.

        Raises:
            CatalogUnavailable: the record cannot be read.
        """
        ids = frozenset((round_id, carrier_of(round_id)))
        record = await self._reads.find_by_id(repository)
        if record is None:
            return Verdict.UNDECIDED, Generation(0)
        verdict = _by_record(record, ids)
        if verdict is not None:
            return verdict, record.generation
        key = record.key
        partition = self._membership.partition(record.partition)
        accounts = await self._accounts.of(partition.replicas, key, deep=False, time_ms=ACCOUNT_MS)
        # Read again: a round that left a journal because it was published is in the record or a history by now.
        record = await self._reads.find_by_id(repository) or record
        verdict = _by_record(record, ids)
        if verdict is None:
            verdict = await self._by_history(record, partition, key, ids)
        if verdict is None or verdict is Verdict.FORGOTTEN:
            verdict = _by_journals(accounts, partition, ids, verdict)
        return verdict, record.generation

    async def _by_history(
        self, record: Record, partition: Partition, key: ReplicaKey, ids: frozenset[RoundId]
    ) -> Verdict | None:
        """PUBLISHED, FORGOTTEN where no history reaches back to the beginning, None where one does without it."""
        position = Position(record.generation, record.round_id)
        for node in consistent_nodes(record, partition):
            oldest: Round | None = None
            with suppress(MeshError):
                async with aclosing(pages_before(position, partial(self._read_history, node, key))) as pages:
                    async for page in pages:
                        if any(round_.round_id in ids for round_ in page):
                            return Verdict.PUBLISHED
                        oldest = page[0]
                if oldest is not None:
                    return Verdict.FORGOTTEN if oldest.base_generation else None
        return Verdict.FORGOTTEN

    async def _read_history(self, node: NodeId, key: ReplicaKey, after: Generation) -> list[Round]:
        if node == self._own:
            return await self._replication.history(key, after)
        return await self._peers.history(node, key, after)


def _by_record(record: Record, ids: frozenset[RoundId]) -> Verdict | None:
    if record.state is RepositoryState.ABANDONED:
        return Verdict.NOT_PUBLISHED
    return None if ids.isdisjoint(record.recent) else Verdict.PUBLISHED


def _by_journals(
    accounts: Mapping[NodeId, Account], partition: Partition, ids: frozenset[RoundId], so_far: Verdict | None
) -> Verdict:
    """What the journals add, where neither record nor history has the round."""
    absent = sum(_is_surely_absent(account, ids) for account in accounts.values())
    spared = len(partition.replicas) - quorum_size(len(partition.replicas))
    if absent <= spared:
        return Verdict.UNDECIDED
    return so_far or Verdict.NOT_PUBLISHED


def _is_surely_absent(account: Account, ids: frozenset[RoundId]) -> bool:
    if isinstance(account, ReplicaDescription):
        return account.prepared is not None and ids.isdisjoint(account.prepared)
    return account is None
