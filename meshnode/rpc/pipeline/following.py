"""Has calls follow their users' positions, between the forwarders and `engine/positions`.

    read    asked at the user's position, or verified --> where the answer stands is kept --> answered
    write   marked --> done --> where it stands is kept --> answered

Whoever asks for a level carries a position of their own, and is left alone.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Any, Final

from google.protobuf.message import Message

from meshnode.base.errors import InvalidRequest, MeshError
from meshnode.base.ids import RepositoryName, parse_repository_name
from meshnode.base.iterators import closing
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.positions import Seen
from meshnode.engine.positions.look import Look
from meshnode.engine.positions.positions import TELLING, UserPositions, consistency_at
from meshnode.ports import Consistency, ConsistencyLevel
from meshnode.rpc.pipeline.call import Answer, Call
from meshnode.rpc.pipeline.method import Method
from meshnode.wire.position import position_in
from meshnode.wire.reads import consistency_message, consistency_of, generation_of, repository_of

NAMING: Final = "/mesh.v1.RepositoryService/"
"""Service whose writes change what names lead to, which no generation tells."""
LISTING: Final = "/mesh.v1.RefService/"
"""Service whose later pages stand where the first one did."""


@dataclass(frozen=True, kw_only=True)
class Following:
    """Calls that come in at this node."""

    positions: UserPositions | None

    async def read(
        self, name: RepositoryName, request: Any, call: Call, read: Callable[[Consistency], Awaitable[Answer]]
    ) -> Answer:
        """The answer of `read`, asked at the consistency that suits the user."""
        wanted = consistency_of(request.consistency)
        if self.positions is None or not call.subjects or wanted.level is not ConsistencyLevel.VERIFIED:
            return await read(wanted)

        async def attempt(consistency: Consistency) -> Answer:
            if consistency != wanted or request.HasField("consistency"):
                _demand(request, call, consistency)
            return await read(consistency)

        is_continued = call.method.path.startswith(LISTING) and bool(getattr(request, "page_token", ""))
        return await self.positions.read(
            call.subjects, name, attempt, lambda answer: _seen_in(answer, call.method), is_continued=is_continued
        )

    async def answers(
        self, name: RepositoryName, request: Any, call: Call, read: Callable[[Consistency], AsyncIterator[Answer]]
    ) -> AsyncGenerator[Answer, None]:
        """The messages of a long answer; where it stands is kept before the first."""
        positions, asked = self.positions, consistency_of(request.consistency)
        if positions is None or not call.subjects or asked.level is not ConsistencyLevel.VERIFIED:
            async with closing(read(asked)) as parts:
                async for part in parts:
                    yield part
            return
        look = await positions.look(call.subjects, name)
        wanted = look.wanted if positions.is_followed(name) else None
        for consistency in [*([] if wanted is None else [consistency_at(wanted)]), Consistency()]:
            _demand(request, call, consistency)
            has_begun = False
            try:
                async with closing(read(consistency)) as parts:
                    async for part in parts:
                        if not has_begun and positions.are_kept:
                            await positions.show(look, _seen_in(part, call.method))
                        has_begun = True
                        yield part
                return
            except MeshError as error:
                if has_begun:
                    raise
                if consistency.level is ConsistencyLevel.VERIFIED:
                    if error.code in TELLING:
                        await positions.show(look, None)
                    raise

    async def shown(self, name: RepositoryName, answer: Answer, call: Call) -> Answer:
        """The answer, from the catalog, once where it stands is kept."""
        if self.positions is not None and self.positions.are_kept and not call.is_forwarded:
            await self.positions.show(Look(subjects=call.subjects, name=name), _seen_in(answer, call.method))
        return answer

    async def note_created(self, name: RepositoryName, call: Call) -> None:
        """End the position in what had a name, before an answer that may tell of its new repository. Raises OutcomeUnknown."""
        if self.positions is not None and call.subjects and not call.is_forwarded:
            await self.positions.end_write(await self.positions.begin_write(call.subjects, [name]), None)

    async def write(
        self, name: RepositoryName, request: Any, call: Call, write: Callable[[], Awaitable[Answer]]
    ) -> Answer:
        """The answer of `write`, once what it wrote is kept."""
        if self.positions is None or not call.subjects:
            return await write()
        is_naming = call.method.path.startswith(NAMING)
        names = [name, *(_names_in(request) if is_naming else [])]

        def written_in(answer: Answer) -> Seen | None:
            return None if is_naming else _seen_in(answer, call.method)

        return await self.positions.write(call.subjects, names, write, written_in)


def _demand(request: Any, call: Call, consistency: Consistency) -> None:
    """Have the request ask for a consistency, wherever it is sent."""
    if consistency_of(request.consistency) != consistency:
        request.consistency.CopyFrom(consistency_message(consistency))
        call.body = request.SerializeToString()


def _seen_in(answer: Answer, method: Method) -> Seen | None:
    """Where an answer stands, as far as it says."""
    if not method.position_number:
        return None
    if isinstance(answer, Message):
        position = answer.position if answer.HasField("position") else None  # type: ignore[attr-defined]
    else:
        position = position_in(answer, method.position_number)
    repository = None if position is None else repository_of(position)
    return None if position is None or repository is None else Seen(repository, generation_of(position.generation))


def _names_in(request: Any) -> list[RepositoryName]:
    """The names that a write may give or take away, beside the one it is routed by."""
    found = []
    for text in filter(None, (getattr(request, field, "") for field in ("name", "new_name"))):
        try:
            found.append(parse_repository_name(text))
        except InvalidRequest:
            continue  # the write itself says what is wrong with it
    return found
