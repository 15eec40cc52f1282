"""Sessions: two ends that have proven who they are have the same keys, and nobody gets further than with a signature."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshnode.auth.responses import MessageTrace
from meshnode.auth.sessions import Half, KeptSession, Session, SessionTable, parse_sealed
from meshnode.auth.tokens import RequestVerifier, TokenSigner, UnknownKey, VerifiedRequest
from meshnode.base.errors import Unauthenticated
from meshnode.core.applications import Role
from tests.unit.auth.forge import forge
from tests.unit.auth.parties import (
    METHOD,
    Policy,
    StillClock,
    application,
    application_signer,
    key,
    node,
    node_signer,
    registry,
    verifier,
)

BODY = b"request"
OTHER_METHOD = "/mesh.v1.RefService/GetDefaultBranch"


def ask(
    checker: RequestVerifier, signer: TokenSigner, half: Half, *, is_mutating: bool = False
) -> tuple[VerifiedRequest, str]:
    """A signed request that asks for a session: what node n2 makes of it, and its token."""
    signed = signer.request_token(audience="n2", method=METHOD, first_body=BODY, half=half)
    authorization = f"Bearer {signed.token}"
    return checker.verify(authorization, method=METHOD, is_replay_refused=is_mutating), signed.token


def agree(checker: RequestVerifier, signer: TokenSigner) -> Session:
    """What an application has after its first read."""
    half = Half()
    verified, token = ask(checker, signer, half)
    return half.as_application(verified.half, token=token)


def read(
    checker: RequestVerifier,
    clock: StillClock,
    session: Session,
    *,
    issuer: str = "app:web",
    method: str = METHOD,
    body: bytes = BODY,
    is_mutating: bool = False,
) -> VerifiedRequest:
    """A read sealed as `METHOD` with `BODY`, and what node n2 makes of it when it comes as something else."""
    seal, _ = session.seal_request(issuer, METHOD, BODY, now_ms=clock.wall_ms())
    verified = checker.verify(seal, method=method, is_replay_refused=is_mutating)
    verified.check_body(body)
    return verified


def pair(token: str = "t", told: str = "t") -> tuple[Session, Session]:
    """Both ends of one agreement, where the application's request was `token`, and the node was `told` another."""
    ours, theirs = Half(), Half()
    return ours.as_application(theirs.public, token=token), theirs.as_node(ours.public, token=told)


def test_both_ends_make_the_same_keys_for_one_request_alone() -> None:
    for told, is_same in (("t", True), ("u", False)):
        here, there = pair("t", told)
        seal, _ = here.seal_request("app:web", METHOD, BODY, now_ms=1)
        assert there.has_sealed(parse_sealed(seal), METHOD) is is_same
        answer = MessageTrace.of(b"answer")
        assert here.is_answer(there.seal_answer("id", answer), "id", answer) is is_same


def test_answer_is_bound_to_its_request_and_to_its_messages() -> None:
    here, there = pair()
    answer, longer = MessageTrace.of(b"answer"), MessageTrace.of(b"answer")
    longer.note(b"more")
    seal = there.seal_answer("id", answer)
    assert here.is_answer(seal, "id", answer)
    assert not here.is_answer(seal, "another", answer)
    for other in (longer, MessageTrace(), MessageTrace.of(b"other")):
        assert not here.is_answer(seal, "id", other)
    for wrong in (None, b"x", "", "ü", seal.upper()):
        assert not here.is_answer(wrong, "id", answer)


@pytest.mark.parametrize("half", ["", "=", "AAAA", "ü" * 43, "A" * 43])
def test_what_is_no_half_of_an_agreement_is_refused(half: str) -> None:
    """The last one is the point that makes any secret zero."""
    with pytest.raises(Unauthenticated):
        Half().as_node(half, token="t")


@pytest.mark.parametrize("claim", [1, True, [], {}, "", "A" * 43, "x" * 5_000])
def test_session_claim_of_any_kind_gets_a_plain_refusal(claim: object) -> None:
    clock = StillClock()
    now_s = clock.wall_ms() / 1000
    claims = {"iss": "app:web", "aud": "n2", "iat": now_s, "exp": now_s + 30, "jti": "j", "session": claim}
    with pytest.raises(Unauthenticated):
        verifier(clock).verify(f"Bearer {forge(claims, key('web'))}", method=METHOD, is_replay_refused=False)


@pytest.mark.parametrize(
    "text",
    ["", "a", "a b c d e f", "a b 1 d e f g", "a b -1 d e f", "a b ٣ d e f", f"a b {'9' * 16} d e f", "x" * 9_000],
)
def test_seal_that_is_none_gets_a_plain_refusal(text: str) -> None:
    with pytest.raises(Unauthenticated):
        verifier(StillClock()).verify(f"Session {text}", method=METHOD, is_replay_refused=False)


