"""Small pushes to a replica on disk: taken in without git where they are plain, and left to git where anything could hide."""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from threading import get_ident
from unittest.mock import patch

import pytest

from meshnode.base.errors import InvalidRequest, MeshError
from meshnode.base.ids import HEAD, ObjectId, RefName, RoundId, symbolic
from meshnode.core.round import Round, WriteKind
from meshnode.git.disk.layout import Layout
from meshnode.git.process.command import GitCommands
from meshnode.git.process.object_pool import ObjectPool
from meshnode.git.replica import far_ancestors, pack_parser, small_push, small_room, stored_objects
from meshnode.git.replica.connectivity import Connectivity
from meshnode.git.replica.foreign_bases import GENERATION_BYTES_MAX, PACK_BYTES_MAX, UNOPENED_MAX, ForeignBases
from meshnode.git.replica.in_memory_connectivity import ANCESTORS_MAX
from meshnode.git.replica.pack_parser import CONTENT_BYTES_MAX, LONG_BYTES_MAX, format_entry
from meshnode.git.replica.pack_writer import write_pack
from meshnode.git.replica.packs import KINDS
from meshnode.git.replica.store import open_stores
from meshnode.git.replica.stored_objects import OFTEN
from meshnode.git.replica.stores import Stores
from meshnode.ports import SmallPush
from tests.adapters.git.sample import git
from tests.chaos.packs import Delta, GitObject, make_commit, make_file, make_pack, make_tree
from tests.contract.replica_fixtures import KEY, MAIN, Writes

PUSH = RoundId("e" * 32)
SIDE = RefName("refs/heads/side")
MODULES = make_file(b'[submodule "m"]\n\tpath = m\n\turl = ../m\n')
FILES = {"a": make_file(b"a"), "d": make_tree({"b": make_file(b"b")}), ".gitmodules": MODULES}
ROOT = make_tree(FILES)
FIRST = make_commit(None, "first", ROOT)


class Replica:
    """A replica with one commit, whose tree has a directory and a .gitmodules."""

    def __init__(self, stores: Stores, objects: ObjectPool) -> None:
        self.stores = stores
        self.objects = objects
        self.writes = Writes()

    async def write(self, kind: WriteKind, changes: dict, objects: Sequence[GitObject]) -> None:
        """Take a round with a pack to its end."""
        round_ = replace(self.writes.draft(kind, changes), has_pack=True)
        ingest = await self.stores.packs.open_ingest(KEY, round_.round_id, "sha1")
        await ingest.write(make_pack(objects))
        await ingest.finish()
        await ingest.close()
        await self.stores.store.prepare(round_)
        await self.stores.store.apply(round_)
        self.writes.publish(round_)

    async def read(
        self, tip: GitObject, *objects: GitObject | Delta, names: Sequence[RefName] = ()
    ) -> SmallPush | None:
        """What becomes of a push that brings `objects`, and changes `names`."""
        oid = ObjectId(tip.oid)
        return await self.stores.packs.read_small(
            KEY, PUSH, make_pack([tip, *objects]), [oid], commits=[oid], names=names
        )


@pytest.fixture
async def replica(tmp_path: Path) -> AsyncIterator[Replica]:
    commands = GitCommands()
    objects = ObjectPool(commands, Layout(tmp_path))
    made = Replica(open_stores(tmp_path, commands, objects=objects), objects)
    tip = ObjectId(FIRST.oid)
    brought = [FIRST, ROOT, FILES["d"], make_file(b"a"), make_file(b"b"), MODULES]
    await made.write(WriteKind.CREATE, {HEAD: symbolic(MAIN), MAIN: tip}, brought)
    yield made
    await objects.close()


def unreadable(error: Exception):
    """Only what is in memory can be had."""
    return patch.object(small_push, "read_applied", side_effect=error)


