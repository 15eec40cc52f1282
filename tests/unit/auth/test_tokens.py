"""Requests: who is believed, and every reason why not."""

from __future__ import annotations

from contextlib import nullcontext
from typing import Any

import pytest

from meshnode.auth.jwt import digest, parse_token
from meshnode.auth.registry import CallerKind, KeyRegistry
from meshnode.auth.replay import ReplayCache
from meshnode.auth.tokens import LIFETIME_MS, RequestVerifier, TokenSigner, VerifiedRequest
from meshnode.base.errors import InvalidRequest, MeshError, Overloaded, Unauthenticated
from meshnode.core.applications import Role
from tests.unit.auth.forge import forge
from tests.unit.auth.parties import (
    CLUSTER,
    METHOD,
    Policy,
    StillClock,
    application_signer,
    key,
    node,
    node_signer,
    verifier,
)

BODY = b"request"
SKEW_MS = 120_000


def check(
    checker: RequestVerifier, token: str, *, method: str = METHOD, body: bytes | None = BODY, is_mutating: bool = False
) -> VerifiedRequest:
    verified = checker.verify(f"Bearer {token}", method=method, is_replay_refused=is_mutating)
    if body is not None:
        verified.check_body(body)
    return verified


def claims_of(clock: StillClock, **changes: Any) -> dict[str, Any]:
    now_s = clock.wall_ms() / 1000
    claims = {"iss": "app:web", "aud": "n2", "sub": METHOD, "iat": now_s, "exp": now_s + 30, "jti": "j-1"}
    return {name: value for name, value in (claims | changes).items() if value is not None}


@pytest.mark.parametrize("audience", ["n2", CLUSTER])
def test_node_is_believed_by_its_signature(audience: str) -> None:
    clock = StillClock()
    signed = node_signer("n1", clock).request_token(audience=audience, method=METHOD, first_body=BODY)
    verified = check(verifier(clock), signed.token)
    assert verified.jti == signed.jti
    assert (verified.caller.name, verified.caller.kind) == ("n1", CallerKind.NODE)
    assert verified.caller.role is Role.ADMINISTRATOR


def test_one_token_does_once_for_each_node_that_gets_the_same_request() -> None:
    clock = StillClock()
    signer = node_signer("n1", clock)

    def token(audience: str, body: bytes = BODY, method: str = METHOD) -> str:
        return signer.common_token(audience=audience, audiences=["n2", "n3"], method=method, body=body).token

    common = token("n3")
    assert token("n2") == common
    assert token("n2") != token("n2"), "a node that is called again would refuse it"
    assert token("n2") != token("n3", body=b"another")
    assert token("n2") != token("n3", method="/mesh.v1.RefService/Other")
    checker = verifier(clock)
    assert not check(checker, common, is_mutating=True).is_good_elsewhere("n2")
    with pytest.raises(Unauthenticated, match="used"):
        check(checker, common, is_mutating=True)


@pytest.mark.parametrize(
    ("is_node", "audience"), [(True, CLUSTER), (False, CLUSTER), (False, ["n2", "n3"])], ids=["node", "app", "list"]
)
def test_other_tokens_that_several_nodes_take_are_good_once_in_all(audience: Any, *, is_node: bool) -> None:
    clock = StillClock()
    signer = node_signer("n1", clock) if is_node else application_signer("web", clock)
    signed = signer.request_token(audience=audience, method=METHOD, first_body=BODY)
    assert check(verifier(clock), signed.token).is_good_elsewhere("n2")


def test_application_is_believed_with_its_role() -> None:
    clock = StillClock()
    signed = application_signer("reader", clock).request_token(audience="n2", method=METHOD, first_body=BODY)
    verified = check(verifier(clock), signed.token)
    assert (verified.caller.name, verified.caller.kind, verified.caller.role) == (
        "reader",
        CallerKind.APPLICATION,
        Role.READER,
    )


def test_request_is_signed_with_all_that_it_is_bound_to() -> None:
    clock = StillClock()
    signed = application_signer("web", clock).request_token(audience="n2", method=METHOD, first_body=BODY)
    now_s = clock.wall_ms() / 1000
    assert parse_token(signed.token).claims == {
        "iss": "app:web",
        "aud": "n2",
        "sub": METHOD,
        "body": digest(BODY),
        "iat": now_s,
        "exp": now_s + LIFETIME_MS / 1000,
        "jti": signed.jti,
    }


