"""A write round: everything a participant must know to vote on it and, later, to apply it without asking.

A round is written to the journal of every voter before it votes as JSON, so it holds names and values, never
objects of the running program. `base_generation` and `base_round_id` together name the state it starts from.
"""

from __future__ import annotations

from collections.abc import Iterable, Sized
from enum import Enum
from typing import Final, NamedTuple

from meshnode.base.errors import TooLarge
from meshnode.base.ids import (
    Generation,
    NodeId,
    PartitionId,
    RefsDigest,
    RepositoryId,
    RepositoryName,
    RoundId,
    parse_node_id,
    parse_object_format,
    parse_partition_id,
    parse_ref_name,
    parse_ref_value,
    parse_refs_digest,
    parse_repository_id,
    parse_repository_name,
    parse_round_id,
)
from meshnode.base.quick_dataclass import replace
from meshnode.base.structs import struct
from meshnode.core.decoding import Fields, decode, optional_text
from meshnode.core.formats import INHERITED_REFS, SHARED_ROUNDS, level_of
from meshnode.core.keys import encode_json
from meshnode.core.refs import RefEdit

EDITS_MAX: Final = 500_000
"""Edits of one round that a peer takes."""
EDITS_PER_MS: Final = 4
"""A tenth of what a machine does that has nothing else to do."""
SHARES_MAX: Final = 255
"""Writes of one round: the last two digits of an id number them."""
_NUMBER_DIGITS: Final = 2


class WriteKind(Enum):
    """What a round does to its repository."""

    CREATE = "create"
    UPDATE = "update"
    RENAME = "rename"
    DELETE = "delete"


class ReplicaKey(NamedTuple):
    """Where a replica lives on its node's disk, for good. A tuple, since a write looks it up some hundred times."""

    home: PartitionId
    """The partition that the repository's fork root was created in. Its family may live in another one since (ADR 19);
    directories, and what forks share, stay."""
    repository: RepositoryId


@struct()
class Share:
    """One of several writes that a round carries."""

    request_key: str
    actor: str
    edits: int
    """How many of the round's edits are this write's: the first ones that no share before it has."""


@struct(kw_only=True)
class Round:
    """One write, or several that came together, as every voter keeps it in its journal."""

    round_id: RoundId
    repository: RepositoryId
    home: PartitionId
    """Where its replicas lie on disk (`ReplicaKey`); which partition it lives in is the record's business."""
    kind: WriteKind
    base_generation: Generation
    base_round_id: RoundId | None
    edits: tuple[RefEdit, ...]
    refs_digest: RefsDigest
    """Digest of the references after the edits."""
    name: RepositoryName
    """The repository's name after the round."""
    object_format: str
    coordinator: NodeId
    request_key: str
    """Same for a request and its repetitions; "" means the write cannot be recognised again."""
    actor: str
    """Who asked, for the log."""
    fork_root: RepositoryId
    fork_parent: RepositoryId | None = None
    """CREATE only: share objects with this repository of the same home."""
    fork_generation: Generation | None = None
    """CREATE only: the parent's replica must have applied this generation before it can vote."""
    has_pack: bool = False
    """Whether objects travel with the round (the quarantine of a voter then holds exactly one pack)."""
    created_at_ms: int = 0
    """Wall clock at the coordinator, for people, and for how long a history keeps the round."""
    is_head_chosen: bool = False
    """Whether somebody chose the default branch with this write. Only where the cluster's level allows `CHOSEN_HEAD`."""
    shares: tuple[Share, ...] = ()
    """Each write's part of the round, where it carries several. Only where the cluster's level allows
    `SHARED_ROUNDS`."""
    inherited: int = 0
    """Not 0: a fork without edits, which has its parent's references at `fork_generation`, about so many. Only where the cluster's
    level allows `INHERITED_REFS`."""

    def writes(self) -> tuple[Round, ...]:
        """Each write as if it had had the round to itself, in order: for whoever tells people what was written."""
        if not self.shares:
            return (self,)
        found: list[Round] = []
        start = 0
        for number, share in enumerate(self.shares, 1):
            found.append(
                replace(
                    self,
                    round_id=write_id(self.round_id, number),
                    request_key=share.request_key,
                    actor=share.actor,
                    edits=self.edits[start : start + share.edits],
                    shares=(),
                )
            )
            start += share.edits
        return tuple(found)

    def is_within(self, time_ms: int, later: Round) -> bool:
        """Whether it was made less than so long before another round."""
        return max(0, later.created_at_ms - self.created_at_ms) < time_ms

    @property
    def extra_ms(self) -> int:
        """How much longer than for a small round to wait for what is done for each edit, on a slow and busy machine too."""
        return (len(self.edits) + self.inherited) // EDITS_PER_MS

    @property
    def key(self) -> ReplicaKey:
        """The replica this round writes to."""
        return tuple.__new__(ReplicaKey, (self.home, self.repository))  # asked sixty times for a write

    @property
    def parent_key(self) -> ReplicaKey | None:
        """The replica that this round makes a fork of; None where it makes none."""
        return ReplicaKey(self.home, self.fork_parent) if self.fork_parent and self.kind is WriteKind.CREATE else None

    @property
    def generation(self) -> Generation:
        """The generation this round makes."""
        return Generation(self.base_generation + 1)


def shared_round_id(new_id: str) -> RoundId:
    """The id of a round for several writes, made of one that nobody has used."""
    return RoundId(new_id[:-_NUMBER_DIGITS] + "0" * _NUMBER_DIGITS)


def unshared_round_id(new_id: str) -> RoundId:
    """The id of a round for one write, made of one that nobody has used."""
    round_id = RoundId(new_id)
    return write_id(round_id, 1) if may_be_shared(round_id) else round_id


