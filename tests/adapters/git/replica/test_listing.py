"""Listings of very many replicas: whole, and no hindrance to a node that is to write or to stop."""

from __future__ import annotations

import asyncio
import pickle
import threading
import time
from pathlib import Path

import pytest

from meshnode.base.ids import PartitionId, RepositoryId
from meshnode.core.round import ReplicaKey
from meshnode.git.process.command import GitCommands
from meshnode.git.replica.replica_files import KEYS_PER_STEP, STEP_PAUSE_S
from meshnode.git.replica.store import open_stores


class Homes:
    """All homes; counts how often a listing came to one."""

    def __init__(self) -> None:
        self.asked = 0
        self.is_reached, self.may_go_on = threading.Event(), threading.Event()

    def __contains__(self, _: object) -> bool:
        self.asked += 1
        self.is_reached.set()
        return self.may_go_on.wait(60)


def filled(data: Path, count: int):
    stores = open_stores(data, GitCommands())
    keys = [ReplicaKey(PartitionId(number // KEYS_PER_STEP), RepositoryId(f"{number:032x}")) for number in range(count)]
    for key in keys:
        stores.replicas.layout.mesh(key).mkdir(parents=True)
        (stores.replicas.layout.mesh(key) / "state.json").touch()
    return stores.store, keys


@pytest.mark.parametrize("count", [0, KEYS_PER_STEP, 2 * KEYS_PER_STEP + 1])
async def test_listings_at_once_each_have_everything(tmp_path: Path, count: int) -> None:
    store, keys = filled(tmp_path, count)
    first, second = await asyncio.gather(store.list_replicas(), store.list_replicas())
    assert first == second == keys


async def test_the_list_of_a_pass_over_everything_is_made_slowly_and_takes_little_memory(tmp_path: Path) -> None:
    store, keys = filled(tmp_path, 2 * KEYS_PER_STEP + 1)
    began = time.monotonic()
    listed = await store.list_replicas(is_exact=False)
    assert time.monotonic() - began >= 2 * STEP_PAUSE_S * 0.9
    assert (len(listed), list(listed), list(listed)) == (len(keys), keys, keys)
    assert keys[-1] in listed
    assert keys[-1]._replace(home=0) not in listed
    assert len(pickle.dumps(listed)) < 20 * len(keys)


async def test_listings_on_a_slow_disk_leave_threads_to_others_and_end_with_the_step_they_are_at(
    tmp_path: Path,
) -> None:
    store, _ = filled(tmp_path, 3 * KEYS_PER_STEP)
    homes = Homes()
    listings = [asyncio.create_task(store.list_replicas(homes)) for _ in range(40)]
    async with asyncio.timeout(30):
        assert await asyncio.to_thread(homes.is_reached.wait, 30)
    for listing in listings:
        listing.cancel()
    await asyncio.sleep(0)
    homes.may_go_on.set()
    await asyncio.wait(listings)
    assert homes.asked == 1


async def test_a_listing_that_need_not_be_exact_looks_into_no_replica(tmp_path: Path) -> None:
    store, keys = filled(tmp_path, 3)
    (tmp_path / f"repositories/0/{keys[1].repository}/mesh/state.json").unlink()
    (tmp_path / "repositories/0/lost+found").mkdir()
    assert await store.list_replicas() == [keys[0], keys[2]]
    assert list(await store.list_replicas(is_exact=False)) == keys
