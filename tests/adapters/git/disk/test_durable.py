"""The one module that changes the disk: nobody else does, nobody arms it, and what it is for came of it."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import meshnode
from meshnode.base.ids import HEAD, ObjectId, RefName, RefValue, RoundId, symbolic
from meshnode.core.round import WriteKind
from meshnode.git.disk import durable
from meshnode.git.disk.durable import Change
from tests.contract.replica_fixtures import (
    FORK,
    KEY,
    MAIN,
    Crash,
    GitTestDisk,
    Writes,
    created,
    git,
    git_disk,
    ingest,
    source,
    write,
)
from tests.crash.site import Shipment

__all__ = ["git_disk", "source"]

PACKAGE = Path(meshnode.__file__).parent
CHANGING = {
    "fsync", "fdatasync", "ftruncate", "link", "mkdir", "mkdtemp", "pwrite", "removedirs", "rename", "renames",
    "rmdir", "rmtree", "symlink_to", "touch", "truncate", "unlink", "write_bytes", "write_text",
}  # fmt: skip
"""Names of functions and methods that change a file or a name."""
OF_THE_SYSTEM = {"remove", "replace"}
"""The same, where it is the module `os` that has them: they mean other things too."""


SCRATCH = {"loose.py", "scratch_objects.py", "patches.py", "archive.py", "unpacker.py"}
"""Writes into workshops only: no state of theirs is worth anything, and a start removes them whole."""


ELSEWHERE = {"priority.py", "pulse.py", "shared_answers.py"}
"""Writes to `/proc`, and to files that never have a name: nothing of either is there after a restart."""


def calls(path: Path) -> Iterator[tuple[str, str, int]]:
    """Owner, name and line of every call by attribute, and uses of O_CREAT."""
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
            yield ast.unparse(node.func.value), node.func.attr, node.lineno
        elif isinstance(node, ast.Attribute) and node.attr == "O_CREAT":
            yield "os", "O_CREAT", node.lineno


def test_nothing_else_in_the_adapter_changes_the_disk() -> None:
    found = [
        f"{path.name}:{line}: {owner}.{name}"
        for path in sorted((PACKAGE / "git").rglob("*.py"))
        if path.name not in {"durable.py", *SCRATCH, *ELSEWHERE}
        for owner, name, line in calls(path)
        if owner != "durable" and (name in {*CHANGING, "O_CREAT"} or (owner == "os" and name in OF_THE_SYSTEM))
    ]
    assert found == []


def test_nothing_in_the_product_can_arm_it() -> None:
    found = [
        str(path)
        for path in sorted(PACKAGE.rglob("*.py"))
        for owner, name, _ in calls(path)
        if name == "observe" and "durable" in owner
    ]
    assert found == []
    text = (PACKAGE / "git" / "disk" / "durable.py").read_text()
    assert "environ" not in text.partition('"""')[2].partition('"""')[2]


@contextmanager
def dying_at(kind: str, part: str) -> Iterator[None]:
    """Raise Crash instead of the first change of a kind to a path that holds `part`, and of all after it."""
    is_dead = False

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        nonlocal is_dead
        is_dead = is_dead or (change.kind == kind and part in str(change.path))
        if is_dead:
            raise Crash
        yield

    durable.observe(observer)
    try:
        yield
    finally:
        durable.observe(None)


async def test_a_replica_whose_creation_is_dropped_goes_with_its_journal_record(git_disk: GitTestDisk) -> None:
    """One rename takes both: a replica without record and round would stay for ever, since nobody comes back for it."""
    stores = git_disk.open()
    round_ = Writes().create()
    await stores.store.prepare(round_)
    with dying_at("rename", KEY.repository), pytest.raises(Crash):
        await stores.store.discard(KEY, round_.round_id)
    again = await git_disk.open().store.load(KEY)
    assert again is not None
    assert again.prepared == (round_,)


async def test_a_fork_finds_its_parents_objects_though_the_process_died_setting_the_parent_aside(
    git_disk: GitTestDisk,
) -> None:
    """A start leads forks to the copy first: repair fetches only what the parent's references still reach."""
    stores = git_disk.open()
    first = git_disk.objects.first
    writes, fork = Writes(), Writes(FORK)
    create = writes.draft(WriteKind.CREATE, {HEAD: symbolic(MAIN), MAIN: RefValue(first)})
    await write(stores, writes, create, git_disk.pack([first]))
    changes: dict[RefName, RefValue | ObjectId | None] = {HEAD: symbolic(MAIN), MAIN: first}
    make = fork.draft(WriteKind.CREATE, changes, fork_parent=KEY.repository, fork_generation=writes.base[0])
    await write(stores, fork, make)
    with dying_at("rename", "incoming"), pytest.raises(Crash):
        await stores.store.set_aside(KEY, "testing")
    assert not git_disk.repository(KEY).exists()
    stores = git_disk.open()
    assert await stores.packs.missing(FORK, [first]) == []
    assert await stores.reader.fsck(FORK) == []
    assert await stores.store.list_replicas() == [FORK]


