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
    dialled: list[Dialled] = []

    def dial(_: Node) -> Dialled:
        dialled.append(Dialled())
        return dialled[-1]

    channels = Channels(FakeMembership({N2: node_entry(N2)}), dial)
    channels.note_alive(N2)
    first = await channels.to(N2)
    channels.note_alive(N2)
    assert await channels.to(N2) is first, "it works, so it stays"
    dialled[0].is_broken = True
    assert await channels.to(N2) is first, "nobody knows better than the last attempt"
    channels.note_alive(N2)
    second = await channels.to(N2)
    assert second is not first
    assert [one.is_closed for one in dialled] == [True, False]
    dialled[1].is_broken = True
    assert await channels.to(N2) is second, "one call of the node is worth one attempt"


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
