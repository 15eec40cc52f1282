"""`meshnode repo import`: have a node fetch repositories from other Git servers; `mirrors` and `detach` for those that follow them."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

import click

from meshnode.base.errors import InvalidRequest, MeshError, OutcomeUnknown
from meshnode.base.ids import RepositoryName, parse_repository_name
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.texts import read_text
from meshnode.cli.client import ClusterClient, ask, run_client
from meshnode.cli.names import NAME
from meshnode.cli.outcome import ExitCode
from meshnode.cli.output import print_json, print_note, print_table, progress
from meshnode.cli.target import Target, json_option, target_options
from meshnode.v1 import repository_pb2 as pb

_SERVICE: Final = "/mesh.v1.RepositoryService/"
_IMPORT_MS: Final = 86_400_000
"""The node's own limit (`limits.push_ms_max`) is usually shorter, and it says so then."""


@dataclass(frozen=True, slots=True)
class _ImportSpec:
    url: str
    name: RepositoryName
    default_branch: str = ""
    is_mirror: bool = False


@click.command("import")
@click.argument("url", required=False)
@click.argument("name", type=NAME, required=False)
@click.option(
    "--from-list",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Instead of URL and NAME, a file with both on each line. Names that exist already are passed over.",
)
@click.option("--default-branch", default="", help="Branch that clones check out.  [default: as over there]")
@click.option(
    "--mirror", "is_mirror", is_flag=True, help="Follow the URL until `repo detach`; nothing else may write meanwhile."
)
@target_options
@json_option
@click.pass_context
def import_repository(  # noqa: PLR0917 - named by click
    ctx: click.Context,
    target: Target,
    url: str | None,
    name: RepositoryName | None,
    from_list: Path | None,
    default_branch: str,
    *,
    is_mirror: bool,
    is_json: bool,
) -> None:
    """Create repository NAME with everything that another Git server has at URL (http or https).

    A node fetches it, with a password from its `imports.credentials_file` where the server wants one. It goes to public
    addresses, and to others only where its `imports.allowed_networks` has them.
    """
    if from_list is not None:
        if url is not None or default_branch:
            raise click.UsageError("with --from-list there is no URL, no NAME and no --default-branch")
        specs = read_list(from_list, is_mirror=is_mirror)
        done = run_client(target, lambda client: _import_all(client, specs))
        _print_all(done, is_json=is_json)
        ctx.exit(ExitCode.OK if all(one["outcome"] != "failed" for one in done) else ExitCode.CHECK_FAILED)
    if url is None or name is None:
        raise click.UsageError("name a URL and the repository to make of it, or a file with --from-list")
    spec = _ImportSpec(url, name, default_branch, is_mirror)
    with progress(f"importing {name}"):
        created = run_client(target, lambda client: _import(client, spec))
    for left in created.left_out:
        print_note(f"left out: {left}")
    generation = created.position.generation
    if is_json:
        print_json(
            {"name": name, "id": created.repository.id, "generation": generation, "left_out": list(created.left_out)}
        )
    else:
        click.echo(f"imported {name} (id {created.repository.id}, generation {generation})")


@click.command("mirrors")
@target_options
@json_option
def list_mirrors(target: Target, *, is_json: bool) -> None:
    """List repositories that follow other servers, and how that goes."""

    async def read(client: ClusterClient) -> list[pb.Mirror]:
        found: list[pb.Mirror] = []
        token = ""
        while True:
            page = await client.call(
                _SERVICE + "ListMirrors", pb.ListMirrorsRequest(page_token=token), pb.ListMirrorsResponse
            )
            found.extend(page.mirrors)
            token = page.next_page_token
            if not token:
                return sorted(found, key=lambda mirror: mirror.name)

    rows = [
        {
            "name": one.name,
            "url": one.url,
            "failure": one.failure,
            "since": datetime.fromtimestamp(one.since_ms / 1_000, UTC).isoformat(timespec="seconds")
            if one.since_ms
            else "",
            "node": one.node,
        }
        for one in run_client(target, read)
    ]
    if is_json:
        print_json(rows)
    else:
        print_table(
            ["name", "url", "state", "since", "node"],
            [
                [row["name"], row["url"], row["failure"] or "follows", row["since"] or "-", row["node"] or "-"]
                for row in rows
            ],
        )


@click.command("detach")
@click.argument("name", type=NAME)
@target_options
def detach(target: Target, name: RepositoryName) -> None:
    """End that a repository follows another server. It keeps what it has, and can be pushed to."""
    request = pb.DetachMirrorRequest(name=name)
    answer = ask(target, _SERVICE + "DetachMirror", request, pb.DetachMirrorResponse, is_write=True)
    click.echo(f"detached {name} at generation {answer.position.generation}; it takes pushes from now on")


def read_list(path: Path, *, is_mirror: bool) -> list[_ImportSpec]:
    """URL and name from each line of a file; empty ones and those that begin with `#` aside. Raises InvalidRequest."""
    specs = []
    for number, line in enumerate(read_text(path).splitlines(), 1):
        url, name = (*line.split(maxsplit=1), "", "")[:2]
        if not url or url.startswith("#"):
            continue
        try:
            specs.append(_ImportSpec(url, parse_repository_name(name.rstrip()), is_mirror=is_mirror))
        except InvalidRequest as error:
            raise InvalidRequest(error.message, **{**error.fields, "line": number}) from error
    return specs


async def _import(client: ClusterClient, spec: _ImportSpec) -> pb.CreateResponse:
    request = pb.ImportFromUrlRequest(
        name=spec.name,
        url=spec.url,
        default_branch=spec.default_branch,
        mirror=spec.is_mirror,
        request_key=secrets.token_hex(16),
    )
    answers = client.follow(_SERVICE + "ImportFromUrl", request, pb.ImportFromUrlResponse, timeout_ms=_IMPORT_MS)
    created = [answer.created async for answer in answers if answer.HasField("created")]  # the signature comes last
    if created:
        return created[-1]
    raise OutcomeUnknown("the node did not say what was created; look with `meshnode repo list`", name=spec.name)


async def _import_all(client: ClusterClient, specs: Sequence[_ImportSpec]) -> list[dict[str, Any]]:
    """How each import ended; one that fails does not keep the others."""
    done = []
    for number, spec in enumerate(specs, 1):
        outcome, detail = "imported", ""
        try:
            exists = await client.call(_SERVICE + "Exists", pb.ExistsRequest(name=spec.name), pb.ExistsResponse)
            if exists.exists:
                outcome = "exists"
            else:
                print_note(f"{number} of {len(specs)}: importing {spec.name}")
                created = await _import(client, spec)
                detail = "".join(f"left out: {left}; " for left in created.left_out).removesuffix("; ")
        except MeshError as error:
            outcome, detail = "failed", str(error)
        done.append({"name": spec.name, "url": spec.url, "outcome": outcome, "detail": detail})
    return done


def _print_all(done: Sequence[dict[str, Any]], *, is_json: bool) -> None:
    if is_json:
        print_json(done)
        return
    print_table(["name", "outcome", "detail"], [[one["name"], one["outcome"], one["detail"]] for one in done])
    counts = {outcome: sum(one["outcome"] == outcome for one in done) for outcome in ("imported", "exists", "failed")}
    click.echo(", ".join(f"{count} {outcome}" for outcome, count in counts.items()))
