"""Git's protocol as a client speaks it: what a server has, and a pack of what is wanted of it. Version 0, which all speak.

    GET  <url>/info/refs?service=git-upload-pack   "# service=..." flush, one line a reference, flush
    POST <url>/git-upload-pack                     want lines, flush, have lines, "done"  -->  NAK or ACK, then the pack in bands

Source: gitprotocol-http(5), gitprotocol-pack(5).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Sequence
from dataclasses import field
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import InvalidRequest, MeshError, RemoteUnavailable, TooLarge
from meshnode.base.ids import (
    HEAD,
    ObjectId,
    RefName,
    is_private_name,
    is_zero,
    parse_object_format,
    parse_object_id,
    parse_ref_name,
)
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.default_branch import find_default_branch
from meshnode.core.left_out import briefly, detached_head
from meshnode.git.process.pktline import FLUSH, Band, Marker, PacketReader, chomp, format_packet

ADVERTISEMENT_BYTES_MAX: Final = 256 << 20
LINES_MAX: Final = 2_000_000
"""Longest list of references that a server may send; an annotated tag has two lines."""
_SLICE: Final = 1_000
"""Lines that are read before the loop runs again: what came compressed is there all at once."""
_ANSWER_BYTES_MAX: Final = 1 << 62
"""How large a pack may be is for `push.pack_bytes_max` to say, where it is taken in."""
_NOTHING: Final = "capabilities^{}"
_NEEDED: Final = "side-band-64k"
_WELCOME: Final = ("thin-pack", "ofs-delta", "no-progress")
_ACKNOWLEDGING: Final = ("multi_ack_detailed", "multi_ack")
"""One request needs neither, but Azure DevOps refuses a client without; Dulwich one without thin packs."""
_NOT_GIT: Final = "the other server does not answer as a Git server"


@dataclass(frozen=True, kw_only=True, slots=True)
class Advertisement:
    """What a server says that it has."""

    object_format: str = "sha1"
    references: dict[RefName, ObjectId] = field(default_factory=dict)
    """References below `refs/`."""
    default_branch: RefName | None = None
    left_out: tuple[str, ...] = ()
    """Names that no repository can have from outside, in words."""
    capabilities: tuple[str, ...] = ()


async def read_advertisement(chunks: AsyncIterator[bytes]) -> Advertisement:
    """Read what a server has.

    Raises:
        RemoteUnavailable: it does not answer as a Git server. InvalidRequest, TooLarge: what it has cannot be taken.
    """
    lines: list[bytes] = []
    async for line in _lines(PacketReader(chunks, bytes_max=ADVERTISEMENT_BYTES_MAX)):
        lines.append(line)
        if len(lines) > LINES_MAX:
            raise TooLarge("the other server has too many references", lines_max=LINES_MAX)
        if not len(lines) % _SLICE:
            await asyncio.sleep(0)
    if not lines:  # how older servers tell of an empty repository
        return Advertisement()
    return await in_background(len(lines), _parse_advertisement, lines)


def _parse_advertisement(lines: Sequence[bytes]) -> Advertisement:
    first, _, told = lines[0].partition(b"\0")
    capabilities = [word.decode(errors="replace") for word in told.split()]
    if not told or _NEEDED not in capabilities:
        raise RemoteUnavailable("the other server does not speak Git's smart protocol as needed")
    facts = dict(text.partition("=")[::2] for text in capabilities if "=" in text and not text.startswith("symref="))
    object_format = parse_object_format(facts.get("object-format", "sha1"))
    head_branch = next((text[len("symref=HEAD:") :] for text in capabilities if text.startswith("symref=HEAD:")), "")
    references: dict[RefName, ObjectId] = {}
    left_out: list[str] = []
    head: ObjectId | None = None
    for line in (first, *lines[1:]):
        oid_text, _, name = line.decode("utf-8", "surrogateescape").partition(" ")
        if oid_text == "shallow":
            raise InvalidRequest("the repository over there is shallow; run 'git fetch --unshallow' in it first")
        try:
            oid = parse_object_id(oid_text, object_format=object_format)
        except InvalidRequest as error:
            raise RemoteUnavailable(_NOT_GIT, cause=error.message) from error
        if name == _NOTHING or name.endswith("^{}") or is_zero(oid):
            continue
        if is_private_name(name):
            left_out.append(f"reference {name}")
        elif (ref := parse_ref_name(name)) == HEAD:
            head = oid
        else:
            references[ref] = oid
    return Advertisement(
        object_format=object_format,
        references=references,
        default_branch=find_default_branch(
            references, head=parse_ref_name(head_branch) if head_branch else None, at=head
        ),
        left_out=briefly([*left_out, *detached_head(references, head)]),
        capabilities=tuple(text.partition("=")[0] for text in capabilities),
    )


def format_request(
    wants: Collection[ObjectId],
    haves: Collection[ObjectId],
    *,
    object_format: str,
    offered: Collection[str],
    agent: str,
) -> bytes:
    """Ask for what `wants` lead to, less what `haves` lead to. At least one is wanted. `offered`: the server's capabilities."""
    acknowledging = [name for name in _ACKNOWLEDGING if name in offered][:1]
    requested = " ".join([*acknowledging, _NEEDED, *(name for name in _WELCOME if name in offered)])
    if "agent" in offered:
        requested += f" agent={agent}"
    if object_format != "sha1":
        requested += f" object-format={object_format}"
    first, *others = sorted(wants)
    lines = [f"want {first} {requested}\n", *(f"want {oid}\n" for oid in others)]
    asked = b"".join(format_packet(line.encode()) for line in lines) + FLUSH
    return asked + b"".join(format_packet(f"have {oid}\n".encode()) for oid in sorted(haves)) + format_packet(b"done\n")


