"""`meshnode repo undelete`, `repo purge` and `repo list --deleted`: repositories that were deleted and can be brought back."""

from __future__ import annotations

import secrets
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import Final

import click

from meshnode.base.errors import RepositoryNotFound
from meshnode.base.ids import RepositoryName
from meshnode.cli.client import ClusterClient, ask, run_client
from meshnode.cli.names import NAME
from meshnode.cli.outcome import CommandError, ExitCode
from meshnode.cli.output import print_json, print_table
from meshnode.cli.target import Target, json_option, target_options
from meshnode.v1 import repository_pb2 as pb

_SERVICE: Final = "/mesh.v1.RepositoryService/"
_PAGE: Final = 1_000

deleted_option = click.option(
    "--deleted", "is_deleted", is_flag=True, help="Only deleted ones that can be brought back, the last one first."
)


def list_deleted(target: Target, prefix: str, *, is_json: bool) -> None:
    """Print every deleted repository that can be brought back."""

    async def read(client: ClusterClient) -> list[pb.DeletedRepository]:
        found: list[pb.DeletedRepository] = []
        token = ""
        while True:
            request = pb.ListDeletedRequest(page_size=_PAGE, page_token=token)
            page = await client.call(_SERVICE + "ListDeleted", request, pb.ListDeletedResponse)
            found.extend(one for one in page.repositories if one.name.startswith(prefix))
            if not page.next_page_token or page.next_page_token == token:
                return found
            token = page.next_page_token

    found = sorted(run_client(target, read), key=lambda one: -one.deleted_at_ms)
    if is_json:
        print_json(
            [
                {
                    "name": one.name,
                    "id": one.id,
                    "deleted_at": _time_text(one.deleted_at_ms),
                    "deleted_by": one.deleted_by,
                    "kept_until": _time_text(one.kept_until_ms),
                }
                for one in found
            ]
        )
        return
    print_table(
        ["repository", "id", "deleted", "by", "kept until"],
        [
            [one.name, one.id, _time_text(one.deleted_at_ms), one.deleted_by or "-", _time_text(one.kept_until_ms)]
            for one in found
        ],
        empty="no deleted repository can be brought back",
    )


@click.command()
@click.argument("deleted", metavar="NAME_OR_ID")
@click.option("--as", "name", type=NAME, default=None, help="Another name than it had.")
@target_options
@json_option
def undelete(target: Target, deleted: str, name: RepositoryName | None, *, is_json: bool) -> None:
    """Bring a deleted repository back, with its references and configuration, under a new id.

    `repo list --deleted` shows what can be brought back, and until when.
    """
    request = pb.UndeleteRequest(deleted=deleted, new_name=name or "", request_key=secrets.token_hex(16))
    with _among_deleted():
        answer = ask(target, _SERVICE + "Undelete", request, pb.UndeleteResponse, is_write=True)
    repository = answer.repository
    if is_json:
        print_json({"name": repository.name, "id": repository.id, "generation": answer.position.generation})
    else:
        click.echo(f"brought back {repository.name} (id {repository.id}, generation {answer.position.generation})")


@click.command()
@click.argument("deleted", metavar="NAME_OR_ID")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@target_options
@json_option
def purge(target: Target, deleted: str, *, yes: bool, is_json: bool) -> None:
    """Remove a deleted repository for good, before its time is over. This cannot be undone.

    Asks first where somebody can answer: in a terminal.
    """
    if not yes and sys.stdin is not None and sys.stdin.isatty():
        click.confirm(f"Remove the deleted {deleted} from every replica?", abort=True, err=True)
    request = pb.PurgeRequest(deleted=deleted, request_key=secrets.token_hex(16))
    with _among_deleted():
        answer = ask(target, _SERVICE + "Purge", request, pb.PurgeResponse, is_write=True)
    if is_json:
        print_json({"id": answer.position.repository_id, "generation": answer.position.generation})
    else:
        click.echo(f"removed {deleted} for good (id {answer.position.repository_id})")


@contextmanager
def _among_deleted() -> Iterator[None]:
    try:
        yield
    except RepositoryNotFound as error:
        advice = "`meshnode repo list --deleted` shows the names"
        raise CommandError(str(error), advice=advice, exit_code=ExitCode.NOT_FOUND) from error


def _time_text(milliseconds: int) -> str:
    """ISO 8601 in UTC."""
    return datetime.fromtimestamp(milliseconds // 1_000, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
