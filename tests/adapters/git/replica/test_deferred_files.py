"""A replica whose branches move all the time: its files follow late, and nobody who looks can tell."""

from __future__ import annotations

import asyncio
import errno
import shutil
import threading
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest

from meshnode.base.errors import Corrupt, Hindered, MeshError, Overloaded, ReplicaBehind
from meshnode.base.ids import Generation, RoundId
from meshnode.base.waits import note_left_alone
from meshnode.config import OperationSettings, PushSettings
from meshnode.engine.write.recipe_context import Base, RecipeContext
from meshnode.git.build.workshop import GitWorkshops
from meshnode.git.disk import deferred_files, redo_entries
from meshnode.git.disk.durable import Change
from meshnode.git.disk.pulse import Pulse
from meshnode.git.disk.redo_entries import FileState
from meshnode.git.process.object_pool import ObjectPool
from meshnode.git.read.revisions import GitRevisions
from meshnode.git.replica import replica_files
from meshnode.git.replica.description import describe_disk
from meshnode.git.replica.joined_packs import PACKS, PACKS_MIN, join_packs
from meshnode.git.replica.object_ids import object_id
from meshnode.git.replica.objects import GitPackStore
from meshnode.git.replica.pack_parser import format_entry
from meshnode.git.replica.pack_writer import write_pack
from meshnode.git.replica.packs import REF_DELTA, open_pack_of
from meshnode.git.replica.small_steps import CROWD
from tests.adapters.git.replica.test_small_steps import Node, failing, node
from tests.chaos.packs import make_commit, make_file, make_pack, make_tree
from tests.contract.replica_fixtures import FORK, KEY, MAIN, SIDE, created
from tests.crash.verify import git, stock_refs

__all__ = ["node"]

WRITTEN, ALL = 2, 6


@pytest.fixture
async def busy(node: Node) -> Node:
    """With two rounds in its files, and four more in the log alone."""
    for number in range(ALL):
        await node.push()
        if number == WRITTEN - 1:
            await node.stores.reader.references(KEY)
            node.on_disk = node.tip
    assert stock_refs(node.path)[MAIN] == node.on_disk
    node.changes.clear()
    return node


def packs_of(node: Node) -> int:
    return len(list(node.path.glob("objects/pack/*.pack")))


async def test_a_push_changes_the_log_alone(busy: Node) -> None:
    await busy.push()
    assert (await busy.stores.reader.references(KEY)).refs[MAIN] == busy.tip
    assert [(one.kind, one.path) for one in busy.changes] == [
        (kind, *busy.log()) for kind in ("write", "sync", "write")
    ]
    await busy.check(ALL + 1)


@pytest.mark.parametrize("is_killed", [False, True])
async def test_no_file_is_written_before_its_entry_is_durable(busy: Node, is_killed: bool) -> None:
    (log,) = busy.log()
    if is_killed:
        busy.start()
    await busy.stores.reader.snapshot(KEY)
    first = next(one for one in busy.changes if one.kind == "sync" or one.path.is_relative_to(busy.path))
    assert (first.kind, first.path) == ("sync", log)


@pytest.mark.parametrize("is_killed", [False, True])
async def test_an_apply_whose_entry_the_disk_did_not_take_is_made_durable_in_the_files(
    busy: Node, is_killed: bool
) -> None:
    (log,) = busy.log()
    busy.refuse = failing(errno.EIO, {"sync"}, log.name)
    with pytest.raises(Hindered):
        await busy.vote()
    assert not busy.replicas.redo.is_open(), "a later entry would go on from one that may be lost"
    await busy.push()
    assert log not in busy.log()
    assert busy.path / MAIN in busy.syncs()
    assert busy.replicas.redo.is_open()
    if is_killed:
        busy.start()
    await busy.check(ALL + 1)


async def test_where_steps_crowd_the_disk_a_first_round_is_deferred_too_unless_somebody_has_just_read(
    node: Node,
) -> None:
    async def push_in_a_crowd() -> bool:
        round_ = await node.vote()
        note_left_alone()  # then its step goes to the disk in this very turn
        others = [node.store._small._batches.begin(one for one in ()) for _ in range(CROWD - 1)]
        await node.apply(round_)
        await asyncio.gather(*others)
        return stock_refs(node.path)[MAIN] != node.tip

    await node.push()
    await node.stores.reader.references(KEY)
    node.replicas.redo.deferred.after_rounds = 100
    assert await push_in_a_crowd()
    await node.check(2)
    assert not await push_in_a_crowd()
    for _ in range(2):
        node.replicas.redo.turn()
    assert await push_in_a_crowd()
    await node.check(4)


