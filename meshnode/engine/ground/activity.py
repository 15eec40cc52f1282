"""What this node is doing, for health checks, status and a graceful stop. Implements `ports.Activity`."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final
from weakref import WeakValueDictionary

from meshnode.base.lru import LruCache
from meshnode.core.round import ReplicaKey
from meshnode.ports import CatalogRoom, Clock, RepairProgress, ReplicaTrouble, Trouble

SelfCheck = Callable[[], tuple[Sequence[str], Sequence[str]]]
"""What keeps others from working with this node, and what soon will; each with what to do. Quick: asked all the time."""

BUSY_WRITES: Final = 20
SERVING_MS: Final = 2_000
"""How long after a read or a write a node counts as serving users."""
FULL_MS: Final = 60_000
"""How long a disk counts as full after it was found so: a write that is repeated within that time has another leader."""
GONE_MAX: Final = 10_000
"""Replicas that are remembered when they have gone: more than go while a message is on its way."""
_LONG_MS: Final = 86_400_000
"""A time longer than anything that a draining node lets go on."""


class Copy:
    """What a node has of a repository until that is set aside or dropped; another may take its place."""

    is_gone = False


class NodeActivity:
    """Counters and facts; the engine writes them, servers read them."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._is_started = False
        self._is_stopping = False
        self._resting_since_ms: int | None = None
        self._worked_ms: deque[int] = deque(maxlen=BUSY_WRITES)
        self._written_ms: int | None = None
        self._read_ms: int | None = None
        self._full_ms: int | None = None
        self.stall = ""
        """Why the disk takes no writes just now (`engine/replica/disk_watch.py`); "" where it does."""
        self.isolation = ""
        """Why no peer can be called from here just now, though others do better (`engine/ground/round_trips.py`); else ""."""
        self.catalog_room = CatalogRoom()
        """What the catalog said when it was last asked (`app/health.py`)."""
        self.copies_set_aside = 0
        self._counters: list[Callable[[], int]] = []
        self._work_counters: list[Callable[[], int]] = []
        self._repairs: dict[ReplicaKey, RepairProgress] = {}
        self._consistent_since: dict[ReplicaKey, int] = {}
        self._gone: LruCache[ReplicaKey, bool] = LruCache(GONE_MAX)
        self._checks: list[SelfCheck] = []
        self._copies: WeakValueDictionary[ReplicaKey, Copy] = WeakValueDictionary()
        self._troubles: dict[tuple[ReplicaKey, Trouble], ReplicaTrouble] = {}

    # ------------------------------------------------------------ ports.Activity

    def is_ready(self) -> bool:
        """Start-up checks are done and no stop is under way."""
        return self._is_started and not self._is_stopping

    def is_stopping(self) -> bool:
        """A stop is under way: everything new is refused, except from nodes that finish what they began."""
        return self._is_stopping

    def is_draining(self) -> bool:
        """New work is refused, by a stop or because the node's wanted state says so."""
        return self._is_stopping or self._resting_since_ms is not None

    def resting_ms(self) -> int:
        """How long an operator has wanted this node out of service; 0 where nobody does."""
        since_ms = self._resting_since_ms
        return 0 if since_ms is None else max(1, self._clock.monotonic_ms() - since_ms)

    def is_drained(self) -> bool:
        """New work is refused, and none is under way any more."""
        return self.is_draining() and not any(count() for count in self._work_counters)

    def problems(self) -> list[str]:
        """Why nobody can work with this node although it runs, each with what to do; none where it is fit."""
        return [problem for check in self._checks for problem in check()[0]]

    def warnings(self) -> list[str]:
        """What will become a problem, each with what to do."""
        return [warning for check in self._checks for warning in check()[1]]

    def is_catalog_full(self) -> bool:
        """Whether the catalog had no room for writes when this node last asked."""
        return self.catalog_room.is_full

    def repairs(self) -> list[RepairProgress]:
        """Repairs running now."""
        return list(self._repairs.values())

    def troubles(self) -> list[ReplicaTrouble]:
        """What is wrong with replicas on this node, oldest first."""
        return sorted(self._troubles.values(), key=lambda trouble: trouble.since_ms)

    def requests_in_flight(self) -> int:
        """Requests being served."""
        return sum(count() for count in self._counters)

    def consistent_since_ms(self, key: ReplicaKey) -> int:
        """Wall clock from which this replica has been consistent without a break; 0 where it is not."""
        return self._consistent_since.get(key, 0)

    # ------------------------------------------------------------ for the engine and the servers

    def note_started(self) -> None:
        """Start-up checks are done."""
        self._is_started = True

    def note_stopping(self) -> None:
        """Refuse new work from now on, for good."""
        self._is_stopping = True

    def note_resting(self, *, is_resting: bool) -> None:
        """Refuse new work for as long as an operator wants it so."""
        if not is_resting:
            self._resting_since_ms = None
        elif self._resting_since_ms is None:
            # A node that starts out of service never began anything that it would have to finish.
            self._resting_since_ms = self._clock.monotonic_ms() - (0 if self._is_started else _LONG_MS)

    def note_isolation(self, reason: str) -> None:
        """See `isolation`."""
        self.isolation = reason

    def note_full(self) -> None:
        """The disk had no room for a write, or has hardly any."""
        self._full_ms = self._clock.monotonic_ms()

    def is_full(self) -> bool:
        """Whether it was so lately."""
        return self._full_ms is not None and self._clock.monotonic_ms() < self._full_ms + FULL_MS

    def is_stalled(self) -> bool:
        """Whether the disk hangs or fails."""
        return bool(self.stall)

    def check_with(self, check: SelfCheck) -> None:
        """Have what a part of this node finds wrong with it in `problems` and `warnings`."""
        self._checks.append(check)

    def count_with(self, counter: Callable[[], int]) -> None:
        """Have a server's count of running requests in `requests_in_flight`."""
        self._counters.append(counter)

    def wait_for(self, counter: Callable[[], int]) -> None:
        """Call this node drained only where `counter` says 0: work of the kind that a draining node does not begin."""
        self._work_counters.append(counter)

    def note_write(self, count: int = 1) -> None:
        """Note that this node takes part in a write just now, or in several that share a round."""
        self._written_ms = self._clock.monotonic_ms()
        self._worked_ms.extend([self._written_ms] * count)

    def note_catch_up(self) -> None:
        """Note that another node asks for writes that it has missed: as urgent as they were, though no user waits."""
        self._worked_ms.append(self._clock.monotonic_ms())

    def has_written_within(self, time_ms: int) -> bool:
        """Whether it did so lately."""
        return self._written_ms is not None and self._clock.monotonic_ms() - self._written_ms < time_ms

    def note_read(self) -> None:
        """Note that a replica is opened for a read just now."""
        self._read_ms = self._clock.monotonic_ms()

    def serves_users(self) -> bool:
        """Whether somebody has read or written here within `SERVING_MS`."""
        has_read = self._read_ms is not None and self._clock.monotonic_ms() - self._read_ms < SERVING_MS
        return has_read or self.has_written_within(SERVING_MS)

    def is_busy(self) -> bool:
        """Whether it took part in `BUSY_WRITES` within the last second, catch-ups of others counted."""
        return len(self._worked_ms) == BUSY_WRITES and self._clock.monotonic_ms() - self._worked_ms[0] < 1_000

    def note_repair(self, progress: RepairProgress) -> None:
        """Show a repair's progress."""
        self._repairs[progress.key] = progress
        self._consistent_since.pop(progress.key, None)

    def note_repair_over(self, key: ReplicaKey) -> None:
        """Take a repair off the list."""
        self._repairs.pop(key, None)

    def note_consistent(self, key: ReplicaKey) -> None:
        """Note that the replica matches its record; the first note counts."""
        self._consistent_since.setdefault(key, self._clock.wall_ms())
        self.end_trouble(key, Trouble.LISTED)
        self.end_trouble(key, Trouble.BLOCKED)

    def note_inconsistent(self, key: ReplicaKey) -> None:
        """Note that the replica does not match its record."""
        self._consistent_since.pop(key, None)

    def note_damaged(self, key: ReplicaKey, reason: str = "") -> bool:
        """Note that the replica must not be used until it is out of the way; False where that was known."""
        is_known = self.is_damaged(key)
        self.note_inconsistent(key)
        if not is_known:
            self.note_trouble(key, Trouble.DAMAGED, reason)
        return not is_known

    def note_set_aside(self, key: ReplicaKey) -> None:
        """Note that the damaged copy is out of the way."""
        self.copies_set_aside += 1
        self._end_copy(key)
        self.end_trouble(key, Trouble.DAMAGED)

    def copy_of(self, key: ReplicaKey) -> Copy:
        """The copy that is here now, for whoever acts later on what was found in it."""
        return self._copies.setdefault(key, Copy())

    def _end_copy(self, key: ReplicaKey) -> None:
        if (copy := self._copies.pop(key, None)) is not None:
            copy.is_gone = True

    def is_damaged(self, key: ReplicaKey) -> bool:
        """Whether the replica must not be used."""
        known = self.trouble_of(key, Trouble.DAMAGED)
        return known is not None and not known.is_serving

    def trouble_of(self, key: ReplicaKey, trouble: Trouble) -> ReplicaTrouble | None:
        """What is known of this trouble of a replica; None where it has none."""
        return self._troubles.get((key, trouble)) if self._troubles else None

    def note_trouble(self, key: ReplicaKey, trouble: Trouble, reason: str, *, is_serving: bool = False) -> None:
        """Note what is wrong with a replica; it is so since the first note."""
        known = self.trouble_of(key, trouble)
        self._troubles[key, trouble] = ReplicaTrouble(
            key=key,
            trouble=trouble,
            reason=reason,
            since_ms=self._clock.wall_ms() if known is None else known.since_ms,
            is_serving=is_serving,
        )

    def end_trouble(self, key: ReplicaKey, trouble: Trouble) -> None:
        """Note that this is over. Idempotent."""
        if self._troubles:
            self._troubles.pop((key, trouble), None)

    def was_here(self, key: ReplicaKey) -> bool:
        """Whether the replica is consistent, or was when it went a short while ago."""
        return key in self._consistent_since or bool(self._gone.peek(key))

    def note_gone(self, key: ReplicaKey) -> None:
        """Note that this node has no replica any more, nor should it."""
        self._end_copy(key)
        if key in self._consistent_since:
            self._gone.put(key, True)
        self.note_inconsistent(key)
        for trouble in Trouble:
            self.end_trouble(key, trouble)
