"""Following changes: where it goes on after a stream that broke off."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

import pytest

from meshnode.base.errors import PeerUnavailable
from meshnode.client import Follow, Following, watch
from meshnode.v1 import event_pb2 as pb


def standings(*numbers: int, is_last: bool) -> pb.WatchResponse:
    told = [pb.Standing(repository_id=f"r{number}", generation=number) for number in numbers]
    return pb.WatchResponse(standings=pb.Standings(standings=told, is_last=is_last))


def change(number: int, generation: int) -> pb.WatchResponse:
    return pb.WatchResponse(change=pb.Change(repository_id=f"r{number}", generation=generation))


class Streams:
    """Answers each call with the next stream, and breaks it off at its end."""

    def __init__(self, *streams: list[pb.WatchResponse]) -> None:
        self.streams = list(streams)
        self.asked: list[pb.WatchRequest] = []

    async def watch(self, request: pb.WatchRequest) -> AsyncIterator[pb.WatchResponse]:
        self.asked.append(request)
        for response in self.streams.pop(0):
            yield response
        raise PeerUnavailable("node did not answer")


async def test_who_was_told_half_of_where_everything_stands_begins_anew(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch, "PAUSE_S", 0)
    streams: Any = Streams(
        [standings(1, 2, is_last=False)],
        [standings(1, 2, is_last=False), standings(3, is_last=True)],
        [change(3, 4)],
    )
    following = Following(streams, Follow())
    async with aclosing(aiter(following)) as events:  # type: ignore[type-var]
        assert (await anext(events)).generation == 4
    assert [request.HasField("resume") for request in streams.asked] == [False, False, True]
    resumed = {one.repository_id: one.generation for one in streams.asked[-1].resume.points}
    assert resumed == {"r1": 1, "r2": 2, "r3": 3}


async def test_it_resumes_behind_gaps_and_whole_generations_and_without_what_is_deleted() -> None:
    told = [
        pb.WatchResponse(gap=pb.Gap(repository_id="r1", after=1, generation=7)),
        pb.WatchResponse(change=pb.Change(repository_id="r2", generation=3, kind=pb.Change.KIND_DELETED)),
        pb.WatchResponse(change=pb.Change(repository_id="r3", generation=4, has_more=True)),
    ]
    streams: Any = Streams(told, [change(3, 4)])
    async with aclosing(aiter(Following(streams, Follow(points={"r1": 1, "r2": 2, "r3": 3})))) as events:
        assert [(await anext(events)).generation for _ in range(4)] == [7, 3, 4, 4]
    assert {one.repository_id: one.generation for one in streams.asked[-1].resume.points} == {"r1": 7, "r3": 3}
