"""Writes what a fetch or a push begins with: the references and what this server can do.

The bytes are those git 2.39 itself would send for the same references (upload-pack with uploadpack.allowFilter and
allowAnySHA1InWant, receive-pack with receive.advertisePushOptions), so that every client's habits hold; less `object-info`,
which later versions of git no longer offer either, and `wait-for-done`, by which a push finds out what it may leave out: git
would name whatever lies here, also what no reference leads to any more, and such a push is refused (`connectivity.py`).

Source: gitprotocol-pack(5), gitprotocol-capabilities(5), gitprotocol-v2(5), git's upload-pack.c and receive-pack.c.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import HEAD, SYMBOLIC, RefName, RefValue, symbolic_target, zero_oid
from meshnode.git.process.pktline import FLUSH, format_packet
from meshnode.git.protocol.reference_lines import ReferenceLines, encode_name, frame_line
from meshnode.ports import RefsSnapshot

_NO_REFERENCES: Final = "capabilities^{}"
"""Stands for the first reference of a push where there is none, to carry the capabilities; git 2.39 leaves them
out of the empty answer to a fetch."""
_SYMREF_DEPTH_MAX: Final = 5
"""Longest chain of symbolic references that is followed; git too takes a longer one for a loop."""

_UPLOAD_CAPABILITIES: Final = (
    "multi_ack thin-pack side-band side-band-64k ofs-delta shallow deepen-since deepen-not deepen-relative"
    " no-progress include-tag multi_ack_detailed allow-tip-sha1-in-want allow-reachable-sha1-in-want no-done"
)
_RECEIVE_CAPABILITIES: Final = (
    "report-status report-status-v2 delete-refs side-band-64k quiet atomic ofs-delta push-options"
)


def resolve(refs: Mapping[RefName, RefValue], name: RefName) -> tuple[RefName, RefValue | None]:
    """Follow symbolic references from `name`: the last name, and its object id or None where that is unborn."""
    for _ in range(_SYMREF_DEPTH_MAX):
        value = refs.get(name)
        if value is None:
            return name, None
        target = symbolic_target(value)
        if target is None:
            return name, value
        name = target
    return name, None


def format_upload_advertisement(snapshot: RefsSnapshot, *, version: int, agent: str) -> bytes:
    """What upload-pack sends first: references for protocol 0 and 1, capabilities for 2.

    Raises:
        InvalidRequest: `version` is none of the three.
    """
    if version not in {0, 1, 2}:
        raise InvalidRequest("unknown version of git's protocol", version=version)
    if version == 2:
        return _upload_capabilities_v2(snapshot.object_format, agent)
    head_target, head_oid = resolve(snapshot.refs, HEAD)
    symref = f" symref=HEAD:{head_target}" if head_oid is not None and head_target != HEAD else ""
    capabilities = f"{_UPLOAD_CAPABILITIES}{symref} filter object-format={snapshot.object_format} agent={agent}"
    opening = format_packet(b"version 1\n") if version == 1 else b""
    return opening + (_advertisement(snapshot, capabilities, is_for_fetch=True) or FLUSH)


def format_receive_advertisement(snapshot: RefsSnapshot | None, *, object_format: str, agent: str) -> bytes:
    """What receive-pack sends first: the references below `refs/`, nothing peeled. None: there are none yet."""
    object_format = object_format if snapshot is None else snapshot.object_format
    capabilities = f"{_RECEIVE_CAPABILITIES} object-format={object_format} agent={agent}"
    if snapshot is not None and (found := _advertisement(snapshot, capabilities, is_for_fetch=False)):
        return found
    return format_packet(f"{zero_oid(object_format)} {_NO_REFERENCES}\0{capabilities}\n".encode()) + FLUSH


def _upload_capabilities_v2(object_format: str, agent: str) -> bytes:
    lines = (
        "version 2",
        f"agent={agent}",
        "ls-refs=unborn",
        "fetch=shallow filter",
        "server-option",
        f"object-format={object_format}",
    )
    return b"".join(format_packet(f"{line}\n".encode()) for line in lines) + FLUSH


def _advertisement(snapshot: RefsSnapshot, capabilities: str, *, is_for_fetch: bool) -> bytes | None:
    """All references in the order git sends them, the first with the capabilities; None where there is none."""
    refs, peeled = snapshot.refs, snapshot.peeled if is_for_fetch else {}

    def lines_of(name: RefName) -> str:
        target, oid = name, refs.get(name)
        if oid is None or oid.startswith(SYMBOLIC):
            target, oid = resolve(refs, name)
        if oid is None:
            return ""
        line = frame_line(f"{oid} {name}")
        return line + frame_line(f"{peeled[target]} {name}^{{}}") if target in peeled else line

    head = encode_name(lines_of(HEAD)) if is_for_fetch else b""
    below = ReferenceLines(snapshot, lines_of, peeling="line" if is_for_fetch else "").between(0, len(snapshot.names))
    pieces = [piece for piece in (head, *below) if piece]
    if not pieces:
        return None
    first, _, others = pieces[0].partition(b"\n")
    return b"".join([format_packet(first[4:] + f"\0{capabilities}\n".encode()), others, *pieces[1:], FLUSH])
