"""Git's own protocol served from the right replica, and how new an answer must be."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import field
from enum import Enum
from typing import Protocol

from meshnode.base.ids import Generation, NodeId, RepositoryId, RepositoryName
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.structs import struct


class ResumableBody:
    """Marks a request's body that loses nothing where a read of it is cancelled. A generator ends there."""


class ConsistencyLevel(Enum):
    """How new a read's answer must be."""

    VERIFIED = "verified"
    AT_LEAST = "at_least"
    ANY = "any"


@struct()
class Consistency:
    """A read's demand: VERIFIED, AT_LEAST a generation, or ANY."""

    level: ConsistencyLevel = ConsistencyLevel.VERIFIED
    generation: Generation = Generation(0)
    repository: RepositoryId | None = None
    """The repository whose generation that is; None: that of whatever the name leads to at the node that answers."""


class GitService(Enum):
    """The two services of the git protocol, by the names git gives them."""

    UPLOAD_PACK = "git-upload-pack"
    RECEIVE_PACK = "git-receive-pack"


@struct(kw_only=True)
class TransportRequest:
    """One smart-HTTP request or one TransportService call."""

    name: RepositoryName
    actor: str
    """Authenticated end user or application; "anonymous" where the policy lets them in."""
    version: int = 0
    consistency: Consistency = Consistency()
    is_forwarded: bool = False
    """Whether the request came from another node: answer it here or refuse, never hand it on again."""
    may_create: bool = False
    """A push to a name that does not exist creates it (a setting of the node that met the client)."""
    since: Generation | None = None
    """Generation that the repository had when another node took this push and did not answer for it; 0: the repository
    was not there yet; None: no other node took it."""
    since_repository: RepositoryId | None = None
    """The repository that the name led to when `since` was taken; None: no other node took the push."""
    request_key: str = ""
    """Names a push that may create: made up by the node that met the client, so that it creates one repository at
    most."""
    is_small: bool = False
    """Whether a push has a short body, which may be read before anybody has taken the request."""
    is_long: bool = False
    """Whether it is not small and has not said how long it is: git does so beyond a megabyte. Not told to a node that it is handed to."""
    subjects: tuple[str, ...] = ()
    """Whose positions the request follows at the node that met the client: the application that vouches for the user, and
    the user. Empty: nobody's."""


@dataclass(kw_only=True, slots=True)
class PushOutcome:
    """What became of a push. Filled in before the last bytes of its answer come."""

    generation: Generation | None = None
    """The one that it made; None: it changed nothing, or nobody knows."""
    node: NodeId | None = None
    """Who led it in the end, where that was not the first that tried."""
    is_over: bool = False
    """Whether the bytes of the answer that come now report on it."""
    is_unknown: bool = False
    """Whether they say that nobody knows what became of it."""


@struct(kw_only=True)
class TransportReply:
    """An answer in bytes. Iterate `body` to its end, or aclose() it: then everything behind it stops."""

    generation: Generation
    body: AsyncIterator[bytes]
    node: NodeId
    """Which node's replica answered."""
    repository: RepositoryId | None = None
    """Which repository the name led to; None: a push that found none yet, or a node of an older version does not say."""
    outcome: PushOutcome = field(default_factory=PushOutcome)
    """What a push came to."""
    asked: Consistency | None = None
    """What the replica was asked for, where a read went by its user's position."""

    @property
    def generation_seen(self) -> Generation:
        """The generation that a client has seen with this answer, as far as it has come."""
        return self.outcome.generation or self.generation

    @property
    def served_by(self) -> NodeId:
        """Who answered, as far as the answer has come."""
        return self.outcome.node or self.node


class Transport(Protocol):
    """Git's own protocol, served from the right replica wherever the request came in."""

    async def info_refs(self, request: TransportRequest, service: GitService) -> TransportReply:
        """The advertisement that starts a fetch or a push (without the HTTP service header)."""
        ...

    async def upload_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """One stateless upload-pack request."""
        ...

    async def receive_pack(self, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """One push; `generation` is the one it found, the report is in the body."""
        ...


class RemoteTransport(Protocol):
    """`Transport` of another node. A reply is returned only after the node's first message (the position) came.

    Raises, besides what that node raises, PeerUnavailable where it does not answer, and OutcomeUnknown where it does
    not say what became of a push that it had. Any of these errors has the field `is_untouched` True where no byte of
    `body` was consumed: the same request may go to the next node.
    """

    async def info_refs(self, node: NodeId, request: TransportRequest, service: GitService) -> TransportReply:
        """`Transport.info_refs` of `node`."""
        ...

    async def upload_pack(self, node: NodeId, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """`Transport.upload_pack` of `node`."""
        ...

    async def receive_pack(self, node: NodeId, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """`Transport.receive_pack` of `node`."""
        ...

    async def receive_small_pack(self, node: NodeId, request: TransportRequest, data: bytes) -> TransportReply:
        """`Transport.receive_pack` of `node` for a small push, which may wait for others and travel with them. The reply is
        returned when the push is over. Only for nodes that know shared rounds.
        """
        ...
