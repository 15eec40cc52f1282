"""Many objects of a workshop take few files, are there for git and for workers, and leave it as small as git makes them."""

import inspect
from random import Random

import pytest

from meshnode.base.errors import Corrupt
from meshnode.git.build.scratch_objects import PACKED_BYTES_MAX, PACKED_MIN, ScratchObjects
from meshnode.git.build.workshop import INLINE_BYTES_MAX
from meshnode.ports import Favour, ObjectKind
from tests.adapters.git.build.test_held_objects import at_work
from tests.adapters.git.sample import git


@pytest.mark.parametrize("object_format", ["sha1", "sha256"])
async def test_a_thousand_files_take_a_few_and_are_read_and_merged(tmp_path, object_format):
    chance = Random(1)
    sizes = [*range(500), PACKED_BYTES_MAX, PACKED_BYTES_MAX + 1, INLINE_BYTES_MAX + 1, *range(500)]
    files = {b"d%d/f%d" % (number % 300, number): chance.randbytes(size) for number, size in enumerate(sizes)}
    files[b"again"] = files[b"d9/f9"]
    async with at_work(tmp_path, object_format) as work:
        many = await work.commit([work.main], *files.items())
        sides = [await work.commit([many], (b"d7/" + name, name)) for name in (b"ours", b"theirs")]
        files |= {b"d7/ours": b"ours", b"d7/theirs": b"theirs"}
        merged = await work.workshop.merges.merge(*sides, Favour.NONE)
        place = await work.workshop.directory()
        assert len(list(place.glob("objects/*/*"))) < 50
        git("verify-pack", *map(str, place.glob("objects/pack/*.idx")), path=place)
        rows = [line.split() for line in git("ls-tree", "-r", merged.tree, path=place).splitlines()]
        oids = {row[3]: row[2].decode() for row in rows}
        assert {path: await work.workshop.read(oids[path], ObjectKind.BLOB) for path in files} == files
        assert not await work.is_packed_in_memory(many, [work.main])


async def test_similar_files_leave_as_deltas_and_deflated_as_by_git(tmp_path):
    text = inspect.getsource(inspect).encode()
    files = [(b"%d" % number, text[number // 10 * 3_000 :][:3_000] + b"%d" % number) for number in range(300)]
    async with at_work(tmp_path) as work:
        tip = await work.commit([], *files)
        pack = b"".join([piece async for piece in work.workshop.pack(tip, [])])
        git("unpack-objects", path=work.site.path, stdin=pack)
        options = ("--revs", "--stdout", "--delta-base-offset")
        assert len(pack) < 1.1 * len(git("pack-objects", *options, path=work.site.path, stdin=f"{tip}\n".encode()))


def test_an_entry_that_was_cut_short_or_changed_is_damage(tmp_path):
    scratch = ScratchObjects(tmp_path, "sha1")
    *_, last = scratch.write({}, [(ObjectKind.BLOB, b"%d" % number) for number in range(PACKED_MIN)])
    (path,) = tmp_path.glob("pack/*.pack")
    whole = path.read_bytes()
    flipped = [whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :] for at in range(-24, -20)]  # in its checksum
    for damaged in (whole[:-28], *flipped):
        path.write_bytes(damaged)
        with pytest.raises(Corrupt):
            scratch.read(last)
