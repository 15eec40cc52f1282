"""Following the entries below a prefix: all once, then what changes, and nothing while nothing does."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from meshnode.base.errors import CatalogUnavailable
from meshnode.base.ids import NodeId
from meshnode.catalog.memory import CatalogCall, MemoryCatalog, Moment
from meshnode.engine.ground.entry_feed import BUSY_GATHER_MS, BUSY_PAUSE_MS, FULL_MS, GATHER_MS, PAGE, EntryFeed
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.ports import Delete, Put
from tests.sim.virtual_time import VirtualClock, run_virtual
from tests.unit.engine.sites import a_site

SOON_MS = 1_000


class Follower:
    """Keeps what it is told."""

    def __init__(self) -> None:
        self.known: dict[str, bytes] = {}
        self.taken: list[str] = []
        self.readings = 0
        self.is_complete = False

    def restarted(self) -> None:
        self.is_complete = False

    def took(self, key: str, value: bytes | None) -> None:
        self.taken.append(key)
        if value is None:
            self.known.pop(key, None)
        else:
            self.known[key] = value

    def completed(self) -> None:
        self.readings += 1
        self.is_complete = True


class Scene:
    """A catalog, one that follows it, and the calls that this takes."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.catalog = MemoryCatalog(clock=self.clock)
        self.follower = Follower()
        self.calls: list[CatalogCall] = []
        self.is_away = self.is_busy = False
        self.supervisor = Supervisor()

    async def hook(self, call: CatalogCall) -> None:
        if call.moment is Moment.BEFORE and call.operation in {"get", "range"}:
            self.calls.append(call)
            if self.is_away:
                raise CatalogUnavailable("away")

    async def put(self, **entries: str) -> None:
        await self.catalog.transact([], [Put(f"things/{name}", value.encode()) for name, value in entries.items()])

    def start(self) -> None:
        site = a_site(
            NodeId("n1"), catalog=self.catalog.client(self.hook), clock=self.clock, supervisor=self.supervisor
        )
        EntryFeed(site=site, prefix="things/", followers=(self.follower,), is_busy=lambda: self.is_busy).start()


def play(story: Callable[[Scene], Awaitable[None]]) -> None:
    async def run() -> None:
        scene = Scene()
        try:
            await story(scene)
        finally:
            await scene.supervisor.close()

    run_virtual(run())


def test_everything_is_read_once_a_page_at_a_time_and_then_nothing_while_it_rests() -> None:
    async def story(scene: Scene) -> None:
        for number in range(2 * PAGE + 1):
            await scene.put(**{f"{number:05d}": "x"})
        await scene.catalog.transact([], [Put("others/1", b"x")])
        scene.start()
        await scene.clock.sleep(SOON_MS)
        assert (len(scene.follower.known), scene.follower.readings) == (2 * PAGE + 1, 1)
        assert len(scene.calls) == 3
        await scene.clock.sleep(3_600_000)
        assert len(scene.calls) == 3, "an hour of rest costs no read"

    play(story)


def test_the_first_reading_gives_way_while_the_node_is_busy() -> None:
    async def story(scene: Scene) -> None:
        for number in range(2 * PAGE + 1):
            await scene.put(**{f"{number:05d}": "x"})
        scene.is_busy = True
        scene.start()
        await scene.clock.sleep(BUSY_PAUSE_MS - 1)
        assert len(scene.follower.known) == PAGE
        scene.is_busy = False
        await scene.clock.sleep(BUSY_PAUSE_MS // 2)
        assert scene.follower.is_complete

    play(story)


def test_a_busy_node_reads_an_entry_that_keeps_changing_less_often_and_misses_no_last_change() -> None:
    async def story(scene: Scene) -> None:
        scene.start()
        await scene.clock.sleep(SOON_MS)
        scene.is_busy = True
        for number in range(10):
            await scene.put(one=str(number))
            await scene.clock.sleep(BUSY_GATHER_MS // 5 + 1)
        assert scene.follower.taken == 2 * ["things/one"]
        assert scene.follower.known["things/one"] == b"9"

    play(story)


def test_an_entry_that_changes_many_times_in_a_moment_is_read_once() -> None:
    async def story(scene: Scene) -> None:
        await scene.put(one="old", two="old")
        scene.start()
        await scene.clock.sleep(SOON_MS)
        scene.follower.taken.clear()
        for number in range(20):
            await scene.put(one=str(number))
        await scene.clock.sleep(GATHER_MS + SOON_MS)
        assert scene.follower.taken == ["things/one"]
        assert scene.follower.known["things/one"] == b"19"
        await scene.catalog.transact([], [Delete("things/two")])
        await scene.clock.sleep(SOON_MS)
        assert list(scene.follower.known) == ["things/one"]

    play(story)


def test_what_changed_while_the_catalog_was_away_is_found_when_it_is_back() -> None:
    async def story(scene: Scene) -> None:
        await scene.put(one="old")
        scene.start()
        await scene.clock.sleep(SOON_MS)
        scene.is_away = True
        await scene.put(one="new")
        await scene.clock.sleep(30_000)
        assert scene.follower.known["things/one"] == b"old"
        scene.is_away = False
        await scene.clock.sleep(15_000)
        assert scene.follower.known["things/one"] == b"new"
        assert scene.follower.readings == 1, "what rests was not read again"

    play(story)


def test_what_no_hint_told_of_is_found_within_a_day() -> None:
    async def story(scene: Scene) -> None:
        await scene.put(one="old")
        scene.start()
        await scene.clock.sleep(SOON_MS)
        watchers = scene.catalog._store.watchers
        kept = watchers[:]
        watchers.clear()  # the hint is lost without a word
        await scene.put(one="new")
        watchers.extend(kept)
        await scene.clock.sleep(FULL_MS // 2)
        assert scene.follower.known["things/one"] == b"old"
        await scene.clock.sleep(FULL_MS // 2)
        assert scene.follower.known["things/one"] == b"new"

    play(story)