async def test_objects_are_durable_before_the_round_asks_for_them(git_disk: GitTestDisk) -> None:
    """Meanwhile the coordinator finds out whether the pack is whole; a vote then has only the journal to wait for."""
    changes: list[str] = []

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        changes.append(f"{change.kind} {change.path.name}")
        yield

    stores = git_disk.open()
    await created(stores)
    pack = git_disk.pack([git_disk.objects.first])
    ingest = await stores.packs.open_ingest(KEY, RoundId("d" * 32), "sha1")
    await ingest.write(pack)
    fix = await ingest.finish()
    assert fix is not None
    receive = await stores.packs.open_receive(KEY, RoundId("e" * 32), "sha1")
    await receive.write(pack)
    await receive.finish(fix)
    durable.observe(observer)
    try:
        async for chunk in ingest.index():
            await receive.write_index(chunk)
        assert [change for change in changes if change.startswith("sync")] == [
            "sync incoming.pack",
            "sync incoming.idx",
        ]
        changes.clear()
        await receive.finish_index()
        assert changes == []
    finally:
        durable.observe(None)
        await ingest.close()
        await receive.close()


async def test_the_disk_begins_with_each_file_of_a_new_replica_before_one_is_waited_for(git_disk: GitTestDisk) -> None:
    """Else the file system writes its own journal once for each file, which takes most of a create's time."""
    changes: list[Change] = []

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        changes.append(change)
        yield

    stores = git_disk.open()
    writes = Writes()
    round_ = writes.create()
    durable.observe(observer)
    try:
        await stores.store.prepare(round_)
        kinds = [change.kind for change in changes]
        begun = {change.path.name for change in changes[: kinds.index("sync")] if change.kind == "begin_sync"}
        assert begun == {"config", "HEAD", "state.json", f"{round_.round_id}.json"}
        changes.clear()
        await stores.store.apply(writes.publish(round_))
        assert [change.path.name for change in changes if change.kind == "sync"] == [
            "HEAD.lock",
            KEY.repository,
            "history",
        ]
    finally:
        durable.observe(None)


async def test_a_small_pushs_pack_and_record_are_waited_for_together(git_disk: GitTestDisk) -> None:
    """Else the file system writes its own journal once for each."""
    changes: list[Change] = []

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        changes.append(change)
        yield

    stores = git_disk.open()
    writes = await created(stores)
    round_ = writes.update({MAIN: git_disk.objects.first}, has_pack=True)
    pack = git_disk.pack([git_disk.objects.first])
    arriving = await stores.packs.open_ingest(KEY, round_.round_id, "sha1")
    await arriving.write(pack)
    fix = await arriving.finish()
    assert fix is not None
    shipment = Shipment(pack, fix, b"".join([chunk async for chunk in arriving.index()]))
    await arriving.close()
    await stores.packs.take_whole(KEY, round_.round_id, "sha1", shipment.whole)
    durable.observe(observer)
    try:
        await stores.store.prepare(round_)
    finally:
        durable.observe(None)
    kinds = [change.kind for change in changes]
    begun = {
        change.path.name.partition(".")[2] for change in changes[: kinds.index("sync")] if change.kind == "begin_sync"
    }
    assert begun == {"pack", "idx", "json.tmp"}


