"""What a client remembers of each repository, and asks for: never less than it has seen, and of the same repository."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from meshnode.base.errors import ReplicaBehind
from meshnode.client import services
from meshnode.client.caller import Caller
from meshnode.client.positions import Positions, ReadLevel
from meshnode.v1 import common_pb2, event_pb2, ref_pb2, repository_pb2

NAME = "team/app"


def seen(positions: Positions, generation: int, repository_id: str = "") -> None:
    position = common_pb2.Position(generation=generation, repository_id=repository_id)
    positions.note(NAME, ref_pb2.ListRefsResponse(position=position))


def demanded(positions: Positions) -> common_pb2.Consistency:
    consistency = common_pb2.Consistency()
    positions.demand(f"{NAME}.git", consistency)
    return consistency


def test_the_furthest_position_is_asked_for_with_its_repository() -> None:
    positions = Positions(ReadLevel.OWN_WRITES)
    assert demanded(positions) == common_pb2.Consistency()
    seen(positions, 7, "a" * 32)
    seen(positions, 5, "a" * 32)
    seen(positions, 9)
    assert demanded(positions) == common_pb2.Consistency(
        level=common_pb2.CONSISTENCY_LEVEL_AT_LEAST, generation=9, repository_id="a" * 32
    )
    assert demanded(Positions(ReadLevel.VERIFIED)) == common_pb2.Consistency()


def test_another_repository_under_the_name_begins_anew() -> None:
    positions = Positions(ReadLevel.OWN_WRITES)
    seen(positions, 70, "a" * 32)
    seen(positions, 2, "b" * 32)
    demand = demanded(positions)
    assert (demand.generation, demand.repository_id) == (2, "b" * 32)
    positions.forget(NAME, demand)
    assert demand == common_pb2.Consistency(level=common_pb2.CONSISTENCY_LEVEL_VERIFIED)
    assert positions.of(NAME) == 0
    seen(positions, 1, "b" * 32)
    assert positions.of(NAME) == 1, "what nobody has is not asked for again and again"


A, B = "a" * 32, "b" * 32
CREATED = {"repository": {"name": NAME, "id": B}, "position": {"generation": 1, "repository_id": B}}


def caller_of(positions: Positions, **channel) -> Caller:
    return Caller(
        SimpleNamespace(in_order=lambda: [SimpleNamespace(**channel)] * 2, put_last=lambda _: None), positions
    )


def streaming(*answers):
    async def bodies():
        for answer in answers:
            yield answer.SerializeToString()

    @asynccontextmanager
    async def stream(*_, **__):
        yield bodies()

    return stream


def asked(positions: Positions) -> tuple[int, str]:
    return demanded(positions).generation, demanded(positions).repository_id


@pytest.mark.parametrize("kind", ["change", "gap", "standings"])
@pytest.mark.parametrize(("told", "wanted"), [((9, A), (9, A)), ((2, A), (5, A)), ((9, B), (0, ""))])
async def test_no_read_asks_for_less_than_an_event_has_told(kind, told, wanted) -> None:
    positions = Positions(ReadLevel.OWN_WRITES)
    seen(positions, 5, A)
    event = {"name": NAME, "generation": told[0], "repository_id": told[1]}
    answer = event_pb2.WatchResponse(**{kind: {"standings": [event]} if kind == "standings" else event})
    events = services.EventService(
        caller_of(positions, stream=streaming(event_pb2.WatchResponse(heartbeat={}), answer))
    )
    assert [asked(positions) async for _ in events.watch(event_pb2.WatchRequest())] == [(5, A), wanted]


def test_what_was_seen_under_another_name_counts() -> None:
    positions = Positions(ReadLevel.OWN_WRITES)
    seen(positions, 5, A)
    positions.note("team/meanwhile", ref_pb2.ListRefsResponse(position={"generation": 9, "repository_id": A}))
    assert asked(positions) == (9, A)


def test_a_name_is_one_however_it_is_typed() -> None:
    positions = Positions(ReadLevel.OWN_WRITES)
    positions.note("imp/u\u0308bung", ref_pb2.ListRefsResponse(position={"generation": 9}))
    assert positions.of("imp/\u00fcbung") == 9


@pytest.mark.parametrize(
    ("name", "answer"),
    [
        ("team/before", repository_pb2.RenameResponse(**CREATED)),
        ("", repository_pb2.UndeleteResponse(**CREATED)),
        (NAME, repository_pb2.ImportFromUrlResponse(created=CREATED)),
    ],
    ids=["rename", "undelete", "import"],
)
def test_a_repository_that_takes_a_name_is_the_one_asked_for(name, answer) -> None:
    positions = Positions(ReadLevel.OWN_WRITES)
    seen(positions, 5, A)
    positions.note(name, answer)
    assert asked(positions) == (1, B)


async def test_all_reads_that_meet_another_repository_under_the_name_go_on_verified() -> None:
    positions, both = Positions(ReadLevel.OWN_WRITES), asyncio.Barrier(2)
    seen(positions, 5, A)
    waits = [both.wait(), both.wait()]

    async def unary(_, body, **__):
        if waits:
            await waits.pop()
        if ref_pb2.ListRefsRequest.FromString(body).consistency.repository_id == A:
            raise ReplicaBehind("the name leads to another repository here")
        return ref_pb2.ListRefsResponse(position=CREATED["position"]).SerializeToString()

    refs = services.RefService(caller_of(positions, unary=unary))
    await asyncio.gather(*(refs.list_refs(ref_pb2.ListRefsRequest(repository=NAME)) for _ in range(2)))
    assert asked(positions) == (1, B)


@pytest.mark.parametrize("known", [A, ""])
def test_no_event_takes_back_what_was_last_seen(known, monkeypatch) -> None:
    monkeypatch.setattr("meshnode.client.positions.REPOSITORIES_MAX", 1)
    positions = Positions(ReadLevel.OWN_WRITES)
    seen(positions, 5, known)
    for name in ("team/other", NAME):
        positions.note("", event_pb2.WatchResponse(change={"name": name, "generation": 2, "repository_id": B}))
        assert positions.of(NAME) == 5
    assert asked(positions) == (0, "")
    seen(positions, 6, A)
    assert asked(positions) == (6, A)
