"""Fills a stopped cluster with resting repositories: copies of one that was made through it, as if each had been created.

Creating a hundred thousand takes an hour; this writes files and catalog entries as creates leave them, without their syncs.
Files that no repository changes in place are links to a copy of the first one's: ext4 gives a file 65,000 names at most.
"""

from __future__ import annotations

import os
import random
import shutil
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from meshnode.base.ids import PartitionId, RepositoryId, RepositoryName, RoundId
from meshnode.catalog.sqlite import SqliteCatalog
from meshnode.core import keys
from meshnode.core.partition import decode_partition
from meshnode.core.record import Record, decode_record, encode_record
from meshnode.core.round import ReplicaKey, Round
from meshnode.git.disk.layout import Layout
from meshnode.git.replica.history import History
from meshnode.git.replica.history_lines import format_line
from meshnode.git.replica.last_run import LastRunNotes
from meshnode.git.replica.state import decode_state, encode_state
from meshnode.ports import Put

REPOSITORIES_AT_ONCE = 32
"""Repositories in one transaction: two entries each."""
CHANGED = ("mesh/state.json", "mesh/history")


async def fill(data: Path, nodes: Sequence[Path], template: str, names: Sequence[str], seed: int = 1) -> None:
    """Add repositories with these names. `data` has catalog.db; every node must have a replica of `template`."""
    catalog = await SqliteCatalog.open(data / "catalog.db", deadline_ms=60_000)
    try:
        record = await _record_of(catalog, template)
        entries = await catalog.range(keys.PARTITIONS, limit=1_000)
        partitions = [decode_partition(entry.value).partition for entry in entries]
        chance = random.Random(seed)
        for start in range(0, len(names), REPOSITORIES_AT_ONCE):
            copies = [
                _copy_of(record, name, chance.choice(partitions), chance)
                for name in names[start : start + REPOSITORIES_AT_ONCE]
            ]
            for node in nodes:
                _write_replicas(Layout(node), record, copies)
            writes = [Put(keys.record_key(one.repository), encode_record(one)) for one in copies]
            writes += [Put(keys.name_key(one.name), one.repository.encode()) for one in copies]
            await catalog.transact([], writes)
        for node in nodes:  # as if they had seen all of it
            LastRunNotes(Layout(node)).note_revision(await catalog.transact([], []))
    finally:
        await catalog.close()


async def _record_of(catalog: SqliteCatalog, name: str) -> Record:
    (entry,) = await catalog.get([keys.name_key(RepositoryName(name))])
    assert entry is not None
    (found,) = await catalog.get([keys.record_key(RepositoryId(entry.value.decode()))])
    assert found is not None
    return decode_record(found.value)


def _copy_of(record: Record, name: str, partition: PartitionId, chance: random.Random) -> Record:
    repository = RepositoryId(f"{chance.getrandbits(128):032x}")
    round_id = RoundId(f"{chance.getrandbits(128):032x}")
    return replace(
        record,
        repository=repository,
        name=RepositoryName(name),
        partition=partition,
        home=partition,
        round_id=round_id,
        recent=(round_id,),
        fork_root=repository,
    )


def _write_replicas(layout: Layout, template: Record, copies: Sequence[Record]) -> None:
    source = layout.repository(template.key)
    found = sorted(source.rglob("*"))
    directories = [path.relative_to(source) for path in found if path.is_dir()]
    same = [
        path.relative_to(source) for path in found if path.is_file() and str(path.relative_to(source)) not in CHANGED
    ]
    state = decode_state((source / "mesh/state.json").read_bytes(), template.key)
    created = History(source / "mesh/history", 100).last()
    assert created is not None
    first = layout.repository(copies[0].key)
    for one in copies:
        target = layout.repository(one.key)
        target.mkdir(parents=True)
        for directory in directories:
            os.mkdir(f"{target}/{directory}")  # noqa: PTH102 - millions of them
        for name in same:
            if one is copies[0]:
                shutil.copy(source / name, target / name)
            else:
                os.link(f"{first}/{name}", f"{target}/{name}")
        key = ReplicaKey(one.home, one.repository)
        own_state = replace(state, key=key, name=one.name)
        (target / "mesh/state.json").write_bytes(encode_state(own_state))
        (target / "mesh/history").write_bytes(format_line(_round_of(created, one)))


def _round_of(created: Round, record: Record) -> Round:
    assert record.round_id is not None
    return replace(
        created,
        round_id=record.round_id,
        repository=record.repository,
        home=record.home,
        name=record.name,
        fork_root=record.fork_root,
        request_key="",
    )
