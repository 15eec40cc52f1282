"""Writes that are answered together share a signature, for callers that know such tokens."""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import dataclass
from functools import partial

import pytest

from meshnode.auth.answers import CallFailed
from meshnode.auth.jwt import parse_token
from meshnode.auth.responses import RESPONSE_METADATA, ResponseSigner
from meshnode.auth.shared_signatures import DIGESTS_MAX, SharedSignatures
from meshnode.auth.tokens import TokenSigner
from meshnode.v1 import ref_pb2
from tests.unit.auth.parties import StillClock, response_signer
from tests.unit.rpc.fakes import FakeWrites
from tests.unit.rpc.harness import Site

UPDATE = ref_pb2.UpdateRefsRequest(
    repository="project/repo", request_key="k", updates=[ref_pb2.RefUpdate(name="refs/heads/a", new_oid="1" * 40)]
)
WRITES = DIGESTS_MAX + 3


@dataclass
class OneRound(FakeWrites):
    """Answers when all are there."""

    def __post_init__(self):
        self.everyone = asyncio.Barrier(WRITES)

    async def update_refs(self, *args, **kwargs):
        await self.everyone.wait()
        return await super().update_refs(*args, **kwargs)


async def test_writes_of_one_round_are_believed_under_few_signatures(monkeypatch):
    signed = []
    sign = ResponseSigner.shared_token
    monkeypatch.setattr(ResponseSigner, "shared_token", lambda *args: signed.append(len(args[2])) or sign(*args))
    async with Site(writes=OneRound()).calling("writer") as caller:
        calls = [caller.call("RefService/UpdateRefs", UPDATE, ref_pb2.UpdateRefsResponse) for _ in range(WRITES)]
        answers = await asyncio.gather(*calls)
    assert [answer.position.generation for answer in answers] == [42] * WRITES
    assert max(signed) == DIGESTS_MAX


@pytest.mark.parametrize("is_streamed", [False, True])
async def test_writes_that_begin_together_share_a_token_once_the_node_has_said_that_it_takes_one(
    monkeypatch, is_streamed
):
    signed = []
    sign = TokenSigner.shared_token
    monkeypatch.setattr(TokenSigner, "shared_token", lambda *args: signed.append(len(args[3])) or sign(*args))

    async def write_all():
        ask = caller.stream if is_streamed else partial(caller.channel.unary, timeout_ms=60_000)
        bodies = [UPDATE.SerializeToString() + b"\x1a\x01%d" % (number % 9) for number in range(WRITES)]
        return await asyncio.gather(
            *(ask("/mesh.v1.RefService/UpdateRefs", body) for body in bodies), return_exceptions=True
        )

    async with Site(writes=OneRound()).calling("writer") as caller:
        first = await write_all()
        assert signed == []
        assert await write_all() == first
        assert not any(isinstance(one, Exception) for one in first)
        assert signed == [DIGESTS_MAX, WRITES - DIGESTS_MAX]
        monkeypatch.setattr("meshnode.auth.tokens.SHARED", "Unknown ")  # as to an older program
        assert {one.was_answered for one in await write_all()} == {False}
        assert await write_all() == first


async def test_a_stream_that_is_closed_while_it_waits_for_a_shared_token_writes_nothing():
    method, body = "/mesh.v1.RefService/UpdateRefs", UPDATE.SerializeToString()
    async with (site := Site()).calling("writer") as caller:
        stream = caller.channel.stream(method, body, timeout_ms=60_000)
        stream._trust._sharing.add(method)
        reading = asyncio.ensure_future(anext(stream))
        await asyncio.sleep(0)
        assert stream._call is None
        await stream.aclose()
        with pytest.raises(CallFailed):
            await reading
        await caller.stream(method, body)
    assert len(site.writes.calls) == 1


async def test_a_caller_that_knows_no_shared_tokens_gets_its_own_for_each_answer():
    method, body = "/mesh.v1.RefService/UpdateRefs", UPDATE.SerializeToString()

    async def call():
        signed = site.signer("writer").request_token(audience=site.own, method=method, first_body=body)
        asked = channel.unary_unary(method)(body, metadata=[("authorization", f"Bearer {signed.token}")], timeout=30)
        await asked
        assert parse_token((await asked.trailing_metadata())[RESPONSE_METADATA]).claims["irt"] == signed.jti

    async with Site(writes=OneRound()).serving() as site, site.raw() as channel:
        await asyncio.gather(*(call() for _ in range(WRITES)))


async def test_callers_share_no_token_and_one_that_leaves_takes_nobody_along():
    signatures, signer = SharedSignatures(), response_signer("n1", StillClock())
    asked = [("app:a", "1"), ("app:b", "2"), ("app:a", "3"), ("app:a", "4"), ("app:c", "5"), ("app:b", "6")]
    gone, *others = (asyncio.create_task(signatures.token(*one, signer.shared_token)) for one in asked)
    await asyncio.sleep(0)
    gone.cancel()
    tokens = Counter(one and one[0] for one in await asyncio.gather(*others))
    with pytest.raises(asyncio.CancelledError):
        await gone
    assert tokens.pop(None) == 1
    claims = [parse_token(token).claims for token in tokens]
    assert {one["aud"]: one["answers"] for one in claims} == {"app:a": ["1", "3", "4"], "app:b": ["2", "6"]}
    assert await signatures.token("app:a", "7", signer.shared_token) is None
