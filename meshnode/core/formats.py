"""The levels of what is stored, and what each of them brings.

    level 1   what the first release writes
    level 2   rounds and records say that somebody chose the default branch; leases say that a node still looks at its replicas
    level 3   repositories may have wide names (`base/repository_names.py`), and may follow another server (`core/mirrors.py`)
    level 4   nodes agree on keeping positions of users: one that does not know of it would break what others rely on
    level 5   a round may carry several writes, each with a request key and an actor of its own; deleted repositories are kept for a while
              (`core/soft_delete.py`); a node's last writes may be in its redo log alone (`git/disk/redo_log.py`)
    level 6   a fork's round does not list its references: each voter takes them from the parent (`core/inheritance.py`); every
              leader knows `CreateCommit`; page tokens of references name their repository

Every stored value says in "v" the lowest level that has all it says, so one without anything new stays readable for older
programs, byte for byte. A program reads every level up to the newest it knows, and refuses what is above.

The cluster has a level too: the highest that its nodes may write. It is raised when each of them runs a program that
knows the next one (`engine/orders/format_raise.py`), and from then on older programs are refused at their start.

Rule: whatever an older program would refuse, or drop when it writes the value again, begins with a new level here, and is
written only where `ClusterSettings.allows` it: a field, a value of an enumeration, a name that parsers used to refuse.
"""

from __future__ import annotations

from typing import Final

from meshnode.base.errors import Fact, NewerFormat
from meshnode.base.repository_names import is_plain

LEVEL_FIRST: Final = 1
CHOSEN_HEAD: Final = 2
LATER_LOOKS: Final = 2
WIDE_NAMES: Final = 3
MIRRORS: Final = 3
POSITIONS: Final = 4
SHARED_ROUNDS: Final = 5
SOFT_DELETES: Final = 5
REDO_LOG: Final = 5
INHERITED_REFS: Final = 6
WHOLE_COMMITS: Final = 6
LASTING_LISTINGS: Final = 6
LEVEL_NEWEST: Final = INHERITED_REFS


def level_of(name: str, *, is_head_chosen: bool = False) -> int:
    """The lowest level that has all that is said of a repository: its name, and who chose its default branch."""
    if not is_plain(name):
        return WIDE_NAMES
    return CHOSEN_HEAD if is_head_chosen else LEVEL_FIRST


def check_level(level: int, what: str, **facts: Fact) -> None:
    """Check that this program knows the level of something stored. Raises NewerFormat."""
    if level > LEVEL_NEWEST:
        raise NewerFormat(
            f"{what} has format level {level}, and this meshnode knows levels up to {LEVEL_NEWEST}; install a newer one",
            **facts,
        )
