"""Believes or refuses a peer's answer: what a caller gets instead of a bare gRPC status.

Rule: an error status counts as the peer's word only with the peer's signature under it (`was_answered`); an OK
without it is a failure. In a session (`auth/sessions.py`) a seal stands for the signature of an OK.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import field
from functools import partial
from typing import Final

import grpc

from meshnode.auth.ended_calls import let_go_of_call
from meshnode.auth.jwt import digest, recall_token
from meshnode.auth.registry import KeyRegistry
from meshnode.auth.responses import RESPONSE_METADATA, MessageTrace, verify_response
from meshnode.auth.sessions import Half, Session
from meshnode.auth.shared_signatures import SharedSignatures
from meshnode.auth.tokens import AUTHORIZATION, BEARER, SHARED, SignedRequest, TokenSigner, shared_id
from meshnode.base.errors import Unauthenticated
from meshnode.base.quick_dataclass import dataclass
from meshnode.ports import Clock

OFFER_PAUSE_MS: Final = 1_000
"""Least time between two reads that ask for a session: a hundred that begin at once need one, not a hundred."""


class CallFailed(Exception):
    """A call had no good end. The adapter that made the call turns it into an error of `base.errors`."""

    def __init__(
        self, code: grpc.StatusCode, detail: str, trailing: Mapping[str, str | bytes], *, was_answered: bool
    ) -> None:
        super().__init__(f"{code.name}: {detail}")
        self.code = code
        self.detail = detail
        self.trailing = trailing
        """The peer's trailing metadata; not to be believed unless `was_answered`."""
        self.was_answered = was_answered
        """Whether the peer itself said so, proven by signature; else what it did with the request is unknown."""


class SessionLost(CallFailed):
    """A read went under a session that the peer does not know, or not any more: signed, it may be welcome."""


