"""The records of a partition: none is missed where every hint is lost, and what was written elsewhere is read once."""

from dataclasses import replace
from types import SimpleNamespace

from meshnode.catalog.memory import MemoryCatalog
from meshnode.core.keys import record_key
from meshnode.core.record import encode_record
from meshnode.engine.ground.partition_records import PartitionRecords
from meshnode.ports import Put
from tests.unit.core.builders import PARTITION, a_record
from tests.unit.engine.ground.test_repository_index import OTHER, an_index

RESTING = a_record()
NEW = a_record(repository="b" * 32)
ELSEWHERE = a_record(repository="c" * 32, partition=OTHER)


async def write(records, *written):
    return await records.catalog.transact([], [Put(record_key(one.repository), encode_record(one)) for one in written])


async def after_a_reading():
    """The index has read one record, and hears of no other."""
    feed = SimpleNamespace(complete_since=0)
    records = PartitionRecords(catalog=MemoryCatalog(), index=an_index(RESTING)[0], feed=feed)
    feed.complete_since = await write(records, RESTING)
    return records


async def read(records, partition):
    return sorted([one async for one in records.of([partition])], key=lambda one: one.repository)


async def test_what_was_written_is_found_each_time_in_its_partition_and_once_in_others():
    records = await after_a_reading()
    await write(records, NEW, ELSEWHERE)
    assert await read(records, PARTITION) == [RESTING, NEW, ELSEWHERE]
    assert await read(records, PARTITION) == [RESTING, NEW]
    assert await read(records, OTHER) == [ELSEWHERE]
    moved = replace(ELSEWHERE, partition=PARTITION)
    await write(records, moved)
    for _ in range(2):
        assert await read(records, PARTITION) == [RESTING, NEW, moved]


async def test_a_call_that_is_broken_off_keeps_nothing_from_the_next_one():
    records = await after_a_reading()
    await write(records, NEW, ELSEWHERE)
    begun = records.of([PARTITION])
    assert await anext(begun) == NEW
    await begun.aclose()
    assert ELSEWHERE in await read(records, OTHER)


async def test_a_catalog_that_went_back_is_read_from_the_reading_on_again():
    records = await after_a_reading()
    for _ in range(5):
        await write(records, ELSEWHERE)
    await read(records, PARTITION)
    records.catalog = (await after_a_reading()).catalog
    await write(records, NEW)
    assert await read(records, PARTITION) == [RESTING, NEW]
