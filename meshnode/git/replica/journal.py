"""Rounds a replica voted for, and their packs: durable before the vote, gone after commit or abort.

    <round>.json   <SHA-256 of the rest> <pack id, or - for none> <JSON of the round> LF
    <round>.pack, <round>.idx   complete, but where git does not look
    <round>.packed, <round>.loose   the references that a fork inherits (`inheritance.py`)

The pack lies in the journal's own directory so that one directory sync covers it and the record. A pack without a
record was never promised to anyone.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt, MeshError
from meshnode.base.ids import RoundId, parse_object_id, parse_round_id
from meshnode.base.structs import struct
from meshnode.core.round import Round, decode_round, encode_round
from meshnode.git.disk import durable
from meshnode.git.disk.durable import Place
from meshnode.git.disk.files import read_file, sync_directory, sync_new, write_new
from meshnode.ports import WholePack
from meshnode.presence import is_there, paths_in

NO_PACK: Final = "-"
PACKED: Final = ".packed"
LOOSE: Final = ".loose"
HASH_BYTES: Final = {"sha1": 20, "sha256": 32}
"""Length of an object id, which is also that of the checksums in packs."""


@struct()
class JournalRecord:
    """A prepared round and the pack it brings, "" for none."""

    round: Round
    pack_id: str


def write_record(directory: Path, record: JournalRecord, unsynced: Sequence[str] = ()) -> None:
    """Keep a record: durable bytes, together with those of its `unsynced` objects; the caller syncs the directory."""
    path = f"{directory}/{record.round.round_id}.json"
    temporary = f"{path}.tmp"
    write_new(temporary, format_record(record))
    sync_new([*unsynced, temporary], ())
    durable.rename(temporary, path)


def write_first_record(directory: Place, record: JournalRecord) -> str:
    """Put a record where nobody looks yet; its file, which the caller syncs with all else."""
    path = f"{directory}/{record.round.round_id}.json"
    write_new(path, format_record(record))
    return path


def format_record(record: JournalRecord) -> bytes:
    """What a record's file holds."""
    body = f"{record.pack_id or NO_PACK} ".encode() + encode_round(record.round)
    return hashlib.sha256(body).hexdigest().encode() + b" " + body + b"\n"


def read_record(directory: Path, round_id: RoundId) -> JournalRecord | None:
    """The record of one round, None where there is none. Raises Corrupt."""
    found = read_encoded(directory, round_id)
    return None if found is None else JournalRecord(decode_round(found[1]), found[0])


def read_encoded(directory: Path, round_id: RoundId) -> tuple[str, bytes] | None:
    """The same for whoever knows the round: the pack's id, and the round's JSON. Raises Corrupt."""
    data = read_file(f"{directory}/{round_id}.json")
    return None if data is None else parse_record(data, round_id)


def parse_record(data: bytes, round_id: RoundId) -> tuple[str, bytes]:
    """`read_encoded` of what a record's file holds."""
    checksum, _, body = data.removesuffix(b"\n").partition(b" ")
    if hashlib.sha256(body).hexdigest().encode() != checksum:
        raise Corrupt("journal record is damaged", round=round_id)
    pack_id, _, encoded = body.partition(b" ")
    if f'"round_id":"{round_id}"'.encode() not in encoded:
        raise Corrupt("journal record is of another round", round=round_id)
    return "" if pack_id == NO_PACK.encode() else _checked_pack_id(pack_id), encoded


def read_journal(directory: Path) -> list[JournalRecord]:
    """Every record. Raises Corrupt where one cannot be read back."""
    records = [read_record(directory, round_id) for round_id, suffix in _files(directory) if suffix == ".json"]
    return [record for record in records if record is not None]