async def test_a_turn_is_due_long_before_a_round_would_have_to_write_the_files(node: Node) -> None:
    for _ in range(3):
        for _ in range(deferred_files.ROUNDS_A_TURN):
            assert not node.replicas.redo.is_turn_due()
            await node.push()
            await node.stores.reader.references(KEY)
        assert node.replicas.redo.is_turn_due()
        node.replicas.redo.turn()
    assert packs_of(node) <= WRITTEN + 2


async def drain(chunks: AsyncIterator[bytes]) -> bytes:
    return b"".join([chunk async for chunk in chunks])


async def take_a_pack_in(node: Node) -> bool:
    await (await node.stores.packs.open_ingest(KEY, RoundId("1" * 32), "sha1")).close()
    return True


async def in_workshop(node: Node, work):
    pool = ObjectPool(node.replicas.commands, node.replicas.layout)
    workshops = GitWorkshops(node.replicas, pool, OperationSettings(), merging=None, patching=None)
    try:
        async with workshops.open(KEY, "sha1") as workshop:
            return await work(workshop)
    finally:
        await workshops.close()
        await pool.close()


async def resolve_tip(workshop):
    snapshot = workshop.replicas.snapshots.get(KEY)
    return await RecipeContext(workshop, GitRevisions(workshop.objects)).resolve(Base(KEY, snapshot, MAIN, None), MAIN)


LOOKS = {
    "workshop's read": lambda node: in_workshop(node, lambda one: one.read_commit(node.tip)),
    "workshop's git": lambda node: in_workshop(node, lambda one: one.git(["cat-file", "-e", node.tip], what="look")),
    "workshop's workers": lambda node: in_workshop(node, lambda one: one.source()),
    "workshop's revision": lambda node: in_workshop(node, resolve_tip),
    "snapshot": lambda node: node.stores.reader.snapshot(KEY),
    "history": lambda node: node.stores.reader.history(KEY, Generation(ALL - 1)),
    "digest": lambda node: node.stores.reader.digest_on_disk(KEY),
    "objects": lambda node: node.stores.reader.object_digest(KEY),
    "size": lambda node: node.stores.reader.size_bytes(KEY),
    "inspection": lambda node: node.stores.reader.inspect(KEY, is_deep=True),
    "ancestry": lambda node: node.stores.packs.is_ancestor(KEY, node.tip, node.tip),
    "pack": lambda node: drain(node.stores.packs.pack_objects(KEY, [node.tip], [])),
    "pushed": lambda node: node.stores.packs.pushed_packs(KEY, [[node.tip]]),
    "ingest": take_a_pack_in,
}


@pytest.mark.parametrize("look", LOOKS)
async def test_whoever_looks_finds_the_files_written_and_the_next_ones_too(busy: Node, look: str) -> None:
    assert await LOOKS[look](busy)
    assert stock_refs(busy.path)[MAIN] == busy.tip
    await busy.push()
    assert stock_refs(busy.path)[MAIN] == busy.tip


@pytest.mark.parametrize(("look", "packs"), [("snapshot", 1), ("inspection", 1), ("history", 4), ("pushed", 4)])
async def test_their_packs_become_one_unless_a_peer_may_want_to_replay_them(busy: Node, look: str, packs: int) -> None:
    await LOOKS[look](busy)
    assert packs_of(busy) == WRITTEN + packs
    busy.start()
    await busy.check(ALL)
    assert packs_of(busy) == WRITTEN + packs


@pytest.mark.parametrize("look", ["snapshot", "history", "turns"])
async def test_upkeep_is_told_of_as_many_new_packs_as_there_are_files(node: Node, look: str) -> None:
    counted = 0
    for number in range(3 * ALL + 1):
        await node.push()
        await node.stores.reader.references(KEY)
        counted += node.stores.upkeep.count_new_packs(KEY)
        assert counted == packs_of(node)
        if number % ALL == ALL - 1 and look == "turns":
            node.replicas.redo.turn()
        elif number % ALL == ALL - 1:
            await LOOKS[look](node)
    assert (counted == 3 * ALL + 1) == (look == "history")
    assert counted > WRITTEN


