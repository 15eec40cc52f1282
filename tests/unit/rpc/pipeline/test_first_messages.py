"""A call costs little until its caller is known, and none waits for its message without an end."""

from __future__ import annotations

import asyncio
import gc
import weakref
from collections import Counter

import pytest
from grpc import StatusCode

from meshnode.auth.answers import CallFailed
from meshnode.base.errors import DeadlineExceeded, Overloaded
from meshnode.rpc.pipeline import first_messages
from meshnode.rpc.pipeline.call_messages import CallMessages
from meshnode.rpc.pipeline.first_messages import STRANGER_BYTES_MAX, STRANGER_READS_MAX, STRANGERS_MAX, FirstMessages
from meshnode.v1 import repository_pb2
from tests.unit.http.fakes import until, within
from tests.unit.rpc.harness import Site

GET, JOIN = "/mesh.v1.RepositoryService/Get", "/mesh.v1.ClusterService/JoinCluster"
BODY = repository_pb2.GetRequest(name="project/repo").SerializeToString()


def token(site, caller, path=GET):
    signed = site.signer(caller).request_token(audience="n1", method=path, first_body=BODY)
    return [("authorization", f"Bearer {signed.token}")]


@pytest.fixture
def reads(monkeypatch):
    """The calls of which a message was asked for."""
    asked, read = [], CallMessages.read

    def noted(self):
        asked.append(weakref.ref(self))
        return read(self)

    monkeypatch.setattr(CallMessages, "read", noted)
    return asked


@pytest.mark.parametrize(
    ("caller", "path", "code"),
    [("", GET, "UNAUTHENTICATED"), ("", JOIN, "DEADLINE_EXCEEDED"), ("reader", GET, "DEADLINE_EXCEEDED")],
)
async def test_a_call_whose_message_never_comes_is_ended(caller, path, code, monkeypatch):
    monkeypatch.setattr(first_messages, "AWAITED_MS", 1)
    monkeypatch.setattr(first_messages, "STRANGER_MS", 1)
    async with Site().serving() as site, site.raw() as channel:
        call = channel.stream_unary(path)(metadata=token(site, caller) if caller else ())
        assert (await within(call.code())).name == code


async def test_a_request_that_ends_without_a_message_is_told_so():
    async with Site().serving() as site, site.raw() as channel:
        call = channel.stream_unary(GET)(iter(()), metadata=token(site, "reader"))
        assert (await within(call.details())).startswith("request has no message")


async def test_the_only_message_is_held_against_the_token():
    async with Site().serving() as site, site.raw() as channel:
        call = channel.unary_unary(GET)(BODY + BODY, metadata=token(site, "reader"))
        assert "not the one that was signed" in await within(call.details())


async def test_late_messages_of_one_caller_leave_room_to_another_and_are_served(reads, monkeypatch):
    monkeypatch.setattr(first_messages, "AWAITED_MAX", 4)
    async with Site().serving() as site, site.raw() as channel, site.connected("reader") as reader:
        late = [channel.stream_unary(GET)(metadata=token(site, "reader")) for _ in range(4)]
        await until(lambda: len(reads) == 4)
        with pytest.raises(CallFailed, match="message has not come") as refused:
            await reader.channel.unary(GET, BODY, timeout_ms=60_000)
        assert refused.value.was_answered
        assert await channel.unary_unary(GET)(BODY, metadata=token(site, "writer"))
        for call in late:
            await call.write(BODY)
            assert await call
        assert await reader.channel.unary(GET, BODY, timeout_ms=60_000)


async def test_a_stranger_beyond_the_line_is_refused_unread(reads, monkeypatch):
    monkeypatch.setattr(first_messages, "REFUSED_STRANGERS_MAX", 0)
    async with Site().serving() as site, site.raw() as channel:
        assert await channel.unary_unary(GET)(bytes(6 << 20)).code() is StatusCode.UNAUTHENTICATED
    assert not reads


async def test_a_stranger_may_bring_little():
    async with Site().serving() as site, site.raw() as channel:
        assert "without a token" in await channel.unary_unary(JOIN)(bytes(STRANGER_BYTES_MAX + 1)).details()


async def test_strangers_are_read_by_turns_and_their_line_has_an_end(monkeypatch):
    monkeypatch.setattr(first_messages, "MOMENT_MS", 60_000)
    messages, has_come, begun = FirstMessages(), asyncio.Event(), []

    async def read():
        begun.append(1)
        await has_come.wait()
        return b""

    calls = [asyncio.create_task(messages.take(None, read)) for _ in range(STRANGERS_MAX + 1)]
    with pytest.raises(Overloaded):
        await calls.pop()
    await until(lambda: begun)
    assert len(begun) == STRANGER_READS_MAX
    has_come.set()
    assert await asyncio.gather(*calls) == [b""] * STRANGERS_MAX


async def test_strangers_who_stall_give_their_turns_back_and_no_read_is_cancelled(monkeypatch):
    monkeypatch.setattr(first_messages, "MOMENT_MS", 0)
    monkeypatch.setattr(first_messages, "STRANGER_MS", 1)
    messages, message = FirstMessages(), asyncio.get_running_loop().create_future()
    calls = [messages.take(None, lambda: message) for _ in range(STRANGER_READS_MAX + 2)]
    ends = await asyncio.gather(*calls, return_exceptions=True)
    assert Counter(map(type, ends)) == {DeadlineExceeded: STRANGER_READS_MAX, Overloaded: 2}
    message.set_result(b"late")
    monkeypatch.undo()
    assert await messages.take(None, lambda: message) == b"late"


async def test_a_refused_call_lets_go_of_its_message_without_a_collection(reads):
    gc.disable()
    try:
        async with Site().serving() as site, site.raw() as channel:
            assert await channel.unary_unary(JOIN)(bytes(1 << 20)).code() is StatusCode.RESOURCE_EXHAUSTED
            await until(lambda: reads[0]() is None)
    finally:
        gc.enable()
