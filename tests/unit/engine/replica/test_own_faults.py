"""Whether a refusal stands where the replica has left service while the request was at work."""

from unittest.mock import AsyncMock, Mock

import pytest

from meshnode.base.errors import NotFound, ReplicaBehind
from meshnode.engine.ground.activity import NodeActivity
from meshnode.engine.replica.own_faults import own_faults_first
from meshnode.ports import Trouble
from tests.sim.virtual_time import VirtualClock, run_virtual
from tests.unit.wire.samples import KEY

WHOLE = Mock(generation=3, fork_parent=None)
FILLING = Mock(generation=0, fork_parent=None)


@pytest.mark.parametrize(
    ("state", "trouble", "told"),
    [
        pytest.param(WHOLE, None, NotFound, id="in service"),
        pytest.param(None, None, NotFound, id="being created"),
        pytest.param(WHOLE, Trouble.LISTED, NotFound, id="left out of a later round"),
        pytest.param(WHOLE, Trouble.DAMAGED, ReplicaBehind, id="about to be set aside"),
        pytest.param(None, Trouble.LISTED, ReplicaBehind, id="set aside"),
        pytest.param(FILLING, Trouble.LISTED, ReplicaBehind, id="being filled"),
    ],
)
def test_only_a_replica_that_is_there_says_what_is_missing(state, trouble, told):
    async def story():
        replicas = AsyncMock(activity=NodeActivity(VirtualClock()))
        replicas.disk.reader.absent_files.return_value = replicas.findings.damage.return_value = ()
        replicas.disk.store.load.return_value = state
        if trouble is not None:
            replicas.activity.note_trouble(KEY, trouble, "so it is")
        with pytest.raises(told):
            async with own_faults_first(replicas, KEY):
                raise NotFound("no such object")

    run_virtual(story())
