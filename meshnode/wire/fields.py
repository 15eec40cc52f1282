"""Goes over the fields of a serialised message without parsing it. Source: protobuf's "Encoding"."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache
from typing import Final

from google.protobuf.descriptor import Descriptor

from meshnode.base.errors import TooLarge

REQUEST_FIELDS_MAX: Final = 500_000
"""Far more than any method takes. An empty message in a list takes two bytes, and a hundred once it is parsed."""

_FIXED_BYTES: Final = {1: 8, 5: 4}


def fields_in(body: bytes) -> Iterator[tuple[int, slice | None]]:
    """The number of each field, and where its bytes lie if it has a length. The marks around a group pass for fields."""
    at = 0
    while at < len(body):
        tag, at = _varint(body, at)
        wire, place = tag & 7, None
        if wire == 0:
            _, at = _varint(body, at)
        elif wire == 2:
            size, at = _varint(body, at)
            place, at = slice(at, at + size), at + size
        else:
            at += _FIXED_BYTES.get(wire, 0)
        yield tag >> 3, place


def may_have_too_many(kind: Descriptor, body: bytes) -> bool:
    """Whether `check_count` could refuse a request."""
    return len(body) > 2 * REQUEST_FIELDS_MAX and _has_lists(kind)


def check_count(kind: Descriptor, body: bytes) -> None:
    """Count the fields of a request, and of those inside it that have lists. Raises TooLarge."""
    count, waiting = 0, [(kind, body)]
    while waiting:
        kind, body = waiting.pop()
        inner = _inner_with_lists(kind)
        for number, place in fields_in(body):
            count += 1
            if count > REQUEST_FIELDS_MAX:
                raise TooLarge("the request has too many fields", fields_max=REQUEST_FIELDS_MAX)
            if number in inner and place is not None and place.start < place.stop:
                waiting.append((inner[number], body[place]))


@cache
def _inner_with_lists(kind: Descriptor) -> dict[int, Descriptor]:
    return {one.number: one.message_type for one in kind.fields if one.message_type and _has_lists(one.message_type)}


@cache
def _has_lists(kind: Descriptor) -> bool:
    return any(one.is_repeated for one in kind.fields) or bool(_inner_with_lists(kind))


def _varint(body: bytes, at: int) -> tuple[int, int]:
    value = shift = 0
    while at < len(body) and shift < 70:
        byte = body[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value, at
        shift += 7
    return 0, len(body)
