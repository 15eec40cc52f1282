"""Tokens that any node takes: one node does, once."""

from __future__ import annotations

from typing import Any

import grpc
import pytest

from meshnode.base.errors import CatalogUnavailable, Unauthenticated
from meshnode.catalog.memory import CatalogCall, MemoryCatalog
from meshnode.core.keys import SPENT
from meshnode.rpc.pipeline.spent_tokens import SpentTokens
from meshnode.v1 import ref_pb2
from tests.unit.auth.parties import StillClock
from tests.unit.rpc.fakes import FakeRouter
from tests.unit.rpc.harness import Site
from tests.unit.wire.samples import N1, N2

CLUSTER = "c" * 32
SET_BRANCH = "/mesh.v1.RefService/SetDefaultBranch"
GET_BRANCH = "/mesh.v1.RefService/GetDefaultBranch"


@pytest.mark.parametrize("audience", [CLUSTER, [N1, N2], [N2, N1, "elsewhere"]], ids=["cluster", "nodes", "more"])
async def test_token_for_several_nodes_writes_at_one_only_and_reads_at_all(audience: Any) -> None:
    catalog = MemoryCatalog()
    sites = [Site(own=own, router=FakeRouter([own]), catalog=catalog) for own in (N1, N2)]
    write = ref_pb2.SetDefaultBranchRequest(repository="project/repo", name="refs/heads/main").SerializeToString()
    read = ref_pb2.GetDefaultBranchRequest(repository="project/repo").SerializeToString()
    async with sites[0].serving(), sites[1].serving():
        signer = sites[0].signer("writer")
        for path, body in ((SET_BRANCH, write), (GET_BRANCH, read)):
            signed = signer.request_token(audience=audience, method=path, first_body=None)
            metadata = (("authorization", f"Bearer {signed.token}"),)
            async with sites[0].raw() as channel:
                await channel.unary_unary(path)(body, metadata=metadata, timeout=60)
            async with sites[1].raw() as channel:
                call = channel.unary_unary(path)(body, metadata=metadata, timeout=60)
                if path == GET_BRANCH:
                    await call
                else:
                    with pytest.raises(grpc.aio.AioRpcError, match="used before"):
                        await call
    assert [len(site.writes.calls) for site in sites] == [1, 0]


async def test_use_of_a_token_is_remembered_for_its_window_and_then_forgotten() -> None:
    clock = StillClock()
    catalog = MemoryCatalog(clock=clock)
    here, there = (SpentTokens(catalog, clock, window_ms=1_000) for _ in range(2))
    await here.spend("app:other", "one")
    clock.now_ms += 999
    await here.spend("app:ci", "one")
    clock.now_ms += 1_000
    for node in (here, there):
        with pytest.raises(Unauthenticated, match="used before"):
            await node.spend("app:ci", "one")
    clock.now_ms += 1_000
    await there.spend("app:ci", "one")


async def test_nothing_is_written_where_the_catalog_cannot_say() -> None:
    async def away(_: CatalogCall) -> None:
        raise CatalogUnavailable("away")

    catalog = MemoryCatalog()
    spent = SpentTokens(catalog.client(away), StillClock(), window_ms=1_000)
    with pytest.raises(CatalogUnavailable):
        await spent.spend("app:ci", "one")
    assert await catalog.range(SPENT) == []


async def test_a_token_whose_use_may_not_be_on_record_is_refused_and_the_next_one_gets_a_new_lease() -> None:
    clock = StillClock()
    catalog = MemoryCatalog(clock=clock)
    spent = SpentTokens(catalog, clock, window_ms=1_000)
    await spent.spend("app:ci", "one")
    await catalog.close_lease(await catalog.open_lease(1_000) - 1)
    with pytest.raises(CatalogUnavailable, match="sign a new one"):
        await spent.spend("app:ci", "two")
    await spent.spend("app:ci", "three")
