"""Signs and takes apart JSON Web Tokens: compact serialisation, RS256 and nothing else, by PyJWT.

    base64url(header) . base64url(claims) . base64url(RSASSA-PKCS1-v1_5 with SHA-256 over the two before)

Rule: nothing of a token is believed before `Unverified.verify` has passed; until then issuer and key id only
choose the key. The algorithm is a constant here and never read from a token to choose code.

PyJWT's half for signatures (`PyJWS`) is used, not its half for claims: that one reads the machine's clock, where ours is handed in, and
knows nothing of what our tokens are bound to.
Source: RFC 7515, RFC 7519, RFC 8725.
"""

from __future__ import annotations

import binascii
import json
import re
from base64 import urlsafe_b64encode
from collections.abc import Mapping
from functools import lru_cache
from hashlib import sha256
from typing import Any, Final, NoReturn

from jwt.api_jws import PyJWS
from jwt.exceptions import DecodeError, InvalidTokenError

from meshnode.auth.keys import PrivateKey, PublicKey
from meshnode.base.errors import Unauthenticated
from meshnode.base.quick_dataclass import dataclass

ALGORITHM: Final = "RS256"

_REFUSED_TIME: Final = re.compile(r"token is [a-z; ]+ \((ahead|expired)_ms=([0-9]{1,18})\)")

TOKEN_BYTES_MAX: Final = 8_192
"""Ours are about 700 bytes; gRPC's own limit for all metadata is 8 KiB by default."""

_RECALLED_MAX: Final = 64
_TO_BASE64: Final = bytes.maketrans(b"-_", b"+/")

Claims = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Unverified:
    """A token taken apart; its claims are only what somebody says until `verify` has passed."""

    key_id: str
    claims: Claims
    signed: bytes
    signature: bytes

    def verify(self, key: PublicKey) -> None:
        """Check the signature. Raises Unauthenticated."""
        if not _RS256.verify(self.signed, key.rsa, self.signature):
            raise Unauthenticated("token signature does not verify", key_id=key.key_id)

    def text(self, name: str) -> str:
        """A claim that must be a text; Raises Unauthenticated."""
        value = self.claims.get(name)
        if not isinstance(value, str):
            raise Unauthenticated("token lacks a claim or it is not a text", claim=name)
        return value

    def optional_text(self, name: str) -> str | None:
        """A claim that is a text where it is there; Raises Unauthenticated."""
        return None if self.claims.get(name) is None else self.text(name)

    def time_ms(self, name: str) -> int:
        """A claim in seconds since 1970 (RFC 7519 NumericDate), in milliseconds. Raises Unauthenticated."""
        value = self.claims.get(name)
        if isinstance(value, bool) or not isinstance(value, (int, float)):
            raise Unauthenticated("token lacks a claim or it is not a time", claim=name)
        if not 0 <= value < 10**11:  # refuses NaN and infinity too
            raise Unauthenticated("token has a time out of range", claim=name)
        return round(value * 1000)

    def audiences(self) -> tuple[str, ...]:
        """Whom it is for: one text, or a list of them. Raises Unauthenticated."""
        value = self.claims.get("aud")
        if not isinstance(value, list):
            return (self.text("aud"),)
        if not value or not all(isinstance(name, str) for name in value):
            raise Unauthenticated("token has an audience that is not a text", claim="aud")
        return tuple(dict.fromkeys(value))

    def check_validity(self, now_ms: int, *, skew_ms: int, lifetime_ms_max: int) -> None:
        """Check that now is within the token's time, give or take the skew, and that it does not live too long.

        Raises:
            Unauthenticated: it lacks `iat` or `exp`, is expired or not valid yet (`iat`, `nbf`), or lives too long.
        """
        issued_ms, expires_ms = self.time_ms("iat"), self.time_ms("exp")
        check_window(issued_ms, expires_ms, now_ms, skew_ms)
        if "nbf" in self.claims and (ahead_ms := self.time_ms("nbf") - now_ms) > skew_ms:
            raise Unauthenticated("token is not valid yet", ahead_ms=ahead_ms)
        if (lifetime_ms := expires_ms - issued_ms) > lifetime_ms_max:
            raise Unauthenticated("token lives too long", lifetime_ms=lifetime_ms, lifetime_ms_max=lifetime_ms_max)

    def count(self, name: str) -> int:
        """A claim that must be a number of things. Raises Unauthenticated."""
        value = self.claims.get(name)
        if isinstance(value, bool) or not isinstance(value, int) or value < 0:
            raise Unauthenticated("token lacks a claim or it is not a count", claim=name)
        return value


class JwtEncoder:
    """Signs claims with one key: what `PyJWS.encode` gives, which would make the same header anew for each token."""

    def __init__(self, key: PrivateKey) -> None:
        self._key = key.rsa
        self._header = encode_part(_to_json({"alg": ALGORITHM, "kid": key.key_id, "typ": "JWT"}))

    def encode(self, claims: Claims) -> str:
        """The token; takes 250 to 700 microseconds, nearly all of it the signature."""
        signed = b"%b.%b" % (self._header, encode_part(_to_json(claims)))
        return (b"%b.%b" % (signed, encode_part(_RS256.sign(signed, self._key)))).decode("ascii")


