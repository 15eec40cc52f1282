"""Very many changes of one entry at once: each counts once, and none makes the store count as failed."""

from __future__ import annotations

import asyncio

import pytest

from meshnode.core.positions import UserPosition, parse_position
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.engine.positions.changes import TRIES_MAX, EntryChanges
from meshnode.ports.positions import PositionsUnavailable
from meshnode.positions.memory import MemoryPositionServer


class Store:
    """One whose requests and answers each take a turn of the loop."""

    def __init__(self) -> None:
        self.server, self.supervisor, self.requests = MemoryPositionServer(), Supervisor(), 0
        self.server.begin("e")

    def node(self) -> EntryChanges:
        return EntryChanges(self.server.client(self._way), self.supervisor)

    async def _way(self, request):
        self.requests += 1
        await asyncio.sleep(0)
        answer = request()
        await asyncio.sleep(0)
        return answer

    def writes(self) -> list[str]:
        return sorted(parse_position(self.server.get("e", "key")).writes)

    async def until(self, requests: int) -> None:
        while self.requests < requests:  # noqa: ASYNC110 - turns of the loop
            await asyncio.sleep(0)


def add(node: EntryChanges, write: str) -> asyncio.Task:
    def rule(known):
        return UserPosition("birth", writes=(*(known.writes if known else ()), write))

    return asyncio.ensure_future(node.change("e", "key", rule))


async def test_three_hundred_changes_at_three_nodes_take_a_few_requests() -> None:
    store = Store()
    nodes, writes = [store.node() for _ in range(3)], [f"w{number:03}" for number in range(300)]
    made = await asyncio.gather(*(add(nodes[number % 3], write) for number, write in enumerate(writes)))
    assert store.writes() == writes
    assert [entry.writes[-1] for entry in made] == writes, "each is told what its own rule made"
    assert store.requests < 30


@pytest.mark.parametrize(("gone", "requests", "left"), [(0, 1, "bc"), (1, 1, "ac"), (1, 3, "ac"), (1, 4, "abc")])
async def test_who_gives_up_takes_nobody_along(gone: int, requests: int, left: str) -> None:
    store = Store()
    node = store.node()
    tasks = [add(node, write) for write in "abc"]
    await store.until(requests)
    tasks.pop(gone).cancel()
    await asyncio.gather(*tasks)
    assert store.writes() == list(left)


async def test_all_who_wait_are_told_of_a_store_that_fails_and_the_next_one_begins_anew() -> None:
    store = Store()
    node = store.node()
    store.server.restart({})
    found = await asyncio.gather(*(add(node, write) for write in "abc"), return_exceptions=True)
    assert [type(one) for one in found] == [PositionsUnavailable] * 3
    store.server.begin("e")
    await add(node, "d")
    assert store.writes() == ["d"]


@pytest.mark.parametrize("requests", [1, 3])
async def test_nobody_is_left_waiting_by_a_node_that_ends(requests: int) -> None:
    store = Store()
    node = store.node()
    tasks = [add(node, write) for write in "abc"]
    await store.until(requests)
    await store.supervisor.close()
    await asyncio.wait(tasks)
    assert all(task.cancelled() or isinstance(task.exception(), PositionsUnavailable) for task in tasks[1:])


async def test_an_entry_that_another_node_always_changes_first_is_given_up_on() -> None:
    store = Store()

    def rule(_):
        store.server.swap("e", "key", store.server.get("e", "key"), b"other - %d" % store.requests)
        return UserPosition("mine")

    with pytest.raises(PositionsUnavailable, match="all the time"):
        await store.node().change("e", "key", rule)
    assert store.requests == 1 + TRIES_MAX
