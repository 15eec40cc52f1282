"""Measuring peers: the best of a window, peers that go and come back, accounts that are told when they are news."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from meshnode.base.errors import CatalogUnavailable, PeerUnavailable
from meshnode.base.ids import NodeId
from meshnode.catalog.memory import CatalogCall, MemoryCatalog
from meshnode.config import ReplicationSettings
from meshnode.core.keys import ROUND_TRIPS, round_trips_key
from meshnode.core.round_trips import LOSES_LONG, decode_report, encode_report
from meshnode.engine.ground import round_trips
from meshnode.engine.ground.cut_off import CutOff
from meshnode.engine.ground.own_clock import OwnClock
from meshnode.engine.ground.round_trips import (
    AT_ONCE,
    FIRST_SAMPLES,
    LONG_EVERY,
    PEERS_MAX,
    SAMPLES_MAX,
    RoundTrips,
    is_news,
    ring_of,
)
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.ports import Put
from meshnode.telemetry.metrics import Metrics
from tests.unit.engine.ground.test_cut_off import report as report_of
from tests.unit.engine.moves.test_catalog_gc import HandClock
from tests.unit.rpc.fakes import FakeMembership, SystemClock, SystemEntropy, node_entry
from tests.unit.wire.samples import N1, N2, N3

CONNECT_S = 0.1
N4 = NodeId("n4")


class Network:
    """Peers that are so many milliseconds away, or not there; time passes only here."""

    def __init__(self, **ways_ms: float | None) -> None:
        self.ways_ms: dict[str, float | None] = ways_ms
        self.now = 0.0
        self.running = self.most = 0
        self.connected: set[NodeId] = set()
        self.long_calls = 0
        self.loses_long = False

    async def ping(self, node: NodeId, *, is_long: bool = False) -> None:
        self.long_calls += is_long
        self.running += 1
        self.most = max(self.most, self.running)
        try:
            await asyncio.sleep(0)
            way_ms = self.ways_ms.get(node, 1.0)
            if way_ms is None:
                raise PeerUnavailable("not there", node=node, is_untouched=True)
            if is_long and self.loses_long:
                raise PeerUnavailable("no answer", node=node)
            self.now += way_ms / 1_000 + (0 if node in self.connected else CONNECT_S)
            self.connected.add(node)
        finally:
            self.running -= 1


def trips_of(network: Network, membership: FakeMembership, catalog: MemoryCatalog, metrics: Metrics) -> RoundTrips:
    return RoundTrips(
        own=N1,
        membership=membership,
        catalog=catalog,
        ping=network.ping,
        clock=SystemClock(),
        own_clock=OwnClock(SystemClock()),
        cut_off=CutOff(catalog=catalog, membership=membership),
        entropy=SystemEntropy(),
        supervisor=Supervisor(),
        settings=ReplicationSettings(),
        metrics=metrics,
        now_s=lambda: network.now,
    )


async def test_the_best_of_the_window_and_the_median_are_told_and_counted() -> None:
    network, membership = Network(), FakeMembership({N1: node_entry(N1), N2: node_entry(N2)})
    metrics = Metrics(node="n1", version="0.1.0")
    trips = trips_of(network, membership, MemoryCatalog(), metrics)
    network.ways_ms["n2"] = 9.0
    (first,) = (await trips.measure_once()).trips
    assert (first.min_us, first.samples) == (9_000, FIRST_SAMPLES), "what it takes to connect is no part of the way"
    for way_ms in (2.0, 4.0, 5.0, 3.0):
        network.ways_ms["n2"] = way_ms
        await trips.measure_once()
    (trip,) = trips.report().trips
    assert (trip.peer, trip.min_us, trip.median_us, trip.samples) == ("n2", 2_000, 5_000, FIRST_SAMPLES + 4)
    assert 'meshnode_peer_round_trip_seconds{peer="n2"} 0.002' in metrics.render().decode()
    network.ways_ms["n2"] = 30.0
    for _ in range(SAMPLES_MAX):
        await trips.measure_once()
    (trip,) = trips.report().trips
    assert (trip.min_us, trip.samples) == (30_000, SAMPLES_MAX), "what was better once is forgotten"


async def test_a_peer_that_goes_is_told_with_since_when_and_starts_anew_when_it_is_back() -> None:
    network, membership = Network(n2=None), FakeMembership({N1: node_entry(N1), N2: node_entry(N2)})
    metrics = Metrics(node="n1", version="0.1.0")
    trips = trips_of(network, membership, MemoryCatalog(), metrics)
    await trips.measure_once()
    (gone,) = trips.report().trips
    await trips.measure_once()
    (still,) = trips.report().trips
    assert gone.unreachable_since_ms == still.unreachable_since_ms > 0
    assert ("not there" in gone.reason, gone.min_us) == (True, 0)
    assert 'meshnode_peer_unreachable{peer="n2"} 1.0' in metrics.render().decode()
    network.ways_ms["n2"] = 3.0
    await trips.measure_once()
    (back,) = trips.report().trips
    assert (back.unreachable_since_ms, back.reason, back.min_us) == (0, "", 3_000)
    del membership.entries[N2]
    await trips.measure_once()
    assert trips.report().trips == ()
    assert 'peer="n2"' not in metrics.render().decode()


async def test_a_peer_is_not_reached_while_long_calls_are_lost_and_gets_few_while_all_is_well() -> None:
    network, membership = Network(), FakeMembership({N1: node_entry(N1), N2: node_entry(N2)})
    trips = trips_of(network, membership, MemoryCatalog(), Metrics(node="n1", version="0.1.0"))

    async def reason() -> str:
        (trip,) = (await trips.measure_once()).trips
        assert bool(trip.unreachable_since_ms) == bool(trip.reason)
        return trip.reason

    network.loses_long = True
    assert [await reason(), await reason()] == [LOSES_LONG] * 2
    network.ways_ms["n2"] = None
    assert "not there" in await reason()
    network.ways_ms["n2"], network.loses_long, network.long_calls = 1.0, False, 0
    assert ([await reason() for _ in range(LONG_EVERY)], network.long_calls) == ([""] * LONG_EVERY, 1)
    network.loses_long = True
    assert await reason() == LOSES_LONG


async def test_while_one_peer_is_away_the_others_get_long_calls_too() -> None:
    network, membership = Network(), FakeMembership({node: node_entry(node) for node in (N1, N2, N3)})
    trips = trips_of(network, membership, MemoryCatalog(), Metrics(node="n1", version="0.1.0"))
    await trips.measure_once()
    network.ways_ms["n2"], network.loses_long = None, True
    await trips.measure_once()
    assert (await trips.measure_once()).trips[1].reason == LOSES_LONG


@pytest.mark.parametrize(("silent", "is_isolated"), [(("n2", "n3", "n4", "n5"), True), (("n3", "n4", "n5"), False)])
async def test_a_node_on_the_smaller_side_of_a_split_is_not_isolated(silent, is_isolated: bool) -> None:
    """Repositories with most of their replicas on that side can be written only there."""
    membership = FakeMembership({node: node_entry(node) for node in (N1, N2, N3, N4, NodeId("n5"))})
    catalog, told = MemoryCatalog(), []
    trips = trips_of(Network(**dict.fromkeys(silent)), membership, catalog, Metrics(node="n1", version="0.1.0"))
    trips.on_isolation = told.append
    better = replace(await trips.measure_once(), node=N3, trips=())
    await catalog.transact([], [Put(round_trips_key(N3), encode_report(better))])
    for _ in range(2):
        await trips.measure_once()
    assert trips.check()[0]
    assert ("cut off" in told[-1]) == is_isolated


async def test_the_own_clock_is_judged_by_what_peers_said_last() -> None:
    membership = FakeMembership({node: node_entry(node) for node in (N1, N2, N3)})
    trips = trips_of(Network(), membership, MemoryCatalog(), Metrics(node="n1", version="0.1.0"))
    await trips.greet()
    assert trips.own_clock.is_doubted(), "a greeting does not wait for answers"
    early, away = PeerUnavailable("not believed", caller_ahead_ms=200_000), PeerUnavailable("not there")
    for answers, verdict in (
        ({N2: early, N3: early}, (True, True)),
        ({N2: early, N3: away}, (True, False)),
        ({N2: early, N3: None}, (False, False)),
        ({N2: away, N3: away}, (False, False)),
    ):

        async def ping(node: NodeId, answers=answers, **_) -> None:
            if answers[node] is not None:
                raise answers[node]

        trips.ping = ping
        await trips.measure_once()
        assert (trips.stands_aside(), bool(trips.check()[0])) == verdict


async def test_a_node_that_is_cut_off_says_so_and_looks_again_soon_however_long_the_interval(monkeypatch) -> None:
    monkeypatch.setattr(round_trips, "UNWELL_MS", 1)
    network, catalog = Network(n2=None, n3=None), MemoryCatalog()
    fresh = replace(report_of(N2, N1), at_ms=SystemClock().wall_ms() + 3_600_000)  # however slow this machine is
    await catalog.transact([], [Put(round_trips_key(N2), encode_report(fresh))])
    trips = trips_of(network, FakeMembership(), catalog, Metrics(node="n1", version="0.1.0"))
    trips.settings = ReplicationSettings(round_trip_interval_ms=3_600_000)
    told, note = asyncio.Queue(), trips.cut_off.note

    async def noted(report) -> None:
        await note(report)
        told.put_nowait((len(trips.check()[0]), trips.stands_aside()))
        if trips.check()[0]:
            network.ways_ms.clear()

    trips.cut_off.note = noted
    trips.start()
    assert [await told.get() for _ in range(3)] == [(0, False), (1, True), (0, False)]
    await trips.supervisor.close()


async def test_peers_that_start_at_the_same_time_are_asked_again_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(round_trips, "AGAIN_MS", 1)
    network, membership = Network(n2=None), FakeMembership({node: node_entry(node) for node in (N1, N2, N3)})
    trips = trips_of(network, membership, MemoryCatalog(), Metrics(node="n1", version="0.1.0"))
    await trips.measure_once()
    assert await trips.ask_missing_again()
    assert [trip.unreachable_since_ms > 0 for trip in trips.report().trips] == [True, False]
    network.ways_ms["n2"] = 3.0
    assert await trips.ask_missing_again()
    assert [(trip.unreachable_since_ms, trip.samples) for trip in trips.report().trips] == [(0, FIRST_SAMPLES)] * 2
    assert not await trips.ask_missing_again(), "nobody is missing"
    network.ways_ms["n2"] = None
    await trips.measure_once()
    monkeypatch.setattr(round_trips, "STARTING_MS", 0)
    assert not await trips.ask_missing_again(), "it is away for longer than a start takes"


async def test_a_clock_that_is_set_back_does_not_make_a_dead_peer_one_that_just_starts() -> None:
    trips = trips_of(Network(n2=None), FakeMembership(), MemoryCatalog(), Metrics(node="n1", version="0.1.0"))
    trips.clock = clock = HandClock()
    await trips.measure_once()
    clock.wall, clock.monotonic = clock.wall - 3_600_000, clock.monotonic + round_trips.STARTING_MS
    assert not await trips.ask_missing_again()


async def test_a_start_greets_every_peer_and_waits_for_none_that_is_away(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(round_trips, "GREETING_MS", 20)
    network, silent = Network(n2=None), asyncio.Event()
    membership = FakeMembership({node: node_entry(node) for node in (N1, N2, N3, N4)})
    trips = trips_of(network, membership, MemoryCatalog(), Metrics(node="n1", version="0.1.0"))

    async def ping(node: NodeId) -> None:
        await network.ping(node)
        if node == N4:
            await silent.wait()

    trips.ping = ping
    await trips.greet()
    assert (network.connected, trips.report().trips) == ({N3, N4}, ())


async def test_few_calls_run_at_once_and_large_clusters_are_covered_in_a_ring() -> None:
    nodes = [NodeId(f"n{number:04d}") for number in range(200)]
    membership = FakeMembership({node: node_entry(node) for node in nodes})
    network = Network()
    trips = trips_of(network, membership, MemoryCatalog(), Metrics(node="n1", version="0.1.0"))
    trips.own = nodes[180]
    report = await trips.measure_once()
    assert len(report.trips) == PEERS_MAX
    assert network.most == AT_ONCE
    asked = [peer for node in nodes for peer in ring_of(node, nodes)]
    assert {asked.count(node) for node in nodes} == {PEERS_MAX}, "everyone is asked by equally many"
    assert ring_of(N2, [N3, N1, N2]) == [N3, N1]


async def test_an_account_is_told_when_it_is_news_and_a_catalog_that_is_away_is_no_matter() -> None:
    network, catalog = Network(), MemoryCatalog()
    membership = FakeMembership({N1: node_entry(N1), N2: node_entry(N2)})
    trips = trips_of(network, membership, catalog, Metrics(node="n1", version="0.1.0"))

    async def away(_: CatalogCall) -> None:
        raise CatalogUnavailable("away")

    catalog.hook = away
    await trips.tell(await trips.measure_once())
    catalog.hook = None
    assert await catalog.range(ROUND_TRIPS) == []
    await trips.tell(await trips.measure_once())
    (first,) = await catalog.range(ROUND_TRIPS)
    await trips.tell(await trips.measure_once())
    (same,) = await catalog.range(ROUND_TRIPS)
    assert first.revision == same.revision
    network.ways_ms["n2"] = None
    await trips.tell(await trips.measure_once())
    (news,) = await catalog.range(ROUND_TRIPS)
    assert decode_report(news.value).trips[0].unreachable_since_ms


@pytest.mark.parametrize(
    ("before_ms", "after_ms", "expected"), [(2, 2.5, False), (2, 4, True), (40, 45, False), (40, 60, True)]
)
async def test_small_changes_are_no_news(before_ms: float, after_ms: float, expected: bool) -> None:
    reports = []
    for way_ms in (before_ms, after_ms):
        network = Network(n2=way_ms)
        membership = FakeMembership({N1: node_entry(N1), N2: node_entry(N2)})
        trips = trips_of(network, membership, MemoryCatalog(), Metrics(node="n1", version="0.1.0"))
        reports.append(await trips.measure_once())
    assert is_news(*reports) is expected


async def test_only_a_peer_that_outlives_its_lease_without_answering_is_told_as_unreached() -> None:
    network, membership, clock, told = Network(n2=None, n3=None), FakeMembership(), HandClock(), []
    trips = trips_of(network, membership, MemoryCatalog(), Metrics(node="n1", version="0.1.0"))
    trips.clock, trips.on_unreached = clock, told.append

    async def after_a_lease(*offline: NodeId) -> set[NodeId]:
        clock.monotonic += trips.settings.lease_ms
        membership.offline = frozenset(offline)
        await trips.measure_once()
        return told[-1]

    assert [await after_a_lease(), await after_a_lease(), await after_a_lease(N3)] == [set(), set(), {N2}]
    assert await after_a_lease() == {N2}, "one that has just started counts anew"
    network.ways_ms["n2"] = 1.0
    assert [await after_a_lease(), await after_a_lease()] == [set(), {N3}]