async def test_a_plain_push_needs_no_git_and_knows_its_ancestors(replica: Replica) -> None:
    new = make_file(b"new")
    root = make_tree({**FILES, "a": new})
    tip = make_commit(FIRST.oid, "second", root)
    push = await replica.read(tip, root, new)
    assert push is not None
    assert await push.stands_firm()
    packs, first, second = replica.stores.packs, ObjectId(FIRST.oid), ObjectId(tip.oid)
    assert await packs.is_ancestor(KEY, first, second, round_id=PUSH)
    whole = packs.join([push, push], "sha1")
    assert int.from_bytes(whole.data[8:12], "big") == 3, "each object once"
    packs.release_small(KEY, PUSH)


async def test_what_nobody_would_look_at_is_left_to_git(replica: Replica) -> None:
    """What the tip does not lead to could be named by a later write, which would find it here, unchecked."""
    tip = make_commit(FIRST.oid, "second", ROOT)
    assert await replica.read(tip) is not None
    evil = make_file(b'[submodule "m"]\n\tpath = m\n\turl = -u./m\n')
    root = make_tree({".gitmodules": evil})
    assert await replica.read(tip, make_commit(FIRST.oid, "hidden", root), root, evil) is None
    assert await replica.read(make_commit(FIRST.oid, "changed", root), root, evil) is None, "git reads this file"
    assert await replica.read(tip, make_tree({"x": make_file(b"a")})) is None, "a tree alone"


async def test_a_push_whose_parent_is_named_no_more_does_not_stand(replica: Replica) -> None:
    side = make_commit(FIRST.oid, "side", ROOT)
    await replica.write(WriteKind.UPDATE, {SIDE: ObjectId(side.oid)}, [side])
    push = await replica.read(make_commit(side.oid, "on top", ROOT))
    assert push is not None
    beside = make_commit(FIRST.oid, "beside", ROOT)
    assert await replica.read(beside) is not None
    packs = replica.stores.packs
    assert not await packs.is_ancestor(KEY, ObjectId(side.oid), ObjectId(beside.oid), round_id=PUSH)
    other = make_commit(FIRST.oid, "other", ROOT)
    await replica.write(WriteKind.UPDATE, {SIDE: ObjectId(other.oid)}, [other])
    assert not await push.stands_firm()


async def line(replica: Replica, name: RefName, parent: GitObject, count: int) -> list[GitObject]:
    """Bring a reference to the last of so many commits on `parent`."""
    commits = [parent]
    for number in range(count):
        commits.append(make_commit(commits[-1].oid, f"{name} {count} {number}", ROOT))
    await replica.write(WriteKind.UPDATE, {name: ObjectId(commits[-1].oid)}, commits[1:])
    return commits[1:]


async def test_a_push_may_stand_below_its_own_branch_for_as_long_as_that_leads_there(replica: Replica) -> None:
    side = await line(replica, SIDE, FIRST, 3)
    amended = make_commit(side[0].oid, "amended", ROOT)
    assert await replica.read(amended) is None, "only another branch leads there"
    push = await replica.read(amended, names=[SIDE])
    assert push is not None
    await line(replica, SIDE, side[-1], 1)
    assert await push.stands_firm()
    await line(replica, SIDE, FIRST, 2)
    assert not await push.stands_firm()
    assert await replica.read(amended, names=[SIDE]) is None, "its parent is here by chance"


async def test_a_push_may_stand_on_the_default_branch_as_it_was_not_long_ago(replica: Replica) -> None:
    new = make_file(b"new")
    root = make_tree({**FILES, "a": new})
    main = await line(replica, MAIN, FIRST, ANCESTORS_MAX + 2)
    assert await replica.read(make_commit(main[1].oid, "begun", root), root, new, names=[SIDE]) is not None
    assert await replica.read(make_commit(main[1].oid, "begun", root), root, names=[SIDE]) is None, "a file is missing"
    assert await replica.read(make_commit("1" * 40, "nowhere", root), root, new, names=[SIDE]) is None
    assert await replica.read(make_commit(ROOT.oid, "on a tree", root), root, new, names=[SIDE]) is None