async def test_a_look_for_lost_files_leaves_them_deferred(busy: Node) -> None:
    assert not await busy.stores.reader.absent_files(KEY)
    assert busy.changes == []
    next(busy.path.glob("objects/pack/*.idx")).unlink()
    assert len(await busy.stores.reader.absent_files(KEY)) == 1


@pytest.mark.parametrize("is_deferred", [False, True])
@pytest.mark.parametrize("is_killed", [False, True])
async def test_a_round_whose_vote_a_scrub_has_looked_at_is_applied_by_the_log(
    busy: Node, is_deferred: bool, is_killed: bool
) -> None:
    round_ = await busy.vote()
    await busy.stores.reader.inspect(KEY, is_deep=False)
    busy.replicas.redo.deferred.after_rounds = 0 if is_deferred else 100
    busy.syncs()
    await busy.apply(round_)
    assert busy.syncs() == ([] if is_deferred else busy.log())
    if is_killed:
        busy.start()
    await busy.check(ALL + 1)


async def test_a_small_push_stands_on_objects_that_are_neither_files_nor_in_memory(busy: Node) -> None:
    pool = ObjectPool(busy.replicas.commands, busy.replicas.layout)
    file = make_file(b"new")
    tree = make_tree({"b": file})
    commit = make_commit(busy.tip, "on the last one", tree)
    try:
        packs = GitPackStore(busy.replicas, PushSettings(), pool)
        assert await packs.read_small(KEY, RoundId("1" * 32), make_pack([file, tree, commit]), [commit.oid])
    finally:
        await pool.close()


async def test_a_small_push_that_has_git_read_old_objects_leaves_the_files_deferred(node: Node) -> None:
    await node.push(SIDE)
    old = node.tip
    for _ in range(ALL):
        await node.stores.reader.references(KEY)
        await node.push()
    pool = ObjectPool(node.replicas.commands, node.replicas.layout)
    file = make_file(b"new")
    tree = make_tree({"b": file})
    commit = make_commit(old, "on the first one", tree)
    try:
        packs = GitPackStore(node.replicas, PushSettings(), pool)
        assert await packs.read_small(KEY, RoundId("1" * 32), make_pack([file, tree, commit]), [commit.oid])
    finally:
        await pool.close()
    assert stock_refs(node.path)[MAIN] != node.tip


async def test_a_workshop_that_reads_old_objects_leaves_the_files_deferred(busy: Node) -> None:
    assert await in_workshop(busy, lambda one: one.read_commit(busy.on_disk))
    assert stock_refs(busy.path)[MAIN] == busy.on_disk


async def test_a_new_branch_is_written_at_once_and_behind_what_came_before(busy: Node) -> None:
    await busy.push(SIDE)
    assert stock_refs(busy.path)[SIDE] == busy.tip
    assert [one.generation for one in busy.replicas.history(KEY).after(Generation(0), 99)] == [*range(1, ALL + 2)]
    await busy.check(ALL + 1, SIDE)


async def test_two_turns_make_one_pack_of_them_and_leave_an_open_vote_in_the_log(busy: Node) -> None:
    busy.replicas.redo.turn()
    round_ = await busy.vote()
    busy.replicas.redo.turn()
    assert (packs_of(busy), stock_refs(busy.path)[MAIN]) == (WRITTEN + 1, busy.tip)
    assert list((busy.path / "mesh/journal").iterdir()) == []
    assert git(busy.path, "fsck", "--full", "--strict").returncode == 0
    await busy.apply(round_)
    await busy.check(ALL + 1)


async def test_rounds_go_on_while_a_turn_writes_the_files_of_those_before(busy: Node) -> None:
    is_writing, may_end = threading.Event(), threading.Event()

    def hold(change: Change) -> int:
        if change.path.name == "redo.tmp":
            is_writing.set()
            assert may_end.wait(60)
        return 0

    busy.replicas.redo.turn()
    busy.refuse = hold
    turning = asyncio.ensure_future(asyncio.to_thread(busy.replicas.redo.turn))
    assert await asyncio.to_thread(is_writing.wait, 60)
    await busy.push()
    await busy.push()
    may_end.set()
    await turning
    await busy.check(ALL + 2)
    assert [one.generation for one in busy.replicas.history(KEY).after(Generation(0), 99)] == [*range(1, ALL + 3)]


