"""Lists a stranger's tar archive, which must be whole, and may unpack to only so much.

`tarfile` alone ends a list without a word at a header that is cut off or damaged, and stops before the checksum of the compression.

Source: pax(1) "ustar Interchange Format", tarfile.
"""

from __future__ import annotations

import bz2
import gzip
import lzma
import tarfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Final, cast

from meshnode.base.errors import InvalidRequest, Overloaded, beyond_limit

FILES_MAX: Final = 1_000_000
"""Loose objects and references are files of their own; a repository with more has to be packed first."""
GROWTH_MAX: Final = 1_100
"""How many times its size an archive may unpack to: all that gzip can do. Zeros grow a million times by bzip2."""
BYTES_ALWAYS: Final = 256 << 20
"""What it may unpack to however small it is."""
PIECE_BYTES: Final = 1 << 20
_HEADER_BYTES_MAX: Final = 4 << 20
"""Of long names and attributes, which are read at once."""

_COMPRESSIONS: Final[dict[bytes, Callable[[Path], Any]]] = {
    b"\x1f\x8b": gzip.open,
    b"BZh": bz2.open,
    b"\xfd7zXZ\0": lzma.open,
    b"]\0\0": lzma.open,
}
_OTHERS: Final = {
    b"PK\3\4": "this is a zip archive; make one with tar",
    b"\x28\xb5\x2f\xfd": "the archive is compressed with zstd; use gzip, bzip2 or xz",
    **dict.fromkeys([b"# v2 git bundle", b"# v3 git bundle"], "this is a bundle; send it to CreateFromBundle"),
}
_TAR: Final = slice(257, 262)
"""Where a header says `ustar`. It begins with a file's name, which may look like anything."""


@dataclass(frozen=True, slots=True)
class TarFiles:
    """An open archive."""

    tar: tarfile.TarFile
    members: dict[str, tarfile.TarInfo]
    """By `plain_name`, but for those that lead out of it."""
    bytes_max: int
    """What it may unpack to. Links and files with holes may come to more."""
    has_end_mark: bool
    """Some programs write none, and tar takes that. An archive that was cut off between two files looks the same."""

    def content_of(self, member: tarfile.TarInfo) -> tarfile.TarInfo | None:
        """The file that a member is, or is a second name of; None for any other."""
        if member.islnk():
            member = self.members.get(plain_name(member.linkname), member)
        return member if member.isfile() else None

    def read(self, file: tarfile.TarInfo) -> Iterator[bytes]:
        """A file's bytes. One that lies before the last that was read has the archive unpacked from its beginning."""
        source = self.tar.extractfile(file)
        while source is not None and (data := source.read(PIECE_BYTES)):
            yield data


@contextmanager
def open_tar(path: Path) -> Iterator[TarFiles]:
    """Open an archive, plain or compressed.

    Raises, inside too:
        InvalidRequest: it is none, or not whole. Overloaded: it unpacks to too much. OSError: of this machine.
    """
    bytes_max = max(BYTES_ALWAYS, GROWTH_MAX * path.stat().st_size)
    try:
        with ExitStack() as held:
            stream = _Bounded(held.enter_context(_unpacked(path)), bytes_max)
            tar = held.enter_context(tarfile.open(fileobj=cast("IO[bytes]", stream), mode="r:"))
            members = _list(tar)
            yield TarFiles(tar, members, bytes_max, _read_end(stream, tar.offset))
    except (tarfile.TarError, EOFError, OSError, ValueError, RecursionError, zlib.error, lzma.LZMAError) as error:
        if isinstance(error, OSError) and error.errno is not None:
            raise
        raise InvalidRequest("not a tar archive, or it is damaged", cause=str(error)[:200]) from error


def plain_name(name: str) -> str:
    """A path without steps that lead nowhere."""
    return "/".join(part for part in name.split("/") if part not in {"", "."})


def too_much(bytes_max: int) -> Overloaded:
    """The refusal of an archive that unpacks to more."""
    return beyond_limit("the archive unpacks to too much", bytes_max=bytes_max)


def _unpacked(path: Path) -> IO[bytes]:
    with path.open("rb") as file:
        start = file.read(tarfile.BLOCKSIZE)
    if start[_TAR] != b"ustar":
        for magic, refusal in _OTHERS.items():
            if start.startswith(magic):
                raise InvalidRequest(refusal)
        for magic, unpack in _COMPRESSIONS.items():
            if start.startswith(magic):
                return cast("IO[bytes]", unpack(path))
    return path.open("rb")


def _list(tar: tarfile.TarFile) -> dict[str, tarfile.TarInfo]:
    members = {}
    for number, member in enumerate(tar):
        if number >= FILES_MAX:
            raise InvalidRequest("the archive holds too many files; pack the repository", files_max=FILES_MAX)
        if member.size < 0:
            raise ValueError("a file has less than no bytes")
        if ".." not in member.name.split("/"):
            members[plain_name(member.name)] = member
    return members


def _read_end(stream: _Bounded, offset: int) -> bool:
    """Whether the list has ended at the mark for that, blocks of zeros, and not with the stream. Checks the checksum behind it.

    Raises InvalidRequest where it has ended anywhere else.
    """
    if stream.tell() == offset and not stream.read(1):
        return False
    end = stream.last if stream.tell() == offset + tarfile.BLOCKSIZE else b""
    if len(end) != tarfile.BLOCKSIZE or any(end + stream.read(tarfile.BLOCKSIZE)):
        raise InvalidRequest("the archive is cut short or damaged; send all of it again", offset=offset)
    while stream.read(PIECE_BYTES):
        pass
    return True


class _Bounded:
    """A stream that refuses to go beyond a length, before anything is unpacked for that."""

    def __init__(self, stream: IO[bytes], bytes_max: int) -> None:
        self._stream = stream
        self._bytes_max = bytes_max
        self.tell: Final = stream.tell
        self.seekable: Final = stream.seekable
        self.last = b""
        """What was read last: to go back for it would unpack everything again."""

    def read(self, size: int) -> bytes:
        if not 0 <= size <= _HEADER_BYTES_MAX:
            raise InvalidRequest("the archive has a header that is too long", bytes_max=_HEADER_BYTES_MAX)
        if self.tell() > self._bytes_max:
            raise too_much(self._bytes_max)
        self.last = self._stream.read(size)
        return self.last

    def seek(self, offset: int) -> int:
        if offset > self._bytes_max:
            raise too_much(self._bytes_max)
        if offset < 0:
            raise ValueError("a file begins before the archive")
        return self._stream.seek(offset)
