"""Small rounds by the redo log, on disks that are full, fail, or are changed by others. Power cuts are in `tests/crash`."""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from meshnode.base.errors import Corrupt, Hindered, MeshError, Overloaded
from meshnode.base.ids import HEAD, RepositoryId, symbolic
from meshnode.config import ReplicationSettings
from meshnode.core.round import ReplicaKey, Round, WriteKind
from meshnode.git.disk import durable, redo_log, redo_syncs
from meshnode.git.disk.durable import Change
from meshnode.git.disk.redo_segments import SPARE
from meshnode.git.process.command import GitCommands
from meshnode.git.replica.description import describe_disk
from meshnode.git.replica.pack_writer import write_pack
from meshnode.git.replica.small_steps import PACKED_REFS_MAX
from meshnode.git.replica.store import open_stores
from tests.chaos.packs import make_commit, make_file, make_pack, make_tree
from tests.contract.replica_fixtures import KEY, MAIN, Writes
from tests.crash.verify import git, stock_refs


class Node:
    """A data directory whose log is in use, and what was done to it."""

    def __init__(self, data: Path) -> None:
        self.data, self.writes, self.tip = data, Writes(), None
        self.replication = ReplicationSettings()
        self.changes: list[Change] = []
        self.refuse = lambda _change: 0
        self.start()

    def start(self) -> None:
        """As after `kill -9`."""
        self.stores = open_stores(self.data, GitCommands(), None, self.replication)
        self.store, self.replicas = self.stores.store, self.stores.replicas
        self.replicas.redo.is_allowed = lambda: True
        self.path = self.replicas.layout.repository(KEY)

    @contextmanager
    def see(self, change: Change) -> Iterator[None]:
        if number := self.refuse(change):
            raise OSError(number, os.strerror(number))
        self.changes.append(change)
        yield

    def syncs(self) -> list[Path]:
        """What was synced since this was last asked."""
        found = [change.path for change in self.changes if change.kind in {"sync", "sync_all"}]
        self.changes.clear()
        return found

    def log(self) -> list[Path]:
        return sorted((self.data / "redo").iterdir())

    async def vote(self, *others: str, changes: dict | None = None) -> Round:
        """Prepare a push of one commit, to `others` as well and behind other `changes`; the first one creates."""
        file = make_file(str(self.tip).encode())
        tree = make_tree({"a": file})
        commit = make_commit(None, "text", tree)
        changes = {**(changes or {}), MAIN: commit.oid} if self.tip else {HEAD: symbolic(MAIN), MAIN: commit.oid}
        changes |= dict.fromkeys(others, commit.oid)
        round_ = self.writes.draft(WriteKind.UPDATE if self.tip else WriteKind.CREATE, changes, has_pack=True)
        small = await self.stores.packs.read_first(make_pack([file, tree, commit]), "sha1", [commit.oid])
        await self.stores.packs.take_whole(KEY, round_.round_id, "sha1", self.stores.packs.join([small], "sha1"))
        await self.store.prepare(round_)
        return round_

    async def apply(self, round_: Round) -> None:
        self.tip = round_.edits[-1].new
        await self.store.apply(self.writes.publish(round_))

    async def push(self, *others: str) -> None:
        await self.apply(await self.vote(*others))

    async def check(self, generation: int, *others: str) -> None:
        """Memory, files and stock git say the same, and nothing is left."""
        state = await self.store.load(KEY)
        assert (state.generation, state.prepared) == (generation, ())
        assert (await self.stores.reader.inspect(KEY, is_deep=False)).state == state
        assert stock_refs(self.path) == {HEAD: symbolic(MAIN), **dict.fromkeys([MAIN, *others], self.tip)}
        assert await self.stores.reader.fsck(KEY) == []
        assert [*(self.path / "mesh/journal").iterdir(), *self.path.rglob("*.lock"), *self.path.rglob("*.tmp")] == []


@pytest.fixture
async def node(tmp_path: Path):
    made = Node(tmp_path)
    durable.observe(made.see)
    yield made
    durable.observe(None)


def failing(number: int, kinds: set[str], place: str):
    return lambda change: number * (change.kind in kinds and f"/{place}" in str(change.path))


