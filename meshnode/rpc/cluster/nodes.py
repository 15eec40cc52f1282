"""Serves ClusterService: the nodes, their states, and what this node is doing."""

from __future__ import annotations

from collections.abc import Sequence

from meshnode.base.ids import NodeId, parse_node_id, parse_partition_id
from meshnode.core.avoided import describe_order
from meshnode.core.backup_report import BackupReport
from meshnode.core.cluster import next_level
from meshnode.core.health import Condition
from meshnode.core.node_health import NodeHealth
from meshnode.core.nodes import Node, NodeState
from meshnode.engine.ground.health import ClusterHealth
from meshnode.engine.orders.backups import BackupReports
from meshnode.ports import Activity, Membership, Moves
from meshnode.rpc.cluster.round_trips import RoundTripReader
from meshnode.rpc.pipeline.call import Answer, Call
from meshnode.v1 import cluster_pb2
from meshnode.wire.moves import move_status_message, partition_message, plan_message
from meshnode.wire.records import node_message, node_state_of


class ClusterServicer:
    """mesh.v1.ClusterService."""

    def __init__(
        self,
        *,
        own: NodeId,
        health: ClusterHealth,
        membership: Membership,
        activity: Activity,
        moves: Moves,
        round_trips: RoundTripReader,
        backups: BackupReports,
    ) -> None:
        self._own = own
        self._health = health
        self._membership = membership
        self._activity = activity
        self._moves = moves
        self._round_trips = round_trips
        self._backups = backups

    async def get_status(self, _: cluster_pb2.GetStatusRequest, __: Call) -> Answer:
        """The cluster at a glance."""
        round_trips = await self._round_trips.read()
        moves = await self._moves.overview()
        report = await self._backups.read()
        backups = self._backups.warnings(report)
        census = self._health.census()
        unreadable = census.conditions[Condition.UNREADABLE]
        settings = self._membership.settings()
        level, waits_for = next_level(settings, self._membership.nodes(), self._membership.online())
        return cluster_pb2.GetStatusResponse(
            cluster_id=settings.cluster_id,
            format_version=settings.format_level,
            partitions=settings.partition_count,
            replication_factor=settings.replication_factor,
            nodes=self._nodes(),
            repositories=census.repositories,
            repositories_repairing=census.repairing,
            repositories_read_only=census.conditions[Condition.READ_ONLY] + unreadable,
            repositories_unreadable=unreadable,
            repositories_short_of_copies=census.conditions[Condition.SHORT],
            complete=census.is_complete,
            moves=move_status_message(moves),
            round_trips=round_trips.messages,
            warnings=[*self._warnings(), *round_trips.warnings, *backups],
            next_format_version=level,
            next_format_waits_for=waits_for,
            backup=_backup_message(self._backups.settings.target, report, backups),
            catalog_full=self._activity.is_catalog_full(),
        )

    async def list_nodes(self, _: cluster_pb2.ListNodesRequest, __: Call) -> Answer:
        """Every node in the catalog."""
        return cluster_pb2.ListNodesResponse(nodes=self._nodes())

    async def set_node_state(self, request: cluster_pb2.SetNodeStateRequest, call: Call) -> Answer:
        """Want another state for a node."""
        node = await self._moves.set_state(parse_node_id(request.node), node_state_of(request.state))
        call.facts["node_state"] = node.state.value
        return cluster_pb2.SetNodeStateResponse(node=self._message(node))

    async def remove_node(self, request: cluster_pb2.RemoveNodeRequest, call: Call) -> Answer:
        """Take a node out for good; its replicas move elsewhere first."""
        name = parse_node_id(request.node)
        # Counted before the order: no read behind it can fail.
        held = sum(name in one.members for one in await self._moves.partitions())
        node = await self._moves.set_state(name, NodeState.DELETING)
        call.facts["partitions"] = held
        return cluster_pb2.RemoveNodeResponse(node=self._message(node), partitions=held)

    async def rebalance(self, request: cluster_pb2.RebalanceRequest, call: Call) -> Answer:
        """Spread replicas evenly, or say what that would move."""
        plan = await self._moves.rebalance(is_dry_run=request.dry_run)
        call.facts["partitions"] = len(plan.moves)
        return plan_message(plan)

    async def pause_moves(self, request: cluster_pb2.PauseMovesRequest, call: Call) -> Answer:
        """Stop moves between two steps, or let them go on."""
        await self._moves.pause(is_paused=request.paused)
        call.facts["paused"] = int(request.paused)
        return cluster_pb2.PauseMovesResponse(paused=request.paused)

    async def set_replication_factor(self, request: cluster_pb2.SetReplicationFactorRequest, call: Call) -> Answer:
        """Want more or fewer replicas."""
        partition = parse_partition_id(request.partition) if request.HasField("partition") else None
        warnings = await self._moves.set_factor(request.factor, partition)
        call.facts["factor"] = request.factor
        return cluster_pb2.SetReplicationFactorResponse(factor=request.factor, warnings=warnings)

    async def list_partitions(self, _: cluster_pb2.ListPartitionsRequest, __: Call) -> Answer:
        """Where every partition is, and where it is to be."""
        partitions = await self._moves.partitions()
        return cluster_pb2.ListPartitionsResponse(partitions=[partition_message(one) for one in partitions])

    async def get_node_activity(self, _: cluster_pb2.GetNodeActivityRequest, __: Call) -> Answer:
        """What this node is doing."""
        return cluster_pb2.GetNodeActivityResponse(
            node=self._own,
            ready=self._activity.is_ready() and not self._activity.problems(),
            draining=self._activity.is_draining(),
            drained=self._activity.is_drained(),
            requests_in_flight=self._activity.requests_in_flight(),
            repairs=[
                cluster_pb2.Repair(
                    repository_id=repair.key.repository,
                    phase=repair.phase,
                    percent=repair.percent,
                    source=repair.source or "",
                )
                for repair in self._activity.repairs()
            ],
        )

    def _nodes(self) -> list[cluster_pb2.Node]:
        accounts = self._health.accounts()
        return [self._message(node, accounts.get(name)) for name, node in sorted(self._membership.nodes().items())]

    def _warnings(self) -> list[str]:
        """Who is missed, and what nodes that are online say of themselves."""
        online = self._membership.online()
        avoided = [describe_order(order) for _, order in sorted(self._membership.avoided().items())]
        missed = [
            f"{node} is offline, and {count} partitions count on it: start it, or `meshnode node remove {node}`"
            for node, count in self._health.missed_nodes().items()
        ]
        if self._activity.is_catalog_full() and not online:  # nobody can renew a lease
            missed = list(self._activity.warnings())
        return [*missed, *avoided] + [
            f"{node}: {line}"
            for node, account in sorted(self._health.accounts().items())
            if node in online
            for line in (*account.problems, *account.warnings)
        ]

    def _message(self, node: Node, account: NodeHealth | None = None) -> cluster_pb2.Node:
        online = self._membership.online().get(node.node)
        message = node_message(node, online)
        if order := self._membership.avoided().get(node.node):
            message.avoided_until_ms = order.until_ms
        if online is not None and account is not None:
            message.problems.extend(account.problems)
            message.warnings.extend(account.warnings)
        return message


def _backup_message(
    target: str, report: BackupReport | None, warnings: Sequence[str]
) -> cluster_pb2.BackupStatus | None:
    if not target:
        return None
    if report is None or report.target != target:
        return cluster_pb2.BackupStatus(target=target, warnings=warnings)
    return cluster_pb2.BackupStatus(
        target=target,
        good_at_ms=report.good_ms,
        good_id=report.backup,
        ended_at_ms=report.ended_ms,
        failure=report.failure,
        not_saved=report.not_saved,
        node=report.node,
        warnings=warnings,
    )
