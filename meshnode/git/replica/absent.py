"""What a replica's directory must hold, and what of it is not there.

    HEAD, config, refs/, objects/, objects/pack/, mesh/journal/     git or this node stops without them
    pack-*.pack and pack-*.idx                                      each is worth nothing without the other
    a config that git can use                                       checks have one of their own (`frozen.py`), and would not tell

Rule: what git makes again by itself, or does without (.rev, .bitmap, a multi-pack index, commit graphs), is never missed.

Source: gitrepository-layout(5).
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from meshnode.git.disk.files import on_disk, read_file
from meshnode.git.disk.layout import skeleton_files
from meshnode.git.disk.names import find_names
from meshnode.git.process.command import GitCommands
from meshnode.git.process.failure import has_bad_config
from meshnode.git.replica.journal import read_journal
from meshnode.git.replica.replica_files import FILLING
from meshnode.presence import is_directory, is_there

_FILES: Final = ("HEAD", "config")
_DIRECTORIES: Final = ("refs", "objects", "objects/pack", "mesh/journal")
_OTHER: Final = {".pack": ".idx", ".idx": ".pack"}


def absent_files(git_dir: Path) -> list[str]:
    """What is missing of a replica, relative to it and in words; nothing of one that is being filled.

    The caller holds the replica's lock: a pack that comes or goes is half there otherwise. Raises Corrupt: the journal cannot
    be read.
    """
    if is_there(git_dir / "mesh" / FILLING):
        return []
    missing = [name for name in _FILES if read_file(git_dir / name) is None]
    missing += [name for name in _DIRECTORIES if not is_directory(git_dir / name)]
    lone = [str(path.relative_to(git_dir)) for path in lone_packs(git_dir)]
    return [f"{name} is missing" for name in missing] + [
        f"{name} has no {_OTHER[name[name.rindex('.') :]]} file" for name in lone
    ]


async def is_config_damaged(commands: GitCommands, git_dir: Path, object_format: str) -> bool:
    """Whether git refuses a replica's configuration, or reads another object format there. What else people write into it is theirs."""
    if await on_disk(read_file, git_dir / "config") in (None, skeleton_files(object_format)["config"]):
        return False
    done = await commands.run(["rev-parse", "--show-object-format"], git_dir=git_dir)
    if done.returncode:
        return has_bad_config(done.stderr.decode(errors="replace"), git_dir)
    return done.stdout.strip() != object_format.encode()


def lone_packs(git_dir: Path) -> list[Path]:
    """Packs without an index and the reverse. The pack of a round in the journal goes on being moved in. Raises Corrupt."""
    files = set(find_names(git_dir / "objects/pack", ["pack-*"]))
    lone = sorted(
        path for path in files if path.suffix in _OTHER and path.with_suffix(_OTHER[path.suffix]) not in files
    )
    promised = {f"pack-{record.pack_id}" for record in read_journal(git_dir / "mesh" / "journal")} if lone else set()
    return [path for path in lone if path.stem not in promised]
