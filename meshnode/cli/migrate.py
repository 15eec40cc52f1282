"""`meshnode migrate`: bring the repositories of a directory into a cluster while people work on them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import wraps
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from meshnode.cli.client import ask
from meshnode.cli.layout import require_cluster_file
from meshnode.cli.moves import size_text
from meshnode.cli.outcome import CommandError, ExitCode
from meshnode.cli.output import print_json, print_note, print_table, progress
from meshnode.cli.sidecar import repositories_options
from meshnode.cli.target import Target, json_option, target_options
from meshnode.cli.utf8_paths import use_utf8_paths
from meshnode.cli.waiting import look_until
from meshnode.v1 import migration_pb2 as pb

if TYPE_CHECKING:
    from meshnode.sidecar.foreign.places import Places
    from meshnode.sidecar.migration.plan import Plan
    from meshnode.sidecar.migration.survey import Survey

MB: Final = 1_000_000
POLL_S: Final = 0.5
_SERVICE: Final = "/mesh.v1.MigrationService/"

F = TypeVar("F", bound=Callable[..., Any])


def sidecar_options(command: F) -> F:
    """Add the options that find a sidecar; the command gets it resolved, as a `Target` named `target`."""

    @click.option(
        "--from", "url", metavar="URL", help="The sidecar, by its HTTP or gRPC address; it must be the one in --data."
    )
    @target_options
    @wraps(command)
    def with_sidecar(*, target: Target, url: str | None, **values: Any) -> Any:
        known = {f"http://{endpoint.address}" for endpoint in target.endpoints}
        if target.layout is not None:
            known |= {entry.http for entry in require_cluster_file(target.layout).nodes}
        if url is not None and url.rstrip("/") not in known:
            raise click.UsageError(f"--from {url} is not the sidecar of --data, which is {', '.join(sorted(known))}")
        return command(target=target, **values)

    return with_sidecar  # type: ignore[return-value]


@click.group()
def migrate() -> None:
    """Bring repositories into a cluster while people work on them."""


@migrate.command()
@repositories_options
@click.option(
    "--rate",
    "rate_mb",
    type=click.IntRange(1, 100_000),
    default=40,
    show_default=True,
    help="MB a second to reckon with; `migrate status` shows the real one.",
)
@click.option("--json", "is_json", is_flag=True, help="Answer in JSON.")
def plan(places: Places, *, rate_mb: int, is_json: bool) -> None:
    """Look at every repository and say what will become of it. Writes nothing there and needs no server."""
    from meshnode.git.process.command import GitCommands  # noqa: PLC0415 - not for a --help
    from meshnode.sidecar.migration.plan import make_plan  # noqa: PLC0415

    use_utf8_paths()
    with progress("looking at repositories"):
        made = asyncio.run(make_plan(places, GitCommands(), lambda _done, _all: None))
    if is_json:
        print_json(_describe(made, rate_mb))
    else:
        _print(made, rate_mb)


@migrate.command()
@click.argument("names", nargs=-1, metavar="[NAME]...")
@click.option("--all", "is_all", is_flag=True, help="Every repository that the sidecar serves.")
@click.option(
    "--at-once",
    type=click.IntRange(1, 64),
    default=4,
    show_default=True,
    help="Repositories copied at once; sixteen of up to 1 MiB count as one.",
)
@click.option(
    "--rate", "rate_mb", type=click.IntRange(1, 100_000), help="MB a second for all copies.  [default: no bound]"
)
@click.option("--wait", "is_waiting", is_flag=True, help="Return when all is done, with the report.")
@sidecar_options
@json_option
def start(
    target: Target,
    *,
    names: tuple[str, ...],
    is_all: bool,
    at_once: int,
    rate_mb: int | None,
    is_waiting: bool,
    is_json: bool,
) -> None:
    """Move repositories into the sidecar's cluster. Again: bring what is new, and what stayed."""
    if bool(names) == is_all:
        raise click.UsageError("name repositories, or --all of them")
    request = pb.StartMigrationRequest(names=names, at_once=at_once, bytes_per_s=(rate_mb or 0) * MB)
    answer = ask(target, _SERVICE + "StartMigration", request, pb.StartMigrationResponse, is_write=True)
    if not is_waiting:
        if is_json:
            print_json({"queued": answer.queued})
        else:
            click.echo(f"{answer.queued} repositories are on their way; `meshnode migrate status` shows them")
        return
    with progress("moving repositories"):
        look_until(lambda: _ask_status(target, names, page_size=1), _is_settled, poll_s=POLL_S)
    _report(target, names, is_json=is_json)


@migrate.command()
@click.argument("names", nargs=-1, metavar="[NAME]...")
@sidecar_options
@json_option
def status(target: Target, *, names: tuple[str, ...], is_json: bool) -> None:
    """Show what has moved, what stayed and why, and what came late in the old place."""
    _report(target, names, is_json=is_json)


@migrate.command()
@sidecar_options
def pause(target: Target) -> None:
    """Begin no further step; what has moved stays where it is."""
    _set_paused(target, is_paused=True)
    click.echo("the migration is paused; `meshnode migrate resume` goes on with it")


@migrate.command()
@sidecar_options
def resume(target: Target) -> None:
    """Go on after a pause."""
    _set_paused(target, is_paused=False)
    click.echo("the migration goes on")


