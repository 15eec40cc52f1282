"""Calculates what many machines need: `python -m tests.scale --nodes 1000 --repositories 10000000`.

A cluster has 256 partitions and one catalog, so it ends where either does. This says how many clusters stand side by side, behind
a proxy that sends each owner to one of them, and measures here what grows with a cluster: the plan of a change of nodes, what a
node reads of the others, and what the catalog keeps.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Callable
from math import ceil
from typing import Final

from meshnode.base.ids import Generation, NodeId, PartitionId, RefsDigest, RepositoryId, RepositoryName, RoundId
from meshnode.cli.blueprint import PARTITION_COUNT
from meshnode.core.keys import name_key, record_key
from meshnode.core.nodes import Node, NodeState, OnlineNode, encode_node, encode_online
from meshnode.core.partition import Partition, encode_partition
from meshnode.core.placement import NodePlacement, plan_replicas
from meshnode.core.record import Record, RepositoryState, encode_record
from meshnode.core.targets import Cluster, plan_targets

FACTOR: Final = 3
PLACES_A_NODE: Final = 8
"""Replicas of partitions that a node has at least, so that they can be spread evenly."""
QUOTA_BYTES: Final = 8 << 30
"""What etcd's own documents call the most for its database."""
WRITES_S: Final = 3_000
"""What each node follows with a quarter of a core; three members of etcd on fast disks make 10,000 durable."""
VERSIONS: Final = 3
"""Versions kept of a record, before an hour's compaction and after it, with room for indexes."""
REFRESH_S: Final = 5
"""How often a node reads nodes, leases and partitions again."""


def main() -> int:
    """Calculate and print."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--nodes", type=int, default=1_000)
    parser.add_argument("--repositories", type=int, default=10_000_000)
    parser.add_argument("--writes", type=int, default=5_000, help="a second, all repositories together")
    asked = parser.parse_args()
    entry_bytes = _entry_bytes()
    by_places = ceil(asked.nodes * PLACES_A_NODE / (PARTITION_COUNT * FACTOR))
    by_room = ceil(asked.repositories * entry_bytes * VERSIONS / QUOTA_BYTES)
    by_writes = ceil(asked.writes / WRITES_S)
    clusters = max(by_places, by_room, by_writes, 1)
    nodes = max(FACTOR, ceil(asked.nodes / clusters))
    print(
        f"clusters, each with its own catalog   {clusters:>12,}   (places {by_places}, room {by_room}, writes {by_writes})"
    )
    print(f"nodes of one                          {nodes:>12,}")
    print(f"repositories of one                   {ceil(asked.repositories / clusters):>12,}")
    print(f"repositories on one node              {ceil(asked.repositories * FACTOR / asked.nodes):>12,}")
    print(f"catalog for one repository            {entry_bytes:>12,} bytes")
    print()
    print(f"{'nodes':>6}  {'plan of one node more':>22}  {'of one node less':>17}  {'read by each node':>18}")
    for count in sorted({10, 30, nodes}):
        cluster = _cluster(count)
        more = {**cluster.nodes, NodeId("new"): _node("new", 0)}
        less = {**cluster.nodes, NodeId("n0"): _node("n0", 0, NodeState.DELETING)}
        grown, shrunk = (_seconds(_plan(cluster, known)) for known in (more, less))
        read = _read_bytes(cluster) / REFRESH_S / 1_024
        print(f"{count:>6}  {grown * 1_000:>19.0f} ms  {shrunk * 1_000:>14.0f} ms  {read:>13.0f} KB/s")
    return 0


def _entry_bytes() -> int:
    """What the catalog keeps of a repository that was written a few times."""
    one = RepositoryId("a" * 32)
    rounds = tuple(RoundId(f"{number:032x}") for number in range(4))
    name = RepositoryName("some-team/some-repository")
    record = Record(
        repository=one,
        name=name,
        partition=PartitionId(100),
        home=PartitionId(100),
        generation=Generation(4),
        round_id=rounds[-1],
        refs_digest=RefsDigest("b" * 64),
        inconsistent=frozenset(),
        state=RepositoryState.ACTIVE,
        object_format="sha1",
        recent=rounds,
        fork_root=one,
    )
    return sum(map(len, (record_key(one), encode_record(record), name_key(name), one)))


def _cluster(count: int) -> Cluster:
    nodes = {NodeId(f"n{number}"): _node(f"n{number}", number) for number in range(count)}
    hosts = [NodePlacement(node=node.node, zone=node.zone, weight=1) for node in nodes.values()]
    partitions = [
        Partition(partition=PartitionId(number), replicas=plan_replicas(PartitionId(number), hosts, FACTOR))
        for number in range(PARTITION_COUNT)
    ]
    return Cluster(nodes=nodes, partitions=partitions, factor=FACTOR)


def _node(name: str, number: int, state: NodeState = NodeState.AVAILABLE) -> Node:
    return Node(
        node=NodeId(name),
        grpc_url=f"{name}.example.org:7777",
        http_url=f"https://{name}.example.org",
        zone=f"z{number % 3}",
        weight=1,
        state=state,
        public_keys=("-" * 451,),
    )


def _plan(cluster: Cluster, nodes: dict[NodeId, Node]) -> Callable[[], object]:
    changed = Cluster(nodes=nodes, partitions=cluster.partitions, factor=FACTOR)
    return lambda: plan_targets(changed, is_balancing=True)


def _read_bytes(cluster: Cluster) -> int:
    leases = [OnlineNode(node=node, version="1.0.0+0123456789ab", started_at_ms=1) for node in cluster.nodes]
    sizes = [
        *map(len, map(encode_node, cluster.nodes.values())),
        *map(len, map(encode_online, leases)),
        *map(len, map(encode_partition, cluster.partitions)),
    ]
    return sum(sizes)


def _seconds(work: Callable[[], object]) -> float:
    began = time.process_time()
    work()
    return time.process_time() - began


if __name__ == "__main__":
    sys.exit(main())
