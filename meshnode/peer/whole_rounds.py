"""Brings short rounds to other nodes whole, and word of rounds that are published: what waits for a node shares a signed call.

    round     -> is a call with rounds to that node under way?  no:  it goes at once, with all that waits
                                                                yes: it waits, and all that waited go in the next one
    published -> waits a moment for a round to go with, longer where one is likely: rounds go to that node all the time, or the
                 repository is written again and again. Its next round, whoever leads it, makes the word needless, since a participant
                 applies what it builds on

A signed call costs as much as all else that a node does for a small round, so a busy node makes few of them (`gathering.py`). A vote that takes long
keeps no new round waiting: it is asked for again in another call, which it shares with those that were slow beside it. Where a node is
slow as a whole, as after its start, a call for each would keep it so.
"""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict
from collections.abc import Awaitable, Callable, Sequence
from contextvars import Context
from dataclasses import field
from functools import partial
from typing import Any, Final

from meshnode.base.errors import InvalidRequest, MeshError, PeerUnavailable
from meshnode.base.ids import Generation, NodeId, RepositoryId, RoundId
from meshnode.base.lru import LruCache
from meshnode.base.moving_median import MovingMedian
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.round import ReplicaKey, Round
from meshnode.peer.gathering import Gathering
from meshnode.ports import StagePrepare, Vote
from meshnode.telemetry.logs import CONTEXT, bind, common_request_id
from meshnode.v1 import replication_pb2 as pb
from meshnode.wire.message import parse
from meshnode.wire.rounds import key_message
from meshnode.wire.whole_rounds import PUBLISHED_MAX, ROUNDS_MAX, result_of, whole_message

WAIT_MS: Final = 50
"""How long others wait for a call. A coordinator gives up a replica that votes 150 ms after its quorum (`replication.grace_ms`)."""
BUSY_WAIT_MS_MAX: Final = 300
"""Where calls to the node usually take longer, others wait as long as they do, up to this: more calls would only make it slower."""
SLOW_CALLS_MAX: Final = 8
"""Most calls under way to one node, those that nobody waits for any more included."""
BYTES_MAX: Final = 4 << 20
"""Most bytes of rounds in one call."""
COMPANY_MS: Final = 10
"""How long word of a published round waits for a round to go with."""
SUCCESSOR_MS: Final = 100
"""The same where another round is likely. Whoever reads there meanwhile has the round applied."""
SUCCESSOR_CALLS: Final = 8
SUCCESSOR_MS_MAX: Final = 500
"""Where nodes are busy, writers take longer to come back: word waits as long as so many calls take, up to this."""
IN_A_ROW_MS: Final = 300
"""Longest time between two rounds of a repository after which a third one is likely."""
REPOSITORIES_MAX: Final = 10_000
"""Repositories whose last rounds are remembered, to tell whether another one is likely to follow."""

Call = Callable[[NodeId, bytes, Sequence[NodeId]], Awaitable[bytes]]
"""Sends a `PrepareWholeRequest` to one of the nodes that all get the same; gives the response. Raises MeshError."""


def _future() -> asyncio.Future[Any]:
    return asyncio.get_running_loop().create_future()


@dataclass(eq=False, slots=True)
class _Round:
    """A round that waits for a vote."""

    stage: StagePrepare
    message: pb.WholeRound
    vote: asyncio.Future[Vote] = field(default_factory=_future)


@dataclass(eq=False, slots=True)
class _Published:
    """Word of a published round that waits to be heard."""

    key: ReplicaKey
    round_id: RoundId
    generation: Generation
    heard: asyncio.Future[None] = field(default_factory=_future)

    def message(self) -> pb.CommitRequest:
        """The word itself; most of it is never said."""
        return pb.CommitRequest(key=key_message(self.key), round_id=self.round_id, generation=self.generation)


