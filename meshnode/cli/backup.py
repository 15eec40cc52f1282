"""`meshnode backup` and `meshnode restore`: copies of the cluster outside of it, and the way back."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import gettempdir
from typing import Any, Final, TypeVar

import click

from meshnode.backup.create import BackupOptions, BackupRun
from meshnode.backup.library import Library
from meshnode.backup.manifest import Manifest, StoredPart
from meshnode.backup.pace import stand_back
from meshnode.backup.prune import prune_backups
from meshnode.backup.rebuild import NoRoom
from meshnode.backup.restore import Restorer, find_repository
from meshnode.backup.source import ClusterSource
from meshnode.backup.storage import FileMissing, StorageFailed
from meshnode.backup.targets import open_storage
from meshnode.backup.verify import verify_backup
from meshnode.base.errors import Corrupt, NewerFormat, NotFound
from meshnode.base.ids import RepositoryName
from meshnode.cli.client import signer_of
from meshnode.cli.durations import DurationType
from meshnode.cli.names import NAME
from meshnode.cli.outcome import CommandError, ExitCode
from meshnode.cli.output import print_facts, print_json, print_note, print_table, progress
from meshnode.cli.target import Target, json_option, target_options
from meshnode.client.nodes import NodeAddress
from meshnode.engine.ground.system import SystemClock, SystemEntropy

T = TypeVar("T")

MIB: Final = 1 << 20
_DAMAGE_ADVICE: Final = "`meshnode backup list` shows others for --backup; `meshnode backup create --full` begins anew"
_PRUNE_ADVICE: Final = "nothing was deleted; to give a damaged backup up, delete its file in backups/ or progress/"
_STORAGE: Final = click.argument("storage", metavar="TARGET")
_WHICH: Final = click.option(
    "--backup",
    "which",
    default="",
    metavar="ID|TIME",
    help="That backup, or the newest that began by then.  [default: the newest]",
)


@click.group()
def backup() -> None:
    """Keep copies of all repositories outside of the cluster.

    TARGET is a directory or a bucket: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://ACCOUNT/CONTAINER/PREFIX.
    """


@backup.command()
@_STORAGE
@click.option("--full", is_flag=True, help="Read everything anew, whatever TARGET has.")
@click.option(
    "--parts", type=click.IntRange(1, 1_000), default=10, show_default=True, help="Most parts of a repository."
)
@click.option("--at-once", type=click.IntRange(1, 32), default=4, show_default=True, help="Repositories read at once.")
@click.option("--rate", type=click.IntRange(min=0), default=0, help="Most MiB a second; 0: no bound.")
@target_options
@json_option
@click.pass_context
def create(
    ctx: click.Context, target: Target, storage: str, *, full: bool, parts: int, at_once: int, rate: int, is_json: bool
) -> None:
    """Save what changed since the last backup in TARGET. Exit code 1 where a repository could not be saved."""
    stand_back()
    options = BackupOptions(parts_max=parts, at_once=at_once, bytes_per_s_max=rate * MIB, is_full=full)

    async def run(source: ClusterSource) -> tuple[Manifest, int]:
        work = BackupRun(
            storage=open_storage(storage), source=source, clock=SystemClock(), entropy=SystemEntropy(), options=options
        )
        return await work.run(), work.read

    with _storage_errors(), progress(f"saving the cluster to {storage}"):
        manifest, read = _with_source(target, run)
    if is_json:
        print_json({**_describe(manifest), "read": read})
    else:
        print_facts(
            [
                ("backup", manifest.id),
                ("repositories", f"{manifest.repositories.count}, {read} of them changed"),
                ("written", _size(manifest.written_bytes)),
            ]
        )
        for one in manifest.not_saved:
            kept = f"generation {one.kept_generation} is kept" if one.kept_generation else "there is none of it"
            print_note(f"NOT saved: {one.name}: {one.reason}; {kept}")
    ctx.exit(ExitCode.OK if manifest.is_complete else ExitCode.CHECK_FAILED)


@backup.command("list")
@_STORAGE
@click.option("--limit", type=click.IntRange(min=1), default=100, show_default=True, help="Only the newest.")
@json_option
def list_backups(storage: str, limit: int, *, is_json: bool) -> None:
    """List the backups in TARGET, newest first."""

    async def read() -> list[Manifest | str]:
        library = Library(open_storage(storage))
        await library.open()
        found: list[Manifest | str] = []
        for name in (await library.names())[:limit]:
            try:
                found.append(await library.manifest(name))
            except NewerFormat:
                raise
            except Corrupt:
                found.append(name)
        return found

    with _storage_errors():
        found = asyncio.run(read())
    if is_json:
        print_json([_describe_damaged(one) if isinstance(one, str) else _describe(one) for one in found])
        return
    print_table(
        ["backup", "ended", "repositories", "not saved", "written"],
        [
            [one, "damaged", "-", "-", "-"]
            if isinstance(one, str)
            else [
                one.id,
                one.ended_at,
                str(one.repositories.count),
                str(len(one.not_saved)),
                _size(one.written_bytes),
            ]
            for one in found
        ],
    )


@backup.command()
@_STORAGE
@_WHICH
@click.option("--sample", type=click.IntRange(min=0), default=10, show_default=True, help="Repositories to restore.")
@click.option("--all", "is_all", is_flag=True, help="Restore every repository of it.")
@click.option(
    "--scratch",
    type=click.Path(file_okay=False, exists=True, resolve_path=True, path_type=Path),
    help="Room to restore in.",
)
@json_option
@click.pass_context
def verify(
    ctx: click.Context, storage: str, which: str, sample: int, scratch: Path | None, *, is_all: bool, is_json: bool
) -> None:
    """Restore repositories of a backup by stock git, beside the cluster, and compare them. Exit code 1 for damage."""

    async def run() -> Any:
        return await verify_backup(
            open_storage(storage),
            which,
            sample=None if is_all else sample,
            entropy=SystemEntropy(),
            directory=scratch,
        )

    with _reading_errors(), progress(f"restoring from {storage} to look at it"):
        verdict = asyncio.run(run())
    if is_json:
        print_json(
            {
                "backup": verdict.manifest.id,
                "ok": not verdict.damaged,
                "repositories": verdict.repositories,
                "restored": list(verdict.restored),
                "damaged": verdict.damaged,
            }
        )
    else:
        for name, reason in sorted(verdict.damaged.items()):
            print_note(f"damaged: {name}: {reason}")
        click.echo(
            f"{'NOT ok' if verdict.damaged else 'ok'}: backup {verdict.manifest.id}, "
            f"{len(verdict.restored)} of {verdict.repositories} repositories restored and compared"
            + ("; `meshnode backup create --full` begins anew" if verdict.damaged else "")
        )
    ctx.exit(ExitCode.CHECK_FAILED if verdict.damaged else ExitCode.OK)


@backup.command()
@_STORAGE
@click.option("--keep", type=click.IntRange(min=1), default=30, show_default=True, help="Newest backups to keep.")
@click.option(
    "--keep-for",
    type=DurationType(),
    default="30d",
    show_default=True,
    help="Keep younger ones too, however many: 12h, 30d.",
)
@click.option("--dry-run", is_flag=True, help="Say what would go; delete nothing.")
@json_option
def prune(storage: str, keep: int, keep_for: int, *, dry_run: bool, is_json: bool) -> None:
    """Delete old backups in TARGET, and what only they needed."""
    keep_ms = keep_for * 1_000

    async def run() -> Any:
        now_ms = SystemClock().wall_ms()
        return await prune_backups(open_storage(storage), keep=keep, keep_ms=keep_ms, now_ms=now_ms, is_dry_run=dry_run)

    with _reading_errors(_PRUNE_ADVICE):
        pruned = asyncio.run(run())
    if is_json:
        print_json({"deleted": pruned.backups, "files": pruned.files, "bytes": pruned.size, "kept": pruned.kept})
    else:
        click.echo(
            f"{'would delete' if dry_run else 'deleted'} {len(pruned.backups)} backups and {pruned.files} files of "
            f"{_size(pruned.size)}; {len(pruned.kept)} backups are kept"
        )


@click.command()
@_STORAGE
@click.argument("name", type=NAME, required=False)
@click.option("--as", "new_name", type=NAME, metavar="NEW", help="Another name for it.")
@_WHICH
@click.option("--generation", type=click.IntRange(min=1), help="An older state that the backup has.")
@click.option("--replace", is_flag=True, help="Take the name from who has it; that one is kept as NAME.replaced-...")
@click.option("--missing", is_flag=True, help="Everything whose name is free, into a cluster that is not empty.")
@click.option(
    "--settings-and-applications",
    "with_cluster",
    is_flag=True,
    help="These too, though the cluster is in use or is the backup's own. Lets removed applications in again.",
)
@target_options
@json_option
@click.pass_context
def restore(
    ctx: click.Context,
    target: Target,
    storage: str,
    name: RepositoryName | None,
    *,
    new_name: RepositoryName | None,
    which: str,
    generation: int | None,
    replace: bool,
    missing: bool,
    with_cluster: bool,
    is_json: bool,
) -> None:
    """Bring repository NAME back from TARGET, or everything into an empty cluster.

    Nothing that lives is changed: where the name is taken, say --as, or --replace.
    """
    if name is None and (new_name or generation or replace):
        raise click.UsageError("--as, --generation and --replace go with NAME")
    if name is not None and (missing or with_cluster):
        raise click.UsageError("--missing and --settings-and-applications go without NAME")

    async def run(source: ClusterSource) -> Any:
        files = open_storage(storage)
        library = Library(files)
        await library.open()
        manifest = await library.find(which)
        restorer = Restorer(
            storage=files, source=source, clock=SystemClock(), entropy=SystemEntropy(), directory=Path(gettempdir())
        )
        if name is None:
            return await restorer.restore_all(manifest, is_filling_up=missing, with_cluster=with_cluster)
        saved = find_repository(await library.repositories(manifest), name)
        wanted = new_name or name
        repository = await restorer.restore(saved, wanted, generation=generation or 0, is_replacing=replace)
        return repository, saved.parts, restorer.refused_factors

    with _reading_errors(), progress(f"restoring from {storage}"):
        done = _with_source(target, run)
    if name is not None:
        repository, parts, refused_factors = done
        for reason in refused_factors.values():
            print_note(f"it has as many replicas as the cluster's setting says: {reason}")
        _print_restored(repository, parts, generation, is_json=is_json)
        return
    if is_json:
        print_json(
            {
                "restored": done.names,
                "skipped": done.skipped,
                "failed": done.failed,
                "settings_and_applications": done.with_cluster,
            }
        )
    else:
        for one, reason in sorted(done.failed.items()):
            print_note(f"NOT restored: {one}: {reason}")
        if not done.with_cluster:
            print_note("settings and applications were left as they are; see --settings-and-applications")
        click.echo(f"restored {len(done.names)} repositories; {len(done.skipped)} were there already")
    ctx.exit(ExitCode.CHECK_FAILED if done.failed else ExitCode.OK)


def _print_restored(repository: Any, parts: tuple[StoredPart, ...], generation: int | None, *, is_json: bool) -> None:
    part = next((part for part in parts if part.generation == generation), parts[-1])
    if is_json:
        print_json(
            {
                "name": repository.name,
                "id": repository.id,
                "saved_generation": part.generation,
                "saved_at": part.saved_at,
            }
        )
    else:
        click.echo(f"restored {repository.name} as it was at {part.saved_at} (generation {part.generation} then)")


def _with_source(target: Target, work: Callable[[ClusterSource], Awaitable[T]]) -> T:
    """Run `work` with the target's cluster."""

    async def run() -> T:
        credentials = next((one.credentials for one in target.endpoints if one.credentials is not None), None)
        nodes = [
            NodeAddress(
                node=one.node,
                url=f"{'http' if one.credentials is None else 'https'}://{one.address}",
                public_key=one.public_key,
                other_keys=one.other_keys,
            )
            for one in target.endpoints
        ]
        source = ClusterSource(nodes, signer_of(target), credentials)
        try:
            return await work(source)
        finally:
            await source.close()

    return asyncio.run(run())


