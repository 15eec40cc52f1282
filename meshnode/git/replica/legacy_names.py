"""Gives loose references the names in UTF-8 that git looks for.

The first release, where its locale had another encoding, named some of their files in that. Such a node is still started in that locale.
"""

from __future__ import annotations

import locale
import os
from pathlib import Path

from meshnode.git.disk import durable
from meshnode.git.disk.files import sync_directory
from meshnode.git.replica.refs import list_loose, remove_loose
from meshnode.presence import is_directory, is_there


def rename_to_utf8(git_dir: Path) -> None:
    """Durably, and repeatable at any point. A name that is UTF-8 already, or not of the locale either, stays."""
    encoding = locale.getencoding()
    if encoding == "UTF-8" or not is_directory(git_dir / "refs"):
        return
    names, empty = list_loose(git_dir)
    renamed = []
    for name in names:
        if (new := _respelled(name, encoding)) and not is_there(target := git_dir / new):
            durable.make_directory(target.parent)
            durable.rename(git_dir / name, target)
            sync_directory(target.parent)
            renamed.append(name)
    remove_loose(git_dir, renamed, [name for name in empty if _respelled(name, encoding)])
    for top in list((git_dir / "refs").iterdir()):  # which `remove_loose` leaves
        if _respelled(top.name, encoding) and is_directory(top) and not any(top.iterdir()):
            durable.remove_directory(top)
            sync_directory(top.parent)


def name_meant(file: str) -> str:
    """The reference that a loose file stands for; for who reads a disk and may change nothing."""
    return _respelled(file, locale.getencoding()) or file


def _respelled(name: str, encoding: str) -> str:
    raw = os.fsencode(name)
    for tried in ("utf-8", encoding):
        try:
            text = raw.decode(tried)
        except (UnicodeDecodeError, LookupError):
            continue
        return "" if text == name else text
    return ""