def test_read_in_a_session_is_the_applications() -> None:
    clock = StillClock()
    checker = verifier(clock)
    verified = read(checker, clock, agree(checker, application_signer("reader", clock)), issuer="app:reader")
    assert (verified.caller.issuer, verified.caller.role) == ("app:reader", Role.READER)
    assert verified.key_id == key("reader").key_id
    assert verified.session is not None


def test_writes_are_signed_whatever_was_agreed() -> None:
    clock = StillClock()
    checker, signer = verifier(clock), application_signer("web", clock)
    with pytest.raises(Unauthenticated, match="sign this request"):
        read(checker, clock, agree(checker, signer), is_mutating=True)
    assert ask(checker, signer, Half(), is_mutating=True)[0].half == ""


def test_sealed_request_is_bound_to_method_message_time_and_application() -> None:
    clock = StillClock()
    checker = verifier(clock)
    session = agree(checker, application_signer("web", clock))
    agree(checker, application_signer("root", clock))
    with pytest.raises(Unauthenticated, match="not as it was sealed"):
        read(checker, clock, session, method=OTHER_METHOD)
    with pytest.raises(Unauthenticated, match="not the one"):
        read(checker, clock, session, body=b"other")
    with pytest.raises(Unauthenticated, match="not known here"):
        read(checker, clock, session, issuer="app:root")
    for now_ms, reason in ((clock.now_ms - 150_001, "expired"), (clock.now_ms + 120_001, "not valid yet")):
        with pytest.raises(Unauthenticated, match=reason):
            read(checker, StillClock(now_ms), session)


def test_session_with_other_keys_is_not_believed() -> None:
    clock = StillClock()
    checker = verifier(clock)
    known = agree(checker, application_signer("web", clock))
    with pytest.raises(Unauthenticated, match="not as it was sealed"):
        read(checker, clock, Session(known.session_id, bytes(64)))


def test_session_ends_with_its_time_also_where_that_is_made_shorter() -> None:
    clock = StillClock()
    policy = Policy()
    checker = verifier(clock, policy=policy)
    session = agree(checker, application_signer("web", clock))
    clock.now_ms += policy.session_ms - 1
    read(checker, clock, session)
    clock.now_ms += 1
    with pytest.raises(Unauthenticated, match="not known here"):
        read(checker, clock, session)


def test_session_ends_with_the_key_it_rests_on() -> None:
    clock, known = StillClock(), registry()
    checker = verifier(clock, known=known)
    session = agree(checker, application_signer("web", clock))
    known.replace([node("n2")], [application("web", Role.READER)])
    assert read(checker, clock, session).caller.role is Role.READER
    known.replace([node("n2")], [])
    with pytest.raises(UnknownKey):
        read(checker, clock, session)


def test_nobody_has_a_session_where_each_request_must_be_signed_and_nodes_never_have() -> None:
    clock = StillClock()
    assert ask(verifier(clock, policy=Policy(session_ms=0)), application_signer("web", clock), Half())[0].half == ""
    assert ask(verifier(clock), node_signer("n1", clock), Half())[0].half == ""


def test_no_session_stands_in_the_way_of_a_key_or_of_another_session() -> None:
    """A caller chooses the id of its request, and somebody may send it once more."""
    clock, known = StillClock(), registry()
    both = replace(application("web"), public_keys=(key("web").public_pem, key("stolen").public_pem))
    known.replace([node("n2")], [both])
    checker, signer = verifier(clock, known=known), application_signer("web", clock)
    session = agree(checker, signer)
    now_s = clock.wall_ms() / 1000
    claims = {"iss": "app:web", "aud": "n2", "iat": now_s, "exp": now_s + 30, "jti": key("web").key_id}
    token = forge(claims | {"session": Half().public}, key("stolen"))
    for _ in range(2):
        assert checker.verify(f"Bearer {token}", method=METHOD, is_replay_refused=False).half
    assert ask(checker, signer, Half(), is_mutating=True)[0].caller.name == "web"
    assert read(checker, clock, session).caller.name == "web"


def test_table_forgets_the_least_used_session_of_the_application_that_has_too_many() -> None:
    table = SessionTable(sessions_max=2)
    for issuer, name in (("app:root", "a"), ("app:web", "a"), ("app:web", "b"), ("app:web", "c")):
        table.keep(issuer, KeptSession(Session(name, bytes(64)), signed_with="k", agreed_ms=1))
        table.find("app:web", "a", since_ms=0)
    assert [table.find("app:web", name, since_ms=0) is not None for name in ("a", "b", "c")] == [True, False, True]
    assert table.find("app:root", "a", since_ms=0) is not None
