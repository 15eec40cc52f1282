"""Applies the deltas of packs.

Source: gitformat-pack(5), "Deltified representation".
"""

from __future__ import annotations

from io import BytesIO
from typing import Final

from meshnode.base.errors import Corrupt, TooLarge
from meshnode.git.replica.pack_format import SIZE_BITS_MAX

_COPY_DEFAULT: Final = 0x10000
_DELTA_BYTES_MIN: Final = 4
"""Git takes no shorter one."""


def apply_delta(base: bytes, delta: bytes, *, bytes_max: int) -> bytes:
    """What a delta makes of its base.

    Raises:
        TooLarge: more than `bytes_max`. Corrupt: the delta is damaged, or another base's.
    """
    try:
        base_size, at = _size(delta, 0)
        size, at = _size(delta, at)
        if size > bytes_max:
            raise TooLarge("object is too large to be read here", size_bytes=size, bytes_max=bytes_max)
        made = BytesIO(bytes(size))  # which is filled and handed over without a copy
        write, view, end, room = made.write, memoryview(base), len(delta), size
        while at < end and room >= 0:
            code = delta[at]
            at += 1
            if code < 0x80:
                if not code:
                    raise Corrupt("delta has an unknown instruction")
                write(delta[at : at + code])
                at += code
                room -= code
                continue
            start = length = 0  # a loop over the seven bits takes twice as long
            if code & 0x01:
                start = delta[at]
                at += 1
            if code & 0x02:
                start |= delta[at] << 8
                at += 1
            if code & 0x04:
                start |= delta[at] << 16
                at += 1
            if code & 0x08:
                start |= delta[at] << 24
                at += 1
            if code & 0x10:
                length = delta[at]
                at += 1
            if code & 0x20:
                length |= delta[at] << 8
                at += 1
            if code & 0x40:
                length |= delta[at] << 16
                at += 1
            length = length or _COPY_DEFAULT
            write(view[start : start + length])
            room -= length
    except IndexError as error:
        raise Corrupt("delta is cut short") from error
    if room or made.tell() != size or len(base) != base_size or end < _DELTA_BYTES_MIN:
        raise Corrupt("delta does not fit", size_bytes=size)
    return made.getvalue()


def made_size(delta: bytes) -> int:
    """How large a delta says that its result is. Raises Corrupt."""
    try:
        return _size(delta, _size(delta, 0)[1])[0]
    except IndexError as error:
        raise Corrupt("delta is cut short") from error


def _size(delta: bytes, at: int) -> tuple[int, int]:
    """A length at the beginning of a delta, and where the next thing begins."""
    size = shift = 0
    while shift < SIZE_BITS_MAX:
        byte = delta[at]
        at += 1
        size |= (byte & 0x7F) << shift
        shift += 7
        if not byte & 0x80:
            return size, at
    raise Corrupt("delta has a length that is none")