@pytest.mark.parametrize("is_killed", [False, True])
async def test_a_combination_leaves_files_deferred_and_a_vote_in_the_log(busy: Node, is_killed: bool) -> None:
    round_ = await busy.vote()
    report = await busy.stores.upkeep.combine(KEY, await busy.stores.upkeep.packs(KEY))
    assert (report.removed, packs_of(busy), stock_refs(busy.path)[MAIN]) == (WRITTEN, 1, busy.on_disk)
    assert list((busy.path / "mesh/journal").iterdir()) == []
    busy.syncs()
    await busy.apply(round_)
    assert busy.syncs() == []
    if is_killed:
        busy.start()
    await busy.check(ALL + 1)
    assert packs_of(busy) == 1 + (ALL + 1 - WRITTEN if is_killed else 1), "none that was combined is back"


async def test_a_combination_that_the_log_has_no_room_to_tell_of_loses_nothing(busy: Node) -> None:
    busy.refuse = failing(errno.ENOSPC, {"write"}, "redo/")
    assert (await busy.stores.upkeep.combine(KEY, await busy.stores.upkeep.packs(KEY))).removed == WRITTEN
    busy.refuse = lambda _: 0
    busy.start()
    await busy.check(ALL)


async def test_a_start_keeps_a_new_pack_that_has_the_name_of_one_that_went(busy: Node) -> None:
    await busy.stores.reader.snapshot(KEY)
    files = {path: path.read_bytes() for path in busy.path.glob("objects/pack/*")}
    names = [str(path.relative_to(busy.path)) for path in files]
    with busy.replicas.redo.exchanging(KEY, [], names):
        for path in files:
            path.unlink()
    with busy.replicas.redo.exchanging(KEY, names, []):
        for path, data in files.items():
            path.write_bytes(data)
    busy.start()
    await busy.check(ALL)


@pytest.mark.parametrize(("between", "copies"), [("nothing", 1), ("a turn", 2)])
async def test_the_log_has_a_pack_once_in_each_of_its_files(busy: Node, between: str, copies: int) -> None:
    round_ = await busy.vote()
    pack = busy.replicas.redo.read(KEY, f"mesh/journal/{round_.round_id}.pack")
    if between == "a turn":
        busy.replicas.redo.turn()
    await busy.apply(round_)
    assert [log.read_bytes().count(pack) for log in busy.log()] == [1] * copies
    busy.start()
    await busy.check(ALL + 1)


def test_an_entry_that_names_bytes_of_another_replica_is_damage() -> None:
    first = redo_entries.format_entry(FORK, [FileState("a", b"bytes")], "log")
    second = redo_entries.format_entry(KEY, [FileState("b", b"bytes", 0, "a")], "log", {"a"})
    with pytest.raises(Corrupt):
        list(redo_entries.parse_entries(first + second, "log"))


async def test_a_checkpoint_leaves_no_entry(busy: Node) -> None:
    await busy.replicas.checkpoint()
    assert (busy.log(), stock_refs(busy.path)[MAIN]) == ([], busy.tip)


async def test_a_start_and_a_description_have_all_that_was_applied(busy: Node) -> None:
    shutil.copytree(busy.data, copy := busy.data / "copy", ignore=shutil.ignore_patterns("lock"))
    assert [one.generation for one in describe_disk(copy)[0]] == [ALL]
    busy.start()
    await busy.check(ALL)


async def test_no_more_are_deferred_than_a_reader_can_wait_for(busy: Node, monkeypatch) -> None:
    monkeypatch.setattr(deferred_files, "FILES_MAX", 2 * (ALL - WRITTEN))
    await busy.push()
    assert stock_refs(busy.path)[MAIN] == busy.tip


@pytest.mark.parametrize("place", ["redo/", "mesh/redo.tmp", "mesh/history"])
@pytest.mark.parametrize("is_killed", [False, True])
async def test_a_disk_that_is_full_at_a_turn_loses_nothing(busy: Node, place: str, *, is_killed: bool) -> None:
    busy.replicas.redo.turn()
    busy.refuse = failing(errno.ENOSPC, {"write"}, place)
    if place == "redo/":
        busy.replicas.redo.turn()
        assert packs_of(busy) == ALL
    else:
        with pytest.raises(OSError, match="No space"):
            busy.replicas.redo.turn()
        with pytest.raises(ReplicaBehind, match="cannot write what it has applied"):
            await busy.stores.reader.snapshot(KEY)
    busy.refuse = lambda _: 0
    if is_killed:
        busy.start()
    await busy.push()
    await busy.check(ALL + 1)