async def test_a_write_may_stand_far_below_a_branch_and_git_is_asked_once(replica: Replica) -> None:
    (lost,) = await line(replica, MAIN, FIRST, 1)
    main = await line(replica, MAIN, FIRST, ANCESTORS_MAX + 5)
    name = partial(replica.stores.packs.read_small, KEY, PUSH, b"")
    writes = [await replica.read(make_commit(main[0].oid, "old", ROOT)), await name([main[0].oid, main[-2].oid])]
    assert await replica.read(make_commit(lost.oid, "here by chance", ROOT)) is None
    assert await name([main[0].oid, lost.oid]) is None
    with patch.object(Connectivity, "_walk", side_effect=AssertionError):
        assert await replica.read(make_commit("1" * 40, "nowhere", ROOT)) is None
    await line(replica, MAIN, main[-1], 2)
    with patch.object(Connectivity, "_walk", side_effect=AssertionError):
        assert [await write.stands_firm() for write in writes] == [True, True]
    await line(replica, MAIN, FIRST, ANCESTORS_MAX + 6)
    with patch.object(Connectivity, "_walk", side_effect=AssertionError):
        assert [await write.stands_firm() for write in writes] == [False, False]


async def test_walks_to_far_ancestors_are_few_and_end(replica: Replica, monkeypatch) -> None:
    main, walks = await line(replica, MAIN, FIRST, ANCESTORS_MAX + 5), []

    async def hang(*_: object) -> None:
        walks.append(asyncio.get_running_loop().create_future())
        assert sum(not walk.done() for walk in walks) <= far_ancestors.PROCESSES_MAX
        await walks[-1]

    monkeypatch.setattr(Connectivity, "is_reachable", hang)
    monkeypatch.setattr(far_ancestors, "TIME_MS", 300)
    pushes = [replica.read(make_commit(main[0].oid, f"{number}", ROOT)) for number in range(8)]
    assert await asyncio.gather(*pushes) == [None] * 8


async def test_a_write_may_stand_on_a_former_tip_of_any_branch_for_as_long_as_that_leads_there(
    replica: Replica,
) -> None:
    (former,) = await line(replica, SIDE, FIRST, 1)
    await line(replica, SIDE, former, 3)
    packs, stacked = replica.stores.packs, make_commit(former.oid, "stacked", ROOT)
    push = await replica.read(stacked)
    assert await push.stands_firm()
    assert await packs.read_small(KEY, PUSH, b"", [former.oid], commits=[former.oid]) is not None
    await line(replica, SIDE, FIRST, 2)
    assert not await push.stands_firm()
    assert await replica.read(stacked) is None, "its parent is here by chance"


async def test_a_voter_finds_a_commit_near_a_tip_without_a_walk_of_git(replica: Replica, monkeypatch) -> None:
    main = await line(replica, MAIN, FIRST, 3)
    (former,) = await line(replica, SIDE, FIRST, 1)
    await line(replica, SIDE, former, 2)
    with pytest.raises(InvalidRequest):
        await replica.stores.packs.check_tips(KEY, [main[0].oid, "1" * 40])
    monkeypatch.delattr(Connectivity, "_walk")
    await replica.stores.packs.check_tips(KEY, [main[0].oid, former.oid])


async def test_a_push_may_leave_out_what_its_branch_has_for_as_long_as_that_is_so(replica: Replica) -> None:
    """As a shallow clone does when it amends."""
    kept, new = make_file(b"kept"), make_file(b"new")
    inside = make_tree({"kept": kept})
    before = make_tree({**FILES, "e": inside})
    side = make_commit(FIRST.oid, "side", before)
    await replica.write(WriteKind.UPDATE, {SIDE: ObjectId(side.oid)}, [side, before, inside, kept])
    other = make_tree({"new": new})
    after = make_tree({**FILES, "e": other, "moved-up": kept})
    amended = (make_commit(FIRST.oid, "amended", after), after, other, new)
    assert await replica.read(*amended) is None
    push = await replica.read(*amended, names=[SIDE])
    assert await push.stands_firm()
    await line(replica, SIDE, FIRST, 1)
    assert [await push.stands_firm() for _ in range(2)] == [False, False]
    assert await replica.read(*amended, names=[SIDE]) is None, "the file is here by chance"


