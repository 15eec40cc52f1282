"""Writes what a fetch or a push begins with: the references and what this server can do.

The bytes are those git 2.39 itself would send for the same references (upload-pack with uploadpack.allowFilter and
allowAnySHA1InWant, receive-pack with receive.advertisePushOptions), so that every client's habits hold; less `object-info`,
which later versions of git no longer offer either, and `wait-for-done`, by which a push finds out what it may leave out: git
would name whatever lies here, also what no reference leads to any more, and such a push is refused (`connectivity.py`).

Source: gitprotocol-pack(5), gitprotocol-capabilities(5), gitprotocol-v2(5), git's upload-pack.c and receive-pack.c.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import HEAD, SYMBOLIC, ObjectId, RefName, RefValue, symbolic_target, zero_oid
from meshnode.git.process.pktline import FLUSH, format_packet
from meshnode.ports import RefsSnapshot

_NO_REFERENCES: Final = "capabilities^{}"
"""Stands for the first reference of a push where there is none, to carry the capabilities; git 2.39 leaves them
out of the empty answer to a fetch."""
_SYMREF_DEPTH_MAX: Final = 5
"""Longest chain of symbolic references that is followed; git too takes a longer one for a loop."""
_AT_ONCE: Final = 256
"""References whose lines are made together."""

_UPLOAD_CAPABILITIES: Final = (
    "multi_ack thin-pack side-band side-band-64k ofs-delta shallow deepen-since deepen-not deepen-relative"
    " no-progress include-tag multi_ack_detailed allow-tip-sha1-in-want allow-reachable-sha1-in-want no-done"
)
_RECEIVE_CAPABILITIES: Final = (
    "report-status report-status-v2 delete-refs side-band-64k quiet atomic ofs-delta push-options"
)


def encode_name(name: str) -> bytes:
    """A reference name as git's bytes; one that did not come as UTF-8 gets its own bytes back."""
    return name.encode("utf-8", "surrogateescape")


def frame_line(line: str) -> str:
    """A line of text as a pkt-line that `encode_name` is still to be applied to.

    Encoding many of them at once halves the time that a list takes.
    """
    size = len(line) if line.isascii() else len(encode_name(line))
    return f"{size + 5:04x}{line}\n"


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

    head = lines_of(HEAD) if is_for_fetch else ""
    texts = [text for text in (head, *format_references(refs, peeled, snapshot.names, lines_of)) if text]
    if not texts:
        return None
    first, _, others = texts[0].partition("\n")
    texts[0] = frame_line(f"{first[4:]}\0{capabilities}") + others
    return b"".join([*map(encode_name, texts), FLUSH])


def format_references(
    refs: Mapping[RefName, RefValue],
    peeled: Mapping[RefName, ObjectId],
    names: Sequence[RefName],
    lines_of: Callable[[RefName], str],
) -> Iterator[str]:
    """What `lines_of` gives for all names, some at a time. It is not asked where that is a line of id and name for each.

    Stock git asks for all references before each push, and each round makes them new.
    """
    for start in range(0, len(names), _AT_ONCE):
        some = names[start : start + _AT_ONCE]
        text = _plain_lines(refs, some) if not peeled or peeled.keys().isdisjoint(some) else None
        yield text or "".join(map(lines_of, some))


def _plain_lines(refs: Mapping[RefName, RefValue], names: Sequence[RefName]) -> str | None:
    """Lines made without a step of the interpreter for each; None where a name is not ASCII, or symbolic: no name has a colon."""
    values, lengths = [*map(refs.__getitem__, names)], [*map(len, names)]
    sizes = {length: f"{length + len(values[0]) + 6:04x}" for length in set(lengths)}
    parts = ["", "", " ", "", "\n"] * len(names)
    parts[0::5], parts[1::5], parts[3::5] = map(sizes.__getitem__, lengths), values, names
    text = "".join(parts)
    return text if text.isascii() and ":" not in text else None
