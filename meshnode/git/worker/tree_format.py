"""Reads and writes trees as git stores them. One that git would not write like this is left to git."""

from __future__ import annotations

import re
from collections.abc import Callable
from hashlib import sha1
from typing import Final, TypeAlias

from meshnode.base.lru import LruCache
from meshnode.git.worker.ask_git import AskGit

BLOB: Final = "blob"
TREE: Final = "tree"

DIRECTORY: Final = b"40000"
TEXT_MODES: Final = frozenset({b"100644", b"100755"})
EMPTY_TREE: Final = bytes.fromhex("4b825dc642cb6eb9a060e54bf8d69288fbee4904")

Read: TypeAlias = Callable[[str, bytes], bytes]
"""The content of an object of a kind, by its id. Raises AskGit where it is too long."""
Entry: TypeAlias = tuple[bytes, bytes]
"""Mode and id."""
Entries: TypeAlias = dict[bytes, Entry]
Contents: TypeAlias = dict[bytes, tuple[str, bytes]]
"""Kinds and contents of objects by their ids."""
Parsed: TypeAlias = LruCache[bytes, tuple[int, Entries]]
"""Sizes and entries of trees by their ids: merges into one branch meet the same ones again and again."""

TREES_MAX: Final = 1_000
"""Trees read for one merge; git's own way costs as much as some hundred of them."""
TREE_BYTES_MAX: Final = 1 << 20
"""Most bytes of the trees read for one merge, about 25,000 entries: git's compiled loop is faster with more."""

_MODES: Final = TEXT_MODES | {b"120000", b"160000", DIRECTORY}
_ENTRY: Final = re.compile(rb"([0-7]+) ([^\0]+)\0(.{20})", re.DOTALL)
_KEPT_BYTES: Final = 64
"""What a tree that is kept weighs beside its own bytes."""
_FRAME: Final = 22
"""Bytes of an entry beside mode and name."""


def oid_of(kind: str, content: bytes) -> bytes:
    """The id of an object."""
    return sha1(f"{kind} {len(content)}\0".encode() + content, usedforsecurity=False).digest()


def is_directory(entry: Entry | None) -> bool:
    """Whether there is a directory."""
    return entry is not None and entry[0] == DIRECTORY


def parse_tree(data: bytes) -> Entries:
    """The entries of a tree. Raises AskGit: git would not write it like this."""
    found = _ENTRY.findall(data)
    entries = {name: (mode, oid) for mode, name, oid in found}
    keys = [name + b"/" if mode == DIRECTORY else name for mode, name, _ in found]
    size = sum([len(mode) + len(name) + _FRAME for mode, name, _ in found])
    is_odd = not _MODES.issuperset([mode for mode, _, _ in found]) or (DIRECTORY, EMPTY_TREE) in entries.values()
    if size != len(data) or len(entries) != len(found) or keys != sorted(keys) or is_odd:
        raise AskGit
    return entries


def new_parsed() -> Parsed:
    """Room for the trees of two of the largest merges."""
    return LruCache(2 * TREE_BYTES_MAX, weigh=lambda _, kept: kept[0] + _KEPT_BYTES)


def format_tree(entries: Entries) -> bytes:
    """A tree of these entries, in git's order: a directory sorts as if its name ended in "/"."""
    lines = [
        (name + b"/" if mode == DIRECTORY else name, b"%b %b\0%b" % (mode, name, oid))
        for name, (mode, oid) in entries.items()
    ]
    lines.sort()
    return b"".join([line for _, line in lines])


class Trees:
    """The trees of one merge, each read once; and some that are in memory only."""

    def __init__(self, read: Read, parsed: Parsed) -> None:
        self.made: Contents = {}
        """Trees that were made here and are in memory only."""
        self._read = read
        self._parsed = parsed
        self._known: dict[bytes, Entries] = {EMPTY_TREE: {}}
        self._bytes = 0

    def entries(self, oid: bytes | None) -> Entries:
        """What a tree (None: an empty one) holds; not to be changed. Raises AskGit: it is odd, or was one too many."""
        if oid is None:
            return {}
        known = self._known.get(oid)
        if known is None:
            size, known = self._parsed.get(oid) or self._parse(oid)
            self._bytes += size
            if len(self._known) > TREES_MAX or self._bytes > TREE_BYTES_MAX:
                raise AskGit
            self._known[oid] = known
        return known

    def _parse(self, oid: bytes) -> tuple[int, Entries]:
        data = self._read(TREE, oid)
        if self._bytes + len(data) > TREE_BYTES_MAX:
            raise AskGit
        self._parsed.put(oid, parsed := (len(data), parse_tree(data)))
        return parsed

    def make(self, entries: Entries) -> bytes:
        """The id of a tree in memory."""
        data = format_tree(entries)
        oid = oid_of(TREE, data)
        self.made[oid] = TREE, data
        self._known[oid] = entries
        return oid