@dataclass(kw_only=True)
class Trust:
    """Who speaks and who must answer, for the calls of one channel."""

    audience: str
    signer: TokenSigner
    registry: KeyRegistry
    expected_issuer: str
    clock: Clock
    has_sessions: bool = False
    """Whether reads ask for a session and go under it; for applications."""
    on_unanswered: Callable[[grpc.StatusCode], None] = lambda _: None
    """Told how each call ended that the peer has not answered."""
    session: Session | None = field(default=None, init=False)
    _offered_ms: int | None = field(default=None, init=False)
    _sharing: set[str] = field(default_factory=set, init=False)
    """Methods of which the peer has said that their requests may share a token."""
    _signatures: SharedSignatures = field(default_factory=SharedSignatures, init=False)

    async def sign(
        self,
        method: str,
        first: bytes,
        metadata: Sequence[tuple[str, str]],
        *,
        is_read: bool,
        audiences: Sequence[str] = (),
    ) -> tuple[SignedRequest, grpc.aio.Metadata]:
        """The request's token, and all its metadata. `audiences` as of `SignedChannel.unary`."""
        if is_read and self.session is not None:
            seal, jti = self.session.seal_request(self.signer.issuer, method, first, now_ms=self.clock.wall_ms())
            return SignedRequest(seal, jti, session=self.session), grpc.aio.Metadata(*metadata, (AUTHORIZATION, seal))
        if method in self._sharing:
            body_digest = digest(first)
            shared = await self._signatures.token(method, body_digest, partial(self.signer.shared_token, self.audience))
            if shared is not None:
                token, place = shared
                jti = shared_id(recall_token(token).text("jti"), place)
                request = SignedRequest(token, jti, body_digest=body_digest, method=method)
                return request, grpc.aio.Metadata(*metadata, (AUTHORIZATION, f"{SHARED}{place} {token}"))
        if len(audiences) > 1 and self.audience in audiences:
            request = self.signer.common_token(audience=self.audience, audiences=audiences, method=method, body=first)
        else:
            half = self._offer() if is_read and self.has_sessions else None
            request = self.signer.request_token(
                audience=self.audience, method=method, first_body=first, half=half, may_share=not is_read
            )
        return request, grpc.aio.Metadata(*metadata, (AUTHORIZATION, BEARER + request.token))

    def _offer(self) -> Half | None:
        now_ms = self.clock.monotonic_ms()
        if self._offered_ms is not None and now_ms < self._offered_ms + OFFER_PAUSE_MS:
            return None
        self._offered_ms = now_ms
        return Half()

    def share_no_more(self, signed: SignedRequest) -> None:
        """Sign each request like this one, which was not answered, by itself: another program may have taken the peer's place."""
        self._sharing.discard(signed.method)

    def lose_session(self, signed: SignedRequest) -> None:
        """Have the next read ask for another session than the one `signed` went under."""
        if self.session is not None and self.session is signed.session:
            self.session = self._offered_ms = None

    def check(
        self,
        signed: SignedRequest,
        code: grpc.StatusCode,
        detail: str,
        trailing: Mapping[str, str | bytes],
        *,
        request: MessageTrace,
        response: MessageTrace,
    ) -> None:
        """Check an answer's token, and take up the session that it grants. Raises Unauthenticated."""
        token = trailing.get(RESPONSE_METADATA)
        if not isinstance(token, str):
            raise Unauthenticated("response is not signed")
        request.first_digest = signed.body_digest
        claims = verify_response(
            token,
            registry=self.registry,
            expected_issuer=self.expected_issuer,
            audience=self.signer.issuer,
            in_reply_to=signed.jti,
            status=code.name,
            response=response,
            request=request,
            detail=detail,
            trailing=trailing,
        )
        if claims.may_share and signed.method:
            self._sharing.add(signed.method)
        if signed.half is not None and claims.half and self.session is None:
            self.session = signed.half.as_application(claims.half, token=signed.token)

    def check_ok(
        self,
        signed: SignedRequest,
        detail: str,
        trailing: Mapping[str, str | bytes],
        *,
        request: MessageTrace,
        response: MessageTrace,
    ) -> None:
        """Check the token, or seal, of an answer whose status is OK. Raises CallFailed."""
        if signed.session is not None:
            if not signed.session.is_answer(trailing.get(RESPONSE_METADATA), signed.jti, response):
                self.lose_session(signed)
                raise SessionLost(
                    grpc.StatusCode.UNAUTHENTICATED, "response is not as it was sealed", trailing, was_answered=False
                )
            return
        try:
            self.check(signed, grpc.StatusCode.OK, detail, trailing, request=request, response=response)
        except Unauthenticated as error:
            self.on_unanswered(grpc.StatusCode.UNAUTHENTICATED)
            raise CallFailed(grpc.StatusCode.UNAUTHENTICATED, str(error), trailing, was_answered=False) from error


def fail_call(
    trust: Trust, signed: SignedRequest, error: grpc.aio.AioRpcError, *, request: MessageTrace, response: MessageTrace
) -> CallFailed:
    """What an error status means to the caller."""
    let_go_of_call(error)
    detail = error.details() or ""
    trailing = trailing_of(error.trailing_metadata())
    try:
        trust.check(signed, error.code(), detail, trailing, request=request, response=response)
    except Unauthenticated:
        trust.share_no_more(signed)
        if signed.session is not None and error.code() is grpc.StatusCode.UNAUTHENTICATED and response.count == 0:
            trust.lose_session(signed)
            return SessionLost(error.code(), detail, trailing, was_answered=False)
        trust.on_unanswered(error.code())
        return CallFailed(error.code(), detail, trailing, was_answered=False)
    return CallFailed(error.code(), detail, trailing, was_answered=True)


def trailing_of(metadata: grpc.aio.Metadata | None) -> dict[str, str | bytes]:
    """Metadata as a plain mapping; of a repeated key the first value."""
    values: dict[str, str | bytes] = {}
    for key, value in metadata or ():
        values.setdefault(key, value)
    return values


def closed_meanwhile() -> CallFailed:
    """What a call ends with whose stream or channel another task closed."""
    return CallFailed(grpc.StatusCode.CANCELLED, "closed while the call was running", {}, was_answered=False)
