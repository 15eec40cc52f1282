"""A node starts on a full disk, though its redo log has what the files lack."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from meshnode.base.errors import Overloaded
from meshnode.git.disk import durable
from tests.contract.replica_fixtures import KEY, MAIN, make_source
from tests.crash.ledger import OWN, Ledger, Published
from tests.crash.logged import Logged
from tests.crash.recovery import started
from tests.crash.site import Site


def full(change: durable.Change):
    if change.kind == "write":
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    return durable._UNOBSERVED


async def test_the_replica_is_out_of_the_record_and_has_its_vote_when_there_is_room(tmp_path: Path) -> None:
    data, source, ledger, story = tmp_path / "data", make_source(tmp_path / "source.git", "sha1"), Ledger(), Logged()
    site, second = Site(data, source, ledger, is_logged=True), source.objects.second
    await story.prepare(site)
    await story.create(site)
    round_ = await story.vote(site, second, story.writes.update({MAIN: second}))
    ledger.note(Published(round_))
    durable.observe(full)
    try:
        site = Site(data, source, ledger)
        async with started(site) as node:
            assert (await node.record(KEY)).inconsistent == {OWN}
            with pytest.raises(Overloaded):
                await site.stores.store.load(KEY)
            durable.observe(None)
            await node.settle(KEY)
            assert (await site.stores.reader.snapshot(KEY)).refs[MAIN] == second
    finally:
        durable.observe(None)