@dataclass(eq=False, slots=True)
class _Request:
    """The message of a call. The same one mostly goes to the next node in the same turn of the loop."""

    rounds: Sequence[_Round]
    told: Sequence[_Published]
    nodes: list[NodeId] = field(default_factory=list)
    body: bytes | None = None
    """There when the first call has begun; no node is added then."""

    def says_the_same(self, other: _Request) -> bool:
        """Whether one message does for both."""
        are_same_rounds = [id(one.stage) for one in self.rounds] == [id(one.stage) for one in other.rounds]
        return are_same_rounds and [one.round_id for one in self.told] == [one.round_id for one in other.told]

    def seal(self) -> bytes:
        """Its bytes, the same object for each node."""
        if self.body is None:
            rounds, told = [one.message for one in self.rounds], [one.message() for one in self.told]
            self.body = pb.PrepareWholeRequest(rounds=rounds, published=told).SerializeToString()
        return self.body


@dataclass(eq=False, slots=True)
class _Line:
    """What waits for one node."""

    rounds: list[_Round] = field(default_factory=list)
    held: list[_Round] = field(default_factory=list)
    """Rounds that wait for company (`gathering.py`)."""
    published: list[_Published] = field(default_factory=list)
    calls: set[asyncio.Task[None]] = field(default_factory=set)
    """Calls under way."""
    awaited: asyncio.Task[None] | None = None
    """The one of them that others wait for. With two, half as many rounds share a call, and a busy node is a quarter slower."""
    timer: asyncio.Handle | None = None
    """Runs while word of published rounds still waits for company."""
    due_s: float = math.inf
    """When it ends. Uvloop's handle does not say so where that was past at its making."""
    last_s: float = -math.inf
    """When the last round came, by the loop's clock."""
    is_busy: bool = False
    """Whether it came soon after the one before."""
    usual: MovingMedian = field(default_factory=MovingMedian)
    """How long calls with rounds take."""

    def add(self, round_: _Round, *, is_held: bool) -> None:
        """Have a round wait."""
        now_s = asyncio.get_running_loop().time()
        self.is_busy = now_s - self.last_s <= SUCCESSOR_MS / 1_000
        self.last_s = now_s
        (self.held if is_held else self.rounds).append(round_)

    def wait_until(self, due_s: float, then: Callable[[], None]) -> None:
        """Have `then` called at `due_s` of the loop's clock, or before."""
        if self.timer is not None:
            if self.due_s <= due_s:
                return
            self.timer.cancel()
        self.timer, self.due_s = asyncio.get_running_loop().call_at(due_s, then), due_s

    def end_wait(self) -> None:
        """Nothing waits for company any more."""
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None


