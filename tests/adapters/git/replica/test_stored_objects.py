"""Objects read from a replica's packs without a process: what git says they are, or left to git."""

from __future__ import annotations

import asyncio
import errno
import os
import threading
from pathlib import Path
from random import Random
from unittest.mock import patch

import pytest

from meshnode.git.disk.file_bytes import BLOCK_BYTES, FileBytes
from meshnode.git.disk.layout import Layout
from meshnode.git.disk.threads import THREADS_MAX, in_thread
from meshnode.git.process.object_pool import IDLE_MAX
from meshnode.git.replica.packs import BRIEF_DELTA_BYTES_MAX, BRIEF_DELTAS_MAX
from meshnode.git.replica.stored_objects import BYTES_MAX, OBJECTS_MAX, OFTEN, StoredObjects
from tests.adapters.git.replica.conftest import Site
from tests.adapters.git.replica.costly_packs import chain, pack_of
from tests.chaos.packs import Delta, make_file, make_pack
from tests.contract.replica_fixtures import KEY, git


class Shelf:
    """A replica's directory that is given packs as they are."""

    def __init__(self, data: Path) -> None:
        self.layout = Layout(data)
        self.path = self.layout.repository(KEY)
        self.path.mkdir(parents=True)
        git("init", "-q", "--bare", git_dir=self.path)

    def add(self, pack: bytes, *options: str) -> Path:
        name = git("index-pack", "--stdin", *options, git_dir=self.path, stdin=pack).split()[1].decode()
        path = self.layout.packs(KEY) / f"pack-{name}.pack"
        for one in (path, path.with_suffix(".idx")):
            one.chmod(0o644)
        return path

    async def read(self, *files, key=KEY, bytes_max: int = 1 << 30) -> list[bytes | None]:
        found = await StoredObjects(self.layout).read(key, [one.oid for one in files], bytes_max=bytes_max)
        return [raw and raw.data for raw in found]


@pytest.fixture
def shelf(tmp_path: Path) -> Shelf:
    return Shelf(tmp_path)


async def test_every_object_is_what_git_says_in_many_packs_and_in_one(site: Site, tmp_path: Path) -> None:
    git("config", "receive.unpackLimit", "1", git_dir=site.replica)
    for tip in site.commits[9::10]:
        site.stand_at(tip)
    stored = StoredObjects(Layout(tmp_path / "data"))
    for _ in range(2):
        oids = git("rev-list", "--objects", "--no-object-names", "--all", git_dir=site.replica).decode().split()
        assert len(oids) > OBJECTS_MAX
        for first in range(0, len(oids), OBJECTS_MAX):
            asked = oids[first : first + OBJECTS_MAX]
            wanted = await site.objects.read(KEY, asked, bytes_max=BYTES_MAX)
            assert await stored.read(KEY, asked, bytes_max=BYTES_MAX) == wanted
        git("repack", "-adfq", git_dir=site.replica)


@pytest.mark.parametrize("index", ["2", "2,64"], ids=["short offsets", "long offsets"])
async def test_an_index_of_many_blocks_is_searched(shelf: Shelf, index: str) -> None:
    files = [make_file(b"%d" % number) for number in range(3_000)]
    shelf.add(make_pack(files), f"--index-version={index}")
    asked = Random(1).sample(files, OBJECTS_MAX - 1)
    assert await shelf.read(*asked, make_file(b"absent")) == [*(one.body for one in asked), None]


async def test_a_fork_finds_its_parents_objects_and_no_other_replica_does(shelf: Shelf) -> None:
    file = make_file(b"of the parent")
    shelf.add(make_pack([file]))
    fork, other = KEY._replace(repository="f" * 32), KEY._replace(repository="e" * 32)
    for key in (fork, other):
        shelf.layout.repository(key).mkdir()
        git("init", "-q", "--bare", git_dir=shelf.layout.repository(key))
    (shelf.layout.objects(fork) / "info" / "alternates").write_text(shelf.layout.alternate_lines(fork, shelf.path))
    assert await shelf.read(file, key=fork) == [file.body]
    assert await shelf.read(file, key=other) == [None]


async def test_what_costs_much_is_left_to_git(shelf: Shelf) -> None:
    shelf.add(pack_of(chain(BRIEF_DELTAS_MAX + 1)))
    assert await shelf.read(make_file(b"%d" % BRIEF_DELTAS_MAX)) == [b"%d" % BRIEF_DELTAS_MAX]
    assert await shelf.read(make_file(b"%d" % (BRIEF_DELTAS_MAX + 1))) == [None]

    base = make_file(b"base")
    grown, huge = make_file(base.body + bytes(BRIEF_DELTA_BYTES_MAX)), make_file(bytes(BYTES_MAX + 1))
    shelf.add(make_pack([base, Delta(base, grown), huge]))
    assert [await shelf.read(one) for one in (base, grown, huge)] == [[base.body], [None], [None]]
    assert await shelf.read(base, make_file(b"0"), bytes_max=5) == [b"base", b"0"]
    assert None in await shelf.read(base, make_file(b"0"), bytes_max=4)
    assert await shelf.read(*[base] * (OBJECTS_MAX + 1)) == [None] * (OBJECTS_MAX + 1)


