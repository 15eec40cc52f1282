"""A replica that is brought up to date under a flood holds its lock for few syncs, and is as quick as the others afterwards."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import Mock

import pytest

from meshnode.base.ids import HEAD, RoundId, symbolic
from meshnode.core.refs import digest_of
from meshnode.git.disk import redo_syncs
from meshnode.git.replica import small_steps
from meshnode.git.replica.transaction import FEW_EDITS_MIN, REFS_PER_EDIT
from meshnode.ports import Sender
from tests.adapters.git.replica.test_small_steps import MANY, Node, crowded, node
from tests.chaos.packs import make_commit, make_file, make_pack, make_tree
from tests.contract.replica_fixtures import KEY, MAIN

__all__ = ["crowded", "node"]


async def sync_to(node: Node, names: list[str]) -> None:
    """Have a peer say that these branches are where the main one is, a generation on."""
    refs = {HEAD: symbolic(MAIN), **node.writes.refs, **dict.fromkeys(names, node.tip)}
    state = await node.store.load(KEY)
    generation = state.generation + 1
    state = replace(state, generation=generation, round_id=RoundId(f"{generation:032x}"), refs_digest=digest_of(refs))
    await node.store.replace(replace(state, prepared=()), refs, None)
    node.writes.base, node.writes.digest, node.writes.refs = (generation, state.round_id), state.refs_digest, refs


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("is_short", [True, False])
async def test_a_small_round_is_applied_by_the_log_though_its_vote_has_left_it(
    crowded: Node, monkeypatch, is_short, is_killed
) -> None:
    round_ = await crowded.vote(*MANY)
    await crowded.replicas.release(KEY)
    (pack,) = crowded.path.glob("mesh/journal/*.pack")
    monkeypatch.setattr(small_steps, "PACK_BYTES_MAX", pack.stat().st_size - (not is_short))
    crowded.syncs()
    await crowded.apply(round_)
    assert (crowded.syncs() == crowded.log()) == is_short
    if is_killed:
        crowded.start()
    await crowded.check(3, *MANY)


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("is_deferred", [False, True])
async def test_so_is_one_whose_pack_came_as_a_stream(node: Node, is_deferred, is_killed) -> None:
    await node.push()
    file = make_file(b"streamed")
    tree = make_tree({"a": file})
    commit = make_commit(node.tip, "text", tree)
    round_ = node.writes.update({MAIN: commit.oid}, has_pack=True)
    ingest = await node.stores.packs.open_ingest(KEY, round_.round_id, "sha1", sender=Sender.PEER)
    await ingest.write(make_pack([file, tree, commit]))
    await ingest.finish()
    await ingest.close()
    await node.store.prepare(round_)
    node.replicas.redo.deferred.after_rounds = 0 if is_deferred else 1_000
    node.syncs()
    await node.apply(round_)
    assert (node.replicas.is_deferred(KEY), node.syncs()) == (is_deferred, [] if is_deferred else node.log())
    if is_killed:
        node.start()
    assert await node.stores.packs.missing(KEY, [commit.oid, file.oid]) == []
    await node.check(2)


async def test_rounds_that_came_during_a_sync_are_applied_by_the_log(crowded: Node) -> None:
    writes, base = crowded.writes, crowded.writes.base
    writes.base = (3, RoundId(f"{3:032x}"))
    later = await crowded.vote(*MANY)
    writes.base = base
    await sync_to(crowded, [])
    crowded.syncs()
    await crowded.apply(later)
    assert crowded.syncs() == crowded.log()
    await crowded.check(4, *MANY)


@pytest.mark.parametrize(
    ("there", "count", "is_packed"),
    [(0, FEW_EDITS_MIN, False), (0, FEW_EDITS_MIN + 1, True), (REFS_PER_EDIT, FEW_EDITS_MIN + 1, False)],
)
async def test_a_sync_writes_one_file_for_references_that_are_many_for_the_replica(
    node: Node, there, count, is_packed
) -> None:
    old = [f"refs/heads/old{number}" for number in range(there)]
    await node.push()
    await sync_to(node, old)
    await sync_to(node, MANY[:count])
    assert [(node.path / name).exists() for name in MANY[:count]] == [not is_packed] * count
    await node.check(3, *old, *MANY[:count])


@pytest.mark.parametrize(("pushes", "is_together"), [(1, False), (7, True)])
async def test_a_release_syncs_more_than_a_few_files_together(node: Node, monkeypatch, pushes, is_together) -> None:
    await node.push()
    await node.replicas.checkpoint()
    node.replicas.redo.deferred.after_rounds = 1_000
    for _ in range(pushes):
        await node.push()
    monkeypatch.setattr(redo_syncs, "sync_names_together", together := Mock(wraps=redo_syncs.sync_names_together))
    node.syncs()
    await node.replicas.release(KEY)
    assert together.called == is_together
    assert node.path / MAIN in node.syncs()
