"""Which repositories there are and whom their records list, as the records come in."""

from __future__ import annotations

from dataclasses import replace

from meshnode.base.ids import PartitionId, RepositoryId
from meshnode.core.keys import record_key
from meshnode.core.record import Record, RepositoryState, encode_record, summarise_record
from meshnode.core.soft_delete import soft_deleted_name
from meshnode.engine.ground.repository_index import RepositoryIndex
from tests.unit.auth.parties import StillClock
from tests.unit.core.builders import N2, N3, PARTITION, REPOSITORY, a_record

OTHER = PartitionId(9)
BORN_MS = 5
NAME = bytes.fromhex(REPOSITORY)


def an_index(*records: Record) -> tuple[RepositoryIndex, StillClock]:
    clock = StillClock(now_ms=BORN_MS)
    index = RepositoryIndex(clock)
    clock.now_ms = 1_000
    index.restarted()
    for record in records:
        take(index, record)
    index.completed()
    return index, clock


def take(index: RepositoryIndex, record: Record) -> None:
    index.took(record_key(record.repository), encode_record(record))


def test_who_is_listed_is_known_since_it_was_heard_and_counted_by_list() -> None:
    index, clock = an_index(a_record(), a_record(repository=RepositoryId("b" * 32), inconsistent=frozenset({N3})))
    residents = index.partitions()[PARTITION]
    assert residents.listed == {bytes.fromhex("b" * 32): {N3: BORN_MS}}, "found at the start: as old or older"
    clock.now_ms = 2_000
    take(index, a_record(inconsistent=frozenset({N3})))
    clock.now_ms = 3_000
    take(index, a_record(inconsistent=frozenset({N2, N3})))
    assert residents.listed[NAME] == {N2: 3_000, N3: 2_000}
    assert residents.lists == {frozenset({N3}): 1, frozenset({N2, N3}): 1}
    take(index, a_record())
    assert NAME not in residents.listed
    assert residents.lists == {frozenset({N3}): 1}


def test_a_summary_says_what_the_record_says() -> None:
    deleted = a_record(name=soft_deleted_name(REPOSITORY, a_record().name))
    listed = a_record(inconsistent=frozenset({N2, N3}), partition=OTHER)
    for record in (listed, deleted, *(a_record(state=state) for state in RepositoryState)):
        summary = summarise_record(encode_record(record))
        assert summary == tuple(getattr(record, name) for name in summary._fields)


def test_only_news_count_as_changes() -> None:
    index, _ = an_index(a_record())
    before = index.version
    take(index, a_record(generation=6))
    assert index.version == before, "a write that everybody has changes nothing"
    take(index, a_record(generation=7, inconsistent=frozenset({N3})))
    assert index.version > before


def test_a_repository_that_moves_with_its_family_is_in_one_partition() -> None:
    index, clock = an_index(a_record(inconsistent=frozenset({N3})))
    clock.now_ms = 2_000
    take(index, a_record(partition=OTHER, inconsistent=frozenset({N3})))
    assert not index.partitions()[PARTITION].ids
    assert index.partitions()[OTHER].listed == {NAME: {N3: BORN_MS}}
    assert index.partition_of(REPOSITORY, PARTITION) == OTHER


def test_a_new_repository_is_not_looked_for_in_other_partitions() -> None:
    class Untouchable(set):
        def __contains__(self, _) -> bool:
            raise AssertionError("every create would cost every node by the number of partitions")

    index, _ = an_index(a_record(repository=RepositoryId("b" * 32), partition=OTHER, home=OTHER))
    index.partitions()[OTHER].ids = Untouchable()
    take(index, a_record())
    assert index.partitions()[PARTITION].ids == {NAME}


def test_what_is_deleted_is_gone() -> None:
    index, _ = an_index(a_record(inconsistent=frozenset({N3})))
    take(index, a_record(state=RepositoryState.DELETED))
    assert index.partition_of(REPOSITORY, PARTITION) is None
    assert not index.partitions()[PARTITION].lists


def test_a_second_reading_replaces_the_first_when_it_is_whole() -> None:
    other = replace(a_record(), repository=RepositoryId("b" * 32), fork_root=RepositoryId("b" * 32))
    index, clock = an_index(a_record(inconsistent=frozenset({N3})), other)
    clock.now_ms = 2_000
    index.restarted()
    take(index, a_record(inconsistent=frozenset({N3})))
    assert len(index.partitions()[PARTITION].ids) == 2, "until then the old one holds"
    index.completed()
    assert index.partitions()[PARTITION].ids == {NAME}
    assert index.partitions()[PARTITION].listed == {NAME: {N3: BORN_MS}}, "and it is remembered since when"


def test_a_record_that_cannot_be_read_keeps_no_other_from_being_known() -> None:
    index, _ = an_index(a_record())
    index.took(record_key(RepositoryId("c" * 32)), b'{"v": 99}')
    index.took("records/nonsense", b"")
    assert index.partitions()[PARTITION].ids == {NAME}


def test_a_deleted_repository_that_is_kept_is_looked_after_and_not_counted() -> None:
    index, _ = an_index(a_record(inconsistent=frozenset({N3})))
    hidden = a_record(generation=6, name=soft_deleted_name(REPOSITORY, a_record().name), inconsistent=frozenset({N3}))
    take(index, hidden)
    residents = index.partitions()[PARTITION]
    assert (residents.ids, residents.listed, residents.lists) == (set(), {}, {})
    assert index.residents_of(PARTITION) == {NAME}
    assert index.knows(NAME)
    take(index, replace(hidden, partition=OTHER))
    assert (index.residents_of(PARTITION), index.residents_of(OTHER)) == (set(), {NAME})
    take(index, replace(hidden, state=RepositoryState.DELETED))
    assert not index.knows(NAME)
    again, _ = an_index(hidden)
    assert again.residents_of(PARTITION) == {NAME}


def test_what_a_second_reading_has_found_is_a_resident_before_that_ends() -> None:
    """Nothing else would tell of it to a node that comes to the partition meanwhile."""
    index, _ = an_index(a_record())
    index.restarted()
    take(index, a_record(repository=RepositoryId("b" * 32)))
    assert index.residents_of(PARTITION) == {NAME, bytes.fromhex("b" * 32)}
