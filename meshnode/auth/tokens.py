"""Signs requests and checks them: who calls which method of whom, with which first message, and only once.

    authorization: Bearer <RS256 JWT, header with kid>
      iss   caller: node:<id> or app:<name>         aud   node id or cluster id, or a list of them
      sub   full method, /mesh.v1.RefService/ListRefs
      body  SHA-256 of the only or first request message, base64url
      iat exp (30 s at most), nbf if it is there     jti   22 characters, never the same twice
      session  an application's half of a session, where it wants one for its reads (`auth/sessions.py`)
      shares   true: the OK of a write may share its token with others to this caller

    authorization: Shared <place> <RS256 JWT>       for writes to one method that begin together, where the node has said that it takes that
      typ     "requests"                            iss, aud, sub, iat, exp, jti as above
      bodies  each one's `body`. The request is the one at its place, from 0; its id is <jti>.<place>

Rule: nodes name method and body always; applications may leave them out where the settings say so (grpcurl). A
token of a mutating call is good once; a node's, once at each node that it names. The answer's token is in `auth/responses.py`.
Source: design in docs/adr/0004-signed-both-ways.md; RFC 7519, RFC 8725.
"""

from __future__ import annotations

from base64 import urlsafe_b64encode
from collections.abc import Sequence
from dataclasses import replace
from secrets import token_bytes
from typing import Final, Protocol

from meshnode.auth.jwt import (
    JwtEncoder,
    Unverified,
    check_window,
    digest,
    parse_token,
    printable,
    recall_token,
    refused_time_ms,
    verify_once,
)
from meshnode.auth.keys import PrivateKey
from meshnode.auth.registry import NODE_PREFIX, Caller, CallerKind, KeyRegistry, KnownKey
from meshnode.auth.replay import ReplayCache
from meshnode.auth.responses import (
    RESPONSE_METADATA,
    MessageTrace,
    ResponseClaims,
    ResponseSigner,
    verify_response,
)
from meshnode.auth.sessions import SCHEME, Half, KeptSession, Session, SessionTable, parse_sealed
from meshnode.auth.shared_signatures import DIGESTS_MAX
from meshnode.base.errors import InvalidRequest, Unauthenticated
from meshnode.base.quick_dataclass import dataclass
from meshnode.ports import Clock

__all__ = [
    "AUTHORIZATION",
    "BEARER",
    "LIFETIME_MS",
    "RESPONSE_METADATA",
    "SHARED",
    "MessageTrace",
    "RequestVerifier",
    "ResponseClaims",
    "ResponseSigner",
    "SignedRequest",
    "TokenPolicy",
    "TokenSigner",
    "UnknownKey",
    "VerifiedRequest",
    "is_nodes_clock_refused",
    "replay_window_ms",
    "shared_id",
    "verify_response",
]

AUTHORIZATION: Final = "authorization"
BEARER: Final = "Bearer "
SHARED: Final = "Shared "
SHARED_TYPE: Final = "requests"

LIFETIME_MS: Final = 30_000
"""Life of a request token, and the longest accepted: a stolen one is soon worthless."""

JTI_CHARACTERS_MAX: Final = 128
_PLACES: Final = {str(place): place for place in range(DIGESTS_MAX)}


class TokenPolicy(Protocol):
    """What the verifier needs of `config.AuthSettings`."""

    @property
    def is_body_digest_required(self) -> bool:
        """Whether applications must name method and body."""
        ...

    @property
    def skew_ms(self) -> int:
        """Clock difference allowed."""
        ...

    @property
    def session_ms(self) -> int:
        """How long a session lasts; 0: there are none."""
        ...


@dataclass(frozen=True, slots=True)
class SignedRequest:
    """What goes with one request: its token (without "Bearer "), or seal, and the id that the answer must name."""

    token: str
    jti: str
    session: Session | None = None
    """What it is sealed in; None: it is signed."""
    half: Half | None = None
    """What it offers to have a session."""
    body_digest: str | None = None
    """What the token says of the first message."""
    method: str = ""
    """That of a write whose answer may share its token."""


