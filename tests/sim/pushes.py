"""Pushes as bytes. For clusters without git, a "pack" is a header and the ids of the objects it brings."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress

from meshnode.base.ids import RepositoryName
from meshnode.base.iterators import closing
from meshnode.engine.write.push_attempts import AGAIN
from meshnode.ports import ResumableBody, TransportRequest
from tests.sim.memory_cluster import MemoryCluster

ZERO = "0" * 40
TRICKLES = 12
CAPABILITIES = "report-status side-band-64k atomic delete-refs object-format=sha1 agent=test"

Command = tuple[str, str, str]
"""Reference, old value, new value; "" for nothing."""


def pkt(payload: bytes) -> bytes:
    """One pkt-line."""
    return f"{len(payload) + 4:04x}".encode() + payload


def push_bytes(
    commands: Sequence[Command], *, is_atomic: bool = False, padding: int = 0, pack: bytes | None = None
) -> bytes:
    """The body of a receive-pack request; `padding` makes the pack longer, `pack` is a real one in its place."""
    wanted = CAPABILITIES if is_atomic else CAPABILITIES.replace(" atomic", "")
    lines = []
    for number, (ref, old, new) in enumerate(commands):
        line = f"{old or ZERO} {new or ZERO} {ref}".encode()
        lines.append(pkt(line + (b"\0 " + wanted.encode() if number == 0 else b"")))
    body = b"".join(lines) + b"0000"
    if pack is not None:
        body += pack
    elif any(new for _, _, new in commands):
        body += b"PACK" + bytes(8) + b" ".join(new.encode() for _, _, new in commands if new) + b" " + b"." * padding
    return body


async def in_pieces(data: bytes, size: int = 1 << 16) -> AsyncIterator[bytes]:
    """A body that arrives piece by piece."""
    for start in range(0, len(data), size):
        yield data[start : start + size]


class Upload(ResumableBody):
    """A body whose end trickles in, as from a socket: a read that is cancelled loses nothing."""

    def __init__(self, data: bytes, time_ms: int) -> None:
        self._pieces = [data[:-TRICKLES], *(bytes([byte]) for byte in data[-TRICKLES:])]
        self._step_s = time_ms / 1_000 / TRICKLES
        self._next_s = asyncio.get_running_loop().time()

    def __aiter__(self) -> Upload:
        return self

    async def __anext__(self) -> bytes:
        if not self._pieces:
            raise StopAsyncIteration
        await asyncio.sleep(max(0.0, self._next_s - asyncio.get_running_loop().time()))
        self._next_s += self._step_s
        return self._pieces.pop(0)


def request(
    name: str,
    *,
    may_create: bool = False,
    actor: str = "t",
    is_forwarded: bool = True,
    subjects: tuple[str, ...] = (),
) -> TransportRequest:
    """A push handed to the node that leads it, or, not forwarded, to one that finds out who does."""
    return TransportRequest(
        name=RepositoryName(name),
        actor=actor,
        is_forwarded=is_forwarded,
        may_create=may_create,
        subjects=subjects,
    )


async def push(
    cluster: MemoryCluster,
    at: str,
    name: str,
    commands: Sequence[Command],
    *,
    is_atomic: bool = False,
    may_create: bool = False,
    padding: int = 0,
    pack: bytes | None = None,
) -> str:
    """Have a node lead a push; its report, side-band framing and all, as text."""
    body = in_pieces(push_bytes(commands, is_atomic=is_atomic, padding=padding, pack=pack))
    reply = await cluster.engine(at).transport.receive_pack(request(name, may_create=may_create), body)
    report = b""
    async with closing(reply.body) as chunks:
        with suppress(*AGAIN):  # said after the report, to the node that has the client
            async for chunk in chunks:
                report += chunk
    return report.decode(errors="replace")