@migrate.command()
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@sidecar_options
def undo(target: Target, *, names: tuple[str, ...]) -> None:
    """Serve repositories from their old place again, with what was pushed since they moved."""
    ask(
        target,
        _SERVICE + "UndoMigration",
        pb.UndoMigrationRequest(names=names),
        pb.UndoMigrationResponse,
        is_write=True,
    )
    with progress("bringing back"):
        found = look_until(lambda: _ask_status(target, names), _is_settled, poll_s=POLL_S)
    if still := [one for one in _of_all_pages(target, names, found) if one.state != "undone"]:
        raise CommandError(
            "not all came back",
            first=still[0].name,
            reason=still[0].reason,
            advice="mend what the reason says, then run this again",
            exit_code=ExitCode.CHECK_FAILED,
        )
    click.echo(f"{len(names)} repositories are served from their old place")


def _set_paused(target: Target, *, is_paused: bool) -> None:
    request = pb.PauseMigrationRequest(paused=is_paused)
    ask(target, _SERVICE + "PauseMigration", request, pb.PauseMigrationResponse, is_write=True)


def _ask_status(
    target: Target, names: Sequence[str], *, page_size: int = 1_000, page_token: str = ""
) -> pb.GetMigrationStatusResponse:
    request = pb.GetMigrationStatusRequest(names=names, page_size=page_size, page_token=page_token)
    return ask(target, _SERVICE + "GetMigrationStatus", request, pb.GetMigrationStatusResponse)


def _is_settled(found: pb.GetMigrationStatusResponse) -> bool:
    """Whether no more will come of what was asked for; a pause keeps nobody from coming back."""
    waiting = () if found.paused else ("queued", "copying", "holding")
    return not any(found.counts.get(state) for state in ("undoing", *waiting))


def _of_all_pages(
    target: Target, names: Sequence[str], page: pb.GetMigrationStatusResponse
) -> list[pb.MigratedRepository]:
    repositories = list(page.repositories)
    while page.next_page_token:
        page = _ask_status(target, names, page_token=page.next_page_token)
        repositories += page.repositories
    return repositories


def _report(target: Target, names: Sequence[str], *, is_json: bool) -> None:
    found = _ask_status(target, names)
    repositories = _of_all_pages(target, names, found)
    if is_json:
        told = [_describe_move(one) for one in repositories]
        print_json({"paused": found.paused, "counts": dict(found.counts), "repositories": told})
        return
    rows = [
        [one.name, one.state, size_text(one.size_bytes), f"{one.held_ms} ms" if one.held_ms else "", _words_of(one)]
        for one in repositories
    ]
    print_table(["name", "state", "size", "pushes waited", "what to know"], rows)
    counts = ", ".join(f"{count} {state}" for state, count in sorted(found.counts.items()))
    click.echo(("paused; " if found.paused else "") + (counts or "nothing was started"))


def _describe_move(one: pb.MigratedRepository) -> dict[str, Any]:
    return {
        "name": one.name,
        "state": one.state,
        "bytes": one.size_bytes,
        "held_ms": one.held_ms,
        "reason": one.reason,
        "notes": list(one.notes),
        "late_references": list(one.late_references),
    }


def _words_of(one: pb.MigratedRepository) -> str:
    late = f"came late in the old place: {', '.join(one.late_references)}" if one.late_references else ""
    return "; ".join(filter(None, (one.reason, late, *one.notes)))


def _describe(made: Plan, rate_mb: int) -> dict[str, Any]:
    return {
        "repositories": [
            {**_describe_survey(survey), "family": family[0].place.name if len(family) > 1 else ""}
            for family in made.families
            for survey in family
        ],
        "unreadable": [{"folder": str(path), "reason": reason} for path, reason in made.unreadable],
        "moves": len(made.movable),
        "stays": len(made.surveys) - len(made.movable),
        "bytes": sum(survey.size_bytes for survey in made.movable),
        "seconds": made.time_ms(rate_mb * MB) // 1_000,
    }


def _describe_survey(survey: Survey) -> dict[str, Any]:
    return {
        "name": survey.place.name,
        "folder": str(survey.place.path),
        "bytes": survey.size_bytes,
        "references": survey.references,
        "object_format": survey.object_format,
        "moves": survey.is_movable,
        "obstacles": [note.text for note in survey.notes if note.is_obstacle],
        "notes": [note.text for note in survey.notes if not note.is_obstacle],
    }


def _print(made: Plan, rate_mb: int) -> None:
    from meshnode.sidecar.migration.plan import fate_of, words_of  # noqa: PLC0415

    rows = []
    for family in made.families:
        for survey in family:
            together = f"with {family[0].place.name}" if survey is not family[0] else ""
            words = words_of(survey.notes)
            rows.append(
                [
                    survey.place.name,
                    size_text(survey.size_bytes),
                    str(survey.references),
                    fate_of(survey),
                    "; ".join(filter(None, (together, words))),
                ]
            )
    print_table(["name", "size", "references", "", "what to know"], rows)
    for path, reason in made.unreadable:
        print_note(f"{path}: {reason}")
    moving = made.movable
    minutes = made.time_ms(rate_mb * MB) / 60_000
    size = size_text(sum(survey.size_bytes for survey in moving))
    click.echo(
        f"{len(moving)} of {len(made.surveys)} repositories can move, {size}: about {max(1, round(minutes))} min at "
        f"{rate_mb} MB/s; nothing has been changed"
    )
