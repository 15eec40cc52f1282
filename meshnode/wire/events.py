"""Turns what followers of changes ask and hear between proto and core."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, TypeVar

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import Generation, RefValue, RepositoryId, RepositoryName, parse_repository_id, symbolic_target
from meshnode.core.positions import Seen
from meshnode.core.refs import RefEdit
from meshnode.core.round import Round, WriteKind
from meshnode.ports import Change, Deleted, Event, Gap, Heartbeat, InitialPositions, RepositoryPosition
from meshnode.v1 import event_pb2 as pb
from meshnode.wire.reads import generation_of

POINTS_MAX: Final = 100_000
POSITIONS_MAX: Final = 1_000
"""Most positions in one message: about 100 KB with ordinary names."""
REFERENCES_MAX: Final = 5_000
"""Most references in one message: below 1 MB with ordinary names, 6 MB with the longest."""
HEARTBEAT_MS: Final = 30_000
HEARTBEAT_MS_MIN: Final = 1_000
HEARTBEAT_MS_MAX: Final = 300_000

KINDS: Final = {
    WriteKind.CREATE: pb.Change.KIND_CREATED,
    WriteKind.UPDATE: pb.Change.KIND_UPDATED,
    WriteKind.RENAME: pb.Change.KIND_RENAMED,
    WriteKind.DELETE: pb.Change.KIND_DELETED,
}

T = TypeVar("T")


def resume_of(request: pb.WatchRequest) -> Mapping[RepositoryId, Generation] | None:
    """The points a request resumes from; None where it does not resume. Raises InvalidRequest."""
    if not request.HasField("resume"):
        return None
    points = request.resume.points
    if len(points) > POINTS_MAX:
        raise InvalidRequest("too many resume points", points=len(points), points_max=POINTS_MAX)
    return {parse_repository_id(point.repository_id): generation_of(point.generation) for point in points}


def heartbeat_of(request: pb.WatchRequest) -> int:
    """Milliseconds between heartbeats. Raises InvalidRequest."""
    if not request.heartbeat_ms:
        return HEARTBEAT_MS
    if not HEARTBEAT_MS_MIN <= request.heartbeat_ms <= HEARTBEAT_MS_MAX:
        raise InvalidRequest(
            "heartbeat is out of range",
            heartbeat_ms=request.heartbeat_ms,
            least=HEARTBEAT_MS_MIN,
            most=HEARTBEAT_MS_MAX,
        )
    return int(request.heartbeat_ms)


def event_messages(event: Event) -> Iterator[pb.WatchResponse]:
    """An event as messages: one, or more for long lists."""
    match event:
        case InitialPositions():
            yield from _position_messages(event.positions)
        case Change():
            yield from _change(event.round)
        case Deleted():
            position = event.position
            yield pb.WatchResponse(
                change=pb.Change(
                    repository_id=position.repository,
                    name=position.name,
                    generation=position.generation,
                    kind=pb.Change.KIND_DELETED,
                )
            )
        case Gap():
            position = event.position
            yield pb.WatchResponse(
                gap=pb.Gap(
                    repository_id=position.repository,
                    name=position.name,
                    after=event.after,
                    generation=position.generation,
                )
            )
        case Heartbeat():
            yield pb.WatchResponse(heartbeat=pb.Heartbeat())


def told_by(event: Event) -> list[tuple[RepositoryName, Seen]]:
    """The generations that an event tells of, each with the name of its repository."""
    match event:
        case InitialPositions():
            positions: Sequence[RepositoryPosition] = event.positions
        case Change():
            return [(event.round.name, Seen(event.round.repository, event.round.generation))]
        case Deleted() | Gap():
            positions = [event.position]
        case Heartbeat():
            return []
    return [(one.name, Seen(one.repository, one.generation)) for one in positions if one.name]


def _position_messages(positions: Sequence[RepositoryPosition]) -> Iterator[pb.WatchResponse]:
    for part, is_last in _parts(positions, POSITIONS_MAX):
        yield pb.WatchResponse(
            standings=pb.Standings(
                standings=[
                    pb.Standing(repository_id=one.repository, name=one.name, generation=one.generation) for one in part
                ],
                is_last=is_last,
            )
        )


def _change(round_: Round) -> Iterator[pb.WatchResponse]:
    """Each write of the round in messages of its own; all are of one generation, so all but the last say that more comes."""
    *before, last = round_.writes()
    for write in before:
        yield from _changes(write, has_more=True)
    yield from _changes(last, has_more=False)


def _changes(write: Round, *, has_more: bool) -> Iterator[pb.WatchResponse]:
    for part, is_last in _parts(write.edits, REFERENCES_MAX):
        yield pb.WatchResponse(
            change=pb.Change(
                repository_id=write.repository,
                name=write.name,
                generation=write.generation,
                kind=KINDS[write.kind],
                references=[reference_change(edit) for edit in part],
                has_more=has_more or not is_last,
                actor=write.actor,
                created_at_ms=write.created_at_ms,
                round_id=write.round_id,
            )
        )


def reference_change(edit: RefEdit) -> pb.ReferenceChange:
    """What happened to one reference."""
    old_oid, old_target = _value(edit.old)
    new_oid, new_target = _value(edit.new)
    return pb.ReferenceChange(
        name=edit.name,
        old_oid=old_oid,
        new_oid=new_oid,
        old_symbolic_target=old_target,
        new_symbolic_target=new_target,
    )


def _value(value: RefValue | None) -> tuple[str, str]:
    if value is None:
        return "", ""
    target = symbolic_target(value)
    return (value, "") if target is None else ("", target)


def _parts(values: Sequence[T], most: int) -> Iterator[tuple[Sequence[T], bool]]:
    """Pieces of at most `most`, with whether each is the last; one empty piece of nothing."""
    for start in range(0, max(len(values), 1), most):
        yield values[start : start + most], start + most >= len(values)
