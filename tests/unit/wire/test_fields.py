"""A request of millions of empty fields is refused before it is parsed, wherever they stand."""

from __future__ import annotations

import pytest

from meshnode.auth.answers import CallFailed
from meshnode.base.errors import TooLarge
from meshnode.v1 import event_pb2, ref_pb2
from meshnode.wire.fields import REQUEST_FIELDS_MAX, check_count
from meshnode.wire.varint import varint
from tests.unit.rpc.harness import Site

UPDATE = ref_pb2.UpdateRefsRequest.DESCRIPTOR
WATCH = event_pb2.WatchRequest.DESCRIPTOR


def field(descriptor, content: bytes = b"") -> bytes:
    return varint(descriptor.number << 3 | 2) + varint(len(content)) + content


def nested_points() -> bytes:
    (outer,) = [one for one in WATCH.fields if one.message_type and "points" in one.message_type.fields_by_name]
    return field(outer, field(outer.message_type.fields_by_name["points"]) * 4_000_000)


def test_the_limit_is_of_fields_and_neither_of_bytes_nor_hidden_by_a_group():
    update = field(UPDATE.fields_by_name["updates"], b"\n\1x")
    check_count(UPDATE, update * REQUEST_FIELDS_MAX)
    empty_group = varint(99 << 3 | 3) + varint(99 << 3 | 4)
    with pytest.raises(TooLarge):
        check_count(UPDATE, empty_group + update * REQUEST_FIELDS_MAX)


async def test_a_node_refuses_them_in_a_list_and_in_a_list_further_in():
    async with Site().calling("writer") as caller:
        body = field(UPDATE.fields_by_name["updates"]) * 4_000_000
        with pytest.raises(CallFailed, match="too many fields"):
            await caller.channel.unary("/mesh.v1.RefService/UpdateRefs", body, timeout_ms=60_000)
        async with caller.channel.stream("/mesh.v1.EventService/Watch", nested_points(), timeout_ms=60_000) as stream:
            with pytest.raises(CallFailed, match="too many fields"):
                await anext(stream)
