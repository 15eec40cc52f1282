"""`meshnode sidecar`: serve the bare repositories of another program where they lie.

    <data>/cluster.json, operator.pem      what other commands find it by: `meshnode repo list --data DIR`
    <data>/catalog.db                      who may call, and the record of who did what
    <data>/sidecar/meshnode.toml           its settings, like a node's; --http and --grpc win over them

The repositories' own directory holds nothing of this.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import replace
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

import click

from meshnode.auth.keys import load_private_key
from meshnode.base.ids import parse_node_id
from meshnode.cli.blueprint import ClusterBlueprint, NodeBlueprint, make_cluster_files
from meshnode.cli.launch import fill_catalog
from meshnode.cli.layout import (
    OPERATOR,
    ClusterFile,
    Layout,
    read_cluster_file,
    require_cluster_file,
    write_cluster_file,
)
from meshnode.cli.moved_directory import sqlite_url
from meshnode.cli.outcome import CommandError, ExitCode
from meshnode.cli.output import print_note
from meshnode.cli.target import pinned_endpoints
from meshnode.cli.utf8_paths import use_utf8_paths
from meshnode.config import Config, load_config
from meshnode.config.checks import advertised_http_url, is_loopback
from meshnode.presence import is_there
from meshnode.sidecar.data_lock import lock_data

if TYPE_CHECKING:
    from meshnode.sidecar.cluster import ClusterAccess
    from meshnode.sidecar.foreign.places import Places

SIDECAR: Final = parse_node_id("sidecar")
DATA_DEFAULT: Final = ".mesh-sidecar"
GRPC_DEFAULT: Final = "127.0.0.1:7767"
HTTP_DEFAULT: Final = "127.0.0.1:7770"
"""Below the ports of `meshnode up`, whose cluster the repositories may be moving into."""


F = TypeVar("F", bound=Callable[..., Any])


def repositories_options(command: F) -> F:
    """Add the options that say where foreign repositories lie; the command gets them as `Places` named `places`."""

    @click.option(
        "--repositories",
        type=click.Path(exists=True, file_okay=False, path_type=Path),
        required=True,
        help="Directory of bare repositories, which another program may go on using.",
    )
    @click.option(
        "--names",
        type=click.Path(exists=True, dir_okay=False, path_type=Path),
        help="File that names them, a line FOLDER,NAME each; default: folders are names, owner/name.git.",
    )
    @wraps(command)
    def with_places(*, repositories: Path, names: Path | None, **values: Any) -> Any:
        from meshnode.sidecar.foreign.places import FolderPlaces, ListedPlaces  # noqa: PLC0415 - not for a --help

        root = repositories.absolute()
        places = FolderPlaces(root) if names is None else ListedPlaces(root, names.absolute())
        return command(places=places, **values)

    return with_places  # type: ignore[return-value]


@click.command()
@repositories_options
@click.option("--http", metavar="HOST:PORT", help=f"Where git clients connect.  [default: {HTTP_DEFAULT}]")
@click.option("--grpc", metavar="HOST:PORT", help=f"Where applications connect.  [default: {GRPC_DEFAULT}]")
@click.option(
    "--data",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path(DATA_DEFAULT),
    show_default=True,
    help="Directory for the sidecar's own files: keys, settings, who may call.",
)
@click.option(
    "--cluster",
    type=click.Path(exists=True, file_okay=False, path_type=Path),
    help="Directory with the cluster.json and the operator.pem of the cluster that repositories are to move into.",
)
@click.pass_context
def sidecar(
    ctx: click.Context, *, places: Places, http: str | None, grpc: str | None, data: Path, cluster: Path | None
) -> None:
    """Serve existing bare repositories where they lie, by smart HTTP and gRPC, without replication.

    Other commands find it by its --data. With --cluster, `meshnode migrate` moves repositories there one by one while this goes on
    serving them, and repositories that are new are made there. On loopback addresses anybody may clone and push, as with `meshnode up`; elsewhere
    people need a token (`meshnode token create-user`).
    """
    from meshnode.sidecar.process import run_sidecar  # noqa: PLC0415 - gRPC and git's readers, not for a --help

    use_utf8_paths()
    config = prepare(Layout(data.absolute()), http, grpc)

    def tell() -> None:
        click.echo(f"http  {advertised_http_url(config.listen)}")
        click.echo(f"grpc  {config.listen.grpc}")
        print_note("ready; Ctrl-C stops it")

    ctx.exit(run_sidecar(config, places, None if cluster is None else _access(Layout(cluster.absolute())), tell))


def prepare(layout: Layout, http: str | None, grpc: str | None) -> Config:
    """Make what the data directory lacks, and say in `cluster.json` where the sidecar listens now; its settings.

    Raises:
        CommandError: the directory is a cluster's. InvalidRequest: another sidecar has it. ConfigError: the settings cannot be used.
    """
    with layout.lock():
        existing = read_cluster_file(layout)
        if existing is not None and [entry.node for entry in existing.nodes] != [SIDECAR]:
            raise CommandError(
                "the directory holds a cluster, not a sidecar",
                data=str(layout.data),
                advice="name another one with --data",
                exit_code=ExitCode.REFUSED,
            )
        if existing is not None:
            known = load_config(layout.config_file(SIDECAR), os.environ)
            if is_there(known.node.data):
                lock_data(known.node.data)  # before anything is written: commands must still find one that runs
            grpc, http = grpc or known.listen.grpc, http or known.listen.http
        grpc, http = grpc or GRPC_DEFAULT, http or HTTP_DEFAULT
        blueprint = _blueprint(layout, http, grpc)
        if existing is not None:
            existing = _moved(layout, existing, blueprint.nodes[0])
        cluster = make_cluster_files(layout, blueprint, existing)
        fill_catalog(layout, cluster, command="sidecar")
    return _listening_at(layout.config_file(SIDECAR), http, grpc)


def _listening_at(file: Path, http: str, grpc: str) -> Config:
    """The settings with these addresses. What the file opens to loopback stays closed to others. Raises ConfigError."""
    listen = load_config(file, os.environ).listen
    changed = {"MESHNODE_LISTEN__HTTP": http, "MESHNODE_LISTEN__GRPC": grpc}
    if listen.http_url == f"http://{listen.http}":
        changed["MESHNODE_LISTEN__HTTP_URL"] = f"http://{http}"
    if not is_loopback(http):
        changed["MESHNODE_AUTH__ANONYMOUS_HTTP"] = "none"
    if is_loopback(listen.grpc) and not is_loopback(grpc):
        changed["MESHNODE_AUTH__IS_OPEN_INTROSPECTION"] = "false"
    return load_config(file, {**os.environ, **changed})


def _access(layout: Layout) -> ClusterAccess:
    """How to call the cluster of a directory. Raises CommandError, InvalidRequest: its files cannot be used."""
    from meshnode.client import NodeAddress  # noqa: PLC0415 - not for a --help
    from meshnode.sidecar.cluster import ClusterAccess  # noqa: PLC0415

    endpoints = pinned_endpoints(layout, require_cluster_file(layout))
    return ClusterAccess(
        addresses=tuple(
            NodeAddress(
                node=one.node,
                url=f"{'http' if one.credentials is None else 'https'}://{one.address}",
                public_key=one.public_key,
                other_keys=one.other_keys,
            )
            for one in endpoints
        ),
        key=load_private_key(layout.operator_key),
        application=OPERATOR,
        credentials=endpoints[0].credentials,
    )


def _blueprint(layout: Layout, http: str, grpc: str) -> ClusterBlueprint:
    is_local = is_loopback(http)
    node = NodeBlueprint(
        node=SIDECAR,
        listen_grpc=grpc if is_loopback(grpc) else GRPC_DEFAULT,  # a new file has no [tls] yet
        listen_http=http,
        grpc=grpc,
        http=f"http://{http}",
        data=layout.node_directory(SIDECAR),
    )
    return ClusterBlueprint(
        nodes=(node,),
        catalog_url=sqlite_url(layout),
        replication_factor=1,
        base_port=None,
        anonymous_http="write" if is_local else "none",
        is_open_introspection=is_local and is_loopback(grpc),
    )


def _moved(layout: Layout, cluster: ClusterFile, node: NodeBlueprint) -> ClusterFile:
    """The file with the addresses of this start."""
    entry = replace(cluster.nodes[0], grpc=node.grpc, http=node.http)
    if entry != cluster.nodes[0]:
        cluster = replace(cluster, nodes=(entry,))
        write_cluster_file(layout, cluster)
    return cluster
