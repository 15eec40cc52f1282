"""Commits, packs and pushes as bytes, made without git: a client's work must cost less than the cluster's.

Every commit has the empty tree. Source: gitformat-pack(5), gitprotocol-pack(5).
"""

from __future__ import annotations

import hashlib
import re
import struct
import zlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Final

from tests.chaos.history import Change, Ending
from tests.e2e.raw import ZERO, pkt

_COMMIT: Final = 1
_TREE: Final = 2
_BLOB: Final = 3
_TAG: Final = 4
_REF_DELTA: Final = 7
_INSERT_BYTES_MAX: Final = 127
_KINDS: Final = {_COMMIT: b"commit", _TREE: b"tree", _BLOB: b"blob", _TAG: b"tag"}
_CAPABILITIES: Final = "report-status side-band-64k delete-refs push-options object-format=sha1"


@dataclass(frozen=True)
class GitObject:
    """A whole object."""

    kind: int
    body: bytes

    @cached_property
    def oid(self) -> str:
        """Its name."""
        return hashlib.sha1(self._whole()).hexdigest()

    def _whole(self) -> bytes:
        return _KINDS[self.kind] + b" %d\0" % len(self.body) + self.body

    def packed(self) -> bytes:
        """As an entry of a pack."""
        return _entry(self.kind, self.body)

    def write_loose(self, repository: Path) -> None:
        """Put it into a bare repository."""
        path = repository / "objects" / self.oid[:2] / self.oid[2:]
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(zlib.compress(self._whole(), 1))


@dataclass(frozen=True)
class Delta:
    """An object as its difference to one that a thin pack leaves out: what lies between their common beginning and end."""

    base: GitObject
    target: GitObject

    def packed(self) -> bytes:
        """As an entry of a pack; of objects below 16 MiB."""
        old, new = self.base.body, self.target.body
        head = _common(old, new)
        tail = _common(old[head:][::-1], new[head:][::-1])
        between = new[head : len(new) - tail]
        pieces = [between[at : at + _INSERT_BYTES_MAX] for at in range(0, len(between), _INSERT_BYTES_MAX)]
        steps = [_copy(0, head), *(bytes([len(piece)]) + piece for piece in pieces), _copy(len(old) - tail, tail)]
        return _entry(_REF_DELTA, _length(len(old)) + _length(len(new)) + b"".join(steps), bytes.fromhex(self.base.oid))


def _common(one: bytes, other: bytes) -> int:
    """How many bytes both begin with."""
    length = min(len(one), len(other))
    return length - ((int.from_bytes(one[:length]) ^ int.from_bytes(other[:length])).bit_length() + 7) // 8


def _entry(kind: int, data: bytes, base: bytes = b"") -> bytes:
    size = len(data)
    head = bytes([kind << 4 | size & 15 | (0x80 if size >> 4 else 0)]) + (_length(size >> 4) if size >> 4 else b"")
    return head + base + zlib.compress(data, 1)


def _length(size: int) -> bytes:
    return bytes([size & 0x7F | 0x80]) + _length(size >> 7) if size >> 7 else bytes([size])


def _copy(start: int, length: int) -> bytes:
    if max(start, length) >> 16:
        return struct.pack("<BI", 0xFF, start) + length.to_bytes(3, "little") if length else b""
    return struct.pack("<BHH", 0xB3, start, length) if length else b""


EMPTY_TREE: Final = GitObject(_TREE, b"")


def make_file(content: bytes) -> GitObject:
    """A file's content."""
    return GitObject(_BLOB, content)


def make_tree(entries: Mapping[str, GitObject]) -> GitObject:
    """A directory of files and directories, whose names are none the beginning of another."""
    rows = []
    for name, one in sorted(entries.items()):
        mode = b"40000" if one.kind == _TREE else b"100644"
        rows.append(mode + b" " + name.encode() + b"\0" + bytes.fromhex(one.oid))
    return GitObject(_TREE, b"".join(rows))