@dataclass(frozen=True, slots=True)
class VerifiedRequest:
    """A request whose token is believed."""

    caller: Caller
    jti: str
    body_digest: str | None
    """What the token says of the first message; None where an application left it out."""
    key_id: str
    """The caller's key that signed the token, or on which its session rests."""
    session: Session | None = None
    """What it was sealed in, as an OK is to be; None: it was signed."""
    half: str = ""
    """This node's half of the session that the request asked for; "" where it asked for none."""
    audiences: tuple[str, ...] = ()
    """Whom the token is for: node ids, or the cluster's id; none where the request was sealed."""
    may_share: bool = False
    """Whether the caller takes a token that stands for several OKs."""

    def is_good_elsewhere(self, own: str) -> bool:
        """Whether another node might take it too, against the signer's will: a node names several only where it calls them all."""
        return own not in self.audiences or (len(self.audiences) > 1 and self.caller.kind is not CallerKind.NODE)

    def check_body(self, body: bytes) -> None:
        """Check the only or first message.

        Raises:
            Unauthenticated: it is not the message that was signed.
        """
        if self.body_digest is not None and digest(body) != self.body_digest:
            raise Unauthenticated("request body is not the one that was signed", caller=self.caller.issuer)


@dataclass(frozen=True, slots=True)
class _Common:
    """A request that goes to several nodes."""

    method: str
    body: bytes
    signed: SignedRequest
    left: set[str]
    """Those that it has not gone to."""


class UnknownKey(Unauthenticated):
    """A token names a key that is not in the registry: nobody's, or one that was listed a moment ago."""


def shared_id(jti: str, place: int) -> str:
    """The id of one of the requests that a token stands for."""
    return f"{jti}.{place}"


def replay_window_ms(skew_ms: int) -> int:
    """How long a `ReplayCache` must remember: from first possible use to last possible acceptance."""
    return LIFETIME_MS + 2 * skew_ms


class TokenSigner:
    """Signs this caller's requests."""

    def __init__(self, issuer: str, key: PrivateKey, clock: Clock) -> None:
        self.issuer = issuer
        self._encoder = JwtEncoder(key)
        self._clock = clock
        self._common: _Common | None = None

    def use_key(self, key: PrivateKey) -> None:
        """Sign with another key from now on."""
        self._encoder = JwtEncoder(key)

    def request_token(
        self,
        *,
        audience: str | Sequence[str],
        method: str,
        first_body: bytes | None,
        half: Half | None = None,
        may_share: bool = False,
    ) -> SignedRequest:
        """Sign a request; takes 250 to 700 microseconds.

        `method` is the full method with its leading "/", "" to leave it out; `first_body` None leaves the
        digest out. Only applications may leave something out. `half` asks for a session, `may_share` as of `VerifiedRequest`.
        """
        jti, claims = self._begin(audience)
        if method:
            claims["sub"] = method
        body_digest = None if first_body is None else digest(first_body)
        if body_digest is not None:
            claims["body"] = body_digest
        if half is not None:
            claims["session"] = half.public
        if may_share:
            claims["shares"] = True
        return SignedRequest(
            self._encoder.encode(claims), jti, half=half, body_digest=body_digest, method=method if may_share else ""
        )

    def shared_token(self, audience: str, method: str, bodies: Sequence[str]) -> str:
        """Sign several writes, each given as the digest of its first message."""
        _, claims = self._begin(audience)
        return self._encoder.encode({"typ": SHARED_TYPE, **claims, "sub": method, "bodies": bodies})

    def _begin(self, audience: str | Sequence[str]) -> tuple[str, dict[str, object]]:
        now_ms = self._clock.wall_ms()
        jti = urlsafe_b64encode(token_bytes(16))[:22].decode("ascii")
        times = {"iat": now_ms / 1000, "exp": (now_ms + LIFETIME_MS) / 1000}
        return jti, {"iss": self.issuer, "aud": audience, **times, "jti": jti}

    def common_token(self, *, audience: str, audiences: Sequence[str], method: str, body: bytes) -> SignedRequest:
        """The token for one of `audiences`, which all get this very object as their request: it is signed once, for all of them."""
        common = self._common
        if common is None or common.body is not body or common.method != method or audience not in common.left:
            signed = self.request_token(audience=list(audiences), method=method, first_body=body)
            common = _Common(method, body, signed, set(audiences))
        common.left.remove(audience)
        self._common = common if common.left else None
        return common.signed