async def test_each_step_of_a_push_waits_for_one_sync_and_nothing_is_seen_before_the_second(node: Node) -> None:
    await node.push()
    node.syncs()
    round_ = await node.vote()
    assert node.syncs() == node.log()
    assert git(node.path, "cat-file", "-e", round_.edits[0].new).returncode
    await node.apply(round_)
    assert node.syncs() == node.log()
    await node.check(2)


MANY = [f"refs/heads/w{number}" for number in range(12)]


@pytest.fixture
async def crowded(node: Node) -> Node:
    """With references that are loose, and a snapshot in memory, as every vote leaves one."""
    await node.push()
    await node.push(*MANY[:2])
    await node.stores.reader.snapshot(KEY)
    node.syncs()
    return node


async def test_a_round_of_many_references_waits_for_one_sync_in_each_step_too(crowded: Node) -> None:
    for _ in range(2):
        await crowded.push(*MANY)
        assert crowded.syncs() == 2 * crowded.log()
    assert list((crowded.path / "refs/heads").iterdir()) == []
    (crowded.path / "packed-refs").write_bytes(b"")  # what a power cut may leave
    crowded.start()
    await crowded.check(4, *MANY)


async def test_a_long_packed_refs_does_not_go_through_the_log(crowded: Node) -> None:
    more = [f"refs/heads/more/{number}" for number in range(PACKED_REFS_MAX - len(MANY))]
    await crowded.push(*more)
    await crowded.push(*MANY)
    assert not crowded.replicas.redo.holds(KEY)
    assert stock_refs(crowded.path)[MANY[-1]] == crowded.tip


@pytest.mark.parametrize("is_killed", [False, True])
async def test_many_references_that_a_full_disk_did_not_take_move_when_there_is_room(crowded: Node, is_killed):
    round_ = await crowded.vote(*MANY)
    crowded.refuse = failing(errno.ENOSPC, {"write"}, "packed-refs.lock")
    with pytest.raises(Overloaded):
        await crowded.apply(round_)
    assert MANY[-1] not in stock_refs(crowded.path)
    if is_killed:
        crowded.start()
    await crowded.check(3, *MANY)


async def test_a_reference_that_is_elsewhere_on_disk_keeps_many_out_of_the_log(crowded: Node) -> None:
    round_ = await crowded.vote(*MANY)
    (crowded.path / MANY[5]).write_text(f"{crowded.tip}\n")
    with pytest.raises(Corrupt):
        await crowded.apply(round_)
    crowded.start()
    assert MANY[-1] not in stock_refs(crowded.path)


async def test_steps_that_come_together_share_a_sync(node: Node, monkeypatch) -> None:
    monkeypatch.setattr("meshnode.git.replica.replica_files.ABSENT_S", 3_600)
    await node.push()
    node.syncs()
    rounds = [Writes(ReplicaKey(KEY.home, RepositoryId(f"{number:032x}"))).create() for number in range(40)]
    assert not any([await node.store.load(one.key) for one in rounds])  # as a voter does first
    await asyncio.gather(*map(node.store.prepare, rounds))
    assert len(node.syncs()) == 1
    await asyncio.gather(*map(node.store.apply, rounds))
    assert len(node.syncs()) == 1
    assert len(await node.store.list_replicas()) == 41


async def test_the_log_is_not_used_until_the_cluster_allows_it_nor_when_it_is_long(node: Node, monkeypatch) -> None:
    node.replicas.redo.is_allowed = lambda: False
    await node.push()
    assert node.log() == []
    node.replicas.redo.is_allowed = lambda: True
    monkeypatch.setattr(redo_log, "BYTES_MAX", 1)
    await node.push()
    assert not node.replicas.redo.holds(KEY)
    await node.check(2)


async def test_two_turns_empty_the_log_and_write_a_vote_that_is_still_open(node: Node) -> None:
    round_ = await node.vote()
    node.replicas.redo.turn()
    assert (len(node.log()), node.path.exists()) == (1, False)
    node.replicas.redo.turn()
    assert node.log() == []
    node.start()
    assert (await node.store.load(KEY)).prepared == (round_,)
    assert (await node.store.last_run()).touched == (KEY,)
    await node.apply(round_)
    await node.check(1)


