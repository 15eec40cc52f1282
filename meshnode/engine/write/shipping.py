"""Sends one round's objects to the other replicas while they still arrive, and gathers their votes.

    offer(message) --> one bounded queue a node --> Peers.prepare stream --> vote, or the reason there is none
    a round that nothing went ahead of --> Peers.begin_whole --> the same, without queue or task

A replica that cannot keep up slows the push down only as long as the quorum needs it, and for a minute a message at most:
where enough others are left it is let go, and publishing excludes it. A read replica is hardly waited for at all; but once its round is
published, its stream may end after the round did (`let_finish`).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import suppress
from functools import partial
from typing import Any, Final, Self

from meshnode.base.errors import MeshError, PeerUnavailable
from meshnode.base.ids import BEGINNING, Generation, NodeId, RoundId
from meshnode.core.quorum import can_reach_quorum
from meshnode.core.round import Round
from meshnode.core.write import VoteGranted, VoteMissing
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.engine.write.links import Passage
from meshnode.ports import (
    PackIngest,
    Peers,
    StageFix,
    StageIndex,
    StageMessage,
    StageOpen,
    StagePrepare,
    Vote,
    VoteKind,
    WholePack,
    steps_of,
)

CHUNK_BYTES: Final = 512 << 10
"""Size of the messages between nodes; a stream's cost goes by messages up to about this size."""
AHEAD_BYTES_MIN: Final = 1 << 20
"""A pack in memory that is longer needs a stream anyway."""
QUEUE_MESSAGES_MAX: Final = 16
"""Messages that wait for one replica: a push may be 8 MiB ahead of its slowest needed replica."""
STALL_MS: Final = 2_000
"""How long a full queue is waited for while the quorum does not need the node."""
NEEDED_STALL_MS: Final = 60_000
"""How long a full queue is waited for at all: a node that takes no message in a minute has a disk that hangs."""
READ_REPLICA_STALL_MS: Final = 50
"""The same for a read replica, once a push: what it could not take it fetches later."""
ARRIVAL_STALL_MS: Final = 10_000
"""How long a round waits for any queue to grow shorter before it begins regardless."""
LAG_MESSAGES: Final = 3
"""The round waits for the message before it, then for its own turn on the connection, then in the buffers."""
LAG_MS_MAX: Final = 20_000
"""With the time for votes, that is how long other writes wait for the slot (`limits.queue_wait_ms`)."""

STREAM: Final = "round-stream"
LATE_STREAM: Final = "read-replica-stream"
LATE_STREAMS_MAX: Final = 32
"""Streams to read replicas that are open at once before those of ended rounds are cut: 256 MiB of queues at worst."""

OnVote = Callable[[VoteGranted | VoteMissing], None]


