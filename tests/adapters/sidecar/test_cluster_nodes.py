"""Which node of its cluster a sidecar hands git's requests to, and when to the next one."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext

import pytest

from meshnode.base.errors import Draining, OutcomeUnknown, PeerUnavailable
from meshnode.base.iterators import once
from meshnode.client import NodeAddress
from meshnode.config import LimitSettings
from meshnode.core.placement import leader_rank
from meshnode.engine.ground.kept_body import KEPT_BYTES_MAX
from meshnode.engine.ground.system import SystemClock
from meshnode.engine.write.pack_admission import PackAdmission
from meshnode.engine.write.shared_rounds import SMALL_BYTES_MAX
from meshnode.ports import GitService, TransportReply, TransportRequest
from meshnode.sidecar.cluster import Cluster, ClusterAccess
from tests.unit.rpc.fakes import FakeTransport
from tests.unit.rpc.harness import Site, key_of

SMALL = TransportRequest(name="team/app", actor="ann", is_small=True)
FETCH = TransportRequest(name="team/app", actor="ann", version=2)
LEADER, OTHER = sorted(("n1", "n2"), key=lambda node: leader_rank(SMALL.name, node))


@asynccontextmanager
async def cluster_of(*sites: Site) -> AsyncIterator[Cluster]:
    async with AsyncExitStack() as stack:
        for site in sites:
            await stack.enter_async_context(site.serving())
        addresses = tuple(
            NodeAddress(node=site.own, url=f"http://127.0.0.1:{site.port}", public_key=key_of(site.own).public_pem)
            for site in sites
        )
        access = ClusterAccess(addresses=addresses, key=key_of("operator"), application="operator")
        cluster = access.open(LimitSettings(), SystemClock())
        stack.push_async_callback(cluster.close)
        yield cluster


async def read(reply: TransportReply) -> bytes:
    return b"".join([data async for data in reply.body])


@pytest.mark.parametrize("size", [SMALL_BYTES_MAX, SMALL_BYTES_MAX + 1, 2 << 20])
async def test_the_cluster_is_told_that_a_push_is_small_where_it_is_once_it_is_inflated(size):
    site, data = Site(), os.urandom(size)
    async with cluster_of(site) as cluster:
        await read(await cluster.receive_pack(SMALL, once(data)))
    assert site.transport.requests[0].is_small == (size == SMALL_BYTES_MAX)
    assert b"".join(site.transport.received) == data


@pytest.mark.parametrize("is_untouched", [True, False])
async def test_a_small_push_goes_on_from_a_node_that_reaches_no_leader_and_not_from_one_that_lost_it(is_untouched):
    error = PeerUnavailable("node did not answer", is_untouched=is_untouched)
    first, second = Site(own=LEADER, transport=FakeTransport(error=error)), Site(own=OTHER)
    async with cluster_of(first, second) as cluster:
        with nullcontext() if is_untouched else pytest.raises(OutcomeUnknown):
            await read(await cluster.receive_pack(SMALL, once(b"push")))
    assert (first.transport.received, second.transport.received) == ([b"push"], [b"push"] * is_untouched)


async def test_a_push_goes_to_its_likely_leader_and_a_fetch_to_another_node():
    leader, other = Site(own=LEADER), Site(own=OTHER)
    async with cluster_of(leader, other) as cluster:
        await read(await cluster.receive_pack(SMALL, once(b"push")))
        await read(await cluster.upload_pack(FETCH, once(b"fetch")))
    assert (leader.transport.received, other.transport.received) == ([b"push"], [b"fetch"])


async def test_a_node_that_was_out_of_service_is_not_asked_first_again():
    first, second = Site(own=OTHER, transport=FakeTransport(error=Draining("node drains"))), Site(own=LEADER)
    async with cluster_of(first, second) as cluster:
        for _ in range(3):
            await read(await cluster.info_refs(FETCH, GitService.UPLOAD_PACK))
    assert (len(first.transport.requests), len(second.transport.requests)) == (1, 3)


class FailsAfterReading(FakeTransport):
    async def _echo(self, body):
        self.received += [data async for data in body]
        raise PeerUnavailable("node did not answer")
        yield b""


@pytest.mark.parametrize("size", [0, 10, 5_000, KEPT_BYTES_MAX + 1])
async def test_a_fetch_goes_on_from_a_node_that_fails_before_its_answer_unless_it_was_too_long_to_keep(size):
    first, second, data = Site(own=OTHER, transport=FailsAfterReading()), Site(own=LEADER), os.urandom(size)
    is_kept = size <= KEPT_BYTES_MAX
    async with cluster_of(first, second) as cluster:
        with nullcontext() if is_kept else pytest.raises(PeerUnavailable):
            await read(await cluster.upload_pack(FETCH, once(data)))
    assert (b"".join(first.transport.received), b"".join(second.transport.received)) == (data, data * is_kept)


async def test_a_listing_of_references_waits_behind_no_clone():
    site = Site(packs=PackAdmission(LimitSettings(packs_per_repository=1)))
    async with cluster_of(site) as cluster, site.packs.place(FETCH.name, "bob"):
        assert await read(await cluster.upload_pack(FETCH, once(b"0014command=ls-refs\n0000"))) == b"got 24"
