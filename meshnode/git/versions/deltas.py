"""Tells one version of a file as a delta on another, where they differ in few places.

    same ... same | differs | a piece of the target is looked for nearby in the base, then further on | same ...

Git first makes an index of the whole base, and then hashes its way through the target. Here what is the same is only compared, at the speed of
memory; so the work goes by the number of differences, and what has too many is left to git.

Source: gitformat-pack(5), "Deltified representation".
"""

from __future__ import annotations

from typing import Final

PART_MAX: Final = 8
"""A delta is an eighth of what it makes at most: else git may know a better base."""
_PIECE_BYTES: Final = 32
_NEAR_BYTES: Final = 4_096
_FAR_FROM_BYTES: Final = 256
"""With so much that is not nearby, the whole base is searched."""
_SURE_BYTES: Final = 256
"""A shorter run may be the same by chance, and says nothing of where the base goes on."""
_BLOCK_BYTES: Final = 256
_WORK_FACTOR: Final = 16
"""So many times the target may be searched through in vain."""
_STEP_BYTES: Final = 4_096
"""What is searched through in the time that a step takes."""
_COPY_MAX: Final = 0x10000
_INSERT_MAX: Final = 127


def make_delta(base: bytes, target: bytes) -> bytes | None:
    """A delta that makes `target` of `base`; None where it would be long, or take long."""
    delta = bytearray(_size(len(base)) + _size(len(target)))
    work, bytes_max = _WORK_FACTOR * len(target), len(target) // PART_MAX
    done = sure = skipped = 0  # of the target; where the base surely goes on; what lies behind `done` and was not found
    while done + skipped + _PIECE_BYTES <= len(target):
        if work < 0 or len(delta) + skipped // 2 > bytes_max:
            return None
        at = done + skipped
        piece = target[at : at + _PIECE_BYTES]
        surplus = max(len(base) - sure - len(target) + done, 0)
        end = sure + _NEAR_BYTES + 2 * skipped + surplus
        there = base.find(piece, sure, end)
        work -= _STEP_BYTES + (end if there < 0 else there) - sure
        if there < 0 and skipped >= _FAR_FROM_BYTES:
            there = base.find(piece)
            work -= len(base)
        if there < 0:
            skipped += max(skipped // 2, _PIECE_BYTES // 2)
            continue
        back = min(skipped, there)
        back = _same_at_end(base[there - back : there], target[at - back : at])
        length = back + _same_from(base, there, target, at)
        _insert(delta, target[done : at - back])
        _copy(delta, there - back, length)
        done, skipped = at - back + length, 0
        if length >= _SURE_BYTES:
            sure = there - back + length
    _insert(delta, target[done:])
    return bytes(delta) if len(delta) <= bytes_max else None


def _same_from(base: bytes, there: int, target: bytes, at: int) -> int:
    """How many bytes are the same from these places on."""
    rest, same, step = memoryview(target)[at:], 0, _BLOCK_BYTES
    while same + step <= len(rest) and base.startswith(rest[same : same + step], there + same):
        same += step
        step *= 2
    while step > _BLOCK_BYTES:
        step //= 2
        if same + step <= len(rest) and base.startswith(rest[same : same + step], there + same):
            same += step
    last = min(step, len(rest) - same, len(base) - there - same)
    differing = int.from_bytes(base[there + same : there + same + last]) ^ int.from_bytes(rest[same : same + last])
    return same + last - (differing.bit_length() + 7) // 8


def _same_at_end(one: bytes, other: bytes) -> int:
    """How many bytes two of one length end alike."""
    differing = int.from_bytes(one, "little") ^ int.from_bytes(other, "little")
    return len(one) - (differing.bit_length() + 7) // 8


def _insert(delta: bytearray, data: bytes) -> None:
    for at in range(0, len(data), _INSERT_MAX):
        piece = data[at : at + _INSERT_MAX]
        delta.append(len(piece))
        delta += piece


def _copy(delta: bytearray, start: int, length: int) -> None:
    """Bytes that are zero are left out; a length of nothing stands for `_COPY_MAX`."""
    for at in range(start, start + length, _COPY_MAX):
        numbers = (at | min(start + length - at, _COPY_MAX) % _COPY_MAX << 32).to_bytes(6, "little")
        delta.append(sum([1 << bit for bit, byte in enumerate(numbers) if byte], 0x80))
        delta += numbers.replace(b"\0", b"")


def _size(size: int) -> bytes:
    told = bytearray()
    while size > 0x7F:
        told.append(size & 0x7F | 0x80)
        size >>= 7
    told.append(size)
    return bytes(told)
