"""Hands small pushes to the node that leads them: those that wait together travel in one signed call.

    push -> has it company in its repository?  much, or no other repository's pushes go there: its line, whose writers share a round
                                               else: the node's line, with such pushes to other repositories
    line -> are enough of its calls under way?  no:  a call begins, with all that wait
                                                yes: they wait, and go in the next one

A signature costs as much as all else that a node does for a small push that another one leads. One that is alone goes as it comes;
those that meet wait for more while this node is busy. Implements `RemoteTransport.receive_small_pack`.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncGenerator, Sequence
from contextvars import Context
from dataclasses import dataclass, field
from typing import Final

import grpc

from meshnode.auth.answers import CallFailed
from meshnode.base.company import MET_MS, CompanyWait
from meshnode.base.crowds import Crowds
from meshnode.base.errors import InvalidRequest, MeshError, OutcomeUnknown
from meshnode.base.fairness import by_turns
from meshnode.base.ids import NodeId, RepositoryName, parse_node_id
from meshnode.config import LimitSettings
from meshnode.peer.grpc import request_metadata
from meshnode.peer.streams import MakeHeader, Streams
from meshnode.ports import PushOutcome, TransportReply, TransportRequest
from meshnode.telemetry.logs import CONTEXT, bind, common_request_id
from meshnode.v1 import transport_pb2 as pb
from meshnode.wire.message import parse
from meshnode.wire.reads import generation_of, repository_of
from meshnode.wire.status import ERROR_KEY, error_from_call, error_of, promises_nothing_written
from meshnode.wire.transport import SMALL_PACKS_MAX

METHOD: Final = "/mesh.v1.TransportService/ReceiveSmallPacks"
CALLS_MAX: Final = 2
"""Most calls under way for one repository: while one is being written, the next one gathers."""
MIXED_CALLS_MAX: Final = SMALL_PACKS_MAX
"""The same for a node's own line. Each of its calls may be one push that waits long for its repository."""
COMPANY_MIN: Final = 4
"""With fewer, the writers of a repository are not worth calls of their own beside those of others."""
TURNS: Final = 25
GATHER_MS_MAX: Final = 60
"""How long pushes that have met wait for more (`base/crowds.py`)."""
BYTES_MAX: Final = 2 << 20
"""Most bytes of packs in one call."""

Line = tuple[NodeId, RepositoryName | None]


@dataclass(eq=False)
class _Push:
    """One push that waits for its report."""

    message: pb.SmallPack
    report: asyncio.Future[pb.SmallPackReport] = field(
        default_factory=lambda: asyncio.get_running_loop().create_future()
    )


