"""Small pushes that come together share a round, and each is answered, repeated and told of as if it had been alone."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import AsyncIterator, Coroutine
from contextlib import nullcontext, suppress
from itertools import pairwise
from typing import Any
from weakref import ref

import pytest

from meshnode.base.errors import InvalidRequest, OutcomeUnknown, RefConflict
from meshnode.base.ids import NodeId, RefName, RefValue, RepositoryName
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.config import LimitSettings
from meshnode.core.formats import POSITIONS
from meshnode.core.keys import RECORDS
from meshnode.core.refs import RefEdit
from meshnode.core.round import ReplicaKey, WriteKind, carrier_of
from meshnode.engine.ground.activity import BUSY_WRITES
from meshnode.engine.ground.records import Found
from meshnode.engine.replica.write_log import Selection
from meshnode.engine.write import links
from meshnode.engine.write.delivery import Delivery
from meshnode.engine.write.pack_admission import PackAdmission
from meshnode.engine.write.shared_rounds import MEDIUM_BYTES_MAX, ROUND_BYTES_MAX, SharedRounds
from meshnode.engine.write.shipping import Shipment
from meshnode.engine.write.small_writes import NeedsGit, SmallWrite
from meshnode.engine.write.writer import Draft, Request
from meshnode.git.memory.packs import MemorySmallPush
from meshnode.peer.memory import MemoryPeers
from meshnode.ports import Change, RefChange, Scope, StageMessage, StagePrepare, WriteResult
from meshnode.telemetry.logs import CONTEXT, bound
from meshnode.wire.events import event_messages
from tests.sim.memory_cluster import MAIN, MemoryCluster
from tests.sim.plan import CROWDS_FROM
from tests.sim.pool import run_many
from tests.sim.pushes import Command, in_pieces, push, push_bytes, request
from tests.sim.test_cluster import NAME, A, B, C, play
from tests.sim.virtual_time import run_virtual


def branch(number: int | str) -> str:
    return f"refs/heads/b{number}"


def oid(number: int) -> str:
    return f"{number:040x}"


async def together(cluster: MemoryCluster, at: str, *pushes: list[Command]) -> list[str]:
    """Have a node lead pushes that come at once; their reports."""
    return await asyncio.gather(*(push(cluster, at, NAME, commands) for commands in pushes))


async def begin(cluster: MemoryCluster) -> int:
    """A repository with a branch, so that no push chooses the default one; its generation."""
    await cluster.create("n1", NAME)
    await push(cluster, "n1", NAME, [(MAIN, "", A)])
    return (await cluster.record(NAME)).generation


def test_each_write_is_drafted_under_its_own_request_id_and_a_round_has_one_only_where_it_is_alone() -> None:
    """All went under the id of the push that had found nobody waiting, also long after its answer."""

    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        engine, drafted, led = cluster.engine("n1"), {}, []
        engine.writer.driver.on_led = lambda round_: led.append((len(round_.edits), CONTEXT["request_id"].get()))
        found = await engine.transport.shared.find(NAME)

        async def write(number: int, name: str) -> None:
            async def draft(at, snapshot, _has_pack) -> Draft:
                drafted[number] = CONTEXT["request_id"].get()
                edit = RefEdit(name, snapshot.refs.get(name), RefValue(A if number < 4 else B))
                return Draft(kind=WriteKind.UPDATE, name=at.record.name, edits=(edit,), has_pack=False)

            async def make_request() -> Request:
                return Request("", "ann")

            with bound(request_id=f"r{number}"):
                delivery = Delivery.to(engine.writer, found)
                await delivery.share(engine.transport.shared, b"", (), draft, make_request, deleted=[name])

        await push(cluster, "n1", NAME, [(branch("other"), "", B)])
        led.clear()
        await asyncio.gather(*(write(number, branch(number % 3)) for number in range(1, 5)))
        assert drafted == {number: f"r{number}" for number in range(1, 5)}
        assert led == [(3, ""), (1, "r4")]

    play(story)


def test_a_round_is_as_large_as_what_it_stores_however_short_the_deltas_were(monkeypatch) -> None:
    monkeypatch.setattr(links, "ROOM_BYTES_MIN", links.ROOM_BYTES_MAX)

    async def story(cluster: MemoryCluster) -> None:
        before = await begin(cluster)
        monkeypatch.setattr(MemorySmallPush, "stored_bytes", ROUND_BYTES_MAX // 2)
        await together(cluster, "n1", *([(branch(number), "", oid(number))] for number in range(1, 11)))
        assert (await cluster.record(NAME)).generation - before in {5, 6}

    play(story)


@pytest.mark.parametrize(("padding", "rounds"), [(200_000, {1, 2}), (1_000_000, {3, 4}), (MEDIUM_BYTES_MAX, {10})])
def test_packs_up_to_a_megabyte_share_rounds_as_far_as_there_is_room(padding: int, rounds: set[int]) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        for first in (1, 11):  # the room comes back
            before, numbers = (await cluster.record(NAME)).generation, range(first, first + 10)
            pushes = [push(cluster, "n1", NAME, [(branch(one), "", oid(one))], padding=padding) for one in numbers]
            assert all("ok refs/" in report for report in await asyncio.gather(*pushes))
            assert (await cluster.record(NAME)).generation - before in rounds

    play(story)


def test_a_pack_that_is_not_small_goes_ahead_of_its_round_where_the_link_is_too_thin(monkeypatch) -> None:
    carry = MemoryPeers._over_link

    async def slowly(peers, node, messages) -> AsyncIterator[StageMessage]:
        async for message in carry(peers, node, messages):
            if isinstance(message, StagePrepare) and message.pack is not None:
                await asyncio.sleep(60)
            yield message

    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        monkeypatch.setattr(MemoryPeers, "_over_link", slowly)
        assert "ok refs/" in await push(cluster, "n1", NAME, [(branch(1), "", B)], padding=200_000)
        assert "quorum lost" in await push(cluster, "n1", NAME, [(branch(2), "", C)])
        await cluster.wait_until_consistent(NAME)
        assert (await cluster.read_all("n2", NAME))[branch(1)] == B

    play(story)


@pytest.mark.parametrize(("pushes", "padding", "bytes_a_second"), [(1, 6_000_000, 50_000), (50, 120_000, 200_000)])
def test_objects_may_take_longer_to_arrive_than_votes_may(
    monkeypatch, pushes: int, padding: int, bytes_a_second: int
) -> None:
    carry = MemoryPeers._over_link

    async def slowly(peers, node, messages) -> AsyncIterator[StageMessage]:
        async for message in carry(peers, node, messages):
            carried = message.pack if isinstance(message, StagePrepare) else message
            await asyncio.sleep(len(getattr(carried, "data", b"")) / bytes_a_second)
            yield message

    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        monkeypatch.setattr(MemoryPeers, "_over_link", slowly)
        sent = [push(cluster, "n1", NAME, [(branch(one), "", oid(one + 1))], padding=padding) for one in range(pushes)]
        assert all("ok refs/" in report for report in await asyncio.gather(*sent))
        assert not (await cluster.record(NAME)).inconsistent

    play(story)


@pytest.mark.parametrize("padding", [0, MEDIUM_BYTES_MAX])
def test_a_round_that_is_over_holds_its_objects_no_longer(monkeypatch, padding: int) -> None:
    shipments, finish = [], Shipment.finish
    monkeypatch.setattr(Shipment, "finish", lambda one, round_: shipments.append(ref(one)) or finish(one, round_))

    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        assert "ok refs/" in await push(cluster, "n1", NAME, [(branch(1), "", B)], padding=padding)
        await asyncio.sleep(5)
        assert {one() for one in shipments} == {None}

    gc.disable()  # it comes by the number of objects, however large they are
    try:
        play(story)
    finally:
        gc.enable()


def test_many_pushes_take_few_rounds_and_each_keeps_its_own() -> None:
    async def story(cluster: MemoryCluster) -> None:
        before = await begin(cluster)
        reports = await together(cluster, "n1", *([(branch(number), "", oid(number))] for number in range(1, 41)))
        assert all(f"ok {branch(number)}" in report for number, report in enumerate(reports, 1))
        record = await cluster.wait_until_consistent(NAME)
        assert record.generation <= before + 3
        refs = await cluster.read_all("n2", NAME)
        assert {refs[branch(number)] for number in range(1, 41)} == {oid(number) for number in range(1, 41)}  # type: ignore[index]
        rounds = await cluster.engine("n3").participant.history(record.key, before)  # type: ignore[arg-type]
        writes = [write for one in rounds for write in one.writes()]
        assert len(writes) == 40 == len({write.round_id for write in writes})
        assert all(len(write.edits) == 1 for write in writes)
        assert {carrier_of(write.round_id) for write in writes if len(rounds) < 40} >= {
            one.round_id for one in rounds if one.shares
        }

    play(story)


def test_pushes_that_keep_coming_to_a_busy_node_gather_and_none_waits_much_longer_for_it() -> None:
    async def story(cluster: MemoryCluster) -> None:
        before, loop = await begin(cluster), asyncio.get_running_loop()

        async def work() -> None:
            while True:
                loop.spend(0.002)  # type: ignore[attr-defined]
                await asyncio.sleep(0)

        async def pushed(number: int) -> float:
            began_s = loop.time()
            assert f"ok {branch(number)}" in await push(cluster, "n1", NAME, [(branch(number), "", oid(number))])
            return loop.time() - began_s

        working, pushes = asyncio.create_task(work()), []
        for number in range(1, 401):
            pushes.append(asyncio.create_task(pushed(number)))
            if number % 4 == 0:
                await asyncio.sleep(0.02)
        times_s = await asyncio.gather(*pushes)
        working.cancel()
        rounds = (await cluster.wait_until_consistent(NAME)).generation - before
        assert rounds < 40, "without a wait they are twice as many"
        assert max(times_s) < 0.15

    play(story)


@pytest.mark.parametrize(("repositories", "rounds"), [(1, {2}), (2, {1})])
def test_a_slow_regular_is_waited_for_where_other_repositories_are_written_to(repositories: int, rounds: set) -> None:
    async def story(cluster: MemoryCluster) -> None:
        loop, names = asyncio.get_running_loop(), [f"agents/r{number}" for number in range(repositories)]
        for name in names:
            await cluster.create("n1", name)
            await push(cluster, "n1", name, [(MAIN, "", A)])

        async def work() -> None:
            while True:
                loop.spend(0.002)  # type: ignore[attr-defined]
                await asyncio.sleep(0)

        async def pushed(name: str, number: int, after_s: float) -> None:
            await asyncio.sleep(after_s)
            assert f"ok {branch(number)}" in await push(cluster, "n1", name, [(branch(number), "", oid(number))])

        async def pairs(number: int, apart_s: float) -> list[int]:
            await asyncio.gather(*(pushed(name, 2 * number + one, one * apart_s) for name in names for one in (0, 1)))
            return [(await cluster.record(name)).generation for name in names]

        working = asyncio.create_task(work())
        for number in range(1, 9):
            before = await pairs(number, 0)
        after = await pairs(9, 0.12)
        working.cancel()
        assert {new - old for old, new in zip(before, after, strict=True)} == rounds

    play(story)


def test_each_write_of_a_round_counts_for_whether_a_node_is_busy() -> None:
    async def story(cluster: MemoryCluster) -> None:
        before = await begin(cluster)
        await together(cluster, "n1", *([(branch(number), "", oid(number))] for number in range(1, BUSY_WRITES + 1)))
        assert (await cluster.record(NAME)).generation - before < 5
        assert all(cluster.engine(node).activity.is_busy() for node in cluster.nodes)

    play(story)


def test_changes_of_references_without_objects_share_rounds_too() -> None:
    async def story(cluster: MemoryCluster) -> None:
        before = await begin(cluster)
        writes = cluster.engine("n1").writes

        def made(number: int, new: str) -> Coroutine[Any, Any, WriteResult]:
            change = RefChange(name=RefName(branch(number)), expected="", new=RefValue(new))
            return writes.update_refs(RepositoryName(NAME), [change], request_key=f"k{number}", actor="t")

        pushed = asyncio.ensure_future(push(cluster, "n1", NAME, [(branch("pushed"), "", B)]))
        results = await asyncio.gather(*(made(number, A) for number in range(1, 31)))
        assert f"ok {branch('pushed')}" in await pushed
        assert len({result.round_id for result in results}) == 30
        record = await cluster.wait_until_consistent(NAME)
        assert record.generation <= before + 4
        assert list((await cluster.read_all("n3", NAME)).values()).count(A) == 31
        again = await made(1, A)
        assert (again.round_id, again.is_repetition) == (results[0].round_id, True)
        with pytest.raises(InvalidRequest):  # nothing leads to it
            await made(40, C)

    play(story)


@pytest.mark.parametrize(
    ("keys", "actors", "written"),
    [("11111", "aaaaa", 1), ("11222", "aaaaa", 2), ("11111", "aabbc", 3), ([""] * 5, "aaaaa", 5)],
)
def test_a_request_key_stands_for_one_of_the_writes_that_come_together(keys, actors, written: int) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        writes = cluster.engine("n1").writes

        async def made(number: int) -> str:
            change = RefChange(name=RefName(branch(number)), expected="", new=RefValue(A))
            try:
                done = await writes.update_refs(
                    RepositoryName(NAME), [change], request_key=keys[number], actor=actors[number]
                )
            except InvalidRequest as error:
                return error.message
            return done.round_id

        answers = await asyncio.gather(*map(made, range(5)))
        assert answers.count("the request key was used for another write") == 5 - written
        assert list((await cluster.read_all("n3", NAME)).values()).count(A) == 1 + written
        for number in (number for number in range(5) if keys[number]):
            assert await made(number) == answers[number]

    play(story)


def test_pushes_without_objects_share_rounds_with_those_that_bring_some() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        await together(cluster, "n1", *([(branch(number), "", oid(number))] for number in range(1, 11)))
        before = (await cluster.record(NAME)).generation
        reports = await together(
            cluster,
            "n1",
            *([(branch(number), oid(number), "")] for number in range(1, 11)),
            *([(branch(f"copy{number}"), "", A)] for number in range(1, 11)),
            [(branch("new"), "", B)],
        )
        assert all("ok refs/" in report for report in reports), reports
        assert (await cluster.wait_until_consistent(NAME)).generation <= before + 3
        refs = await cluster.read_all("n2", NAME)
        assert len(refs) == 2 + 10 + 1

    play(story)


def test_a_reference_goes_to_one_of_those_who_want_it() -> None:
    async def story(cluster: MemoryCluster) -> None:
        before = await begin(cluster)
        reports = await together(cluster, "n1", *([(MAIN, A, oid(number))] for number in range(1, 21)))
        winners = [number for number, report in enumerate(reports, 1) if f"ok {MAIN}" in report]
        assert len(winners) == 1
        assert sum("fetch first" in report for report in reports) == 19
        assert await cluster.read("n2", NAME) == oid(winners[0])
        assert (await cluster.record(NAME)).generation == before + 1

    play(story)


def test_names_in_each_others_way_and_a_refused_neighbour() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        reports = await together(
            cluster, "n1", [(branch("x"), "", B)], [(branch("x/y"), "", C)], [(MAIN, B, C)], [(branch("z"), "", C)]
        )
        assert f"ok {branch('x')}" in reports[0]
        assert "conflicts with another" in reports[1]
        assert f"ng {MAIN}" in reports[2]
        assert f"ok {branch('z')}" in reports[3]
        assert set(await cluster.read_all("n3", NAME)) == {"HEAD", MAIN, branch("x"), branch("z")}

    play(story)


def test_the_first_branches_of_an_empty_repository() -> None:
    """Each may choose the default branch; so none shares its round before there is one."""

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        reports = await together(cluster, "n1", *([(branch(number), "", oid(number))] for number in range(1, 6)))
        assert all("ok refs/" in report for report in reports), reports
        refs = await cluster.read_all("n2", NAME)
        assert len(refs) == 6
        assert str(refs["HEAD"]).removeprefix("ref:") in refs  # type: ignore[index]

    play(story)


def test_a_repetition_is_answered_as_done_and_a_client_that_leaves_takes_nobody_along() -> None:
    async def story(cluster: MemoryCluster) -> None:
        before = await begin(cluster)
        transport = cluster.engine("n1").transport
        pushes = [[(branch(number), "", oid(number))] for number in range(1, 6)]
        gone = await transport.receive_pack(request(NAME), in_pieces(push_bytes(pushes[0])))
        reading = asyncio.ensure_future(anext(gone.body))
        others = asyncio.ensure_future(together(cluster, "n1", *pushes[1:]))
        await asyncio.sleep(0)
        reading.cancel()
        with suppress(asyncio.CancelledError):
            await reading
        assert all("ok refs/" in report for report in await others)
        after = await cluster.wait_until_consistent(NAME)
        assert after.generation <= before + 2
        again = await together(cluster, "n1", *pushes[1:])
        assert all("ok refs/" in report for report in again), again
        assert (await cluster.record(NAME)).generation == after.generation

    play(story)


def test_a_push_that_nobody_waits_for_is_not_led_anew_when_its_round_is_overtaken() -> None:
    """It would take effect at any later time, though its client was answered by another leader or has given up."""

    async def story(cluster: MemoryCluster) -> None:
        before = await begin(cluster)
        engine, is_sent, may_go = cluster.engine("n1"), asyncio.Event(), asyncio.Event()
        run = engine.driver.run

        async def late(*arguments: Any) -> Any:
            is_sent.set()
            await may_go.wait()
            return await run(*arguments)

        engine.driver.run = late
        gone = await engine.transport.receive_pack(request(NAME), in_pieces(push_bytes([(branch(1), "", oid(1))])))
        reading = asyncio.ensure_future(anext(gone.body))
        await is_sent.wait()
        reading.cancel()
        await asyncio.wait({reading})
        assert "ok refs/" in await push(cluster, "n2", NAME, [(branch(2), "", oid(2))])
        may_go.set()
        await engine.supervisor.drain("push")
        assert (await cluster.wait_until_consistent(NAME)).generation == before + 1

    play(story)


def test_each_is_told_and_logged_with_who_asked() -> None:
    async def story(cluster: MemoryCluster) -> None:
        before = await begin(cluster)
        transport = cluster.engine("n1").transport

        async def push_as(actor: str, number: int) -> bytes:
            body = in_pieces(push_bytes([(branch(number), "", oid(number))]))
            reply = await transport.receive_pack(request(NAME, actor=actor), body)
            return b"".join([chunk async for chunk in reply.body])

        await asyncio.gather(*(push_as(f"u{number}", number) for number in range(1, 8)))
        record = await cluster.wait_until_consistent(NAME)
        assert record.generation < before + 7
        log = cluster.engine("n2").write_log
        page, skip, told = before + 1_000, 0, []
        page = 0
        while True:
            found = await log.read(record, Selection(), before=page, size=2, skip=skip)  # type: ignore[arg-type]
            told += [(write.actor, write.edits[0].name) for write, _ in found.writes]
            page, skip = found.before, found.skip
            if not page:
                break
        named = [entry for entry in told if entry[0].startswith("u")]
        assert sorted(named) == sorted({(f"u{number}", branch(number)) for number in range(1, 8)})
        assert [w.actor for w, _ in (await log.read(record, Selection(actor="u3"), before=0, size=9)).writes] == ["u3"]  # type: ignore[arg-type]
        messages = []
        events = cluster.engine("n3").feed.watch(
            Scope(repository=record.repository), {record.repository: before}, 1_000
        )  # type: ignore[dict-item]
        async for event in events:
            if isinstance(event, Change):
                messages += [message.change for message in event_messages(event)]
            if messages and messages[-1].generation == record.generation and not messages[-1].has_more:
                break
        await events.aclose()  # type: ignore[attr-defined]
        assert sorted(one.actor for one in messages) == [f"u{number}" for number in range(1, 8)]
        assert len({one.round_id for one in messages}) == 7
        for one, following in pairwise(messages):
            assert one.has_more == (one.generation == following.generation)

    play(story)


def test_nothing_is_shared_before_every_program_can_read_it() -> None:
    async def run() -> None:
        cluster = MemoryCluster(["n1", "n2", "n3"], format_level=POSITIONS)
        cluster.first_release = {NodeId("n3")}
        await cluster.start()
        try:
            before = await begin(cluster)
            await together(cluster, "n1", *([(branch(number), "", oid(number))] for number in range(1, 5)))
            assert (await cluster.record(NAME)).generation == before + 4
        finally:
            await cluster.stop()

    run_virtual(run())


@pytest.mark.parametrize("moment", [Moment.BEFORE, Moment.AFTER])
def test_a_catalog_that_fails_a_shared_publish(moment: Moment) -> None:
    """Every push hears the same: refused where nothing was written, as done where it was."""

    async def story(cluster: MemoryCluster) -> None:
        before = await begin(cluster)
        failures = 0

        async def fail(call: CatalogCall) -> None:
            nonlocal failures
            if call.moment is moment and not failures and any(one.key.startswith(RECORDS) for one in call.writes):
                failures += 1
                raise OutcomeUnknown("the connection broke")

        cluster.hooks[NodeId("n1")] = fail
        await cluster.restart("n1")
        reports = await together(cluster, "n1", *([(branch(number), "", oid(number))] for number in range(1, 6)))
        record = await cluster.wait_until_consistent(NAME)
        refs = await cluster.read_all("n2", NAME)
        for number, report in enumerate(reports, 1):
            assert (f"ok {branch(number)}" in report) == (branch(number) in refs), report
        assert record.generation > before or moment is Moment.BEFORE

    play(story)


def test_an_operation_is_built_on_a_replica_that_has_got_past_the_record_that_it_read() -> None:
    """It reads outside the write slot, while the rounds of others go on."""

    async def story(cluster: MemoryCluster) -> None:
        before = await begin(cluster)
        key = (await cluster.record(NAME)).key
        writer = cluster.engine("n1").writer
        read = writer.records.read

        async def read_slowly(key: ReplicaKey):
            writer.records.read = read
            at = await read(key)
            await push(cluster, "n1", NAME, [(branch(1), "", B)])
            await cluster.wait_until_consistent(NAME)
            return at

        writer.records.read = read_slowly
        record, snapshot = await writer.base(key)
        assert (record.generation, snapshot.refs[branch(1)]) == (before, B)

    play(story)


def test_turns_go_round_among_those_who_ask() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        transport = cluster.engine("n1").transport
        order: list[str] = []

        async def push_as(actor: str, number: int) -> None:
            body = in_pieces(push_bytes([(branch(number), "", oid(number))]))
            reply = await transport.receive_pack(request(NAME, actor=actor), body)
            async for _ in reply.body:
                pass
            order.append(actor)

        floods = [push_as("job", number) for number in range(1, 400)]
        await asyncio.gather(*floods, push_as("person", 400))
        assert order.index("person") < 260

    play(story)


def test_whatever_goes_wrong_nobody_waits_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    async def broken(*_: object) -> AsyncIterator[None]:
        raise ZeroDivisionError

    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        monkeypatch.setattr(SharedRounds, "_send", broken)
        with pytest.raises(ZeroDivisionError):
            await push(cluster, "n1", NAME, [(branch(1), "", B)])
        monkeypatch.undo()
        assert "ok refs/" in await push(cluster, "n1", NAME, [(branch(1), "", B)])

    play(story, defect=ZeroDivisionError)


class Overtaken:
    """Shared rounds in which a write was sent once, in vain; by the next one only git can check it."""

    is_allowed = True
    at_git = PackAdmission(LimitSettings())
    room_for = staticmethod(nullcontext)

    async def write(self, _key: ReplicaKey, write: SmallWrite) -> None:
        write.on_deciding()
        raise NeedsGit


def test_a_write_that_was_overtaken_and_is_refused_by_git_leaves_nothing() -> None:
    """Its objects stayed in the way in until the node's next start."""

    async def story(cluster: MemoryCluster) -> None:
        await begin(cluster)
        delivery = Delivery.to(cluster.engine("n1").writer, Found(await cluster.record(NAME)))

        async def refuse(*_: object) -> None:
            raise RefConflict("the reference moved")

        async def ask() -> Request:
            return Request("", "t")

        overtaken: Any = Overtaken()
        with pytest.raises(RefConflict):
            await delivery.run(None, [], refuse, ask, shared=overtaken, deleted=[RefName(MAIN)])
        assert not delivery.is_deciding, "what came is dropped"

    play(story)


@pytest.mark.parametrize("runs", [25, pytest.param(500, marks=pytest.mark.proof)])
def test_crowds_under_faults(runs: int) -> None:
    failed, counts = run_many(CROWDS_FROM, runs, jobs=2)
    assert failed == []
    assert counts["round that several writes shared"] > runs, counts
