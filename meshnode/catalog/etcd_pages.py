"""Reads a page of a range of etcd, at a cost that does not grow with the range.

Whatever its limit, etcd walks its index to the end of the range that a request names, to count: 100,000 keys in pages of 200 took it
16 seconds so. In a range that is known to be large, a page is asked for in pieces that end near where it begins:

    repos/7c41... --> up to repos/7d --> not full yet? up to repos/8 --> not full yet? to the end      all at the revision of the first

Source: etcd server/mvcc/kvstore_txn.go (rangeKeys).
"""

from __future__ import annotations

from typing import Final

from meshnode.base.errors import CatalogUnavailable, NotFound
from meshnode.base.lru import LruCache
from meshnode.catalog.etcd_members import EtcdMembers, Method
from meshnode.catalog.etcd_v3 import meshnode_etcd_pb2 as pb

EVERYTHING: Final = b"\0"
"""etcd's word for a range without an end."""
LARGE: Final = 5_000
"""Keys from which on a range is read in pieces."""
PREFIXES_MAX: Final = 64

_RANGE: Final = Method("/etcdserverpb.KV/Range", pb.RangeResponse)


class EtcdPages:
    """Pages below prefixes, which have the catalog's own before them."""

    def __init__(self, members: EtcdMembers) -> None:
        self._members = members
        self._large: LruCache[bytes, bool] = LruCache(PREFIXES_MAX)

    async def read(self, prefix: bytes, start: bytes, limit: int, *, keys_only: bool = False) -> list[pb.KeyValue]:
        """Up to `limit` keys below a prefix from `start` on, at one revision. Raises as `EtcdMembers.ask`."""
        stems = [prefix]
        if self._large.get(prefix):
            stems[:0] = [start[:length] for length in (len(prefix) + 2, len(prefix) + 1) if length <= len(start)]
        found: list[pb.KeyValue] = []
        request = pb.RangeRequest(key=start, keys_only=keys_only)
        for end in dict.fromkeys(map(range_end, stems)):
            request.range_end, request.limit = end, limit - len(found)
            try:
                answer = await self._members.ask(_RANGE, request)
            except NotFound as error:
                raise CatalogUnavailable("etcd was compacted while a page was read") from error
            if answer.count >= LARGE:
                self._large.put(prefix, True)
            found += answer.kvs
            if len(found) >= limit:
                break
            request.key, request.revision = end, request.revision or answer.header.revision
        return found


def range_end(prefix: bytes) -> bytes:
    """The first key after all that start with `prefix`; `EVERYTHING` where there is none."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else EVERYTHING
