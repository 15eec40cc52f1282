"""A node without a store of positions serves only when nobody believes one any more."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshnode.base.errors import CatalogUnavailable, OutcomeUnknown
from meshnode.base.ids import NodeId
from meshnode.catalog.memory import MemoryCatalog, Moment
from meshnode.core.keys import POSITIONS
from meshnode.core.position_agreement import SURE_MS, PositionAgreement, decode_agreement, encode_agreement
from meshnode.engine.positions.abstention import abstain
from meshnode.ports import Compare, Put
from tests.sim.virtual_time import VirtualClock, run_virtual
from tests.unit.engine.sites import a_site

OWN, OTHER = NodeId("n1"), NodeId("n2")
ON = PositionAgreement(epoch="first", turned_on_by=OTHER, keepers=frozenset({OWN, OTHER}))
OFF = PositionAgreement(epoch="first", keepers=frozenset({OTHER}))


@pytest.mark.parametrize(
    ("before", "faults"),
    [
        pytest.param(ON, [], id="turns them off"),
        pytest.param(ON, [(Moment.BEFORE, CatalogUnavailable)], id="the catalog is late"),
        pytest.param(ON, [(Moment.AFTER, OutcomeUnknown)], id="the answer is lost"),
        pytest.param(OFF, [], id="another node or its last run has just turned them off"),
    ],
)
def test_it_waits_until_all_have_read_that_positions_are_off(before, faults) -> None:
    async def story() -> None:
        clock, coming = VirtualClock(), list(faults)
        catalog = MemoryCatalog(clock=clock)
        await catalog.transact([], [Put(POSITIONS, encode_agreement(before))])
        off_ms = [clock.monotonic_ms()] if before is OFF else []

        async def hook(call) -> None:
            if call.operation == "transact" and call.moment is Moment.AFTER:
                off_ms.append(clock.monotonic_ms())
            if call.operation == "transact" and coming and coming[0][0] is call.moment:
                raise coming.pop()[1]("as planned")

        await abstain(a_site(OWN, catalog=catalog.client(hook), clock=clock))
        (entry,) = await catalog.get([POSITIONS])
        assert decode_agreement(entry.value) == OFF
        assert clock.monotonic_ms() >= off_ms[0] + SURE_MS

    run_virtual(story())


def test_whoever_counted_the_nodes_before_it_joined_cannot_turn_positions_on() -> None:
    async def story() -> None:
        clock = VirtualClock()
        catalog = MemoryCatalog(clock=clock)
        never_on = replace(OFF, epoch="")
        read_at = await catalog.transact([], [Put(POSITIONS, encode_agreement(never_on))])
        began_ms = clock.monotonic_ms()
        await abstain(a_site(OWN, catalog=catalog, clock=clock))
        assert clock.monotonic_ms() < began_ms + SURE_MS, "nobody has ever believed any"
        on = Put(POSITIONS, encode_agreement(replace(OFF, turned_on_by=OTHER)))
        assert await catalog.transact([Compare(POSITIONS, read_at)], [on]) is None

    run_virtual(story())
