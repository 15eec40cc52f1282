"""Pushes against engines on memory adapters: reports, losses while bytes arrive, repetitions, unknown outcomes."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import replace

import pytest

from meshnode.base.errors import CatalogUnavailable, InvalidRequest, OutcomeUnknown, ReadOnly
from meshnode.base.ids import NodeId, ObjectId, RefName, RepositoryName
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.core.keys import RECORDS, record_key
from meshnode.core.record import encode_record
from meshnode.engine.write.shared_transactions import SharedTransactions
from meshnode.ports import (
    GitService,
    ImportSource,
    Put,
    StageChunk,
    StageMessage,
    StageOpen,
    Vote,
)
from tests.sim import memory_cluster
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.pushes import in_pieces, push, push_bytes, request
from tests.sim.test_cluster import NAME, A, B, C, play

TOPIC = "refs/heads/topic"
MISSING = "f" * 40
N2, N3 = NodeId("n2"), NodeId("n3")


def leftovers(cluster: MemoryCluster) -> list[str]:
    """Rounds in journals and packs nobody claimed, on any disk."""
    found = []
    for name, node in cluster.nodes.items():
        for one in node.disk.replicas.values():
            found += [f"{name}: prepared {known.round_id}" for known in one.state.prepared]
            found += [f"{name}: pack {round_id}" for round_id in one.packs]
    return found


def test_a_push_brings_objects_and_references_to_every_replica() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        assert f"ok {MAIN}" in await push(cluster, "n1", NAME, [(MAIN, "", A)], padding=3_000_000)
        await cluster.wait_until_consistent(NAME)
        for node in cluster.nodes.values():
            (one,) = node.disk.replicas.values()
            assert A in one.objects
        assert leftovers(cluster) == []

    play(story)


def test_commands_fail_one_by_one_and_atomic_ones_together() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await push(cluster, "n1", NAME, [(MAIN, "", A)])
        mixed = [(MAIN, C, B), (TOPIC, "", B)]
        report = await push(cluster, "n1", NAME, mixed, is_atomic=True)
        assert f"ng {MAIN} reference already at {A}; fetch first" in report
        assert f"ng {TOPIC} atomic push failed" in report
        assert await cluster.read("n1", NAME, TOPIC) is None
        report = await push(cluster, "n1", NAME, mixed)
        assert f"ng {MAIN}" in report
        assert f"ok {TOPIC}" in report
        assert await cluster.read("n3", NAME, TOPIC) == B
        assert leftovers(cluster) == []

    play(story)


def test_names_that_cannot_live_together_and_the_default_branch_are_refused_before_the_commit_point() -> None:
    """Git refuses such names, and branches of what is no commit, only when it writes references: too late."""

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await push(cluster, "n1", NAME, [(MAIN, "", A)])
        assert f"ng {MAIN}/x reference name conflicts" in await push(cluster, "n1", NAME, [(f"{MAIN}/x", "", B)])
        both = [("refs/heads/d", "", B), ("refs/heads/d/e", "", C)]
        report = await push(cluster, "n1", NAME, both)
        assert "ok refs/heads/d" in report
        assert "ng refs/heads/d/e" in report
        assert "deletion of the default branch prohibited" in await push(cluster, "n1", NAME, [(MAIN, A, "")])
        assert "ok refs/heads/d" in await push(cluster, "n1", NAME, [("refs/heads/d", B, "")])

    play(story)


@pytest.mark.parametrize("is_first", [False, True])
def test_what_is_whole_of_a_push_is_taken_without_the_objects_of_the_rest(*, is_first: bool) -> None:
    async def story(cluster: MemoryCluster) -> None:
        if not is_first:
            await cluster.create("n1", NAME)
        commands = [(MAIN, "", A), (TOPIC, "", MISSING), ("refs/heads/more", "", B), ("refs/heads/lost", "", MISSING)]
        brought = b"PACK" + bytes(8) + b" ".join(oid.encode() for oid in (A, B, C))
        for _ in range(2):  # a transport may send it again
            report = await push(cluster, "n1", NAME, commands, pack=brought, may_create=is_first)
            for ref, told in ((MAIN, "ok"), (TOPIC, "ng"), ("refs/heads/more", "ok"), ("refs/heads/lost", "ng")):
                assert f"{told} {ref}" in report
        record = await cluster.wait_until_consistent(NAME)
        assert record.generation == (1 if is_first else 2)
        for node in cluster.nodes.values():
            (one,) = node.disk.replicas.values()
            assert one.objects >= {A, B}
            assert C not in one.objects, "it came with what was refused"
        assert leftovers(cluster) == []

    play(story)


def test_a_push_of_a_missing_object_is_refused_and_nothing_stays() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        body = push_bytes([(MAIN, "", A)])
        body = body[: body.index(b"PACK") + 12] + C.encode()
        reply = await cluster.engine("n1").transport.receive_pack(request(NAME), in_pieces(body))
        report = b"".join([chunk async for chunk in reply.body])
        assert b"ng refs/heads/main objects are missing" in report
        assert leftovers(cluster) == []
        assert (await cluster.record(NAME)).generation == 1

    play(story)


def test_a_push_may_lean_on_the_one_that_was_just_answered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(memory_cluster, "SETTINGS", replace(memory_cluster.SETTINGS, answer_first_ms=1_000))

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await push(cluster, "n1", NAME, [(MAIN, "", A)])
        body = push_bytes([(TOPIC, "", A)])
        body = body[: body.index(b"PACK") + 12] + C.encode()
        reply = await cluster.engine("n1").transport.receive_pack(request(NAME), in_pieces(body))
        assert f"ok {TOPIC}".encode() in b"".join([chunk async for chunk in reply.body])

    play(story)


def test_a_repeated_push_that_took_effect_is_ok_again_without_a_second_round() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        first = await push(cluster, "n1", NAME, [(MAIN, "", A)])
        assert await push(cluster, "n2", NAME, [(MAIN, "", A)]) != ""
        assert f"ok {MAIN}" in first
        assert f"ok {MAIN}" in await push(cluster, "n3", NAME, [(MAIN, "", A)])
        assert (await cluster.record(NAME)).generation == 2
        await push(cluster, "n1", NAME, [(MAIN, A, B)])
        assert f"ok {MAIN}" in await push(cluster, "n1", NAME, [(MAIN, "", A)])
        assert await cluster.read("n1", NAME) == B, "a late repetition does not undo what came after"

    play(story)


@pytest.mark.parametrize("is_wiped", [False, True])
def test_a_node_that_was_repaired_recognises_a_push_it_never_saw(*, is_wiped: bool) -> None:
    """Whoever fills a replica takes over the rounds that its source remembers; else this looks like a conflict."""

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await cluster.crash("n3")
        await push(cluster, "n1", NAME, [(MAIN, "", A)])
        await push(cluster, "n1", NAME, [(MAIN, A, B)])
        if is_wiped:
            cluster.nodes[NodeId("n3")].disk.replicas.clear()
        await cluster.restart("n3")
        await cluster.wait_until_consistent(NAME)
        assert f"ok {MAIN}" in await push(cluster, "n3", NAME, [(MAIN, "", A)])
        assert (await cluster.record(NAME)).generation == 3

    play(story)


def test_a_second_stream_of_a_round_that_breaks_off_does_not_take_the_vote_back() -> None:
    """Only a round that is not in the journal is dropped with its stream."""

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        replication = cluster.replications[NodeId("n2")]
        voted: list[Vote] = []

        class Doubling:
            def __getattr__(self, name: str) -> object:
                return getattr(replication, name)

            async def prepare(self, opening: StageOpen, messages: AsyncIterator[StageMessage]) -> Vote:
                kept: list[StageMessage] = []

                async def noted() -> AsyncIterator[StageMessage]:
                    async for message in messages:
                        kept.append(message)
                        yield message

                async def again() -> AsyncIterator[StageMessage]:
                    for message in kept[:-1]:
                        yield message

                vote = await replication.prepare(opening, noted())
                with pytest.raises(InvalidRequest):
                    await replication.prepare(opening, again())
                voted.append(vote)
                return vote

        cluster.replications[NodeId("n2")] = Doubling()  # type: ignore[assignment]
        assert f"ok {MAIN}" in await push(cluster, "n1", NAME, [(MAIN, "", A)])
        assert [vote.kind.value for vote in voted] == ["granted"]
        record = await cluster.wait_until_consistent(NAME)
        assert record.generation == 2
        assert await cluster.read("n2", NAME) == A

    play(story)


def test_two_copies_of_one_push_at_once_take_effect_once() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        reports = await asyncio.gather(*(push(cluster, "n1", NAME, [(MAIN, "", A)]) for _ in range(3)))
        assert all(f"ok {MAIN}" in report for report in reports)
        assert (await cluster.record(NAME)).generation == 2

    play(story)


def test_an_unknown_outcome_is_never_reported_as_ng() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        is_broken = False

        async def hook(call: CatalogCall) -> None:
            nonlocal is_broken
            if call.operation == "transact" and any(key.startswith(RECORDS) for key in call.keys):
                is_broken = True
            if is_broken and call.moment is Moment.BEFORE:
                raise OutcomeUnknown("no answer") if call.operation == "transact" else CatalogUnavailable("down")

        cluster.hooks[NodeId("n1")] = hook
        await cluster.crash("n1")
        await cluster.restart("n1")
        await cluster.wait_until_consistent(NAME)
        report = await push(cluster, "n1", NAME, [(MAIN, "", A)])
        assert "ng " not in report
        assert "the outcome of the write is not known" in report
        assert "GetRoundOutcome" in report
        cluster.hooks.clear()
        await cluster.crash("n1")
        await cluster.restart("n1")
        await cluster.clock.sleep(10_000)
        assert leftovers(cluster) == [], "participants settle what the coordinator left open"
        await push(cluster, "n2", NAME, [(MAIN, "", A)])
        await cluster.wait_until_consistent(NAME)

    play(story)


def test_a_participant_that_goes_away_while_bytes_arrive_is_excluded() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        data = push_bytes([(MAIN, "", A)], padding=4_000_000)

        async def body() -> AsyncIterator[bytes]:
            async for piece in in_pieces(data[:2_000_000]):
                yield piece
            cluster.links.cut(NodeId("n1"), NodeId("n3"))
            async for piece in in_pieces(data[2_000_000:]):
                yield piece

        reply = await cluster.engine("n1").transport.receive_pack(request(NAME), body())
        report = b"".join([chunk async for chunk in reply.body])
        assert b"ok refs/heads/main" in report
        assert (await cluster.record(NAME)).inconsistent == {"n3"}
        cluster.links.mend_all()
        await cluster.wait_until_consistent(NAME)
        assert leftovers(cluster) == []

    play(story)


def test_a_participant_that_stops_reading_is_let_go_because_the_quorum_does_not_need_it() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        replication = cluster.replications[NodeId("n3")]

        class Stuck:
            def __getattr__(self, name: str) -> object:
                return getattr(replication, name)

            async def prepare(self, _: StageOpen, messages: AsyncIterator[StageMessage]) -> Vote:
                async for message in messages:
                    assert isinstance(message, StageChunk)
                    await asyncio.Event().wait()
                raise AssertionError

        cluster.replications[NodeId("n3")] = Stuck()  # type: ignore[assignment]
        report = await push(cluster, "n1", NAME, [(MAIN, "", A)], padding=12 << 20)
        assert f"ok {MAIN}" in report
        assert (await cluster.record(NAME)).inconsistent == {"n3"}

    play(story)


@pytest.mark.parametrize("sent", [200, 600_000, 2_000_000])
def test_a_client_that_goes_away_in_the_middle_leaves_nothing(sent: int) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        data = push_bytes([(MAIN, "", A)], padding=4_000_000)

        async def body() -> AsyncIterator[bytes]:
            async for piece in in_pieces(data[:sent]):
                yield piece
            await asyncio.Event().wait()

        reply = await cluster.engine("n1").transport.receive_pack(request(NAME), body())
        async with aclosing(reply.body) as chunks:  # type: ignore[type-var]
            async for _ in chunks:
                break
        await cluster.clock.sleep(1_000)
        assert leftovers(cluster) == []
        assert (await cluster.record(NAME)).generation == 1
        assert cluster.engine("n1").writer.slots.waiting() == 0
        await push(cluster, "n1", NAME, [(MAIN, "", A)])
        await cluster.wait_until_consistent(NAME)

    play(story)


def test_a_refused_publish_says_why_and_not_where_the_catalog_lies(monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*_: object) -> None:
        raise CatalogUnavailable("the catalog is too busy", path="/srv/catalog.db")

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        monkeypatch.setattr(SharedTransactions, "transact", refuse)
        report = await push(cluster, "n1", NAME, [(MAIN, "", A)])
        assert f"ng {MAIN} nothing was written: the catalog is too busy" in report
        assert "/srv" not in report

    play(story)


def test_a_lost_quorum_is_an_ng_that_says_so_and_nothing_stays() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        for node in ("n2", "n3"):
            assert await cluster.read(node, NAME) is None  # by which it has applied the create
            await cluster.crash(node)
        report = await push(cluster, "n1", NAME, [(MAIN, "", A)])
        assert f"ng {MAIN} quorum lost, nothing was written: 1 of 3 replicas voted, 2 needed" in report
        assert await cluster.read("n1", NAME) is None
        assert leftovers(cluster) == []

    play(story)


def test_a_push_that_nobody_may_lead_is_refused_where_git_shows_the_reason() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        for node in ("n2", "n3"):
            await cluster.crash(node)
        record = replace(await cluster.record(NAME), inconsistent=frozenset({N2, N3}))
        await cluster.catalog.transact([], [Put(record_key(record.repository), encode_record(record))])
        with pytest.raises(ReadOnly, match="wait for repair"):
            await cluster.engine("n1").transport.info_refs(request(NAME), GitService.RECEIVE_PACK)

    play(story)


def test_a_push_that_was_made_before_and_undone_is_not_taken_for_its_repetition_when_it_loses() -> None:
    """Branches are used as locks: whoever creates one has it. It was given back, and somebody else was faster this time."""

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        assert f"ok {MAIN}" in await push(cluster, "n1", NAME, [(MAIN, "", A)])
        lock = "refs/heads/lock"
        assert f"ok {lock}" in await push(cluster, "n1", NAME, [(lock, "", A)])
        assert f"ok {lock}" in await push(cluster, "n1", NAME, [(lock, A, "")])
        assert f"ok {lock}" in await push(cluster, "n1", NAME, [(lock, "", B)])
        told = await push(cluster, "n1", NAME, [(lock, "", A)])
        assert f"ok {lock}" not in told
        assert f"ng {lock}" not in told, "it may as well be the first push, whose answer was lost"
        assert await cluster.read("n1", NAME, lock) == B

    play(story)


def test_a_repetition_does_not_acknowledge_what_was_refused_the_first_time() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        side = "refs/heads/side"
        await push(cluster, "n1", NAME, [(MAIN, "", A)])
        await push(cluster, "n1", NAME, [(side, "", B)])
        both = [(MAIN, A, C), (side, "", C)]
        first = await push(cluster, "n1", NAME, both)
        assert f"ok {MAIN}" in first
        assert f"ng {side}" in first
        await push(cluster, "n1", NAME, [(side, B, "")])
        again = await push(cluster, "n1", NAME, both)
        assert f"ok {MAIN}" in again
        assert f"ng {side}" in again
        assert await cluster.read("n1", NAME, side) is None

    play(story)


def test_an_import_with_a_name_that_no_reference_can_have_makes_nothing() -> None:
    """Archives of repositories come from strangers. Such a round could be published, and read back by nobody."""

    async def story(cluster: MemoryCluster) -> None:
        for name in ("refs/heads/../../../escaped", "refs/heads/a.lock", "refs/heads/a b"):
            source = ImportSource(
                object_format="sha1",
                references={RefName(name): ObjectId(A)},
                default_branch=None,
                pack=in_pieces(b"PACK" + bytes(8) + A.encode()),
            )
            with pytest.raises(InvalidRequest, match="not a valid reference name"):
                await cluster.engine("n1").imports.create_from(
                    RepositoryName(NAME), source, default_branch=None, request_key="", actor="t"
                )
        await cluster.create("n1", NAME)

    play(story)


def test_what_a_broken_off_push_leaves_is_removed_even_if_it_is_broken_off_twice() -> None:
    async def story(cluster: MemoryCluster) -> None:
        replicas = cluster.engine("n1").replicas
        is_begun, may_end, is_done = asyncio.Event(), asyncio.Event(), asyncio.Event()

        async def remove() -> None:
            is_begun.set()
            await may_end.wait()
            is_done.set()

        caller = asyncio.ensure_future(replicas.clean_up(remove()))
        await is_begun.wait()
        caller.cancel()
        with pytest.raises(asyncio.CancelledError):
            await caller
        may_end.set()
        await is_done.wait()
        is_done.clear()
        await cluster.crash("n1")
        await replicas.clean_up(remove())
        assert is_done.is_set(), "a node that stops cleans up as far as it gets"

    play(story)


def test_what_a_pusher_is_told_first_needs_no_file_of_the_replica(monkeypatch: pytest.MonkeyPatch) -> None:
    """Stock git asks before each push: files that are deferred would be written each time."""

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await cluster.set_ref("n1", NAME, A)
        engine = cluster.engine("n1")
        reader = engine.replicas.disk.reader
        monkeypatch.setattr(reader, "references", reader.snapshot)
        monkeypatch.setattr(reader, "snapshot", None)
        reply = await engine.transport.info_refs(request(NAME), GitService.RECEIVE_PACK)
        assert f"{A} {MAIN}".encode() in b"".join([data async for data in reply.body])

    play(story)