class WholeRounds:
    """The short rounds that one node leads, on their way to the others."""

    def __init__(self, call: Call) -> None:
        self._call = call
        self._lines: defaultdict[NodeId, _Line] = defaultdict(_Line)
        self.gathering: Final = Gathering(self._let_go)
        self._newest: _Round | None = None
        """A round goes to one node right after the other, in the same message."""
        self._unsealed: _Request | None = None
        self._last: LruCache[RepositoryId, tuple[RoundId, float, bool]] = LruCache(REPOSITORIES_MAX)
        """The last round of each repository, when it went out, and whether it followed soon after the one before."""

    def prepare(self, node: NodeId, stage: StagePrepare) -> asyncio.Future[Vote]:
        """The vote of `node` on a round, or a MeshError as of `Peers.prepare`. Whoever does not want it any more cancels it."""
        round_ = self._newest = _Round(stage, self._message_of(stage))
        round_.vote.add_done_callback(partial(self._leave, round_))
        line = self._lines[node]
        is_held = self.gathering.enter(stage.round.round_id, stage.round.repository)
        line.add(round_, is_held=is_held)
        if not is_held:
            self._send(node, line)
        return round_.vote

    def _leave(self, round_: _Round, _vote: object) -> None:
        self.gathering.leave(round_.stage.round.round_id)
        if self._newest is round_:
            self._newest = None

    def _message_of(self, stage: StagePrepare) -> pb.WholeRound:
        if self._newest is not None and self._newest.stage is stage:
            return self._newest.message
        self._note(stage.round)
        return whole_message(stage, CONTEXT["request_id"].get())

    def _let_go(self) -> None:
        for node, line in self._lines.items():
            line.rounds += line.held
            line.held.clear()
            self._send(node, line)

    def _ask_again(self, node: NodeId, rounds: Sequence[_Round]) -> None:
        """Ask for slow votes until they are there; whoever leads a round says how long that may take."""
        asking = asyncio.create_task(self._ask(node, rounds), name=f"slow-votes-{node}", context=Context())
        votes = asyncio.gather(*(round_.vote for round_ in rounds), return_exceptions=True)
        votes.add_done_callback(lambda _: asking.cancel())

    async def _ask(self, node: NodeId, rounds: Sequence[_Round]) -> None:
        try:
            while rounds := [round_ for round_ in rounds if not round_.vote.done()]:
                _bind_request_of(rounds)
                request = pb.PrepareWholeRequest(rounds=[one.message for one in rounds], alone=len(rounds) == 1)
                _take_votes(node, await self._call(node, request.SerializeToString(), [node]), rounds)
        except MeshError as error:
            for round_ in rounds:
                _end(round_.vote, error)
        finally:
            for round_ in rounds:
                round_.vote.cancel()

    def commit(self, node: NodeId, key: ReplicaKey, round_id: RoundId, generation: Generation) -> asyncio.Future[None]:
        """Tell `node` that a round is published; ends as `Peers.commit` does."""
        published = _Published(key, round_id, generation)
        line = self._lines[node]
        line.published.append(published)
        last = self._last.get(key.repository)
        is_followed = line.is_busy or (last is not None and last[2])
        wait_ms = (
            min(max(SUCCESSOR_MS, SUCCESSOR_CALLS * line.usual.ms), SUCCESSOR_MS_MAX) if is_followed else COMPANY_MS
        )
        line.wait_until(asyncio.get_running_loop().time() + wait_ms / 1_000, partial(self._end_wait, node, line))
        return published.heard

    def note_foreign(self, round_: Round) -> None:
        """Take word of a round as heard that this one of another node builds on."""
        last = self._last.peek(round_.repository)
        if last is None or last[0] != round_.base_round_id:
            return
        for line in self._lines.values():
            for one in [one for one in line.published if one.round_id == last[0]]:
                line.published.remove(one)
                _end(one.heard, None)
            if not line.published:
                line.end_wait()

    def _end_wait(self, node: NodeId, line: _Line) -> None:
        line.end_wait()
        self._send(node, line)

    def _note(self, round_: Round) -> None:
        """Take note of when rounds of a repository follow each other; one goes to several nodes."""
        now_s = asyncio.get_running_loop().time()
        last = self._last.get(round_.repository)
        if last is None or last[0] != round_.round_id:
            is_in_a_row = last is not None and now_s - last[1] <= IN_A_ROW_MS / 1_000
            self._last.put(round_.repository, (round_.round_id, now_s, is_in_a_row))

    def _send(self, node: NodeId, line: _Line) -> None:
        """Begin a call with what waits, unless one is waited for or nothing is in a hurry."""
        line.rounds = [round_ for round_ in line.rounds if not round_.vote.done()]
        if line.awaited is not None or len(line.calls) >= SLOW_CALLS_MAX:
            return
        if not line.rounds and (line.timer is not None or line.held or not line.published):
            return
        rounds = _fitting(line.rounds)
        published = line.published[:PUBLISHED_MAX]
        del line.rounds[: len(rounds)], line.published[: len(published)]
        if not line.published:
            line.end_wait()
        request = self._request_of(node, rounds, published)
        call = asyncio.create_task(
            self._carry(node, request, rounds, published), name=f"whole-rounds-{node}", context=Context()
        )
        line.calls.add(call)
        if rounds:
            line.awaited = call
        loop = asyncio.get_running_loop()
        begun_s, wait_ms = loop.time(), max(WAIT_MS, min(line.usual.ms, BUSY_WAIT_MS_MAX))
        waiting = loop.call_later(wait_ms / 1_000, self._end_call, node, line, call)

        def end(_: object) -> None:
            waiting.cancel()
            if rounds:
                line.usual.note((loop.time() - begun_s) * 1_000)
            line.calls.discard(call)
            self._end_call(node, line, call)

        call.add_done_callback(end)

    def _end_call(self, node: NodeId, line: _Line, call: asyncio.Task[None]) -> None:
        """Have nobody wait for a call any more."""
        if line.awaited is call:
            line.awaited = None
        self._send(node, line)

    def _request_of(self, node: NodeId, rounds: Sequence[_Round], published: Sequence[_Published]) -> _Request:
        bases = {round_.stage.round.base_round_id for round_ in rounds}
        request, last = _Request(rounds, [one for one in published if one.round_id not in bases]), self._unsealed
        if last is not None and node not in last.nodes and last.says_the_same(request):
            request = last
        request.nodes.append(node)
        self._unsealed = request
        return request

    async def _carry(
        self, node: NodeId, request: _Request, rounds: Sequence[_Round], published: Sequence[_Published]
    ) -> None:
        if self._unsealed is request:
            self._unsealed = None
        _bind_request_of(rounds)
        try:
            answer = await self._call(node, request.seal(), request.nodes)
            if slow := _take_votes(node, answer, rounds):
                self._ask_again(node, slow)
            for one in published:
                _end(one.heard, None)
        except MeshError as error:
            for round_ in rounds:
                _end(round_.vote, error)
            for one in published:
                _end(one.heard, error)
        except BaseException:
            for round_ in rounds:
                round_.vote.cancel()
            for one in published:
                one.heard.cancel()
            raise


