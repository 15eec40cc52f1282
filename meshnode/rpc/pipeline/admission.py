"""Decides whether a call may begin: the caller's role, draining, and how many calls run already.

Three crowds are counted apart. A flood of applications' reads must not keep a commit of another node from landing, for then
nothing the flood waits for could finish; nor a health check from being answered, for then a busy node would be taken for a
broken one. And what strangers may call must not take an application's place. Within a crowd, one caller's flood leaves room to the others
(`base/fairness.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import Enum, auto
from typing import Final

from meshnode.auth.registry import Caller, CallerKind
from meshnode.base.errors import Draining, Forbidden, Overloaded, Unauthenticated
from meshnode.base.fairness import FairLine, Headcount
from meshnode.core.applications import Role
from meshnode.ports import Activity
from meshnode.rpc.pipeline.method import CallerRole, Kind, Method

CALLS_MAX: Final = 512
"""Calls of applications at once. The event loop serves about 1,700 signed calls a second (measured), so this many
take a third of a second: more would only hold more memory."""
WAITING_MAX: Final = 1_024
"""Calls of applications that wait for a place."""
WAITING_BYTES_MAX: Final = 64 << 10
"""A call that has brought more does not wait."""
WAIT_MS: Final = 5_000
NODE_CALLS_MAX: Final = 2_048
"""Calls of other nodes at once; they hold prepare streams open while their coordinator collects votes."""

OPEN_CALLS_MAX: Final = 512
"""Calls at once of what may be open to everyone: health, which balancers watch without an end, reflection and joins."""

CLUSTER_SERVICE: Final = "/mesh.v1.ClusterService/"

_RANKS: Final = {Role.READER: 1, Role.WRITER: 2, Role.ADMINISTRATOR: 3}
_NEEDED: Final = {CallerRole.READER: 1, CallerRole.WRITER: 2, CallerRole.ADMINISTRATOR: 3}


def check_role(caller: Caller | None, method: Method) -> None:
    """Check that `caller` may call `method`. Raises Forbidden, Unauthenticated (nobody in particular calls)."""
    if method.is_open:
        return
    if caller is None:
        if not method.is_introspection:
            raise Unauthenticated("call has no token", method=method.path)
        return
    is_node = caller.kind is CallerKind.NODE
    if method.role is CallerRole.NODE:
        if not is_node:
            raise Forbidden("only nodes may call this", method=method.path, caller=caller.issuer)
        return
    if not is_node and _RANKS[caller.role] < _NEEDED[method.role]:
        raise Forbidden(
            "caller's role is too low",
            method=method.path,
            caller=caller.issuer,
            role=caller.role.value,
            needed=method.role.name.lower(),
        )


def is_for_operators(method: Method) -> bool:
    """Whether a method looks at or after the cluster, and not at repositories for their users."""
    return method.kind is Kind.MAINTENANCE or method.path.startswith(CLUSTER_SERVICE)


class _Crowd(Enum):
    """Whose places a call takes."""

    NODES = auto()
    APPLICATIONS = auto()
    EVERYONE = auto()


def _crowd_of(caller: Caller | None, method: Method) -> _Crowd:
    if caller is not None and caller.kind is CallerKind.NODE:
        return _Crowd.NODES
    return _Crowd.EVERYONE if method.is_introspection or method.is_open else _Crowd.APPLICATIONS


class Admission:
    """Counts the calls that run."""

    def __init__(self, activity: Activity, *, calls_max: int = CALLS_MAX, node_calls_max: int = NODE_CALLS_MAX) -> None:
        self._activity = activity
        self._limits = {
            _Crowd.NODES: node_calls_max,
            _Crowd.APPLICATIONS: calls_max,
            _Crowd.EVERYONE: OPEN_CALLS_MAX,
        }
        self._running = {crowd: Headcount() for crowd in _Crowd}
        self._working = 0
        self._line: FairLine[asyncio.Future[None]] = FairLine()

    @property
    def running(self) -> int:
        """Calls being served now."""
        return sum(one.total for one in self._running.values())

    @property
    def working(self) -> int:
        """Calls being served that a draining node would not have begun."""
        return self._working

    def should_wait(self, caller: Caller | None, method: Method, size_bytes: int) -> bool:
        """Whether a call is to `wait` before it enters: one of an application that has no place now, or whose earlier calls wait."""
        if caller is None or _crowd_of(caller, method) is not _Crowd.APPLICATIONS:
            return False
        if self._has_room(caller.issuer) and not self._line.count(caller.issuer):
            return False
        is_leaving = self._activity.is_stopping() or self._activity.is_draining()
        return not is_leaving and size_bytes <= WAITING_BYTES_MAX and self._line.has_room(caller.issuer, WAITING_MAX)

    async def wait(self, caller: Caller, time_ms: int) -> None:
        """Return when `enter` has a place, or after a part of the time that the call has. Callers alternate.

        To wait costs nothing. A refusal costs a signature, and brings the same call again, at this node and at the others.
        """
        loop, party, was_called = asyncio.get_running_loop(), caller.issuer, False
        with suppress(TimeoutError):
            async with asyncio.timeout(min(WAIT_MS, time_ms / 2) / 1_000):
                while not (was_called and self._has_room(party)):
                    turn = loop.create_future()
                    self._line.append(party, turn, is_first=was_called)
                    try:
                        await turn
                    except asyncio.CancelledError:
                        self._line.discard(party, turn)
                        if not turn.cancelled():  # it had come just now
                            self._call_next()
                        raise
                    was_called = True

    def _has_room(self, party: str) -> bool:
        return self._running[_Crowd.APPLICATIONS].has_room(party, self._limits[_Crowd.APPLICATIONS])

    def _call_next(self) -> None:
        while self._line:
            if not (turn := self._line.pop()).done():
                turn.set_result(None)
                return

    @contextmanager
    def enter(self, caller: Caller | None, method: Method) -> Iterator[None]:
        """Hold a place for one call.

        Other nodes may finish what they began here while this node drains or stops: rounds, repairs. A node that
        drains, but does not stop, also answers operators: one of them will want to enable it again.

        Raises:
            Draining: this node takes no new work; Overloaded: no place.
        """
        crowd = _crowd_of(caller, method)
        is_new = not method.is_introspection and method.role is not CallerRole.NODE
        is_work = is_new and not is_for_operators(method)
        if (self._activity.is_stopping() and is_new) or (self._activity.is_draining() and is_work):
            self._call_next()  # it may have been called, and those behind it are to be told too
            raise Draining("node is draining")
        running, party = self._running[crowd], "" if caller is None else caller.issuer
        if not running.enter(party, self._limits[crowd]):
            raise Overloaded("too many calls at once", calls_max=self._limits[crowd], retry_after_ms=200)
        self._working += is_work
        try:
            yield
        finally:
            running.leave(party)
            self._working -= is_work
            if crowd is _Crowd.APPLICATIONS:
                self._call_next()
