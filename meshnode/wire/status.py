"""Decides which gRPC status an error becomes, and which error a status becomes again on the other side.

    MeshError  -> code, detail, trailing metadata `mesh-error-bin` (JSON: type, message, fields)
    Overloaded -> also `retry-after-ms`, and gRPC's own word for it, which its libraries obey where they are set to retry
    any other exception -> INTERNAL, its text stays here

An error that crossed the wire is equal to the one raised, so a promise such as `nothing_written` survives a hop.
A status without a verified answer promises nothing: it is PeerUnavailable.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Final

import grpc

from meshnode.auth.channel import CallFailed
from meshnode.auth.jwt import refused_time_ms
from meshnode.base import errors
from meshnode.base.errors import Fact, MeshError, Overloaded, PeerUnavailable, ReplicaBehind, is_beyond_limit
from meshnode.base.ids import NodeId
from meshnode.base.quick_dataclass import dataclass

ERROR_KEY: Final = "mesh-error-bin"
RETRY_KEY: Final = "retry-after-ms"
PUSHBACK_KEY: Final = "grpc-retry-pushback-ms"
"""Source: gRFC A6, "Pushback"."""
RETRY_AFTER_MS_DEFAULT: Final = 500
"""Half a second: longer than a usual write, shorter than a person's patience."""
RETRY_AFTER_MS_MAX: Final = 3_600_000
"""An hour: who is told to wait longer by another node asks again before."""

_TEXT_MAX: Final = 1_000
_FACT_MAX: Final = 300
_NUMBER_MAX: Final = 1 << 64
_FACTS_MAX: Final = 8
_DETAIL_BYTES_MAX: Final = 1_500
_MESSAGE_BYTES_MAX: Final = 700
_FACT_TEXTS_BYTES_MAX: Final = 1_800
"""Most bytes of the facts' texts as they travel: a letter of another script takes nine bytes in a status message and
three in JSON, which base64 makes four. With names and a signed token an answer stays below the 8 KiB of metadata that
gRPC's clients accept."""

_INTERNAL_DETAIL: Final = "internal error"
_NEVER_SENT: Final = (
    "failed to connect to all addresses",
    "errors resolving",
    "DNS resolution failed",  # until grpcio 1.84
    "empty address list",
    "channel closed",
)
"""How gRPC begins to tell of a call for which it never had a connection. It says so in words alone, which change from one
version to another: `tests/contract/test_never_sent.py` makes each of these errors."""


@dataclass(frozen=True, slots=True)
class Status:
    """How a call ends on the wire."""

    code: grpc.StatusCode
    detail: str
    trailing: tuple[tuple[str, str | bytes], ...] = ()


def _tree(root: type[MeshError]) -> Iterator[type[MeshError]]:
    yield root
    for child in root.__subclasses__():
        if child.__module__ == errors.__name__:
            yield from _tree(child)


_TYPES: Final[Mapping[str, type[MeshError]]] = {kind.__name__: kind for kind in _tree(MeshError)}

_FOREIGN: Final[Mapping[grpc.StatusCode, type[MeshError]]] = {
    grpc.StatusCode.INVALID_ARGUMENT: errors.InvalidRequest,
    grpc.StatusCode.UNIMPLEMENTED: errors.InvalidRequest,
    grpc.StatusCode.UNAUTHENTICATED: errors.Unauthenticated,
    grpc.StatusCode.PERMISSION_DENIED: errors.Forbidden,
    grpc.StatusCode.NOT_FOUND: errors.NotFound,
    grpc.StatusCode.RESOURCE_EXHAUSTED: errors.Overloaded,
    grpc.StatusCode.DATA_LOSS: errors.Corrupt,
}
"""What an error status without `mesh-error-bin` means. Codes that are missing here promise nothing: PeerUnavailable."""


def status_of(error: BaseException) -> Status:
    """Say how a call that raised `error` ends; for anything but a MeshError the text is hidden."""
    if not isinstance(error, MeshError):
        return Status(grpc.StatusCode.INTERNAL, _INTERNAL_DETAIL)
    kind = _known_type(type(error))
    body = {
        "type": kind.__name__,
        "message": _cut(error.message, _MESSAGE_BYTES_MAX, _json_bytes),
        "fields": _facts_within(list(error.fields.items())[:_FACTS_MAX], _FACT_TEXTS_BYTES_MAX),
    }
    packed = json.dumps(body, ensure_ascii=False, separators=(",", ":")).encode()
    trailing: list[tuple[str, str | bytes]] = [(ERROR_KEY, packed)]
    if isinstance(error, Overloaded):
        wait_ms = str(retry_after_ms(error))
        trailing += [(RETRY_KEY, wait_ms), (PUSHBACK_KEY, wait_ms)]
    return Status(grpc.StatusCode[kind.code], _cut(str(error), _DETAIL_BYTES_MAX, _percent_bytes), tuple(trailing))


def packed_error(status: Status) -> bytes:
    """The error itself, as `error_of` reads it; b"" where only the status says something."""
    return next((value for key, value in status.trailing if key == ERROR_KEY and isinstance(value, bytes)), b"")