class Shipment:
    """The outgoing side of one round. Use as `async with`: leaving ends every stream that is still open."""

    def __init__(
        self,
        *,
        own: NodeId,
        peers: Peers,
        opening: StageOpen,
        nodes: Collection[NodeId],
        replicas: Collection[NodeId],
        believed: Collection[NodeId],
        read_replicas: Collection[NodeId] = (),
        supervisor: Supervisor,
        on_unreachable: Callable[[NodeId], None],
    ) -> None:
        self._own = own
        self._peers = peers
        self._opening = opening
        self._replicas = frozenset(replicas)
        self._believed = frozenset(believed)
        self._read_replicas = frozenset(read_replicas)
        self._supervisor = supervisor
        self._let: set[NodeId] = set()
        """Read replicas whose streams may outlive the round."""
        self._on_unreachable = on_unreachable
        self._nodes = tuple(nodes)
        self._queues: dict[NodeId, asyncio.Queue[StageMessage]] = {}
        """Of the streams, which begin with their first message."""
        self._tasks: dict[NodeId, asyncio.Future[Any]] = {}
        self._lost: dict[NodeId, str] = {}
        self._votes: list[VoteGranted | VoteMissing] = []
        self._on_vote: OnVote = self._votes.append
        self._finishing: list[asyncio.Task[None]] = []
        """Wait for room for the round itself."""
        self._pack: WholePack | None = None
        self._taken = asyncio.Event()
        """Set when a queue has grown shorter."""
        self._slowest_ms = 0
        self._passage: Passage | None = None

    @property
    def round_id(self) -> RoundId:
        """The round the objects belong to."""
        return self._opening.round_id

    @property
    def nodes(self) -> frozenset[NodeId]:
        """Every node the round is sent to, this one not included."""
        return frozenset(self._nodes)

    @property
    def reached(self) -> frozenset[NodeId]:
        """Those of `nodes` that have missed nothing so far."""
        return self.nodes.difference(self._lost)

    @property
    def lag_ms(self) -> int:
        """How long the round itself may stand behind what other streams have put on the connection, to judge by its objects."""
        return min(LAG_MESSAGES * self._slowest_ms, LAG_MS_MAX)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        ending: list[asyncio.Future[Any]] = [
            task for node, task in self._tasks.items() if node not in self._let and not task.done()
        ]
        ending += self._finishing
        for task in ending:
            task.cancel()
        self._on_vote = self._votes.append  # or this and its round, which hold each other, keep the pack in memory
        if ending:
            await asyncio.gather(*ending, return_exceptions=True)

    def let_finish(self, node: NodeId) -> None:
        """Have a read replica's stream go on beyond the round, unless too many do already."""
        if not self._tasks[node].done() and self._supervisor.count(LATE_STREAM) <= LATE_STREAMS_MAX:
            self._let.add(node)

    async def end_of(self, node: NodeId, time_ms: int) -> None:
        """Return at the end of a stream that was let finish, or when it was ended because `time_ms` are over."""
        task = self._tasks[node]
        if node in self._let:
            await asyncio.wait({task}, timeout=time_ms / 1000)
        task.cancel()

    @property
    def read_replicas(self) -> frozenset[NodeId]:
        """Those of `nodes` that the round waits for in no way."""
        return self._read_replicas.intersection(self._nodes)

    def deliver_votes_to(self, on_vote: OnVote) -> None:
        """Hand over what has come in so far, and everything from now on."""
        self._on_vote = on_vote
        for vote in self._votes:
            on_vote(vote)
        self._votes.clear()

    async def offer(self, message: StageMessage) -> None:
        """Queue a message for every node that is still with us."""
        for node in self._nodes:
            if node in self._lost:
                continue
            queue = self._queue_of(node)
            try:
                queue.put_nowait(message)
            except asyncio.QueueFull:
                await self._wait_for_room(node, queue, message)

    async def let_arrive(self) -> None:
        """Wait until a quorum has taken what is queued, and for the others as long again.

        On a thin link that is many seconds: within the round they would hold the write slot, and use up the time for votes.
        """
        loop, own = asyncio.get_running_loop(), {self._own}
        began_s = loop.time()
        with suppress(TimeoutError):
            while (behind := self._behind()) and not can_reach_quorum(own, self._voters() - behind, self._replicas):
                await self._next_taken(ARRIVAL_STALL_MS / 1000)
            until_s = 2 * loop.time() - began_s
            while self._behind() and loop.time() < until_s:
                await self._next_taken(until_s - loop.time())

    def _voters(self) -> set[NodeId]:
        return {node for node in self._nodes if node in self._believed and node not in self._lost}

    def _behind(self) -> set[NodeId]:
        return {node for node, queue in self._queues.items() if not queue.empty()} & self._voters()

    async def _next_taken(self, time_s: float) -> None:
        self._taken.clear()
        async with asyncio.timeout(time_s):
            await self._taken.wait()

    async def bring(self, pack: WholePack, passage: Passage) -> None:
        """Have the round take all of its objects with it, or send them ahead where they are many. Nothing was offered before."""
        self._passage = passage
        passage.begin(len(pack.data))
        if len(pack.data) <= AHEAD_BYTES_MIN:
            self._pack = pack
            return
        for step in steps_of(pack, CHUNK_BYTES):
            await self.offer(step)
        await self.let_arrive()

    def finish(self, round_: Round) -> None:
        """Queue the round itself, the last message of every stream; a node that has no room for it keeps no other waiting."""
        message = StagePrepare(round_, self._pack)
        for node in self._nodes:
            if node not in self._queues and (vote := self._peers.begin_whole(node, message)) is not None:
                if node in self._read_replicas:  # it may go on after the round, and is counted among the tasks then
                    self._await_vote(node, self._supervisor.spawn(f"{LATE_STREAM}-{node}", _ending_of(vote)))
                else:
                    self._await_vote(node, vote)
            elif (queue := self._queue_of(node)).full():
                waiting = self._wait_for_room(node, queue, message)
                self._finishing.append(self._supervisor.spawn(f"{STREAM}-end-{node}", waiting))
            elif node not in self._lost:
                queue.put_nowait(message)

    def note_voted(self) -> None:
        """Say that the round has its quorum, and no further vote is waited for."""
        if self._passage is not None:
            self._passage.note_voted()

    async def ship_index(self, ingest: PackIngest, fix: StageFix) -> None:
        """Queue how the pack is completed, and its index."""
        await self.offer(fix)
        async for chunk in ingest.index():
            await self.offer(StageIndex(chunk))

    async def _wait_for_room(self, node: NodeId, queue: asyncio.Queue[StageMessage], message: StageMessage) -> None:
        stall_ms = READ_REPLICA_STALL_MS if node in self._read_replicas else STALL_MS
        waited_ms = 0
        while node not in self._lost:
            with suppress(TimeoutError):
                async with asyncio.timeout(stall_ms / 1000):
                    return await queue.put(message)
            waited_ms += stall_ms
            others = (self._believed - self._lost.keys()) - {node}
            is_needed = node in self._believed and not can_reach_quorum({self._own}, others, self._replicas)
            if not is_needed or waited_ms >= NEEDED_STALL_MS:
                self._tasks[node].cancel()
                self._lose(node, "too slow to keep up with the push")
        return None

    def _queue_of(self, node: NodeId) -> asyncio.Queue[StageMessage]:
        if node not in self._queues:
            self._queues[node] = asyncio.Queue(QUEUE_MESSAGES_MAX)
            # Not in a group: an error that nobody foresaw would take the round down with the stream.
            name = LATE_STREAM if node in self._read_replicas else STREAM
            self._await_vote(node, self._supervisor.spawn(f"{name}-{node}", self._stream(node)))
        return self._queues[node]

    async def _stream(self, node: NodeId) -> Vote | MeshError:
        return await _ending_of(self._peers.prepare(node, self._opening, self._messages(node)))

    def _await_vote(self, node: NodeId, vote: asyncio.Future[Any]) -> None:
        self._tasks[node] = vote
        vote.add_done_callback(partial(self._take_vote, node))

    def _take_vote(self, node: NodeId, ended: asyncio.Future[Vote | MeshError]) -> None:
        result = None if ended.cancelled() else ended.exception() or ended.result()
        if isinstance(result, MeshError):
            if isinstance(result, PeerUnavailable):
                self._on_unreachable(node)
            self._lose(node, result.message)
        elif not isinstance(result, Vote):
            self._lose(node, "the stream to it was ended")
        elif result.kind is VoteKind.GRANTED:
            self._on_vote(VoteGranted(node))
        else:
            self._lose(node, result.reason, result.generation)

    def _lose(self, node: NodeId, reason: str, generation: Generation = BEGINNING) -> None:
        if node not in self._lost:
            self._lost[node] = reason
            self._taken.set()
            self._on_vote(VoteMissing(node, reason, generation))
            while node in self._queues and not self._queues[node].empty():  # whoever waits for room goes on
                self._queues[node].get_nowait()

    async def _messages(self, node: NodeId) -> AsyncIterator[StageMessage]:
        queue, now_s = self._queues[node], asyncio.get_running_loop().time
        while True:
            message = await queue.get()
            self._taken.set()
            taken_s = now_s()
            yield message
            if node in self._believed:
                self._slowest_ms = max(self._slowest_ms, round((now_s() - taken_s) * 1_000))
            if isinstance(message, StagePrepare):
                return


async def _ending_of(vote: Awaitable[Vote]) -> Vote | MeshError:
    try:
        return await vote
    except MeshError as error:  # the round tells of it, not the task
        return error
