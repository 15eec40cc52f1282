"""`meshnode serve`: run one node in this process."""

from __future__ import annotations

import logging
import os
from pathlib import Path

import click

from meshnode.app import run_node
from meshnode.cli.utf8_paths import use_utf8_paths
from meshnode.config import load_settings
from meshnode.config.paths import paths_as_variables
from meshnode.telemetry.logs import flush_log

log = logging.getLogger(__name__)


@click.command()
@click.option(
    "--config",
    "config_file",
    type=click.Path(dir_okay=False, path_type=Path),
    required=True,
    help="The node's settings (TOML); MESHNODE_SECTION__KEY in the environment wins over it.",
)
@click.pass_context
def serve(ctx: click.Context, config_file: Path) -> None:
    """Run one node until SIGTERM, SIGINT or SIGHUP; then it drains and stops."""
    loaded = load_settings(config_file, os.environ)
    use_utf8_paths(paths_as_variables(loaded.config))
    try:
        code = run_node(loaded)
    except Exception:
        log.exception("node_failed")  # a server's log must say where; the line for people follows
        flush_log()
        raise
    ctx.exit(code)
