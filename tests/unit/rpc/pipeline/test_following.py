"""What the answers of calls make of their users' positions."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

from meshnode.core.positions import Seen
from meshnode.ports import Consistency, ConsistencyLevel
from meshnode.rpc.cluster.repository_log import RepositoryLogServicer
from meshnode.rpc.pipeline.following import Following
from meshnode.rpc.pipeline.forward import Route
from meshnode.rpc.pipeline.forward_stream import StreamForwarder
from meshnode.v1 import ref_pb2, repository_log_pb2, repository_pb2
from meshnode.wire.reads import position_message
from tests.unit.engine.positions.test_positioned_transport import ANN, ID, N1, NAME, scene
from tests.unit.rpc.pipeline.test_forward import METHODS, SERVICES, methods_of

__all__ = ["scene"]


async def test_a_later_page_establishes_no_position_and_takes_none_back(scene) -> None:
    following = Following(positions=scene[0].positions)

    async def asked_at(shown: int, page_token: str = "") -> Consistency:
        asked = []

        async def read(consistency: Consistency) -> ref_pb2.ListRefsResponse:
            asked.append(consistency)
            return ref_pb2.ListRefsResponse(position=position_message(shown, N1, ID))

        call = SimpleNamespace(subjects=ANN, method=METHODS["list_refs"])
        await following.read(NAME, ref_pb2.ListRefsRequest(page_token=page_token), call, read)
        return asked[0]

    await asked_at(3, "later")
    assert await asked_at(7) == Consistency(), "the store may have lost that she wrote 7"
    await asked_at(3, "later")
    assert await asked_at(7) == Consistency(ConsistencyLevel.AT_LEAST, 7, ID)
    await asked_at(9, "somebody else's")
    assert await asked_at(9) == Consistency(ConsistencyLevel.AT_LEAST, 9, ID)


async def test_a_write_establishes_no_position_since_it_may_be_a_repetition(scene) -> None:
    positions = scene[0].positions

    async def wanted_after_write(generation: int):
        await positions.end_write(await positions.begin_write(ANN[:1], [NAME]), Seen(ID, generation))
        return (await positions.look(ANN[:1], NAME)).wanted

    assert await wanted_after_write(2) is None, "the store may have lost that she saw 7"
    await positions.show(await positions.look(ANN[:1], NAME), Seen(ID, 7))
    assert [await wanted_after_write(2), await wanted_after_write(8)] == [Seen(ID, 7), Seen(ID, 8)]


async def test_what_the_log_of_writes_shows_is_kept(scene) -> None:
    positions = scene[0].positions
    await positions.show(await positions.look(ANN, NAME), Seen(ID, 3))
    (method,) = (one for one in methods_of(SERVICES["mesh.v1.RepositoryService"]) if one.name == "list_writes")
    servicer = RepositoryLogServicer(
        own=N1,
        reads=Mock(find=AsyncMock(return_value=SimpleNamespace(name=NAME, repository=ID, generation=7))),
        write_log=Mock(read=AsyncMock(return_value=SimpleNamespace(writes=[], before=0, forgotten=0))),
        following=Following(positions=positions),
    )
    call = SimpleNamespace(subjects=ANN, method=method, is_forwarded=False)
    await servicer.list_writes(repository_log_pb2.ListWritesRequest(name=NAME), call)
    assert (await positions.look(ANN, NAME)).wanted == Seen(ID, 7)


async def test_an_import_ends_the_position_in_what_had_its_name(scene) -> None:
    positions = scene[0].positions
    await positions.show(await positions.look(ANN, NAME), Seen(ID, 3))
    router = Mock(write_candidates=AsyncMock(return_value=[N1]))
    streams = StreamForwarder(
        own=N1, router=router, membership=None, remote=None, clock=None, entropy=None, positions=positions
    )

    async def local(*_):
        yield repository_pb2.ImportFromUrlResponse(created={})

    call = SimpleNamespace(subjects=ANN, is_forwarded=False, facts={})
    answers = streams.led(Route("name"), repository_pb2.ImportFromUrlRequest(name=NAME, request_key="k"), call, local)
    assert [(await positions.look(ANN, NAME)).wanted async for _ in answers] == [None]
