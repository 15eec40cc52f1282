"""Ranges of an etcd that fails between two steps of reading them."""

from __future__ import annotations

import grpc
import pytest

from meshnode.base.errors import CatalogUnavailable
from meshnode.catalog.etcd_pages import LARGE
from meshnode.catalog.etcd_v3 import meshnode_etcd_pb2 as pb
from tests.adapters.catalog.fake_etcd import DONE, FakeEtcd, answer, fail
from tests.adapters.catalog.test_etcd_members import TXN, connected

RANGE = "/etcdserverpb.KV/Range"


async def test_pieces_of_a_page_are_of_one_revision_and_a_compaction_between_them_is_no_missing_key() -> None:
    script = [
        answer(pb.RangeResponse(count=LARGE)),
        answer(pb.RangeResponse(header=pb.ResponseHeader(revision=9))),
        fail(grpc.StatusCode.OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted"),
    ]
    async with FakeEtcd({RANGE: script}) as member, connected(member, deadline_ms=60_000) as catalog:
        await catalog.range("r/")
        with pytest.raises(CatalogUnavailable, match="compacted"):
            await catalog.range("r/", after="r/7c41")
    assert [request.revision for request in member.requests] == [0, 0, 9]


@pytest.mark.parametrize("then", [[None], []], ids=["breaks off", "falls silent"])
async def test_half_a_replay_is_not_believed(then: list[None]) -> None:
    half = pb.WatchResponse(events=[pb.Event(kv=pb.KeyValue(key=b"/meshnode/r/1", mod_revision=5))])
    member = FakeEtcd({TXN: [DONE], RANGE: [answer(pb.RangeResponse())]}, watch=[[half, *then]])
    async with member, connected(member, deadline_ms=60_000) as catalog:
        assert await catalog.range("r/", since=4) == []
    assert member.requests[-1].keys_only