async def test_a_replica_that_cannot_write_its_files_applies_no_more(busy: Node) -> None:
    busy.refuse = failing(errno.ENOSPC, {"write"}, "repositories/")
    await busy.replicas.checkpoint()
    round_ = await busy.vote()
    with pytest.raises(Overloaded):
        await busy.apply(round_)
    busy.refuse = lambda _: 0
    await busy.store.apply(round_)
    await busy.check(ALL + 1)


async def test_an_empty_directory_in_a_branch_s_place_is_removed(busy: Node) -> None:
    git(busy.path, "pack-refs", "--all")
    (busy.path / MAIN / "left").mkdir(parents=True)
    await busy.check(ALL)


@pytest.mark.parametrize("by", ["a reader", "a checkpoint"])
async def test_a_replica_too_damaged_to_take_them_is_not_believed_to_have_them(busy: Node, by: str, caplog) -> None:
    shutil.rmtree(busy.path / "objects" / "pack")
    (busy.path / "objects" / "pack").touch()
    await (busy.replicas.load(KEY) if by == "a reader" else busy.replicas.checkpoint())
    assert (await busy.store.load(KEY)).generation == WRITTEN
    assert "replica_not_redone" in caplog.messages


@pytest.mark.parametrize("is_killed", [False, True])
async def test_an_io_error_that_passes_costs_no_round(busy: Node, is_killed: bool) -> None:
    busy.refuse = failing(errno.EIO, {"create", "rename"}, "repositories/")
    await busy.replicas.checkpoint()
    if is_killed:
        busy.start()
    with pytest.raises(Corrupt, match="Input/output error"):
        await busy.stores.reader.snapshot(KEY)
    with pytest.raises(Corrupt, match="Input/output error"):
        await busy.store.set_aside(KEY, "unreadable")
    busy.refuse = lambda _: 0
    await busy.replicas.checkpoint()
    await busy.check(ALL)


@pytest.mark.parametrize("is_mend", [False, True])
async def test_a_replica_whose_io_error_stays_is_doubted_and_takes_its_entries_aside(
    busy: Node, monkeypatch, is_mend: bool
) -> None:
    if is_mend:
        busy.refuse = failing(errno.EIO, {"sync"}, "repositories/")
        await busy.replicas.checkpoint()
    busy.refuse = failing(errno.EIO, {"create"}, "mesh/redo.tmp")
    for name in ("TURN_S_MAX", "LOOK_S"):
        monkeypatch.setattr(replica_files, name, 0.001)
    doubted = asyncio.Queue()
    turns = asyncio.create_task(busy.replicas.checkpoint_forever(lambda key, _: doubted.put_nowait(key)))
    assert await doubted.get() == KEY
    turns.cancel()
    await asyncio.wait([turns])
    with pytest.raises(Corrupt, match="Input/output error"):
        await busy.stores.reader.inspect(KEY, is_deep=False)
    await busy.store.set_aside(KEY, "unreadable")
    assert await busy.store.load(KEY) is None
    await busy.replicas.checkpoint()
    assert (busy.log(), busy.replicas.redo.is_open()) == ([], True)
    assert await busy.store.list_aside(KEY) == []
    busy.refuse = lambda _: 0
    busy.start()
    (copy,) = await busy.store.list_aside(KEY)
    await busy.store.put_back(KEY, copy)
    await busy.check(ALL)
    assert list(busy.replicas.layout.damaged.iterdir()) == []


@pytest.mark.parametrize("is_older_there", [False, True])
async def test_nothing_is_lost_or_written_elsewhere_while_the_volume_is_away(busy: Node, is_older_there: bool) -> None:
    away = busy.data.rename(busy.data.with_name(f"{busy.data.name}-away"))
    (busy.data / ("redo" * is_older_there)).mkdir(parents=True)
    there = set(busy.data.rglob("*"))
    with pytest.raises(ReplicaBehind):
        await busy.stores.reader.snapshot(KEY)
    await busy.replicas.checkpoint()
    for is_logged in (True, False):
        busy.replicas.redo.is_allowed = partial(bool, is_logged)
        with pytest.raises(MeshError, match="not the one that the node has started with"):
            await created(busy.stores, FORK)
    assert "not the one" in await Pulse(busy.replicas.layout).beat()
    assert set(busy.data.rglob("*")) == there
    shutil.rmtree(busy.data)
    away.rename(busy.data)
    await busy.check(ALL)


