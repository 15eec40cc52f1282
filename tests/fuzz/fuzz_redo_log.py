"""The redo log after damage: the entries read back are among those that were written, and none names a file outside of its replica."""

from __future__ import annotations

import json
import struct
from pathlib import PurePosixPath
from zlib import crc32

from hypothesis import strategies as st

from meshnode.base.errors import Corrupt
from meshnode.git.disk.redo_entries import FileState, fold_entries, format_entry, parse_entries
from tests.contract.replica_fixtures import FORK, KEY
from tests.fuzz.inputs import Draw, damaged

NAME = "000000000001-" + "a" * 32
WRITTEN = [
    (KEY, [FileState("mesh/", b""), FileState("mesh/history", b"one\n"), FileState("refs/heads/ü", b"\n\0")]),
    (FORK, [FileState("mesh/history", b"two\n", 4), FileState("mesh/journal/a.json", None)]),
    (KEY, []),
    (KEY, [FileState("HEAD", b"one\n")]),
]
GOOD = b"".join(format_entry(key, files, NAME) for key, files in WRITTEN[:-1])
GOOD += format_entry(KEY, [FileState("HEAD", b"one\n", 0, "mesh/history")], NAME, {"mesh/history"}, len(GOOD))

_NUMBERS = st.sampled_from([0, 1, 2, -1, None, True, "1", 1 << 70])
_NAMES = st.sampled_from(["HEAD", "a/", "a/b", "/etc/a", "../a", "a/../../b", "", "a//b", "a\0", 7])
_FILES = st.lists(st.tuples(_NAMES, st.just(0) | _NUMBERS, st.just(2) | _NUMBERS), max_size=2)


def _told(files: list[object]) -> bytes:
    return b"\0" + json.dumps({"v": 5, "partition": 7, "repository": KEY.repository, "files": files}).encode() + b"\nab"


EXAMPLES = st.builds(_told, _FILES) | st.binary(max_size=12).map(lambda data: b"\1" + data)


def check_redo_log(data: bytes) -> None:
    draw = Draw(data)
    if draw.number(2):
        bad = damaged(GOOD, draw)
        found = list(parse_entries(bad, NAME))
        assert all(entry in WRITTEN for entry in found)
        assert found == WRITTEN or not bad.startswith(GOOD)
        assert list(parse_entries(bad, NAME.replace("a", "b"))) == [], "what a block held for another file"
        return
    body = draw.rest()
    try:
        folded = fold_entries(
            parse_entries(struct.pack(">II", len(body), crc32(body, crc32(NAME.encode()))) + body, NAME)
        )
    except Corrupt:
        return
    for one in (one for files in folded.values() for one in files.values()):
        path = PurePosixPath(one.name)
        assert path.parts
        assert not path.is_absolute()
        assert ".." not in path.parts
        assert one.offset >= 0
