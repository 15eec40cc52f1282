"""Packs a repository of a few dozen objects without a git process, which costs more than all else that a sidecar does for it.

    its packs, read in memory; loose objects as they are met -> from the references down -> one pack of what they lead to

The answer is a pack or "ask git", never a refusal: what is large, borrowed, missing or damaged is for git to pack or to name.

Source: gitformat-loose(5), gitformat-pack(5).
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.base.ids import ObjectId
from meshnode.engine.write.shared_rounds import SMALL_BYTES_MAX
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.object_checks import is_plain_tree, split_tree
from meshnode.git.replica.object_ids import object_id
from meshnode.git.replica.pack_parser import OBJECTS_MAX, SmallPack, WholeObject, format_entry
from meshnode.git.replica.pack_writer import write_pack
from meshnode.presence import is_file, paths_in

PACKS_MAX: Final = 4
_LOOSE: Final = re.compile(rb"(blob|tree|commit|tag) [0-9]+\0")
_HEAD: Final = re.compile(rb"(?:(?:tree|parent|object) [0-9a-f]+\n)+")
_ENTRY: Final = {size: re.compile(rb"([0-7]+) [^\0]+\0(.{%d})" % size, re.DOTALL) for size in (20, 32)}
_GITLINK: Final = b"160000"


class _AskGit(Exception):
    """Not what this module packs."""


def pack_if_tiny(objects: Path, object_format: str, tips: Iterable[ObjectId]) -> bytes | None:
    """All that `tips` lead to in a directory of objects, and nothing else; None where git must pack it. Blocks."""
    try:
        packed = _read_packs(objects / "pack", object_format)
        entries: dict[ObjectId, bytes] = {}
        waiting, size = list(tips), 0
        while waiting:
            oid = waiting.pop()
            if oid not in entries:
                one = packed.get(oid) or _read_loose(objects, oid, object_format)
                entries[oid] = one.entry
                size += len(one.entry)
                if len(entries) > OBJECTS_MAX or size > SMALL_BYTES_MAX:
                    return None
                waiting += _links(one, HASH_BYTES[object_format])
    except (_AskGit, OSError, MeshError, zlib.error):
        return None
    return write_pack(entries, object_format).data


def _read_packs(directory: Path, object_format: str) -> dict[ObjectId, WholeObject]:
    paths = paths_in(directory, "*.pack")
    if len(paths) > PACKS_MAX:
        raise _AskGit
    found: dict[ObjectId, WholeObject] = {}
    for path in paths:
        pack = SmallPack.parse(_read_short(path), object_format)
        if pack is None:
            raise _AskGit
        found |= pack.objects
    return found


def _read_loose(objects: Path, oid: ObjectId, object_format: str) -> WholeObject:
    whole = zlib.decompressobj().decompress(_read_short(objects / oid[:2] / oid[2:]), SMALL_BYTES_MAX)
    header = _LOOSE.match(whole)
    if header is None:
        raise _AskGit
    kind, content = header[1].decode(), whole[header.end() :]
    if object_id(object_format, kind, content) != oid:  # damaged, or longer than what was inflated
        raise _AskGit
    return WholeObject(kind, content, format_entry(kind, content))


def _read_short(path: Path) -> bytes:
    if not is_file(path) or path.stat().st_size > SMALL_BYTES_MAX:
        raise _AskGit
    return path.read_bytes()


def _links(one: WholeObject, hash_bytes: int) -> list[ObjectId]:
    """What an object names. The cluster checks it, and misses what is not found here."""
    if one.kind == "blob":
        return []
    if one.kind == "tree":
        if not is_plain_tree(
            split_tree(one.content, hash_bytes), hash_bytes
        ):  # a search through other bytes may take hours
            raise _AskGit
        return [ObjectId(oid.hex()) for mode, oid in _ENTRY[hash_bytes].findall(one.content) if mode != _GITLINK]
    head = _HEAD.match(one.content)
    if head is None:
        raise _AskGit
    return [ObjectId(word.decode()) for word in head[0].split()[1::2]]
