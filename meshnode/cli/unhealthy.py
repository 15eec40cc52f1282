"""`meshnode repo list --unhealthy`: which repositories are not well, since when, why, and what to do."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Any, Final

import click

from meshnode.cli.client import CALL_MS, ClusterClient, run_client
from meshnode.cli.moves import print_warnings
from meshnode.cli.output import print_json, print_table
from meshnode.cli.target import Target
from meshnode.v1 import cluster_health_pb2 as pb

METHOD: Final = "/mesh.v1.ClusterService/ListUnhealthyRepositories"
STILL_READING: Final = "every node that answers has just started and still reads the catalog"
_PAGE: Final = 1_000
_OTHERS_MS: Final = 2_000
"""How long a node is waited for that might only know better than one which has answered."""
CONDITIONS: Final = {
    pb.REPOSITORY_CONDITION_UNREADABLE: "unreadable",
    pb.REPOSITORY_CONDITION_READ_ONLY: "read-only",
    pb.REPOSITORY_CONDITION_SHORT_OF_COPIES: "short of copies",
}


def list_unhealthy(target: Target, prefix: str, *, is_json: bool) -> None:
    """Print every repository that is not well, the worst first."""

    async def read(client: ClusterClient) -> tuple[list[pb.UnhealthyRepository], bool]:
        found: list[pb.UnhealthyRepository] = []
        token, is_complete = "", True
        while True:
            request = pb.ListUnhealthyRepositoriesRequest(page_size=_PAGE, page_token=token)
            page = await read_unhealthy(client, target, request)
            found.extend(one for one in page.repositories if one.name.startswith(prefix))
            is_complete &= page.complete
            if not page.next_page_token or page.next_page_token == token:
                return found, is_complete
            token = page.next_page_token

    found, is_complete = run_client(target, read)
    if is_json:
        print_json([describe_unhealthy(one) for one in found])
    else:
        print_table(
            ["repository", "is", "since", "good copies", "what is wrong", "what to do"],
            [
                [
                    one.name,
                    CONDITIONS.get(one.condition, "unwell"),
                    ("before " if one.since_start else "") + (_time_text(one.since_s) or "-"),
                    f"{len(one.good)} of {one.wanted}",
                    _faults_text(one.faults),
                    one.remedy,
                ]
                for one in found
            ],
            empty="all repositories are well" if is_complete else "none so far",
        )
    if not is_complete:
        print_warnings([f"{STILL_READING}: there may be more"])


async def read_unhealthy(
    client: ClusterClient, target: Target, request: pb.ListUnhealthyRepositoriesRequest, *, timeout_ms: int = CALL_MS
) -> pb.ListUnhealthyRepositoriesResponse:
    """Read a page, from a node that knows all repositories if there is one. Raises as `ClusterClient.call`."""
    kind = pb.ListUnhealthyRepositoriesResponse
    page = await client.call(METHOD, request, kind, timeout_ms=timeout_ms)
    if page.complete:
        return page
    asked = [client.call_node(one, METHOD, request, kind, timeout_ms=_OTHERS_MS) for one in target.endpoints[1:]]
    for other in await asyncio.gather(*asked, return_exceptions=True):
        if isinstance(other, kind) and other.complete:
            return other
    return page


def describe_unhealthy(one: pb.UnhealthyRepository) -> dict[str, Any]:
    """One for programs."""
    return {
        "name": one.name,
        "id": one.id,
        "partition": one.partition,
        "condition": CONDITIONS.get(one.condition, "unwell"),
        "since": _time_text(one.since_s) or None,
        "since_or_earlier": one.since_start,
        "good_copies": list(one.good),
        "wanted_copies": one.wanted,
        "faults": [
            {
                "node": fault.node or None,
                "cause": fault.cause,
                "detail": fault.detail,
                "since": _time_text(fault.since_s) or None,
            }
            for fault in one.faults
        ],
        "remedy": one.remedy,
    }


def unhealthy_option(command: Any) -> Any:
    """Add `--unhealthy`."""
    return click.option(
        "--unhealthy",
        "is_unhealthy",
        is_flag=True,
        help="Only those that cannot be read or written or lack copies: since when, and what to do.",
    )(command)


def _faults_text(faults: Iterable[pb.CopyFault]) -> str:
    nodes: dict[str, list[str]] = {}
    for fault in faults:
        nodes.setdefault(fault.node or "no node yet", []).append(fault.detail or fault.cause)
    return "; ".join(f"{node}: {', '.join(details)}" for node, details in nodes.items())


def _time_text(seconds: int) -> str:
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%SZ") if seconds else ""