def test_each_token_has_an_id_of_its_own() -> None:
    signer = node_signer("n1", StillClock())
    made = {signer.request_token(audience="n2", method=METHOD, first_body=BODY).jti for _ in range(20)}
    assert len(made) == 20


@pytest.mark.parametrize(
    ("authorization", "reason"),
    [
        ("", "no bearer token"),
        ("Basic dXNlcjpwYXNz", "not a bearer"),
        ("bearer x", "not a bearer"),
        ("Bearer", "not a"),
    ],
)
def test_request_without_bearer_token_is_refused(authorization: str, reason: str) -> None:
    with pytest.raises(Unauthenticated, match=reason):
        verifier(StillClock()).verify(authorization, method=METHOD, is_replay_refused=False)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"aud": "n3"}, "another audience"),
        ({"aud": ["n3", "n4"]}, "another audience"),
        ({"aud": []}, "not a text"),
        ({"aud": ["n2", 7]}, "not a text"),
        ({"aud": None}, "lacks a claim"),
        ({"sub": "/mesh.v1.RefService/UpdateRefs"}, "another method"),
        ({"sub": ""}, "another method"),
        ({"iss": None}, "lacks a claim"),
        ({"iss": "app:nobody"}, "not known"),
        ({"iss": "node:n1"}, "not known"),
        ({"jti": None}, "lacks a claim"),
        ({"jti": ""}, "token id"),
        ({"jti": "j" * 129}, "token id"),
        ({"jti": "jé"}, "token id"),
        ({"iat": None}, "lacks a claim"),
        ({"exp": None}, "lacks a claim"),
        ({"exp": "soon"}, "not a time"),
        ({"nbf": "soon"}, "not a time"),
        ({"nbf": None}, "not a time"),
        ({"typ": "user"}, "not a request token"),
        ({"typ": "response"}, "not a request token"),
        ({"body": 7}, "not a text"),
        ({"body": "AAAA"}, "not the one that was signed"),
    ],
)
def test_token_with_a_wrong_claim_is_refused_with_the_reason(changes: dict[str, Any], reason: str) -> None:
    clock = StillClock()
    token = forge(claims_of(clock) | changes, key("web"))
    with pytest.raises(Unauthenticated, match=reason):
        check(verifier(clock), token)


def test_the_same_claims_without_a_fault_are_taken() -> None:
    clock = StillClock()
    assert check(verifier(clock), forge(claims_of(clock), key("web"))).caller.name == "web"


@pytest.mark.parametrize("audience", [["n2"], ["n1", "n2"], ["elsewhere", CLUSTER]])
def test_a_token_may_name_several_audiences(audience: list[str]) -> None:
    clock = StillClock()
    verified = check(verifier(clock), forge(claims_of(clock, aud=audience), key("web")))
    assert verified.audiences == tuple(audience)


def test_a_token_is_not_good_before_its_time() -> None:
    clock = StillClock()
    now_s = clock.wall_ms() / 1000
    early = forge(claims_of(clock, nbf=now_s + SKEW_MS / 1000 + 1), key("web"))
    with pytest.raises(Unauthenticated, match="not valid yet"):
        check(verifier(clock), early)
    clock.now_ms += 2_000
    assert check(verifier(clock), early).caller.name == "web"


def test_unknown_key_and_key_of_another_are_refused() -> None:
    clock = StillClock()
    for signer in (key("stranger"), key("root")):
        with pytest.raises(Unauthenticated, match="key is not known"):
            check(verifier(clock), forge(claims_of(clock), signer))
    with pytest.raises(Unauthenticated, match="does not verify"):
        check(verifier(clock), forge(claims_of(clock), key("stranger"), header={"kid": key("web").key_id}))


def test_body_that_was_changed_on_the_way_is_refused() -> None:
    clock = StillClock()
    signed = application_signer("web", clock).request_token(audience="n2", method=METHOD, first_body=BODY)
    with pytest.raises(Unauthenticated, match="not the one that was signed"):
        check(verifier(clock), signed.token, body=BODY + b"!")


