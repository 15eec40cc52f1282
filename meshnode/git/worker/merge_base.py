"""Finds the merge base of two commits, and makes sure that git would name the same."""

from __future__ import annotations

from itertools import islice
from typing import Final

import pygit2

from meshnode.base.lru import LruCache
from meshnode.git.worker.ask_git import AskGit

COMMITS_MAX: Final = 4_000
"""Most commits that one side has beyond the base; git's compiled loop is faster with more."""

_WALKED: Final[LruCache[tuple[str, str], frozenset[pygit2.Oid]]] = LruCache(
    5 * COMMITS_MAX, weigh=lambda _, commits: len(commits) + 4
)
"""Merges into one branch walk from its tip again and again; ids say what is found, in whichever repository."""


def merge_base(repository: pygit2.Repository, ours: str, theirs: str) -> str:
    """The only best common ancestor. Raises AskGit: there are several, of which git chooses, or none is found.

    libgit2 believes the dates of commits, and with wrong ones may find something older, or nothing. What it found is the
    only base if nothing else is in both: a walk may list too much then, never too little.
    """
    found = repository.merge_base(ours, theirs)
    if found is None:
        raise AskGit
    base = str(found)
    if base not in {ours, theirs} and not _beyond(repository, base, ours).isdisjoint(_beyond(repository, base, theirs)):
        raise AskGit
    return base


def _beyond(repository: pygit2.Repository, base: str, tip: str) -> frozenset[pygit2.Oid]:
    """What a commit has that `base` has not, and perhaps more. Raises AskGit."""
    found = _WALKED.get((base, tip))
    if found is None:
        walk = repository.walk(tip)
        walk.hide(base)
        found = frozenset([commit.id for commit in islice(walk, COMMITS_MAX)])
        if next(walk, None) is not None:
            raise AskGit
        _WALKED.put((base, tip), found)
    return found
