"""How repositories that follow another server fare: what the catalog keeps of each, and the JSON that it is.

That a repository is a mirror, and of what, its configuration says (`core/repository_config.py`).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from meshnode.base.ids import NodeId, parse_node_id
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.decoding import decode
from meshnode.core.formats import MIRRORS
from meshnode.core.keys import encode_json
from meshnode.core.round import Round, WriteKind

MIRROR_ACTOR: Final = "mirror"
"""Who writes to a mirror. A user may have this name too, but pushes have request keys."""


@dataclass(frozen=True, kw_only=True, slots=True)
class MirrorState:
    """What the node that looks at the other server said last. Written when it changes, not at each look."""

    node: NodeId
    failure: str
    """Why the repository could not be brought up to date; "" where it is."""
    since_ms: int
    """Wall clock of the first look that ended so."""


def is_only_mirrored(rounds: Iterable[Round]) -> bool:
    """Whether a repository's last rounds show that nobody has written to it, other than by following a server."""
    writes = [one for one in rounds if one.kind is not WriteKind.RENAME]
    return bool(writes) and all(
        one.kind is WriteKind.CREATE or (one.actor, one.request_key, one.shares) == (MIRROR_ACTOR, "", ())
        for one in writes
    )


def encode_mirror_state(state: MirrorState) -> bytes:
    """The state as JSON."""
    return encode_json({"v": MIRRORS, "node": state.node, "failure": state.failure, "since_ms": state.since_ms})


def decode_mirror_state(value: bytes) -> MirrorState:
    """The state of its JSON. Raises Corrupt."""
    return decode(
        value,
        "mirror state",
        lambda fields: MirrorState(
            node=fields.parsed("node", parse_node_id),
            failure=fields.text("failure"),
            since_ms=fields.number("since_ms"),
        ),
    )
