from __future__ import annotations

from base64 import b64encode
from collections.abc import Iterator
from urllib.parse import quote

import grpc
import pytest

from meshnode.auth.channel import CallFailed
from meshnode.auth.jwt import check_window
from meshnode.base.errors import (
    Corrupt,
    InvalidRequest,
    MeshError,
    NotFound,
    OutcomeUnknown,
    Overloaded,
    PeerUnavailable,
    RefConflict,
    Unauthenticated,
    pack_too_large,
)
from meshnode.base.ids import NodeId
from meshnode.cli.outcome import advice_of
from meshnode.wire.status import (
    ERROR_KEY,
    PUSHBACK_KEY,
    RETRY_KEY,
    error_from_call,
    error_of,
    is_turned_away,
    packed_error,
    promises_nothing_written,
    status_of,
)

N2 = NodeId("n2")


def _tree(root: type[MeshError]) -> Iterator[type[MeshError]]:
    yield root
    for child in root.__subclasses__():
        if child.__module__ == root.__module__:
            yield from _tree(child)


@pytest.mark.parametrize("kind", list(_tree(MeshError)))
def test_every_error_comes_back_equal(kind: type[MeshError]) -> None:
    error = kind("something is the matter", text="é\n", number=3, share=0.5, is_true=True, nothing=None)
    status = status_of(error)
    back = error_of(status.code, status.detail, dict(status.trailing))
    assert type(back) is kind
    assert (back.message, back.fields) == (error.message, error.fields)
    assert status.code.name == kind.code


def test_error_derived_elsewhere_travels_as_its_nearest_class() -> None:
    class Special(RefConflict):
        pass

    status = status_of(Special("special"))
    assert type(error_of(status.code, status.detail, dict(status.trailing))) is RefConflict


def test_unknown_exception_is_internal_and_its_text_stays_here() -> None:
    status = status_of(ValueError("secret"))
    assert status.code is grpc.StatusCode.INTERNAL
    assert "secret" not in repr(status)


@pytest.mark.parametrize(("wanted", "told"), [({"retry_after_ms": 70}, "70"), ({}, "500")])
def test_overload_says_when_to_come_back(wanted: dict[str, int], told: str) -> None:
    trailing = dict(status_of(Overloaded("full", **wanted)).trailing)
    assert (trailing[RETRY_KEY], trailing[PUSHBACK_KEY]) == (told, told)


METADATA_BYTES_MAX = 8 << 10
PLAIN = "".join(chr(code) for code in range(0x20, 0x7F) if chr(code) != "%")
TOKEN_BYTES = 1_200
"""The size of an answer's signature and its name, generously."""


@pytest.mark.parametrize("letter", ["x", "é", "頁", "\U0001f600", '"', "\n", "%", "\udcff"])
def test_an_error_fits_into_the_metadata_that_clients_accept(letter: str) -> None:
    error = Overloaded(letter * 10_000, **{f"f{number}": letter * 1_000 for number in range(50)}, retry_after_ms=3)
    status = status_of(error)
    headers = [("grpc-message", quote(status.detail, safe=PLAIN)), ("grpc-status", "8")]
    for name, value in status.trailing:
        headers.append((name, value if isinstance(value, str) else b64encode(value).decode()))
    size = sum(len(name) + len(value) + 32 for name, value in headers)  # as HTTP/2 counts
    assert size < METADATA_BYTES_MAX - TOKEN_BYTES


def test_what_a_caller_acts_upon_is_never_cut() -> None:
    facts = {f"f{number}": "頁" * 1_000 for number in range(7)}
    status = status_of(Overloaded("full", **facts, retry_after_ms=70))
    back = error_of(status.code, status.detail, dict(status.trailing))
    assert back.fields["retry_after_ms"] == 70
    assert str(back.fields["f0"]) == "頁" * 300


@pytest.mark.parametrize(
    "packed",
    [b"", b"nonsense", b"[]", b'{"type":"Exception","message":"m","fields":{}}', b'{"type":"NotFound"}', "text"],
)
def test_foreign_answer_falls_back_on_its_code(packed: str | bytes) -> None:
    assert type(error_of(grpc.StatusCode.NOT_FOUND, "gone", {ERROR_KEY: packed})) is NotFound
    assert type(error_of(grpc.StatusCode.DATA_LOSS, "", {})) is Corrupt


