"""Makes pages of references as protobuf bytes, and keeps those of each stretch for the generations that share it (`core/stretches.py`).

A repeated field is the concatenation of its elements, so a page is joined from what is kept. Encoding 50,000 references as messages, on
each request, would take longer than `git for-each-ref` itself.

Source: https://protobuf.dev/programming-guides/encoding/
"""

from __future__ import annotations

import asyncio
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from itertools import accumulate
from typing import Final

from meshnode.base.ids import SYMBOLIC, RefName
from meshnode.core.stretches import Stretch, divide, ends_of
from meshnode.ports import RefsSnapshot
from meshnode.v1 import common_pb2, ref_pb2
from meshnode.wire.refs import reference_message

PAGE_BYTES_MAX: Final = 3 << 20
"""gRPC's clients take 4 MiB unless they are told otherwise: long names make a page shorter, not an error."""
SLICE: Final = 2_000
"""References encoded before the loop runs again: about 2 ms."""
_ELEMENTS: Final = "elements"
_OFFSETS: Final = "offsets of elements"

assert ref_pb2.ListRefsResponse.DESCRIPTOR.fields_by_name["refs"].number == 1
assert [field.number for field in common_pb2.Reference.DESCRIPTOR.fields] == [1, 2, 3, 4]


def fitting(elements: Sequence[bytes], room_bytes: int = PAGE_BYTES_MAX) -> int:
    """How many of the elements there is room for."""
    return bisect_right(list(accumulate(map(len, elements))), room_bytes)


async def encode_page(snapshot: RefsSnapshot, indices: Sequence[int]) -> tuple[list[bytes], int]:
    """The references at ascending `indices` of the snapshot's names, as far as they fit: parts to join, and how many references they hold."""
    stretches = snapshot.stretches or divide(len(snapshot.names))
    ends, parts = ends_of(stretches), list[bytes]()
    count, room_bytes, handled = 0, PAGE_BYTES_MAX, 0
    while count < len(indices):
        number = bisect_right(ends, indices[count])
        stretch, end = stretches[number], ends[number]
        chosen = indices[count : bisect_left(indices, end, count)]
        part = stretch.made.get(_ELEMENTS)
        if part is None or len(chosen) < stretch.size or len(part) > room_bytes:
            elements = _elements(snapshot, stretch, end - stretch.size, chosen)
            if (fit := fitting(elements, room_bytes)) < len(elements):
                return [*parts, *elements[:fit]], count + fit
            part = b"".join(elements)
            handled += stretch.size
        parts.append(part)
        count, room_bytes = count + len(chosen), room_bytes - len(part)
        if handled >= SLICE:
            handled = 0
            await asyncio.sleep(0)
    return parts, count


def _elements(snapshot: RefsSnapshot, stretch: Stretch, start: int, chosen: Sequence[int]) -> list[bytes]:
    """Those of some references of a stretch that begins at `start`. A symbolic one changes with other stretches, so its own keeps nothing."""
    if _ELEMENTS not in stretch.made:
        names = snapshot.names[start : start + stretch.size]
        if not snapshot.stretches or SYMBOLIC in "".join(map(snapshot.refs.__getitem__, names)):
            return [encode_element(snapshot.names[index], snapshot) for index in chosen]
        elements = [encode_element(name, snapshot) for name in names]
        stretch.made[_OFFSETS] = array("I", accumulate(map(len, elements), initial=0)).tobytes()
        stretch.made[_ELEMENTS] = b"".join(elements)
        return [elements[index - start] for index in chosen]
    joined, offsets = stretch.made[_ELEMENTS], array("I", stretch.made[_OFFSETS])
    return [joined[offsets[index - start] : offsets[index - start + 1]] for index in chosen]


def encode_element(name: RefName, snapshot: RefsSnapshot) -> bytes:
    """A reference as an element of field 1 of its response."""
    value = snapshot.refs[name]
    raw_name = name.encode()
    if value.startswith(SYMBOLIC) or len(raw_name) > 127:
        inner = reference_message(snapshot, name).SerializeToString()
    else:
        # Lengths below 128 are one byte: fields 1 (name), 2 (oid) and, for annotated tags, 4 (peeled oid).
        inner = b"\n%c%b\x12%c%b" % (len(raw_name), raw_name, len(value), value.encode())
        peeled = snapshot.peeled.get(name)
        if peeled:
            inner += b'"%c%b' % (len(peeled), peeled.encode())
    length = len(inner)
    if length < 128:
        return b"\n%c%b" % (length, inner)
    return b"\n%c%c%b" % (length & 127 | 128, length >> 7, inner)
