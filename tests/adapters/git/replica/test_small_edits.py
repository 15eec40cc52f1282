"""References that go, or are led to a commit that is there, take their way by the redo log as pushed commits do."""

from __future__ import annotations

from random import Random

import pytest

from meshnode.base.errors import Corrupt
from meshnode.base.ids import HEAD
from meshnode.git.replica import small_steps, store
from meshnode.git.replica.object_ids import object_id
from meshnode.git.replica.pack_parser import format_entry
from meshnode.git.replica.pack_writer import write_pack
from meshnode.git.replica.upkeep import LOOSE_MIN
from tests.adapters.git.replica.test_small_steps import MANY, Node, crowded, node
from tests.adapters.git.sample import git
from tests.contract.replica_fixtures import KEY, MAIN
from tests.crash.verify import stock_refs

__all__ = ["crowded", "node"]


async def edit(node: Node, changes: dict) -> bool:
    """A round without objects; whether it cost one sync for each step, and no git."""
    await node.stores.reader.snapshot(KEY)
    node.changes.clear()
    round_ = node.writes.update(changes)
    await node.store.prepare(round_)
    await node.store.apply(node.writes.publish(round_))
    assert stock_refs(node.path) == node.writes.refs
    by_git = [change for change in node.changes if change.kind == "update-ref"]
    return not by_git and [path.parent.name for path in node.syncs()] == ["redo", "redo"]


async def test_branches_and_tags_come_at_a_branch_and_go_loose_or_packed(crowded: Node) -> None:
    tip = crowded.tip
    assert await edit(crowded, {"refs/heads/new/one": tip, "refs/tags/v1": tip})
    assert await edit(crowded, dict.fromkeys(MANY[2:], tip) | {MANY[0]: None})
    for name in ("refs/heads/new/one", MANY[5], "refs/tags/v1"):
        assert await edit(crowded, {name: None})
    (crowded.path / "packed-refs").write_bytes(b"")  # what a power cut may leave
    crowded.start()
    await crowded.check(7, *MANY[1:5], *MANY[6:])


async def test_a_round_with_objects_may_have_them_too(crowded: Node) -> None:
    pushed = await crowded.vote(*MANY[2:6], changes={MANY[0]: None, MANY[7]: crowded.tip})
    await crowded.apply(pushed)
    assert crowded.syncs() == 2 * crowded.log()
    assert stock_refs(crowded.path) == crowded.writes.refs


