"""Writes numbers as protobuf does, for messages that are put together from bytes."""

from __future__ import annotations

from typing import Final

_ONE_BYTE: Final = {value: bytes([value]) for value in range(0x80)}


def varint(value: int) -> bytes:
    """A number, or a length, as protobuf writes it. Source: protobuf's "Encoding"."""
    if value < 0x80:
        return _ONE_BYTE[value]
    if value < 0x4000:
        return bytes((value & 0x7F | 0x80, value >> 7))
    digits = bytearray()
    while value >= 0x80:
        digits.append(value & 0x7F | 0x80)
        value >>= 7
    digits.append(value)
    return bytes(digits)
