"""Power cuts: follows what was synced of a data directory, and at one change leaves only what a disk may have kept.

    synced   of each file the bytes, of each directory the names, that it had when it was last synced
    names    all names as they are now, and of each file the bytes that were synced
    mixed    for each file and directory one or the other, by chance; of bytes that were not synced, sometimes half

A rename is whole, as on a file system with a journal: what was synced under one name is not lost between two directories.
What git writes, it syncs itself (`core.fsync`); names are left to us.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import Final

from meshnode.git.disk.durable import Change
from tests.crash.points import die, is_idle

CUTS: Final = ("synced", "names", "mixed")

Kept = bytes | dict[str, int]
"""The bytes of a file, or the inodes of a directory by name."""


class PowerCut:
    """Before the `number`-th change, counted from 1, puts what is left of `root` at `left` and ends this process."""

    def __init__(self, root: Path, left: Path, number: int, mode: str) -> None:
        self._root, self._left, self._number, self._mode = root, left, number, mode
        self._chance = Random(number)
        self._open: dict[int, int] = {}
        """A descriptor for each inode: its number is not given again, and it can be read when it has no name."""
        self._ours: set[int] = set()
        self._synced: dict[int, Kept] = {}
        self._moves: list[tuple[int, int, str, int]] = []
        """Renames of synced names: from which directory into which, the new name, the inode."""
        self._left_of: dict[int, Kept] = {}
        self._sync_all()

    @contextmanager
    def __call__(self, change: Change) -> Iterator[None]:
        """See one change."""
        if not is_idle(change):
            self._number -= 1
            if not self._number:
                self.cut()
        yield
        if change.kind == "create":
            self._ours.add(self._inode(change.path))
        elif change.kind == "rename" and change.path.parent != change.target.parent:
            source, moved = self._inode(change.path.parent), self._inode(change.target)
            if self._synced.get(source, {}).get(change.path.name) == moved:
                self._moves.append((source, self._inode(change.target.parent), change.target.name, moved))
        elif change.kind == "sync":
            inode = self._inode(Path(f"/proc/self/fd/{change.descriptor}"))
            self._synced[inode] = self._taken(inode)
            self._moves = [move for move in self._moves if move[1] != inode]
        elif change.kind == "sync_all":
            self._sync_all()

    def cut(self) -> None:
        """Cut the power now."""
        for source, target, name, moved in self._moves:
            if moved not in self._kept(source).values() and moved not in self._kept(target).values():
                self._left_of[target] = {**self._kept(target), name: moved}
        self._write(self._inode(self._root), self._left)
        die()

    def _sync_all(self) -> None:
        self._moves.clear()
        for path in (self._root, *self._root.rglob("*")):
            self._synced[self._inode(path)] = self._taken(self._inode(path))

    def _taken(self, inode: int) -> Kept:
        """What the disk has after a sync."""
        return self._now(inode)

    def _inode(self, path: Path) -> int:
        inode = path.stat().st_ino
        if inode not in self._open:
            self._open[inode] = os.open(path, os.O_PATH)
        return inode

    def _now(self, inode: int) -> Kept:
        path = Path(f"/proc/self/fd/{self._open[inode]}")
        return {inside.name: self._inode(inside) for inside in path.iterdir()} if path.is_dir() else path.read_bytes()

    def _kept(self, inode: int) -> Kept:
        if inode not in self._left_of:
            self._left_of[inode] = self._draw(inode)
        return self._left_of[inode]

    def _draw(self, inode: int) -> Kept:
        now = self._now(inode)
        is_written = self._mode == "mixed" and self._chance.random() < 0.5
        if isinstance(now, dict):
            return now if is_written or self._mode == "names" else self._synced.get(inode, {})
        synced = self._synced.get(inode, b"" if inode in self._ours else now)
        if is_written and now.startswith(synced) and self._chance.random() < 0.5:
            return now[: (len(synced) + len(now)) // 2]
        return now if is_written else synced

    def _write(self, inode: int, path: Path) -> None:
        kept = self._kept(inode)
        if isinstance(kept, bytes):
            path.write_bytes(kept)
            return
        path.mkdir()
        for name, inside in sorted(kept.items()):
            self._write(inside, path / name)
