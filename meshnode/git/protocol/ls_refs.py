"""Answers protocol 2's `ls-refs` from a snapshot, with the bytes git itself would send.

    names in byte order --bisect each prefix--> ranges --merge--> lines: HEAD first, then every range once

Source: gitprotocol-v2(5) "ls-refs", git's ls-refs.c.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import HEAD, SYMBOLIC, RefName
from meshnode.base.quick_dataclass import dataclass
from meshnode.git.process.pktline import FLUSH, chomp
from meshnode.git.protocol.advertisement import resolve
from meshnode.git.protocol.reference_lines import ReferenceLines, encode_name, frame_line
from meshnode.ports import RefsSnapshot

PREFIXES_MAX: Final = 65_536
"""Prefixes from which on everything is listed, as git does."""
_PREFIX: Final = b"ref-prefix "


@dataclass(frozen=True, slots=True)
class LsRefs:
    """The arguments of one `ls-refs`. Equal arguments of one snapshot have equal answers."""

    prefixes: tuple[bytes, ...] = ()
    """Sorted and without repetition; () means everything. Bytes, as git compares: one may end inside a character."""
    has_peeled: bool = False
    has_symrefs: bool = False
    has_unborn: bool = False


class Arguments:
    """The packets between the delimiter and the flush, as they come. Only what changes the answer is kept."""

    def __init__(self) -> None:
        self._prefixes: list[bytes] = []
        self._flags: set[bytes] = set()

    def __len__(self) -> int:
        return len(self._prefixes) + len(self._flags)

    def add(self, packet: bytes) -> None:
        """Take the next one. Raises InvalidRequest: it is none of ls-refs'."""
        argument = chomp(packet)
        if argument.startswith(_PREFIX):
            if len(self._prefixes) < PREFIXES_MAX:
                self._prefixes.append(argument[len(_PREFIX) :])
        elif argument in {b"peel", b"symrefs", b"unborn"}:
            self._flags.add(argument)
        else:
            raise InvalidRequest("unknown argument of ls-refs", argument=argument[:100].decode("utf-8", "replace"))

    def wanted(self) -> LsRefs:
        """What they ask for."""
        return LsRefs(
            prefixes=tuple(sorted(set(self._prefixes))) if len(self._prefixes) < PREFIXES_MAX else (),
            has_peeled=b"peel" in self._flags,
            has_symrefs=b"symrefs" in self._flags,
            has_unborn=b"unborn" in self._flags,
        )


def format_answer(snapshot: RefsSnapshot, wanted: LsRefs) -> bytes:
    """The references `wanted` asks for, with the final flush."""
    pieces: list[bytes] = []
    if not wanted.prefixes or any(HEAD.encode().startswith(prefix) for prefix in wanted.prefixes):
        pieces.append(encode_name(_line(snapshot, HEAD, wanted)))
    lines = ReferenceLines(
        snapshot, lambda name: _line(snapshot, name, wanted), peeling="attribute" if wanted.has_peeled else ""
    )
    for start, end in _ranges(snapshot.names, wanted.prefixes):
        pieces += lines.between(start, end)
    return b"".join([*pieces, FLUSH])


def _ranges(names: Sequence[RefName], prefixes: Sequence[bytes]) -> list[tuple[int, int]]:
    """Where the names with one of the sorted `prefixes` stand; no name twice."""
    if not prefixes:
        return [(0, len(names))]
    result: list[tuple[int, int]] = []
    done = 0
    for prefix in prefixes:
        start = bisect_left(names, prefix, lo=done, key=encode_name)
        end = bisect_right(names, prefix, lo=start, key=lambda name: encode_name(name)[: len(prefix)])
        if start < end:
            result.append((start, end))
            done = end
    return result


def _line(snapshot: RefsSnapshot, name: RefName, wanted: LsRefs) -> str:
    """One pkt-line; "" for a reference that leads nowhere and is not HEAD, or not to be told."""
    target, oid = name, snapshot.refs.get(name)
    if oid is None or oid.startswith(SYMBOLIC):
        target, oid = resolve(snapshot.refs, name)
    is_symbolic = target != name
    if oid is None and not (name == HEAD and is_symbolic and wanted.has_unborn and wanted.has_symrefs):
        return ""
    line = f"{oid or 'unborn'} {name}"
    if is_symbolic and wanted.has_symrefs:
        line += f" symref-target:{target}"
    if wanted.has_peeled and target in snapshot.peeled:
        line += f" peeled:{snapshot.peeled[target]}"
    return frame_line(line)
