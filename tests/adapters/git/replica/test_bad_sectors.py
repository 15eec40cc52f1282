"""A bad sector in an index that has lain on disk is an error: in a file that is mapped it would end the node."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from meshnode.core.refs import RefEdit
from meshnode.git.replica.loose_refs import are_brought
from meshnode.git.replica.object_ids import object_id
from meshnode.git.replica.pack_names import HEAD_BYTES, first_missing
from meshnode.git.replica.pack_parser import format_entry
from meshnode.git.replica.pack_writer import write_pack

BLOBS = {object_id("sha1", "blob", b"%d" % number): format_entry("blob", b"%d" % number) for number in range(6_000)}
SECTOR = 4_096


@pytest.fixture
def pack(tmp_path: Path, monkeypatch) -> Path:
    """Reads stop short of the sector of its index that has the last id, as on Linux, and fail in it."""
    whole, pread = write_pack(BLOBS, "sha1"), os.pread
    (tmp_path / "a.pack").write_bytes(whole.data)
    (tmp_path / "a.idx").write_bytes(whole.index)
    bad = (HEAD_BYTES + 20 * len(BLOBS) - 1) // SECTOR * SECTOR

    def read(descriptor: int, size: int, offset: int) -> bytes:
        if os.fstat(descriptor).st_size != len(whole.index) or offset >= bad + SECTOR:
            return pread(descriptor, size, offset)
        if offset >= bad:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return pread(descriptor, min(size, bad - offset), offset)

    monkeypatch.setattr(os, "pread", read)
    return tmp_path / "a"


def test_in_the_pack_of_a_vote(pack: Path) -> None:
    assert are_brought([RefEdit("refs/tags/a", None, min(BLOBS))], str(pack), 20)
    with pytest.raises(OSError, match="Input/output"):
        are_brought([RefEdit("refs/tags/a", None, max(BLOBS))], str(pack), 20)


def test_in_a_pack_that_is_combined(pack: Path) -> None:
    with pytest.raises(OSError, match="Input/output"):
        first_missing(f"{pack}.idx", [f"{pack}.idx"], 20)
