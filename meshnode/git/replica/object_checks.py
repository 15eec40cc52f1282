"""Says of commits, tags and trees that they are plain: git's own checks of what a push brings would find nothing in them.

The answer is yes or "ask git", never no. So each rule here is narrower than git's: of names that some file system takes for
`.git` or for a file that git itself reads, only the usual spelling passes.

Source: git's fsck.c (`fsck_commit`, `fsck_tag`, `fsck_tree`), git-fsck(1) for what each finding means.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from hashlib import sha256
from typing import Final

from meshnode.base.lru import LruCache

GIT_ATTRIBUTES: Final = b".gitattributes"
GIT_MODULES: Final = b".gitmodules"
READ_BY_GIT: Final = frozenset({GIT_ATTRIBUTES, GIT_MODULES})
"""Files whose content git checks when they come in under these names."""
_LINE_BYTES_MAX: Final = 2_000
"""Longest line of .gitattributes that is checked here; git refuses from 2,048 on."""

_PERSON: Final = rb"[^\x00-\x1f<>]+ <[^\x00-\x1f<>]*> (?:0|[1-9][0-9]{0,11}) [+-][0-9]{4}\n"
_COMMIT: Final = {
    size: re.compile(
        rb"tree [0-9a-f]{%d}\n(?:parent [0-9a-f]{%d}\n)*author %scommitter %s" % (size, size, _PERSON, _PERSON)
    )
    for size in (40, 64)
}
_TAG_NAME: Final = rb"\w[\w+-]*(?:(?!\.lock)[./]\w[\w+-]*)*"
_TAG: Final = {
    size: re.compile(rb"object [0-9a-f]{%d}\ntype commit\ntag %s\ntagger %s\n" % (size, _TAG_NAME, _PERSON))
    for size in (40, 64)
}
_ENTRY: Final = {size: re.compile(rb"([0-7]+ [^\0]+\0.{%d})|.+" % size, re.DOTALL) for size in (20, 32)}
"""What is no entry takes all the rest with it: a search would go through that again for each beginning that it finds."""
_NAME: Final = re.compile(rb"(40000|100644|100755|120000|160000) ([^\0/]{1,255})\0|.+", re.DOTALL)
_LISTINGS: Final[LruCache[bytes, bool]] = LruCache(4_096)
"""Whether modes and names of a tree are plain, by their digest: most commits change only ids."""
_USUAL: Final = READ_BY_GIT | {b".gitignore"}
_CONTROL: Final = re.compile(rb"[\x01-\x1f]")
_UNCOUNTED: Final = re.compile(rb"\xe2\x80[\x8c-\x8f\xaa-\xae]|\xe2\x81[\xaa-\xaf]|\xef\xbb\xbf")
"""Letters that macOS leaves out when it compares names."""
_ALIAS: Final = re.compile(
    rb"\0(?:\.git(?:attributes|ignore|modules)?"
    rb"|(?:[gm][^\0]{0,5})?~[0-9]+)"  # short names of Windows
    rb"[ .]*[\0:\x80-\xff]",  # what Windows drops, or takes for a stream; git ends a name at bytes that are no UTF-8
    re.IGNORECASE,
)
_NOTHING: Final = {size: bytes(1 + size) for size in (20, 32)}
"""The end of a name, and the id of no object."""
_TREE: Final = b"40000"
_FILES: Final = {b"100644", b"100755"}


def is_plain_commit(content: bytes, hash_bytes: int) -> bool:
    """Whether a commit is as git writes it."""
    head = _COMMIT[2 * hash_bytes].match(content)
    return head is not None and b"\n\n" in content[head.end() - 1 :] and b"\0" not in content


def is_plain_tag(content: bytes, hash_bytes: int) -> bool:
    """Whether a tag is of a commit and as git writes it, with a usual name."""
    return _TAG[2 * hash_bytes].match(content) is not None and b"\0" not in content


def split_tree(content: bytes, hash_bytes: int) -> list[bytes]:
    """The entries of a tree: mode, name and id as they stand there. The last one is empty where it holds anything else."""
    entries: list[bytes] = _ENTRY[hash_bytes].findall(content)
    return entries


def is_plain_tree(entries: Sequence[bytes], hash_bytes: int) -> bool:
    """Whether a tree, as `split_tree` gives it, is sorted, has each name once, and none that git or a file system reads otherwise."""
    if not entries:
        return True
    if not entries[-1] or _NOTHING[hash_bytes] in b"".join(entries):
        return False
    listing = b"".join([entry[:-hash_bytes] for entry in entries])
    digest = sha256(listing).digest()
    is_plain = _LISTINGS.get(digest)
    if is_plain is None:
        _LISTINGS.put(digest, is_plain := _is_plain_listing(listing))
    return is_plain


def _is_plain_listing(listing: bytes) -> bool:
    rows = _NAME.findall(listing)
    modes, names = zip(*rows, strict=True)
    mode_of = dict(zip(names, modes, strict=True))
    if not modes[-1] or len(mode_of) != len(rows):
        return False
    text = b"\0%s\0" % b"\0".join(mode_of.keys() - _USUAL)
    if b"." in mode_of or b".." in mode_of or _CONTROL.search(text):
        return False
    if _ALIAS.search(_UNCOUNTED.sub(b"", text).replace(b"\\", b"\0")):
        return False
    keys = [name + b"/" if mode == _TREE else name for mode, name in rows]
    return keys == sorted(keys) and _FILES.issuperset(map(mode_of.get, mode_of.keys() & READ_BY_GIT))


def is_plain_file(name: bytes, content: bytes) -> bool:
    """Whether the content of a file that git reads under this name is surely fine."""
    return name == GIT_ATTRIBUTES and all(len(line) <= _LINE_BYTES_MAX for line in content.split(b"\n"))
