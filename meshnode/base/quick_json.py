"""JSON as the standard library writes and reads it, several times quicker: a write passes through a dozen such values.

msgspec does the work. What it refuses goes to the standard library, which reads more (a byte order mark, UTF-16, half a surrogate
pair) and whose errors callers know. Of floats, finite ones alone are to be written: their spelling may differ, not their value.
"""

from __future__ import annotations

import json
from typing import Any, Final

import msgspec

_encode: Final = msgspec.json.Encoder().encode
_decode: Final = msgspec.json.Decoder().decode


def format_json(value: object) -> bytes:
    """Write dictionaries, lists, texts and numbers as UTF-8, without spaces. Raises ValueError: half a surrogate pair."""
    return _encode(value)


def format_ascii_json(value: object) -> str:
    """The same in printable ASCII, for any text; what JSON has no form for is written as `str` gives it."""
    try:
        data = _encode(value)
        if b"\x7f" not in data:
            return data.decode("ascii")
    except (ValueError, TypeError):
        pass
    return json.dumps(value, separators=(",", ":"), default=str)


def format_indented_json(value: object) -> bytes:
    """`format_ascii_json` for people: a line for each item."""
    return msgspec.json.format(format_ascii_json(value).encode(), indent=1)


def parse_json(data: bytes | str) -> Any:
    """Read JSON. Raises ValueError, RecursionError."""
    try:
        return _decode(data)
    except (msgspec.DecodeError, ValueError):
        return json.loads(data)
