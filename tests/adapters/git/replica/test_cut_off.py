"""A stop that outlasts its drain cuts off votes and applies. Unlike a crash, it runs their handlers and empties the redo log."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import count

import pytest

from meshnode.base.ids import HEAD, symbolic
from meshnode.base.waits import note_left_alone
from meshnode.core.round import ReplicaKey, Round, WriteKind
from meshnode.git.disk import durable
from meshnode.git.disk.durable import Change
from tests.adapters.git.replica.test_small_steps import Node, node
from tests.contract.replica_fixtures import FORK, KEY, MAIN, Writes
from tests.crash.verify import stock_refs

__all__ = ["node"]


async def cut_off(node: Node, step: Callable[[], Awaitable[object]], changes: int) -> bool:
    """Stop a node and start it again when a step that is left alone has made so many changes; whether it was still at work then."""

    async def take() -> None:
        note_left_alone()
        await step()

    def stop(_: Change) -> int:
        if len(node.changes) == changes:
            task.get_loop().call_soon_threadsafe(task.cancel)
        return 0

    node.changes.clear()
    task, node.refuse = asyncio.create_task(take()), stop
    await asyncio.wait({task})
    node.refuse = lambda _: 0
    await node.replicas.checkpoint()
    node.start()
    if not task.cancelled():
        task.result()
    return task.cancelled()


@pytest.mark.parametrize("is_by_log", [True, False])
async def test_an_apply_that_a_stopping_node_cuts_off_at_any_change_is_ended_after_its_start(
    node: Node, is_by_log: bool
) -> None:
    await node.push()
    for changes in count():
        node.replicas.redo.is_allowed = lambda: is_by_log
        round_ = node.writes.publish(await node.vote())
        is_cut_off = await cut_off(node, partial(node.store.apply, round_), changes)
        node.tip = round_.edits[-1].new
        await node.store.apply(round_)
        await node.check(2 + changes)
        if not is_cut_off:
            break
    assert changes > 3


@pytest.mark.parametrize("is_by_log", [True, False])
async def test_a_vote_that_a_stopping_node_cuts_off_at_any_change_is_whole_after_its_start(
    node: Node, is_by_log: bool
) -> None:
    await node.push()
    for changes in count():
        node.replicas.redo.is_allowed = lambda: is_by_log
        is_cut_off = await cut_off(node, node.vote, changes)
        (round_,) = (await node.store.load(KEY)).prepared  # a thread that has begun a step ends it
        await node.apply(round_)
        await node.check(2 + changes)
        if not is_cut_off:
            break
    assert changes > 1


@pytest.fixture
def new_node(tmp_path):
    """Makes nodes with one repository, whose last push is in the log alone."""

    async def make(number: int) -> Node:
        made = Node(tmp_path / str(number))
        durable.observe(made.see)
        for _ in range(3):
            await made.push()
        return made

    yield make
    durable.observe(None)


async def check_fork(node: Node) -> None:
    state = await node.store.load(FORK)
    assert (state.generation, state.prepared, state.fork_parent) == (1, (), KEY.repository)
    assert stock_refs(node.replicas.layout.repository(FORK)) == {HEAD: symbolic(MAIN), MAIN: node.tip}
    assert await node.stores.reader.fsck(FORK) == []


async def end_after_start(node: Node, round_: Round, key: ReplicaKey) -> None:
    """What a start does with a replica whose round the record names."""
    await node.store.purge(key)
    state = await node.store.load(key)
    if state is not None and state.prepared:
        await node.store.apply(round_)
    await node.store.purge(key)


@pytest.mark.parametrize("step", ["prepare", "apply"])
async def test_a_fork_that_is_cut_off_at_any_change_is_whole_after_the_start(new_node, step: str) -> None:
    for changes in count():
        node = await new_node(changes)
        round_ = Writes(FORK).inherit(node.writes)
        if step == "apply":
            await node.store.prepare(round_)
        is_cut_off = await cut_off(node, partial(getattr(node.store, step), round_), changes)
        if step == "prepare":
            await node.store.purge(FORK)
            await node.store.prepare(round_)  # no vote was given, or this is the same again
        await end_after_start(node, round_, FORK)
        await check_fork(node)
        await node.check(3)
        if not is_cut_off:
            break
    assert changes > 3


@pytest.mark.parametrize("has_fork", [False, True])
async def test_a_delete_that_is_cut_off_at_any_change_is_ended_after_the_start(new_node, has_fork: bool) -> None:
    for changes in count():
        node = await new_node(changes)
        if has_fork:
            await node.store.prepare(fork := Writes(FORK).inherit(node.writes))
            await node.store.apply(fork)
        await node.store.prepare(round_ := node.writes.draft(WriteKind.DELETE))
        is_cut_off = await cut_off(node, partial(node.store.apply, round_), changes)
        await end_after_start(node, round_, KEY)
        if has_fork:
            assert (await node.store.load(KEY)).is_deleted
            assert MAIN not in stock_refs(node.path)
            await check_fork(node)
        else:
            assert not node.path.exists()
        if not is_cut_off:
            break
    assert changes > 3