def error_of(code: grpc.StatusCode, detail: str, trailing: Mapping[str, str | bytes]) -> MeshError:
    """The error that a verified answer with this status stands for."""
    packed = trailing.get(ERROR_KEY)
    if isinstance(packed, bytes):
        error = _unpack(packed)
        if error is not None and error.code == code.name:
            return error
    kind = _FOREIGN.get(code, PeerUnavailable)
    return kind("peer refused the call", code=code.name, detail=_bounded(detail, _FACT_MAX))


def error_from_call(failed: CallFailed, node: NodeId) -> MeshError:
    """The error that a failed call to `node` stands for.

    PeerUnavailable carries `is_untouched=True` only where the call was never sent; then nothing can have come
    of it, although the class alone promises nothing.
    """
    if failed.was_answered:
        error = error_of(failed.code, failed.detail, failed.trailing)
        error.fields.pop("is_untouched", None)
        return error
    facts: dict[str, Fact] = {"node": node, "code": failed.code.name, "detail": _bounded(failed.detail, _FACT_MAX)}
    if was_never_sent(failed.code, failed.detail):
        facts["is_untouched"] = True
    if failed.code is grpc.StatusCode.UNAUTHENTICATED:  # whoever is not believed gets no signed answer
        if ahead_ms := refused_time_ms(failed.detail):
            facts["caller_ahead_ms"] = ahead_ms
        return PeerUnavailable("node did not answer; it may not believe the caller: compare clocks and keys", **facts)
    return PeerUnavailable("node did not answer", **facts)


def was_never_sent(code: grpc.StatusCode, detail: str) -> bool:
    """Whether a call ended before it had a connection, so that not a byte of it was sent."""
    return code is grpc.StatusCode.UNAVAILABLE and detail.startswith(_NEVER_SENT)


def promises_nothing_written(error: MeshError) -> bool:
    """Whether the request behind `error` surely took no effect, so that it may be tried elsewhere."""
    return error.nothing_written or error.fields.get("is_untouched") is True


def is_turned_away(error: MeshError) -> bool:
    """Whether a node answered that it cannot serve the call just now, so that another one may; nothing came of it."""
    if is_beyond_limit(error):
        return False
    return isinstance(error, ReplicaBehind | Overloaded) or (error.code == "UNAVAILABLE" and error.nothing_written)


def retry_after_ms(error: Overloaded) -> int:
    """How long a caller should wait before it tries again."""
    wanted = error.fields.get("retry_after_ms")
    if not isinstance(wanted, (int, float)) or not wanted > 0:
        return RETRY_AFTER_MS_DEFAULT
    return max(1, int(min(wanted, RETRY_AFTER_MS_MAX)))


def _known_type(kind: type[MeshError]) -> type[MeshError]:
    """The nearest class of the error tree, for classes that other modules derive from it."""
    return next(base for base in kind.__mro__ if base in _TYPES.values())


def _unpack(packed: bytes) -> MeshError | None:
    try:
        raw = json.loads(packed)
        facts = [(_bounded(name, 64), _fact(value)) for name, value in raw["fields"].items() if _is_fact(value)]
        error = _TYPES[raw["type"]](_bounded(str(raw["message"]), _TEXT_MAX))
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        return None
    error.fields.update(facts[:_FACTS_MAX])
    return error


def _is_fact(value: object) -> bool:
    if isinstance(value, (int, float)):
        return abs(value) <= _NUMBER_MAX  # neither NaN nor infinity
    return value is None or isinstance(value, str)


def _fact(value: Fact) -> Fact:
    return _bounded(value, _FACT_MAX) if isinstance(value, str) else value


def _bounded(text: str, length_max: int) -> str:
    return text[:length_max].encode("utf-8", "backslashreplace").decode()


def _facts_within(facts: Sequence[tuple[str, Fact]], bytes_max: int) -> dict[str, Fact]:
    """Facts whose texts take so many bytes together; the last ones are cut first. What is no text always fits."""
    kept: dict[str, Fact] = {}
    for name, value in facts:
        if isinstance(value, str):
            text = _cut(value[:_FACT_MAX], bytes_max, _json_bytes)
            bytes_max -= sum(map(_json_bytes, text))
            kept[_bounded(name, 64)] = text
        else:
            kept[_bounded(name, 64)] = value
    return kept


def _cut(text: str, bytes_max: int, cost: Callable[[str], int]) -> str:
    """The beginning of a text that takes at most so many bytes, letter by letter."""
    text = _bounded(text, bytes_max)
    for end, size in enumerate(accumulate(map(cost, text))):
        if size > bytes_max:
            return text[:end]
    return text


def _json_bytes(letter: str) -> int:
    """What a letter takes in JSON."""
    return len(json.dumps(letter, ensure_ascii=False).encode()) - 2


def _percent_bytes(letter: str) -> int:
    """What a letter takes in a status message, where all but printable ASCII is percent-encoded."""
    return 1 if " " <= letter <= "~" and letter != "%" else 3 * len(letter.encode())