async def test_git_is_asked_what_a_reference_leads_to_only_where_that_is_an_annotated_tag(
    crowded: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked, peel = [], store.peel
    monkeypatch.setattr(store, "peel", lambda *given, **more: asked.extend(given[2]) or peel(*given, **more))
    crowded.replicas.redo.deferred.after_rounds = 0
    for _ in range(2):
        await crowded.push("refs/agents/one")
    assert crowded.replicas.is_deferred(KEY)
    assert await edit(crowded, {"refs/tags/light": crowded.tip})
    assert asked == []

    text = f"object {crowded.tip}\ntype commit\ntag v1\ntagger A <a@example.org> 1 +0000\n\nOne\n".encode()
    tag = object_id("sha1", "tag", text)
    round_ = crowded.writes.update(
        {"refs/tags/light": tag, "refs/agents/one": crowded.writes.refs[MANY[0]]}, has_pack=True
    )
    whole = write_pack({tag: format_entry("tag", text)}, "sha1")
    await crowded.stores.packs.take_whole(KEY, round_.round_id, "sha1", whole)
    await crowded.store.prepare(round_)
    await crowded.store.apply(crowded.writes.publish(round_))
    assert asked == ["refs/tags/light"]
    assert (await crowded.stores.reader.snapshot(KEY)).peeled == {"refs/tags/light": crowded.tip}


@pytest.mark.parametrize("count", [1, 5])
async def test_an_older_commit_is_found_in_the_packs_even_where_they_are_deferred(crowded: Node, count: int) -> None:
    crowded.replicas.redo.deferred.after_rounds = 0
    for _ in range(2):
        await crowded.push(MAIN)
    old = crowded.tip
    await crowded.push(MAIN)
    assert crowded.replicas.is_deferred(KEY)
    crowded.changes.clear()
    round_ = crowded.writes.update({f"refs/heads/back/{number}": old for number in range(count)})
    await crowded.store.prepare(round_)
    await crowded.store.apply(crowded.writes.publish(round_))
    assert {path.parent.name for path in crowded.syncs()} == {"redo"}
    assert await edit(crowded, {"refs/tags/v1": old})
    crowded.start()
    assert stock_refs(crowded.path) == crowded.writes.refs


async def test_a_replica_with_many_references_needs_no_git_for_one_more(crowded: Node, monkeypatch) -> None:
    monkeypatch.setattr(small_steps, "PACKED_REFS_MAX", 1)
    assert await edit(crowded, {"refs/heads/new": crowded.tip})


async def test_a_shared_round_leaves_the_packed_references_alone_where_they_are_far_more(
    crowded: Node, monkeypatch
) -> None:
    monkeypatch.setattr(small_steps, "PACKED_REFS_MAX", 1)
    monkeypatch.setattr(small_steps, "REFS_PER_EDIT", 0.5)
    names = [*MANY[:3], "refs/heads/new/one", "refs/heads/new/two"]
    await crowded.stores.reader.snapshot(KEY)
    await crowded.apply(await crowded.vote(*names))
    assert crowded.syncs() == 2 * crowded.log()
    for name in names:
        (crowded.path / name).write_bytes(b"")  # what a power cut may leave
    assert not (crowded.path / "packed-refs").exists()
    crowded.start()
    assert stock_refs(crowded.path) == crowded.writes.refs


@pytest.mark.parametrize("target", ["tree", "nothing"])
async def test_what_is_no_commit_is_left_to_git(crowded: Node, target: str) -> None:
    oid = "1" * 40
    if target == "tree":
        oid = git("rev-parse", f"{crowded.tip}^{{tree}}", path=crowded.path).decode().strip()
        assert not await edit(crowded, {"refs/tags/tree": oid})
    else:
        with pytest.raises(Corrupt):
            await edit(crowded, {"refs/heads/nowhere": oid})


@pytest.mark.parametrize("is_deferred", [False, True])
async def test_a_name_becomes_a_directory_only_when_the_log_has_no_file_of_it(
    crowded: Node, is_deferred: bool, caplog: pytest.LogCaptureFixture
) -> None:
    below = f"{MANY[0]}/below"
    assert await edit(crowded, {MANY[0]: None})
    if is_deferred:
        await edit(crowded, dict.fromkeys([below, *MANY[2:6]], crowded.tip))
        crowded.replicas.redo.deferred.after_rounds = 0
    await crowded.push(below)
    await crowded.replicas.load(KEY)
    await crowded.push(below)
    crowded.start()
    assert "replica_not_redone" not in caplog.text
    assert stock_refs(crowded.path) == crowded.writes.refs


async def test_directories_that_deleted_references_leave_are_tidied_like_loose_references(crowded: Node) -> None:
    for first in range(0, LOOSE_MIN, 2):
        names = [f"refs/heads/agents/{number}/task" for number in (first, first + 1)]
        for value in (crowded.tip, None):
            round_ = crowded.writes.update(dict.fromkeys(names, value))
            await crowded.store.prepare(round_)
            await crowded.store.apply(crowded.writes.publish(round_))
    assert len(list((crowded.path / "refs/heads/agents").iterdir())) == LOOSE_MIN
    await crowded.stores.upkeep.pack_references(KEY)
    assert list((crowded.path / "refs/heads").iterdir()) == []


@pytest.mark.parametrize("seed", range(4))
async def test_any_edits_are_what_git_sees_and_what_a_start_leaves(
    crowded: Node, seed: int, caplog: pytest.LogCaptureFixture
) -> None:
    chance, logged = Random(seed), 0
    names = [f"refs/{kind}/{name}" for kind in ("heads", "tags") for name in ("a", "a/b", "a/b/c", "a/d", "e", "f/g")]
    for _ in range(50):
        now, changes = crowded.writes.refs, {}
        for name in chance.sample(names, chance.choice((1, 1, 2, 8))):
            others = {*now, *changes} - {name, HEAD}
            if not any(name.startswith(f"{other}/") or other.startswith(f"{name}/") for other in others):
                changes[name] = None if name in now and chance.random() < 0.6 else now[MAIN]
        if chance.random() < 0.3:
            await crowded.apply(await crowded.vote(changes=changes))
        else:
            logged += await edit(crowded, changes)
        if chance.random() < 0.1:
            crowded.start()
            assert stock_refs(crowded.path) == crowded.writes.refs
    assert "replica_not_redone" not in caplog.text
    assert logged > 15
