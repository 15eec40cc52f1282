"""Finds what was written in a range of etcd since a revision, in steps that each end well within a request's deadline.

    few revisions since --> etcd's history, replayed by a watch up to the revision of now
    many, compacted, or the replay does not get there --> the keys alone, a window at a time --> values of those that are newer

Asked with `min_mod_revision`, etcd reads the whole range in one request: at 100,000 keys that can outlast every attempt.
Source: etcd server/etcdserver/apply.go (Range), https://etcd.io/docs/v3.4/learning/api/#watch-streams
"""

from __future__ import annotations

from collections.abc import AsyncGenerator
from typing import Final

from meshnode.catalog.etcd_members import EtcdMembers
from meshnode.catalog.etcd_pages import EtcdPages
from meshnode.catalog.etcd_v3 import meshnode_etcd_pb2 as pb
from meshnode.catalog.etcd_watch import replay_range

REPLAYED_MAX: Final = 5_000
"""Revisions that are replayed: etcd sends a thousand in each tenth of a second."""
EVENTS_MAX: Final = 2 * REPLAYED_MAX
"""Keys that these may have written: each is kept with its value, again for each page. One revision may have 64."""
WINDOW: Final = 2_000
"""Keys that one request looks at."""


async def replay_changes(
    members: EtcdMembers, everything: tuple[bytes, bytes], since: int, now: int
) -> list[pb.KeyValue] | None:
    """What was written after `since` and is still there, in key order, as of `now` or later; None where history does not tell.

    `everything` is the range of all of this catalog's keys: one of their events must show that the replay has come to `now`.

    Raises:
        TooLarge: few revisions have written very many keys.
    """
    if now - since > REPLAYED_MAX:
        return None
    events = [] if now <= since else await replay_range(members, *everything, since + 1, now, events_max=EVENTS_MAX)
    if events is None:
        return None
    last = {event.kv.key: event for event in events}
    return [last[key].kv for key in sorted(last) if last[key].type == pb.Event.PUT]


async def scan_changes(pages: EtcdPages, prefix: bytes, start: bytes, since: int) -> AsyncGenerator[pb.KeyValue, None]:
    """Yield the keys below a prefix from `start` on that were written after `since`, in order and without values."""
    while True:
        window = await pages.read(prefix, start, WINDOW, keys_only=True)
        for found in window:
            if found.mod_revision > since:
                yield found
        if len(window) < WINDOW:
            return
        start = window[-1].key + b"\0"