async def test_damage_never_gives_another_content(shelf: Shelf) -> None:
    chance, base = Random(2), make_file(b"a line\n" * 9)
    files = [base, *(make_file(base.body + b"%d" % number) for number in range(4))]
    pack = shelf.add(make_pack([base, *(Delta(base, one) for one in files[1:])]))
    missed = 0
    for path, first in ((pack, 0), (pack.with_suffix(".idx"), 0), (pack.with_suffix(".idx"), 1_032)):
        sound = path.read_bytes()
        for _ in range(150):
            at, length = chance.randrange(first, len(sound)), chance.choice([1, 4, 40])
            put = chance.choice([bytes(length), b"\xff" * length, chance.randbytes(length)])
            path.write_bytes(sound[:at] + chance.choice([put + sound[at + length :], put + sound[at + length :], b""]))
            for file in files:
                (found,) = await shelf.read(file)
                assert found in {file.body, None}
                missed += found is None
        path.write_bytes(sound)
    assert missed > 100


async def test_an_index_that_names_another_entry_is_not_believed(shelf: Shelf) -> None:
    files = [make_file(b"one"), make_file(b"two")]
    index = shelf.add(make_pack(files)).with_suffix(".idx")
    sound = index.read_bytes()
    index.write_bytes(sound[:-48] + sound[-44:-40] + sound[-48:-44] + sound[-40:])
    assert await shelf.read(*files) == [None, None]


def open_files() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


async def test_a_bad_sector_erased_blocks_and_a_pack_that_has_gone_are_left_to_git(shelf: Shelf) -> None:
    file = make_file(b"one")
    pack = shelf.add(make_pack([file]))
    await shelf.read(file)
    open_before = open_files()
    with patch.object(os, "pread", side_effect=OSError(errno.EIO, "Input/output error")):
        assert await shelf.read(file) == [None]
    pack.write_bytes(b"\xff" * (4 << 20))
    with patch.object(os, "pread", wraps=os.pread) as pread:
        assert await shelf.read(file) == [None]
    assert pread.call_count == 2, "a length without an end is not put together"
    pack.unlink()
    pack.symlink_to("gone")
    assert await shelf.read(file) == [None]
    assert open_files() <= open_before


@pytest.mark.parametrize(("count", "is_rare"), [(IDLE_MAX, False), (IDLE_MAX + 1, True)])
def test_replicas_stay_rare_where_more_take_turns_than_can_keep_a_process(
    shelf: Shelf, count: int, is_rare: bool
) -> None:
    stored, keys = StoredObjects(shelf.layout), [KEY._replace(repository=f"{number:032x}") for number in range(count)]
    turns = [{stored.is_rare(key) for key in keys} for _ in range(OFTEN + 1)]
    assert turns == [{True}] * OFTEN + [{is_rare}]


def test_a_file_is_sliced_as_its_bytes_are(tmp_path: Path) -> None:
    chance = Random(3)
    data = chance.randbytes(3 * BLOCK_BYTES + 5)
    (tmp_path / "file").write_bytes(data)
    with FileBytes(f"{tmp_path}/file") as file:
        assert (len(file), file.whole(), file[:], file[len(data) - 1]) == (len(data), None, data, data[-1])
        for _ in range(500):
            start = chance.randrange(len(data) + 9)
            end = start + chance.choice([0, 1, 20, BLOCK_BYTES, 2 * BLOCK_BYTES])
            assert file[start:end] == data[start:end]
        with pytest.raises(IndexError):
            file[len(data)]


async def test_questions_that_wait_for_a_slow_disk_leave_threads_to_votes(shelf: Shelf) -> None:
    stored, goes_on = StoredObjects(shelf.layout), threading.Event()
    with patch("meshnode.git.replica.stored_objects._read", lambda *_: goes_on.wait() and {}):
        asking = asyncio.gather(*(stored.read(KEY, ["1" * 40], bytes_max=1) for _ in range(THREADS_MAX)))
        await asyncio.sleep(0)
        vote = in_thread(goes_on.set)
        done, _ = await asyncio.wait([vote], timeout=20)
        goes_on.set()
        await asking
    assert done
