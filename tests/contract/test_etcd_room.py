"""An etcd that fills up: people are told before, and a write that finds no room is told apart from one that took the last."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from meshnode.base.errors import CatalogUnavailable, OutcomeUnknown
from meshnode.catalog.etcd import EtcdCatalog
from meshnode.config import CatalogSettings
from meshnode.engine.write.shared_transactions import SharedTransactions
from meshnode.ports import CatalogRoom, Compare, Put
from tests.contract.etcd_cluster import EtcdCluster

QUOTA_BYTES = 16 << 20
VALUE_BYTES = 500_000


@pytest.fixture(scope="module")
def small(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    """One member with little room."""
    cluster = EtcdCluster(tmp_path_factory.mktemp("etcd"), size=1, options=["--quota-backend-bytes", str(QUOTA_BYTES)])
    try:
        cluster.start()
        yield cluster
    finally:
        cluster.close()


@pytest.fixture
async def catalog(small: EtcdCluster) -> AsyncIterator[EtcdCatalog]:
    await small.leader()
    opened = await EtcdCatalog.open(CatalogSettings(url=small.url, prefix="/test/", deadline_ms=10_000))
    yield opened
    await opened.close()


async def test_a_large_history_is_told_of_until_it_is_compacted_however_few_its_revisions(
    small: EtcdCluster, catalog: EtcdCatalog, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("meshnode.catalog.etcd_room.QUOTA_BYTES", QUOTA_BYTES)
    await catalog.transact([], [Put("some", b"")])
    assert await catalog.room() == CatalogRoom()
    for _ in range(QUOTA_BYTES // 3 // VALUE_BYTES):
        revision = await catalog.transact([], [Put("some", bytes(VALUE_BYTES))])
    await small.control("defrag")  # its size counts what is committed to its file
    room = await catalog.room()
    (warning,) = room.warnings
    assert "never been compacted" in warning
    assert not room.is_full
    await small.control("compact", str(revision))
    assert await catalog.room() == CatalogRoom()


async def test_every_write_to_an_etcd_that_fills_up_is_done_or_refused(
    catalog: EtcdCatalog, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert await catalog.room() == CatalogRoom()
    revision, number = 0, 0
    while True:
        value = b"%08d" % number + bytes(VALUE_BYTES)
        try:
            done = await catalog.transact([Compare("one", revision)], [Put("one", value)])
        except CatalogUnavailable:
            break
        assert done is not None
        revision, number = done, number + 1
        assert number < 4 * QUOTA_BYTES // VALUE_BYTES, "it never fills up"
    (found,) = await catalog.get(["one"])
    assert found is not None
    assert (found.revision, found.value[:8]) == (revision, b"%08d" % (number - 1)), (
        "all that was told as done, and no more"
    )
    with pytest.raises(CatalogUnavailable, match="full"):
        await catalog.transact([Compare("other", 0)], [Put("other", b"")])
    with pytest.raises(OutcomeUnknown):  # nothing compared, so nothing tells
        await catalog.transact([], [Put("other", b"")])

    async def fail(_keys: object) -> list[None]:
        raise CatalogUnavailable("away")

    monkeypatch.setattr(catalog, "get", fail)
    with pytest.raises(OutcomeUnknown):  # never "not written" for want of an answer
        await catalog.transact([Compare("other", 0)], [Put("other", b"")])
    room = await catalog.room()
    (warning,) = room.warnings
    assert "takes no writes" in warning
    assert room.is_full


async def test_so_is_each_of_those_that_share_a_transaction(tmp_path: Path) -> None:
    with closing(EtcdCluster(tmp_path, size=1, options=["--quota-backend-bytes", str(QUOTA_BYTES)])) as etcd:
        etcd.start()
        await etcd.leader()
        catalog = await EtcdCatalog.open(CatalogSettings(url=etcd.url, deadline_ms=10_000))
        try:
            shared, keys, revision = SharedTransactions(catalog), "abc", 0
            for _ in range(4 * QUOTA_BYTES // VALUE_BYTES):
                value = b"%08d" % revision + bytes(VALUE_BYTES // len(keys))
                writes = (shared.transact([Compare(key, revision)], [Put(key, value)]) for key in keys)
                outcomes = await asyncio.gather(*writes, return_exceptions=True)
                if not isinstance(outcomes[0], int):
                    break
                (revision,) = set(outcomes)
            assert [type(one) for one in outcomes] == [CatalogUnavailable] * len(keys)
            assert [entry.revision for entry in await catalog.get(keys)] == [revision] * len(keys)
        finally:
            await catalog.close()
