"""Combining packs loses no object, waits for checks, leaves other packs alone and survives what breaks half way."""

from __future__ import annotations

import asyncio
import errno
import hashlib
import os
import struct
import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from meshnode.base.errors import Corrupt, Overloaded, RepositoryNotFound
from meshnode.core.upkeep import PackFacts
from meshnode.git.disk import durable
from meshnode.git.disk.durable import Change
from meshnode.git.process.command import GitCommands
from meshnode.git.replica.delta_search import PACKS_MIN
from meshnode.git.replica.pack_names import first_missing
from meshnode.git.replica.stores import APPLY_OBJECTS, Stores
from tests.adapters.git.floods import add_flood
from tests.adapters.git.processes import children
from tests.chaos.packs import make_commit, make_file, make_pack, make_tree
from tests.contract.replica_fixtures import (
    KEY,
    MAIN,
    GitTestDisk,
    Writes,
    git,
    git_disk,
    ingest,
    make_source,
    source,
    write,
)

__all__ = ["git_disk", "source"]

PUSHES = 12


async def many_packs(disk: GitTestDisk, object_format: str = "sha1") -> Stores:
    """A replica with one pack of reachable objects and `PUSHES` small ones of unreachable objects."""
    stores = disk.open()
    writes = Writes(KEY, object_format)
    await write(stores, writes, writes.create())
    await write(stores, writes, writes.update({MAIN: disk.objects.third}), disk.pack([disk.objects.third]))
    for number in range(PUSHES):
        add_pack(disk.repository(KEY), f"unreachable {number}\n")
    return stores


def add_pack(repository: Path, text: str) -> str:
    """A pack of one blob; the blob's id."""
    oid = git("hash-object", "-w", "--stdin", git_dir=repository, stdin=text.encode()).decode().strip()
    git("pack-objects", "-q", str(repository / "objects/pack/pack"), git_dir=repository, stdin=f"{oid}\n".encode())
    git("prune-packed", "-q", git_dir=repository)
    return oid


def objects(repository: Path) -> set[bytes]:
    listed = git("cat-file", "--batch-all-objects", "--batch-check", "--unordered", git_dir=repository)
    return set(listed.splitlines())


def pack_files(repository: Path) -> set[str]:
    return {path.name for path in (repository / "objects" / "pack").iterdir()}


@pytest.mark.parametrize("object_format", ["sha1", "sha256"])
async def test_nothing_is_lost_reachable_or_not(tmp_path: Path, object_format: str) -> None:
    disk = GitTestDisk(tmp_path / "data", make_source(tmp_path / "source.git", object_format), GitCommands())
    stores = await many_packs(disk, object_format)
    repository = disk.repository(KEY)
    before = objects(repository)
    packs = await stores.upkeep.packs(KEY)
    assert len(packs) == PUSHES + 1
    assert sum(pack.objects for pack in packs) == len(before)

    report = await stores.upkeep.combine(KEY, packs)

    assert (report.packs_before, report.packs_after, report.removed, report.note) == (PUSHES + 1, 1, PUSHES + 1, "")
    assert objects(repository) == before
    assert await stores.reader.fsck(KEY) == []
    assert len({name.partition(".")[0] for name in pack_files(repository)}) == 1
    assert children() == []


async def test_packs_of_another_user_are_checked_and_combined(git_disk: GitTestDisk, monkeypatch) -> None:
    """As `sudo git gc` leaves them: with `fs.protected_hardlinks` they can be read and removed, and get no second name."""
    stores = await many_packs(git_disk)
    before = objects(git_disk.repository(KEY))
    monkeypatch.setattr("meshnode.git.disk.files._COPIED_BYTES", 100)
    monkeypatch.setattr(os, "link", Mock(side_effect=OSError(errno.EPERM, "")))
    assert (await stores.reader.inspect(KEY, is_deep=True)).problems == ()
    assert (await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))).packs_after == 1
    assert objects(git_disk.repository(KEY)) == before


def write_index(path: Path, names: list[bytes]) -> Path:
    """The part of a pack's index that names its objects, with room for the rest."""
    counts = [sum(name[0] <= first for name in names) for first in range(256)]
    path.write_bytes(b"\377tOc\0\0\0\2" + struct.pack(">256I", *counts) + b"".join(names) + bytes(8 * len(names) + 40))
    return path