def test_error_that_contradicts_its_code_is_not_believed() -> None:
    trailing = dict(status_of(InvalidRequest("no")).trailing)
    assert type(error_of(grpc.StatusCode.UNAVAILABLE, "", trailing)) is PeerUnavailable


@pytest.mark.parametrize("code", [grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN, grpc.StatusCode.DEADLINE_EXCEEDED])
def test_foreign_answer_that_promises_nothing_is_no_promise(code: grpc.StatusCode) -> None:
    assert not promises_nothing_written(error_of(code, "", {}))


def test_what_is_too_large_everywhere_is_sent_to_no_other_node() -> None:
    error = pack_too_large(7)
    status = status_of(error)
    arrived = error_of(status.code, status.detail, {ERROR_KEY: packed_error(status)})
    assert (type(arrived), is_turned_away(arrived)) == (Overloaded, False)
    assert "raise that setting" in advice_of(arrived)


def test_caller_is_turned_away_by_what_another_node_may_not_suffer_from() -> None:
    turning = {kind.__name__ for kind in _tree(MeshError) if is_turned_away(kind("not here, not now"))}
    assert turning == {
        "CatalogUnavailable",
        "Draining",
        "Hindered",
        "Overloaded",
        "QuorumLost",
        "RemoteUnavailable",
        "ReplicaBehind",
    }


def test_call_without_a_verified_answer_is_peer_unavailable_whatever_it_says() -> None:
    trailing = dict(status_of(InvalidRequest("forged")).trailing)
    failed = CallFailed(grpc.StatusCode.INVALID_ARGUMENT, "forged", trailing, was_answered=False)
    error = error_from_call(failed, N2)
    assert type(error) is PeerUnavailable
    assert error.fields["node"] == "n2"
    assert not promises_nothing_written(error)


def test_call_that_was_not_believed_says_what_to_compare_and_promises_nothing() -> None:
    error = error_from_call(CallFailed(grpc.StatusCode.UNAUTHENTICATED, "token is expired", {}, was_answered=False), N2)
    assert type(error) is PeerUnavailable
    assert error.message.startswith("node did not answer")
    assert "clocks" in error.message
    assert not promises_nothing_written(error)


@pytest.mark.parametrize(("now_ms", "ahead_ms"), [(0, 1_000), (9_000, -7_000)])
def test_call_that_was_refused_for_its_time_says_how_the_clock_is_off(now_ms: int, ahead_ms: int) -> None:
    with pytest.raises(Unauthenticated) as refused:
        check_window(1_000, 2_000, now_ms, 100)
    status = status_of(refused.value)
    error = error_from_call(CallFailed(status.code, status.detail, {}, was_answered=False), N2)
    assert error.fields["caller_ahead_ms"] == ahead_ms


@pytest.mark.parametrize("detail", ["key is not known", f"token is expired (expired_ms={'9' * 5_000})"], ids=len)
def test_another_refusal_says_nothing_of_clocks(detail: str) -> None:
    error = error_from_call(CallFailed(grpc.StatusCode.UNAUTHENTICATED, detail, {}, was_answered=False), N2)
    assert "caller_ahead_ms" not in error.fields


def test_call_that_was_never_sent_promises_that_nothing_was_written() -> None:
    failed = CallFailed(
        grpc.StatusCode.UNAVAILABLE, "failed to connect to all addresses; last error: x", {}, was_answered=False
    )
    assert promises_nothing_written(error_from_call(failed, N2))


def test_answered_error_keeps_its_promise_but_not_its_talk_of_untouched_bodies() -> None:
    sent = status_of(PeerUnavailable("deeper down", is_untouched=True))
    failed = CallFailed(sent.code, sent.detail, dict(sent.trailing), was_answered=True)
    assert not promises_nothing_written(error_from_call(failed, N2))
    unknown = status_of(OutcomeUnknown("asked the catalog in vain", round="b" * 32))
    failed = CallFailed(unknown.code, unknown.detail, dict(unknown.trailing), was_answered=True)
    error = error_from_call(failed, N2)
    assert type(error) is OutcomeUnknown
    assert error.fields == {"round": "b" * 32}