async def test_a_write_without_objects_may_go_back_for_as_long_as_its_branch_leads_there(replica: Replica) -> None:
    side = await line(replica, SIDE, FIRST, 3)
    read = partial(replica.stores.packs.read_small, KEY, PUSH, b"", [side[0].oid], commits=[side[0].oid])
    assert await read() is None
    push = await read(names=[SIDE])
    await line(replica, SIDE, side[-1], 1)
    assert await push.stands_firm()
    await line(replica, SIDE, FIRST, 2)
    assert [await push.stands_firm() for _ in range(2)] == [False, False]
    assert await read(names=[SIDE]) is None, "it is here by chance"


async def test_a_write_without_objects_may_name_what_references_name(replica: Replica) -> None:
    packs, first = replica.stores.packs, ObjectId(FIRST.oid)
    for data in (b"", make_pack([])):
        push = await packs.read_small(KEY, PUSH, data, [first], commits=[first])
        assert push is not None
        assert (push.size_bytes, await push.stands_firm()) == (0, True)
        assert await packs.read_small(KEY, PUSH, data, [ObjectId(ROOT.oid)]) is None, (
            "it is here, and no reference names it"
        )
    assert await packs.read_small(KEY, PUSH, make_pack([])[:-1], [first], commits=[first]) is None, (
        "git says what is wrong"
    )
    assert await packs.read_small(KEY, PUSH, b"", []) is not None, "a deletion"


async def test_a_write_without_objects_falls_with_the_reference_it_stands_on(replica: Replica) -> None:
    side, other = (make_commit(FIRST.oid, text, ROOT) for text in ("side", "other"))
    await replica.write(WriteKind.UPDATE, {SIDE: ObjectId(side.oid)}, [side])
    push = await replica.stores.packs.read_small(KEY, PUSH, b"", [ObjectId(side.oid)], commits=[ObjectId(side.oid)])
    assert push is not None
    await replica.write(WriteKind.UPDATE, {SIDE: ObjectId(other.oid)}, [other])
    assert not await push.stands_firm()


async def test_a_first_push_needs_no_git_where_it_brings_all_that_it_leads_to(tmp_path: Path) -> None:
    stores, tip = open_stores(tmp_path, GitCommands()), ObjectId(FIRST.oid)

    async def read(*objects: GitObject) -> SmallPush | None:
        return await stores.packs.read_first(make_pack(objects), "sha1", [tip], commits=[tip])

    brought = [FIRST, ROOT, FILES["d"], make_file(b"a"), make_file(b"b"), MODULES]
    for lacking in brought:
        assert await read(*(one for one in brought if one != lacking)) is None
    assert await read(*brought, make_commit(None, "hidden", ROOT)) is None
    child = ObjectId((second := make_commit(FIRST.oid, "second", ROOT)).oid)
    assert await stores.packs.read_first(make_pack([second, *brought[1:]]), "sha1", [child]) is None, "no parent"
    assert await stores.packs.read_first(b"", "sha1", [tip]) is None


@pytest.mark.parametrize(("versions", "is_held"), [(10, True), (100, False)])
async def test_a_first_push_whose_deltas_make_much_is_not_held_in_memory(
    tmp_path: Path, versions: int, is_held: bool
) -> None:
    base = make_file(Random(1).randbytes(8_000))
    files = [make_file(base.body + b"%d" % number) for number in range(versions)]
    root = make_tree({f"f{number:03}": file for number, file in enumerate([base, *files])})
    first = make_commit(None, "first", root)
    data = make_pack([first, root, base, *(Delta(base, file) for file in files)])
    push = await open_stores(tmp_path, GitCommands()).packs.read_first(data, "sha1", [ObjectId(first.oid)])
    assert (push is not None) == is_held