def test_a_missing_object_is_found_without_holding_all_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("meshnode.git.replica.pack_names.NAMES_AT_ONCE", 100)
    names = sorted(hashlib.sha1(b"%d" % number, usedforsecurity=False).digest() for number in range(5_000))
    made = write_index(tmp_path / "made", names)
    old = [write_index(tmp_path / f"old{part}", names[part::70]) for part in range(70)]
    assert first_missing(made, old, 20) == ""
    tracemalloc.start()
    try:
        assert first_missing(made, [made], 20) == ""
        assert tracemalloc.get_traced_memory()[1] < 100_000
    finally:
        tracemalloc.stop()
    for gone in (0, 99, 100, 2_345, 4_999):
        made = write_index(tmp_path / "made", names[:gone] + names[gone + 1 :])
        assert first_missing(made, old, 20) == names[gone].hex()
    assert first_missing(write_index(tmp_path / "made", []), old, 20) == names[0].hex()
    assert first_missing(old[0], [write_index(tmp_path / "twice", sorted(names[::70] * 3))], 20) == ""
    for place in (50, 99):
        swapped = [*names[:place], names[place + 1], names[place], *names[place + 2 :]]
        with pytest.raises(Corrupt, match="out of order"):
            first_missing(write_index(tmp_path / "made", swapped), old[:1], 20)