async def test_a_copy_that_is_too_damaged_for_its_entries_is_still_an_older_one(busy: Node) -> None:
    busy.refuse = failing(errno.EIO, {"create"}, "mesh/redo.tmp")
    packs = Path(await busy.store.set_aside(KEY, "unreadable")) / "objects" / "pack"
    busy.refuse = lambda _: 0
    shutil.rmtree(packs)
    packs.touch()
    assert [copy.account.generation for copy in await busy.store.list_aside(KEY)] == [WRITTEN]


@pytest.mark.parametrize("is_create_logged", [False, True])
async def test_a_death_between_the_move_and_the_log_s_word_of_it_loses_nothing(
    busy: Node, is_create_logged: bool
) -> None:
    if not is_create_logged:
        await busy.replicas.checkpoint()
    await busy.push()
    kept = {path: path.read_bytes() for path in busy.log()}
    busy.refuse = failing(errno.EIO, {"create"}, "mesh/redo.tmp")
    await busy.store.set_aside(KEY, "unreadable")
    busy.refuse = lambda _: 0
    assert busy.log() == [*kept]
    for path, data in kept.items():
        path.write_bytes(data)
    busy.start()
    assert (busy.path.exists(), busy.log()) == (is_create_logged, [])
    (copy,) = await busy.store.list_aside(KEY)
    assert copy.account.generation == ALL + 1
    if not is_create_logged:
        await busy.store.put_back(KEY, copy)
    await busy.check(ALL + 1)


async def test_entries_that_were_set_aside_are_not_written_into_a_later_copy(busy: Node) -> None:
    shutil.copytree(busy.path, busy.data / "older")
    busy.refuse = failing(errno.EIO, {"create"}, "mesh/redo.tmp")
    shutil.rmtree(await busy.store.set_aside(KEY, "unreadable"))
    busy.refuse = lambda _: 0
    (busy.data / "older").rename(busy.path)
    await busy.store.set_aside(KEY, "older")
    assert [copy.account.generation for copy in await busy.store.list_aside(KEY)] == [WRITTEN]


def files_of(*packs: dict) -> dict[str, FileState]:
    files = {}
    for objects in packs:
        whole = write_pack(objects, "sha256")
        for suffix, data in ((".pack", whole.data), (".idx", whole.index)):
            files[name] = FileState(name := f"{PACKS}{whole.fix.pack_id}{suffix}", data)
    return files


def blobs(*contents: bytes) -> dict:
    return {object_id("sha256", "blob", content): format_entry("blob", content) for content in contents}


def test_a_joined_pack_has_each_object_once() -> None:
    files = files_of(blobs(b"a", b"b"), blobs(b"b", b"c"), blobs(b"d"))
    pack, index, *gone = join_packs(files)
    assert {(one.name, one.data) for one in gone} == {(name, None) for name in files}
    with open_pack_of(pack.data, index.data, 32) as joined:
        entries = {name.hex(): entry for name, (_, entry) in joined.whole_entries().items()}
        assert (joined.count, entries) == (4, blobs(b"a", b"b", b"c", b"d"))


def test_a_pack_that_has_all_of_the_others_objects_does_not_go() -> None:
    files = files_of(blobs(b"a", b"b"), blobs(b"a"), blobs(b"b"))
    assert [one.data is None for one in join_packs(files)] == [False] * 2 + [True] * 4


def test_few_packs_deltas_and_damage_are_left_as_they_are() -> None:
    whole = [blobs(bytes([number])) for number in range(PACKS_MIN)]
    assert not join_packs(files_of(*whole[1:]))
    assert not join_packs(files_of(*whole, {"1" * 64: bytes([REF_DELTA << 4]) + bytes(40)}))
    files = files_of(*whole)
    name, data = next((name, one.data) for name, one in files.items())
    assert not join_packs(files | {name: FileState(name, data[:14] + b"?" + data[15:])})
