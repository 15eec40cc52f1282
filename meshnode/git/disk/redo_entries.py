"""What the redo log says of a replica's files, and how that lies in a file of the log.

    entry = <length of the rest, CRC-32 of the file's name and the rest: 4 bytes each, big-endian> <JSON> LF <bytes of each file>
    JSON  = {"log": <the end of the file's name>, "synced": <how far the file was durable then>,
             "v", "partition", "repository", "files": [[name, offset, length or null or another name], ...]}

Another name stands for the bytes that an earlier entry in the same file of the log gave that file of the replica last.
An entry without files voids those of its replica before it. The file's name is in the checksum because a file system may show, after
a power cut, what blocks held before: entries of a file that is gone. A file ends at the first entry that does not hold, unless a later one
says that it was synced: that is damage, and only what it has hit is left out. "log" is how those are found; no pusher can know it.
"""

from __future__ import annotations

import logging
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from functools import partial
from struct import Struct
from typing import Final

from isal.isal_zlib import crc32

from meshnode.base.errors import Corrupt
from meshnode.base.ids import parse_partition_id, parse_repository_id
from meshnode.base.structs import struct
from meshnode.core.decoding import Fields, decode
from meshnode.core.formats import REDO_LOG
from meshnode.core.keys import encode_json
from meshnode.core.round import ReplicaKey

log = logging.getLogger("meshnode.git")

_HEADER: Final = Struct(">II")
_OBJECTS: Final = "objects/"
_NAME_END: Final = 12
_WHAT: Final = "entry of the redo log"


@struct()
class FileState:
    """What one file of a replica is to be."""

    name: str
    """Relative to the replica's directory; that of a directory ends with a slash."""
    data: bytes | None
    """All that the file holds from `offset` on; None: there is no such file."""
    offset: int = 0
    moved_from: str = ""
    """A file that the log was last told to have all of `data`; then an entry may do without the bytes."""


Entry = tuple[ReplicaKey, Sequence[FileState]]
Files = dict[str, FileState]
"""By name, in the order in which they are to be written."""


def format_entry(
    key: ReplicaKey, files: Sequence[FileState], log_name: str, named: Container[str] = (), synced: int = 0
) -> bytes:
    """An entry for the file of the log that has this name, is `synced` so far, and whose entries of the replica have `named` some files."""
    listed: list[tuple[str, int, int | str | None]] = []
    contents = []
    for one in files:
        if one.data is None:
            listed.append((one.name, one.offset, None))
        elif one.moved_from in named:
            listed.append((one.name, one.offset, one.moved_from))
        else:
            listed.append((one.name, one.offset, len(one.data)))
            contents.append(one.data)
    told = encode_json(
        {
            "log": log_name[-_NAME_END:],
            "synced": synced,
            "v": REDO_LOG,
            "partition": key.home,
            "repository": key.repository,
            "files": listed,
        }
    )
    body = b"".join([told, b"\n", *contents])
    return _HEADER.pack(len(body), crc32(body, crc32(log_name.encode()))) + body


def parse_entries(data: bytes, log_name: str) -> Iterator[Entry]:
    """The entries of a file of the log. Raises Corrupt: one holds, and was not written by this program."""
    places = list(_find_entries(data, log_name))
    earlier: dict[tuple[ReplicaKey, str], bytes] = {}
    at, is_damaged = 0, False
    for start, end in places:
        if start != at:
            if at >= decode(_parts(data, *places[-1])[0], _WHAT, lambda fields: fields.number("synced")):
                return
            log.error("redo_log_damaged", extra={"file": log_name, "offset": at, "bytes": start - at})
            is_damaged = True
        at = end
        told, contents = _parts(data, start, end)
        if (entry := decode(told, _WHAT, partial(_entry, contents, earlier))) is not None:
            earlier.update({(entry[0], one.name): one.data for one in entry[1] if one.data is not None})
            yield entry
        elif not is_damaged:
            raise Corrupt(f"{_WHAT} names bytes that no earlier one has", file=log_name, offset=start)


def _find_entries(data: bytes, log_name: str) -> Iterator[tuple[int, int]]:
    """Where all begin and end that hold, also behind others."""
    beginning = encode_json({"log": log_name[-_NAME_END:]}).removesuffix(b"}")
    start, view, of_name = 0, memoryview(data), crc32(log_name.encode())
    while 0 <= start <= len(data) - _HEADER.size:
        length, checksum = _HEADER.unpack_from(data, start)
        end = start + _HEADER.size + length
        if length and end <= len(data) and crc32(view[end - length : end], of_name) == checksum:
            yield start, end
            start = end
        else:
            start = data.find(beginning, start + _HEADER.size + 1) - _HEADER.size


def _parts(data: bytes, start: int, end: int) -> tuple[bytes, bytes]:
    told, _, contents = data[start + _HEADER.size : end].partition(b"\n")
    return told, contents


def fold_entries(entries: Iterable[Entry]) -> dict[ReplicaKey, Files]:
    """What the files of each replica are to be after all entries.

    Behind one that was lost only objects are taken: the replica stays at the round before, and is found to be behind.
    """
    folded: dict[ReplicaKey, Files] = {}
    broken: set[ReplicaKey] = set()
    for key, files in entries:
        if not files:
            folded.pop(key, None)
            broken.discard(key)
            continue
        known = folded.setdefault(key, {})
        if key not in broken and any(_leaves_gap(known.get(one.name), one) for one in files):
            log.error("redo_log_lost_rounds", extra={"repository": key.repository})
            broken.add(key)
        fold_files(known, [one for one in files if one.name.startswith(_OBJECTS)] if key in broken else files)
    return folded


def _leaves_gap(before: FileState | None, later: FileState) -> bool:
    return before is not None and later.offset > before.offset + len(before.data or b"")


def fold_files(known: Files, later: Iterable[FileState]) -> None:
    """Make `known` say what files are to be after a later step. Directories stay before what is in them."""
    for one in later:
        before = known.get(one.name) if one.name.endswith("/") else known.pop(one.name, None)
        if before is None or before.data is None or one.data is None or one.offset <= before.offset:
            known[one.name] = one
        else:
            known[one.name] = FileState(one.name, before.data[: one.offset - before.offset] + one.data, before.offset)


def _entry(contents: bytes, earlier: Mapping[tuple[ReplicaKey, str], bytes], fields: Fields) -> Entry | None:
    """None: a file is to be what no earlier entry has."""
    key = ReplicaKey(parse_partition_id(fields.number("partition")), fields.parsed("repository", parse_repository_id))
    files, at = [], 0
    for name, offset, length in fields.items("files"):
        one = Fields({"name": name, "offset": offset, "length": length})
        if {"", ".", ".."} & set(one.text("name").removesuffix("/").split("/")) or "\0" in name:
            raise ValueError("a name leads out of its replica")
        if isinstance(length, str):
            data = earlier.get((key, length))
            if data is None:
                return None
        else:
            data = None if one.optional_number("length") is None else contents[at : at + length]
            at += length or 0
        files.append(FileState(name, data, one.number("offset")))
    if at != len(contents):
        raise ValueError("lengths do not add up")
    return key, files