async def read_pack(chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """The pack in a server's answer, as it comes.

    Raises RemoteUnavailable: the server refuses, ends before the pack does, or says what makes no sense.
    """
    reader = PacketReader(chunks, bytes_max=_ANSWER_BYTES_MAX)
    while True:
        packet = await _read(reader)
        if packet is None:
            raise RemoteUnavailable("the other server broke off before the pack was complete")
        if packet is Marker.FLUSH:
            return
        if isinstance(packet, Marker):
            raise RemoteUnavailable("the other server's answer makes no sense")
        if packet.startswith((b"NAK", b"ACK ")):
            continue
        band, data = packet[:1], packet[1:]
        if band == bytes([Band.DATA.value]):
            if data:
                yield data
        elif band != bytes([Band.PROGRESS.value]):
            reason = data if band == bytes([Band.FATAL.value]) else packet.removeprefix(b"ERR ")
            raise RemoteUnavailable("the other server refuses", reason=_words(reason))


async def _lines(reader: PacketReader) -> AsyncIterator[bytes]:
    """Lines of an advertisement, what says which service it is of left out."""
    flushes_left = 1
    while True:
        packet = await _read(reader)
        if packet is None:
            raise RemoteUnavailable("the other server broke off, or is no Git server")
        if isinstance(packet, Marker):
            if not flushes_left:
                return
            flushes_left -= 1
            continue
        if packet.startswith(b"ERR "):
            raise RemoteUnavailable("the other server refuses", reason=_words(packet[4:]))
        if not packet.startswith((b"# service=", b"version ")):
            flushes_left = 0
            yield chomp(packet)


async def _read(reader: PacketReader) -> bytes | Marker | None:
    """The next packet; None where the answer ends, also in the middle of one."""
    try:
        return await reader.read()
    except MeshError as error:
        if error.message.endswith("ends inside a pkt-line"):
            return None
        raise RemoteUnavailable(_NOT_GIT, cause=error.message) from error


def _words(data: bytes) -> str:
    """What a server says, for people."""
    return "".join(one if one.isprintable() else " " for one in data.decode(errors="replace")).strip()[:200]
