"""Keeps out packs that are small and cost much: objects that swell to gigabytes, chains of thousands of deltas.

    while git indexes   it takes no more memory in one piece than an object may have; whole files pass through it in pieces
    the first entries   one that claims a file above that is kept from git until enough of the pack has come to justify it
    every entry         once there is an index: sizes of files, lengths of chains

The second step only saves the time that git would take to hash such a file; the third decides.

Source: gitformat-pack(5), `GIT_ALLOC_LIMIT` in git's wrapper.c, `core.bigFileThreshold` in git-config(1).
"""

from __future__ import annotations

import re
import zlib
from array import array
from contextlib import suppress
from pathlib import Path
from typing import Final

from meshnode.base.errors import InvalidRequest
from meshnode.config import PushSettings
from meshnode.git.replica.pack_format import SIZE_BITS_MAX
from meshnode.git.replica.packs import KINDS, OFS_DELTA, PACK_HEADER_BYTES, REF_DELTA, open_pack
from meshnode.ports import Sender

SWELLING_MAX: Final = 100
"""A file above `push.object_bytes_max` may be so many times the size of its pack. Logs reach twenty, zeros a thousand."""
HEAD_BYTES: Final = 256 << 10
"""The beginning of a pack, which is looked at by itself; a gigabyte takes four times that at least."""
_WHOLE_BYTES_MAX: Final = 32 << 20
"""A larger file is indexed without being held in memory."""
_HEAD_ENTRIES: Final = 200
_HEAD_INFLATED_BYTES: Final = 1 << 20
"""With `_HEAD_ENTRIES`, what the look at the beginning may cost: 3 ms."""
_DEFLATE_MAX: Final = 1_032
"""No deflated byte stands for more."""
_NO_LIMIT: Final = 1 << 60
_NO_MEMORY: Final = re.compile(r"attempting to allocate (\d+) over limit")


def limits_for(sender: Sender, push: PushSettings) -> PushSettings:
    """The settings as they hold for a sender."""
    if sender is not Sender.PEER:
        return push
    return PushSettings(
        is_fsck_objects=push.is_fsck_objects,
        fsck_ignore=push.fsck_ignore,
        pack_bytes_max=_NO_LIMIT,
        object_bytes_max=_NO_LIMIT,
    )


def memory_environment(push: PushSettings) -> dict[str, str]:
    """What has git end before it makes room for more than an object may have, and a zero behind it."""
    return {"GIT_ALLOC_LIMIT": str(push.object_bytes_max + 1)}


def memory_setting(push: PushSettings) -> str:
    """What has git take large files in pieces, so that `memory_environment` does not end it for those."""
    return f"core.bigFileThreshold={min(_WHOLE_BYTES_MAX, push.object_bytes_max)}"


def memory_refusal(stderr: str) -> InvalidRequest | None:
    """What it means to the sender if git has ended so."""
    found = _NO_MEMORY.search(stderr)
    if found is None:
        return None
    return InvalidRequest(
        "an object of the pack, or the list of them, needs more memory than push.object_bytes_max",
        size_bytes=int(found[1]),
    )


