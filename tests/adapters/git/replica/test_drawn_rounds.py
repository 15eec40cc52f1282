"""Drawn rounds by the redo log, between kills and on a disk that is full now and then: memory, files and stock git agree."""

from __future__ import annotations

import errno
import os
from contextlib import contextmanager, suppress
from random import Random

import pytest

from meshnode.base.errors import MeshError
from meshnode.base.ids import Generation
from meshnode.git.disk import durable
from tests.contract.replica_fixtures import KEY
from tests.crash.drawn import Story
from tests.crash.ledger import Ledger
from tests.crash.site import Site
from tests.crash.verify import git, stock_refs

SEEDS = range(8)
ROUNDS = 60


class Walk:
    """A node that lives through a story."""

    def __init__(self, data, seed: int) -> None:
        self._data, self._story, self._chance = data, Story(seed), Random(-seed)
        self._full = 0.0
        self._start()

    @contextmanager
    def see(self, change):
        if change.kind in {"create", "write", "make_directory", "link"} and self._chance.random() < self._full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        yield

    async def write(self) -> None:
        """One round; on a full disk its vote may fail, and its apply is repeated when there is room."""
        story, chance = self._story, self._chance
        self._full = 0.15 if story.commits and chance.random() < 0.2 else 0
        try:
            round_ = await story.vote(self.site)
        except MeshError:
            assert self._full
            self._full = 0
            await self.site.stores.store.discard(KEY, story.round.round_id)
            return
        await self._pause()
        story.writes.publish(round_)
        story.note_published()
        try:
            await self.site.stores.store.apply(round_)
        except MeshError:
            assert self._full
            await self._pause()
            self._full = 0
            await self.site.stores.store.apply(round_)
        await self._pause()
        self._full = 0

    async def check(self) -> None:
        stores, writes = self.site.stores, self._story.writes
        assert (await stores.reader.references(KEY)).refs == writes.refs
        snapshot, path = await stores.reader.snapshot(KEY), stores.replicas.layout.repository(KEY)
        assert stock_refs(path) == snapshot.refs == writes.refs
        peeled = {name: self._story.peeled[oid] for name, oid in writes.refs.items() if oid in self._story.peeled}
        lines = [line.split() for line in git(path, "show-ref", "--dereference").stdout.splitlines()]
        assert {name[:-3]: oid for oid, name in lines if name.endswith("^{}")} == snapshot.peeled == peeled
        assert set(snapshot.named()) == {*writes.refs.values(), *peeled.values()}
        state = (await stores.reader.inspect(KEY, is_deep=False)).state
        assert (state.generation, state.round_id, state.prepared) == (*writes.base, ())
        (last,) = await stores.reader.history(KEY, Generation(state.generation - 1))
        assert last.round_id == state.round_id
        assert await stores.reader.fsck(KEY) == []

    async def _pause(self) -> None:
        with suppress(*[MeshError, OSError] if self._full else []):
            await self._story.come_between(self.site)
        if self._chance.random() < 0.04:
            self._full = 0
            self._start()
            await self.site.stores.store.purge(KEY)

    def _start(self) -> None:
        self.site = Site(self._data, None, Ledger(), tell=lambda _: None, is_logged=True)


@pytest.mark.parametrize("seed", SEEDS)
async def test_a_replica_is_what_its_rounds_made_it(tmp_path, seed, monkeypatch):
    if seed % 2:  # as with very many references
        monkeypatch.setattr("meshnode.git.replica.small_steps.REFS_PER_EDIT", 0)
        monkeypatch.setattr("meshnode.git.replica.snapshot.TALLIED_MIN", 0)
    walk = Walk(tmp_path, seed)
    durable.observe(walk.see)
    try:
        for number in range(1, ROUNDS + 1):
            await walk.write()
            if not number % 30:
                await walk.check()
    finally:
        durable.observe(None)