async def test_a_replica_that_is_made_of_a_first_push_in_memory_is_whole_for_git(tmp_path: Path) -> None:
    stores, file = open_stores(tmp_path, GitCommands()), make_file(b"a")
    root = make_tree({"a": file})
    tip = ObjectId((first := make_commit(None, "first", root)).oid)
    push = await stores.packs.read_first(make_pack([first, root, file]), "sha1", [tip], commits=[tip])
    assert push is not None
    round_ = replace(Writes().draft(WriteKind.CREATE, {HEAD: symbolic(MAIN), MAIN: tip}), has_pack=True)
    await stores.packs.take_whole(KEY, round_.round_id, "sha1", stores.packs.join([push], "sha1"))
    await stores.store.prepare(round_)
    await stores.store.apply(round_)
    assert await stores.reader.fsck(KEY) == []
    assert git("show", "HEAD:a", path=Layout(tmp_path).repository(KEY)) == b"a"


async def vote_on_foreign(replica: Replica, parent: GitObject, text: bytes) -> tuple[Round, GitObject, GitObject]:
    """A round that another node leads, with its commit and tree."""
    new = make_file(text)
    root = make_tree({**FILES, "a": new})
    tip = make_commit(parent.oid, "foreign", root)
    round_ = replica.writes.update({MAIN: tip.oid}, has_pack=True)
    pack = write_pack({one.oid: format_entry(KINDS[one.kind], one.body) for one in (tip, root, new)}, "sha1")
    await replica.stores.packs.take_whole(KEY, round_.round_id, "sha1", pack)
    await replica.stores.store.prepare(round_)
    return round_, tip, root


async def is_checked_in_memory(replica: Replica, tip: GitObject, root: GitObject, text: bytes) -> bool:
    """Whether a push of deltas on such a round, whose file has `text`, is checked without a look at the replica's packs."""
    edited = make_file(text + b", edited")
    after = make_tree({**FILES, "a": edited})
    with unreadable(MeshError("the disk was asked")):
        push = await replica.read(
            make_commit(tip.oid, "next", after), Delta(root, after), Delta(make_file(text), edited)
        )
    return push is not None


async def test_rounds_that_others_lead_are_in_memory_when_they_are_applied(replica: Replica) -> None:
    tip = FIRST
    for text in (b"one", b"two"):
        round_, tip, root = await vote_on_foreign(replica, tip, text)
        await replica.stores.store.apply(replica.writes.publish(round_))
        assert not await is_checked_in_memory(replica, tip, root, text), "a vote alone shows nothing"
        replica.stores.packs.note_applied(KEY, round_.round_id)
        assert await is_checked_in_memory(replica, tip, root, text)


def bring(bases: ForeignBases, size_bytes: int, number: int) -> GitObject:
    """A file that came in an applied round of another node."""
    one = make_file(Random(number).randbytes(size_bytes))
    bases.offer(KEY, f"{number}", write_pack({one.oid: format_entry("blob", one.body)}, "sha1"))
    bases.note_applied(KEY, f"{number}")
    return one


def test_packs_of_others_are_few_until_they_are_wanted_small_and_of_their_own_replica_only() -> None:
    bases = ForeignBases()
    files = [bring(bases, 10, number) for number in range(UNOPENED_MAX + 2)]
    assert [bases.find(KEY, one.oid) is not None for one in files] == [False] * 2 + [True] * UNOPENED_MAX
    assert bases.find(KEY._replace(repository="f" * 32), files[-1].oid) is None
    assert bases.find(KEY, bring(bases, PACK_BYTES_MAX, 99).oid) is None


