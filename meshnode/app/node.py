"""A running node: its parts and its two servers, and the order in which they start and stop.

    start:  parts -> HTTP listens -> engine.recover() -> gRPC listens -> the others are greeted -> engine.serve()
    drain:  HTTP finishes what is in flight -> engine.drain() -> gRPC finishes what is in flight
    close:  both servers -> engine.close() -> git processes, peers

HTTP listens from the beginning, so that `/healthz` answers and `/readyz` says what is missing while replicas are
checked; git requests are refused until then.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from meshnode.app.backup_process import BackupProcess
from meshnode.app.own_address import OwnAddress
from meshnode.app.parts import NodeParts
from meshnode.app.servicers import make_servicers
from meshnode.auth.identity import Identity
from meshnode.auth.replay import ReplayCache
from meshnode.auth.tokens import RequestVerifier, replay_window_ms
from meshnode.auth.users import UserVerifier
from meshnode.base.errors import MeshError
from meshnode.base.ids import NodeId
from meshnode.config.live import LiveSettings
from meshnode.core.keys import BACKUP_RUNNER
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.cut_off import CutOff
from meshnode.engine.ground.duty_lease import DutyLease
from meshnode.engine.ground.round_trips import RoundTrips
from meshnode.engine.ground.system import SystemEntropy
from meshnode.engine.orders.backups import BackupSchedule
from meshnode.http.server import HttpServer
from meshnode.ports import Catalog
from meshnode.rpc.pipeline.admission import Admission
from meshnode.rpc.pipeline.call_audit import CallAudit
from meshnode.rpc.pipeline.key_search import KeySearch
from meshnode.rpc.pipeline.observer import Observer
from meshnode.rpc.pipeline.pipeline import Pipeline
from meshnode.rpc.pipeline.server import RpcServer
from meshnode.rpc.pipeline.spent_tokens import SpentTokens

REPLAY_ENTRIES_MAX: Final = 1_000_000
"""Most tokens that are remembered against replays. With the default skew that is 3,500 mutating calls a second, kept up."""
CATCH_UP_MS: Final = 2_000
"""How long a node that starts repairs before it says that it is ready. What a short absence missed takes 0.1 s, and then the next
node may stop at once without taking the quorum along; who missed more goes on repairing beside its work."""
ENDING_MS: Final = 3_000
"""How long rounds, and then calls, may take to end where requests took all of `limits.drain_ms`: what manages the node kills it
15 s after that time."""


class RunningNode:
    """A node's engine and servers."""

    def __init__(
        self,
        settings: LiveSettings,
        identity: Identity,
        catalog: Catalog,
        commit: str,
        on_refused: Callable[[MeshError], None],
    ) -> None:
        """`on_refused` is told why the node must stop, where something ends its right to serve."""
        self._parts = NodeParts(settings, identity, catalog, commit, on_refused)
        self._rpc: RpcServer | None = None
        self._http: HttpServer | None = None

    async def start(self, stopping: asyncio.Event) -> None:
        """Check the replicas, listen, announce. Returns early where a stop is wanted meanwhile."""
        parts, engine = self._parts, self._parts.engine
        audiences = frozenset({parts.identity.node, parts.identity.cluster_id})
        users = UserVerifier(parts.registry, audiences, parts.clock)
        self._http = HttpServer(
            engine.transport,
            engine.activity,
            parts.metrics,
            users,
            parts.config,
            parts.identity.node,
            admission=parts.packs,
            access=parts.access,
            tls=None if parts.https is None else parts.https.server_context(),
            look_for_keys=KeySearch(engine.membership.refresh_keys, parts.clock).look,
        )
        engine.activity.count_with(lambda: self._http.requests_in_flight if self._http else 0)
        engine.activity.wait_for(lambda: self._http.git_requests_in_flight if self._http else 0)
        await self._http.start()
        engine.supervisor.keep("checkpoints", lambda: parts.replicas.checkpoint_forever(self._doubt))
        recovery = engine.supervisor.spawn("recovery", engine.recover())
        waiting = engine.supervisor.spawn("recovery-stop", stopping.wait())
        await asyncio.wait({recovery, waiting}, return_when=asyncio.FIRST_COMPLETED)
        waiting.cancel()
        if not recovery.done():
            recovery.cancel()
            return
        recovery.result()
        parts.health.start()
        self._rpc = self._make_rpc(audiences)
        await self._rpc.start()
        round_trips = self._make_round_trips()
        engine.activity.check_with(round_trips.check)
        await round_trips.greet()
        await engine.serve(catch_up_ms=CATCH_UP_MS)
        round_trips.start()
        parts.rotation.start()
        engine.supervisor.keep("own-address", self._make_own_address().settle)
        engine.supervisor.keep("backups", self._make_backup_schedule(round_trips).run_forever)

    def _doubt(self, key: ReplicaKey, reason: str) -> None:
        if self._rpc is not None:  # before that it is not known whether the catalog can be believed
            self._parts.engine.scrubber.doubt(key, reason)

    async def drain(self) -> None:
        """Finish what is in flight, take nothing new. One part after the other, all within `limits.drain_ms` and a moment."""
        clock, drain_ms = self._parts.clock, self._parts.config.limits.drain_ms
        ends_ms = clock.monotonic_ms() + drain_ms

        def left_ms() -> int:
            return max(min(ENDING_MS, drain_ms), ends_ms - clock.monotonic_ms())

        self._parts.engine.activity.note_stopping()
        if self._http is not None:
            await self._http.stop(drain_ms)
        await self._parts.engine.drain(left_ms())
        if self._rpc is not None:
            await self._rpc.stop(left_ms())

    async def close(self) -> None:
        """Let go of everything; also after a start that failed."""
        if self._http is not None:
            await self._http.stop(0)
        if self._rpc is not None:
            await self._rpc.stop(0)
        await self._parts.close()

    def _make_rpc(self, audiences: frozenset[str]) -> RpcServer:
        parts, config, engine, own = self._parts, self._parts.config, self._parts.engine, self._parts.identity.node
        admission = Admission(engine.activity)
        engine.activity.count_with(lambda: admission.running)
        engine.activity.wait_for(lambda: admission.working)
        replay = ReplayCache(replay_window_ms(config.auth.skew_ms), REPLAY_ENTRIES_MAX)
        pipeline = Pipeline(
            own=own,
            verifier=RequestVerifier(parts.registry, audiences, parts.clock, replay, config.auth),
            keys=KeySearch(engine.membership.refresh_keys, parts.clock),
            spent=SpentTokens(engine.world.catalog, parts.clock, replay.window_ms),
            signer=parts.responses,
            admission=admission,
            clock=parts.clock,
            entropy=SystemEntropy(),
            observer=Observer(own, parts.access),
            audit=CallAudit(own=own, audit=engine.audit, clock=parts.clock, entropy=SystemEntropy()),
            limits=config.limits,
            is_open_introspection=config.auth.is_open_introspection,
            on_node=self._note_alive,
        )
        return RpcServer(
            servicers=make_servicers(parts),
            pipeline=pipeline,
            activity=engine.activity,
            clock=parts.clock,
            address=config.listen.grpc,
            credentials=None if parts.tls is None else parts.tls.server_credentials(),
        )

    def _note_alive(self, node: NodeId) -> None:
        self._parts.engine.membership.note_alive(node)
        self._parts.peers.note_alive(node)

    def _make_own_address(self) -> OwnAddress:
        parts = self._parts
        return OwnAddress(
            own=parts.identity.node,
            listen=parts.config.listen,
            catalog=parts.engine.world.catalog,
            clock=parts.clock,
            open_channel=parts.open_channel,
        )

    def _make_backup_schedule(self, round_trips: RoundTrips) -> BackupSchedule:
        parts, engine, own = self._parts, self._parts.engine, self._parts.identity.node
        process = BackupProcess(
            config=parts.config,
            membership=engine.membership,
            issuer=parts.identity.issuer,
            key=lambda: parts.signing_key,
        )
        return BackupSchedule(
            own=own,
            reports=parts.backups,
            activity=engine.activity,
            stands_aside=round_trips.stands_aside,
            lease=DutyLease(
                own=own, catalog=engine.world.catalog, lease_ms=parts.config.replication.lease_ms, key=BACKUP_RUNNER
            ),
            run=process.run,
            metrics=parts.metrics,
        )

    def _make_round_trips(self) -> RoundTrips:
        parts, engine = self._parts, self._parts.engine
        return RoundTrips(
            own=parts.identity.node,
            membership=engine.membership,
            catalog=engine.world.catalog,
            ping=parts.peers.ping,
            clock=parts.clock,
            own_clock=engine.site.own_clock,
            cut_off=CutOff(catalog=engine.world.catalog, membership=engine.membership),
            entropy=SystemEntropy(),
            supervisor=engine.supervisor,
            settings=parts.config.replication,
            metrics=parts.metrics,
            on_isolation=engine.activity.note_isolation,
            on_unreached=engine.lease.note_unreached,
        )
