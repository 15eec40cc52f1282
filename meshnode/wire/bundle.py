"""Reads the header of a bundle; what follows it is a pack.

    # v2 git bundle LF                 or    # v3 git bundle LF   @object-format=sha256 LF
    [-<oid> SP comment LF ...]               objects that the reader must have
    <oid> SP <reference> LF ...
    LF
    pack

Source: gitformat-bundle(5).
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Mapping
from typing import Final, TypeVar

from meshnode.base.background import in_background
from meshnode.base.errors import InvalidRequest
from meshnode.base.ids import HEAD, ObjectId, RefName, is_private_name, parse_object_id, parse_ref_name
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.default_branch import find_default_branch
from meshnode.core.left_out import briefly, detached_head
from meshnode.core.round import EDITS_MAX

V = TypeVar("V", bound=str)

HEADER_BYTES_MAX: Final = 64 << 20
"""Longest header of a bundle, about 600,000 references."""
_LINE_BYTES: Final = 64
_OF_A_CLONE: Final = re.compile(r"main-worktree/|worktrees/|[A-Z_]+_HEAD\Z")
"""What git keeps beside `refs/`: `--all` brings the HEADs of the other working trees."""
_SIGNATURES: Final = {b"# v2 git bundle": 2, b"# v3 git bundle": 3}


@dataclass(frozen=True, kw_only=True, slots=True)
class BundleHeader:
    """What a bundle says before its pack."""

    object_format: str
    references: dict[RefName, ObjectId]
    """References below `refs/`."""
    head: ObjectId | None
    """What HEAD was at, where the bundle has it."""
    default_branch: RefName | None
    """The branch that HEAD means, as far as can be told: a bundle has its commit and not its branch. Where HEAD comes first and
    the names after it in no order (`git bundle create FILE HEAD trunk main`, and bundles made here) it is the first of them."""
    left_out: tuple[str, ...] = ()
    """Names that no repository can have from outside, such as `refs/stash`."""


async def read_bundle(chunks: AsyncIterator[bytes]) -> tuple[BundleHeader, AsyncIterator[bytes]]:
    """The header and the pack after it.

    Raises:
        InvalidRequest: no bundle, one that stands on objects of another repository, or a filtered one.
    """
    data = bytearray()
    end = -1
    async for chunk in chunks:
        data += chunk
        end = data.find(b"\n\n", max(0, len(data) - len(chunk) - 1))
        if end >= 0:
            break
        if len(data) > HEADER_BYTES_MAX or not _may_begin(data):
            raise InvalidRequest("not a bundle, or its header is too long", bytes_max=HEADER_BYTES_MAX)
    if end < 0:
        raise InvalidRequest("the bundle ends inside its header")
    header = await in_background(end // _LINE_BYTES, parse_header, bytes(data[:end]))
    return header, _rest(bytes(data[end + 2 :]), chunks)


def parse_header(header: bytes) -> BundleHeader:
    """Parse a header without the empty line at its end. Raises InvalidRequest."""
    signature, *lines = header.split(b"\n")
    version = _SIGNATURES.get(signature)
    if version is None:
        raise InvalidRequest("not a bundle of version 2 or 3", start=signature[:40].decode(errors="replace"))
    object_format = "sha1"
    references: dict[RefName, ObjectId] = {}
    head: ObjectId | None = None
    is_head_first = False
    left_out: list[str] = []
    for line in lines:
        if line.startswith(b"@") and version == 3:
            name, _, value = line[1:].decode(errors="replace").partition("=")
            if name == "filter":
                raise InvalidRequest("the bundle was made with a filter and lacks objects; make it without --filter")
            if name != "object-format" or value not in {"sha1", "sha256"}:
                raise InvalidRequest("the bundle needs something that is not known here", capability=name[:40])
            object_format = value
            continue
        if line.startswith(b"-"):
            raise InvalidRequest(
                "the bundle stands on objects that it does not bring; make one of everything (git bundle create --all)",
                oid=line[1:41].decode(errors="replace"),
            )
        oid_text, _, name = line.decode("utf-8", "surrogateescape").partition(" ")
        oid = parse_object_id(oid_text, object_format=object_format)
        if is_private_name(name) or _OF_A_CLONE.match(name):
            left_out.append(f"reference {name}")
            continue
        ref = parse_ref_name(name)
        if ref == HEAD:
            head, is_head_first = oid, not references
        elif references.setdefault(ref, oid) != oid:
            raise InvalidRequest("the bundle has a reference twice", ref=ref)
    names = list(references)
    branch = names[0] if is_head_first and names != sorted(names) and references[names[0]] == head else None
    return BundleHeader(
        object_format=object_format,
        references=references,
        head=head,
        default_branch=find_default_branch(references, head=branch, at=head),
        left_out=briefly([*left_out, *(detached_head(references, head) if references else ())]),
    )


def for_one_import(references: Mapping[RefName, V]) -> dict[RefName, V]:
    """As many references as an import takes of a bundle, mostly all; branches and tags first. Others can be pushed after it."""
    found: dict[RefName, V] = {}
    room = HEADER_BYTES_MAX - _LINE_BYTES
    names = sorted(sorted(references), key=lambda name: not name.startswith(("refs/heads/", "refs/tags/")))
    for name in names[: EDITS_MAX - 1]:  # HEAD is one
        room -= len(f"{references[name]} {name}\n".encode("utf-8", "surrogateescape"))
        if room < 0:
            break
        found[name] = references[name]
    return found


def _may_begin(data: bytearray) -> bool:
    start = bytes(data[:15])
    return any(signature.startswith(start) for signature in _SIGNATURES)


async def _rest(first: bytes, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    if first:
        yield first
    async for chunk in chunks:
        yield chunk
