"""A failure of the catalog that somebody keeps holds no call of gRPC."""

import asyncio
from contextlib import aclosing

import grpc
import pytest

from meshnode.base.errors import Forbidden, MeshError, OutcomeUnknown
from meshnode.catalog import etcd_watch
from meshnode.catalog.etcd_v3 import meshnode_etcd_pb2 as pb
from tests.adapters.catalog.fake_etcd import NO_LEADER, TIMED_OUT, FakeEtcd, fail, stay_silent
from tests.adapters.catalog.test_etcd_members import TXN, WRITE, connected
from tests.grpc_calls import counting_calls

DENIED = fail(grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")


async def failure_of(work):
    try:
        await work
    except (MeshError, asyncio.CancelledError) as failure:
        return failure
    raise AssertionError("it was answered")


@pytest.mark.parametrize(("step", "kind"), [(TIMED_OUT, OutcomeUnknown), (DENIED, Forbidden)])
async def test_where_a_member_refuses(step, kind):
    with counting_calls() as calls:
        async with FakeEtcd({TXN: [NO_LEADER, step]}) as member, connected(member, deadline_ms=60_000) as catalog:
            failure = await failure_of(catalog.transact([], WRITE))
        assert isinstance(failure, kind)
        assert await calls() == 0


@pytest.mark.parametrize(("end", "kind"), [("cancel", asyncio.CancelledError), ("close", OutcomeUnknown)])
async def test_where_the_wait_for_an_answer_is_ended(end, kind):
    reached = asyncio.Event()

    async def step(context):
        reached.set()
        await stay_silent(context)

    with counting_calls() as calls:
        async with FakeEtcd({TXN: [step]}) as member:
            async with connected(member, deadline_ms=60_000) as catalog:
                writing = asyncio.create_task(failure_of(catalog.transact([], WRITE)))
                await reached.wait()
                if end == "cancel":
                    writing.cancel()
                    await writing
            failure = await writing
        assert isinstance(failure, kind)
        assert await calls() == 0


@pytest.mark.parametrize("first", [[None], []], ids=["broken off", "silent"])
async def test_a_watch_that_goes_on_holds_only_its_present_call(monkeypatch, first):
    if not first:
        monkeypatch.setattr(etcd_watch, "PROBE_S", 0.05)
        monkeypatch.setattr(etcd_watch, "SILENCE_S", 0.1)
    hint = pb.WatchResponse(created=True, header=pb.ResponseHeader(revision=7))
    with counting_calls() as calls:
        async with FakeEtcd({}, watch=[first, *[[hint]] * 100]) as member, connected(member) as catalog:
            async with aclosing(catalog.watch("")) as events:
                await anext(events)
                assert len(member.watches) >= 2
                assert await calls() == 1
        assert await calls() == 0
