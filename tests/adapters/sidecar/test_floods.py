"""A repository to which many push at once, before and after it changes its place."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

from meshnode.base.iterators import once
from meshnode.catalog.memory import MemoryCatalog
from meshnode.config import LimitSettings
from meshnode.engine.ground.system import SystemClock
from meshnode.engine.write.pack_admission import PackAdmission
from meshnode.ports import TransportReply, TransportRequest
from meshnode.sidecar.migration.gate import WriteGate
from meshnode.sidecar.migration.table import Move, MoveTable, State
from meshnode.sidecar.switchboard import Switchboard
from meshnode.v1 import migration_pb2
from tests.adapters.sidecar.foreign import commit, make_bare, running_cluster, running_sidecar
from tests.adapters.sidecar.test_migration import WAIT_S, ended
from tests.unit.http.fakes import until

SMALL = TransportRequest(name="team/app", actor="ann", is_small=True)


class Place:
    """Takes pushes, and answers them when it is told to."""

    def __init__(self) -> None:
        self.taken = 0
        self.go = asyncio.Event()

    async def receive_pack(self, _request, _body) -> TransportReply:
        self.taken += 1
        await self.go.wait()
        return TransportReply(generation=0, body=once(b"ok"), node="n1")


async def test_a_switch_waits_only_for_those_at_git_and_the_others_go_to_the_cluster_all_at_once():
    table, gate = MoveTable(MemoryCatalog(), SystemClock()), WriteGate(WAIT_S * 1_000)
    here, cluster = Place(), Place()
    at_git = PackAdmission(LimitSettings(packs_per_repository=2), is_second=True)
    repositories = SimpleNamespace(find_place=AsyncMock())
    switchboard = Switchboard(
        own="sidecar", repositories=repositories, here=here, cluster=cluster, table=table, gate=gate, at_git=at_git
    )

    async def push() -> bytes:
        reply = await switchboard.receive_pack(SMALL, once(b""))
        return b"".join([data async for data in reply.body])

    pushes = asyncio.gather(*(push() for _ in range(100)))
    await until(lambda: here.taken + at_git.waiting == 100)
    here.go.set()
    async with gate.held(SMALL.name, wait_ms=WAIT_S * 1_000):
        await table.put(Move(name=SMALL.name, state=State.MOVED, order=1, request_key="key"))
    assert here.taken == 2
    await until(lambda: cluster.taken == 98)
    cluster.go.set()
    assert await pushes == [b"ok"] * 100


async def test_catching_up_ends_where_it_gets_no_nearer(tmp_path):
    bare = make_bare(tmp_path / "repos" / "team" / "app.git")
    (bare / "description").write_bytes(bytes(2 << 20))
    counts = [200] + [128] * 20
    async with (
        running_cluster(tmp_path / "n1") as access,
        running_sidecar(tmp_path / "repos", tmp_path / "data", cluster=access) as sidecar,
    ):
        copier = sidecar.parts.migrator._copier
        create, bring = copier.create, copier.bring

        async def create_and_push(*arguments):
            made = await create(*arguments)
            await asyncio.to_thread(commit, bare, "main", "meanwhile")
            return made

        async def bring_many(*arguments):
            await bring(*arguments)
            return counts.pop(0)

        copier.create, copier.bring = create_and_push, bring_many
        await sidecar.api.migration.start_migration(migration_pb2.StartMigrationRequest())
        await ended(sidecar)
    assert len(counts) == 21 - 3
