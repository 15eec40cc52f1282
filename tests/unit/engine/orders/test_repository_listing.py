"""The list of all repositories that a backup goes by."""

from __future__ import annotations

from dataclasses import replace

from meshnode.catalog.memory import MemoryCatalog
from meshnode.core.keys import record_key
from meshnode.core.record import encode_record
from meshnode.engine.orders.repository_listing import PAGE, RepositoryListing
from meshnode.ports import Put
from tests.unit.rpc.fakes import FakeMembership
from tests.unit.wire.samples import some_record


async def test_every_repository_of_several_pages_is_listed_once() -> None:
    catalog, wanted = MemoryCatalog(), [f"{number:032x}" for number in range(2 * PAGE + 1)]
    for one in wanted:
        await catalog.transact([], [Put(record_key(one), encode_record(replace(some_record(), repository=one)))])
    listing = RepositoryListing(catalog=catalog, membership=FakeMembership())
    assert [one.record.repository async for page in listing.pages() for one in page] == wanted
