"""Reads the ids of a pack's objects out of its index, and tells whether one pack has all that others have.

Source: gitformat-pack(5), index version 2.
"""

from __future__ import annotations

import os
import struct
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import chain, filterfalse
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.git.disk.durable import Place
from meshnode.git.disk.file_bytes import FileBytes

NAMES_AT_ONCE: Final = 4_096
"""Of ten million objects no more are held in memory, and other threads wait a millisecond for them."""
_INDEXES_AT_ONCE: Final = 64
"""Indexes that are open together while a new pack is held against them."""
_MAGIC: Final = b"\377tOc\0\0\0\2"
_COUNT_AT: Final = 8 + 255 * 4
HEAD_BYTES: Final = 8 + 256 * 4
"""What stands before the ids."""


class _Names:
    """The ids of an open index, taken from the first one on."""

    def __init__(self, data: FileBytes, count: int, hash_bytes: int) -> None:
        self._data, self._hash_bytes = data, hash_bytes
        self._left = range(HEAD_BYTES, HEAD_BYTES + count * hash_bytes, hash_bytes)

    def take(self, last: bytes | None = None) -> Iterator[tuple[bytes, ...]]:
        """Yield those that are left, up to `last` where that is given, some at a time."""
        data, length, left = self._data, self._hash_bytes, self._left
        count = len(left) if last is None else self._count_up_to(last)
        self._left = left[count:]
        for first in range(0, count, NAMES_AT_ONCE):
            some = struct.Struct(f"{length}s" * min(NAMES_AT_ONCE, count - first))
            yield some.unpack(data[left[first] : left[first] + some.size])

    def _count_up_to(self, last: bytes) -> int:
        def name_at(place: int) -> bytes:
            return self._data[place : place + self._hash_bytes]

        left, near = self._left, 1
        while near < len(left) and name_at(left[near - 1]) <= last:  # from the front, where one read has them all
            near *= 2
        return bisect_right(left[:near], last, key=name_at)


def pack_names(index: Place, hash_bytes: int) -> Iterator[bytes]:
    """The ids of all objects of a pack, in order. Raises Corrupt where its index is damaged."""
    with _opened(index, hash_bytes) as names:
        yield from chain.from_iterable(names.take())


def first_missing(made: Place, old: Sequence[Place], hash_bytes: int) -> str:
    """An object of the old packs' indexes that the new one lacks, in hex; "" for none. Raises Corrupt.

    All of them are in order, so they are read side by side.
    """
    for start in range(0, len(old), _INDEXES_AT_ONCE):
        with ExitStack() as held:
            new, *others = (
                held.enter_context(_opened(one, hash_bytes)) for one in (made, *old[start : start + _INDEXES_AT_ONCE])
            )
            for have in chain(_in_order(new.take(), made), [()]):
                last = have[-1] if have else None
                wanted = chain.from_iterable(some for other in others for some in other.take(last))
                for oid in filterfalse(frozenset(have).__contains__, wanted):
                    return oid.hex()
    return ""


def _in_order(pieces: Iterator[tuple[bytes, ...]], index: Place) -> Iterator[tuple[bytes, ...]]:
    """The same; git would not find what stands at another place. Raises Corrupt."""
    last = b""
    for piece in pieces:
        if (told := [last, *piece]) != sorted(told):
            raise Corrupt("pack index is out of order", path=os.path.basename(index))
        last = piece[-1]
        yield piece


def count_in(head: bytes, index: Place) -> int:
    """How many objects an index names that begins so. Raises Corrupt."""
    if len(head) < HEAD_BYTES or head[: len(_MAGIC)] != _MAGIC:
        raise Corrupt("pack index is cut short or of an unknown version", path=os.path.basename(index))
    return int.from_bytes(head[_COUNT_AT:HEAD_BYTES], "big")


@contextmanager
def _opened(index: Place, hash_bytes: int) -> Iterator[_Names]:
    with FileBytes(os.fspath(index)) as data:
        count = count_in(data[:HEAD_BYTES], index)
        if len(data) < HEAD_BYTES + count * (hash_bytes + 8) + 2 * hash_bytes:
            raise Corrupt("pack index is cut short", path=os.path.basename(index))
        yield _Names(data, count, hash_bytes)
