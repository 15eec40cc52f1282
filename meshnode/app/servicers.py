"""Makes what this node serves over gRPC: for each service its servicers, each with the parts that it needs."""

from __future__ import annotations

from meshnode.app.git_api import make_git_api
from meshnode.app.parts import NodeParts
from meshnode.auth.invitations import CatalogAccess
from meshnode.engine.ground.system import SystemEntropy
from meshnode.engine.orders.applications import ApplicationOrders
from meshnode.engine.orders.avoidance import AvoidOrders
from meshnode.engine.orders.backup_throttle import BackupThrottle
from meshnode.engine.orders.joining import Joining
from meshnode.engine.orders.repository_listing import RepositoryListing
from meshnode.engine.orders.settings_orders import SettingsOrders
from meshnode.engine.write.soft_deletes import SoftDeletes
from meshnode.engine.write.url_imports import UrlImports
from meshnode.rpc.cluster.accounts import Accounts
from meshnode.rpc.cluster.applications import ApplicationsServicer
from meshnode.rpc.cluster.audit import ClusterAuditServicer
from meshnode.rpc.cluster.deleted_repositories import DeletedRepositoryServicer
from meshnode.rpc.cluster.health import ClusterHealthServicer
from meshnode.rpc.cluster.hot import ClusterHotServicer
from meshnode.rpc.cluster.join import JoinServicer
from meshnode.rpc.cluster.keys import KeysServicer
from meshnode.rpc.cluster.maintenance import MaintenanceServicer
from meshnode.rpc.cluster.nodes import ClusterServicer
from meshnode.rpc.cluster.outcome import OutcomeFinder
from meshnode.rpc.cluster.read_replicas import ClusterReplicas
from meshnode.rpc.cluster.reads import ClusterReadsServicer
from meshnode.rpc.cluster.replication import ReplicationServicer
from meshnode.rpc.cluster.repository import RepositoryServicer
from meshnode.rpc.cluster.repository_config import RepositoryConfigServicer
from meshnode.rpc.cluster.repository_log import RepositoryLogServicer
from meshnode.rpc.cluster.round_trips import RoundTripReader
from meshnode.rpc.cluster.settings import ClusterSettingsServicer
from meshnode.rpc.cluster.transport import TransportServicer
from meshnode.rpc.cluster.verify import Verifier
from meshnode.rpc.content.backup import BackupServicer, FollowersFirst
from meshnode.rpc.content.git_api import GitApi
from meshnode.rpc.content.ref import RefServicer
from meshnode.rpc.content.url_imports import UrlImportServicer
from meshnode.rpc.pipeline.forward import Forwarder
from meshnode.rpc.pipeline.forward_stream import StreamForwarder
from meshnode.rpc.pipeline.parts import Parts
from meshnode.rpc.pipeline.retry import Patience


def make_servicers(parts: NodeParts) -> dict[str, object]:
    """The servicers by full service name."""
    engine, own = parts.engine, parts.identity.node
    patience = Patience(engine.membership)
    accounts = Accounts(
        own=own, replication=engine.participant, peers=engine.peers, activity=engine.activity, patience=patience
    )
    forwarder = Forwarder(
        own=own,
        router=engine.router,
        membership=engine.membership,
        remote=parts.peers,
        clock=parts.clock,
        entropy=SystemEntropy(),
        positions=engine.positions,
    )
    outcomes = OutcomeFinder(
        own=own,
        reads=engine.reads,
        replication=engine.participant,
        peers=engine.peers,
        membership=engine.membership,
        accounts=accounts,
    )
    verifier = Verifier(reads=engine.reads, membership=engine.membership, accounts=accounts, clock=parts.clock)
    git_api = make_git_api(parts, forwarder)
    listings = git_api.ref_listings()
    return {
        "mesh.v1.RepositoryService": Parts(
            RepositoryServicer(
                own=own,
                reads=engine.reads,
                writes=engine.writes,
                membership=engine.membership,
                forwarder=forwarder,
                accounts=accounts,
                verifier=verifier,
                outcomes=outcomes,
            ),
            git_api.repository_contents(),
            git_api.repository_imports(),
            UrlImportServicer(
                own=own,
                imports=UrlImports(imports=engine.imports, remotes=parts.remotes),
                membership=engine.membership,
                streams=git_api.streams,
            ),
            DeletedRepositoryServicer(
                own=own,
                deletes=SoftDeletes(writes=engine.writes),
                membership=engine.membership,
                forwarder=forwarder,
            ),
            RepositoryConfigServicer(own=own, configs=engine.configs),
            RepositoryLogServicer(
                own=own, reads=engine.reads, write_log=engine.write_log, following=forwarder.following
            ),
        ),
        "mesh.v1.TransportService": TransportServicer(engine.transport, parts.packs),
        "mesh.v1.ReplicationService": ReplicationServicer(replication=engine.participant, accounts=accounts),
        "mesh.v1.ClusterService": _make_cluster(parts),
        "mesh.v1.MaintenanceService": MaintenanceServicer(
            own=own,
            reads=engine.reads,
            membership=engine.membership,
            scrubs=engine.scrubber,
            losses=engine.losses,
            upkeeper=engine.upkeeper,
            patience=patience,
            remote=parts.peers,
            clock=parts.clock,
        ),
        "mesh.v1.BackupService": _make_backups(parts, git_api),
        **git_api.servicers(),
        "mesh.v1.RefService": Parts(
            RefServicer(own=own, reads=engine.reads, writes=engine.writes, forwarder=forwarder, listings=listings),
            listings,
        ),
    }


