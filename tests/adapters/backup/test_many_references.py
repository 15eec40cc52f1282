"""Repositories with more references than one write takes come back whole, into a real node whose limits are made small."""

from __future__ import annotations

import asyncio
from unittest.mock import patch

import pytest

from meshnode.auth.registry import application_issuer
from meshnode.auth.tokens import TokenSigner
from meshnode.backup.library import Library
from meshnode.backup.rebuild import Rebuilder
from meshnode.backup.restore import Restorer
from meshnode.backup.source import ClusterSource
from meshnode.base.errors import Corrupt, OutcomeUnknown, RefConflict, RepositoryExists
from meshnode.base.iterators import once
from meshnode.engine.ground.system import SystemClock, SystemEntropy
from meshnode.git.process.command import GitCommands
from meshnode.git.process.pktline import format_packet
from meshnode.git.protocol.send_pack import check_report
from meshnode.v1 import repository_config_pb2, repository_pb2
from tests.adapters.backup.fake_cluster import git
from tests.adapters.sidecar.foreign import running_cluster

NAME = "a/one"


@pytest.fixture
async def restorer(storage, tmp_path, monkeypatch):
    for module in ("core.round", "wire.bundle"):
        monkeypatch.setattr(f"meshnode.{module}.EDITS_MAX", 4)
    monkeypatch.setattr("meshnode.backup.restore.COMMANDS_MAX", 2)
    monkeypatch.setattr("meshnode.backup.restore.ONE_WRITE_BYTES", 0)
    async with running_cluster(tmp_path / "n1") as access:
        signer = TokenSigner(application_issuer(access.application), access.key, SystemClock())
        source = ClusterSource(access.addresses, signer)
        yield Restorer(storage=storage, source=source, clock=SystemClock(), entropy=SystemEntropy(), directory=tmp_path)
        await source.close()


@pytest.fixture
async def saved(cluster, storage, back_up):
    """Of two parts; the second has eight references."""
    path = cluster.add(NAME).path
    for branch in "abcd":
        cluster.commit(NAME, branch)
    await back_up()
    for number in range(3):
        cluster.commit(NAME, "change")
        git(path, "update-ref", f"refs/changes/{number}", "change")
    cluster.delete_branch(NAME, "change")
    (found,) = await Library(storage).repositories(await back_up())
    return found


@pytest.mark.parametrize(("part", "writes"), [(0, 2), (1, 4)])
async def test_what_one_write_does_not_take_is_pushed_before_the_name_is_given(restorer, saved, part, writes):
    made = await restorer.restore(saved, NAME, generation=saved.parts[part].generation)
    assert (made.name, made.refs_digest, made.generation) == (NAME, saved.parts[part].refs_digest, writes + 1)
    assert [one.name for one in await restorer.source.list_repositories()] == [NAME]


async def test_a_name_that_is_taken_is_said_before_anything_is_sent(restorer, saved):
    await restorer.source.repository.create(repository_pb2.CreateRequest(name=NAME))
    with patch.object(Restorer, "_upload", None), pytest.raises(RepositoryExists):
        await restorer.restore(saved, NAME)
    assert (await restorer.restore(saved, NAME, is_replacing=True)).refs_digest == saved.last.refs_digest


async def test_a_push_that_is_refused_leaves_no_repository(restorer, saved, monkeypatch):
    push = restorer.source.push

    async def after_somebody_else(node, name, body):
        request = repository_config_pb2.SetConfigRequest(name=name, set={"receive.maxInputSize": "1"})
        await restorer.source.repository.set_config(request)
        await push(node, name, body)

    monkeypatch.setattr(restorer.source, "push", after_somebody_else)
    with pytest.raises(RefConflict, match="refused references"):
        await restorer.restore(saved, NAME)
    assert await restorer.source.list_repositories() == []


@pytest.mark.parametrize("answer", [b"", b"0000", format_packet(b"ERR fetch to see\n")])
async def test_a_push_without_a_report_gives_no_repository_its_name(restorer, saved, monkeypatch, answer):
    monkeypatch.setattr(restorer.source, "push", lambda *_: check_report(once(answer)))
    with pytest.raises(OutcomeUnknown):
        await restorer.restore(saved, NAME)
    assert await restorer.source.list_repositories() == []


async def test_a_restore_that_is_interrupted_between_its_writes_leaves_nothing(restorer, saved, monkeypatch):
    async def interrupted(*_):
        restoring.cancel()
        await asyncio.Future()

    monkeypatch.setattr(restorer.source, "push", interrupted)
    restoring = asyncio.create_task(restorer.restore(saved, NAME))
    await asyncio.wait({restoring})
    assert restoring.cancelled()
    assert await restorer.source.list_repositories() == []


async def test_references_are_no_files_where_a_repository_is_put_together(cluster, storage, saved, tmp_path):
    async with Rebuilder(storage, GitCommands(), tmp_path).rebuilt(saved, 2) as rebuilt:
        assert rebuilt.references == cluster.repositories[NAME].references()
        assert not [path for path in (rebuilt.path / "refs").rglob("*") if path.is_file()]
        with pytest.raises(Corrupt, match="cannot pack"):
            _ = [chunk async for chunk in rebuilt.bundle({"refs/heads/lost": "1" * 40})]
