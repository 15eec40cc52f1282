"""Has a replica take a few small rounds that it missed as it would have at the time: into its journal, then applied.

    a peer's round and a pack --> does it fit this replica? --> the pack is checked as a push --> journal --> apply --> the next

That costs no fetch and no syncs of its own, and the replica is at some generation all the while. Whatever is not plain ends the
replay with nothing changed by that round; `sync.py` fetches the rest, and finds out whose fault it is.
"""

from __future__ import annotations

from meshnode.base.background import in_background
from meshnode.base.errors import Corrupt, InvalidRequest, ReplicaBehind
from meshnode.core import participant as rules
from meshnode.core.refs import digest_after
from meshnode.core.repair import is_replayable, oids_among, tips_of
from meshnode.core.round import ReplicaKey, Round
from meshnode.engine.replica.replicas import Replicas, position_of
from meshnode.ports import MissedRounds


async def replay(replicas: Replicas, missed: MissedRounds) -> int:
    """Apply published rounds from the first one on; how many that were. Raises as `ReplicaStore.prepare` and `apply`."""
    if not is_replayable(missed.rounds) or (missed.packs and not await _has_tips(replicas, missed.rounds[0].key)):
        return 0
    for done, round_ in enumerate(missed.rounds):
        data = missed.packs.get(round_.round_id, b"")
        if round_.has_pack != bool(data) or not await replicas.run_to_end("replay", _take(replicas, round_, data)):
            return done
    return len(missed.rounds)


async def _has_tips(replicas: Replicas, key: ReplicaKey) -> bool:
    """Whether all that references name is here: a replica that has lost a pack must not rejoin."""
    try:
        values = (await replicas.disk.reader.snapshot(key)).refs.values()
    except (ReplicaBehind, Corrupt):
        return False
    return not await replicas.disk.packs.missing(key, await in_background(len(values), oids_among, values))


async def _take(replicas: Replicas, round_: Round, data: bytes) -> bool:
    key = round_.key
    async with replicas.locks.hold(key):
        if not await _fits(replicas, round_) or not await _hold_objects(replicas, round_, data):
            return False
        if await replicas.run(key, [rules.Journal(round_)], round_.base_generation) is not None:
            return False
        return await replicas.run(key, [rules.Apply(round_)], round_.base_generation) is None


async def _fits(replicas: Replicas, round_: Round) -> bool:
    """Whether the replica would vote for the round now, and end where the round says."""
    state = await replicas.load(round_.key)
    if state is None or replicas.activity.is_damaged(round_.key):
        return False
    try:
        refs = (await replicas.disk.reader.snapshot(round_.key)).refs
    except (ReplicaBehind, Corrupt):
        return False
    effects = rules.on_prepare(position_of(state), state.prepared, round_, refs)
    is_next = effects == [rules.Journal(round_), rules.Grant()] and round_.object_format == state.object_format
    return is_next and digest_after(state.refs_digest, round_.edits) == round_.refs_digest


async def _hold_objects(replicas: Replicas, round_: Round, data: bytes) -> bool:
    """Have the round's objects ready for the journal; False unless they are sound, and whole with what references lead to."""
    packs = replicas.disk.packs
    try:
        push = await packs.read_small(round_.key, round_.round_id, data, tips_of(round_))
    except InvalidRequest:
        return False
    packs.release_small(round_.key, round_.round_id)
    if push is None or round_.has_pack != bool(push.size_bytes):
        return False
    if round_.has_pack:
        whole = packs.join([push], round_.object_format)
        await packs.take_whole(round_.key, round_.round_id, round_.object_format, whole)
    return True