def take_pack(quarantine: Path | None, directory: Path, round_: Round) -> str:
    """Move the complete pack of a quarantine beside the journal; its id. Repeatable; the caller syncs the directory.

    Raises:
        Corrupt: there is no complete pack, neither in the quarantine nor here already.
    """
    pack, index = directory / f"{round_.round_id}.pack", directory / f"{round_.round_id}.idx"
    found = None if quarantine is None else find_complete_pack(quarantine)
    if found is not None:
        durable.rename(found[0], pack)
        durable.rename(found[1], index)
    if not is_there(pack) or not is_there(index):
        raise Corrupt("quarantine holds no complete pack", round=round_.round_id, repository=round_.repository)
    return pack_id_of(index, round_.object_format)


def keep_pack(directory: Place, round_id: RoundId, pack: WholePack) -> list[str]:
    """Put a pack in memory beside the journal; its files, which the caller syncs. Repeatable."""
    files = {f"{directory}/{round_id}.pack": pack.data, f"{directory}/{round_id}.idx": pack.index}
    for path, data in files.items():
        try:
            descriptor = durable.create(path, os.O_WRONLY | os.O_EXCL, 0o444)
        except FileExistsError:
            durable.unlink(path)
            descriptor = durable.create(path, os.O_WRONLY | os.O_EXCL, 0o444)
        try:
            durable.write(descriptor, path, data)
        finally:
            os.close(descriptor)
    return list(files)


def move_pack(source: Place, pack_directory: Path, pack_id: str) -> None:
    """Let git see `source`.pack, and then `source`.idx, which makes it known. Repeatable, durable.

    Raises:
        Corrupt: the pack is neither here nor where it belongs.
    """
    for suffix in (".pack", ".idx"):
        here, there = f"{source}{suffix}", f"{pack_directory}/pack-{pack_id}{suffix}"
        if is_there(here):
            durable.rename(here, there)
        elif not is_there(there):
            raise Corrupt("journal holds no complete pack for the round", pack=pack_id)
    sync_directory(pack_directory)


def find_complete_pack(quarantine: Path) -> tuple[Path, Path] | None:
    """The pack and index in a quarantine, None where they are not both there."""
    for index in paths_in(quarantine / "objects" / "pack", "pack-*.idx"):
        pack = index.with_suffix(".pack")
        if is_there(pack):
            return pack, index
    return None


def drop_record(directory: Path, round_id: RoundId) -> None:
    """Forget a round: the record first, so that no record is ever without its pack. Repeatable, not synced."""
    for suffix in (".json", ".json.tmp", ".idx", ".pack", PACKED, LOOSE):
        durable.unlink(directory / f"{round_id}{suffix}", is_missing_fine=True)


def drop_applied(directory: Path, round_: Round) -> None:
    """Forget a round whose pack, if it has one, is published. Repeatable, not synced."""
    for suffix in (".json", PACKED, LOOSE) if round_.inherited else (".json",):
        durable.unlink(f"{directory}/{round_.round_id}{suffix}", is_missing_fine=True)


def drop_strays(directory: Path) -> None:
    """Remove packs and temporary files that no record names."""
    files = list(_files(directory))
    named = {round_id for round_id, suffix in files if suffix == ".json"}
    for round_id, suffix in files:
        if round_id not in named or suffix.endswith(".tmp"):
            durable.unlink(directory / f"{round_id}{suffix}", is_missing_fine=True)


def pack_id_of(index: Path, object_format: str) -> str:
    """The id of the pack that an index belongs to: the last checksum but one. Source: gitformat-pack(5)."""
    length = HASH_BYTES[object_format]
    with index.open("rb") as file:
        if index.stat().st_size < 2 * length:
            raise Corrupt("pack index is cut short", path=index.name)
        file.seek(-2 * length, os.SEEK_END)
        return file.read(length).hex()


def _checked_pack_id(raw: bytes) -> str:
    text = raw.decode("ascii", "replace")
    try:
        return parse_object_id(text)
    except MeshError as error:
        raise Corrupt("journal record names no pack", pack=text[:64]) from error


def _files(directory: Path) -> Iterator[tuple[RoundId, str]]:
    """Files named after a round, with what follows the id."""
    for path in paths_in(directory):
        stem, dot, rest = path.name.partition(".")
        try:
            yield parse_round_id(stem), dot + rest
        except MeshError:
            continue
