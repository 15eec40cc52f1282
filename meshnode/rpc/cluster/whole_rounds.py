"""Votes on rounds that another node sends together: each is taken, decided and answered by itself.

    rounds -> a task each -> half of them vote, and as long again for the rest -> votes; `is_slow` where there is none yet
                                                  is_slow -> the slow rounds again -> join the same tasks -> as above

A vote is slow only beside those that came with it: were all of them called slow on a busy node, each would cost it another call.
What the same call says is published is applied behind the votes: writers wait for those, and both want the same disk thread.
A task goes on when nobody waits for it any more: what it decides is settled by the record, like any vote.
"""

from __future__ import annotations

import asyncio
from typing import Final, TypeAlias

from meshnode.base.errors import InvalidRequest, MeshError, Overloaded, PeerUnavailable
from meshnode.base.ids import NodeId, RoundId, parse_round_id
from meshnode.core.round import ReplicaKey
from meshnode.ports import Replication, Vote
from meshnode.rpc.pipeline.call import Call, request_id_of
from meshnode.telemetry.logs import bound
from meshnode.v1 import replication_pb2 as pb
from meshnode.wire.reads import generation_of
from meshnode.wire.rounds import key_of
from meshnode.wire.transport import REQUEST_ID_KEY
from meshnode.wire.whole_rounds import PUBLISHED_MAX, ROUNDS_MAX, result_message, whole_of

HALF_MS: Final = 400
"""How long rounds that came together wait until half of them have their votes."""
OTHERS_MS: Final = 50
"""The least time that those wait for the others; else as long as they took. A coordinator waits as long again as its quorum took, and
150 ms at least (`replication.grace_ms`)."""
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
        self._running: dict[Asked, asyncio.Task[Vote]] = {}
        self._running_bytes = 0

    async def answer(self, request: pb.PrepareWholeRequest, call: Call) -> pb.PrepareWholeResponse:
        """What becomes of each round of a request. Raises InvalidRequest where it has too many."""
        if len(request.rounds) > ROUNDS_MAX or len(request.published) > PUBLISHED_MAX:
            raise InvalidRequest("too much for one call", rounds_max=ROUNDS_MAX, published_max=PUBLISHED_MAX)
        published = [
            (key_of(one.key), parse_round_id(one.round_id), generation_of(one.generation)) for one in request.published
        ]
        try:
            return await self._vote(request, call)
        finally:
            for key, round_id, generation in published:
                self._replication.begin_commit(key, round_id, generation)

    async def _vote(self, request: pb.PrepareWholeRequest, call: Call) -> pb.PrepareWholeResponse:
        votes = [self._begin(message, call) for message in request.rounds]
        running = {vote for vote in votes if isinstance(vote, asyncio.Task)}
        if running and request.alone:
            await asyncio.wait(running, timeout=ALONE_MS / 1_000)
        elif running:
            await _until_only_slow_ones(running)
        return pb.PrepareWholeResponse(results=[result_message(_result_of(vote)) for vote in votes])

    def _begin(self, message: pb.WholeRound, call: Call) -> asyncio.Task[Vote] | MeshError:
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
        with bound(request_id=request_id_of({REQUEST_ID_KEY: message.request_id}, call.request_id)):
            task = self._running[asked] = self._replication.begin_whole(stage)
        self._running_bytes += size

        def end(_: object) -> None:
            del self._running[asked]
            self._running_bytes -= size

        task.add_done_callback(end)
        return task


async def _until_only_slow_ones(votes: set[asyncio.Task[Vote]]) -> None:
    """Wait until all votes are there, or those that are not take much longer than the others did."""
    now_s = asyncio.get_running_loop().time
    begun_s, waiting = now_s(), votes
    while len(votes) - len(waiting) < max(1, len(votes) // 2):
        left_s = begun_s + HALF_MS / 1_000 - now_s()
        done, waiting = await asyncio.wait(waiting, timeout=left_s, return_when=asyncio.FIRST_COMPLETED)
        if not done:
            return
    if waiting:
        await asyncio.wait(waiting, timeout=max(OTHERS_MS / 1_000, now_s() - begun_s))


def _result_of(vote: asyncio.Task[Vote] | MeshError) -> Result | None:
    if isinstance(vote, MeshError):
        return vote
    if not vote.done():
        return None
    error = PeerUnavailable("the node stops") if vote.cancelled() else vote.exception()
    return error if isinstance(error, Exception) else vote.result()