@pytest.mark.parametrize(("kept", "first"), [(1_000, 1), (8, 57)])
async def test_only_a_round_after_which_the_history_is_rewritten_leaves_the_log(node: Node, kept, first) -> None:
    node.replication = ReplicationSettings(history_rounds=kept, history_ms=0)
    node.start()
    for _ in range(64):
        await node.push()
    assert node.replicas.redo.holds(KEY) == (first == 1)
    await node.check(64)
    assert [one.generation for one in node.replicas.history(KEY).beyond(0)] == [*range(first, 65)]


async def test_zeros_in_the_first_of_many_lines_of_the_history_are_damage(node: Node) -> None:
    for _ in range(63):
        await node.push()
    await node.replicas.checkpoint()
    with (node.path / "mesh/history").open("r+b") as file:
        file.write(bytes(8))
    with pytest.raises(Corrupt, match="damaged line"):
        await node.push()


async def test_a_replica_that_is_only_promised_is_there_for_whoever_looks(node: Node) -> None:
    round_ = await node.vote()
    assert [one.prepared for one in describe_disk(node.data)[0]] == [(round_,)]
    shutil.rmtree(node.path)
    assert (await node.stores.reader.snapshot(KEY)).refs == {}
    assert not await node.stores.reader.absent_files(KEY)
    await node.store.discard(KEY, round_.round_id)
    node.start()
    assert await node.store.list_replicas() == []


async def test_a_replica_that_is_promised_while_the_disk_is_asked_for_it_is_there(node: Node, monkeypatch) -> None:
    loop, is_replica, rounds = asyncio.get_running_loop(), node.replicas.is_replica, []

    def slowly(key):
        was = is_replica(key)
        monkeypatch.undo()
        rounds.append(asyncio.run_coroutine_threadsafe(node.vote(), loop).result(120))
        return was

    monkeypatch.setattr(node.replicas, "is_replica", slowly)
    assert (await node.replicas.load(KEY)).prepared == tuple(rounds)
    assert (node.path / "mesh/state.json").exists()


@pytest.mark.parametrize(("pushes", "can_sync_all"), [(1, True), (40, True), (40, False)])
async def test_a_release_of_many_files_syncs_the_file_system_once_where_it_can(
    node: Node, monkeypatch, pushes: int, can_sync_all: bool
) -> None:
    monkeypatch.setattr(redo_syncs, "can_sync_all", lambda _: can_sync_all)
    node.start()
    node.replicas.redo.deferred.after_rounds = 1_000
    for _ in range(pushes):
        await node.push()
    node.syncs()
    await node.replicas.release(KEY)
    kinds = [change.kind for change in node.changes]
    if pushes > 1 and can_sync_all:
        assert [kind for kind in kinds if "sync" in kind] == ["sync_all", "sync"], "and the entry that voids the others"
    else:
        assert "sync_all" not in kinds
        assert set(node.path.glob("objects/pack/*")) <= set(node.syncs())
    assert not node.replicas.redo.holds(KEY)
    await node.check(pushes)


@pytest.mark.parametrize("one_by_one_max", [0, 64])
async def test_a_release_beside_a_checkpoint_that_fails_does_not_void_the_log(node: Node, one_by_one_max) -> None:
    """The system tells only one of two syncs of a file, or of the file system, that bytes were lost."""
    redo, begun, met = node.replicas.redo, threading.Event(), threading.Event()
    await node.push()
    redo.syncs.one_by_one_max = one_by_one_max

    class Watched:
        lock = threading.Lock()

        def __enter__(self) -> None:
            if begun.is_set():
                met.set()
            self.lock.acquire()

        def __exit__(self, *_: object) -> None:
            self.lock.release()

    def fail_first(change: Change) -> int:
        if change.kind not in {"sync", "sync_all"} or begun.is_set():
            return 0
        begun.set()
        met.wait(60)
        return errno.EIO

    redo.syncs._syncing_all, node.refuse = Watched(), fail_first
    redo.syncs._syncing = [Watched()] * len(redo.syncs._syncing)
    checkpoint = asyncio.ensure_future(node.replicas.checkpoint())
    await asyncio.to_thread(begun.wait, 60)
    try:
        with pytest.raises(MeshError):
            await node.replicas.release(KEY)
    finally:
        met.set()
        await checkpoint
    assert redo.holds(KEY)


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("is_written", [False, True])
@pytest.mark.parametrize("pushes", [1, 4])
async def test_to_drop_a_round_costs_one_sync_of_the_log(node: Node, pushes, is_written, is_killed) -> None:
    for _ in range(pushes):
        await node.push()
    await node.stores.reader.snapshot(KEY)  # joining deferred packs is an entry of its own
    dropped, kept = await node.vote("refs/heads/lost"), await node.vote()
    if is_written:
        await node.replicas.write_out(KEY)
    node.syncs()
    await node.store.discard(KEY, dropped.round_id)
    assert node.syncs() == node.log()
    if is_killed:
        node.start()
    assert [one.round_id for one in (await node.store.load(KEY)).prepared] == [kept.round_id]
    await node.apply(kept)
    await node.check(pushes + 1)


