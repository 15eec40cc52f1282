"""Hands out a replica's only pack as it lies on the disk: all of its objects, without a git process.

After a first push or an upkeep a replica has one pack and nothing else; git would read all of it and write the same again. The
hash at its end is checked on the way, so a disk that lies is found here as git finds it.

Source: gitformat-pack(5).
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import BinaryIO, Final

from meshnode.base.errors import Corrupt
from meshnode.git.disk.files import on_disk
from meshnode.presence import is_there

CHUNK_BYTES: Final = 1 << 20


def open_lone_pack(repository: Path) -> BinaryIO | None:
    """The pack that has all objects of a replica; None where they lie in several places."""
    found = _find_packs(repository / "objects")
    if found is None or len(found) != 1:
        return None
    try:
        pack = (repository / "objects" / "pack" / found[0]).open("rb", buffering=0)
    except FileNotFoundError:  # it was combined with others just now
        return None
    if _find_packs(repository / "objects") == found:  # a list that was read while packs changed places may lack some
        return pack
    pack.close()
    return None


def _find_packs(objects: Path) -> list[str] | None:
    """Names of the packs; None where there are objects elsewhere."""
    if is_there(objects / "info" / "alternates"):
        return None
    if any(len(name) == 2 and os.listdir(objects / name) for name in os.listdir(objects)):  # noqa: PTH208 - names do
        return None
    return [name for name in os.listdir(objects / "pack") if name.endswith(".pack")]  # noqa: PTH208


async def read_pack(pack: BinaryIO, object_format: str) -> AsyncGenerator[bytes, None]:
    """The pack's bytes; it is closed at the end. Raises Corrupt, after the last byte, where they are damaged."""
    digest = hashlib.new(object_format)
    held = b""

    def read() -> bytes:
        nonlocal held
        chunk = pack.read(CHUNK_BYTES)
        known = memoryview(held + chunk)
        digest.update(known[: -digest.digest_size])
        held = bytes(known[-digest.digest_size :])
        return chunk

    with pack:
        while chunk := await on_disk(read):
            yield chunk
        if held != digest.digest():
            raise Corrupt("a pack is damaged", pack=Path(pack.name).name)
