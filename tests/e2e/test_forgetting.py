"""Repositories that come and go leave nothing behind, once the cluster is told to forget them."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path

from meshnode.catalog.open import open_catalog
from meshnode.client import Follow, MeshClient, load_private_key, read_cluster_file
from meshnode.config import CatalogSettings
from meshnode.core.forgetting import Forgetting, Milestone, encode_forgetting
from meshnode.core.keys import FORGETTING, RECORDS
from meshnode.ports import Catalog, Put
from meshnode.v1 import event_pb2
from tests.e2e.cluster import Cluster, git, list_refs, running_cluster
from tests.e2e.waiting import wait_until

DAY_MS = 86_400_000


@asynccontextmanager
async def catalog_of(cluster: Cluster) -> AsyncIterator[Catalog]:
    catalog = await open_catalog(CatalogSettings(url=f"sqlite://{cluster.data / 'catalog.db'}"))
    try:
        yield catalog
    finally:
        await catalog.close()


async def let_a_day_pass(cluster: Cluster) -> None:
    async with catalog_of(cluster) as catalog:
        yesterday = Milestone(int(time.time() * 1_000) - DAY_MS, await catalog.transact([], []))
        await catalog.transact([], [Put(FORGETTING, encode_forgetting(Forgetting(milestones=(yesterday,))))])


async def recorded(cluster: Cluster) -> set[str]:
    async with catalog_of(cluster) as catalog:
        return {entry.key.removeprefix(RECORDS) for entry in await catalog.range(RECORDS)}


async def first_event(cluster: Cluster, points: dict[str, int]) -> event_pb2.Change:
    nodes, key = read_cluster_file(cluster.data / "cluster.json"), load_private_key(cluster.data / "operator.pem")
    async with (
        asyncio.timeout(60),
        MeshClient(nodes, key=key, application="operator") as mesh,
        aclosing(aiter(mesh.watch(Follow(prefix="task/", points=points)))) as events,
    ):
        return await anext(events)


def test_a_deleted_fork_leaves_catalog_and_disks_and_a_follower_hears_of_its_end(tmp_path: Path, source: Path) -> None:
    with running_cluster(tmp_path / "mesh") as cluster:

        def tombstones() -> list[Path]:
            return list(cluster.data.glob("n*/deleted/*"))

        git("push", "--quiet", "--mirror", cluster.url(1, "team/app"), cwd=source)
        cluster.meshnode("repo", "fork", "team/app", "task/one")
        app, task = cluster.repository("team/app")["id"], cluster.repository("task/one")["id"]
        cluster.wait_consistent("task/one")
        cluster.meshnode("repo", "delete", "task/one", "--purge")
        wait_until(
            lambda: len(tombstones()) == 3 and not list(cluster.data.glob(f"n*/repositories/*/{task}")),
            what="all have deleted it",
        )
        refused = cluster.meshnode("cluster", "settings", "set", "repositories.forget_after_ms=60000", check=False)
        assert "must be 0 or at least 86400000" in refused.stderr

        asyncio.run(let_a_day_pass(cluster))
        cluster.meshnode("cluster", "settings", "set", f"repositories.forget_after_ms={DAY_MS}")
        wait_until(lambda: asyncio.run(recorded(cluster)) == {app}, what="its record has gone")
        assert not tombstones()
        end = asyncio.run(first_event(cluster, {task: 1}))
        assert (end.repository_id, end.kind, end.generation, end.name) == (task, end.KIND_DELETED, 2, "")
        assert list_refs(cluster.url(2, "team/app")) == list_refs(source)