async def test_a_round_is_dropped_where_the_log_has_no_room(node: Node) -> None:
    await node.push()
    dropped = await node.vote()
    node.refuse = failing(errno.ENOSPC, {"write"}, "redo/")
    await node.store.discard(KEY, dropped.round_id)
    node.refuse = lambda _: 0
    node.start()
    await node.check(1)


async def test_to_drop_a_round_that_was_never_kept_costs_no_sync(node: Node) -> None:
    await node.push()
    await node.push()
    node.syncs()
    await node.store.discard(KEY, "f" * 32)
    assert node.syncs() == []
    await node.check(2)


@pytest.mark.parametrize(
    ("number", "kind", "error"),
    [(errno.ENOSPC, "write", Overloaded), (errno.EIO, "write", Hindered), (errno.EIO, "sync", Hindered)],
)
async def test_a_log_that_takes_no_entry_gives_no_vote_and_goes_on_in_another_file(node: Node, number, kind, error):
    await node.push()
    node.refuse = failing(number, {kind}, "redo/")
    with pytest.raises(error):
        await node.vote()
    node.refuse = lambda _: 0
    assert (await node.store.load(KEY)).prepared == ()
    await node.push()
    assert len(node.log()) == 2
    await node.check(2)


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("place", ["redo.tmp", "main.lock", "history"])
async def test_what_a_full_disk_did_not_take_is_kept_in_the_log_until_there_is_room(node: Node, place, is_killed):
    await node.push()
    round_ = await node.vote()
    node.refuse = failing(errno.ENOSPC, {"write"}, {"main.lock": "refs/heads/"}.get(place, "mesh/") + place)
    with pytest.raises(Overloaded):
        await node.apply(round_)
    node.refuse = failing(errno.ENOSPC, {"write"}, "repositories/")
    await node.replicas.checkpoint()
    if is_killed:
        node.start()
    with pytest.raises(Overloaded):
        await node.store.load(KEY)
    assert node.log()
    node.refuse = lambda _: 0
    await node.check(2)
    await node.replicas.checkpoint()
    assert node.log() == []


async def test_a_reference_moves_by_a_swap_and_who_has_the_old_file_keeps_its_value(node: Node, tmp_path: Path):
    await node.push()
    before = node.tip
    os.link(node.path / MAIN, tmp_path / "kept")
    node.changes.clear()
    await node.push()
    assert [one.kind for one in node.changes if one.path.name == "main.lock"] == ["create", "write", "swap", "unlink"]
    assert (tmp_path / "kept").read_text() == f"{before}\n"
    await node.check(2)


@pytest.mark.parametrize("number", [errno.EMFILE, errno.ENOMEM, errno.EACCES, errno.EROFS, errno.EIO])
async def test_a_vote_is_not_given_up_for_what_keeps_its_files_from_being_written_for_a_while(node: Node, number):
    await node.push()
    round_ = await node.vote()
    node.refuse = failing(number, {"create"}, "repositories/")
    await node.replicas.checkpoint()
    node.start()
    node.refuse = lambda _: 0
    await node.replicas.checkpoint()
    assert (await node.store.load(KEY)).prepared == (round_,)
    await node.apply(round_)
    await node.check(2)


async def test_a_replica_can_be_dropped_where_the_log_has_no_room_to_say_so(node: Node) -> None:
    await node.push()
    node.refuse = failing(errno.ENOSPC, {"write"}, "")
    assert await node.store.drop(KEY)
    node.start()
    assert await node.store.list_replicas() == []