def make_billion_paths(content: bytes) -> list[GitObject]:
    """A file and nine directories, each of which names the one before it ten times."""
    levels = [make_file(content)]
    for _ in range(9):
        levels.append(make_tree(dict.fromkeys("0123456789", levels[-1])))
    return levels


def make_commit(parent: str | None, message: str, tree: GitObject = EMPTY_TREE) -> GitObject:
    """A commit; the message makes it unlike any other."""
    lines = [f"tree {tree.oid}"]
    if parent:
        lines.append(f"parent {parent}")
    who = "Chaos <chaos@example.com> 1700000000 +0000"
    lines += [f"author {who}", f"committer {who}", "", message, ""]
    return GitObject(_COMMIT, "\n".join(lines).encode())


def make_tag(target: GitObject, name: str, *, said: int = 0) -> GitObject:
    """An annotated tag; `said` is the kind that it claims for its target, where that is to be another."""
    kind = _KINDS[said or target.kind].decode()
    who = "Chaos <chaos@example.com> 1700000000 +0000"
    return GitObject(_TAG, f"object {target.oid}\ntype {kind}\ntag {name}\ntagger {who}\n\n{name}\n".encode())


def make_pack(objects: Sequence[GitObject | Delta]) -> bytes:
    """A pack; thin where it has deltas."""
    data = b"PACK" + struct.pack(">II", 2, len(objects)) + b"".join(one.packed() for one in objects)
    return data + hashlib.sha1(data).digest()


def push_body(
    changes: Sequence[Change], objects: Sequence[GitObject], *, option: str = "", is_atomic: bool = False
) -> bytes:
    """The body of a receive-pack request; the push option makes two equal pushes two, and a repetition one."""
    capabilities = _CAPABILITIES + (" atomic" if is_atomic else "")
    lines = []
    for number, change in enumerate(changes):
        line = f"{change.expected or ZERO} {change.value or ZERO} {change.ref}"
        lines.append(pkt(line if number else f"{line}\0 {capabilities}"))
    pack = make_pack(objects) if any(change.value for change in changes) else b""
    return b"".join([*lines, b"0000", *([pkt(option)] if option else []), b"0000", pack])


def read_report(answer: bytes, changes: Sequence[Change]) -> tuple[dict[str, Ending], int, str]:
    """What a push's report says: endings by reference (left out where it does not say), generation, refusals."""
    text = answer.decode(errors="replace")
    endings = {}
    for change in changes:
        found = re.search(rf"(ok|ng) {re.escape(change.ref)}(?=[ \n])", text)
        if found is not None:
            endings[change.ref] = Ending.DONE if found[1] == "ok" else Ending.REFUSED
    said = re.search(r"generation (\d+)", text)
    reasons = "; ".join(sorted(set(re.findall(r"ng [^ \n]+ ([^\n]*)", text))))
    if len(endings) < len(changes) and not reasons:
        reasons = " ".join(text.split())[-150:]
    return endings, int(said[1]) if said else 0, reasons


def read_advertisement(answer: bytes) -> Mapping[str, str]:
    """References in a version 0 advertisement, without HEAD and peeled lines. Raises ValueError: it is cut short."""
    refs: dict[str, str] = {}
    offset, flushes = 0, 0
    while flushes < 2:
        digits = answer[offset : offset + 4]
        if len(digits) < 4:
            raise ValueError("the advertisement is cut short")
        size = int(digits, 16)
        if not size:
            flushes, offset = flushes + 1, offset + 4
            continue
        line = answer[offset + 4 : offset + size]
        offset += size
        if len(line) != size - 4:
            raise ValueError("the advertisement is cut short")
        oid, _, name = line.split(b"\0")[0].decode().rstrip("\n").partition(" ")
        if name.startswith("refs/") and not name.endswith("^{}"):
            refs[name] = oid
    return refs
