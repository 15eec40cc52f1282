"""Reads a fetch: its first packets, which say what is asked, and whether it is a clone, which many ask alike.

    opening packets | short, and no `have` --> a clone: known whole, with a fingerprint
                    | anything else ---------> handed on piece by piece, its framing checked on the way

Source: gitprotocol-v2(5), gitprotocol-pack(5).
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import InvalidRequest
from meshnode.base.quick_dataclass import dataclass
from meshnode.git.process.pktline import Marker, Packet, PacketParser, PacketReader, chomp, format_packet

REQUEST_BYTES_MAX: Final = 128 << 20
"""Longest request: a `want` for each of a million references is 50 MB, of sha256 74 MB."""
CLONE_BYTES_MAX: Final = 256 << 10
"""How much of a request is read before git is started: five thousand wants. A longer one is not looked at as a
clone."""
_CAPABILITIES_MAX: Final = 64
_WANT: Final = re.compile(rb"want ([0-9a-fA-F]{40,64})")
_WHO_ASKS = re.compile(rb" ?\b(?:agent|session-id)=[^ \n]*")
"""What a client says of itself; answers do not depend on it."""


@dataclass(frozen=True, kw_only=True, slots=True)
class FetchRequest:
    """A fetch, as far as it has been read, and the rest of it."""

    begun: bytes
    """What has been read, as it came."""
    framing: PacketParser
    """Has seen all of it."""
    rest: AsyncIterator[bytes]
    wants: tuple[str, ...] = ()
    """What is asked for, as far as packets were taken out of `framing`: ids, perhaps with digits behind them, which git passes
    over.
    """
    fingerprint: bytes = b""
    """Names a clone whose client says that it has nothing, once the whole request is there: the same for requests that
    differ only in who asks. b"" for all other requests."""
    is_filtered: bool = False
    """Whether such a clone wants objects left out."""

    async def pieces(self, check: Callable[[tuple[str, ...]], Awaitable[None]]) -> AsyncGenerator[bytes, None]:
        """The request, to be handed on. `check` sees what is asked for before git does, and raises where it may not be.

        Raises InvalidRequest: malformed, or longer than 128 MiB.
        """
        await check(self.wants if self.fingerprint else self.wants + await self._wants_that_came())
        yield self.begun
        if self.fingerprint:
            return
        size = len(self.begun)
        async for chunk in self.rest:
            size += len(chunk)
            if size > REQUEST_BYTES_MAX:
                raise InvalidRequest("the request is too long", bytes_max=REQUEST_BYTES_MAX)
            self.framing.feed(chunk)
            await check(await self._wants_that_came())
            yield chunk
        if self.framing.rest():
            raise InvalidRequest("the request ends inside a pkt-line")

    async def _wants_that_came(self) -> tuple[str, ...]:
        wants: list[str] = []
        while (packet := await self.framing.next_in_turn()) is not None:
            wants += _wanted_by(packet)
        return tuple(wants)


async def read_request(opening: list[Packet], reader: PacketReader, version: int) -> FetchRequest:
    """Read on until it is known whether the request is a clone; `opening` are the packets read before.

    A clone ends with its last packet, whatever comes after it. Raises InvalidRequest: malformed.
    """
    framing, packets = PacketParser(), list(opening)
    begun = bytearray(b"".join(map(format_packet, opening)))
    wants = [want for packet in opening for want in _wanted_by(packet)]
    whole, is_filtered = len(begun), False
    rest = reader.rest()
    while len(begun) <= CLONE_BYTES_MAX and (chunk := await anext(rest, None)) is not None:
        begun += chunk
        framing.feed(chunk)
        while (packet := await framing.next_in_turn()) is not None:
            packets.append(packet)
            whole += len(format_packet(packet))
            wants += _wanted_by(packet)
            if isinstance(packet, bytes):
                if packet.startswith(b"have "):
                    return FetchRequest(begun=bytes(begun), framing=framing, rest=rest, wants=tuple(wants))
                is_filtered = is_filtered or packet.startswith(b"filter ")
            if _is_end(packet, version):
                return FetchRequest(
                    begun=bytes(begun[:whole]),
                    framing=framing,
                    rest=rest,
                    wants=tuple(wants),
                    fingerprint=await in_background(len(packets), _fingerprint, packets),
                    is_filtered=is_filtered,
                )
    return FetchRequest(begun=bytes(begun), framing=framing, rest=rest, wants=tuple(wants))


def _is_end(packet: Packet, version: int) -> bool:
    """Whether it is the last one of a request without a `have`."""
    return packet is Marker.FLUSH if version == 2 else isinstance(packet, bytes) and chomp(packet) == b"done"


def _wanted_by(packet: Packet) -> tuple[str, ...]:
    """What a packet asks for, as `FetchRequest.wants`: one id or none. Git takes capital letters too."""
    want = _WANT.match(packet) if isinstance(packet, bytes) else None
    return () if want is None else (want[1].decode().lower(),)


def _fingerprint(packets: list[Packet]) -> bytes:
    """SHA-256 over all packets but for what the client says of itself."""
    told = [_WHO_ASKS.sub(b"", packet) if isinstance(packet, bytes) else packet.value for packet in packets]
    return hashlib.sha256(b"".join(b"%d:%b" % (len(one), one) for one in told)).digest()


def is_command(packet: Packet | None) -> bool:
    """Whether a request that begins so is one of version 2, whatever its headers say: some clients leave them out."""
    return isinstance(packet, bytes) and packet.startswith(b"command=")


def is_listing(beginning: bytes) -> bool:
    """Whether a request that begins so can be answered with nothing but references: it has one command, and that is `ls-refs`."""
    return beginning.startswith((b"0014command=ls-refs\n", b"0013command=ls-refs"))


def check_first(packet: Packet | None) -> Packet:
    """The first packet of a request of version 0 or 1: a want, or the flush of a client that wants nothing."""
    if packet is Marker.FLUSH or (isinstance(packet, bytes) and packet.startswith(b"want ")):
        return packet
    raise InvalidRequest("a fetch starts with a want")


async def read_command(
    first: Packet | None, reader: PacketReader, object_format: str
) -> tuple[bytes, list[Packet]] | None:
    """The command of a request of version 2 and its packets up to the first marker; None for the empty request."""
    packets: list[Packet] = []
    command = b""
    client_format = b"sha1"
    packet = first
    while isinstance(packet, bytes):
        key, _, value = chomp(packet).partition(b"=")
        if key == b"command":
            if command:
                raise InvalidRequest("the request has two commands")
            command = value
        elif key == b"object-format":
            client_format = value
        elif key not in {b"agent", b"server-option", b"session-id"}:
            raise InvalidRequest("unknown capability", capability=key[:100].decode("utf-8", "replace"))
        packets.append(packet)
        if len(packets) > _CAPABILITIES_MAX:
            raise InvalidRequest("too many capabilities", capabilities_max=_CAPABILITIES_MAX)
        packet = await reader.read()
    if packet is Marker.FLUSH and not packets:
        return None
    if packet is None or packet is Marker.RESPONSE_END:
        raise InvalidRequest("the request ends before its flush")
    packets.append(packet)
    if command not in {b"ls-refs", b"fetch"}:
        raise InvalidRequest("unknown command of git's protocol 2", command=command[:100].decode("utf-8", "replace"))
    if client_format != object_format.encode():
        raise InvalidRequest("the client's object format is not the repository's", repository=object_format)
    return command, packets