async def test_a_lock_of_somebody_elses_keeps_a_round_out_of_the_log(node: Node) -> None:
    await node.push()
    round_ = await node.vote()
    (node.path / f"{MAIN}.lock").write_text("theirs")
    await node.apply(round_)
    assert not node.replicas.redo.holds(KEY)
    assert (node.path / f"{MAIN}.lock").read_text() == "theirs"
    (node.path / f"{MAIN}.lock").unlink()
    await node.check(2)


@pytest.mark.parametrize("harm", ["gone", "older"])
async def test_nothing_is_written_into_what_is_not_the_replica_that_the_log_speaks_of(node: Node, harm, caplog):
    await node.push()
    shutil.copytree(node.path, node.data / "copy")
    await node.push()
    await node.replicas.checkpoint()
    await node.push()
    shutil.rmtree(node.path)
    if harm == "older":
        (node.data / "copy").rename(node.path)
    node.start()
    state = await node.store.load(KEY)
    assert (state and state.generation, node.path.exists()) == {"gone": (None, False), "older": (1, True)}[harm]
    assert "replica_not_redone" in caplog.messages


async def test_a_disk_is_described_though_the_log_cannot_be_written_into_a_replica(node: Node) -> None:
    await node.push()
    await node.replicas.checkpoint()
    await node.push()
    shutil.rmtree(node.path / "objects" / "pack")
    (node.path / "objects" / "pack").touch()
    (node.data / "lock").unlink()  # held by this process
    (account,), unreadable = describe_disk(node.data)
    assert (account.key, unreadable) == (KEY, [])


async def test_a_pack_that_lacks_what_a_reference_is_to_name_is_not_applied_by_the_log(node: Node) -> None:
    await node.push()
    round_ = node.writes.update({MAIN: "1" * 40}, has_pack=True)
    await node.stores.packs.take_whole(KEY, round_.round_id, "sha1", write_pack({}, "sha1"))
    await node.store.prepare(round_)
    with pytest.raises(Corrupt):
        await node.store.apply(round_)
    node.start()
    assert stock_refs(node.path)[MAIN] == node.tip


async def test_a_turn_of_the_log_is_due_early_where_it_grows_fast(node: Node, monkeypatch) -> None:
    await node.push()
    assert not node.replicas.redo.is_turn_due()
    monkeypatch.setattr(redo_log, "BYTES_MAX", 4 * node.log()[0].stat().st_size)
    assert node.replicas.redo.is_turn_due()
    node.replicas.redo.turn()
    assert not node.replicas.redo.is_turn_due()


async def leave_a_spare(node: Node) -> int:
    """Push through two turns of the log; the inode of its first file."""
    for _ in range(4):
        await node.push()
    (first,) = node.log()
    inode = first.stat().st_ino
    node.replicas.redo.turn()
    await node.push()
    node.replicas.redo.turn()
    return inode


async def test_a_file_of_the_log_is_written_over_and_what_it_held_does_not_come_back(node: Node) -> None:
    inode = await leave_a_spare(node)
    size = (node.data / "redo" / SPARE).stat().st_size
    await node.push()
    assert (node.log()[-1].stat().st_ino, node.log()[-1].stat().st_size) == (inode, size)
    node.start()
    await node.check(6)
    assert node.log() == []


@pytest.mark.parametrize("is_killed", [False, True])
async def test_a_node_at_rest_has_no_spare_file_of_the_log(node: Node, is_killed: bool) -> None:
    await leave_a_spare(node)
    assert node.log()[-1].name == SPARE
    if is_killed:
        node.start()
    else:
        node.replicas.redo.turn()
    assert node.log() == []
    await node.check(5)


@pytest.mark.parametrize("is_kept", [False, True])
async def test_a_file_of_the_log_that_cannot_be_renamed_is_done_without(node: Node, is_kept: bool) -> None:
    refuse = failing(errno.ENOSPC, {"rename"}, "redo/")
    node.refuse = node.refuse if is_kept else refuse
    await leave_a_spare(node)
    node.refuse = refuse
    await node.push()
    await node.replicas.checkpoint()
    assert node.log() == []
    await node.check(6)