class SmallPacks:
    """The small pushes of one node that others lead."""

    def __init__(self, peers: Streams, limits: LimitSettings, header: MakeHeader) -> None:
        self._peers = peers
        self._limits = limits
        self._header = header
        self._waiting: dict[Line, list[_Push]] = {}
        self._calls: dict[Line, int] = {}
        self._beginning: set[Line] = set()
        """Lines with a call that has not taken its pushes yet."""
        self._crowds: Crowds[Line] = Crowds(CompanyWait(turns=TURNS, time_ms_max=GATHER_MS_MAX), SMALL_PACKS_MAX)
        self._last: dict[NodeId, tuple[RepositoryName, float]] = {}
        """The repository of the last push for each node, and when one came for another than the one before."""
        self._tasks: set[asyncio.Task[None]] = set()

    async def receive(self, node: NodeId, request: TransportRequest, data: bytes) -> TransportReply:
        """Have `node` lead a push. Raises as `RemoteTransport`."""
        message = pb.SmallPack(header=self._header(request), data=data, request_id=CONTEXT["request_id"].get() or "")
        push = _Push(message)
        own: Line = node, request.name
        line = own if self._crowds.company(own) >= self._company_min(node, request.name) else (node, None)
        self._waiting.setdefault(line, []).append(push)
        self._send_next(line)
        answer = self._crowds.join(line, push.report)
        report = await (answer if line is own else self._crowds.join(own, answer))
        return _reply_of(await self._claim(node, report.ticket, message.request_id) if report.ticket else report, node)

    def _company_min(self, node: NodeId, name: RepositoryName) -> int:
        """Note a push; how much company in its repository gives it that line."""
        now_s = asyncio.get_running_loop().time()
        before, mixed_s = self._last.get(node, (name, -math.inf))
        mixed_s = mixed_s if before == name else now_s
        self._last[node] = name, mixed_s
        return COMPANY_MIN if now_s - mixed_s < MET_MS / 1_000 else 1

    async def _claim(self, node: NodeId, ticket: str, request_id: str) -> pb.SmallPackReport:
        """The report on a push that took long. Raises OutcomeUnknown: the node has had it, whatever it says now."""
        try:
            (report,) = await self._ask(node, [pb.SmallPack(ticket=ticket, request_id=request_id)])
        except OutcomeUnknown:
            raise
        except MeshError as error:
            raise _unknown(node, error.message) from error
        return report

    def _send_next(self, line: Line) -> None:
        """Begin a call for all that wait, unless enough are under way or one is about to take them."""
        calls = self._calls.get(line, 0)
        if line not in self._waiting or line in self._beginning or calls >= (CALLS_MAX if line[1] else MIXED_CALLS_MAX):
            return
        self._beginning.add(line)
        self._calls[line] = calls + 1
        task = asyncio.create_task(self._call(line), name=f"small-packs-{line[0]}", context=Context())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _take(self, line: Line) -> list[_Push]:
        """The pushes of the next call, by turns of those who push."""
        try:
            await self._crowds.gather(line, self._waiting[line], is_behind_others=line[1] is not None)
        finally:
            self._beginning.remove(line)
        awaited = [push for push in self._waiting.pop(line) if not push.report.done()]
        waiting = by_turns(awaited, lambda push: push.message.header.actor)
        together: list[_Push] = []
        size = 0
        for push in waiting[:SMALL_PACKS_MAX]:
            size += len(push.message.data)
            if together and size > BYTES_MAX:
                break
            together.append(push)
        if rest := waiting[len(together) :]:
            self._waiting[line] = rest
            self._send_next(line)
        return together

    async def _call(self, line: Line) -> None:
        node, _ = line
        pushes: list[_Push] = []
        try:
            pushes = await self._take(line)
            bind(request_id=common_request_id([push.message.request_id for push in pushes]))
            reports = await self._ask(node, [push.message for push in pushes]) if pushes else []
            for push, report in zip(pushes, reports, strict=True):
                if not push.report.done():
                    push.report.set_result(report)
        except MeshError as error:
            for push in pushes:
                _fail(push, error.copy())
        except BaseException:
            for push in pushes or self._waiting.pop(line, []):
                push.report.cancel()
            raise
        finally:
            self._calls[line] -= 1
            if not self._calls[line]:
                del self._calls[line]
            self._send_next(line)

    async def _ask(self, node: NodeId, messages: Sequence[pb.SmallPack]) -> list[pb.SmallPackReport]:
        """The node's reports, one for each push, once it stands by all of them.

        Raises:
            PeerUnavailable: it never had them, so that another node may. OutcomeUnknown: it did not say what became of them.
        """
        is_mixed = len({message.header.repository for message in messages}) > 1
        request = pb.SmallPacks(packs=messages, together=True, takes_tickets=is_mixed).SerializeToString()
        reports: list[pb.SmallPackReport] = []
        try:
            stream = await self._peers.open_stream(node, METHOD, request, self._limits.push_ms_max, request_metadata())
            async with stream:
                async for body in stream:
                    report = parse(pb.SmallPackReport, body)
                    reports += [report, *report.following]
                    if len(reports) > len(messages):
                        break
        except CallFailed as failed:
            error = error_from_call(failed, node)
            if promises_nothing_written(error):
                error.fields["is_untouched"] = True
                raise error from failed
            raise _unknown(node, error.message) from failed
        except InvalidRequest as error:
            raise _unknown(node, "it gave a senseless answer") from error
        if len(reports) != len(messages):
            raise _unknown(node, "it gave a senseless answer")
        return reports


def _reply_of(report: pb.SmallPackReport, node: NodeId) -> TransportReply:
    """The reply that a report stands for. Raises what the node refused the push with before it took it."""
    try:
        error = _error_of(report)
        if not report.HasField("position"):
            if error is None:
                raise InvalidRequest("a report without a position")
            if not isinstance(error, OutcomeUnknown):
                error.fields["is_untouched"] = True
            raise error
        outcome = PushOutcome(generation=generation_of(report.made.generation) if report.HasField("made") else None)
        return TransportReply(
            generation=generation_of(report.position.generation),
            node=parse_node_id(report.position.node),
            body=_body(report.data, error),
            repository=repository_of(report.position),
            outcome=outcome,
        )
    except InvalidRequest as senseless:
        if senseless.fields.get("is_untouched"):
            raise
        raise _unknown(node, "it gave a senseless answer") from senseless


def _error_of(report: pb.SmallPackReport) -> MeshError | None:
    if not report.code:
        return None
    try:
        code = grpc.StatusCode[report.code]
    except KeyError as error:
        raise InvalidRequest("unknown status", code=report.code[:40]) from error
    return error_of(code, report.detail, {ERROR_KEY: report.error})


async def _body(data: bytes, error: MeshError | None) -> AsyncGenerator[bytes, None]:
    """What the leader said, and then what kept it from bringing the push to an end."""
    if data:
        yield data
    if error is None:
        return
    error.fields["is_untouched"] = False
    if promises_nothing_written(error) or isinstance(error, OutcomeUnknown):
        raise error
    raise _unknown(error.fields.get("node"), error.message)


def _fail(push: _Push, error: MeshError) -> None:
    if not push.report.done():
        push.report.set_exception(error)
        push.report.exception()  # seen: whoever asked may be gone


def _unknown(node: object, reason: str) -> OutcomeUnknown:
    return OutcomeUnknown(
        "the node that led the push did not say what became of it; fetch to see", node=str(node), last=reason
    )
