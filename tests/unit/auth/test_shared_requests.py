"""A token for several writes is good for each of them once, and for nothing else."""

from __future__ import annotations

import pytest

from meshnode.auth.jwt import digest, parse_token
from meshnode.base.errors import Unauthenticated
from tests.unit.auth.forge import forge
from tests.unit.auth.parties import METHOD, StillClock, application_signer, key, registry, verifier

BODIES = [b"first", b"second", b"second"]


def shared(clock: StillClock, signer: str = "web", **changes) -> str:
    token = application_signer("web", clock).shared_token("n2", METHOD, [digest(body) for body in BODIES])
    return forge({**parse_token(token).claims, **changes}, key(signer), header={"kid": parse_token(token).key_id})


def check(checker, authorization: str, body: bytes | None = BODIES[0], *, is_write: bool = True):
    verified = checker.verify(authorization, method=METHOD, is_replay_refused=is_write)
    if body is not None:
        verified.check_body(body)
    return verified


def test_each_place_is_good_once() -> None:
    clock = StillClock()
    checker, token = verifier(clock), shared(clock, jti="j")
    for place, body in enumerate(BODIES):
        verified = check(checker, f"Shared {place} {token}", body)
        assert (verified.caller.issuer, verified.jti) == ("app:web", f"j.{place}")
        with pytest.raises(Unauthenticated, match="used before"):
            check(checker, f"Shared {place} {token}", body)


def test_a_place_is_good_for_its_own_message_alone() -> None:
    clock = StillClock()
    checker, token = verifier(clock), shared(clock)
    with pytest.raises(Unauthenticated, match="not the one that was signed"):
        check(checker, f"Shared 1 {token}")
    streamed = check(checker, f"Shared 2 {token}", None)
    with pytest.raises(Unauthenticated, match="not the one that was signed"):
        streamed.check_body(BODIES[0])


@pytest.mark.parametrize("place", ["3", "32", "-1", "00", "+0", "\u0660", "0.0", "", "9" * 20])
def test_a_place_has_one_spelling_and_must_be_there(place: str) -> None:
    clock = StillClock()
    with pytest.raises(Unauthenticated, match="no request at this place"):
        check(verifier(clock), f"Shared {place} {shared(clock)}", None)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"signer": "reader"}, "signature"),
        ({"aud": "n1"}, "another audience"),
        ({"sub": "/mesh.v1.Other/Method"}, "another method"),
        ({"sub": None}, "lacks a claim"),
        ({"typ": None}, "lacks a claim"),
        ({"typ": "responses"}, "not one of several"),
        ({"jti": ""}, "token id"),
        ({"exp": 10**10}, "lives too long"),
        ({"bodies": [None]}, "no request"),
        ({"bodies": "text"}, "no request"),
    ],
)
def test_what_it_is_bound_to_is_checked(changes: dict, reason: str) -> None:
    clock = StillClock()
    token = shared(clock, **changes)
    for _ in range(2):
        with pytest.raises(Unauthenticated, match=reason):
            check(verifier(clock), f"Shared 0 {token}", None)


def test_it_passes_for_no_plain_token_and_opens_no_read() -> None:
    clock = StillClock()
    with pytest.raises(Unauthenticated, match="not a request token"):
        check(verifier(clock), f"Bearer {shared(clock)}")
    with pytest.raises(Unauthenticated, match="only writes"):
        check(verifier(clock), f"Shared 0 {shared(clock)}", is_write=False)


def test_one_that_is_remembered_still_ends_with_its_time_its_key_and_the_process() -> None:
    clock, keys = StillClock(), registry()
    checker, token = verifier(clock, known=keys), shared(clock)
    check(checker, f"Shared 0 {token}")
    clock.now_ms += 2_000
    with pytest.raises(Unauthenticated, match="older than this process"):
        check(verifier(clock), f"Shared 0 {token}")
    clock.now_ms += 150_000
    with pytest.raises(Unauthenticated, match="expired"):
        check(checker, f"Shared 1 {token}", None)
    keys.replace([], [])
    with pytest.raises(Unauthenticated, match="not known"):
        check(checker, f"Shared 1 {token}", None)
