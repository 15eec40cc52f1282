"""Answers questions about objects until its input ends: `python -m meshnode.git.worker.main`, started by the node.

    standard input     a `Question` as a line of JSON
    standard output    its answer as a line of JSON; null where git is to be asked, and once at the start

Reads only, and one question after the other. It ends with the node, however that ends, also in the middle of an answer.
"""

from __future__ import annotations

import json
import sys
from base64 import b64encode
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, TypedDict

import pygit2

from meshnode.git.process.python_module import end_with_parent
from meshnode.git.worker.ask_git import AskGit
from meshnode.git.worker.merge_base import merge_base
from meshnode.git.worker.stores import ObjectStores
from meshnode.git.worker.text_merge import TEXT_BYTES_MAX
from meshnode.git.worker.tree_format import BLOB, TREE, TREE_BYTES_MAX, new_parsed
from meshnode.git.worker.tree_merge import merge_trees

_KINDS: Final = {BLOB: pygit2.enums.ObjectType.BLOB, TREE: pygit2.enums.ObjectType.TREE}
_BYTES_MAX: Final = {BLOB: TEXT_BYTES_MAX, TREE: TREE_BYTES_MAX}
_CACHE_BYTES_MAX: Final = 32 << 20
"""Memory for the commits and trees that libgit2 keeps; it would keep eight times as much."""
_PARSED: Final = new_parsed()
_TRIES: Final = 2
"""A pack may have gone, and its objects be in a new one, since the directory was read."""


class Question(TypedDict):
    """What a worker is asked."""

    objects: str
    """The directory of objects."""
    birth: tuple[int, ...]
    """What tells it from one that was in its place."""
    what: str
    """A key of `ANSWERS`."""
    given: list[str | bool | None]
    """What the answer follows from."""


def merge_commits(repository: pygit2.Repository, ours: str, theirs: str, is_kept: bool) -> dict[str, Any]:
    """The merge base of two commits, and what merging them gives where that is known without git. Raises AskGit."""
    base = merge_base(repository, ours, theirs)
    old, own, other = (_tree_of(repository, oid) for oid in (base, ours, theirs))
    try:
        return {"base": base, "merged": merge(repository, old, own, other, is_kept)}
    except AskGit:
        return {"base": base}


def merge(repository: pygit2.Repository, base: str | None, ours: str, theirs: str, is_kept: bool) -> dict[str, Any]:
    """What merging three trees gives, with the objects that are new where it `is_kept`. Raises AskGit."""
    start = None if base is None else bytes.fromhex(base)
    merged = merge_trees(start, bytes.fromhex(ours), bytes.fromhex(theirs), partial(_read, repository.odb), _PARSED)
    return {
        "tree": merged.tree.hex(),
        "texts": [b64encode(path).decode() for path in merged.texts],
        "contents": [(kind, b64encode(content).decode()) for kind, content in merged.contents if is_kept],
    }


ANSWERS: Final[Mapping[str, Callable[..., Any]]] = {
    "merge_base": merge_base,
    "merge_commits": merge_commits,
    "merge_trees": merge,
}


def answer(stores: ObjectStores, question: Question) -> Any:
    """The answer as JSON has it; None where git is to be asked."""
    for _ in range(_TRIES):
        try:
            return ANSWERS[question["what"]](stores.open(question["objects"], question["birth"]), *question["given"])
        except (AskGit, RecursionError):
            return None
        except (pygit2.GitError, OSError):
            stores.close(question["objects"])
    return None


def _tree_of(repository: pygit2.Repository, commit: str) -> str:
    found = repository[commit]
    if not isinstance(found, pygit2.Commit):
        raise AskGit
    return str(found.tree_id)


def _read(odb: pygit2.Odb, kind: str, oid: bytes) -> bytes:
    name = pygit2.Oid(raw=oid)
    found, size = odb.read_header(name)
    if found != _KINDS[kind] or size > _BYTES_MAX[kind]:
        raise AskGit
    return odb.read(name)[1]


def _say(found: Any) -> None:
    print(json.dumps(found), flush=True)  # noqa: T201 - the answer


def main() -> None:
    """Answer until the input ends."""
    end_with_parent()
    pygit2.settings.cache_max_size(_CACHE_BYTES_MAX)
    stores = ObjectStores()
    _say(None)
    for line in sys.stdin.buffer:
        _say(answer(stores, json.loads(line)))


if __name__ == "__main__":
    main()
