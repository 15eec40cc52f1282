"""A create that those who voted gave up, because it took too long: nothing was made, and that is what is told."""

from __future__ import annotations

import pytest

from meshnode.base.errors import Fenced
from meshnode.base.ids import NodeId
from tests.sim.memory_cluster import SETTINGS, MemoryCluster
from tests.sim.test_cluster import NAME, play
from tests.sim.test_grace import Late


def test_a_create_that_was_given_up_is_no_deleted_repository_and_may_be_repeated() -> None:
    async def story(cluster: MemoryCluster) -> None:
        quick = dict(cluster.replications)
        for node in (NodeId("n3"), NodeId("n4"), NodeId("n5")):
            cluster.replications[node] = Late(quick[node], 2 * SETTINGS.prepared_age_ms)  # type: ignore[assignment]
        with pytest.raises(Fenced, match="nothing was written"):
            await cluster.create("n1", NAME)
        cluster.replications.update(quick)
        assert (await cluster.create("n1", NAME)).generation == 1

    play(story, count=5, factor=5)
