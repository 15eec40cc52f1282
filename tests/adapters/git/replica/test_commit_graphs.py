"""A commit graph changes no answer, whatever dates commits have; one that is damaged goes, and nothing is built on it."""

import asyncio
from itertools import permutations

import pytest

from meshnode.base.errors import Corrupt
from meshnode.base.ids import RepositoryId
from meshnode.core.round import ReplicaKey
from meshnode.git.disk.layout import Layout
from meshnode.git.process.command import GitCommands
from meshnode.git.process.queries import Queries
from meshnode.git.read.ancestry import GitAncestry
from meshnode.git.read.contents import GitContents
from meshnode.ports import MergeBaseKind
from tests.contract.replica_fixtures import KEY, MAIN, GitTestDisk, Writes, git, git_disk, make_source, source, write

__all__ = ["git_disk", "source"]

HARMS = ["another tree", "no parent", "a parent beyond the end"]


async def with_graph(disk, object_format="sha1"):
    stores, writes = disk.open(), Writes(KEY, object_format)
    await write(stores, writes, writes.create())
    await write(stores, writes, writes.update({MAIN: disk.objects.third}), disk.pack([disk.objects.third]))
    await stores.upkeep.write_commit_graph(KEY)
    return stores


def add_commit(disk, parent, seconds, branch):
    """A commit behind the node's back, which only git is asked about."""
    repository, who = disk.repository(KEY), f"Ada <ada@example.org> {seconds} +0000"
    tree = git("rev-parse", f"{disk.objects.first}^{{tree}}", git_dir=repository).decode().strip()
    text = f"tree {tree}\nparent {parent}\nauthor {who}\ncommitter {who}\n\n{branch}\n"
    oid = git("hash-object", "-w", "-tcommit", "--stdin", git_dir=repository, stdin=text.encode()).decode().strip()
    git("update-ref", f"refs/heads/{branch}", oid, git_dir=repository)
    return oid


def graphs(repository):
    return [path for path in (repository / "objects/info").rglob("*graph") if path.is_file()]


def harm_graph(repository, harm):
    """Change what the graph says of the commit before the last."""
    (path,) = graphs(repository)
    tree = bytes.fromhex(git("rev-parse", f"{MAIN}~^{{tree}}", git_dir=repository).decode())
    data = bytearray(path.read_bytes())
    parent = data.index(tree) + len(tree)
    match harm:
        case "another tree":
            data[parent - 1] ^= 1
        case "no parent":
            data[parent : parent + 4] = b"\x70\0\0\0"
        case "a parent beyond the end":
            data[parent + 1] ^= 1
    path.unlink()
    path.write_bytes(data)


def queries(disk):
    return Queries(disk.commands, Layout(disk.data))


@pytest.mark.parametrize("seconds", [0, 1 << 32, (1 << 34) + 5, 1_701_000_000_000, (1 << 63) - 1])
async def test_commits_are_related_as_they_are_whatever_their_dates(git_disk, seconds):
    """Also by the graph that stock git and the first release write."""
    stores = await with_graph(git_disk)
    line = [git_disk.objects.third]
    for when in (seconds, 1_700_000_100, 1_700_000_200):
        line.append(add_commit(git_disk, line[-1], when, "line"))
    git("commit-graph", "write", "--reachable", "--split", git_dir=git_disk.repository(KEY))
    line.append(add_commit(git_disk, line[-1], 1_700_000_300, "line"))
    side, ancestry = add_commit(git_disk, line[2], 1_700_000_400, "side"), GitAncestry(queries(git_disk))
    for _ in range(2):
        for one, other in permutations(line, 2):
            assert await stores.packs.is_ancestor(KEY, one, other) == (line.index(one) < line.index(other))
        assert await ancestry.merge_bases(KEY, MergeBaseKind.BEST, [side, line[-1]]) == [line[2]]
        await stores.upkeep.write_commit_graph(KEY)


@pytest.mark.parametrize("object_format", ["sha1", "sha256"])
@pytest.mark.parametrize("harm", HARMS)
async def test_a_deep_look_removes_a_graph_only_when_it_is_damaged_and_the_next_one_is_due(
    tmp_path, object_format, harm
):
    disk = GitTestDisk(tmp_path / "data", make_source(tmp_path / "source.git", object_format), GitCommands())
    stores = await with_graph(disk, object_format)
    digest = await stores.reader.object_digest(KEY)
    await stores.reader.inspect(KEY, is_deep=True)
    harm_graph(disk.repository(KEY), harm)
    assert (await stores.reader.inspect(KEY, is_deep=True)).problems == ()
    assert await stores.reader.object_digest(KEY) == digest
    assert all(pack.is_after_graph for pack in await stores.upkeep.packs(KEY))
    git("fsck", git_dir=disk.repository(KEY))


