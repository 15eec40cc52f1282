"""A pack on its way in at a participant: bytes to a file, completed and checked by what the coordinator found out.

    write(raw) ... finish(fix): header patched, cut at body_end, tail appended, trailer checked against the bytes
    write_index(...): with its last byte, the index is checked against itself and the pack, both are synced and named
    finish_index(): they are kept

No process runs. That the objects' content matches their names is the coordinator's word: it indexed them, the
connection is authenticated, and scrubbing checks it later (it costs 48 times as much; see the measurements).

Source: gitformat-pack(5).
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Awaitable, Callable
from typing import Final

from meshnode.base.errors import Corrupt, Fenced, InvalidRequest, MeshError, pack_too_large
from meshnode.base.ids import parse_object_id
from meshnode.git.disk import durable
from meshnode.git.disk.files import on_disk, read_at
from meshnode.git.disk.pacing import PIECE_BYTES, hand_over, in_bulk
from meshnode.git.replica.journal import HASH_BYTES
from meshnode.git.replica.quarantine import Quarantine
from meshnode.ports import PackFix, WholePack

_HEADER_BYTES: Final = 12
_INDEX_MAGIC: Final = b"\377tOc\0\0\0\2"
_FANOUT_END: Final = 8 + 1024
_HASH_CHUNK: Final = 1 << 20


class GitReceive:
    """`PackReceive` over files. Made by `GitPackStore.open_receive`."""

    def __init__(self, quarantine: Quarantine, bytes_max: int) -> None:
        self._quarantine = quarantine
        self._hash_bytes = HASH_BYTES[quarantine.object_format]
        self._bytes_max = bytes_max
        self._pack = _Growing(quarantine, "incoming.pack", self._hash_bytes)
        self._index = _Growing(quarantine, "incoming.idx", self._hash_bytes)
        self._fix: PackFix | None = None
        self._trailer = b""
        self._count = 0
        self._is_durable = False
        self._is_complete = False

    async def write(self, chunk: bytes) -> None:
        """Append bytes of the raw pack. Raises Overloaded; Fenced as the others do, where the round is aborted."""
        if self._fix is not None:
            raise InvalidRequest("pack bytes after the end of the pack")
        if self._pack.size + len(chunk) > self._bytes_max:
            raise pack_too_large(self._bytes_max)
        await self._pack.append(chunk)

    async def finish(self, fix: PackFix) -> None:
        """Complete the pack. Raises Corrupt."""
        if self._fix is not None:
            raise InvalidRequest("pack is complete already")
        self._fix = fix
        await _arriving(on_disk(self._complete_pack, fix))

    async def write_index(self, chunk: bytes) -> None:
        """Append bytes of the index. Raises Corrupt where there are more than announced."""
        if self._fix is None:
            raise InvalidRequest("index before the end of the pack")
        if self._index.size + len(chunk) > self._fix.index_bytes:
            raise Corrupt("index is longer than announced", index_bytes=self._fix.index_bytes)
        await self._index.append(chunk)
        if self._index.size == self._fix.index_bytes:  # at once: the coordinator still checks what the pack links to
            await _arriving(on_disk(self._complete_index, self._fix))
            self._is_durable = True

    async def finish_index(self) -> None:
        """Keep what came, all of it checked and durable. Raises Corrupt where the index is not as long as announced."""
        if self._fix is None:
            raise InvalidRequest("index before the end of the pack")
        if self._quarantine.is_superseded():
            raise _aborted()
        if not self._is_durable:
            raise Corrupt("index is not as long as announced", bytes=self._index.size, announced=self._fix.index_bytes)
        self._is_complete = True

    async def close(self) -> None:
        """Close both files; remove the quarantine unless both are complete."""
        self._pack.close()
        self._index.close()
        if not self._is_complete or self._quarantine.is_superseded():
            await self._quarantine.remove()

    def _complete_pack(self, fix: PackFix) -> None:
        try:
            parse_object_id(fix.pack_id, object_format=self._quarantine.object_format)
        except MeshError as error:
            raise Corrupt("pack id is none", pack=fix.pack_id[:64]) from error
        pack, length = self._pack, self._hash_bytes
        pack.flush()
        is_sound = (
            len(fix.header) == _HEADER_BYTES
            and fix.header[:4] == b"PACK"
            and _HEADER_BYTES <= fix.body_end <= pack.size
            and len(fix.tail) >= length
        )
        if not is_sound:
            raise Corrupt("pack fix does not fit the bytes received", body_end=fix.body_end, bytes=pack.size)
        head = os.pread(pack.descriptor, _HEADER_BYTES, 0)
        running = pack.digest() if head == fix.header and fix.body_end == pack.size - length else None
        durable.truncate(pack.descriptor, pack.path, fix.body_end)
        pack.put(fix.header, 0)
        pack.put(fix.tail, fix.body_end)
        if running is None:
            running = _new_hash(self._quarantine.object_format)
            _hash_file(pack.descriptor, fix.body_end, running.update)
        running.update(fix.tail[:-length])
        self._trailer = fix.tail[-length:]
        self._count = int.from_bytes(fix.header[8:12], "big")
        if running.digest() != self._trailer or self._trailer.hex() != fix.pack_id:
            raise Corrupt("pack does not match its trailer", pack=fix.pack_id)

    def _complete_index(self, fix: PackFix) -> None:
        index, length = self._index, self._hash_bytes
        index.flush()
        if index.size < _FANOUT_END + 2 * length:
            raise Corrupt("index is too short", bytes=index.size)
        start = os.pread(index.descriptor, _FANOUT_END, 0)
        end = os.pread(index.descriptor, 2 * length, index.size - 2 * length)
        _check_index(start, end, index.digest(), self._count, self._trailer)
        for file, suffix in ((self._pack, ".pack"), (self._index, ".idx")):
            os.fchmod(file.descriptor, 0o444)
            durable.sync(file.descriptor, file.path)
            file.close()
            durable.rename(file.path, self._quarantine.packs / f"pack-{fix.pack_id}{suffix}")


def check_whole(pack: WholePack, object_format: str) -> None:
    """Check a pack in memory and its index against each other. Raises Corrupt."""
    length = HASH_BYTES[object_format]
    data, index = memoryview(pack.data), memoryview(pack.index)
    digest = _new_hash(object_format)
    digest.update(data[:-length])
    trailer = bytes(data[-length:])
    if len(data) < _HEADER_BYTES + length or pack.data[:4] != b"PACK" or digest.digest() != trailer:
        raise Corrupt("pack does not match its trailer", pack=trailer.hex())
    if len(index) < _FANOUT_END + 2 * length:
        raise Corrupt("index is too short", bytes=len(index))
    digest = _new_hash(object_format)
    digest.update(index[:-length])
    count = int.from_bytes(data[8:12], "big")
    _check_index(bytes(index[:_FANOUT_END]), bytes(index[-2 * length :]), digest, count, trailer)


def _check_index(start: bytes, end: bytes, digest: hashlib._Hash, count: int, trailer: bytes) -> None:
    """Check the first and last bytes of an index, whose other bytes have a digest, against a pack."""
    is_sound = (
        start[:8] == _INDEX_MAGIC
        and int.from_bytes(start[-4:], "big") == count
        and end[: len(trailer)] == trailer
        and end[len(trailer) :] == digest.digest()
    )
    if not is_sound:
        raise Corrupt("index does not match its pack", pack=trailer.hex())


async def _arriving(work: Awaitable[None]) -> None:
    """Work of the disk in a quarantine, which goes when the round is aborted. Raises Fenced then."""
    try:
        await work
    except MeshError as error:
        if isinstance(error.__cause__, FileNotFoundError):
            raise _aborted() from error
        raise


def _aborted() -> Fenced:
    return Fenced("the round was aborted while its objects arrived")


class _Growing:
    """A file that grows by pieces, with the hash of all but its last `held_back` bytes kept up to date."""

    def __init__(self, quarantine: Quarantine, name: str, held_back: int) -> None:
        self.path = quarantine.packs / name
        self.size = 0
        self.descriptor = -1
        self._replicas = quarantine.replicas
        self._held_back = held_back
        self._hash = _new_hash(quarantine.object_format)
        self._unhashed = b""
        self._pieces: list[bytes] = []
        self._gathered = 0

    async def append(self, chunk: bytes) -> None:
        await self._replicas.reserve.take(len(chunk))
        self._pieces.append(bytes(chunk))
        self._gathered += len(chunk)
        self.size += len(chunk)
        if self._gathered >= PIECE_BYTES:
            await _arriving(in_bulk(self._flush_early))

    def _flush_early(self) -> None:
        """Write and hash what was gathered, and have the disk begin with it: the end then waits for the rest only."""
        self.flush()
        hand_over(self.path, self.size, self._replicas.redo.holds)

    def flush(self) -> None:
        """Write and hash what was gathered."""
        if self.descriptor < 0:
            self.descriptor = durable.create(self.path, os.O_RDWR | os.O_EXCL)
        for piece in self._pieces:
            self.put(piece, self.size - self._gathered)
            self._gathered -= len(piece)
            self._hash_on(piece)
        self._pieces.clear()

    def _hash_on(self, piece: bytes) -> None:
        """Hash what was held back and all of `piece` but its end, without a copy of it."""
        end = self._unhashed + piece[-self._held_back :]
        if len(piece) > self._held_back:
            self._hash.update(self._unhashed)
            self._hash.update(memoryview(piece)[: -self._held_back])
        else:
            self._hash.update(end[: -self._held_back])
        self._unhashed = end[-self._held_back :]

    def put(self, data: bytes, offset: int) -> None:
        """Write at an offset."""
        durable.write(self.descriptor, self.path, data, offset)

    def digest(self) -> hashlib._Hash:
        """The hash of everything but the bytes held back."""
        return self._hash.copy()

    def close(self) -> None:
        descriptor, self.descriptor = self.descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)


def _new_hash(object_format: str) -> hashlib._Hash:
    return hashlib.new(object_format, usedforsecurity=False)


def _hash_file(descriptor: int, end: int, update: Callable[[bytes], None]) -> None:
    for start in range(0, end, _HASH_CHUNK):
        update(read_at(descriptor, min(_HASH_CHUNK, end - start), start))
