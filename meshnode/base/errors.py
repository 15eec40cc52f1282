"""The error tree: what the caller should do decides the class.

Messages are lower-case facts; values go into `fields`. Adapters wrap foreign exceptions at their edge with
`raise ... from`. `wire/status.py` maps each class to a gRPC status.
"""

from __future__ import annotations

from typing import ClassVar, Final, Self, TypeAlias

Fact: TypeAlias = str | int | float | bool | None

NO_SPACE: Final = "no space left on device"
UNWRITTEN: Final = "this replica cannot write what it has applied"
FILE_FAILED: Final = "file operation failed"
NOT_TAKEN: Final = "the node's disk did not take a write; try again"
NO_GIT_NOW: Final = "cannot start git now"


class MeshError(Exception):
    """Base of every error this project raises on purpose."""

    code: ClassVar[str] = "INTERNAL"
    nothing_written: ClassVar[bool] = True
    """Whether this error promises that the request took no effect (an `ng` may carry it)."""

    def __init__(self, message: str, **fields: Fact) -> None:
        super().__init__(message)
        self.message = message
        self.fields: dict[str, Fact] = fields

    def copy(self) -> Self:
        """The same for another caller: whoever passes an error on adds facts to it."""
        return type(self)(self.message, **self.fields)

    def __str__(self) -> str:
        facts = ", ".join(f"{name}={value}" for name, value in self.fields.items())
        return f"{self.message} ({facts})" if facts else self.message


class InvalidRequest(MeshError):
    """The request can never succeed as it is. Fix the request."""

    code = "INVALID_ARGUMENT"


class Unauthenticated(MeshError):
    """No token, or one that does not verify. Fix the request."""

    code = "UNAUTHENTICATED"


class Forbidden(MeshError):
    """A known caller without the right. Fix the request."""

    code = "PERMISSION_DENIED"


class RepositoryNotFound(MeshError):
    """No repository of that name or id. Do not retry."""

    code = "NOT_FOUND"


class NotFound(MeshError):
    """Something else that was named does not exist (a reference, a node). Do not retry."""

    code = "NOT_FOUND"


class RepositoryExists(MeshError):
    """The name is taken. Do not retry."""

    code = "ALREADY_EXISTS"


class RefConflict(MeshError):
    """A reference is not at its expected old value. Re-read, then retry the whole write."""

    code = "ABORTED"


class Fenced(MeshError):
    """Another round took this one's place before its commit point. Re-read, then retry the whole write."""

    code = "ABORTED"


class ReplicaBehind(MeshError):
    """The replica asked cannot meet the asked consistency level. Ask another replica."""

    code = "FAILED_PRECONDITION"


class ReadOnly(MeshError):
    """Too few consistent replicas to write. Wait for repair."""

    code = "FAILED_PRECONDITION"


class QuorumLost(MeshError):
    """No quorum of votes before the commit point. Retry as it is: nothing was written."""

    code = "UNAVAILABLE"


class CatalogUnavailable(MeshError):
    """The catalog did not take the request at all. Retry as it is: nothing was written."""

    code = "UNAVAILABLE"


class PeerUnavailable(MeshError):
    """A peer did not answer or broke off. What it did with the request is not known here."""

    code = "UNAVAILABLE"
    nothing_written = False


class RemoteUnavailable(MeshError):
    """A server outside of the cluster did not answer as it should. Look at it, or retry as it is: nothing was written."""

    code = "UNAVAILABLE"


class RemoteRefused(MeshError):
    """Nodes may not go to a server outside of the cluster, or are not let in there. Change the settings of the nodes."""

    code = "FAILED_PRECONDITION"


class Draining(MeshError):
    """The node asked takes no new work. Ask another node."""

    code = "UNAVAILABLE"


class Hindered(MeshError):
    """The node's machine kept it or git from its work, as for want of memory, or by a write that failed. Ask another node: nothing is damaged."""

    code = "UNAVAILABLE"


class OutcomeUnknown(MeshError):
    """Whether the write took effect is not known yet. Ask for the round's outcome."""

    code = "DEADLINE_EXCEEDED"
    nothing_written = False


class DeadlineExceeded(MeshError):
    """The request's time ran out before its commit point. Retry as it is: nothing was written."""

    code = "DEADLINE_EXCEEDED"


class Overloaded(MeshError):
    """A limit is reached. Back off for `retry_after_ms` (a field) and retry, unless the field `is_final` says that this cannot help."""

    code = "RESOURCE_EXHAUSTED"


def is_disk_full(error: BaseException | None) -> bool:
    """Whether the limit is the disk of one node, so that another may have room. No class of its own: older programs would not know it."""
    return isinstance(error, Overloaded) and error.message == NO_SPACE


def beyond_limit(message: str, **fields: Fact) -> Overloaded:
    """A request is too large, now and later and at every node. No `TooLarge`: programs of the first release catch this class."""
    return Overloaded(message, **fields, is_final=True)


def pack_too_large(bytes_max: int) -> Overloaded:
    """The same of a pack."""
    return beyond_limit("pack is too large", bytes_max=bytes_max, setting="push.pack_bytes_max")


def is_beyond_limit(error: BaseException) -> bool:
    """Whether it is of `beyond_limit`, and no repetition helps."""
    return isinstance(error, Overloaded) and error.fields.get("is_final") is True


def is_machine_fault(error: MeshError) -> bool:
    """Whether the system of one node refused, so that another may do better: no room, descriptor or process, a file system that is read-only."""
    return is_disk_full(error) or error.message in {FILE_FAILED, NO_GIT_NOW}


def reason_of(error: MeshError) -> str:
    """For people where there is no room for fields: the message, and why a file operation failed. It names no path."""
    cause = error.fields.get("cause") if error.message == FILE_FAILED else None
    return f"{error.message}: {cause}" if cause else error.message


class TooLarge(MeshError):
    """What was asked for, or brought, is larger than may be, on every replica. Ask for, or bring, less."""

    code = "RESOURCE_EXHAUSTED"


class Corrupt(MeshError):
    """Damaged data was found. Read elsewhere; repair starts by itself."""

    code = "DATA_LOSS"


class NotServed(MeshError):
    """This server does not do that, whoever asks and whenever. Ask one that does."""

    code = "UNIMPLEMENTED"


class NewerFormat(Corrupt):
    """A newer version of this program wrote what was found. Install that version: nothing is damaged."""


class InvariantViolated(MeshError):
    """An invariant of `docs/PROTOCOL.md` does not hold: a defect of this program. Nothing is trusted further."""

    code = "INTERNAL"
