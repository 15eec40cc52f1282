"""Votes on rounds that another node sends together: each is taken, decided and answered by itself.

    rounds -> a task each -> the first votes, and a moment for the others -> votes; `is_slow` where there is none yet
                                                  is_slow -> the round again, alone -> joins the same task -> its vote

A vote is slow beside what votes usually take here: were all of them called slow on a busy node, each would cost it another call.
A task goes on when nobody waits for it any more: what it decides is settled by the record, like any vote.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from typing import Final, TypeAlias

from meshnode.base.errors import InvalidRequest, MeshError, Overloaded
from meshnode.base.ids import NodeId, RoundId, parse_round_id
from meshnode.base.moving_median import MovingMedian
from meshnode.core.round import ReplicaKey
from meshnode.ports import Replication, StageOpen, StagePrepare, Vote
from meshnode.rpc.pipeline.call import Call, request_id_of
from meshnode.telemetry.logs import bound
from meshnode.v1 import replication_pb2 as pb
from meshnode.wire.reads import generation_of
from meshnode.wire.rounds import key_of
from meshnode.wire.transport import REQUEST_ID_KEY
from meshnode.wire.whole_rounds import PUBLISHED_MAX, ROUNDS_MAX, result_message, whole_of

log = logging.getLogger("meshnode.rpc")

FIRST_MS: Final = 100
"""How long rounds that came together wait for the first vote."""
OTHERS_MS: Final = 50
"""How long that one waits for the others: a coordinator gives up a replica that votes 150 ms after its quorum
(`replication.grace_ms`)."""
BUSY_MS_MAX: Final = 400
"""Where votes usually take longer than those two, each is stretched to twice the usual time, up to this."""
ALONE_MS: Final = 1_000
"""How long a call for one slow vote waits for it; it is asked for again, for as long as the round's leader wants it."""
RUNNING_BYTES_MAX: Final = 64 << 20
"""Most bytes of rounds that are being voted on: a disk that hangs must not fill the memory."""

Asked: TypeAlias = tuple[NodeId, ReplicaKey, RoundId]
Result: TypeAlias = Vote | Exception


class WholeRoundVotes:
    """The votes on rounds that came whole, while they are being decided."""

    def __init__(self, replication: Replication) -> None:
        self._replication = replication
        self._running: dict[Asked, asyncio.Task[Result]] = {}
        self._running_bytes = 0
        self._usual = MovingMedian()

    async def answer(self, request: pb.PrepareWholeRequest, call: Call) -> pb.PrepareWholeResponse:
        """What becomes of each round of a request. Raises InvalidRequest where it has too many."""
        if len(request.rounds) > ROUNDS_MAX or len(request.published) > PUBLISHED_MAX:
            raise InvalidRequest("too much for one call", rounds_max=ROUNDS_MAX, published_max=PUBLISHED_MAX)
        for one in request.published:
            self._replication.begin_commit(key_of(one.key), parse_round_id(one.round_id), generation_of(one.generation))
        votes = [self._begin(message, call) for message in request.rounds]
        running = {vote for vote in votes if isinstance(vote, asyncio.Task)}
        if running and request.alone:
            await asyncio.wait(running, timeout=ALONE_MS / 1_000)
        elif running:
            busy_ms = min(2 * self._usual.ms, BUSY_MS_MAX)
            first_s = max(FIRST_MS, busy_ms) / 1_000
            _, others = await asyncio.wait(running, timeout=first_s, return_when=asyncio.FIRST_COMPLETED)
            if others and len(others) < len(running):
                await asyncio.wait(others, timeout=max(OTHERS_MS, busy_ms) / 1_000)
        return pb.PrepareWholeResponse(results=[result_message(_result_of(vote)) for vote in votes])

    def _begin(self, message: pb.WholeRound, call: Call) -> asyncio.Task[Result] | MeshError:
        """The task that votes on a round, which may be at it since it came before; what keeps it from being voted on."""
        try:
            stage = whole_of(message)
        except InvalidRequest as error:
            return error
        asked = call.calling_node(), stage.round.key, stage.round.round_id
        running = self._running.get(asked)
        if running is not None:
            return running
        size = message.ByteSize()
        if self._running_bytes + size > RUNNING_BYTES_MAX:
            return Overloaded("too many rounds wait for this node's disk", bytes_max=RUNNING_BYTES_MAX)
        self._running_bytes += size
        request_id = request_id_of({REQUEST_ID_KEY: message.request_id}, call.request_id)
        task = self._running[asked] = asyncio.create_task(self._vote(stage, asked, request_id), name="vote-whole")
        begun_s = task.get_loop().time()

        def end(_: object) -> None:
            self._usual.note((task.get_loop().time() - begun_s) * 1_000)
            del self._running[asked]
            self._running_bytes -= size

        task.add_done_callback(end)
        return task

    async def _vote(self, stage: StagePrepare, asked: Asked, request_id: str) -> Result:
        coordinator, key, round_id = asked
        opening = StageOpen(
            key=key, round_id=round_id, object_format=stage.round.object_format, coordinator=coordinator
        )
        with bound(request_id=request_id):
            try:
                return await self._replication.prepare(opening, _only(stage))
            except Exception as error:
                if not isinstance(error, MeshError):
                    log.exception("vote_failed")
                return error


def _result_of(vote: asyncio.Task[Result] | MeshError) -> Result | None:
    if isinstance(vote, MeshError):
        return vote
    return vote.result() if vote.done() else None


async def _only(stage: StagePrepare) -> AsyncIterator[StagePrepare]:
    yield stage
