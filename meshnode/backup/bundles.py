"""Looks at bundles on their way into and out of a storage: their references, size and hash.

Source: gitformat-bundle(5).
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Mapping
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.base.ids import HEAD, RefName, RefValue, symbolic
from meshnode.core.refs import digest_of

REFS_BYTES_MAX: Final = 256 << 20
"""Most bytes of a repository's references, as a bundle lists them: some three million."""


class BundleTap:
    """Passes a bundle on, and knows its references, size and hash at the end."""

    def __init__(self) -> None:
        self.size = 0
        self.references: dict[RefName, RefValue] = {}
        self._hash = hashlib.sha256()
        self._header: bytearray | None = bytearray()

    @property
    def sha256(self) -> str:
        """Hash of all that was passed on."""
        return self._hash.hexdigest()

    @property
    def has_header(self) -> bool:
        """Whether the references are known."""
        return self._header is None

    def feed(self, chunk: bytes) -> None:
        """Take note of the next bytes. Raises Corrupt where they are no bundle."""
        self.size += len(chunk)
        self._hash.update(chunk)
        if self._header is None:
            return
        self._header += chunk
        end = self._header.find(b"\n\n", max(0, len(self._header) - len(chunk) - 1))
        if end >= 0:
            self.references = parse_references(bytes(self._header[:end]))
            self._header = None
        elif len(self._header) > REFS_BYTES_MAX:
            raise Corrupt("too many references for a backup, or their list does not end", bytes_max=REFS_BYTES_MAX)


def parse_references(header: bytes) -> dict[RefName, RefValue]:
    """The references that a bundle's header names. Raises Corrupt."""
    signature, *lines = header.split(b"\n")
    if signature not in {b"# v2 git bundle", b"# v3 git bundle"}:
        raise Corrupt("not a bundle", start=signature[:40].decode(errors="replace"))
    found: dict[RefName, RefValue] = {}
    for line in lines:
        if not line.startswith((b"-", b"@")):
            oid, _, name = line.partition(b" ")
            found[RefName(name.decode("utf-8", "surrogateescape"))] = RefValue(oid.decode("ascii", "replace"))
    return found


async def read_references(chunks: AsyncIterator[bytes]) -> dict[RefName, RefValue]:
    """The references of a stored bundle; no more of it is read than its header. Raises Corrupt."""
    tap = BundleTap()
    async for chunk in chunks:
        tap.feed(chunk)
        if tap.has_header:
            return tap.references
    raise Corrupt("a bundle ends inside its header", size=tap.size)


def refs_digest(references: Mapping[RefName, RefValue], head: str) -> str:
    """The digest that a repository's record has for these references and this HEAD."""
    return digest_of({**references, HEAD: symbolic(RefName(head))})
