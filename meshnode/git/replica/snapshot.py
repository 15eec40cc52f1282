"""Reference snapshots: made once from a whole map, then moved on by a round's edits, kept within a bound.

A snapshot is never changed after it is made, so that a reader that holds one sees one generation to its end.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Mapping, Sequence
from itertools import chain
from typing import Final

from meshnode.base.ids import HEAD, Generation, ObjectId, RefName, RefValue
from meshnode.base.lru import LruCache
from meshnode.core.refs import RefEdit, refs_after
from meshnode.core.round import ReplicaKey
from meshnode.core.stretches import Stretch, divide, stretches_after
from meshnode.core.tally import Tally
from meshnode.ports import RefsSnapshot

CACHED_REFS_MAX: Final = 2_000_000
"""References kept in memory over all snapshots; about 350 bytes each, 80 for its line once git has asked, and 90 once the API has: 1 GB. Annotated tags have a line in up to three forms."""
SNAPSHOTS_MAX: Final = 5_000
"""Snapshots kept in memory: the smallest takes a kilobyte, and a move or a backup reads those of all replicas."""
TALLIED_MIN: Final = 200
"""References from which on their values are counted once and kept count of; a set of fewer is made in 5 us."""
DIVIDED_MIN: Final = 512
"""References from which on a round leaves stretches of them as they were."""

_DIVIDE_AGAIN: Final = 8
"""Where more than one of so many references changes, finding the place of each costs more than it saves."""
_SORT_AGAIN: Final = 64
"""Edits from which on sorting the names again is cheaper than inserting each."""


def snapshot_of(
    generation: Generation, refs: Mapping[RefName, RefValue], peeled: Mapping[RefName, ObjectId], object_format: str
) -> RefsSnapshot:
    """Make a snapshot of a whole map of references."""
    names = sorted(name for name in refs if name != HEAD)
    return RefsSnapshot(
        generation=generation,
        refs=refs,
        peeled=peeled,
        object_format=object_format,
        names=names,
        tally=_tally_of(refs, peeled),
        stretches=_stretches_of(names),
    )


def snapshot_after(
    snapshot: RefsSnapshot,
    generation: Generation,
    edits: Sequence[RefEdit],
    peeled: Mapping[RefName, ObjectId],
) -> RefsSnapshot:
    """The snapshot after `edits`; `peeled` tells which of the new values are annotated tags, and of what."""
    if not edits:
        return RefsSnapshot(
            generation=generation,
            refs=snapshot.refs,
            peeled=snapshot.peeled,
            object_format=snapshot.object_format,
            names=snapshot.names,
            tally=snapshot.tally,
            stretches=snapshot.stretches,
            origin=snapshot.origin,
        )
    refs = refs_after(snapshot.refs, edits)
    names = _names_after(snapshot, refs, edits)
    touched = {edit.name for edit in edits}
    all_peeled = snapshot.peeled
    if peeled or not touched.isdisjoint(all_peeled):
        all_peeled = {name: oid for name, oid in snapshot.peeled.items() if name not in touched} | dict(peeled)
    if snapshot.tally is None:
        tally = _tally_of(refs, all_peeled)
    else:
        tally = snapshot.tally.after(
            _values_of(touched, snapshot.refs, snapshot.peeled), _values_of(touched, refs, all_peeled)
        )
    return RefsSnapshot(
        generation=generation,
        refs=refs,
        peeled=all_peeled,
        object_format=snapshot.object_format,
        names=names,
        tally=tally,
        stretches=_stretches_after(snapshot, refs, names, touched),
        origin=snapshot.origin,
    )


def _stretches_of(names: Sequence[RefName]) -> Sequence[Stretch]:
    return () if len(names) < DIVIDED_MIN else divide(len(names))


def _stretches_after(
    snapshot: RefsSnapshot, refs: Mapping[RefName, RefValue], names: Sequence[RefName], touched: Collection[RefName]
) -> Sequence[Stretch]:
    if not snapshot.stretches or len(touched) > len(names) // _DIVIDE_AGAIN:
        return _stretches_of(names)
    steps = ((name, (name in refs) - (name in snapshot.refs)) for name in touched if name != HEAD)
    return stretches_after(snapshot.stretches, [(bisect_left(snapshot.names, name), step) for name, step in steps])


def _tally_of(refs: Mapping[RefName, RefValue], peeled: Mapping[RefName, ObjectId]) -> Tally | None:
    return None if len(refs) < TALLIED_MIN else Tally.of(chain(refs.values(), peeled.values()))


def _values_of(names: Collection[RefName], *maps: Mapping[RefName, str]) -> list[str]:
    return [values[name] for values in maps for name in names if name in values]


def _names_after(
    snapshot: RefsSnapshot, refs: Mapping[RefName, RefValue], edits: Sequence[RefEdit]
) -> Sequence[RefName]:
    changed = [e for e in edits if e.name != HEAD and (e.name in snapshot.refs) != (e.new is not None)]
    if not changed:
        return snapshot.names
    if len(changed) >= _SORT_AGAIN:
        return sorted(name for name in refs if name != HEAD)
    names = list(snapshot.names)
    for edit in changed:
        place = bisect_left(names, edit.name)
        if edit.new is None:
            del names[place]
        else:
            names.insert(place, edit.name)
    return names


class SnapshotCache(LruCache[ReplicaKey, RefsSnapshot]):
    """Snapshots of the replicas used last; at most `refs_max` references in all, but always the newest one."""

    def __init__(self, refs_max: int = CACHED_REFS_MAX) -> None:
        super().__init__(
            refs_max, weigh=lambda _, snapshot: min(len(snapshot.refs), refs_max), entries_max=SNAPSHOTS_MAX
        )
