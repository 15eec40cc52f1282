"""Remembers which branch has last moved on from a commit.

Who begins a branch, or tags what was built, names a commit that was a tip a moment ago. This is a hint where to look for it: the
branch may have been rewound since, or be that of another repository.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Final

from meshnode.base.ids import RefName
from meshnode.base.lru import LruCache
from meshnode.core.refs import RefEdit

TIPS_MAX: Final = 20_000
"""Of all replicas together, some 300 bytes each."""
EDITS_MAX: Final = 128
"""Of one round; a mirror that moves thousands of branches has nobody who builds on them at once."""
NAME_LENGTH_MAX: Final = 200


class FormerTips:
    """Those of all replicas of a node."""

    def __init__(self) -> None:
        self._names: LruCache[str, RefName] = LruCache(TIPS_MAX)

    def note(self, edits: Sequence[RefEdit]) -> None:
        """Note edits that were applied."""
        for edit in islice(edits, EDITS_MAX):
            if edit.old and edit.new and len(edit.name) <= NAME_LENGTH_MAX:
                self._names.put(edit.old, edit.name)

    def branches_of(self, oids: Iterable[str]) -> list[RefName]:
        """The references that may lead to some of these."""
        return [name for name in dict.fromkeys(map(self._names.peek, oids)) if name is not None]