def test_first_message_that_comes_after_the_token_is_checked_then() -> None:
    clock = StillClock()
    signed = node_signer("n1", clock).request_token(audience="n2", method=METHOD, first_body=BODY)
    verified = check(verifier(clock), signed.token, body=None)
    verified.check_body(BODY)
    with pytest.raises(Unauthenticated, match="not the one that was signed"):
        verified.check_body(b"another")


def test_application_may_leave_out_method_and_body_where_the_settings_say_so() -> None:
    clock = StillClock()
    signed = application_signer("web", clock).request_token(audience="n2", method="", first_body=None)
    assert check(verifier(clock), signed.token).body_digest is None
    strict = verifier(clock, policy=Policy(is_body_digest_required=True))
    with pytest.raises(Unauthenticated, match="does not name the method"):
        check(strict, signed.token)
    half = application_signer("web", clock).request_token(audience="n2", method=METHOD, first_body=None)
    with pytest.raises(Unauthenticated, match="no digest of the body"):
        check(strict, half.token)


def test_node_may_never_leave_out_method_or_body() -> None:
    clock = StillClock()
    signer = node_signer("n1", clock)
    for method, body, reason in (("", BODY, "name the method"), (METHOD, None, "no digest")):
        signed = signer.request_token(audience="n2", method=method, first_body=body)
        with pytest.raises(Unauthenticated, match=reason):
            check(verifier(clock), signed.token)
        with pytest.raises(Unauthenticated, match=reason):
            check(verifier(clock), signed.token, body=None)


@pytest.mark.parametrize(
    ("moved_ms", "reason"),
    [
        (-SKEW_MS - 1, "not valid yet"),
        (-SKEW_MS, ""),
        (0, ""),
        (LIFETIME_MS, ""),
        (LIFETIME_MS + SKEW_MS - 1, ""),
        (LIFETIME_MS + SKEW_MS, "expired"),
    ],
)
def test_clock_difference_is_allowed_up_to_the_skew_and_no_further(moved_ms: int, reason: str) -> None:
    clock = StillClock()
    signed = node_signer("n1", StillClock(clock.now_ms)).request_token(audience="n2", method=METHOD, first_body=BODY)
    clock.now_ms += moved_ms
    checker = verifier(clock)
    if reason:
        with pytest.raises(Unauthenticated, match=reason):
            check(checker, signed.token)
    else:
        check(checker, signed.token)


def test_token_that_lives_too_long_or_ends_before_it_begins_is_refused() -> None:
    clock = StillClock()
    now_s = clock.wall_ms() / 1000
    with pytest.raises(Unauthenticated, match="lives too long"):
        check(verifier(clock), forge(claims_of(clock, exp=now_s + 31), key("web")))
    with pytest.raises(Unauthenticated, match="before it is issued"):
        check(verifier(clock), forge(claims_of(clock, exp=now_s), key("web")))


def test_token_of_a_mutating_call_is_good_once() -> None:
    clock = StillClock()
    checker = verifier(clock)
    signed = application_signer("web", clock).request_token(audience="n2", method=METHOD, first_body=BODY)
    check(checker, signed.token, is_mutating=True)
    for _ in range(2):
        with pytest.raises(Unauthenticated, match="used before"):
            check(checker, signed.token, is_mutating=True)


def test_replay_is_refused_until_the_token_has_expired_for_every_clock() -> None:
    clock = StillClock()
    checker = verifier(clock)
    ahead = StillClock(clock.now_ms + SKEW_MS)
    signed = application_signer("web", ahead).request_token(audience="n2", method=METHOD, first_body=BODY)
    check(checker, signed.token, is_mutating=True)
    clock.now_ms += LIFETIME_MS + 2 * SKEW_MS - 1
    with pytest.raises(Unauthenticated, match="used before"):
        check(checker, signed.token, is_mutating=True)
    clock.now_ms += 1
    with pytest.raises(Unauthenticated, match="expired"):
        check(checker, signed.token, is_mutating=True)


