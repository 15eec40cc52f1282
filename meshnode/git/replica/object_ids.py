"""Takes the ids of objects, and finds out content that was made to have the id of another one, as git does.

Libgit2's SHA-1 does that, at a third of the speed of OpenSSL's. Commits and tags that are text, and trees whose ids must all name
objects, have no room for the blocks of a collision.

Source: Stevens and Shumow, "Speeding up detection of SHA-1 collision attacks using unavoidable attack conditions".
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from threading import Lock
from typing import Final

import pygit2

from meshnode.base.errors import Corrupt
from meshnode.base.ids import ObjectId
from meshnode.git.replica.pack_format import HASHES

_UNPRINTABLE: Final = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f]")
_SUBMODULE: Final = b"160000 "
"""Its id may be any bytes."""


class _Nowhere(pygit2.OdbBackend):
    """Has every object already. Pygit2 hashes what is no file only on the way into a store."""

    def exists_cb(self, _oid: pygit2.Oid) -> bool:
        return True

    def __iter__(self) -> Iterator[pygit2.Oid]:
        return iter(())


_STORE: Final = pygit2.Odb()
_STORE.add_backend(_Nowhere(), 1)
_STORE_LOCK: Final = Lock()
"""A thread that waits for libgit2's own lock keeps the interpreter from the one that has it."""


def object_id(object_format: str, kind: str, content: bytes) -> ObjectId:
    """The id of an object. Raises Corrupt: it was made to have that of another one."""
    if object_format == "sha1" and _has_room(kind, content):
        try:
            return ObjectId(str(pygit2.hash(content) if kind == "blob" else _hash_other(kind, content)))
        except (pygit2.GitError, ValueError) as error:
            raise Corrupt("content was made to have another object's id") from error
    whole = b"%s %d\0%b" % (kind.encode(), len(content), content)
    return ObjectId(HASHES[object_format](whole, usedforsecurity=False).hexdigest())


def _hash_other(kind: str, content: bytes) -> pygit2.Oid:
    with _STORE_LOCK:
        return _STORE.write(pygit2.enums.ObjectType[kind.upper()], content)


def _has_room(kind: str, content: bytes) -> bool:
    if kind == "tree":
        return _SUBMODULE in content
    if kind == "blob" or _UNPRINTABLE.search(content):
        return True
    try:
        content.decode()
    except UnicodeDecodeError:
        return True
    return False
