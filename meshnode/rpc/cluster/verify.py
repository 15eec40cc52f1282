"""Compares the replicas of a repository by what their files say, against the record.

Writes go on meanwhile, so each replica tells of a generation of its own: one from the record before to the record after. Those of one
generation must be alike; but the first release lists its objects later than it tells its generation. A comparison that fails while the record moves on is made again, a few times.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from meshnode.base.errors import DeadlineExceeded
from meshnode.base.ids import Generation, NodeId, RepositoryName
from meshnode.base.turns import Turns
from meshnode.core.formats import LEVEL_FIRST
from meshnode.core.partition import Partition
from meshnode.core.record import Record, consistent_nodes
from meshnode.ports import Clock, Membership, Reads, ReplicaDescription
from meshnode.rpc.cluster.accounts import Account, Accounts, Damage
from meshnode.telemetry.access import notes_here
from meshnode.v1 import repository_pb2

COMPARISONS_MAX: Final = 3
AT_ONCE: Final = 16
"""Each has every replica read its references under their lock, and walk its files."""
TURN_MS: Final = 10_000
"""One that takes longer lets the next one begin."""
ANSWER_RESERVE_MS: Final = 500
"""Left of the deadline to report that a member did not answer."""


class Verifier:
    """Verifies repositories."""

    def __init__(self, *, reads: Reads, membership: Membership, accounts: Accounts, clock: Clock) -> None:
        self._reads = reads
        self._membership = membership
        self._accounts = accounts
        self._clock = clock
        self._turns = Turns(at_once=AT_ONCE, turn_ms=TURN_MS)

    async def run(self, name: RepositoryName, deadline_ms: int) -> repository_pb2.VerifyResponse:
        """Compare until a comparison is good or saw one generation only, or `deadline_ms` on the monotonic clock is near.

        Raises:
            RepositoryNotFound; DeadlineExceeded: no time for a single comparison.
        """
        async with self._turns.take(None, notes_here().actor):
            return await self._compare(name, deadline_ms)

    async def _compare(self, name: RepositoryName, deadline_ms: int) -> repository_pb2.VerifyResponse:
        record = await self._reads.find(name)
        response = None
        for _ in range(COMPARISONS_MAX):
            left_ms = deadline_ms - self._clock.monotonic_ms() - ANSWER_RESERVE_MS
            if left_ms <= 0:
                break
            partition = self._membership.partition(record.partition)
            key = record.key
            accounts = await self._accounts.of(partition.members, key, deep=True, time_ms=left_ms)
            after = await self._reads.find(name)
            late = () if after.generation == record.generation else self._of_first_release()
            response = _report(record, after, accounts, _trusted(record, after, partition, accounts), late)
            if after.generation == record.generation or response.ok:
                return response
            record = after
        if response is None:
            raise DeadlineExceeded("no time to verify", repository=name)
        return response

    def _of_first_release(self) -> Collection[NodeId]:
        return [node for node, online in self._membership.online().items() if online.format_level == LEVEL_FIRST]


def _trusted(
    before: Record, after: Record, partition: Partition, accounts: Mapping[NodeId, Account]
) -> tuple[NodeId, ...]:
    """Who must be what the records say: replicas that both believe in, and read replicas that say they stand there."""
    there = [
        node
        for node in partition.members
        if node not in partition.accountable
        and isinstance(account := accounts.get(node), ReplicaDescription)
        and before.generation <= account.generation <= after.generation
    ]
    return (*(node for node in consistent_nodes(before, partition) if node not in after.inconsistent), *there)


def _report(
    before: Record,
    after: Record,
    accounts: Mapping[NodeId, Account],
    believed: tuple[NodeId, ...],
    late: Collection[NodeId],
) -> repository_pb2.VerifyResponse:
    """`late`: nodes whose digest of objects may be that of another generation, and is not compared."""
    told = {account.generation for account in map(accounts.get, believed) if isinstance(account, ReplicaDescription)}
    record = after if told == {after.generation} else before
    response = repository_pb2.VerifyResponse(
        generation=record.generation, refs_digest=record.refs_digest, ok=bool(believed)
    )
    refs_at = {one.generation: one.refs_digest for one in (before, after)}
    objects_at: dict[Generation, str] = {}
    for node, account in accounts.items():
        report = response.replicas.add(node=node, consistent=node in believed)
        is_good = False
        if isinstance(account, ReplicaDescription):
            report.reachable = True
            report.generation = account.generation
            report.refs_digest = account.refs_digest
            report.digest_on_disk = account.digest_on_disk or ""
            report.object_digest = objects = account.object_digest
            report.ref_count = account.ref_count
            report.size_bytes = account.size_bytes
            report.problems.extend(account.problems)
            is_good = (
                node in believed
                and before.generation <= account.generation <= after.generation
                and account.digest_on_disk == account.refs_digest
                and refs_at.setdefault(account.generation, account.refs_digest) == account.refs_digest
                and (node in late or objects_at.setdefault(account.generation, objects) == objects)
                and not account.problems
            )
        elif account is None:
            report.reachable = True
            report.problems.append("the node has no such replica")
        else:
            report.reachable = isinstance(account, Damage)
            report.problems.append(account)
        if node in believed and not is_good:
            response.ok = False
    return response