async def test_a_round_that_is_dropped_does_not_come_back_with_a_power_cut(git_disk: GitTestDisk) -> None:
    """A rebuild of the catalog would keep it, though it was refused."""
    changes: list[tuple[str, str]] = []

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        changes.append((change.kind, Path(change.path).name))
        yield

    stores = git_disk.open()
    writes = await created(stores)
    round_ = writes.update({RefName(HEAD): symbolic(RefName("refs/heads/other"))})
    await stores.store.prepare(round_)
    durable.observe(observer)
    try:
        await stores.store.discard(KEY, round_.round_id)
    finally:
        durable.observe(None)
    assert ("sync", "journal") in changes[changes.index(("unlink", f"{round_.round_id}.json")) :]


async def test_a_start_deletes_what_the_last_run_had_no_time_to(git_disk: GitTestDisk) -> None:
    """Nobody else may ever ask for it: its replica may be gone."""
    stores = git_disk.open()
    writes = await created(stores)
    round_ = writes.update({MAIN: git_disk.objects.first}, has_pack=True)
    await ingest(stores, round_, git_disk.pack([git_disk.objects.first]))
    mesh = git_disk.repository(KEY) / "mesh"
    (mesh / "history.tmp").write_bytes(b"half")
    (git_disk.data / "trash" / "x").mkdir()
    (git_disk.data / "damaged" / "not-ours").mkdir()
    stores = git_disk.open()
    assert list((git_disk.data / "trash").iterdir()) == list((git_disk.data / "incoming").iterdir()) == []
    await stores.store.purge(KEY)
    assert sorted(path.name for path in mesh.iterdir()) == ["history", "journal", "state.json"]


async def test_what_leads_forks_on_is_durable_when_it_becomes_a_replica_again(git_disk: GitTestDisk) -> None:
    """Else a power cut could take its journal, or the mark that it is being filled, with the directory's name."""
    synced: list[str] = []

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        if change.kind == "sync":
            synced.append(change.path.name)
        yield

    stores = git_disk.open()
    writes = await created(stores)
    fork = Writes(FORK)
    await write(stores, fork, fork.create(fork_parent=KEY.repository, fork_generation=writes.base[0]))
    before = await stores.store.load(KEY)
    assert before is not None
    await stores.store.set_aside(KEY, "testing")
    durable.observe(observer)
    try:
        await stores.store.replace(before, writes.refs, None)
    finally:
        durable.observe(None)
    assert synced.index("journal") < synced.index("state.json.tmp")
    assert KEY.repository in synced[: synced.index("state.json.tmp")]
    assert git("fsck", git_dir=git_disk.repository(FORK)) is not None


async def test_a_start_goes_on_with_the_pack_of_a_round_that_was_half_moved_in(git_disk: GitTestDisk) -> None:
    """It also removes a lock of git's commit graph, which would end that replica's upkeep for good."""
    stores = git_disk.open()
    writes = await created(stores)
    first = git_disk.objects.first
    round_ = writes.update({MAIN: first}, has_pack=True)
    await ingest(stores, round_, git_disk.pack([first]))
    await stores.store.prepare(round_)
    packs = git_disk.repository(KEY) / "objects" / "pack"
    with dying_at("rename", ".idx"), pytest.raises(Crash):
        await stores.store.apply(round_)
    (promised,) = packs.iterdir()
    graphs = git_disk.repository(KEY) / "objects" / "info" / "commit-graphs"
    graphs.mkdir(parents=True)
    (graphs / "commit-graph-chain.lock").touch()
    stores = git_disk.open()
    await stores.store.purge(KEY)
    assert list(packs.iterdir()) == [promised]
    await stores.store.apply(writes.publish(round_))
    await stores.upkeep.write_commit_graph(KEY)
    assert await stores.reader.fsck(KEY) == []