def test_token_of_a_reading_call_may_be_repeated() -> None:
    clock = StillClock()
    checker = verifier(clock)
    signed = application_signer("web", clock).request_token(audience="n2", method=METHOD, first_body=BODY)
    assert check(checker, signed.token) == check(checker, signed.token)


def test_a_token_is_used_up_when_it_is_believed_whatever_message_follows() -> None:
    clock = StillClock()
    checker = verifier(clock)
    signed = node_signer("n1", clock).request_token(audience="n2", method=METHOD, first_body=BODY)
    with pytest.raises(Unauthenticated, match="another method"):
        check(checker, signed.token, method="/other", is_mutating=True)
    with pytest.raises(Unauthenticated, match="not the one that was signed"):
        check(checker, signed.token, body=b"other", is_mutating=True)
    with pytest.raises(Unauthenticated, match="used before"):
        check(checker, signed.token, is_mutating=True)


def test_token_from_before_the_process_began_may_read_but_not_write() -> None:
    clock = StillClock()
    signed = application_signer("web", clock).request_token(audience="n2", method=METHOD, first_body=BODY)
    clock.now_ms += 1_001
    restarted = verifier(clock)
    check(restarted, signed.token)
    with pytest.raises(Unauthenticated, match="older than this process"):
        check(restarted, signed.token, is_mutating=True)


@pytest.mark.parametrize(("ahead_ms", "is_taken"), [(3_600_000, True), (120_001, True), (120_000, False)])
def test_a_node_that_started_with_its_clock_ahead_takes_writes_once_that_is_set(ahead_ms: int, is_taken: bool) -> None:
    right, own = StillClock(), StillClock()
    signer = application_signer("web", right)
    before = signer.request_token(audience="n2", method=METHOD, first_body=BODY)
    right.now_ms = own.now_ms = right.now_ms + 1_001
    own.wall_ms = lambda: own.now_ms + ahead_ms
    checker = verifier(own)
    del own.wall_ms
    right.now_ms = own.now_ms = right.now_ms + 5_000
    after = signer.request_token(audience="n2", method=METHOD, first_body=BODY)
    with nullcontext() if is_taken else pytest.raises(Unauthenticated, match="older than this process"):
        check(checker, after.token, is_mutating=True)
    with pytest.raises(Unauthenticated, match="older than this process"):
        check(checker, before.token, is_mutating=True)


def test_full_replay_memory_refuses_mutating_calls_only() -> None:
    clock = StillClock()
    checker = verifier(clock, entries_max=1)
    signer = application_signer("web", clock)
    first, second = (signer.request_token(audience="n2", method=METHOD, first_body=BODY) for _ in range(2))
    check(checker, first.token, is_mutating=True)
    with pytest.raises(Overloaded):
        check(checker, second.token, is_mutating=True)
    check(checker, second.token)


def test_verifier_does_not_begin_with_a_memory_that_is_too_short() -> None:
    replay = ReplayCache(LIFETIME_MS + 2 * SKEW_MS - 1, 10)
    with pytest.raises(InvalidRequest, match="forgets too early"):
        RequestVerifier(KeyRegistry(), frozenset({"n2"}), StillClock(), replay, Policy())


def test_both_keys_of_a_node_verify_while_a_rotation_overlaps() -> None:
    clock = StillClock()
    old, new = key("n1"), key("n1 next")
    known = KeyRegistry()
    known.replace([node("n1", new.public_pem, old.public_pem)], [])
    checker = verifier(clock, known=known)
    tokens = [
        TokenSigner("node:n1", pair, clock).request_token(audience="n2", method=METHOD, first_body=BODY).token
        for pair in (old, new)
    ]
    for token in tokens:
        assert check(checker, token).caller.name == "n1"
    known.replace([node("n1", new.public_pem)], [])
    with pytest.raises(Unauthenticated, match="key is not known"):
        check(checker, tokens[0])
    check(checker, tokens[1])


def test_refusal_never_repeats_the_token() -> None:
    clock = StillClock()
    token = forge(claims_of(clock, aud="n3"), key("web"))
    with pytest.raises(MeshError) as refusal:
        check(verifier(clock), token)
    assert token.split(".")[2] not in str(refusal.value)
