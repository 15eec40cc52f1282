"""The checks of `meshnode doctor` that a node answers: are all nodes there, and are all repositories well."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.cli.backup_status import backup_fact
from meshnode.cli.checks import CATALOG_FULL, Check, Status
from meshnode.cli.client import ask, run_client
from meshnode.cli.target import Target
from meshnode.cli.unhealthy import CONDITIONS, STILL_READING, read_unhealthy
from meshnode.v1 import cluster_health_pb2, cluster_pb2

CATCH_UP_S: Final = 5.0
"""How long copies that merely miss the last writes are given: they come and go with every slow disk."""
FEW: Final = 1_000
"""Repositories that a node which has just started knows in a moment. One that has counted as many may take minutes for the rest."""
_POLL_S: Final = 0.5
_CALL_MS: Final = 5_000
_NAMED_MAX: Final = 5
_PAGE: Final = 100
_GET_STATUS: Final = "/mesh.v1.ClusterService/GetStatus"
_OUT_OF_SERVICE: Final = (
    cluster_pb2.NODE_STATE_DRAINING,
    cluster_pb2.NODE_STATE_DISABLED,
    cluster_pb2.NODE_STATE_DELETING,
)


def check_cluster(target: Target, stopped: Collection[str], *, catch_up_s: float = CATCH_UP_S) -> Iterator[Check]:
    """Ask any node how the cluster is; `stopped` are nodes of this machine that somebody has stopped."""
    try:
        status = _read_status(target)
        yield from _check_nodes(status.nodes, stopped, is_catalog_full=status.catalog_full)
        repositories = _check_repositories(_wait_for_copies(target, catch_up_s, is_few=status.repositories < FEW))
        if status.catalog_full:
            yield CATALOG_FULL
            if repositories.status is Status.OK:
                repositories = Check("repositories", Status.OK, "all can be read, and have their copies")
        yield repositories
        yield _check_backup(status)
    except MeshError as error:
        yield Check("cluster", Status.FAIL, str(error), "look at the nodes that do not answer first")


def _check_nodes(
    nodes: Sequence[cluster_pb2.Node], stopped: Collection[str], *, is_catalog_full: bool
) -> Iterator[Check]:
    for node in nodes:
        name = f"{node.id} online"
        if node.online and (node.problems or node.warnings):
            status = Status.FAIL if node.problems else Status.WARN
            yield Check(name, status, "; ".join([*node.problems, *node.warnings]), "do what the node says")
        elif node.online:
            yield Check(name, Status.OK, "its lease is alive")
        elif node.state in _OUT_OF_SERVICE:
            yield Check(name, Status.WARN, "offline, and to be out of service", "start it, or remove it for good")
        elif is_catalog_full:
            yield Check(name, Status.WARN, "no lease, which a full catalog may not give", "make room there first")
        else:
            status = Status.WARN if node.id in stopped else Status.FAIL
            yield Check(name, status, "offline", f"start it, or `meshnode node remove {node.id}`")


def _check_repositories(page: cluster_health_pb2.ListUnhealthyRepositoriesResponse) -> Check:
    found = page.repositories
    if not found and not page.complete:
        return Check("repositories", Status.WARN, f"not all are known: {STILL_READING}", "check again in a minute")
    if not found:
        return Check("repositories", Status.OK, "all can be read and written, and have their copies")
    counts = Counter(CONDITIONS.get(one.condition, "unwell") for one in found)
    named = ", ".join(one.name for one in found[:_NAMED_MAX]) + (" ..." if len(found) > _NAMED_MAX else "")
    more = " or more" if len(found) == _PAGE or not page.complete else ""
    detail = ", ".join(f"{count}{more} {condition}" for condition, count in counts.items())
    return Check("repositories", Status.FAIL, f"{detail}: {named}", "`meshnode repo list --unhealthy` says what to do")


def _read_status(target: Target) -> cluster_pb2.GetStatusResponse:
    """What a node says that the catalog answers: one that is cut off would take for online who was so then."""
    return ask(target, _GET_STATUS, cluster_pb2.GetStatusRequest(), cluster_pb2.GetStatusResponse, timeout_ms=_CALL_MS)


def _check_backup(answer: cluster_pb2.GetStatusResponse) -> Check:
    if not answer.backup.warnings:
        return Check("backup", Status.OK, backup_fact(answer))
    status = Status.FAIL if answer.backup.ended_at_ms else Status.WARN  # the first one may be under way
    return Check("backup", status, "; ".join(answer.backup.warnings), "nodes' logs say more at backup_ended")


def _wait_for_copies(
    target: Target, catch_up_s: float, *, is_few: bool
) -> cluster_health_pb2.ListUnhealthyRepositoriesResponse:
    """Repositories that are not well; those that only catch up are waited for, and of few, a node that knows all."""
    deadline_s = time.monotonic() + catch_up_s
    request = cluster_health_pb2.ListUnhealthyRepositoriesRequest(page_size=_PAGE)
    while True:
        page = run_client(target, lambda client: read_unhealthy(client, target, request, timeout_ms=_CALL_MS))
        is_settled = (page.complete or not is_few) and not any(_catches_up(one) for one in page.repositories)
        if is_settled or time.monotonic() >= deadline_s:
            return page
        time.sleep(_POLL_S)


def _catches_up(one: cluster_health_pb2.UnhealthyRepository) -> bool:
    is_short = one.condition == cluster_health_pb2.REPOSITORY_CONDITION_SHORT_OF_COPIES
    return is_short and all(fault.cause == "behind" for fault in one.faults)
