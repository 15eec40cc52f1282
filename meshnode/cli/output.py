"""Prints what commands found: JSON for programs, tables and short lines for people.

Rule: standard output carries the answer and nothing else; progress, facts and warnings go to standard error, so
that `--json` can always be piped. `rich` is imported where it draws: loading it is a good part of a short command's time.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from meshnode.auth.private_directory import find_exposure
from meshnode.cli.outcome import printable

if TYPE_CHECKING:
    from rich.console import Console

_WIDTH_UNBOUNDED: Final = 1_000
"""Into a pipe or a file, a cell is not folded."""


def print_json(answer: Any) -> None:
    """Print an answer as indented JSON with sorted keys. Names of files that are no UTF-8 are escaped as `os.fsencode` takes them."""
    text = json.dumps(answer, indent=2, sort_keys=True, ensure_ascii=False)
    click.echo(text.encode(errors="backslashreplace").decode())


def print_table(
    columns: Sequence[str], rows: Sequence[Sequence[str]], *, empty: str = "none", err: bool = False
) -> None:
    """Print rows below column names; `empty` stands for no rows. Texts are shown as they are, never as markup."""
    if not rows:
        click.echo(empty, err=err)
        return
    from rich.table import Table  # noqa: PLC0415
    from rich.text import Text  # noqa: PLC0415

    table = Table(box=None, pad_edge=False, padding=(0, 2, 0, 0), header_style="bold")
    for column in columns:
        table.add_column(column, overflow="fold")
    for row in rows:
        table.add_row(*(Text(printable(cell)) for cell in row))
    _console(sys.stderr if err else sys.stdout).print(table)


def print_facts(facts: Sequence[tuple[str, str]], *, err: bool = False) -> None:
    """Print names and values, one pair a line, values aligned."""
    width = max((len(name) for name, _ in facts), default=0)
    for name, value in facts:
        click.echo(f"{name:<{width}}  {printable(value)}", err=err)


def print_note(line: str) -> None:
    """Tell people something beside the answer."""
    click.echo(printable(line), err=True)


def print_exposure(*directories: Path) -> None:
    """Tell people which of these directories other users of the machine can look into, and what closes them."""
    for directory in directories:
        if command := find_exposure(directory):
            print_note(f"warning: other users of this machine can look into {directory}; `{command}` keeps them out")


@contextmanager
def progress(label: str) -> Iterator[None]:
    """Show on a terminal that something long is under way; elsewhere print the label once."""
    if sys.stderr.isatty():
        from rich.text import Text  # noqa: PLC0415

        with _console(sys.stderr).status(Text(label)):
            yield
    else:
        print_note(label)
        yield


def yes_no(is_so: bool) -> str:
    """A fact in a table."""
    return "yes" if is_so else "no"


def _console(stream: Any) -> Console:
    from rich.console import Console  # noqa: PLC0415

    width = None if stream.isatty() else _WIDTH_UNBOUNDED
    return Console(file=stream, highlight=False, width=width)
