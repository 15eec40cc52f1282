"""One sidecar as a process.

catalog file -> who this is -> parts -> both servers listen -> ready
SIGTERM, SIGINT, SIGHUP: HTTP finishes what is in flight -> gRPC does -> close
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import Final

from meshnode.app.identity import wait_for_identity
from meshnode.app.node import REPLAY_ENTRIES_MAX
from meshnode.app.notify import READY, STOPPING, notify
from meshnode.app.process import EXIT_OK, keep_what_is_there, run_server, stop_signal
from meshnode.auth.replay import ReplayCache
from meshnode.auth.tokens import RequestVerifier, replay_window_ms
from meshnode.auth.users import UserVerifier
from meshnode.base.errors import InvalidRequest
from meshnode.build_info import find_commit
from meshnode.catalog.open import open_catalog
from meshnode.config import Config
from meshnode.engine.ground.system import SystemEntropy
from meshnode.http.server import HttpServer
from meshnode.rpc.pipeline.admission import Admission
from meshnode.rpc.pipeline.call_audit import CallAudit
from meshnode.rpc.pipeline.key_search import KeySearch
from meshnode.rpc.pipeline.observer import Observer
from meshnode.rpc.pipeline.pipeline import Pipeline
from meshnode.rpc.pipeline.server import RpcServer
from meshnode.rpc.pipeline.spent_tokens import SpentTokens
from meshnode.sidecar.cluster import ClusterAccess
from meshnode.sidecar.foreign.places import Places
from meshnode.sidecar.parts import SidecarParts
from meshnode.sidecar.servicers import make_servicers
from meshnode.telemetry.logs import configure_logging, logger

_LOG: Final = logger("meshnode.sidecar")


def run_sidecar(config: Config, places: Places, cluster: ClusterAccess | None, on_ready: Callable[[], None]) -> int:
    """Run a sidecar until `stop_signal`; the process's exit code. `on_ready` is called when it serves."""
    configure_logging(config.log.level, file=config.log.file, file_bytes_max=config.log.file_bytes_max)
    commit = find_commit()  # may run git, which the loop must not wait for
    return run_server(lambda: _serve(config, places, cluster, commit, on_ready))


async def _serve(
    config: Config, places: Places, cluster: ClusterAccess | None, commit: str, on_ready: Callable[[], None]
) -> int:
    stopping = stop_signal()
    async with AsyncExitStack() as stack:
        catalog = await open_catalog(config.catalog)
        stack.push_async_callback(catalog.close)
        identity = await wait_for_identity(config, catalog, stopping)
        if identity is None:
            return EXIT_OK
        parts = SidecarParts(config, identity, catalog, commit, places, cluster=cluster)
        stack.push_async_callback(parts.close)
        servers = SidecarServers(parts)
        stack.push_async_callback(servers.stop, 0)
        await servers.start()
        keep_what_is_there()
        _LOG.info("sidecar_ready", node=identity.node, grpc=config.listen.grpc, http=config.listen.http, commit=commit)
        notify(READY)
        on_ready()
        await stopping.wait()
        notify(STOPPING)
        parts.activity.note_stopping()
        await servers.stop(config.limits.drain_ms)
    _LOG.info("sidecar_stopped", node=identity.node)
    return EXIT_OK


class SidecarServers:
    """The HTTP and the gRPC server of a sidecar."""

    def __init__(self, parts: SidecarParts) -> None:
        self._parts = parts
        audiences = frozenset({parts.identity.node, parts.identity.cluster_id})
        self.http = HttpServer(
            parts.switchboard,
            parts.activity,
            parts.metrics,
            UserVerifier(parts.registry, audiences, parts.clock),
            parts.config,
            parts.identity.node,
            admission=parts.packs,
            access=parts.access,
            tls=None if parts.https is None else parts.https.server_context(),
            look_for_keys=KeySearch(parts.membership.refresh_keys, parts.clock).look,
        )
        admission = Admission(parts.activity)
        parts.activity.count_with(lambda: self.http.requests_in_flight + admission.running)
        self.rpc = RpcServer(
            servicers=make_servicers(parts),
            pipeline=self._make_pipeline(admission, audiences),
            activity=parts.activity,
            clock=parts.clock,
            address=parts.config.listen.grpc,
            credentials=None if parts.tls is None else parts.tls.server_credentials(),
        )

    async def start(self) -> None:
        """Learn who may call and what has moved, and listen.

        Raises InvalidRequest: repositories have moved, and no cluster was named to ask for them.
        """
        await self._parts.membership.start()
        await self._parts.table.load()
        moved = sum(self._parts.table.is_in_cluster(name) for name in self._parts.table.moves)
        if moved and self._parts.cluster is None:
            raise InvalidRequest("repositories have moved into a cluster; name it with --cluster DIR", moved=moved)
        if self._parts.migrator is not None:
            await self._parts.migrator.start()
        await self.http.start()
        await self.rpc.start()
        self._parts.activity.note_started()

    async def stop(self, grace_ms: int) -> None:
        """Finish what is in flight within `grace_ms`, and close. Idempotent."""
        await asyncio.gather(self.http.stop(grace_ms), self.rpc.stop(grace_ms))

    def _make_pipeline(self, admission: Admission, audiences: frozenset[str]) -> Pipeline:
        parts, config, own = self._parts, self._parts.config, self._parts.identity.node
        replay = ReplayCache(replay_window_ms(config.auth.skew_ms), REPLAY_ENTRIES_MAX)
        return Pipeline(
            own=own,
            verifier=RequestVerifier(parts.registry, audiences, parts.clock, replay, config.auth),
            keys=KeySearch(parts.membership.refresh_keys, parts.clock),
            spent=SpentTokens(parts.site.catalog, parts.clock, replay.window_ms),
            signer=parts.responses,
            admission=admission,
            clock=parts.clock,
            entropy=SystemEntropy(),
            observer=Observer(own, parts.access),
            audit=CallAudit(own=own, audit=parts.audit, clock=parts.clock, entropy=SystemEntropy()),
            limits=config.limits,
            is_open_introspection=config.auth.is_open_introspection,
            on_node=lambda _: None,
        )
