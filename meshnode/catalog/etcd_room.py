"""How much room an etcd has left, and what became of a write that found none.

etcd keeps every version of every key until somebody compacts it. At its quota it takes no writes any more, and says so also to
the very write that filled it, which took effect. So one linearizable read tells what became of a write: whatever etcd did with
it, it had done before it answered.

Source: etcd server/etcdserver/api/v3rpc/quota.go, apply.go (quotaApplierV3, applierV3Capped), maintenance.go
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from meshnode.base.errors import NotFound
from meshnode.base.quick_dataclass import dataclass
from meshnode.catalog.etcd_members import EtcdMembers, Method
from meshnode.catalog.etcd_v3 import meshnode_etcd_pb2 as pb
from meshnode.ports import Compare, Delete, Entry, Put

FULL: Final = "database space exceeded"
QUOTA_BYTES: Final = 2 << 30
"""etcd's default; members before 3.6 do not say theirs."""
WARN_PART: Final = 0.7
"""Share of etcd's quota from which on operators are warned."""
HISTORY_PART: Final = 0.25
"""Share of the quota from which on an etcd should have been compacted once. Revisions do not tell: many writes share one."""
_STATUS: Final = Method("/etcdserverpb.Maintenance/Status", pb.StatusResponse)
_RANGE: Final = Method("/etcdserverpb.KV/Range", pb.RangeResponse)
_ADVICE: Final = "OPERATIONS.md (*The catalog's room*) says what to do"


@dataclass(frozen=True, kw_only=True, slots=True)
class EtcdRoom:
    """What one member says of its database."""

    size_bytes: int
    quota_bytes: int
    """0: it does not say."""
    is_full: bool
    is_compacted: bool
    """False: it has every version that there ever was, and they take much room."""

    def warnings(self) -> tuple[str, ...]:
        """What an operator should know, before it is too late."""
        if self.is_full:
            return (f"etcd is full and takes no writes: {_ADVICE}",)
        quota_bytes = self.quota_bytes or QUOTA_BYTES
        found = []
        if self.size_bytes > WARN_PART * quota_bytes:
            default = "" if self.quota_bytes else ", its default"
            found.append(f"etcd holds {_gib(self.size_bytes)} of a quota of {_gib(quota_bytes)}{default}: {_ADVICE}")
        if not self.is_compacted:
            found.append(f"etcd has never been compacted and fills up: {_ADVICE}")
        return tuple(found)


async def read_room(members: EtcdMembers, key: bytes) -> EtcdRoom:
    """Ask a member; `key` is any that the user may read. Raises CatalogUnavailable; Forbidden where its user may not ask."""
    status = await members.ask(_STATUS, pb.StatusRequest())
    is_small = status.size_bytes < HISTORY_PART * (status.quota_bytes or QUOTA_BYTES)
    return EtcdRoom(
        size_bytes=status.size_bytes,
        quota_bytes=status.quota_bytes,
        is_full=any("NOSPACE" in error for error in status.errors),
        is_compacted=is_small or await _is_compacted(members, key),
    )


async def _is_compacted(members: EtcdMembers, key: bytes) -> bool:
    """Whether the beginning is gone."""
    try:
        await members.ask(_RANGE, pb.RangeRequest(key=key, revision=1))
    except NotFound:
        return True
    return False


def is_applied(compares: Sequence[Compare], writes: Sequence[Put | Delete], found: Entry | None) -> bool | None:
    """Whether a transaction took effect that etcd had no room for, told by the entry of its `telling_put`; None: somebody else
    has written that since the transaction was made.
    """
    put = telling_put(compares, writes)
    if put is None:
        return None
    if (0 if found is None else found.revision) in {compare.revision for compare in compares if compare.key == put.key}:
        return False
    return True if found is not None and found.value == put.value else None


def telling_put(compares: Sequence[Compare], writes: Sequence[Put | Delete]) -> Put | None:
    """The put whose key tells what became of its transaction: one at a revision that was compared; None: there is none."""
    compared = {compare.key for compare in compares}
    return next((write for write in writes if isinstance(write, Put) and write.key in compared), None)


def _gib(size_bytes: int) -> str:
    return f"{size_bytes / (1 << 30):.1f} GiB"
