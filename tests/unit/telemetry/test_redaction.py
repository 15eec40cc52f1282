"""What looks like a secret is taken out of text, wherever it stands; the rest stays readable."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshnode.auth.invitations import InvitationSecret
from meshnode.auth.jwt import JwtEncoder
from meshnode.auth.keys import PrivateKey
from meshnode.telemetry.redaction import REDACTED, is_harmless, redact

KEY = PrivateKey.generate()
TOKEN = JwtEncoder(KEY).encode({"iss": "app:web"})


@pytest.mark.parametrize(
    "text",
    [
        TOKEN,
        f"Bearer {TOKEN}",
        f"authorization: bearer {TOKEN}",
        f"('authorization', 'Bearer {TOKEN}')",
        f'{{"token": "{TOKEN}"}}',
        f"https://user:{TOKEN}@host/a/b.git",
        f"cut off here {TOKEN[:80]}",
        f"two {TOKEN} of {TOKEN} them",
        f"metadata={{x={TOKEN},y=1}}",
    ],
    ids=range(9),
)
def test_token_is_gone_in_every_setting(text: str) -> None:
    assert TOKEN[:40] not in redact(text)
    assert TOKEN[-40:] not in redact(text)
    assert REDACTED in redact(text)


@pytest.mark.parametrize(
    ("text", "secret"),
    [
        ("Authorization: Basic YWRhOmh1bnRlcjI=", "YWRhOmh1bnRlcjI"),
        ("password=hunter2&x=1", "hunter2"),
        ('"password": "hunter2 and more"', "hunter2"),
        ("secret: 'hunter2'", "hunter2"),
        ("Cookie: session=hunter2", "hunter2"),
        ("https://ada:hunter2@host:80/x", "hunter2"),
        ("https://:hunter2@host", "hunter2"),
        ("https://hunter2@host/a.git", "hunter2"),
        ("https://host/a.git?private_token=hunter2", "hunter2"),
        ("https://host/a.git?x=1&ACCESS_TOKEN=hunter2&y=2", "hunter2"),
    ],
)
def test_password_is_gone(text: str, secret: str) -> None:
    assert secret not in redact(text)


@pytest.mark.parametrize("text", ["{}", "id {} is no id", "invitation={}"])
def test_the_secret_of_an_invitation_is_gone_where_people_take_it_for_the_id(text: str) -> None:
    secret = InvitationSecret.make().text()
    assert secret[-40:] not in redact(text.format(secret))
    assert secret[10:30] not in redact(text.format(secret)[:60])


def test_private_key_is_gone_whole_or_cut_off() -> None:
    pem = KEY.private_pem().decode()
    middle = pem.splitlines()[5]
    for text in (pem, f"key: {pem} end", pem[: len(pem) // 2]):
        assert middle not in redact(text)
    assert "end" in redact(f"key: {pem} end")


@pytest.mark.parametrize("name", ["authorization", "Authorization", "password", "token", "Proxy-Authorization"])
def test_field_whose_name_says_secret_is_gone_whatever_it_holds(name: str) -> None:
    assert redact("short", name=name) == REDACTED


@pytest.mark.parametrize(
    "text",
    [
        "refs/heads/main is at 0123456789abcdef0123456789abcdef01234567",
        "token is expired (expired_ms=3)",
        "https://host:8443/project/repo.git",
        "request_key=abc key_id=0123456789abcdef",
        "no basic rule",
    ],
)
def test_ordinary_text_stays_as_it_is(text: str) -> None:
    assert redact(text) == text


@given(st.text(max_size=50), st.text(max_size=50))
def test_token_is_gone_between_any_other_words(before: str, after: str) -> None:
    assert TOKEN.split(".")[2][:60] not in redact(f"{before} {TOKEN} {after}")


WORDS = [
    "Authorization",
    "proxy-authorization",
    "PassWord",
    "passwd",
    "SECRET",
    "token",
    "Set-Cookie",
    "private_key",
    "Bearer",
    "BASIC",
    "eyJ",
    "mesh-join-",
    "abcdefgh",
    "\u017fecret",
    "to\u212aen",
    "http",
    "://",
    "@",
    "=",
    ":",
    '"',
    "_",
]


@given(st.lists(st.sampled_from([*WORDS, " ", "-----BEGIN PRIVATE KEY-----"]), max_size=4), st.sampled_from(WORDS))
def test_what_is_called_harmless_has_nothing_to_take_out(words: list[str], name: str) -> None:
    text = "".join(words)
    assert not is_harmless(text) or redact(text) == text
    assert not is_harmless(name) or redact("value", name=name) == "value"


@pytest.mark.parametrize("word", WORDS)
@pytest.mark.parametrize("form", ["{}=abcdefgh", "{} abcdefgh", "{}abcdefgh@"])
def test_no_kind_of_secret_is_called_harmless(word: str, form: str) -> None:
    text = form.format(word)
    assert not is_harmless(text) or redact(text) == text