class RequestVerifier:
    """Checks requests to this node. Its life is the process's: replay cache and sessions start empty with it."""

    def __init__(
        self,
        registry: KeyRegistry,
        audiences: frozenset[str],
        clock: Clock,
        replay: ReplayCache,
        settings: TokenPolicy,
    ) -> None:
        """Believe tokens for one of `audiences` (node id and cluster id) by keys in `registry`.

        Raises:
            InvalidRequest: `replay` forgets a token before its acceptance ends (see `replay_window_ms`).
        """
        if replay.window_ms < replay_window_ms(settings.skew_ms):
            raise InvalidRequest(
                "replay cache forgets too early",
                window_ms=replay.window_ms,
                window_ms_min=replay_window_ms(settings.skew_ms),
            )
        self._registry = registry
        self._audiences = audiences
        self._clock = clock
        self._replay = replay
        self._settings = settings
        self._sessions = SessionTable()
        self._started_ms, self._started_monotonic_ms = clock.wall_ms(), clock.monotonic_ms()

    def verify(self, authorization: str, *, method: str, is_replay_refused: bool) -> VerifiedRequest:
        """Check the `authorization` value of a call to `method`; takes about 30 microseconds.

        Call `check_body` when the only or first message has come.
        With `is_replay_refused` (every kind but ACCESSOR) the token is used up.

        Raises:
            Unauthenticated: no bearer token, malformed, unknown key or session, bad signature, expired, not yet valid,
                of another audience or method, without method or body where they are needed, or used before.
            Overloaded: too many mutating calls to remember.
        """
        if authorization.startswith(SCHEME):
            if is_replay_refused:
                raise Unauthenticated("sessions are for reads; sign this request", method=method)
            return self._check_sealed(authorization, method)
        if authorization.startswith(SHARED):
            if not is_replay_refused:
                raise Unauthenticated("only writes share a token; sign this request by itself", method=method)
            return self._check_shared(authorization, method)
        if not authorization.startswith(BEARER):
            raise Unauthenticated("request has no bearer token" if not authorization else "token is not a bearer token")
        token = parse_token(authorization.removeprefix(BEARER))
        known = find_key(self._registry, token.text("iss"), token.key_id, self._clock.wall_ms())
        token.verify(known.key)
        audiences = self._check_time_and_audience(token)
        verified = VerifiedRequest(
            known.caller,
            self._jti(token),
            token.optional_text("body"),
            known.key.key_id,
            audiences=audiences,
            may_share=token.claims.get("shares") is True,
        )
        self._check_subject(token, verified, method)
        if is_replay_refused:
            self._use_up(token, verified)
        elif token.claims.get("session") is not None:
            return self._agree(token, verified, authorization.removeprefix(BEARER))
        return verified

    def _check_time_and_audience(self, token: Unverified) -> tuple[str, ...]:
        token.check_validity(self._clock.wall_ms(), skew_ms=self._settings.skew_ms, lifetime_ms_max=LIFETIME_MS)
        audiences = token.audiences()
        if self._audiences.isdisjoint(audiences):
            raise Unauthenticated("token is for another audience", audience=printable(audiences[0]))
        return audiences

    def _check_shared(self, authorization: str, method: str) -> VerifiedRequest:
        """Check one of the writes that a token stands for, and use its place up."""
        place, _, text = authorization.removeprefix(SHARED).partition(" ")
        token = recall_token(text)
        known = find_key(self._registry, token.text("iss"), token.key_id, self._clock.wall_ms())
        verify_once(text, known.key)
        audiences = self._check_time_and_audience(token)
        if token.text("typ") != SHARED_TYPE:
            raise Unauthenticated("token is not one of several requests", type=printable(token.claims["typ"]))
        if token.text("sub") != method:
            raise Unauthenticated("token is for another method", subject=printable(token.claims["sub"]), method=method)
        bodies, number = token.claims.get("bodies"), _PLACES.get(place)
        if (
            number is None
            or not isinstance(bodies, list)
            or number >= len(bodies)
            or not isinstance(bodies[number], str)
        ):
            raise Unauthenticated("token has no request at this place", place=printable(place))
        jti = shared_id(self._jti(token), number)
        verified = VerifiedRequest(
            known.caller, jti, bodies[number], known.key.key_id, audiences=audiences, may_share=True
        )
        self._use_up(token, verified)
        return verified

    def _check_sealed(self, authorization: str, method: str) -> VerifiedRequest:
        """Check a read that goes under a session; takes about 10 microseconds."""
        sealed = parse_sealed(authorization)
        since_ms = self._clock.monotonic_ms() - self._settings.session_ms
        kept = self._sessions.find(sealed.issuer, sealed.session_id, since_ms=since_ms)
        if kept is None:
            raise Unauthenticated("session is not known here, or not any more; sign the request")
        now_ms = self._clock.wall_ms()
        known = find_key(self._registry, sealed.issuer, kept.signed_with, now_ms)
        if not kept.session.has_sealed(sealed, method):
            raise Unauthenticated("request is not as it was sealed", caller=known.caller.issuer, method=method)
        check_window(sealed.sent_ms, sealed.sent_ms + LIFETIME_MS, now_ms, self._settings.skew_ms)
        return VerifiedRequest(
            known.caller, sealed.request_id, sealed.body_digest, known.key.key_id, session=kept.session
        )

    def _agree(self, token: Unverified, verified: VerifiedRequest, text: str) -> VerifiedRequest:
        """Have a session with an application that asks for one, unless each request must be signed here."""
        if verified.caller.kind is not CallerKind.APPLICATION or self._settings.session_ms <= 0:
            return verified
        half = Half()
        session = half.as_node(token.text("session"), token=text)
        kept = KeptSession(session, signed_with=token.key_id, agreed_ms=self._clock.monotonic_ms())
        self._sessions.keep(verified.caller.issuer, kept)
        return replace(verified, half=half.public)

    def _jti(self, token: Unverified) -> str:
        jti = token.text("jti")
        if not 1 <= len(jti) <= JTI_CHARACTERS_MAX or not jti.isascii():
            raise Unauthenticated("token id must be 1 to 128 ascii characters")
        return jti

    def _check_subject(self, token: Unverified, verified: VerifiedRequest, method: str) -> None:
        if token.claims.get("typ") is not None:
            raise Unauthenticated("token is not a request token", type=printable(token.claims["typ"]))
        subject = token.optional_text("sub")
        is_complete_required = verified.caller.kind is CallerKind.NODE or self._settings.is_body_digest_required
        if subject is None and is_complete_required:
            raise Unauthenticated("token does not name the method", caller=verified.caller.issuer)
        if verified.body_digest is None and is_complete_required:
            raise Unauthenticated("token has no digest of the body", caller=verified.caller.issuer)
        if subject is not None and subject != method:
            raise Unauthenticated("token is for another method", subject=printable(subject), method=method)

    def _use_up(self, token: Unverified, verified: VerifiedRequest) -> None:
        # The second below the start: other libraries cut `iat` to whole seconds.
        if (early_ms := self._started_ms - 1000 - token.time_ms("iat")) > 0 and early_ms > self._set_back_ms():
            raise Unauthenticated("token is older than this process and might have been used; sign a new one")
        self._replay.remember(verified.caller.issuer, verified.jti, self._clock.monotonic_ms())

    def _set_back_ms(self) -> int:
        """How far the clock was set back since the start, as when a machine boots with a wrong one. Else the start would lie
        in the future, and every write be refused until then. A step within the skew counts as none: it is waited out.
        """
        running_ms = self._clock.monotonic_ms() - self._started_monotonic_ms
        step_ms = self._started_ms + running_ms - self._clock.wall_ms()
        return step_ms if step_ms > self._settings.skew_ms else 0


def is_nodes_clock_refused(authorization: str, error: Unauthenticated) -> bool:
    """Whether `RequestVerifier.verify` raised `error` for the time of a token that a node has signed."""
    if not authorization.startswith(BEARER) or not refused_time_ms(str(error)):
        return False
    return parse_token(authorization.removeprefix(BEARER)).text("iss").startswith(NODE_PREFIX)


def find_key(registry: KeyRegistry, issuer: str, key_id: str, now_ms: int) -> KnownKey:
    """The believed key that a token claims to be signed with. Raises UnknownKey, Unauthenticated: its time is over."""
    known = registry.find(issuer, key_id)
    if known is None:
        raise UnknownKey("key is not known", issuer=printable(issuer), key_id=printable(key_id))
    if known.is_over(now_ms):
        raise Unauthenticated(
            "key is not believed any more; sign with the one that took its place",
            issuer=printable(issuer),
            key_id=known.key.key_id,
            dropped_ms=now_ms - known.until_ms,
        )
    return known
