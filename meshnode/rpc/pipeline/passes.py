"""One pass over the nodes that may answer a call: who is asked next, and what the caller is told in the end.

A write goes to the next one only where the last surely wrote nothing, or a repetition would be recognised. One that refuses may name
the `leader`, who is asked next; where that one cannot, as at its stop, the first leads after all, and is asked again. Once a candidate may have written, no later refusal may promise the opposite.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from meshnode.base.errors import (
    CatalogUnavailable,
    Corrupt,
    Draining,
    Hindered,
    MeshError,
    OutcomeUnknown,
    Overloaded,
    PeerUnavailable,
    QuorumLost,
    ReplicaBehind,
    is_machine_fault,
)
from meshnode.base.ids import NodeId, RepositoryName
from meshnode.base.quick_dataclass import dataclass
from meshnode.ports import Membership, Router
from meshnode.rpc.pipeline.call import Answer
from meshnode.wire.status import promises_nothing_written

ELSEWHERE_READ: Final = (ReplicaBehind, PeerUnavailable, Draining, Overloaded, Corrupt, CatalogUnavailable, Hindered)
"""Errors after which another replica may well answer a read."""
ELSEWHERE_WRITE: Final = (ReplicaBehind, PeerUnavailable, Draining, QuorumLost, CatalogUnavailable, Corrupt, Hindered)
"""Errors after which another coordinator may well manage. Not Overloaded, but for a full disk: pushes to one repository queue in one
place on purpose, and going round that queue only makes rounds collide."""
ASKS_MAX: Final = 3
"""How often a node is asked that gives way to a leader."""


@dataclass(frozen=True, slots=True)
class Passes:
    """Those of one node."""

    own: NodeId
    router: Router
    membership: Membership

    async def run(
        self,
        name: RepositoryName,
        candidates: Sequence[NodeId],
        ask: Callable[[NodeId, int], Awaitable[Answer]],
        *,
        request_key: str | None,
        may_repeat: Callable[[], bool] = lambda: True,
    ) -> Answer:
        """The first answer. `ask` gets a node, and how many are left with it; `request_key` None: a read.

        Raises:
            MeshError: what the last candidate said, of a write the last one that was reached; or OutcomeUnknown where an earlier one may have written.
        """
        elsewhere = ELSEWHERE_READ if request_key is None else ELSEWHERE_WRITE
        may_have_written = False
        asked: list[NodeId] = []
        refusal: MeshError | None = None
        while candidates:
            node, *candidates = candidates
            asked.append(node)
            try:
                return await ask(node, len(candidates) + 1)
            except MeshError as error:
                self.note_failure(name, node, error)
                if (named := error.fields.get("leader")) in self.membership.nodes():
                    candidates = _after_giving_way(NodeId(str(named)), asked, candidates)
                is_away = isinstance(error, PeerUnavailable)
                if candidates and may_repeat() and is_worth_elsewhere(error, elsewhere):
                    may_have_written |= request_key is not None and not promises_nothing_written(error)
                    refusal = refusal if is_away else error
                elif may_have_written and not isinstance(error, OutcomeUnknown):
                    raise OutcomeUnknown(
                        "an earlier attempt may have taken effect; repeat with the same request key to find out",
                        request_key=request_key,
                        last=error.message,
                    ) from error
                elif request_key is not None and refusal is not None and is_away and promises_nothing_written(error):
                    raise refusal from error
                else:
                    raise
        raise AssertionError("a pass over candidates returns or raises")

    def note_failure(self, name: RepositoryName, node: NodeId, error: MeshError) -> None:
        """Let later calls learn from it."""
        self.router.note_refusal(name, node, error)
        if isinstance(error, PeerUnavailable) and node != self.own:
            self.membership.suspect(node)


def _after_giving_way(leader: NodeId, asked: list[NodeId], candidates: Sequence[NodeId]) -> list[NodeId]:
    """Who is still to be asked when the last one has named `leader`. Any third node would only lose against these two."""
    named = [leader] if leader in candidates or leader not in asked else []
    again = asked[-1:] if asked.count(asked[-1]) < ASKS_MAX else []
    return list(dict.fromkeys([*named, *again, *candidates]))


def is_worth_elsewhere(error: MeshError, elsewhere: tuple[type[MeshError], ...]) -> bool:
    """Whether another candidate may do better.

    An unknown outcome that names its round is an answer the caller can follow up; one that does not comes from a
    node that ran out of time, and another one can find out.
    """
    if isinstance(error, OutcomeUnknown):
        return not error.fields.keys() & {"round", "round_id"}
    return isinstance(error, elsewhere) or is_machine_fault(error)