@contextmanager
def _storage_errors() -> Iterator[None]:
    try:
        yield
    except StorageFailed as error:
        raise CommandError(str(error), advice=error.advice, exit_code=ExitCode.SETUP) from error
    except NewerFormat as error:
        raise CommandError(str(error), advice="use that version, or a later one", exit_code=ExitCode.REFUSED) from error


@contextmanager
def _reading_errors(damage_advice: str = _DAMAGE_ADVICE) -> Iterator[None]:
    """As `_storage_errors`, where what is damaged or not found is of a backup: the usual advice is about the cluster."""
    with _storage_errors():
        try:
            yield
        except NewerFormat:
            raise
        except (Corrupt, FileMissing) as error:
            raise CommandError(str(error), advice=damage_advice, exit_code=ExitCode.CHECK_FAILED) from error
        except NotFound as error:
            advice = "`meshnode backup list` shows the backups, for --backup"
            raise CommandError(str(error), advice=advice, exit_code=ExitCode.NOT_FOUND) from error
        except NoRoom as error:
            advice = "make room there, or name another directory in TMPDIR, for `backup verify` also with --scratch"
            raise CommandError(str(error), advice=advice, exit_code=ExitCode.SETUP) from error


def _describe(manifest: Manifest) -> dict[str, Any]:
    return {
        "id": manifest.id,
        "begun_at": manifest.begun_at,
        "ended_at": manifest.ended_at,
        "cluster_id": manifest.cluster_id,
        "repositories": manifest.repositories.count,
        "written_bytes": manifest.written_bytes,
        "ok": manifest.is_complete,
        "damaged": False,
        "not_saved": [
            {"name": one.name, "id": one.id, "reason": one.reason, "kept_generation": one.kept_generation}
            for one in manifest.not_saved
        ],
    }


def _describe_damaged(backup_id: str) -> dict[str, Any]:
    """A backup whose manifest cannot be read, under the same names as any other."""
    unknown = dict.fromkeys(("begun_at", "ended_at", "cluster_id", "repositories", "written_bytes"))
    return {"id": backup_id, **unknown, "ok": False, "damaged": True, "not_saved": []}


def _size(size: int) -> str:
    return f"{size / MIB:.1f} MiB" if size >= MIB else f"{size / 1024:.1f} KiB"
