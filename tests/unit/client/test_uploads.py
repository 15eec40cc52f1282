"""Uploads and long answers: which are asked for again, and what is said of those that are not."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from typing import Any, Self

import grpc
import pytest

from meshnode.auth.answers import CallFailed
from meshnode.auth.stream import CONTINUE_KEY
from meshnode.base.errors import MeshError, OutcomeUnknown
from meshnode.base.iterators import close
from meshnode.client.caller import Caller
from meshnode.client.positions import Positions, ReadLevel
from meshnode.client.services import OperationService, RepositoryService
from meshnode.v1 import operation_pb2 as pb
from meshnode.v1.common_pb2 import Position
from meshnode.v1.repository_pb2 import ImportFromUrlRequest, ImportFromUrlResponse

NOT_CONNECTED = "failed to connect to all addresses; last error: refused"
BROKEN = "connection reset by peer"


class Node:
    """Takes as many messages as there are, or one and fails so."""

    def __init__(self, failure: str = "") -> None:
        self.failure = failure
        self.taken: list[pb.CommitFilesRequest] = []

    def stream(self, _method: str, messages: AsyncIterator[bytes], **_: Any) -> Self:
        self.messages = messages
        return self

    async def started(self) -> dict[str, str]:
        return {} if self.failure == NOT_CONNECTED else {CONTINUE_KEY: "1"}

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await close(self.messages)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        async for body in self.messages:
            self.taken.append(pb.CommitFilesRequest.FromString(body))
            if self.failure == NOT_CONNECTED or (self.failure and len(self.taken) == 2):
                raise CallFailed(grpc.StatusCode.UNAVAILABLE, self.failure, {}, was_answered=False)
        yield pb.OperationResponse(oid="a" * 40, position=Position(generation=7)).SerializeToString()


class Nodes:
    """Is asked in this order."""

    def __init__(self, *nodes: Node) -> None:
        self.nodes = nodes

    def in_order(self) -> Iterable[Node]:
        return self.nodes

    def put_last(self, _node: Node) -> None:
        return

    def node_of(self, _node: Node) -> str:
        return "n1"


def messages() -> list[pb.CommitFilesRequest]:
    header = pb.CommitFilesRequest(header=pb.CommitFilesHeader(repository="a/b", branch="refs/heads/main"))
    return [header, pb.CommitFilesRequest(action=pb.FileAction(path=b"a")), pb.CommitFilesRequest(content=b"b")]


async def commit(messages: Any, *nodes: Node) -> int:
    """The generation that reads of the client's own writes ask for afterwards."""
    known: Any = Nodes(*nodes)
    positions = Positions(ReadLevel.OWN_WRITES)
    answer = await OperationService(Caller(known, positions)).commit_files(messages)
    assert answer.oid == "a" * 40
    return positions.of("a/b")


@pytest.mark.parametrize("give", [list, iter])
async def test_a_node_that_is_away_is_passed_over(give: Callable[[Any], Any]) -> None:
    away, here = Node(NOT_CONNECTED), Node()
    assert await commit(give(messages()), away, here) == 7
    assert len(here.taken) == 3
    assert here.taken[0].header.request_key == away.taken[0].header.request_key != ""


async def test_a_node_that_answers_without_asking_for_the_rest_gets_it() -> None:
    class Quick(Node):
        async def started(self) -> dict[str, str]:
            return {}

        async def __aiter__(self) -> AsyncIterator[bytes]:
            yield pb.OperationResponse(oid="a" * 40).SerializeToString()
            self.taken = [body async for body in self.messages]

    await asyncio.wait_for(commit(iter(messages()), node := Quick()), 60)
    assert len(node.taken) == 3


async def test_an_iterator_that_was_read_is_sent_once_and_a_list_again() -> None:
    broken, here = Node(BROKEN), Node()
    with pytest.raises(OutcomeUnknown, match="no node said what became of it"):
        await commit(iter(messages()), broken, here)
    assert here.taken == []
    await commit(messages(), Node(BROKEN), here)
    assert len(here.taken) == 3


async def test_a_long_write_whose_end_nobody_told_may_have_taken_effect() -> None:
    class Breaking(Node):
        async def __aiter__(self) -> AsyncIterator[bytes]:
            yield ImportFromUrlResponse().SerializeToString()
            raise CallFailed(grpc.StatusCode.UNAVAILABLE, BROKEN, {}, was_answered=False)

    known: Any = Nodes(Breaking(), Node())
    service = RepositoryService(Caller(known, Positions(ReadLevel.VERIFIED)))
    answers = service.import_from_url(ImportFromUrlRequest(name="a/b", url="https://git.example.org/b"))
    await anext(answers)
    with pytest.raises(OutcomeUnknown):
        await anext(answers)


@pytest.mark.parametrize("failure", [NOT_CONNECTED, BROKEN])
async def test_what_works_behind_an_upload_stops_when_the_upload_fails(
    failure: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("meshnode.client.caller.PASSES_MAX", 1)
    ends: list[str] = []

    async def source() -> AsyncIterator[pb.CommitFilesRequest]:
        try:
            for message in messages():
                yield message
        finally:
            ends.append("closed")

    held = source()  # so that it is not the garbage collector who closes it
    with pytest.raises(MeshError):
        await commit(held, Node(failure))
    assert ends == ["closed"]


async def test_an_upload_that_is_cancelled_while_its_source_is_at_work_ends_as_cancelled() -> None:
    is_at_work = asyncio.Event()

    async def source() -> AsyncIterator[pb.CommitFilesRequest]:
        yield messages()[0]
        is_at_work.set()
        await asyncio.Event().wait()

    class Leaving(Node):
        """Is left before its sender has ended."""

        async def __aiter__(self) -> AsyncIterator[bytes]:
            await anext(self.messages)
            self.sender = asyncio.ensure_future(anext(self.messages))
            await asyncio.Event().wait()
            yield b""

        async def __aexit__(self, *_: object) -> None:
            self.sender.cancel()

    upload = asyncio.ensure_future(commit(source(), node := Leaving()))
    await is_at_work.wait()
    upload.cancel()
    await asyncio.wait([upload, node.sender])
    assert upload.cancelled()
