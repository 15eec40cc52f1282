"""Builds the gRPC server out of the proto descriptors and the servicers; starts and stops it.

Every method of every service of `mesh.v1` must have its servicer's method, or the server is not built: a method in
the proto that nobody serves is found at start-up, not by a client.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from typing import Any, Final

import grpc
from google.protobuf.descriptor import ServiceDescriptor

from meshnode.auth.channel import server_options
from meshnode.base.errors import InvalidRequest, InvariantViolated
from meshnode.config.checks import CannotListen, parse_address
from meshnode.ports import Activity, Clock
from meshnode.rpc.pipeline.intake import Intake
from meshnode.rpc.pipeline.introspection import HEALTH, HealthServicer, Reflection, health_methods, reflection_methods
from meshnode.rpc.pipeline.method import Method, methods_of
from meshnode.rpc.pipeline.pipeline import Pipeline
from meshnode.v1 import (
    backup_pb2,
    cluster_pb2,
    commit_pb2,
    diff_pb2,
    event_pb2,
    maintenance_pb2,
    migration_pb2,
    operation_pb2,
    ref_pb2,
    replication_pb2,
    repository_pb2,
    transport_pb2,
    tree_pb2,
)

SERVICES: Final[Mapping[str, ServiceDescriptor]] = {
    service.full_name: service
    for module in (
        repository_pb2,
        ref_pb2,
        tree_pb2,
        commit_pb2,
        diff_pb2,
        transport_pb2,
        replication_pb2,
        cluster_pb2,
        maintenance_pb2,
        event_pb2,
        operation_pb2,
        backup_pb2,
    )
    for service in module.DESCRIPTOR.services_by_name.values()
}
"""Every service a node can serve, by its full name."""

OF_SIDECARS: Final[Mapping[str, ServiceDescriptor]] = {
    service.full_name: service for service in migration_pb2.DESCRIPTOR.services_by_name.values()
}
"""Services that only a sidecar has."""


class RpcServer:
    """A gRPC server over one set of servicers."""

    def __init__(
        self,
        *,
        servicers: Mapping[str, object],
        pipeline: Pipeline,
        activity: Activity,
        clock: Clock,
        address: str,
        credentials: grpc.ServerCredentials | None,
    ) -> None:
        """Build the server; `servicers` are by full service name, `address` is host:port (port 0: any).

        Raises:
            InvariantViolated: a servicer lacks a method of its service.
            CannotListen: the address cannot be had.
        """
        names = [*servicers, HEALTH.full_name]
        handlers: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}
        for name, servicer in servicers.items():
            handlers.update(_handlers(methods_of({**SERVICES, **OF_SIDECARS}[name]), servicer, pipeline))
        handlers.update(_handlers(health_methods(), HealthServicer(activity, clock, names), pipeline))
        handlers.update(_handlers(reflection_methods(), Reflection(names), pipeline))
        self._server = Intake(handlers, server_options())
        self.port = self._server.listen(address, credentials)
        if not self.port:
            raise CannotListen("cannot listen for gRPC", address=address, cause=_find_hindrance(address))

    async def start(self) -> None:
        """Begin to serve."""
        await self._server.start()

    async def stop(self, grace_ms: int) -> None:
        """Take no new calls, let running ones end for `grace_ms`, then cancel them. Idempotent."""
        await self._server.stop(grace_ms)


def _handlers(
    methods: Sequence[Method], servicer: object, pipeline: Pipeline
) -> dict[str, grpc.RpcMethodHandler[Any, Any]]:
    found: dict[str, grpc.RpcMethodHandler[Any, Any]] = {}
    for method in methods:
        run = getattr(servicer, method.name, None)
        if run is None:
            raise InvariantViolated("servicer lacks a method of its service", method=method.path)
        # Without serialisers gRPC hands over raw bytes. On the wire, one message looks like a stream of one.
        if not method.is_streaming:
            found[method.path] = grpc.stream_unary_rpc_method_handler(pipeline.unary(method, run))
        elif not method.is_request_streaming and method.position_number:
            found[method.path] = grpc.stream_unary_rpc_method_handler(pipeline.answering(method, run))
        else:
            found[method.path] = grpc.stream_stream_rpc_method_handler(pipeline.streaming(method, run))
    return found


def _find_hindrance(address: str) -> str:
    """Why gRPC could not listen: it tells only its own log."""
    try:
        for family, kind, _, _, place in socket.getaddrinfo(*parse_address(address), type=socket.SOCK_STREAM):
            with socket.socket(family, kind) as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe.bind(place)
    except OSError as error:
        return str(error.strerror)
    except (InvalidRequest, UnicodeError):
        return "no host:port"
    return "not the address; start with GRPC_VERBOSITY=ERROR to have gRPC tell"
