"""Files of git's, whole and harmed, against their own checksums."""

import asyncio
import hashlib
import zlib
from pathlib import Path
from random import Random

import pytest

from meshnode.git.disk import checksums
from meshnode.git.disk.checksums import is_sound

CONTENT = Random(1).randbytes(1_500_000) + bytes(3 << 20)
"""Several chunks, of which one inflates to more than a chunk."""
HARMS = {
    "none": lambda data: data,
    "a bit": lambda data: data[:1_200_000] + bytes([data[1_200_000] ^ 1]) + data[1_200_001:],
    "cut short": lambda data: data[:-1],
    "emptied": lambda _: b"",
}


@pytest.mark.parametrize("harm", HARMS)
@pytest.mark.parametrize(
    ("name", "object_format"), [("pack/a.pack", "sha1"), ("pack/a.idx", "sha256"), ("ab/cd", "sha1")]
)
async def test_only_what_is_as_it_was_written_is_sound(tmp_path, name, object_format, harm):
    path = tmp_path / name
    path.parent.mkdir()
    data = CONTENT + hashlib.new(object_format, CONTENT).digest() if path.suffix else zlib.compress(CONTENT, 1)
    path.write_bytes(HARMS[harm](data))
    assert await is_sound(path, object_format) is (harm == "none")


async def test_what_upkeep_has_removed_is_no_damage(tmp_path):
    assert await is_sound(tmp_path / "a.bitmap", "sha1")


async def test_a_check_that_is_given_up_closes_its_file(tmp_path, monkeypatch):
    async def cancelled_after(step):
        step()
        raise asyncio.CancelledError

    path = tmp_path / "a.pack"
    path.write_bytes(CONTENT)
    monkeypatch.setattr(checksums, "on_disk", cancelled_after)
    with path.open("rb") as file, monkeypatch.context() as patch:
        patch.setattr(Path, "open", lambda *_: file)
        with pytest.raises(asyncio.CancelledError) as kept:
            await is_sound(path, "sha1")
        assert file.closed, f"also while somebody holds {kept.typename}"
