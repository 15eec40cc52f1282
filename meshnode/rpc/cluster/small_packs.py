"""Leads the small pushes that another node hands over in one call: each is taken, led and reported on by itself.

    pushes -> a task each -> all are over, or the others take much longer than the first did -> reports; a ticket for each slow one
                                                                            ticket -> in a call of its own -> its report

Reports count only with the signature at the end of their call. So without tickets a push that waits for its repository would keep
pushes to other repositories waiting.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Sequence
from typing import Final

from meshnode.base.errors import InvalidRequest, MeshError, OutcomeUnknown
from meshnode.base.iterators import closing, once
from meshnode.ports import Transport
from meshnode.rpc.pipeline.call import Call, request_id_of
from meshnode.telemetry.logs import bound, logger
from meshnode.v1 import transport_pb2 as pb
from meshnode.wire.reads import position_message
from meshnode.wire.status import packed_error, status_of
from meshnode.wire.transport import REQUEST_ID_KEY, SMALL_PACKS_MAX, request_of

_LOG: Final = logger("meshnode.rpc")

OTHERS_MS: Final = 100
"""The least time that a push which is over waits for those that came with it; else as long as it took."""
TICKETS_MAX: Final = 1_000
"""With so many out, slow pushes are waited for in their call."""
CLAIM_MS: Final = 30_000
"""How long a ticket is good. It is brought back at once, unless its node has gone away; the push is then given up as with its call."""

Leading = asyncio.Task[pb.SmallPackReport]


class SmallPackLeads:
    """The pushes that were handed to this node together."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._slow: dict[str, tuple[Leading, asyncio.TimerHandle]] = {}
        """By ticket, which nobody can guess."""

    async def reports(self, request: pb.SmallPacks, call: Call) -> list[pb.SmallPackReport]:
        """One for each push. Raises InvalidRequest where there are too many, or none."""
        if not 1 <= len(request.packs) <= SMALL_PACKS_MAX:
            raise InvalidRequest("too many packs for one call, or none", packs_max=SMALL_PACKS_MAX)
        tasks = [asyncio.create_task(self._report(pack, call)) for pack in request.packs]
        try:
            if request.takes_tickets and call.is_from_node and len(self._slow) < TICKETS_MAX:
                await _until_only_slow_ones(tasks)
            else:
                await asyncio.wait(tasks)
        except BaseException:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            raise
        return [task.result() if task.done() else self._ticket_for(task) for task in tasks]

    def _ticket_for(self, task: Leading) -> pb.SmallPackReport:
        ticket = secrets.token_hex(16)
        timer = asyncio.get_running_loop().call_later(CLAIM_MS / 1_000, self._give_up, ticket)
        self._slow[ticket] = task, timer
        return pb.SmallPackReport(ticket=ticket)

    def _give_up(self, ticket: str) -> None:
        self._slow.pop(ticket)[0].cancel()

    async def _claim(self, ticket: str) -> pb.SmallPackReport:
        if ticket not in self._slow:
            raise OutcomeUnknown("the node that led the push does not know it any more; fetch to see")
        task, timer = self._slow.pop(ticket)
        timer.cancel()
        return await task

    async def _report(self, pack: pb.SmallPack, call: Call) -> pb.SmallPackReport:
        report = pb.SmallPackReport()
        with bound(request_id=request_id_of({REQUEST_ID_KEY: pack.request_id}, call.request_id)):
            try:
                if pack.ticket:
                    return await self._claim(pack.ticket)
                await self._lead(pack, call, report)
            except Exception as error:  # noqa: BLE001 - it is this push's alone
                if not isinstance(error, MeshError):
                    _LOG.exception("small_push_failed", error)
                status = status_of(error)
                report.code, report.detail = status.code.name, status.detail
                report.error = packed_error(status)
        return report

    async def _lead(self, pack: pb.SmallPack, call: Call, report: pb.SmallPackReport) -> None:
        """Fill `report` as far as the push gets."""
        request = request_of(
            pack.header, caller=call.actor, is_from_node=call.is_from_node, is_small=pack.header.forwarded
        )
        reply = await self._transport.receive_pack(request, once(pack.data))
        report.position.CopyFrom(position_message(reply.generation, reply.node, reply.repository))
        async with closing(reply.body) as body:
            async for data in body:
                report.data += data
        made = reply.outcome.generation
        if made is not None:
            report.made.CopyFrom(position_message(made, reply.node, reply.repository))
        _LOG.info("small_push_led", repository=request.name, actor=request.actor, generation=made)


async def _until_only_slow_ones(tasks: Sequence[Leading]) -> None:
    now_s = asyncio.get_running_loop().time
    begun_s = now_s()
    _, waiting = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    if waiting:
        await asyncio.wait(waiting, timeout=max(OTHERS_MS / 1_000, now_s() - begun_s))
