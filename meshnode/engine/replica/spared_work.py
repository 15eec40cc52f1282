"""Upkeep that a replica is spared for a while, so that work which is due again and again takes only a part of the time."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from typing import Final

from meshnode.base.errors import MeshError
from meshnode.core.round import ReplicaKey
from meshnode.engine.ground.intervals import rest
from meshnode.engine.ground.site import Site

SPARED_FACTOR: Final = 10
"""Work is not done again for so many times as long as it took."""
SPARED_MAX_MS: Final = 600_000


class Work(Enum):
    """What a look at a replica may do."""

    PACKS = auto()
    GRAPH = auto()
    REFERENCES = auto()


class SparedWork:
    """The waits that are running; each ends by itself."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._waits: dict[tuple[ReplicaKey, Work], list[Collection[str]]] = {}
        """For each wait, the packs that are left out meanwhile."""

    def has(self, key: ReplicaKey, work: Work) -> bool:
        """Whether a wait is running."""
        return (key, work) in self._waits

    def packs(self, key: ReplicaKey) -> set[str]:
        """Names of the packs that are left out of combinations."""
        return {name for names in self._waits.get((key, Work.PACKS), ()) for name in names}

    def begin(
        self,
        key: ReplicaKey,
        work: Work,
        began_ms: int,
        packs: Collection[str] = (),
        then: Callable[[], None] | None = None,
    ) -> None:
        """Wait after work that began at `began_ms` (monotonic) and has ended now; `then` is called when the wait is over."""

        async def wait() -> None:
            await rest(self._site.clock, SPARED_FACTOR, since_ms=began_ms, most_ms=SPARED_MAX_MS)
            self._waits[key, work].remove(packs)
            if not self._waits[key, work]:
                del self._waits[key, work]
            if then:
                then()

        self._waits.setdefault((key, work), []).append(packs)
        self._site.supervisor.spawn("upkeep-spared", wait())

    @contextmanager
    def if_it_fails(self, key: ReplicaKey, work: Work, packs: Collection[str] = ()) -> Iterator[None]:
        """Begin a wait where the work inside fails: that may come at its very end, and cost as much as a success."""
        began_ms = self._site.clock.monotonic_ms()
        try:
            yield
        except MeshError:
            self.begin(key, work, began_ms, packs)
            raise
