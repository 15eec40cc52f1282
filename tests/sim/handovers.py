"""Pushes handed from one simulated node to another: implements what `ports.RemoteTransport` says of them.

    header -> leader takes the push -> position -> body, piece by piece -> the whole answer, or nothing
    a small push, whole -> the whole answer, or nothing

A piece that is lost breaks the stream off, as a connection would.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

from meshnode.base.errors import MeshError, OutcomeUnknown, PeerUnavailable
from meshnode.base.ids import NodeId
from meshnode.base.iterators import closing, once
from meshnode.engine.node import NodeEngine
from meshnode.ports import GitService, PushOutcome, TransportReply, TransportRequest
from tests.sim.network import STREAM_MS, Network, SimPeers
from tests.sim.process import Process

OPEN_S = 5
SMALL_MS = 11_000
"""When the connection of a small or long push whose answer is lost is found dead: while its client still waits."""


class SimHandovers:
    """Implements `ports.RemoteTransport` for pushes; nothing is fetched through other nodes in the simulation."""

    def __init__(self, network: Network, process: Process) -> None:
        self._network = network
        self._process = process
        self._peers = SimPeers(network, process)

    async def info_refs(self, node: NodeId, request: TransportRequest, service: GitService) -> TransportReply:
        """Nobody asks for it."""
        raise AssertionError(f"{node} is asked for the {service.value} advertisement of {request.name}")

    async def upload_pack(self, node: NodeId, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """Nobody asks for it."""
        raise AssertionError(f"{node} is asked for objects of {request.name}: {body}")

    async def receive_pack(self, node: NodeId, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """One push, led by `node`."""
        taken: asyncio.Future[TransportReply] = asyncio.get_running_loop().create_future()
        pieces: asyncio.Queue[bytes | None] = asyncio.Queue()

        async def lead(engine: NodeEngine) -> list[bytes]:
            reply = await engine.transport.receive_pack(request, _arriving(pieces))
            self._network.spawn(self._say_taken(node, taken, reply))
            async with closing(reply.body) as chunks:
                return [chunk async for chunk in chunks]

        answer = self._process.spawn(self._peers.call(node, lead, timeout_ms=STREAM_MS))
        either: list[asyncio.Future[Any]] = [answer, taken]
        try:
            await asyncio.wait(either, timeout=OPEN_S, return_when=asyncio.FIRST_COMPLETED)
            if not taken.done():
                if answer.done() and not answer.cancelled():
                    answer.result()
                raise PeerUnavailable("node did not take the push", node=node)
        except BaseException as error:
            await _end(answer)
            if isinstance(error, MeshError):
                error.fields["is_untouched"] = True
            raise
        return replace(taken.result(), body=self._answered(node, answer, body, pieces, is_long=request.is_long))

    async def receive_small_pack(self, node: NodeId, request: TransportRequest, data: bytes) -> TransportReply:
        """One small push, there and back in one call."""

        async def lead(engine: NodeEngine) -> TransportReply:
            try:
                reply = await engine.transport.receive_pack(request, once(data))
            except MeshError as refusal:
                refusal.fields["is_untouched"] = not isinstance(refusal, OutcomeUnknown)
                raise
            said, ending = b"", None
            try:
                async with closing(reply.body) as chunks:
                    async for chunk in chunks:
                        said += chunk
            except MeshError as error:
                ending = error if error.nothing_written or isinstance(error, OutcomeUnknown) else _unknown(node)
                ending.fields["is_untouched"] = False
            return replace(reply, body=_told(said, ending), outcome=PushOutcome(generation=reply.outcome.generation))

        self._network.count("small pushes handed over")
        try:
            return await self._peers.call(node, lead, timeout_ms=SMALL_MS)
        except PeerUnavailable as error:
            if error.fields.get("is_untouched"):
                raise
            raise _unknown(node) from error

    async def _say_taken(self, node: NodeId, taken: asyncio.Future[TransportReply], reply: TransportReply) -> None:
        if await self._network.travel(node, self._process.name) and not taken.done():
            taken.set_result(reply)

    async def _answered(
        self,
        node: NodeId,
        answer: asyncio.Task[list[bytes]],
        body: AsyncIterator[bytes],
        pieces: asyncio.Queue[bytes | None],
        *,
        is_long: bool,
    ) -> AsyncIterator[bytes]:
        try:
            async for piece in body:
                await self._hand(node, piece, pieces)
            await self._hand(node, None, pieces)
            await asyncio.wait({answer}, timeout=SMALL_MS / 1_000 if is_long else None)
            if not answer.done() or answer.cancelled():
                raise PeerUnavailable("node broke off", node=node)
            for chunk in answer.result():
                yield chunk
        except PeerUnavailable as error:
            self._network.count("pushes handed over and not answered for")
            raise _unknown(node) from error
        finally:
            await _end(answer)

    async def _hand(self, node: NodeId, piece: bytes | None, pieces: asyncio.Queue[bytes | None]) -> None:
        await self._process.gate()
        if not await self._network.travel(self._process.name, node):
            raise PeerUnavailable("the connection broke", node=node)
        pieces.put_nowait(piece)


def _unknown(node: NodeId) -> OutcomeUnknown:
    return OutcomeUnknown("the node that led the push did not say what became of it", node=node)


async def _told(said: bytes, ending: MeshError | None) -> AsyncIterator[bytes]:
    if said:
        yield said
    if ending is not None:
        raise ending


async def _arriving(pieces: asyncio.Queue[bytes | None]) -> AsyncIterator[bytes]:
    while (piece := await pieces.get()) is not None:
        yield piece


async def _end(task: asyncio.Task[list[bytes]]) -> None:
    task.cancel()
    await asyncio.wait({task})
