"""Channels to nodes: made on first use, and dialled again for a node that came back."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass

from meshnode.auth.stream import SignedStream
from meshnode.core.nodes import Node
from meshnode.peer.channels import Channels
from tests.unit.rpc.fakes import FakeMembership, node_entry
from tests.unit.wire.samples import N2


@dataclass
class Dialled:
    """A channel that is only looked at."""

    is_broken: bool = False
    is_closed: bool = False
    redials: int = 0

    async def redial(self) -> None:
        self.redials += 1

    async def unary(
        self, method: str, body: bytes, *, timeout_ms: int, metadata: Sequence[tuple[str, str]] = (), **_: object
    ) -> bytes:
        raise NotImplementedError

    def stream(
        self,
        method: str,
        messages: AsyncIterator[bytes] | bytes,
        *,
        timeout_ms: int,
        metadata: Sequence[tuple[str, str]] = (),
    ) -> SignedStream:
        raise NotImplementedError

    async def close(self) -> None:
        self.is_closed = True


async def test_a_node_that_has_called_is_dialled_anew_where_its_channel_had_found_it_away() -> None:
    dialled = Dialled()
    channels = Channels(FakeMembership({N2: node_entry(N2)}), lambda _: dialled)

    async def redials() -> int:
        await channels.to(N2)
        return dialled.redials

    for _ in range(2):
        channels.note_alive(N2)
        assert await redials() == 0, "it works, so it stays"
    dialled.is_broken = True
    assert await redials() == 0, "nobody knows better than the last attempt"
    channels.note_alive(N2)
    assert await redials() == 1
    assert await redials() == 1, "one call of the node is worth one attempt"
    assert not dialled.is_closed


async def test_a_renewed_certificate_is_shown_from_the_next_call_on_and_what_runs_goes_on() -> None:
    dialled: list[Dialled] = []
    version = 1

    def dial(_: Node) -> Dialled:
        dialled.append(Dialled())
        return dialled[-1]

    channels = Channels(FakeMembership({N2: node_entry(N2)}), dial, certificate_version=lambda: version)
    first = await channels.to(N2)
    version = 2
    second = await channels.to(N2)
    assert second is not first
    assert await channels.to(N2) is second
    assert [one.is_closed for one in dialled] == [False, False], "calls may still run there"
    version = 3
    await channels.to(N2)
    assert [one.is_closed for one in dialled] == [True, False, False]
    await channels.close()
    assert all(one.is_closed for one in dialled)