def parse_token(token: str) -> Unverified:
    """Take a token apart without believing it.

    Raises:
        Unauthenticated: not three base64url parts of JSON objects, over 8 KiB, another algorithm than RS256,
            no key id, or a `crit` header (nothing critical is understood here).
    """
    if len(token) > TOKEN_BYTES_MAX:
        raise Unauthenticated("token is too long", bytes_max=TOKEN_BYTES_MAX)
    if not token.isascii() or "=" in token:  # padding would give one token several texts
        raise Unauthenticated("token is malformed")
    try:
        parts = _JWS.decode_complete(token, options={"verify_signature": False})
    except InvalidTokenError as error:
        header, *others = token.split(".")
        if len(others) == 2:
            _check_header(_from_json(decode_part(header)))  # what it asks for is told before what is wrong behind it
        raise Unauthenticated("token is malformed") from error
    return Unverified(
        key_id=_check_header(parts["header"]),
        claims=_from_json(parts["payload"]),
        signed=token[: token.rindex(".")].encode("ascii"),
        signature=parts["signature"],
    )


@lru_cache(_RECALLED_MAX)
def recall_token(token: str) -> Unverified:
    """`parse_token` for one that may come with several messages."""
    return parse_token(token)


@lru_cache(_RECALLED_MAX)
def verify_once(token: str, key: PublicKey) -> None:
    """`Unverified.verify` for such a token; only a signature that was right is remembered."""
    recall_token(token).verify(key)


def check_window(issued_ms: int, expires_ms: int, now_ms: int, skew_ms: int) -> None:
    """Check that now is between issue and expiry, give or take the skew. Raises Unauthenticated."""
    if expires_ms <= issued_ms:
        raise Unauthenticated("token expires before it is issued")
    if issued_ms > now_ms + skew_ms:
        raise Unauthenticated("token is not valid yet; compare the clocks", ahead_ms=issued_ms - now_ms)
    if expires_ms <= now_ms - skew_ms:
        raise Unauthenticated("token is expired", expired_ms=now_ms - expires_ms)


def refused_time_ms(detail: str) -> int:
    """By how much `check_window` found a token early, or late (below 0), told by the words of its refusal; 0: they are others."""
    found = _REFUSED_TIME.fullmatch(detail)
    return 0 if found is None else int(found[2]) * (1 if found[1] == "ahead" else -1)


def digest(message: bytes) -> str:
    """SHA-256 of a message as tokens carry it: base64url without padding."""
    return urlsafe_b64encode(sha256(message).digest())[:43].decode("ascii")


def printable(value: object) -> str:
    """A stranger's value made fit for an error's field: ASCII, at most 100 characters."""
    return str(value)[:100].encode("ascii", "backslashreplace").decode("ascii")[:100]


def _check_header(header: Mapping[str, Any]) -> str:
    """The id of the key it names. Raises Unauthenticated."""
    if header.get("alg") != ALGORITHM:
        raise Unauthenticated("token algorithm is not RS256", algorithm=printable(header.get("alg")))
    if "crit" in header:
        raise Unauthenticated("token has a critical header that is not known")
    key_id = header.get("kid")
    if not isinstance(key_id, str) or not key_id:
        raise Unauthenticated("token has no key id")
    return key_id


def _to_json(claims: Claims) -> bytes:
    return _ENCODER.encode(claims).encode()


def _from_json(text: bytes) -> dict[str, Any]:
    try:
        value = _DECODER.decode(text.decode())
    except (ValueError, RecursionError) as error:
        raise Unauthenticated("token is malformed") from error
    if not isinstance(value, dict):
        raise Unauthenticated("token is malformed")
    return value


def encode_part(raw: bytes) -> bytes:
    """Bytes as they stand in tokens: base64url without padding."""
    return urlsafe_b64encode(raw).rstrip(b"=")


def decode_part(part: str) -> bytes:
    """The bytes of a part; each has one text only. Raises Unauthenticated."""
    try:
        text = part.encode("ascii")
        raw = binascii.a2b_base64(text.translate(_TO_BASE64) + b"==")  # passes over what is no letter of it
    except ValueError as error:
        raise Unauthenticated("token is malformed") from error
    if not raw or encode_part(raw) != text:  # such letters, padding, unused bits of the last letter
        raise Unauthenticated("token is malformed")
    return raw


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(name)


class _StrictJws(PyJWS):
    """PyJWT with `decode_part` for base64url. Its own check of the alphabet takes a turn of the interpreter for each letter,
    which is more than the signature's check costs. A version that does not call this is as strict, and slower.
    """

    @staticmethod
    def _decode_base64url_segment(segment: bytes, name: str) -> bytes:
        try:
            return decode_part(segment.decode("ascii"))
        except Unauthenticated as error:
            raise DecodeError(name) from error


_JWS: Final = _StrictJws(algorithms=[ALGORITHM])
_RS256: Final = _JWS.get_algorithm_by_name(ALGORITHM)

# Made once: json.loads and json.dumps build theirs anew for each call with an option (10 microseconds).
_ENCODER: Final = json.JSONEncoder(separators=(",", ":"))
_DECODER: Final = json.JSONDecoder(parse_constant=_refuse_constant)