def _make_backups(parts: NodeParts, git_api: GitApi) -> BackupServicer:
    engine = parts.engine
    return BackupServicer(
        activity=engine.activity,
        clock=parts.clock,
        throttle=BackupThrottle(clock=parts.clock, activity=engine.activity, settings=parts.config.backup),
        listing=RepositoryListing(catalog=engine.world.catalog, membership=engine.membership),
        object_reads=git_api.object_reads,
        objects=git_api.object_reads.objects,
        contents=git_api.contents,
        streams=StreamForwarder(
            own=parts.identity.node,
            router=FollowersFirst(engine.router),
            membership=engine.membership,
            remote=parts.peers,
            clock=parts.clock,
            entropy=SystemEntropy(),
        ),
    )


def _make_cluster(parts: NodeParts) -> Parts:
    engine, own = parts.engine, parts.identity.node
    return Parts(
        ClusterServicer(
            own=own,
            health=parts.health,
            membership=engine.membership,
            activity=engine.activity,
            moves=engine.moves,
            round_trips=RoundTripReader(
                catalog=engine.world.catalog,
                membership=engine.membership,
                clock=parts.clock,
                settings=parts.config.replication,
            ),
            backups=parts.backups,
        ),
        ApplicationsServicer(
            ApplicationOrders(catalog=engine.world.catalog, membership=engine.membership, clock=parts.clock)
        ),
        ClusterAuditServicer(engine.audit),
        ClusterHealthServicer(parts.health),
        ClusterHotServicer(
            own=own,
            hot=parts.hot,
            reads=engine.reads,
            membership=engine.membership,
            remote=parts.peers,
            clock=parts.clock,
        ),
        ClusterReadsServicer(
            own=own,
            shares=parts.read_shares,
            avoidance=engine.router.avoidance,
            orders=AvoidOrders(catalog=engine.world.catalog, membership=engine.membership, clock=parts.clock),
            membership=engine.membership,
            remote=parts.peers,
            clock=parts.clock,
        ),
        _make_cluster_settings(parts),
        _make_joins(parts),
        ClusterReplicas(engine.read_replicas, engine.factors),
        KeysServicer(own=own, rotations=parts.rotation),
    )


def _make_joins(parts: NodeParts) -> JoinServicer:
    config, engine = parts.config, parts.engine
    joining = Joining(
        catalog=engine.world.catalog,
        membership=engine.membership,
        clock=parts.clock,
        skew_ms=config.auth.skew_ms,
        count=parts.metrics.count_join,
    )
    access = CatalogAccess(
        url=config.catalog.url,
        prefix=config.catalog.prefix,
        is_tls=bool(config.catalog.ca_file),
        username=config.catalog.username,
    )
    return JoinServicer(joins=joining, access=access, clock=parts.clock)


def _make_cluster_settings(parts: NodeParts) -> ClusterSettingsServicer:
    engine, live = parts.engine, parts.settings
    orders = SettingsOrders(catalog=engine.world.catalog, membership=engine.membership, clock=parts.clock)
    return ClusterSettingsServicer(own=parts.identity.node, orders=orders, live=live)
