"""Large ranges of a real etcd: pages, and what was written since a revision, by each way that it is found."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from random import Random

import pytest

from meshnode.catalog.etcd import EtcdCatalog
from meshnode.catalog.etcd_changes import EVENTS_MAX, WINDOW
from meshnode.catalog.etcd_pages import LARGE
from meshnode.config import CatalogSettings
from meshnode.engine.ground.ranges import read_pages
from meshnode.ports import Delete, Put
from tests.contract.etcd_cluster import EtcdCluster
from tests.e2e.raw import send

CHANCE = Random(3)
ODD = ("r/", "r/7", "r/7c", "r/7d", "r/8", "r/é", "r/\U0010ffff")
KEYS = sorted({*ODD, *(f"r/{CHANCE.getrandbits(64):016x}" for _ in range(LARGE + WINDOW // 2))})


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    with closing(EtcdCluster(tmp_path_factory.mktemp("etcd"), 1)) as cluster:
        cluster.start()
        yield cluster


@pytest.fixture
async def catalog(etcd: EtcdCluster, request: pytest.FixtureRequest) -> AsyncIterator[EtcdCatalog]:
    await etcd.leader()
    catalog = await EtcdCatalog.open(CatalogSettings(url=etcd.url, prefix=f"/{request.node.name}/", deadline_ms=60_000))
    try:
        for start in range(0, len(KEYS), 60):
            await catalog.transact([], [Put(key, b"old") for key in ("q", "r0", *KEYS[start : start + 60])])
        yield catalog
    finally:
        await catalog.close()


def calls_of(etcd: EtcdCluster, method: str) -> int:
    text = send(etcd.members[0].client_port, "GET", "/metrics").body.decode()
    return sum(
        int(line.split()[-1])
        for line in text.splitlines()
        if line.startswith(f'grpc_server_started_total{{grpc_method="{method}"')
    )


async def test_pages_of_a_large_range_come_in_pieces_and_have_every_key_once(
    etcd: EtcdCluster, catalog: EtcdCatalog
) -> None:
    assert [entry.key async for entry in read_pages(catalog, "r/")] == KEYS
    for after in (*ODD, *KEYS[::499], KEYS[-4]):
        for limit in (1, 30, 700):
            page = await catalog.range("r/", after=after, limit=limit)
            assert [entry.key for entry in page] == [key for key in KEYS if key > after][:limit]
    before = calls_of(etcd, "Range")
    await catalog.range("r/", after="r/10", limit=700)
    assert calls_of(etcd, "Range") - before == 3


@pytest.mark.parametrize("history", ["there", "compacted", "ends with a write of another catalog"])
async def test_what_was_written_since_is_found_whatever_became_of_the_history(
    etcd: EtcdCluster, catalog: EtcdCatalog, history: str
) -> None:
    since = await catalog.transact([], [])
    written = KEYS[::40]
    for key in written:
        await catalog.transact([], [Put(key, b"newer"), Put("r0", b"new")])
    now = await catalog.transact([], [Put(written[1], b"newest"), Delete(written.pop(2))])
    if history == "compacted":
        await etcd.control("compact", str(now))
    elif history != "there":
        await etcd.control("put", "/elsewhere", "x")
    wanted = [entry async for entry in read_pages(catalog, "r/") if entry.revision > since]
    assert [entry.key for entry in wanted] == written
    assert await catalog.range("r/", since=since) == wanted
    assert await catalog.range("r/", since=since, limit=70) == wanted[:70]
    assert await catalog.range("r/", since=since, after=written[69], limit=70) == wanted[70:140]


async def test_few_revisions_that_wrote_very_many_keys_are_not_replayed_for_each_page(
    etcd: EtcdCluster, catalog: EtcdCatalog
) -> None:
    since = await catalog.transact([], [])
    written = KEYS[::40][:60]
    for _ in range(EVENTS_MAX // len(written) + 1):
        await catalog.transact([], [Put(key, b"new") for key in written])
    before = calls_of(etcd, "Watch")
    pages = [await catalog.range("r/", since=since, after=after, limit=30) for after in ("", written[29], written[59])]
    assert [[entry.key for entry in page] for page in pages] == [written[:30], written[30:], []]
    assert calls_of(etcd, "Watch") - before == 1