class PackGate:
    """What one pack of a user passes on its way to git, and afterwards. All of it raises InvalidRequest."""

    def __init__(self, push: PushSettings, hash_bytes: int) -> None:
        self._push = push
        self._hash_bytes = hash_bytes
        self._bytes = 0
        self._head = bytearray()
        self._claim = 0
        self._held = bytearray()
        """What waits for more of the pack: a hundredth of `push.pack_bytes_max` at most."""

    def admit(self, chunk: bytes) -> bytes:
        """Take the next bytes; what git may have now."""
        if self._bytes < HEAD_BYTES:
            self._head += chunk[: HEAD_BYTES - self._bytes]
            if len(self._head) == HEAD_BYTES:
                self._claim = largest_claim(bytes(self._head), self._hash_bytes)
                self._head.clear()
                self._check_file(self._claim, self._push.pack_bytes_max)
        self._bytes += len(chunk)
        if self._claim > self._file_bytes_max(self._bytes):
            self._held += chunk
            return b""
        if self._held:
            chunk = bytes(self._held) + chunk
            self._held.clear()
        return chunk

    def end(self) -> None:
        """Note that all has come."""
        self._check_file(self._claim, self._bytes)

    def may_exceed(self, entries: int) -> bool:
        """Whether the pack that has come is large enough for `check_entries` to find anything."""
        return entries > self._push.delta_depth_max or self._bytes * _DEFLATE_MAX > self._push.object_bytes_max

    def check_entries(self, index: Path) -> None:
        """Look at the pack that git has indexed, in a thread: 1 us and 20 bytes an object. Also raises as `open_pack`."""
        push = self._push
        with open_pack(index.with_suffix(".pack"), index, self._hash_bytes) as pack:
            offsets = pack.offsets()
            largest = pack.largest_among(offsets, stored_bytes_min=push.object_bytes_max // _DEFLATE_MAX)
            self._check_file(largest, self._bytes)
            if has_longer_chain(pack.bases(offsets), push.delta_depth_max):
                raise InvalidRequest(
                    "a chain of deltas in the pack is longer than push.delta_depth_max", deltas_max=push.delta_depth_max
                )

    def _file_bytes_max(self, pack_bytes: int) -> int:
        return max(self._push.object_bytes_max, min(self._push.pack_bytes_max, SWELLING_MAX * pack_bytes))

    def _check_file(self, size_bytes: int, pack_bytes: int) -> None:
        if size_bytes > self._file_bytes_max(pack_bytes):
            raise InvalidRequest(
                "an object of the pack inflates to more than push.object_bytes_max",
                size_bytes=size_bytes,
                bytes_max=self._push.object_bytes_max,
            )


def largest_claim(head: bytes, hash_bytes: int) -> int:
    """The largest size that the first entries of a pack claim. What is damaged ends the look: git will say what it is."""
    at, largest, room = PACK_HEADER_BYTES, 0, _HEAD_INFLATED_BYTES
    with suppress(IndexError, zlib.error):
        for _ in range(min(_HEAD_ENTRIES, int.from_bytes(head[8:PACK_HEADER_BYTES], "big"))):
            code, size, shift = head[at] >> 4 & 7, head[at] & 15, 4
            while head[at] & 0x80 and shift < SIZE_BITS_MAX:
                at += 1
                size |= (head[at] & 0x7F) << shift
                shift += 7
            at += 1
            if code == OFS_DELTA:
                at += next((more + 1 for more in range(SIZE_BITS_MAX) if not head[at + more] & 0x80), len(head))
            elif code == REF_DELTA:
                at += hash_bytes
            elif code not in KINDS:
                break
            largest, room = max(largest, size), room - size
            if room < 0:
                break
            reader, data = zlib.decompressobj(), head[at : at + size + (size >> 8) + 64]
            if len(reader.decompress(data, size + 1)) != size or not reader.eof:
                break
            at += len(data) - len(reader.unused_data)
    return largest


def has_longer_chain(bases: array[int], depth_max: int) -> bool:
    """`bases` has the number of the entry that each one is a delta on, or -1. Mostly that is an earlier one."""
    heights = array("H", bytes(2 * len(bases) + 2))
    """Entries from each down to a whole one, both counted; 0: not known yet, and so for the number -1."""
    for number, base in enumerate(bases):
        if base < 0 or heights[base]:
            heights[number] = height = heights[base] + 1
        else:
            chain, below = [number], base
            while below >= 0 and not heights[below] and len(chain) <= depth_max + 1:
                chain.append(below)
                below = bases[below]
            for height, link in enumerate(reversed(chain), heights[below] + 1):
                heights[link] = height
        if height > depth_max + 1:
            return True
    return False
