"""Takes the ids of objects, and finds out content that was made to have the id of another one, as git does.

Libgit2's SHA-1 does that, at a third of the speed of OpenSSL's. Commits and tags that are text, and trees whose ids must all name
objects, have no room for the blocks of a collision.

Rule: libgit2 is called past pygit2, which brings it. Pygit2 keeps the interpreter while it hashes, milliseconds for each megabyte, and the
event loop would wait for a thread that takes the id of a lock file.

Source: Stevens and Shumow, "Speeding up detection of SHA-1 collision attacks using unavoidable attack conditions"; `git_odb_hash` in git2/odb.h.
"""

from __future__ import annotations

import ctypes
import re
from typing import Final

from pygit2 import _pygit2
from pygit2.enums import ObjectType

from meshnode.base.errors import Corrupt
from meshnode.base.ids import ObjectId
from meshnode.git.replica.pack_format import HASHES

_UNPRINTABLE: Final = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f]")
_SUBMODULE: Final = b"160000 "
"""Its id may be any bytes."""
_TYPES: Final = {kind: int(ObjectType[kind.upper()]) for kind in ("commit", "tree", "blob", "tag")}
_Id: Final = ctypes.c_char * 20

_hash: Final = ctypes.CDLL(_pygit2.__file__).git_odb_hash
_hash.argtypes = (_Id, ctypes.c_char_p, ctypes.c_size_t, ctypes.c_int)


def object_id(object_format: str, kind: str, content: bytes) -> ObjectId:
    """The id of an object. Raises Corrupt: it was made to have that of another one."""
    if object_format == "sha1" and _has_room(kind, content):
        found = _Id()
        if _hash(found, content, len(content), _TYPES[kind]):
            raise Corrupt("content was made to have another object's id")
        return ObjectId(found.raw.hex())
    whole = b"%s %d\0%b" % (kind.encode(), len(content), content)
    return ObjectId(HASHES[object_format](whole, usedforsecurity=False).hexdigest())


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