def test_packs_of_others_go_when_two_generations_have_come() -> None:
    bases, files, size_bytes = ForeignBases(), [], PACK_BYTES_MAX // 2
    count = GENERATION_BYTES_MAX // size_bytes
    for number in range(2 * count + 1):
        files.append(bring(bases, size_bytes, number))
        assert bases.find(KEY, files[-1].oid).data == files[-1].body
    assert [bases.find(KEY, files[number].oid) is not None for number in (0, count)] == [False, True]


async def read_edit(replica: Replica) -> tuple[SmallPush, GitObject, GitObject]:
    """A push that edits one file and adds another; it, and both."""
    edited, added = make_file(b"a, edited"), make_file(b"added")
    root = make_tree({**FILES, "a": edited, "n": added})
    push = await replica.read(
        make_commit(FIRST.oid, "second", root), Delta(ROOT, root), Delta(FILES["a"], edited), added
    )
    assert push is not None
    return push, edited, added


async def test_what_a_push_stands_on_is_read_without_git_until_the_replica_is_asked_often(replica: Replica) -> None:
    files = {f"{number}": make_file(b"file %d" % number) for number in range(OFTEN)}
    root = make_tree({**FILES, **files})
    tip = make_commit(FIRST.oid, "many", root)
    await replica.write(WriteKind.UPDATE, {MAIN: ObjectId(tip.oid)}, [tip, root, *files.values()])
    by_git = []
    for name, file in files.items():
        edited = make_file(file.body + b", edited")
        after = make_tree({**FILES, **files, name: edited})
        with patch.object(replica.objects, "read", wraps=replica.objects.read) as read:
            assert await replica.read(make_commit(tip.oid, "edit", after), after, Delta(file, edited)) is not None
        by_git.append(read.called)
    assert by_git == [False] * (OFTEN - 2) + [True] * 2, "the first push has asked for its parent and its tree too"


async def test_a_pack_that_git_indexes_needs_no_second_process_for_what_it_stands_on(replica: Replica) -> None:
    new = make_file(b"new")
    root = make_tree({**FILES, "a": new})
    tip = make_commit(FIRST.oid, "second", root)
    ingest = await replica.stores.packs.open_ingest(KEY, PUSH, "sha1")
    await ingest.write(make_pack([tip, root, new]))
    await ingest.finish()
    with patch.object(GitCommands, "_spawn", side_effect=AssertionError):
        await ingest.check_connected([tip.oid], commits=[tip.oid])
    await ingest.close()


async def test_what_is_not_found_in_the_packs_of_a_rare_replica_is_asked_of_git(replica: Replica) -> None:
    with patch.object(stored_objects, "PACKS_MAX", 0):
        await read_edit(replica)


async def test_a_file_that_came_as_a_delta_stays_in_memory_for_its_next_edit(replica: Replica) -> None:
    push, edited, added = await read_edit(replica)
    recall = replica.objects.memory(KEY)
    assert recall(edited.oid) is None
    replica.stores.packs.note_written(KEY, [push])
    assert (recall(edited.oid).data, recall(added.oid)) == (edited.body, None)