def may_be_shared(round_id: RoundId) -> bool:
    """Whether a round of this id may carry several writes. Older programs gave such an id to one round in 256."""
    return carrier_of(round_id) == round_id


def write_id(round_id: RoundId, number: int) -> RoundId:
    """The id of one write of a shared round, counted from 1. What became of the write is found by it alone (`carrier_of`)."""
    return RoundId(f"{round_id[:-_NUMBER_DIGITS]}{number:0{_NUMBER_DIGITS}x}")


def carrier_of(round_id: RoundId) -> RoundId:
    """The round that carries a write with this id, if a shared one does."""
    return shared_round_id(round_id)


def encode_round(round_: Round) -> bytes:
    """A round as JSON, for journals and histories."""
    return encode_json(
        {
            "v": _level(round_),
            "round_id": round_.round_id,
            "repository": round_.repository,
            "partition": round_.home,
            "kind": round_.kind.value,
            "base_generation": round_.base_generation,
            "base_round_id": round_.base_round_id,
            "edits": [[edit.name, edit.old, edit.new] for edit in round_.edits],
            "refs_digest": round_.refs_digest,
            "name": round_.name,
            "object_format": round_.object_format,
            "coordinator": round_.coordinator,
            "request_key": round_.request_key,
            "actor": round_.actor,
            "fork_root": round_.fork_root,
            "fork_parent": round_.fork_parent,
            "fork_generation": round_.fork_generation,
            "has_pack": round_.has_pack,
            "created_at_ms": round_.created_at_ms,
            **({"is_head_chosen": True} if round_.is_head_chosen else {}),
            **({"shares": [[one.request_key, one.actor, one.edits] for one in round_.shares]} if round_.shares else {}),
            **({"inherited": round_.inherited} if round_.inherited else {}),
        }
    )


def _level(round_: Round) -> int:
    if round_.inherited:
        return INHERITED_REFS
    return SHARED_ROUNDS if round_.shares else level_of(round_.name, is_head_chosen=round_.is_head_chosen)


def decode_round(value: bytes) -> Round:
    """The round of its JSON. Raises Corrupt."""
    return decode(value, "round", _round)


def decode_request_keys(value: bytes) -> list[str]:
    """The request keys of a round's writes, out of its JSON, whose edits are not looked at. Raises Corrupt."""
    return decode(value, "round", _request_keys)


def _request_keys(fields: Fields) -> list[str]:
    shares = fields.items("shares") if fields.has("shares") else ()
    return [_share(item).request_key for item in shares] or [fields.text("request_key")]


def _round(fields: Fields) -> Round:
    fork_generation = fields.optional_number("fork_generation")
    edits = tuple(_edit(item) for item in fields.items("edits"))
    round_ = Round(
        round_id=fields.parsed("round_id", parse_round_id),
        repository=fields.parsed("repository", parse_repository_id),
        home=parse_partition_id(fields.number("partition")),
        kind=WriteKind(fields.text("kind")),
        base_generation=Generation(fields.number("base_generation")),
        base_round_id=fields.optional("base_round_id", parse_round_id),
        edits=edits,
        refs_digest=fields.parsed("refs_digest", parse_refs_digest),
        name=fields.parsed("name", parse_repository_name),
        object_format=fields.parsed("object_format", parse_object_format),
        coordinator=fields.parsed("coordinator", parse_node_id),
        request_key=fields.text("request_key"),
        actor=fields.text("actor"),
        fork_root=fields.parsed("fork_root", parse_repository_id),
        fork_parent=fields.optional("fork_parent", parse_repository_id),
        fork_generation=None if fork_generation is None else Generation(fork_generation),
        has_pack=fields.truth("has_pack"),
        created_at_ms=fields.number("created_at_ms"),
        is_head_chosen=fields.has("is_head_chosen") and fields.truth("is_head_chosen"),
        shares=checked_shares(map(_share, fields.items("shares")), edits) if fields.has("shares") else (),
        inherited=fields.number("inherited") if fields.has("inherited") else 0,
    )
    check_inherited(round_)
    return round_


def check_edit_count(count: int) -> None:
    """Check that peers would take a round of so many edits. Raises TooLarge."""
    if count > EDITS_MAX:
        raise TooLarge(
            "too many references for one write; push the others later", references=count, references_max=EDITS_MAX
        )


def check_inherited(round_: Round) -> None:
    """Check that a round which inherits references is a fork, and brings nothing else. Raises ValueError."""
    if not round_.inherited:
        return
    if round_.parent_key in (None, round_.key) or not round_.fork_generation or round_.base_generation:
        raise ValueError("only a fork inherits references")
    if round_.edits or round_.has_pack:
        raise ValueError("a fork that inherits references has neither edits nor objects")


def checked_shares(shares: Iterable[Share], edits: Sized) -> tuple[Share, ...]:
    """Check that shares divide a round's edits among them. Raises ValueError."""
    found = tuple(shares)
    if found and (len(found) > SHARES_MAX or min(one.edits for one in found) < 1):
        raise ValueError("a share of nothing, or too many")
    if found and sum(one.edits for one in found) != len(edits):
        raise ValueError("shares are not those of the edits")
    return found


def _share(item: object) -> Share:
    match item:
        case [str(request_key), str(actor), int(edits)]:
            return Share(request_key, actor, edits)
        case _:
            raise ValueError("a share is a request key, an actor and a number")


def _edit(item: object) -> RefEdit:
    match item:
        case [str(name), old, new]:
            return RefEdit(
                parse_ref_name(name), optional_text(old, parse_ref_value), optional_text(new, parse_ref_value)
            )
        case _:
            raise ValueError("an edit is a name and two values")
