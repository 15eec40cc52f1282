"""Serves RepositoryService's log of writes: any node tells what any consistent replica remembers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import Generation, NodeId, RepositoryId, parse_repository_name
from meshnode.core.refs import RefEdit
from meshnode.core.round import SHARES_MAX, Round
from meshnode.engine.replica.write_log import LogPage, Selection, WriteLog
from meshnode.ports import Reads
from meshnode.rpc.pipeline.call import Answer, Call
from meshnode.rpc.pipeline.following import Following
from meshnode.rpc.pipeline.page_token import PageToken, format_page_token, parse_page_token
from meshnode.v1 import repository_log_pb2 as messages
from meshnode.wire.events import KINDS, reference_change
from meshnode.wire.reads import page_size_of, position_message

REFERENCES_MAX: Final = 100
"""References that are listed for one write: with a thousand writes a page and the longest names, a page stays below the
message limit in practice, and a caller who wants all of one reference names it."""
REFERENCE_CHARS_MAX: Final = 1_024


class RepositoryLogServicer:
    """The method of mesh.v1.RepositoryService about who wrote what."""

    def __init__(self, *, own: NodeId, reads: Reads, write_log: WriteLog, following: Following) -> None:
        self._following = following
        self._own = own
        self._reads = reads
        self._write_log = write_log

    async def list_writes(self, request: messages.ListWritesRequest, call: Call) -> Answer:
        """Writes of a repository, newest first."""
        size = page_size_of(request.page_size, default=100, largest=1_000)
        if max(len(request.reference), len(request.actor)) > REFERENCE_CHARS_MAX:
            raise InvalidRequest("reference or actor is too long", characters_max=REFERENCE_CHARS_MAX)
        if min(request.since_ms, request.until_ms) < 0:
            raise InvalidRequest("a time is before 1970")
        token = parse_page_token(request.page_token)
        record = await self._reads.find(parse_repository_name(request.name))
        repository, *given = [""] if token is None else token.last.split(":", 1)
        if token is not None and repository != record.repository:
            raise InvalidRequest("page token is of another repository; the name has been given to a new one")
        selection = Selection(
            reference=request.reference, actor=request.actor, since_ms=request.since_ms, until_ms=request.until_ms
        )
        before = Generation(0) if token is None else token.generation
        page = await self._write_log.read(record, selection, before=before, size=size, skip=_number("".join(given)))
        answer = messages.ListWritesResponse(
            writes=[_message(round_, edits) for round_, edits in page.writes],
            next_page_token=_next(page, record.repository),
            forgotten_generation=page.forgotten,
            position=position_message(record.generation, self._own, record.repository),
        )
        return await self._following.shown(record.name, answer, call)


def _next(page: LogPage, repository: RepositoryId) -> str:
    """Where the next page begins; "" for the last one. A page may end between two writes of one generation."""
    if not page.before:
        return ""
    return format_page_token(PageToken(page.before, f"{repository}:{page.skip}" if page.skip else repository))


def _number(text: str) -> int:
    if text and not (text.isascii() and text.isdigit() and len(text) <= len(str(SHARES_MAX))):
        raise InvalidRequest("page token is not one this server gave")
    return int(text or 0)


def _message(round_: Round, edits: Sequence[RefEdit]) -> messages.LoggedWrite:
    return messages.LoggedWrite(
        generation=round_.generation,
        kind=KINDS[round_.kind],
        name=round_.name,
        actor=round_.actor,
        node=round_.coordinator,
        created_at_ms=round_.created_at_ms,
        round_id=round_.round_id,
        references=[reference_change(edit) for edit in edits[:REFERENCES_MAX]],
        more_references=max(0, len(edits) - REFERENCES_MAX),
    )
