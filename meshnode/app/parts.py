"""What a node consists of below its servers: keys, counts, git on its disk, and the engine over them; opened together.

The engine tells what it hears of the cluster to the parts that follow it: keys, settings, and notes on the disk for a
start without the catalog.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

from meshnode import __version__
from meshnode.app.health import HealthTelling, open_https, open_tls
from meshnode.auth.channel import SignedChannel
from meshnode.auth.identity import Identity, note_format_level
from meshnode.auth.keys import PrivateKey
from meshnode.auth.proxies import proxy_advice
from meshnode.auth.registry import KeyRegistry
from meshnode.auth.responses import ResponseSigner
from meshnode.auth.tokens import TokenSigner
from meshnode.base.errors import MeshError
from meshnode.base.ids import PartitionId, RepositoryId
from meshnode.build_info import join_version
from meshnode.catalog.metered import MeteredCatalog
from meshnode.config.live import LiveSettings
from meshnode.core.accounts import ClusterNote
from meshnode.core.applications import Application
from meshnode.core.formats import REDO_LOG
from meshnode.core.nodes import Node
from meshnode.engine.ground.disk_note import DiskNote
from meshnode.engine.ground.health import ClusterHealth
from meshnode.engine.ground.hot import HotCounter
from meshnode.engine.ground.node_accounts import NodeAccounts
from meshnode.engine.ground.read_shares import ReadShares
from meshnode.engine.ground.system import SystemClock, SystemEntropy
from meshnode.engine.node import NodeEngine, World
from meshnode.engine.orders.backups import BackupReports
from meshnode.engine.orders.key_rotation import KeyRotation
from meshnode.engine.replica.replicas import Disk
from meshnode.engine.write.pack_admission import PackAdmission
from meshnode.git.build.merge_processes import MergeProcesses
from meshnode.git.build.merges import GitMerges
from meshnode.git.build.patches import GitPatches
from meshnode.git.build.workshop import GitWorkshops
from meshnode.git.disk.cluster_note import write_cluster_note
from meshnode.git.disk.family_marks import add_family_marks
from meshnode.git.disk.files import on_disk
from meshnode.git.disk.layout import Layout
from meshnode.git.disk.pulse import Pulse
from meshnode.git.disk.read_replica_marks import write_read_replica_marks
from meshnode.git.disk.settings_note import write_settings_note
from meshnode.git.process.command import GitCommands
from meshnode.git.process.object_pool import ObjectPool
from meshnode.git.process.queries import Queries
from meshnode.git.protocol.receive_pack import ReceivePackProtocol
from meshnode.git.protocol.shared_answers import SharedAnswers
from meshnode.git.protocol.upload_pack import UploadPackProtocol
from meshnode.git.read.diff_processes import DiffProcesses
from meshnode.git.read.range_diff import DEADLINE_MS, NICENESS
from meshnode.git.remote.addresses import AddressPolicy
from meshnode.git.remote.servers import GitRemotes
from meshnode.git.remote.web import Web
from meshnode.git.replica.store import open_stores
from meshnode.git.worker.pool import WorkerPool
from meshnode.peer.grpc import GrpcPeers
from meshnode.peer.remote_transport import GrpcTransport
from meshnode.ports import Catalog, Membership, Peers, RemoteTransport
from meshnode.ports.catalog import RemoteCatalog
from meshnode.positions.open import open_position_store
from meshnode.telemetry.access import Access, AccessLog
from meshnode.telemetry.metrics import Metrics

log = logging.getLogger("meshnode.app")

AGENT: Final = f"meshnode/{__version__}"


class NodeParts:
    """The parts that the servers of a node share."""

    def __init__(
        self,
        settings: LiveSettings,
        identity: Identity,
        catalog: Catalog,
        commit: str,
        on_refused: Callable[[MeshError], None],
    ) -> None:
        config = settings.config
        self.settings = settings
        self.config = config
        self.identity = identity
        self.clock = SystemClock()
        self.registry = KeyRegistry()
        self.signing_key = identity.key
        """What the node signs with now."""
        self._signer = TokenSigner(identity.issuer, identity.key, self.clock)
        self.responses = ResponseSigner(identity.issuer, identity.key, self.clock)
        self.metrics = Metrics(node=identity.node, version=__version__, commit=commit)
        self.hot = HotCounter(identity.node, self.clock)
        self.access = AccessLog(self.metrics, self._on_access)
        self.packs = PackAdmission(config.limits)
        self.tls = open_tls(config, self.clock)
        self.https = open_https(config, self.clock)
        # Clones ask for bitmaps; others would walk all that came after one was written (docs/adr/0013).
        commands = GitCommands(
            config=("pack.useBitmaps=false",), paths_bytes_max=lambda: config.limits.query_memory_bytes_max
        )
        layout = Layout(config.node.data)
        self.queries = Queries(commands, layout)
        self.objects = ObjectPool(commands, layout)
        self.diffs = DiffProcesses(commands, layout, deadline_ms=DEADLINE_MS, niceness=NICENESS)
        stores = open_stores(config.node.data, commands, config.push, config.replication, objects=self.objects)
        self.replicas = stores.replicas
        self.replicas.reserve.wanted_bytes = lambda: config.limits.disk_reserve_bytes
        self.remotes = GitRemotes(
            web=Web(
                policy=AddressPolicy.of(config.imports.allowed_networks),
                agent=f"git/{AGENT}",
                limits=config.limits,
            ),
            credentials_file=config.imports.credentials_file,
        )
        self.workers = WorkerPool()
        self.merges = MergeProcesses(stores.replicas, config.operations)
        self.workshops = GitWorkshops(
            stores.replicas, self.objects, config.operations, partial(GitMerges, workers=self.workers), GitPatches
        )
        self._positions = open_position_store(config.positions, config.catalog.url)
        self.peers: GrpcPeers  # made while the engine is: it has the membership that knows where they are
        self.engine = NodeEngine(
            own=identity.node,
            version=join_version(__version__, commit),
            world=World(
                disk=Disk(store=stores.store, reader=stores.reader, packs=stores.packs),
                upkeep=stores.upkeep,
                catalog=MeteredCatalog(catalog, self.metrics.catalog_request),
                clock=self.clock,
                entropy=SystemEntropy(),
                push_protocol=ReceivePackProtocol(config.push, AGENT),
                fetch_protocol=UploadPackProtocol(
                    commands,
                    layout.repository,
                    config.limits,
                    AGENT,
                    SharedAnswers(
                        config.node.data,
                        config.limits,
                        self.metrics.count_clone,
                        era=lambda: self.engine.activity.copies_set_aside,
                        free_bytes=lambda: self.replicas.reserve.free_bytes,
                    ),
                ),
                make_peers=self._make_peers,
                remotes=self.remotes,
                disk_space=self.replicas.reserve.look,
                disk_beat=Pulse(self.replicas.layout, lambda: self.replicas.redo.syncs.failure).beat,
                catalog_ping=catalog.ping if isinstance(catalog, RemoteCatalog) else None,
                positions=self._positions,
                note_read_replicas=self._note_read_replicas,
                note_cluster=self._note_cluster,
                note_families=self._note_families,
                note_format_level=self._note_format_level,
                on_keys=self._on_keys,
                on_settings=self._on_settings,
                on_refused=on_refused,
                meter=self.metrics,
            ),
            replication=config.replication,
            limits=config.limits,
            scrub=config.scrub,
            upkeep=config.upkeep,
            rebalance=config.rebalance,
            imports=config.imports,
            reads=config.reads,
            repositories=config.repositories,
        )
        self.replicas.redo.is_allowed = lambda: self.engine.membership.settings().allows(REDO_LOG)
        self.read_shares = ReadShares(
            self.clock,
            leader_of=self.engine.router.likely_leader,
            count=lambda read: self.metrics.count_read(read.way, read.node, is_leader=read.is_leader),
        )
        self.health = ClusterHealth(
            site=self.engine.site,
            membership=self.engine.membership,
            accounts=NodeAccounts(site=self.engine.site, activity=self.engine.activity),
            index=self.engine.index,
        )
        HealthTelling(
            engine=self.engine,
            health=self.health,
            certificates=[shown for shown in (self.tls, self.https) if shown is not None],
            catalog=config.catalog,
            metrics=self.metrics,
        ).start()
        self.backups = BackupReports(catalog=self.engine.world.catalog, settings=config.backup, clock=self.clock)
        self._settings_note: DiskNote[bytes] = DiskNote(
            name="cluster-settings", supervisor=self.engine.supervisor, write=self._note_settings
        )
        self.rotation = KeyRotation(
            own=identity.node,
            catalog=self.engine.world.catalog,
            clock=self.clock,
            supervisor=self.engine.supervisor,
            files=identity.files,
            use_key=self._use_key,
            in_use=identity.key.key_id,
        )

    async def close(self) -> None:
        """Let go of everything."""
        await self.engine.close()
        await self.replicas.checkpoint()
        await self.objects.close()
        await self.diffs.close()
        await self.merges.close()
        await self.workshops.close()
        await self.workers.close()
        await self.peers.close()
        if self._positions is not None:
            await self._positions.close()

    def _on_access(self, access: Access) -> None:
        self.hot.note(access)
        self.read_shares.note(access)

    def _use_key(self, key: PrivateKey) -> None:
        self.signing_key = key
        self._signer.use_key(key)
        self.responses.use_key(key)

    def open_channel(self, node: Node) -> SignedChannel:
        """A channel to a node, which believes that node's answers only."""
        if advice := proxy_advice(node.grpc_url):
            log.warning("node_behind_proxy", extra={"peer": node.node, "advice": advice})
        return SignedChannel(
            node.grpc_url,
            audience=node.node,
            signer=self._signer,
            registry=self.registry,
            expected_issuer=f"node:{node.node}",
            credentials=None if self.tls is None else self.tls.channel_credentials(),
            clock=self.clock,
            connect_ms=self.config.replication.connect_ms,
            has_bulk_apart=True,
        )

    def _make_peers(self, membership: Membership) -> tuple[Peers, RemoteTransport]:
        tls = self.tls
        self.peers = GrpcPeers(
            self.identity.node,
            membership,
            self.open_channel,
            replication=self.config.replication,
            certificate_version=lambda: 0 if tls is None else tls.version,
        )
        return self.peers, GrpcTransport(self.peers, self.config.limits)

    def _on_settings(self, entry: bytes | None) -> None:
        self.settings.take(entry)
        if entry is not None:
            self._settings_note.note(entry)
        self.metrics.set_settings_version(self.settings.now.shared.version)

    async def _note_settings(self, entry: bytes) -> None:
        await on_disk(write_settings_note, self.config.node.data, entry)

    async def _note_cluster(self, note: ClusterNote) -> None:
        await on_disk(write_cluster_note, self.config.node.data, note)

    async def _note_read_replicas(self, partitions: frozenset[PartitionId]) -> None:
        await on_disk(write_read_replica_marks, self.config.node.data, partitions)

    async def _note_families(self, families: Mapping[RepositoryId, PartitionId]) -> None:
        await on_disk(add_family_marks, self.config.node.data, families)

    async def _note_format_level(self, level: int) -> None:
        await on_disk(note_format_level, self.config.node.data, level)

    def _on_keys(self, nodes: Sequence[Node], applications: Sequence[Application]) -> None:
        for refused in self.registry.replace(nodes, applications):
            log.error("key_refused", extra={"reason": refused})