async def long_files(replica: Replica, size_bytes: int) -> Callable[[int], Awaitable[SmallPush | None]]:
    """Put a long file on the default branch; what reads a push that adds a line to it."""
    file = make_file(Random(1).randbytes(size_bytes // 2).hex().encode())
    root = make_tree({**FILES, "a": file})
    tip = make_commit(FIRST.oid, "long", root)
    await replica.write(WriteKind.UPDATE, {MAIN: ObjectId(tip.oid)}, [tip, root, file])

    def read(number: int) -> Awaitable[SmallPush | None]:
        edited = make_file(file.body + b"%d" % number)
        after = make_tree({**FILES, "a": edited})
        commit = make_commit(tip.oid, "edit", after)
        pack = make_pack([commit, after, Delta(file, edited)])
        return replica.stores.packs.read_small(KEY, RoundId(f"{number}"), pack, [ObjectId(commit.oid)])

    return read


async def test_a_long_file_is_made_of_its_delta_beside_the_event_loop(replica: Replica, monkeypatch) -> None:
    read, threads = await long_files(replica, 500_000), []
    monkeypatch.setattr(pack_parser, "deflate", lambda data, **_: threads.append(get_ident()) or zlib.compress(data))
    push = await read(1)
    assert 250 * push.size_bytes < push.stored_bytes
    assert threads
    assert get_ident() not in threads


async def test_pushes_that_edit_a_file_of_megabytes_wait_for_room(replica: Replica, monkeypatch) -> None:
    monkeypatch.setattr(small_room, "BYTES_MAX", 3 * CONTENT_BYTES_MAX)
    read, release = await long_files(replica, CONTENT_BYTES_MAX + 2), partial(replica.stores.packs.release_small, KEY)
    with unreadable(MeshError("no answer")):
        assert await read(99) is None, "it keeps no room"
    assert None not in [await read(number) for number in range(2)]
    gone, given_and_gone, third = (asyncio.ensure_future(read(number)) for number in (2, 3, 4))
    await asyncio.sleep(0)
    assert await replica.read(make_commit(FIRST.oid, "short", ROOT)) is not None
    gone.cancel()
    await asyncio.wait([gone])
    assert not given_and_gone.done()
    release("0")
    given_and_gone.cancel()
    assert await third is not None
    monkeypatch.setattr(small_room, "WAIT_MS", 0)
    assert await read(5) is None, "git takes it in"
    zeros = make_file(bytes(CONTENT_BYTES_MAX - 500))
    root = make_tree({"zeros": zeros})
    whole = (make_commit(FIRST.oid, "whole", root), root, zeros)
    assert await replica.read(*whole) is None
    release("1")
    assert await replica.read(*whole) is not None


async def test_a_longer_file_is_left_to_git_unread(replica: Replica) -> None:
    read = await long_files(replica, LONG_BYTES_MAX)
    with unreadable(AssertionError()):
        assert await read(1) is None


@pytest.mark.parametrize(("files", "is_in_memory"), [(10_000, True), (16_000, False)])
async def test_a_push_may_change_a_long_directory(replica: Replica, files: int, is_in_memory: bool) -> None:
    entries = {f"{number:08}": FILES["a"] for number in range(files)}
    before, after = make_tree(entries), make_tree({**entries, "new": FILES["a"]})
    tip = make_commit(FIRST.oid, "long", before)
    await replica.write(WriteKind.UPDATE, {MAIN: ObjectId(tip.oid)}, [tip, before])
    push = await replica.read(make_commit(tip.oid, "one more", after), Delta(before, after))
    assert (push is not None) is is_in_memory


async def test_a_parent_that_is_no_commit_is_left_to_git(replica: Replica) -> None:
    file, tree = make_file(b"new"), make_tree({})
    for wrong in (file, tree):
        assert await replica.read(make_commit(wrong.oid, "brought", tree), *{tree, wrong}) is None
    await replica.write(WriteKind.UPDATE, {RefName("refs/tags/file"): ObjectId(file.oid)}, [file])
    assert await replica.read(make_commit(file.oid, "named", tree), tree) is None


async def test_a_squash_has_the_files_of_a_branch_for_as_long_as_that_is_there(replica: Replica) -> None:
    file = make_file(b"of the side")
    side = make_commit(FIRST.oid, "side", tree := make_tree({**FILES, "new": file}))
    await replica.write(WriteKind.UPDATE, {SIDE: side.oid}, [side, tree, file])
    squash = make_commit(FIRST.oid, "squash", squashed := make_tree({**FILES, "new": file, "own": FILES["a"]}))
    read = partial(
        replica.stores.packs.read_small, KEY, PUSH, make_pack([squash, squashed]), [squash.oid], names=[MAIN]
    )
    assert await read() is None
    push = await read(near=[FIRST.oid, side.oid])
    assert await push.stands_firm()
    await replica.write(WriteKind.UPDATE, {SIDE: FIRST.oid}, [FIRST])
    assert not await push.stands_firm()
    assert await read(near=[side.oid]) is None
