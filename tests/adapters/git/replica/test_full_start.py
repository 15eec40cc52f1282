"""A node starts on a full disk, though its redo log has what the files lack."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from meshnode.base.errors import Overloaded
from meshnode.base.ids import HEAD, symbolic
from meshnode.core.record import record_excluding
from meshnode.git.disk import durable
from tests.contract.replica_fixtures import KEY, MAIN, SIDE, make_source
from tests.crash.ledger import OWN, Ledger, Published
from tests.crash.logged import Logged
from tests.crash.recovery import started
from tests.crash.site import Site


def full(change: durable.Change):
    if change.kind == "write" and change.path.parent.name != "redo":
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    return durable._UNOBSERVED


@pytest.mark.parametrize("case", ["believed", "listed", "room for the log alone"])
async def test_the_replica_is_out_of_the_record_and_has_its_vote_when_there_is_room(tmp_path: Path, case: str) -> None:
    data, source, ledger, story = tmp_path / "data", make_source(tmp_path / "source.git", "sha1"), Ledger(), Logged()
    site, second = Site(data, source, ledger, is_logged=True), source.objects.second
    await story.prepare(site)
    await story.create(site)
    if case == "room for the log alone":
        round_ = await site.vote(story.writes.update({HEAD: symbolic(SIDE)}))
        await site.stores.replicas.checkpoint()
    else:
        round_ = await story.vote(site, second, story.writes.update({MAIN: second}))
    ledger.note(Published(round_))
    if case == "listed":
        ledger.records[KEY] = record_excluding(ledger.records[KEY], OWN)
    durable.observe(full)
    try:
        site = Site(data, source, ledger, is_logged=True)
        async with started(site) as node:
            assert (await node.record(KEY)).inconsistent == {OWN}
            with pytest.raises(Overloaded):
                await site.stores.store.load(KEY)
            durable.observe(None)
            await node.settle(KEY)
            assert (await site.stores.reader.snapshot(KEY)).refs == ledger.refs[KEY]
    finally:
        durable.observe(None)
