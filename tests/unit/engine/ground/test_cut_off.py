"""A node stands aside where it is cut off and others are not."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshnode.base.errors import CatalogUnavailable, Forbidden
from meshnode.catalog.memory import MemoryCatalog
from meshnode.core.keys import round_trips_key
from meshnode.core.round_trips import STALE_MS, RoundTrip, RoundTripReport, encode_report
from meshnode.engine.ground.cut_off import CutOff
from meshnode.ports import Put
from tests.unit.rpc.fakes import FakeMembership
from tests.unit.wire.samples import N1, N2, N3


def report(node, *silent):
    peers = [peer for peer in (N1, N2, N3) if peer != node]
    trips = [
        RoundTrip(peer=peer, min_us=0, median_us=0, samples=0, unreachable_since_ms=int(peer in silent))
        for peer in peers
    ]
    return RoundTripReport(node=node, at_ms=STALE_MS + 1, trips=tuple(trips))


ALONE, WELL = report(N1, N2, N3), report(N1)
TOGETHER = {N2: encode_report(report(N2, N1)), N3: encode_report(report(N3, N1))}


async def n1_with(told, offline=()):
    catalog = MemoryCatalog()
    await catalog.transact([], [Put(round_trips_key(node), value) for node, value in told.items()])
    return CutOff(catalog=catalog, membership=FakeMembership(offline=frozenset(offline)))


async def test_it_is_so_from_the_second_finding_in_a_row_until_the_first_that_is_none():
    cut_off, problems = await n1_with(TOGETHER), []
    for own in (ALONE, WELL, ALONE, ALONE, report(N1, N2)):
        await cut_off.note(own)
        assert cut_off.is_suspected() == (own is ALONE)
        problems.append([text.partition(":")[0] for text in cut_off.problems()])
    assert problems == [[], [], [], ["it is cut off from n2, n3"], []]


@pytest.mark.parametrize(
    ("told", "offline"),
    [
        pytest.param(TOGETHER, (N2, N3), id="the others are dead"),
        pytest.param(TOGETHER, (N3,), id="it is one against one"),
        pytest.param(
            {N2: encode_report(report(N2, N1, N3)), N3: encode_report(report(N3, N1, N2))}, (), id="all are alone"
        ),
        pytest.param({N2: encode_report(replace(report(N2), at_ms=0))}, (), id="what is told is old"),
        pytest.param({N2: b"{}"}, (), id="nothing is told that can be read"),
    ],
)
async def test_it_serves_on_where_nobody_is_known_to_do_better(told, offline):
    cut_off = await n1_with(told, offline)
    for _ in range(3):
        await cut_off.note(ALONE)
    assert (cut_off.problems(), cut_off.is_suspected()) == ((), False)


@pytest.mark.parametrize("error", [CatalogUnavailable, Forbidden])
async def test_it_serves_on_without_the_catalog(error):
    async def away(_call):
        raise error("no answer")

    cut_off = await n1_with(TOGETHER)
    cut_off.catalog = cut_off.catalog.client(away)
    for _ in range(3):
        await cut_off.note(ALONE)
    assert cut_off.problems() == ()
