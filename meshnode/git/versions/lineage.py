"""Finds where each object of some packs lies in their commits, and what lay there before.

Each commit is held against its first parent, and only what the packs have is looked at, once: the work goes by what was pushed, whatever the
size of the repository. Git's own walk looks for all that a tree names, and reads the directory of packs anew for each that it misses.
"""

from __future__ import annotations

import re
from collections import defaultdict
from contextlib import suppress
from typing import Final
from zlib import crc32

from meshnode.base.errors import TooLarge
from meshnode.base.lru import LruCache
from meshnode.git.replica.object_checks import split_tree
from meshnode.git.versions.pack_set import PackSet

PATH_BYTES: Final = 16
"""The end of a path by which git sorts objects; it skips white space."""
_LINKS: Final = re.compile(rb"tree ([0-9a-f]+)\n(?:parent ([0-9a-f]+)\n(parent )?)?")
_TREE: Final = b"40000 "
_ENTRIES_MAX: Final = 200_000
"""Entries of trees that are kept: what one commit has made, the next one changes."""


class Lineage:
    """Of one set of packs."""

    def __init__(self, packs: PackSet) -> None:
        self.paths: Final[dict[bytes, bytes]] = {}
        """The end of each file's and directory's path, without white space."""
        self.files: Final[defaultdict[int, list[bytes]]] = defaultdict(list)
        """The versions of each of them, by a hash of the whole path."""
        self.next: Final[dict[bytes, bytes]] = {}
        """What has taken the place of an object."""
        self._packs = packs
        self._split: LruCache[bytes, frozenset[bytes]] = LruCache(_ENTRIES_MAX, weigh=lambda _, found: len(found))
        links = {oid: found for oid in packs.commits if (found := _LINKS.match(self._read(oid)))}
        for found in sorted(links.values(), key=lambda found: bool(found[3])):  # a merge brings what others have made
            parent = links.get(_raw(found[2] or b""))
            self._walk(_raw(found[1]), _raw(parent[1]) if parent else b"")

    def _walk(self, root: bytes, old_root: bytes) -> None:
        objects, length = self._packs.objects, self._packs.hash_bytes
        waiting = [(root, old_root, b"", 0, True)]
        while waiting:
            oid, old, path, place, is_tree = waiting.pop()
            if oid not in objects or oid in self.paths or oid == old:
                continue
            self.paths[oid] = path
            self.files[place].append(oid)
            if old in objects:
                self.next.setdefault(old, oid)
            if is_tree:
                now, before = self._entries(oid), self._entries(old) if old in objects else frozenset()
                gone = {entry[:-length]: entry[-length:] for entry in before - now}
                for entry in sorted([entry for entry in now - before if entry[-length:] in objects]):
                    head = entry[:-length]
                    below = path + b"/" * bool(path) + b"".join(head[head.index(b" ") : -1].split())
                    where = below[-PATH_BYTES:], crc32(head, place)
                    waiting.append((entry[-length:], gone.get(head, b""), *where, head.startswith(_TREE)))

    def _entries(self, tree: bytes) -> frozenset[bytes]:
        found = self._split.get(tree)
        if found is None:
            self._split.put(tree, found := frozenset(split_tree(self._read(tree), self._packs.hash_bytes)))
        return found

    def _read(self, oid: bytes) -> bytes:
        with suppress(TooLarge):
            return self._packs.read(oid)
        return b""


def _raw(name: bytes) -> bytes:
    return bytes.fromhex(name.decode())
