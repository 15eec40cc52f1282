"""Stored JSON is byte for byte what the standard library writes, which older programs use, and all that it reads is read."""

from __future__ import annotations

import json

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from meshnode.base.quick_json import format_ascii_json, format_indented_json, format_json, parse_json

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=10,
)


@given(VALUES)
@example("".join(map(chr, range(0x3000))))
@example("".join(map(chr, range(0x7F))))
@example(["\x7f", 1 << 70, -(1 << 70)])
def test_the_bytes_are_the_standard_librarys(value):
    assert format_json(value) == json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()
    assert format_ascii_json(value) == json.dumps(value, separators=(",", ":"))
    assert format_indented_json(value) == json.dumps(value, indent=1).encode()
    assert repr(parse_json(format_json(value))) == repr(value)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le"])
def test_a_file_that_an_editor_saved_is_read(encoding):
    assert parse_json('{\r\n "name": "é"\r\n}\r\n'.encode(encoding)) == {"name": "é"}


def test_half_a_surrogate_pair_is_read_and_logged_and_never_stored():
    assert parse_json(format_ascii_json("\udc80")) == "\udc80"
    with pytest.raises(UnicodeEncodeError):
        format_json("\udc80")


@pytest.mark.parametrize("data", [b"", b"{", b'"\xff"', b"1 1", b"[" * 1_000_000, b"9" * 1_000_000], ids=len)
def test_what_is_no_json_is_refused_as_ever(data):
    with pytest.raises((ValueError, RecursionError)):
        parse_json(data)
