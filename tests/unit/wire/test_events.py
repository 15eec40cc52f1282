"""Events that no round stands behind: what a follower is sent, and what it has been told by that."""

from __future__ import annotations

import pytest

from meshnode.core.positions import Seen
from meshnode.ports import Deleted, Gap, InitialPositions, RepositoryPosition
from meshnode.v1 import event_pb2 as pb
from meshnode.wire.events import event_messages, told_by
from tests.unit.wire.samples import KEY

AT = RepositoryPosition(KEY.repository, "team/app", 9)
SAID = {"repository_id": KEY.repository, "name": "team/app", "generation": 9}


@pytest.mark.parametrize(
    ("event", "message"),
    [
        (Gap(AT, 4), pb.WatchResponse(gap=pb.Gap(**SAID, after=4))),
        (Deleted(AT), pb.WatchResponse(change=pb.Change(**SAID, kind=pb.Change.KIND_DELETED))),
        (InitialPositions((AT,)), pb.WatchResponse(standings=pb.Standings(standings=[SAID], is_last=True))),
    ],
)
def test_each_says_where_its_repository_stands(event, message: pb.WatchResponse) -> None:
    assert list(event_messages(event)) == [message]
    assert told_by(event) == [("team/app", Seen(KEY.repository, 9))]
