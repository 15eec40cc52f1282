"""One party's flood keeps no other out, and none waiting for long: parties are served by turns, and what is full still takes those
who have little in it. A party is whoever asks: a user, an application.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable
from itertools import chain, zip_longest
from typing import Final, Generic, TypeVar

T = TypeVar("T")

LITTLE: Final = 16
"""A party has little where it has less than one in so many of what may be in."""
SPARE: Final = 4
"""Such parties have one more between them for each so many."""


def has_room(total: int, own: int, most: int) -> bool:
    """Whether one more may come in of a party that has `own` of the `total`."""
    return total < most or (own * LITTLE < most and total < most + most // SPARE)


def by_turns(items: Iterable[T], party_of: Callable[[T], str]) -> list[T]:
    """The first of each party, then the second of each, and so on."""
    parties: dict[str, list[T]] = {}
    for item in items:
        parties.setdefault(party_of(item), []).append(item)
    return [item for item in chain.from_iterable(zip_longest(*parties.values())) if item is not None]


class Headcount:
    """How many are in."""

    def __init__(self) -> None:
        self.total = 0
        self._parties: dict[str, int] = {}

    def has_room(self, party: str, most: int) -> bool:
        """Whether one more of the party may come in."""
        return has_room(self.total, self._parties.get(party, 0), most)

    def enter(self, party: str, most: int) -> bool:
        """Count one more, where there is room."""
        if not self.has_room(party, most):
            return False
        self._parties[party] = self._parties.get(party, 0) + 1
        self.total += 1
        return True

    def leave(self, party: str) -> None:
        """Count one less."""
        self.total -= 1
        if own := self._parties.pop(party) - 1:
            self._parties[party] = own


class FairLine(Generic[T]):
    """Those who wait; each party's keep their order."""

    def __init__(self) -> None:
        self._parties: OrderedDict[str, OrderedDict[T, None]] = OrderedDict()
        """The next one first; none is empty."""
        self._total = 0

    def __len__(self) -> int:
        return self._total

    def count(self, party: str) -> int:
        """How many of the party wait."""
        return len(self._parties.get(party, ()))

    def has_room(self, party: str, most: int) -> bool:
        """Whether one more of the party may wait."""
        return has_room(self._total, self.count(party), most)

    def append(self, party: str, item: T, *, is_first: bool = False) -> None:
        """Put it behind the others of its party, or before them."""
        own = self._parties.setdefault(party, OrderedDict())
        own[item] = None
        if is_first:
            own.move_to_end(item, last=False)
        self._total += 1

    def discard(self, party: str, item: T) -> None:
        """Take it out, if it is still there."""
        own = self._parties.get(party)
        if own is not None and item in own:
            del own[item]
            self._total -= 1
            if not own:
                del self._parties[party]

    def pop(self) -> T:
        """Take out the next one; its party goes to the end."""
        party, own = self._parties.popitem(last=False)
        item, _ = own.popitem(last=False)
        if own:
            self._parties[party] = own
        self._total -= 1
        return item
