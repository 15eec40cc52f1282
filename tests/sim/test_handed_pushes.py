"""Pushes that came in at another node than the one that leads them, when that one goes away."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from typing import cast

import pytest

from meshnode.base.errors import (
    CatalogUnavailable,
    Fenced,
    InvalidRequest,
    MeshError,
    OutcomeUnknown,
    Overloaded,
    ReplicaBehind,
    RepositoryNotFound,
)
from meshnode.base.ids import NodeId, RepositoryName
from meshnode.base.iterators import closing
from meshnode.catalog.memory import CatalogCall, Moment
from meshnode.engine.ground.kept_body import KEPT_BYTES_MAX, LONG_BYTES_MAX
from meshnode.engine.write.push_attempts import OVERTAKEN_MAX
from meshnode.ports import RemoteTransport, ResumableBody, TransportReply, TransportRequest
from tests.sim.memory_cluster import MAIN, MemoryCluster, play_on_five
from tests.sim.pushes import Command, in_pieces, push, push_bytes, request
from tests.sim.test_cluster import NAME, A, B, C, play
from tests.sim.test_pushes import TOPIC

Ending = Callable[[AsyncIterator[bytes], AsyncIterator[bytes]], Awaitable[MeshError]]
"""What a leader does with a push (its answer, and the body it was given) before it fails, and how it does."""

GONE = "\x03the leader is gone"


async def at_once(_answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> MeshError:
    """Go away with the push."""
    async for _ in body:
        pass
    return OutcomeUnknown("the leader is gone", node="n9", is_untouched=False)


async def before_it_reads(_answer: AsyncIterator[bytes], _body: AsyncIterator[bytes]) -> MeshError:
    """Go away as soon as the push is taken."""
    return OutcomeUnknown("the leader is gone")


async def when_done(answer: AsyncIterator[bytes], _body: AsyncIterator[bytes]) -> MeshError:
    """Do the push, and go away before the answer is out."""
    async for _ in answer:
        pass
    return OutcomeUnknown("the leader is gone")


async def unable(_answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> MeshError:
    """Find out too late that another node has to lead."""
    async for _ in body:
        pass
    return ReplicaBehind("no consistent replica here")


async def overtaken(_answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> MeshError:
    """Lose the round against another leader's."""
    async for _ in body:
        pass
    return Fenced("another write took this round's place")