async def test_packs_that_were_not_chosen_stay_as_they_are(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    packs = await stores.upkeep.packs(KEY)
    chosen, others = packs[:5], packs[5:]
    before = objects(git_disk.repository(KEY))
    report = await stores.upkeep.combine(KEY, chosen)
    assert report.packs_after == len(others) + 1
    left = pack_files(git_disk.repository(KEY))
    assert {f"{pack.name}.pack" for pack in others} <= left
    assert not {f"{pack.name}.pack" for pack in chosen} & left
    assert objects(git_disk.repository(KEY)) == before


async def test_combining_the_same_again_changes_nothing(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    (only,) = await stores.upkeep.packs(KEY)
    await stores.upkeep.combine(KEY, [only])
    assert await stores.upkeep.packs(KEY) == [only]


async def test_objects_of_a_pack_that_comes_meanwhile_are_kept(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    packs = await stores.upkeep.packs(KEY)
    late = add_pack(git_disk.repository(KEY), "late\n")
    await stores.upkeep.combine(KEY, packs)
    assert git("cat-file", "-t", late, git_dir=git_disk.repository(KEY)).strip() == b"blob"
    assert len(await stores.upkeep.packs(KEY)) == 2


async def test_pack_of_a_half_applied_round_stays_until_that_is_whole(git_disk: GitTestDisk) -> None:
    """Space ended between its objects and its references; what goes on later looks for the pack by its name."""
    is_full = False

    def step(name: str) -> None:
        if name == APPLY_OBJECTS and is_full:
            raise Overloaded("no space left on device")

    stores, writes, line = git_disk.open(step=step), Writes(), git_disk.objects
    await write(stores, writes, writes.create())
    await write(stores, writes, writes.update({MAIN: line.first}), git_disk.pack([line.first]))
    add_pack(git_disk.repository(KEY), "unreachable\n")
    round_ = writes.update({MAIN: line.second}, has_pack=True)
    await ingest(stores, round_, git_disk.pack([line.second], [line.first]))
    await stores.store.prepare(round_)
    is_full = True
    with pytest.raises(Overloaded):
        await stores.store.apply(round_)
    is_full = False
    report = await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    assert (report.packs_before, report.packs_after) == (3, 2)
    assert (await stores.store.apply(round_)).generation == round_.generation


async def test_packs_go_while_objects_are_checked_and_the_check_misses_none(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    packs = await stores.upkeep.packs(KEY)
    checked = asyncio.ensure_future(stores.reader.inspect(KEY, is_deep=True))
    while not children():  # noqa: ASYNC110 - a process has no event to wait for
        await asyncio.sleep(0)
    report = await stores.upkeep.combine(KEY, packs)
    assert (report.packs_after, report.removed) == (1, len(packs))
    assert (await checked).problems == ()
    assert list((git_disk.data / "incoming").iterdir()) == []


async def test_an_exchange_that_an_error_broke_off_is_ended_by_the_next_one(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    repository = git_disk.repository(KEY)
    before = objects(repository)

    @contextmanager
    def broken(change: Change) -> Iterator[None]:
        if change.kind == "rename" and change.path.suffix == ".idx":
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        yield

    durable.observe(broken)
    try:
        with pytest.raises(Corrupt):
            await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    finally:
        durable.observe(None)
    assert objects(repository) == before
    await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    assert objects(repository) == before
    assert len(pack_files(repository)) == 2


async def test_a_first_scrub_takes_no_running_combination_for_what_a_crash_left(git_disk: GitTestDisk) -> None:
    stores, purges = await many_packs(git_disk), []

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        if change.kind == "pack-objects" and not purges:
            purges.append(asyncio.ensure_future(stores.store.purge(KEY)))
        yield

    durable.observe(observer)
    try:
        report = await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    finally:
        durable.observe(None)
    await purges[0]
    assert report.packs_after == 1


async def test_a_scrub_leaves_a_place_that_is_made_while_it_sweeps(git_disk: GitTestDisk) -> None:
    stores, made = await many_packs(git_disk), []
    (stores.replicas.layout.journal(KEY) / f"{'1' * 32}.pack").touch()

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        if change.kind == "unlink" and change.path.parent.name == "journal":
            made.append(stores.replicas.new_check(KEY))
            made[0].mkdir()
        yield

    durable.observe(observer)
    try:
        await stores.store.purge(KEY)
    finally:
        durable.observe(None)
    assert made[0].exists()


async def test_damaged_pack_is_not_combined_and_nothing_is_removed(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    packs = await stores.upkeep.packs(KEY)
    broken = git_disk.repository(KEY) / "objects" / "pack" / f"{packs[3].name}.pack"
    data = bytearray(broken.read_bytes())
    data[14] ^= 0xFF
    broken.chmod(0o644)
    broken.write_bytes(data)
    before = pack_files(git_disk.repository(KEY))
    with pytest.raises(Corrupt):
        await stores.upkeep.combine(KEY, packs)
    assert before <= pack_files(git_disk.repository(KEY))


async def test_damaged_index_is_found_before_anything_is_done(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    packs = await stores.upkeep.packs(KEY)
    broken = git_disk.repository(KEY) / "objects" / "pack" / f"{packs[3].name}.idx"
    broken.chmod(0o644)
    broken.write_bytes(b"junk")
    with pytest.raises(Corrupt):
        await stores.upkeep.packs(KEY)


async def test_pack_that_is_marked_to_be_kept_says_so(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    name = (await stores.upkeep.packs(KEY))[2].name
    (git_disk.repository(KEY) / "objects" / "pack" / f"{name}.keep").touch()
    assert [pack.name for pack in await stores.upkeep.packs(KEY) if pack.is_kept] == [name]


async def test_commit_graph_is_written_and_true(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    assert all(pack.is_after_graph for pack in await stores.upkeep.packs(KEY))
    for _ in range(2):  # git leaves the graph alone the second time, as no commit is new
        for pack in (git_disk.repository(KEY) / "objects" / "pack").glob("*.pack"):
            pack.touch()
        await stores.upkeep.write_commit_graph(KEY)
        assert not any(pack.is_after_graph for pack in await stores.upkeep.packs(KEY))
    git("commit-graph", "verify", git_dir=git_disk.repository(KEY))
    assert (git_disk.repository(KEY) / "objects/info/commit-graphs/commit-graph-chain").exists()


async def test_replica_that_is_not_here_is_not_found(git_disk: GitTestDisk) -> None:
    stores = git_disk.open()
    with pytest.raises(RepositoryNotFound):
        await stores.upkeep.packs(KEY)
    with pytest.raises(RepositoryNotFound):
        await stores.upkeep.combine(KEY, [PackFacts("pack-x", 1)])


async def test_deltas_are_looked_for_among_few_objects_too(git_disk: GitTestDisk) -> None:
    """Once they are in one pack, git never tries them against each other."""
    stores = git_disk.open()
    await write(stores, Writes(KEY), Writes(KEY).create())
    repository = git_disk.repository(KEY)
    texts = [b"line of a file\n" * 200 + b"number %d\n" % number for number in range(4)]
    for half in (texts[::2], texts[1::2]):
        pack = make_pack([make_file(text) for text in half])
        git("index-pack", "--stdin", git_dir=repository, stdin=pack)
    packs = await stores.upkeep.packs(KEY)
    await stores.upkeep.combine(KEY, packs)
    (index,) = (repository / "objects" / "pack").glob("*.idx")
    assert b"chain length" in git("verify-pack", "-v", str(index), git_dir=repository)


async def test_the_search_for_deltas_is_lean_after_one_that_did_not_pay_and_whole_again_after_one_that_did(
    git_disk: GitTestDisk,
) -> None:
    stores = git_disk.open()
    await write(stores, Writes(KEY), Writes(KEY).create())
    repository, chance = git_disk.repository(KEY), Random(1)
    each = 32

    async def part_left(texts: list[bytes]) -> float:
        old = await stores.upkeep.packs(KEY)
        for number in range(PACKS_MIN):
            pack = make_pack([make_file(text) for text in texts[number::PACKS_MIN]])
            git("index-pack", "--stdin", git_dir=repository, stdin=pack)
        pushed = [pack for pack in await stores.upkeep.packs(KEY) if pack not in old]
        await stores.upkeep.combine(KEY, pushed)
        (made,) = [pack for pack in await stores.upkeep.packs(KEY) if pack not in old]
        return made.size_bytes / sum(pack.size_bytes for pack in pushed)

    def edited() -> list[bytes]:
        """Git orders them by length: two in a row are alike, and like the two before the two before them."""
        kinds = [chance.randbytes(3_000), chance.randbytes(3_000)]
        return [kinds[number // 2 % 2] + bytes(number) for number in range(each * PACKS_MIN)]

    assert await part_left(edited()) < 0.2
    assert await part_left([chance.randbytes(1_000) for _ in range(each * PACKS_MIN)]) > 0.95
    assert 0.4 < await part_left(edited()) < 0.6
    assert await part_left(edited()) < 0.2


@pytest.mark.parametrize(
    ("kind", "runs_of_git", "part_left_max"), [("new", 1, 1), ("twice", 2, 1), ("edited", 2, 0.5)], ids=lambda one: one
)
async def test_a_flood_that_would_not_shrink_is_copied_without_git(
    git_disk: GitTestDisk, kind: str, runs_of_git: int, part_left_max: float
) -> None:
    stores = git_disk.open()
    await write(stores, Writes(KEY), Writes(KEY).create())
    repository = git_disk.repository(KEY)
    add_flood(repository, alike=400 * (kind == "edited"))
    if kind == "twice":
        for text in (b"one", b"two"):
            git("index-pack", "--stdin", git_dir=repository, stdin=make_pack([make_file(b"twice"), make_file(text)]))
    before, packs = objects(repository), await stores.upkeep.packs(KEY)
    kinds: list[str] = []

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        kinds.append(change.kind)
        yield

    durable.observe(observer)
    try:
        await stores.upkeep.combine(KEY, packs)
    finally:
        durable.observe(None)
    (made,) = await stores.upkeep.packs(KEY)
    assert kinds.count("pack-objects") == runs_of_git, "the first one tries a sample"
    assert made.size_bytes < part_left_max * sum(pack.size_bytes for pack in packs)
    assert (objects(repository), made.objects) == (before, len(before))
    assert await stores.reader.fsck(KEY) == []
    assert len(pack_files(repository)) == 2
    assert list((repository / "mesh" / "upkeep").iterdir()) == []


async def test_a_combination_reads_nothing_of_the_history_before_its_packs(git_disk: GitTestDisk) -> None:
    """Else each of them costs as much as the repository is long. Here git would die of the old commit that it came to."""
    stores = git_disk.open()
    await write(stores, Writes(KEY), Writes(KEY).create())
    repository = git_disk.repository(KEY)
    file = make_file(b"all the same\n")
    tree = make_tree({"a": file})
    old = make_commit(None, "old", tree)
    git("unpack-objects", git_dir=repository, stdin=make_pack([file, tree, old]))
    for text in ("one", "two"):
        git("index-pack", "--stdin", git_dir=repository, stdin=make_pack([make_commit(old.oid, text, tree)]))
    loose = repository / "objects" / old.oid[:2] / old.oid[2:]
    loose.unlink()
    loose.write_bytes(b"not to be read")
    report = await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    assert (report.packs_before, report.packs_after) == (2, 1)
    assert list((git_disk.data / "incoming").iterdir()) == []


async def test_a_combination_takes_no_place_of_an_operation(git_disk: GitTestDisk) -> None:
    stores = await many_packs(git_disk)
    replicas = stores.replicas  # type: ignore[attr-defined]
    in_use: list[int] = []

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        if change.kind == "pack-objects":
            replicas.end_workshop(replicas.new_workshop(KEY, 1))
            in_use.append(len(replicas.places_in_use(KEY)))
        yield

    durable.observe(observer)
    try:
        await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    finally:
        durable.observe(None)
    assert in_use == [1], "a purge leaves its links alone"
    assert not replicas.places_in_use(KEY)


async def test_the_room_of_old_packs_is_not_freed_while_writes_wait(git_disk: GitTestDisk) -> None:
    """It takes seconds for a large one, and a command to the device for each small one where the file system discards."""
    stores = await many_packs(git_disk)
    directory = git_disk.repository(KEY) / "objects" / "pack"
    names: list[int] = []

    @contextmanager
    def observer(change: Change) -> Iterator[None]:
        if change.kind == "unlink" and change.path.parent == directory and change.path.suffix == ".pack":
            names.append(change.path.stat().st_nlink)
        yield

    durable.observe(observer)
    try:
        await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    finally:
        durable.observe(None)
    assert names == [2] * (PUSHES + 1)
    assert list((git_disk.data / "incoming").iterdir()) == []
