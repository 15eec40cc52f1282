"""A list of replicas in 18 bytes each, where a list of keys takes 170: a pass over a hundred thousand keeps its list for days."""

from __future__ import annotations

import struct
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from meshnode.base.ids import PartitionId, RepositoryId
from meshnode.core.round import ReplicaKey

_KEY: Final = struct.Struct(">H16s")


class PackedKeys(Collection[ReplicaKey]):
    """Keys in the order in which they were added; each is made again when it is asked for."""

    def __init__(self) -> None:
        self._steps: list[bytes] = []

    def extend(self, keys: Iterable[ReplicaKey]) -> None:
        """Add keys at the end."""
        self._steps.append(b"".join(_KEY.pack(key.home, bytes.fromhex(key.repository)) for key in keys))

    def __len__(self) -> int:
        return sum(map(len, self._steps)) // _KEY.size

    def __iter__(self) -> Iterator[ReplicaKey]:
        for step in self._steps:
            for home, repository in _KEY.iter_unpack(step):
                yield ReplicaKey(PartitionId(home), RepositoryId(repository.hex()))

    def __contains__(self, key: object) -> bool:
        return any(key == one for one in self)
