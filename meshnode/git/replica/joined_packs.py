"""Makes one pack of those that a replica's last small rounds brought, before any of them is a file."""

from __future__ import annotations

from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.git.disk.redo_entries import Files, FileState
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.pack_writer import write_checked
from meshnode.git.replica.packs import open_pack_of

PACKS: Final = "objects/pack/pack-"
PACKS_MIN: Final = 3
"""For fewer, the sync of one more entry in the redo log costs more than their files do."""
_FORMATS: Final = {size: name for name, size in HASH_BYTES.items()}


def join_packs(files: Files) -> list[FileState]:
    """What takes the place of the packs among `files`: one pack and its index, and word that the others are gone.

    Nothing where they are few, or one has a delta, whose bytes mean something else in another place.
    """
    names = [name.removesuffix(".pack") for name in files if name.startswith(PACKS) and name.endswith(".pack")]
    if len(names) < PACKS_MIN:
        return []
    hash_bytes = len(names[0].removeprefix(PACKS)) // 2
    objects: dict[bytes, tuple[int, bytes]] = {}
    try:
        for name in names:
            with open_pack_of(files[f"{name}.pack"].data or b"", files[f"{name}.idx"].data or b"", hash_bytes) as pack:
                entries = pack.whole_entries()
            if entries is None:
                return []
            objects.update(entries)
    except Corrupt:  # as it came, for a scrub to find
        return []
    whole = write_checked(objects, _FORMATS[hash_bytes])
    made = f"{PACKS}{whole.fix.pack_id}"
    gone = [FileState(f"{name}{suffix}", None) for name in names if name != made for suffix in (".idx", ".pack")]
    return [FileState(f"{made}.pack", whole.data), FileState(f"{made}.idx", whole.index), *gone]
