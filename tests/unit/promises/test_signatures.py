"""Programs with the client library of version 0.1.0, and tokens made by it, are believed and get answers they believe.

What they do is written out here from the tables in `meshnode/auth/`, with no help from the code that may change.
"""

from __future__ import annotations

import hmac
import json
from base64 import urlsafe_b64decode, urlsafe_b64encode
from hashlib import sha256
from typing import Any

from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from meshnode.auth.responses import MessageTrace
from meshnode.auth.users import UserVerifier
from tests.unit.auth.parties import CLUSTER, METHOD, StillClock, key, registry, response_signer, verifier

CLOCK = StillClock()
NOW_S = CLOCK.wall_ms() / 1000
BODY, ANSWER = b"request", b"answer"


def encode(value: bytes) -> str:
    return urlsafe_b64encode(value).rstrip(b"=").decode()


def decode(text: str) -> bytes:
    return urlsafe_b64decode(text + "=" * (-len(text) % 4))


def digest(message: bytes) -> str:
    return encode(sha256(message).digest())


def sign(claims: dict[str, Any]) -> str:
    """A JWT signed by the application "web"."""
    private = serialization.load_pem_private_key(key("web").private_pem(), None)
    assert isinstance(private, rsa.RSAPrivateKey)
    public = private.public_key().public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    header = {"alg": "RS256", "kid": sha256(public).hexdigest()[:16], "typ": "JWT"}
    signed = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
    return f"{signed}.{encode(private.sign(signed.encode(), padding.PKCS1v15(), hashes.SHA256()))}"


def request(**more: Any) -> dict[str, Any]:
    times = {"iat": NOW_S, "exp": NOW_S + 30}
    return {"iss": "app:web", "aud": CLUSTER, "jti": "1" * 22, "sub": METHOD, "body": digest(BODY), **times, **more}


def test_a_signed_request_is_believed() -> None:
    authorization = f"Bearer {sign(request())}"
    verified = verifier(CLOCK).verify(authorization, method=METHOD, is_replay_refused=True)
    verified.check_body(BODY)
    assert verified.caller.issuer == "app:web"


def test_an_answer_says_all_that_is_checked() -> None:
    token = response_signer("n1", CLOCK).response_token(
        audience="app:web", in_reply_to="1" * 22, status="NOT_FOUND", request_last=BODY, first=ANSWER, last=ANSWER,
        detail="no such repository", trailing=(("mesh-error-bin", b"{}"),),
    )  # fmt: skip
    claims = json.loads(decode(token.split(".")[1]))
    expected = {
        "typ": "response", "iss": "node:n1", "aud": "app:web", "irt": "1" * 22, "status": "NOT_FOUND",
        "count": 1, "first": digest(ANSWER), "last": digest(ANSWER), "request_count": 1, "request_last": digest(BODY),
        "detail": digest(b"no such repository"), "trailing": [["mesh-error-bin", digest(b"{}")]],
    }  # fmt: skip
    assert expected.items() <= claims.items()


def test_a_session_is_agreed_on_and_seals_reads_and_answers() -> None:
    node, half = verifier(CLOCK), X25519PrivateKey.generate()
    token = sign(request(session=encode(half.public_key().public_bytes_raw())))
    session = node.verify(f"Bearer {token}", method=METHOD, is_replay_refused=False).half
    shared = half.exchange(X25519PublicKey.from_public_bytes(decode(session)))
    purpose = b"meshnode session 1" + sha256(token.encode()).digest() + session.encode()
    keys = HKDF(hashes.SHA256(), 64, salt=None, info=purpose).derive(shared)

    text = f"app:web {session} {CLOCK.wall_ms()} {'2' * 22} {digest(BODY)}"
    seal = hmac.digest(keys[:32], f"{METHOD} {text}".encode(), "sha256").hex()
    sealed = node.verify(f"Session {text} {seal}", method=METHOD, is_replay_refused=False)
    sealed.check_body(BODY)
    assert sealed.session is not None
    answer = f"{'2' * 22} 1 {digest(ANSWER)} {digest(ANSWER)}"
    expected = hmac.digest(keys[32:], answer.encode(), "sha256").hex()
    assert sealed.session.seal_answer(sealed.jti, MessageTrace.of(ANSWER)) == expected


def test_a_users_token_is_good_until_it_ends() -> None:
    """People keep them for up to a year."""
    claims = {"typ": "user", "iss": "app:web", "aud": CLUSTER, "sub": "ada", "scope": "read write", "repo": "team/*"}
    token = sign({**claims, "iat": int(NOW_S) - 365 * 86_400, "exp": int(NOW_S) + 86_400})
    user = UserVerifier(registry(), frozenset({CLUSTER}), CLOCK).verify(token)
    assert user.name == "ada"
    assert user.allows("team/app", "write")
    assert not user.allows("other/app", "read")