def _bind_request_of(rounds: Sequence[_Round]) -> None:
    """Have the call that this task makes next go under the id of the request that it is for, where that is one."""
    bind(request_id=common_request_id([round_.message.request_id for round_ in rounds]))


def _fitting(rounds: Sequence[_Round]) -> list[_Round]:
    """The first rounds, as many as one call takes."""
    size = 0
    found: list[_Round] = []
    for round_ in rounds[:ROUNDS_MAX]:
        size += round_.message.ByteSize()
        if found and size > BYTES_MAX:
            break
        found.append(round_)
    return found


def _take_votes(node: NodeId, answer: bytes, rounds: Sequence[_Round]) -> list[_Round]:
    """Give each round what the answer says of it; those that are slow. Raises as `_results`."""
    for round_, result in zip(rounds, _results(node, answer, len(rounds)), strict=True):
        if result is not None:
            _end(round_.vote, result)
    return [round_ for round_ in rounds if not round_.vote.done()]


def _results(node: NodeId, answer: bytes, count: int) -> list[Vote | MeshError | None]:
    """What became of each round. Raises PeerUnavailable where the node gave no such answer."""
    try:
        results = [result_of(message) for message in parse(pb.PrepareWholeResponse, answer).results]
        if len(results) != count:
            raise InvalidRequest("not one result for each round", results=len(results), rounds=count)
    except InvalidRequest as error:
        raise PeerUnavailable("node gave a senseless answer", node=node, detail=str(error)[:300]) from error
    return results


def _end(waiting: asyncio.Future[Any], result: object) -> None:
    """Give a result; or an error, as a copy since facts are added to it. Whoever waited may be gone."""
    if waiting.done():
        return
    if isinstance(result, MeshError):
        waiting.set_exception(result.copy())
        waiting.exception()
    else:
        waiting.set_result(result)