async def halfway(_answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> MeshError:
    """Go away with two megabytes of the push."""
    size = 0
    while size < 2 << 20:
        size += len(await anext(body))
    return OutcomeUnknown("the leader is gone")


async def refuses_halfway(answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> MeshError:
    """Have room for two megabytes of the push, and report that."""
    await halfway(answer, body)
    return ReplicaBehind("the disk is full")


async def while_asked(_answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> MeshError:
    """Go away with the push before it is said that it is taken."""
    return await at_once(_answer, body)


class Resumable(ResumableBody):
    """Pieces that are all at hand."""

    def __init__(self, pieces: AsyncIterator[bytes]) -> None:
        self._pieces = pieces

    def __aiter__(self) -> Resumable:
        return self

    async def __anext__(self) -> bytes:
        return await anext(self._pieces)


class Leaders:
    """The other nodes as `ports.RemoteTransport` shows them; the first ones asked fail."""

    def __init__(self, cluster: MemoryCluster, *endings: Ending) -> None:
        self.asked: list[NodeId] = []
        self._cluster = cluster
        self._endings = list(endings)
        self.are_older = False
        """Whether they are of a version that does not know of pushes that come again."""

    async def receive_pack(self, node: NodeId, request: TransportRequest, body: AsyncIterator[bytes]) -> TransportReply:
        """Lead a push."""
        self.asked.append(node)
        reply = await self._cluster.engine(node).transport.receive_pack(request, body)
        if self._endings[:1] == [while_asked]:
            raise await self._endings.pop(0)(reply.body, body)
        if self.are_older:
            reply = replace(reply, repository=None)
        return replace(reply, body=self._answer(reply.body, body))

    async def _answer(self, answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        async with closing(answer):
            if self._endings:
                error = await self._endings.pop(0)(answer, body)
                if isinstance(error, ReplicaBehind | Fenced):
                    yield b"ng: cannot lead"
                raise error
            async for data in answer:
                yield data


async def push_elsewhere(
    cluster: MemoryCluster,
    commands: list[Command],
    *endings: Ending,
    is_atomic: bool = False,
    padding: int = 0,
    front: str = "",
    are_older: bool = False,
    as_http: bool = False,
) -> tuple[str, Leaders]:
    """Push through the node that is last in line to lead, or another one; the report, and who was asked."""
    candidates = await cluster.engine("n1").router.write_candidates(RepositoryName(NAME))
    transport = cluster.engine(front or candidates[-1]).transport
    leaders = Leaders(cluster, *endings)
    leaders.are_older = are_older
    transport.remote = cast("RemoteTransport", leaders)
    body = in_pieces(push_bytes(commands, is_atomic=is_atomic, padding=padding))
    body = Resumable(body) if as_http else body
    reply = await transport.receive_pack(request(NAME, is_forwarded=False, may_create=True), body)
    async with closing(reply.body) as chunks:
        report = b"".join([chunk async for chunk in chunks])
    return report.decode(errors="replace"), leaders


@pytest.mark.parametrize(
    "endings", [(at_once,), (before_it_reads,), (when_done,), (unable,), (at_once, when_done), (unable, at_once)]
)
@pytest.mark.parametrize("is_created_by_push", [False, True])
def test_a_push_outlives_its_leaders_and_takes_effect_once(
    endings: tuple[Ending, ...], *, is_created_by_push: bool
) -> None:
    async def story(cluster: MemoryCluster) -> None:
        if not is_created_by_push:
            await cluster.create("n1", NAME)
        report, _ = await push_elsewhere(cluster, [(MAIN, "", A)], *endings)
        assert f"ok {MAIN}" in report
        assert (await cluster.wait_until_consistent(NAME)).generation == (1 if is_created_by_push else 2)
        assert await cluster.read("n3", NAME) == A

    play(story)


def test_a_deletion_outlives_its_leader_too() -> None:
    """Nobody needs to read its body to the end."""

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await push(cluster, "n1", NAME, [(MAIN, "", A), (TOPIC, "", A)])
        report, _ = await push_elsewhere(cluster, [(TOPIC, A, "")], when_done)
        assert f"ok {TOPIC}" in report
        assert (await cluster.wait_until_consistent(NAME)).generation == 3

    play(story)


def test_after_three_leaders_git_is_told_what_happened() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        report, leaders = await push_elsewhere(cluster, [(MAIN, "", A)], at_once, at_once, at_once, front="n5")
        assert f"{GONE} (node=n9)" in report
        assert len(leaders.asked) == 3
        assert await cluster.read("n1", NAME) is None
        report, leaders = await push_elsewhere(cluster, [(MAIN, "", A)], *[unable] * 10, front="n5")
        assert report == "ng: cannot lead", "leaders that are behind are asked for three seconds"

    play_on_five(story)


def test_rounds_that_are_overtaken_use_up_no_leaders_and_have_a_limit_of_their_own() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        report, leaders = await push_elsewhere(cluster, [(MAIN, "", A)], *[overtaken] * 20, front="n5")
        assert (report, len(leaders.asked)) == ("ng: cannot lead", OVERTAKEN_MAX)
        endings = [unable, *[overtaken] * (OVERTAKEN_MAX - 1), at_once]
        report, _ = await push_elsewhere(cluster, [(MAIN, "", A)], *endings, front="n5")
        assert f"ok {MAIN}" in report

    play_on_five(story)


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_what_somebody_undid_since_is_not_done_again(*, is_forgotten: bool) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await push(cluster, "n1", NAME, [(MAIN, "", A)])

        async def then_undone(answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> MeshError:
            error = await when_done(answer, body)
            assert f"ok {MAIN}" in await push(cluster, "n1", NAME, [(MAIN, B, A)])
            await cluster.wait_until_consistent(NAME)
            for node in cluster.nodes.values() if is_forgotten else ():
                (one,) = node.disk.replicas.values()
                del one.history[:-1]
            return error

        report, _ = await push_elsewhere(cluster, [(MAIN, A, B)], then_undone)
        assert (GONE if is_forgotten else f"ok {MAIN}") in report
        assert await cluster.read("n1", NAME) == A

    play(story)


def test_a_push_that_may_be_a_repetition_of_one_that_was_undone_is_no_fault_of_its_leader() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        lock = "refs/heads/lock"
        for command in [(MAIN, "", A), (lock, "", A), (lock, A, ""), (lock, "", B)]:
            assert f"ok {command[0]}" in await push(cluster, "n1", NAME, [command])
        report, leaders = await push_elsewhere(cluster, [(lock, "", A)], front="n5")
        assert "the same was pushed before and undone since" in report
        assert len(leaders.asked) == 1

    play_on_five(story)


def test_a_refusal_by_the_second_leader_promises_nothing() -> None:
    """The first one may still be at it, wherever it is."""

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await push(cluster, "n1", NAME, [(MAIN, "", A)])

        async def while_another_wins(answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> MeshError:
            await push(cluster, "n1", NAME, [(MAIN, A, C)])
            return await at_once(answer, body)

        report, _ = await push_elsewhere(cluster, [(MAIN, A, B)], while_another_wins)
        assert f"ng {MAIN}" not in report
        assert "\x03the node that led the push went away" in report
        assert "reference already at" in report

    play(story)


@pytest.mark.parametrize("ending", [at_once, when_done])
def test_what_the_second_leader_did_or_found_done_is_told_reference_by_reference(ending: Ending) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await push(cluster, "n1", NAME, [(MAIN, "", A)])
        report, _ = await push_elsewhere(cluster, [(MAIN, C, B), (TOPIC, "", B)], ending)
        assert f"ng {MAIN}" in report
        assert f"ok {TOPIC}" in report
        assert (await cluster.record(NAME)).generation == 3

    play(story)


def test_a_leader_of_an_older_version_is_not_given_what_may_have_been_done() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        report, _ = await push_elsewhere(cluster, [(MAIN, "", A)], at_once, front="n5", are_older=True)
        assert GONE in report
        assert await cluster.read("n1", NAME) is None
        report, _ = await push_elsewhere(cluster, [(MAIN, "", A)], unable, front="n5", are_older=True)
        assert f"ok {MAIN}" in report

    play_on_five(story)


def test_git_is_told_why_the_second_leader_refused_an_atomic_push() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        await push(cluster, "n1", NAME, [(MAIN, "", A)])
        report, _ = await push_elsewhere(cluster, [(TOPIC, "", B), (MAIN, C, B)], at_once, is_atomic=True)
        assert "\x03the node that led the push went away" in report
        assert "reference already at" in report

    play(story)


def test_an_error_of_the_second_leader_is_not_told_as_if_nothing_had_happened() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)

        async def busy(answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> MeshError:
            await at_once(answer, body)
            return Overloaded("too many pushes")

        with pytest.raises(Overloaded):
            await push_elsewhere(cluster, [(MAIN, "", A)], busy)
        report, _ = await push_elsewhere(cluster, [(MAIN, "", A)], at_once, busy, front="n5")
        assert GONE in report

    play_on_five(story)


def test_a_leader_that_goes_away_while_it_is_asked_leaves_no_refusal_of_the_one_before() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        report, leaders = await push_elsewhere(cluster, [(MAIN, "", A)], unable, while_asked, front="n5")
        assert len(leaders.asked) == 2
        assert "ng" not in report
        assert GONE in report

    play_on_five(story)


@pytest.mark.parametrize("is_created_by_push", [False, True])
@pytest.mark.parametrize("is_name_used_again", [False, True])
def test_a_repository_that_was_deleted_meanwhile_does_not_come_back(
    *, is_created_by_push: bool, is_name_used_again: bool
) -> None:
    async def story(cluster: MemoryCluster) -> None:
        if not is_created_by_push:
            await cluster.create("n1", NAME)

        async def then_deleted(answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> MeshError:
            error = await when_done(answer, body)
            await cluster.engine("n1").writes.delete(RepositoryName(NAME), request_key="", actor="t")
            if is_name_used_again:
                await cluster.create("n1", NAME)
            return error

        report, _ = await push_elsewhere(cluster, [(MAIN, "", A)], then_deleted)
        assert GONE in report
        if is_name_used_again:
            assert await cluster.read("n1", NAME) is None
        else:
            with pytest.raises(RepositoryNotFound):
                await cluster.read("n1", NAME)

    play(story)


def test_a_leader_that_wakes_up_late_does_not_do_again_what_was_undone_in_the_repository_it_was_to_create() -> None:
    async def story(cluster: MemoryCluster) -> None:
        may_wake = asyncio.Event()

        async def held(body: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
            await may_wake.wait()
            async for piece in body:
                yield piece

        transport = cluster.engine("n1").transport
        commands = [(MAIN, "", A), (TOPIC, "", A)]
        late = await transport.receive_pack(request(NAME, may_create=True), held(in_pieces(push_bytes(commands))))
        assert f"ok {TOPIC}" in await push(cluster, "n2", NAME, commands, may_create=True)
        assert f"ok {TOPIC}" in await push(cluster, "n2", NAME, [(TOPIC, A, "")])
        assert f"ok {MAIN}" in await push(cluster, "n2", NAME, [(MAIN, A, B)])
        may_wake.set()
        assert f"ok {TOPIC}".encode() in b"".join([chunk async for chunk in late.body])
        assert await cluster.read("n1", NAME, TOPIC) is None

    play(story)


@pytest.mark.parametrize("ending", [at_once, before_it_reads, halfway, refuses_halfway, when_done, unable])
def test_a_push_of_some_megabytes_outlives_its_leader_and_takes_effect_once(ending: Ending) -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        report, _ = await push_elsewhere(cluster, [(MAIN, "", A)], ending, padding=3 * KEPT_BYTES_MAX, as_http=True)
        assert f"ok {MAIN}" in report
        assert (await cluster.wait_until_consistent(NAME)).generation == 2

    play(story)


def test_a_client_whose_end_breaks_at_the_next_leader_is_not_told_that_nothing_was_written() -> None:
    """The first leader had all of the pack, and may have done the push."""
    data = push_bytes([(MAIN, "", A)])

    async def breaking() -> AsyncIterator[bytes]:
        yield data
        raise InvalidRequest("the request's body stalled")

    async def with_the_pack(_answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> MeshError:
        await anext(body)
        return OutcomeUnknown("the leader is gone")

    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        front = (await cluster.engine("n1").router.write_candidates(RepositoryName(NAME)))[-1]
        transport = cluster.engine(front).transport
        transport.remote = leaders = Leaders(cluster, with_the_pack, at_once)
        reply = await transport.receive_pack(request(NAME, is_forwarded=False), Resumable(breaking()))
        async with closing(reply.body) as chunks:
            report = b"".join([chunk async for chunk in chunks]).decode()
        assert len(leaders.asked) == 2
        assert GONE in report
        assert f"ng {MAIN}" not in report

    play(story)


def test_a_push_that_is_too_large_to_be_kept_has_an_unknown_outcome_and_git_is_told_why() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        report, leaders = await push_elsewhere(cluster, [(MAIN, "", A)], at_once, padding=LONG_BYTES_MAX)
        assert GONE in report
        assert len(leaders.asked) == 1
        report, leaders = await push_elsewhere(cluster, [(MAIN, "", A)], unable, padding=LONG_BYTES_MAX)
        assert report == "ng: cannot lead"
        assert len(leaders.asked) == 1

    play(story)


def test_where_the_next_leader_cannot_be_found_git_is_told_what_happened_first() -> None:
    async def story(cluster: MemoryCluster) -> None:
        await cluster.create("n1", NAME)
        is_down = False

        async def hook(call: CatalogCall) -> None:
            if is_down and call.moment is Moment.BEFORE:
                raise CatalogUnavailable("down")

        async def with_the_catalog(answer: AsyncIterator[bytes], body: AsyncIterator[bytes]) -> MeshError:
            nonlocal is_down
            is_down = True
            return await at_once(answer, body)

        front = (await cluster.engine("n1").router.write_candidates(RepositoryName(NAME)))[-1]
        cluster.hooks[front] = hook
        await cluster.crash(front)
        await cluster.restart(front)
        await cluster.wait_until_consistent(NAME)
        report, _ = await push_elsewhere(cluster, [(MAIN, "", A)], with_the_catalog)
        assert GONE in report
        assert "refused=" in report

    play(story)
