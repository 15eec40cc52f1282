"""The answer to a push, from the first leader that says what became of it.

    client -- body, kept up to a size --> leader
                                       +-> the next one, where the first goes away, or turns out not to be able to lead

A leader that goes away with a push may have done it. The next one is told at which generation it was first taken: if it
took effect since, it is answered as done, and is led anew otherwise. It gets what was kept of the body, and then what
the client has yet to send; whoever pushes more than is kept has to do it again.

To its client a push reads alike whoever leads it. A leader elsewhere is told that the request is over as soon as it has
reported, though the client may go on holding its end open; and where the client's end breaks, which that leader only sees as a
call that was cancelled, the report is made here.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Final

from meshnode.base.background import in_background
from meshnode.base.errors import (
    CatalogUnavailable,
    Corrupt,
    Draining,
    Fenced,
    Hindered,
    MeshError,
    OutcomeUnknown,
    PeerUnavailable,
    QuorumLost,
    ReadOnly,
    ReplicaBehind,
)
from meshnode.base.ids import NodeId
from meshnode.base.iterators import close
from meshnode.engine.ground.kept_body import KeptBody
from meshnode.engine.ground.meter import Meter
from meshnode.engine.write.push_reports import format_pack_refusal
from meshnode.ports import Clock, PushOutcome, PushProtocol, TransportReply, TransportRequest

log = logging.getLogger("meshnode.engine")

ATTEMPTS_MAX: Final = 3
OVERTAKEN_MAX: Final = 8
"""Attempts whose round lost against another, which are counted apart: nobody failed. Under overload two nodes may lead for seconds."""

AGAIN: Final = (OutcomeUnknown, ReplicaBehind, Fenced, QuorumLost, ReadOnly, CatalogUnavailable, Hindered)
"""How an attempt ends after which another one may well succeed."""
ELSEWHERE: Final = (ReplicaBehind, PeerUnavailable, Draining, Corrupt, Hindered)
"""Errors of one candidate after which another may well answer."""
_TOO_FEW: Final = (QuorumLost, ReadOnly)
PAUSE_MS: Final = 500
"""Pause before the next attempt where too few replicas took part; one that missed a single write is repaired within
it."""
WAIT_MS: Final = 3_000
"""How long a push is attempted again where too few replicas take part, or each leader is behind: as when all disks stall."""

Lead = Callable[[TransportRequest, AsyncIterator[bytes], Sequence[NodeId]], Awaitable[TransportReply]]
"""Finds a leader for a push, among the nodes that were asked for it in vain only where there is no other."""


async def retry_while_read_only(
    attempt: Callable[[], Awaitable[TransportReply]],
    clock: Clock,
    *,
    began_ms: int | None = None,
    may_repeat: Callable[[], bool] = lambda: True,
    passing: tuple[type[MeshError], ...] = (ReadOnly,),
) -> TransportReply:
    """Give the reply of the first attempt that finds enough consistent replicas, within `WAIT_MS` of `began_ms` or of now.

    `passing`: the errors that say it has not.
    """
    ends_ms = (clock.monotonic_ms() if began_ms is None else began_ms) + WAIT_MS
    while True:
        try:
            return await attempt()
        except passing:
            if clock.monotonic_ms() >= ends_ms or not may_repeat():
                raise
        await clock.sleep(PAUSE_MS)


class PushAttempts:
    """The answer's bytes. Not a generator: closing it must end the push even where nobody began to read."""

    def __init__(
        self,
        *,
        request: TransportRequest,
        body: KeptBody,
        reply: TransportReply,
        outcome: PushOutcome,
        lead: Lead,
        protocol: PushProtocol,
        suspect: Callable[[NodeId], None],
        clock: Clock,
        meter: Meter,
    ) -> None:
        """`reply` is the first leader's; `outcome` is filled in at the end; `suspect` is told of each that failed, for the sake of other requests."""
        self._request = request
        self._body = body
        self._reply = reply
        self._lead = lead
        self._protocol = protocol
        self._suspect = suspect
        self._asked: list[NodeId] = []
        """Leaders that failed."""
        self._behind: set[NodeId] = set()
        """Those of them whose replica was only behind."""
        self._counts = [0, 0]
        """Attempts that failed, and those that were overtaken."""
        self._clock = clock
        self._began_ms = clock.monotonic_ms()
        self._meter = meter
        self._first: TransportReply | None = None
        """Answer to the first attempt that may have taken effect."""
        self._unknown: OutcomeUnknown | None = None
        """Why it is not known whether an attempt took effect."""
        self._answer = self._run()
        self.outcome: Final = outcome

    def __aiter__(self) -> PushAttempts:
        return self

    async def __anext__(self) -> bytes:
        return await anext(self._answer)

    async def aclose(self) -> None:
        """Stop the push where it can still be stopped. Idempotent."""
        await self._answer.aclose()
        await close(self._reply.body)
        self._body.let_go()

    async def _run(self) -> AsyncGenerator[bytes, None]:
        """Keep-alives as they come, and a report once its leader has stood by it to the end."""
        report: list[bytes] = []
        while True:
            report = []
            try:
                async for data in self._reply.body:
                    if self._protocol.is_keep_alive(data):
                        yield data
                    else:
                        self._body.end()
                        report.append(data)
                break
            except MeshError as error:
                if error is self._body.failure and self._unknown is None:
                    report = [await self._tell_broken(error)]
                    break
                self._note(error)
                await close(self._reply.body)
                are_all_asked = self._count(error)
                is_stalled = isinstance(error, _TOO_FEW) or (isinstance(error, ReplicaBehind) and self._unknown is None)
                is_last = not isinstance(error, AGAIN) or (are_all_asked and not is_stalled)
                if is_last or not await self._ask_next(error, is_later=are_all_asked or isinstance(error, _TOO_FEW)):
                    if self._unknown is not None:
                        report = [await self._tell_unknown(self._unknown)]
                        self.outcome.is_unknown = True
                    elif not report or not isinstance(error, AGAIN):
                        raise
                    break
        self.outcome.generation, self.outcome.node = self._reply.outcome.generation, self._reply.node
        self.outcome.is_over = True
        for data in report:
            yield data

    def _count(self, error: MeshError) -> bool:
        """Count an attempt that ended so; whether that makes as many as there are to be."""
        is_overtaken = isinstance(error, Fenced)
        self._counts[is_overtaken] += 1
        return self._counts[is_overtaken] >= (OVERTAKEN_MAX if is_overtaken else ATTEMPTS_MAX)

    def _note(self, error: MeshError) -> None:
        if isinstance(error, Fenced):  # one that was behind for a moment may be who wins: here it would lose again
            self._asked = [node for node in self._asked if node not in self._behind]
        elif isinstance(error, AGAIN):
            self._suspect(self._reply.node)
            self._asked.append(self._reply.node)
            self._behind.discard(self._reply.node)
            if isinstance(error, ReplicaBehind):
                self._behind.add(self._reply.node)
        if isinstance(error, OutcomeUnknown):
            self._unknown = self._unknown or error
            self._first = self._first or self._reply

    async def _ask_next(self, error: MeshError, *, is_later: bool) -> bool:
        """Find another leader, after a pause if it `is_later`; False where there is none, or where the push cannot be sent again."""
        if not await self._body.take_back():
            return False
        if is_later:
            if self._clock.monotonic_ms() - self._began_ms > WAIT_MS:
                return False
            await self._clock.sleep(PAUSE_MS)
        log.info(
            "push_attempted_again",
            extra={"peer": self._reply.node, "repository": self._request.name, "error": str(error)},
        )
        self._meter.count_push_again("lost" if isinstance(error, OutcomeUnknown) else "unable")
        request = self._request
        if self._first is not None:
            request = replace(request, since=self._first.generation, since_repository=self._first.repository)
        try:
            self._reply = await retry_while_read_only(
                lambda: self._lead(request, self._body.going_on(), self._asked), self._clock, began_ms=self._began_ms
            )
        except MeshError as refusal:
            if self._unknown is not None:
                self._unknown.fields["refused"] = refusal.message
            elif isinstance(refusal, OutcomeUnknown):
                self._unknown = refusal
            return False
        if self._first is not None and self._reply.generation and self._reply.repository is None:
            # A node of an older version takes it for a push of its own, and its `ng` is no promise.
            log.info("push_not_attempted_again", extra={"peer": self._reply.node, "repository": self._request.name})
            await close(self._reply.body)
            return False
        return True

    async def _tell_broken(self, error: MeshError) -> bytes:
        """What a leader reports of a pack that breaks off. Raises `error` where not even the commands came, or are kept."""
        try:
            object_format = (await self._protocol.skim(self._body.again())).capabilities.get("object-format", "sha1")
            push = await self._protocol.read_push(self._body.again(), object_format)
        except MeshError:
            raise error from None
        if push.pack is None:
            raise error
        return await in_background(len(push.commands), format_pack_refusal, self._protocol, push, error.message)

    async def _tell_unknown(self, error: OutcomeUnknown) -> bytes:
        """The error as git shows it to people. Raises `error` where the client could not be shown any."""
        try:
            push = await self._protocol.skim(self._body.again())
        except MeshError:
            raise error from None
        error.fields.pop("is_untouched", None)  # said between nodes
        return self._protocol.format_fatal(push, str(error))
