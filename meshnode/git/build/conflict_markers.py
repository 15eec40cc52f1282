"""Takes one side of each conflict that git has marked in a text, which gives what `git merge -X ours` or `-X theirs` gives.

    <<<<<<< <our commit>      No file of the two commits holds their ids, so these lines are git's own.
    =======                   This one may also be a line of the text.
    >>>>>>> <their commit>

The markers of a renamed file end in its paths, which may have line breaks; they are not read.

Source: git's xdiff/xmerge.c (`xdl_fill_merge_buffer`, `fill_conflict_hunk`).
"""

from __future__ import annotations

import re
from typing import Final

from meshnode.base.ids import ObjectId

_MIDDLE: Final = re.compile(rb"^=======\r?\n", re.MULTILINE)


def take_side(marked: bytes, commits: tuple[ObjectId, ObjectId], side: int, own: bytes) -> bytes | None:
    """Keep `side` (0: ours, 1: theirs) of each conflict in `marked`, a merge of two `commits`; `own` is that side's text.

    None where the markers leave a doubt, or there are none.
    """
    ours, theirs = (commit.encode() for commit in commits)
    pieces = re.split(rb"(?m)^(?:<<<<<<< %b|>>>>>>> %b)\r?\n" % (ours, theirs), marked)
    if len(pieces) == 1:
        return None
    for at in range(1, len(pieces), 2):
        sides = _MIDDLE.split(pieces[at], maxsplit=2)
        if len(sides) != 2:
            return None
        pieces[at] = sides[side]
    if not pieces[-1] and not own.endswith(b"\n"):  # git has ended the last line, as it ends a marker
        pieces[-2] = pieces[-2].removesuffix(b"\r\n" if marked.endswith(b"\r\n") else b"\n")
    return b"".join(pieces)