async def test_a_deep_look_removes_what_stock_git_derives_where_it_is_damaged(git_disk):
    stores, repository = await with_graph(git_disk), git_disk.repository(KEY)
    git("commit-graph", "write", "--reachable", git_dir=repository)
    git("-c", "pack.writeReverseIndex=true", "repack", "-ad", git_dir=repository)
    git("multi-pack-index", "write", "--bitmap", git_dir=repository)
    patterns = ("info/commit-graph", "pack/pack-*.rev", "pack/multi-pack-index-*.bitmap", "pack/multi-pack-index")
    derived = [next(repository.glob(f"objects/{pattern}")) for pattern in patterns]
    while derived:
        data = (path := derived.pop(0)).read_bytes()
        path.unlink()
        path.write_bytes(data[:16] + bytes([data[16] ^ 1]) + data[17:])
        assert (await stores.reader.inspect(KEY, is_deep=True)).problems == ()
        assert [one for one in (path, *derived) if one.exists()] == derived


async def test_a_deep_look_at_a_fork_removes_the_damaged_graph_that_it_reads_of_its_parent(git_disk):
    stores = await with_graph(git_disk)
    fork = Writes(ReplicaKey(KEY.home, RepositoryId("f" * 32)))
    await write(stores, fork, fork.create())
    alternates = git_disk.repository(fork.key) / "objects/info/alternates"
    alternates.parent.mkdir(exist_ok=True)
    alternates.write_text(f"{git_disk.repository(KEY)}/objects\n")
    harm_graph(git_disk.repository(KEY), "no parent")
    await stores.reader.inspect(fork.key, is_deep=True)
    assert git("rev-list", "--count", git_disk.objects.third, git_dir=git_disk.repository(fork.key)) == b"3\n"


@pytest.mark.parametrize("harm", ["another tree", "a parent beyond the end"])
async def test_a_read_that_meets_a_damaged_graph_is_not_the_callers_mistake(git_disk, harm):
    await with_graph(git_disk)
    harm_graph(git_disk.repository(KEY), harm)
    with pytest.raises(Corrupt):
        await queries(git_disk).run(KEY, ["rev-list", "--objects", MAIN], what="walk", deadline_ms=60_000)


@pytest.mark.parametrize("harm", HARMS)
async def test_bundles_and_packs_for_repair_are_whole_beside_a_damaged_graph(git_disk, harm):
    stores, tip = await with_graph(git_disk), git_disk.objects.third

    async def made():
        bundle = GitContents(queries(git_disk)).bundle(KEY, [(MAIN, tip)], [], "sha1")
        return [b"".join([chunk async for chunk in one]) for one in (bundle, stores.packs.pack_objects(KEY, [tip], []))]

    whole = await made()
    harm_graph(git_disk.repository(KEY), harm)
    assert await made() == whole


async def test_a_bundle_is_whole_beside_a_damaged_bitmap_whatever_git_is_told_otherwise(git_disk):
    """A sidecar's git uses the bitmaps that it finds."""
    await with_graph(git_disk)
    git("repack", "-adb", git_dir=git_disk.repository(KEY))
    (path,) = git_disk.repository(KEY).glob("objects/pack/*.bitmap")
    data, all_nine = path.read_bytes(), (0x1FF).to_bytes(8)
    assert all_nine in data
    path.unlink()
    path.write_bytes(data.replace(all_nine, (0xFF).to_bytes(8)))
    chunks = GitContents(queries(git_disk)).bundle(KEY, [(MAIN, git_disk.objects.third)], [], "sha1")
    assert b"PACK\0\0\0\2\0\0\0\x09" in b"".join([chunk async for chunk in chunks])


async def test_graphs_that_are_asked_for_at_once_are_written_in_turn(git_disk):
    """A git that meets another's lock fails, which would be taken for damage."""
    stores, tip = await with_graph(git_disk), git_disk.objects.third
    for number in range(50):
        tip = add_commit(git_disk, tip, number, "later")
        await asyncio.gather(*(stores.upkeep.write_commit_graph(KEY) for _ in range(8)))
    repository = git_disk.repository(KEY)
    git("commit-graph", "verify", git_dir=repository)
    assert any(bytes.fromhex(tip) in path.read_bytes() for path in graphs(repository))
