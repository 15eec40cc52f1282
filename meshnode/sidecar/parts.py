r"""What a sidecar consists of: the servers of a node over adapters that read a foreign directory.

    HttpServer -> Switchboard -> ForeignTransport -> git on the foreign directory
                      |     \--> Cluster, for what has moved
    RpcServer  -> the Git API's reads -> ForeignRepositories
               -> orders to the Migrator, applications, audit -> the sidecar's own catalog, a file in its data directory

Who may call is decided as in a cluster: by keys and tokens that this sidecar knows.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Final

from meshnode import __version__
from meshnode.app.health import follow_certificates, open_https, open_tls
from meshnode.auth.identity import Identity
from meshnode.auth.registry import KeyRegistry
from meshnode.auth.responses import ResponseSigner
from meshnode.config import Config
from meshnode.core.applications import Application
from meshnode.core.nodes import Node
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.ground.membership import ClusterMembership
from meshnode.engine.ground.own_clock import OwnClock
from meshnode.engine.ground.site import Site
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.engine.ground.system import SystemClock, SystemEntropy
from meshnode.engine.orders.audit import AuditTrail
from meshnode.engine.write.pack_admission import PackAdmission
from meshnode.git.process.command import GitCommands
from meshnode.git.process.object_pool import ObjectPool
from meshnode.git.process.orphans import end_orphans
from meshnode.git.process.queries import Queries
from meshnode.git.protocol.receive_pack import ReceivePackProtocol
from meshnode.git.read.contents import GitContents
from meshnode.git.read.diff_processes import DiffProcesses
from meshnode.git.read.range_diff import DEADLINE_MS, NICENESS
from meshnode.ports import Catalog
from meshnode.sidecar.cluster import Cluster, ClusterAccess
from meshnode.sidecar.data_lock import LOCK, lock_data
from meshnode.sidecar.foreign.foreign_transport import ForeignTransport
from meshnode.sidecar.foreign.places import Places
from meshnode.sidecar.foreign.repositories import ForeignRepositories
from meshnode.sidecar.foreign.view import Views
from meshnode.sidecar.migration.copier import Copier
from meshnode.sidecar.migration.copies import Copies
from meshnode.sidecar.migration.gate import WriteGate
from meshnode.sidecar.migration.migrator import Migrator
from meshnode.sidecar.migration.pace import RateLimit
from meshnode.sidecar.migration.switch import Switch
from meshnode.sidecar.migration.table import MoveTable
from meshnode.sidecar.switchboard import Switchboard
from meshnode.telemetry.access import AccessLog
from meshnode.telemetry.logs import logger
from meshnode.telemetry.metrics import Metrics

_LOG: Final = logger("meshnode.sidecar")

AGENT: Final = f"meshnode/{__version__}"


class SidecarParts:
    """The parts that the servers of a sidecar share."""

    def __init__(
        self,
        config: Config,
        identity: Identity,
        catalog: Catalog,
        commit: str,
        places: Places,
        *,
        cluster: ClusterAccess | None = None,
    ) -> None:
        """Take the data directory for this process; `cluster` is where repositories move to.

        Raises InvalidRequest: another sidecar has the directory.
        """
        self.config = config
        self.identity = identity
        self.clock = SystemClock()
        self.registry = KeyRegistry()
        self.responses = ResponseSigner(identity.issuer, identity.key, self.clock)
        self.metrics = Metrics(node=identity.node, version=__version__, commit=commit)
        self.access = AccessLog(self.metrics)
        self.packs = PackAdmission(config.limits)
        self.tls = open_tls(config, self.clock)
        self.https = open_https(config, self.clock)
        self.commands = GitCommands(paths_bytes_max=lambda: config.limits.query_memory_bytes_max)
        self._take_directory()
        self.views = Views(config.node.data / "views", self.commands)
        self.queries = Queries(self.commands, self.views)
        self.objects = ObjectPool(self.commands, self.views)
        self.diffs = DiffProcesses(self.commands, self.views, deadline_ms=DEADLINE_MS, niceness=NICENESS)
        self.table = MoveTable(catalog, self.clock)
        self.repositories = ForeignRepositories(
            places, self.views, self.commands, self.objects, self.clock, has_held=self.table.has_held
        )
        self.contents = GitContents(self.queries)
        self.supervisor = Supervisor()
        self.cluster = None if cluster is None else cluster.open(config.limits, self.clock)
        gate = WriteGate(config.limits.queue_wait_ms)
        self.switchboard = Switchboard(
            own=identity.node,
            repositories=self.repositories,
            here=ForeignTransport(
                own=identity.node,
                repositories=self.repositories,
                commands=self.commands,
                push_protocol=ReceivePackProtocol(config.push, AGENT),
                limits=config.limits,
            ),
            cluster=self.cluster,
            table=self.table,
            gate=gate,
            at_git=PackAdmission(config.limits, is_second=True),
        )
        self.rate = RateLimit(self.clock, lambda: self.table.control.bytes_per_s)
        self.migrator = None if self.cluster is None else self._make_migrator(self.cluster, places, gate)
        self.activity = NodeActivity(self.clock)
        follow_certificates(
            [shown for shown in (self.tls, self.https) if shown is not None],
            activity=self.activity,
            supervisor=self.supervisor,
            clock=self.clock,
        )
        self.site = Site(
            own=identity.node,
            catalog=catalog,
            clock=self.clock,
            own_clock=OwnClock(self.clock),
            entropy=SystemEntropy(),
            supervisor=self.supervisor,
            meter=self.metrics,
        )
        self.audit = AuditTrail(catalog=catalog, clock=self.clock, supervisor=self.supervisor)
        self.membership = ClusterMembership(
            site=self.site,
            on_keys=self._on_keys,
            on_change=lambda: None,
        )

    async def close(self) -> None:
        """Let go of everything."""
        await self.supervisor.close()
        if self.cluster is not None:
            await self.cluster.close()
        await self.objects.close()
        await self.diffs.close()
        self.commands.withhold(self)
        os.close(self._lock)

    def _make_migrator(self, cluster: Cluster, places: Places, gate: WriteGate) -> Migrator:
        copier = Copier(cluster, self.contents, self.objects, self.rate)
        switch = Switch(
            table=self.table,
            gate=gate,
            copier=copier,
            cluster=cluster,
            commands=self.commands,
            objects=self.objects,
            clock=self.clock,
            own_lock=self.config.node.data / LOCK,
        )
        return Migrator(
            table=self.table,
            places=places,
            views=self.views,
            commands=self.commands,
            copier=copier,
            copies=Copies(self.table, cluster),
            switch=switch,
            supervisor=self.supervisor,
            clock=self.clock,
            entropy=SystemEntropy(),
        )

    def _take_directory(self) -> None:
        """Lock the data directory, and end what git processes of a sidecar that was killed would still change."""
        self._lock = lock_data(self.config.node.data)
        end_orphans(self._lock)
        self.commands.hand_down(self._lock, owner=self)

    def _on_keys(self, nodes: Sequence[Node], applications: Sequence[Application]) -> None:
        for refused in self.registry.replace(nodes, applications):
            _LOG.error("key_refused", reason=refused)
