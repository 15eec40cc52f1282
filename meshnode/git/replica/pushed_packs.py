"""Finds the packs that small pushes left in a replica, as long as upkeep has not combined them.

Nothing notes which pack a round brought, so it is known by the objects that the round made references name. That is a guess:
whoever takes the pack checks it as a stranger's push (`small_push.py`).
"""

from __future__ import annotations

import os
from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.base.ids import ObjectId
from meshnode.git.disk.files import read_file
from meshnode.git.replica.packs import open_pack_of
from meshnode.ports import MISSED_PACK_BYTES_MAX

FILES_MAX: Final = 1_000
"""Files of packs that are looked at; upkeep leaves far fewer."""


def find_pushed_packs(directory: Path, tips: Sequence[Collection[ObjectId]], hash_bytes: int) -> list[bytes]:
    """For each group of `tips` the newest small pack that has all of them; b"" where there is none, or the group is empty."""
    found = [b""] * len(tips)
    wanted = {number for number, group in enumerate(tips) if group}
    for path in _small_packs(directory) if wanted else ():
        data, index = read_file(f"{path}.pack"), read_file(f"{path}.idx")
        if not data or not index:  # combined meanwhile
            continue
        with suppress(Corrupt), open_pack_of(data, index, hash_bytes) as pack:
            for number in [number for number in wanted if all(map(pack.kind_of, tips[number]))]:
                found[number] = data
                wanted.remove(number)
        if not wanted:
            break
    return found


def _small_packs(directory: Path) -> list[str]:
    """Paths without a suffix, the newest first."""
    found = []
    with suppress(FileNotFoundError), os.scandir(directory) as files:
        for file in islice(files, FILES_MAX):
            with suppress(FileNotFoundError):
                if file.name.endswith(".pack") and file.stat().st_size <= MISSED_PACK_BYTES_MAX:
                    found.append((file.stat().st_mtime_ns, file.path.removesuffix(".pack")))
    return [path for _, path in sorted(found, reverse=True)]
