"""How the etcd catalog deals with failures that a real cluster shows only by chance."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import asdict
from datetime import timedelta
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import grpc
import pytest

from meshnode.auth.tls import server_credentials
from meshnode.base.errors import CatalogUnavailable, Forbidden, OutcomeUnknown
from meshnode.catalog import etcd_members, etcd_watch
from meshnode.catalog.etcd import EtcdCatalog
from meshnode.catalog.etcd_members import FADING_S, QUICK_S, Member
from meshnode.catalog.etcd_v3 import meshnode_etcd_pb2 as pb
from meshnode.catalog.etcd_watch import BATCH_REVISIONS, FLOOD_EVENTS
from meshnode.config import CatalogSettings
from meshnode.ports import Put, WatchEvent
from tests.adapters.catalog.fake_etcd import (
    BAD_TOKEN,
    DONE,
    NO_LEADER,
    TIMED_OUT,
    FakeEtcd,
    answer,
    fail,
    stay_silent,
)
from tests.adapters.peer.frozen_link import frozen_link
from tests.unit.auth.authority import Authority, Files

TXN = "/etcdserverpb.KV/Txn"
GRANT = "/etcdserverpb.Lease/LeaseGrant"
KEEP = "/etcdserverpb.Lease/LeaseKeepAlive"
AUTHENTICATE = "/etcdserverpb.Auth/Authenticate"
WRITE = [Put("a", b"1")]
READ = answer(pb.TxnResponse(responses=[pb.ResponseOp(response_range=pb.RangeResponse())]))


@pytest.fixture(autouse=True)
def _members_in_their_order(monkeypatch: pytest.MonkeyPatch) -> None:
    """However long an answer takes on this machine, the first member is asked first."""
    monkeypatch.setattr(etcd_members, "QUICK_S", math.inf)


@asynccontextmanager
async def connected(
    *members: FakeEtcd, deadline_ms: int = 2_000, password: Path | None = None, tls: Files | None = None
) -> AsyncIterator[EtcdCatalog]:
    settings = CatalogSettings(
        url="etcd://" + ",".join(member.endpoint for member in members),
        deadline_ms=deadline_ms,
        username="mesh" if password else "",
        password_file=str(password or ""),
        **({} if tls is None else asdict(tls)),
    )
    catalog = await EtcdCatalog.open(settings, shuffle=lambda _: None)
    try:
        async with asyncio.timeout(10):
            yield catalog
    finally:
        await catalog.close()


async def both_connected(catalog: EtcdCatalog) -> None:
    """Return when every member can be asked, so that the first one is."""
    async with asyncio.timeout(20):
        while not all([member.is_connected() for member in catalog._members._members]):  # noqa: ASYNC110, C419
            await asyncio.sleep(0.005)


async def test_a_write_refused_for_want_of_a_leader_is_sent_to_another_member() -> None:
    async with FakeEtcd({TXN: [NO_LEADER]}) as first, FakeEtcd({TXN: [DONE]}) as second:
        async with connected(first, second) as catalog:
            await both_connected(catalog)
            assert await catalog.transact([], WRITE) == 7
        assert (len(first.requests), len(second.requests)) == (1, 1)


async def test_a_write_that_timed_out_in_etcd_is_unknown_and_never_sent_again() -> None:
    async with FakeEtcd({TXN: [TIMED_OUT, DONE]}) as first, FakeEtcd({TXN: [DONE]}) as second:
        async with connected(first, second) as catalog:
            await both_connected(catalog)
            with pytest.raises(OutcomeUnknown) as unknown:
                await catalog.transact([], WRITE)
            assert unknown.value.fields["detail"] == "etcdserver: request timed out"
        assert (len(first.requests), len(second.requests)) == (1, 0)


async def test_a_write_that_is_not_answered_is_unknown_after_half_the_deadline() -> None:
    async with FakeEtcd({TXN: [stay_silent]}) as member, connected(member, deadline_ms=600) as catalog:
        await both_connected(catalog)
        began_s = time.monotonic()
        with pytest.raises(OutcomeUnknown):
            await catalog.transact([], WRITE)
        assert 0.25 < time.monotonic() - began_s < 10
        assert len(member.requests) == 1


async def test_a_write_whose_connection_breaks_is_unknown() -> None:
    async with FakeEtcd({TXN: [stay_silent]}) as member, connected(member) as catalog:
        writing = asyncio.ensure_future(catalog.transact([], WRITE))
        async with asyncio.timeout(20):
            while not member.requests:  # noqa: ASYNC110 - the server has no event for it
                await asyncio.sleep(0.005)
        await member.stop()
        with pytest.raises(OutcomeUnknown):
            await writing


async def test_a_write_with_little_time_left_is_not_sent() -> None:
    async with FakeEtcd({TXN: [NO_LEADER]}) as member, connected(member, deadline_ms=400) as catalog:
        with pytest.raises(CatalogUnavailable):
            await catalog.transact([], WRITE)


async def test_a_connection_that_stands_and_brings_no_answer_is_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(etcd_members, "MUTE_S", 0.3)
    async with FakeEtcd({TXN: [READ] * 100}) as member, frozen_link(int(member.endpoint.rpartition(":")[2])) as link:
        async with connected(SimpleNamespace(endpoint=f"127.0.0.1:{link.port}"), deadline_ms=600) as catalog:
            await both_connected(catalog)
            link.forget(is_ever_closed=False)
            with pytest.raises(OutcomeUnknown):
                await catalog.transact([], WRITE)
            while True:
                with suppress(CatalogUnavailable):
                    assert await catalog.get(["a"]) == [None]
                    break


def test_any_answer_keeps_a_connection_from_counting_as_mute() -> None:
    member = Member("somewhere", None, 0)
    for at_s, is_answered, is_mute in ((0, False, False), (3, True, False), (5, False, False), (9, False, True)):
        member.note_end(at_s, is_answered=is_answered)
        assert member.is_mute == is_mute


async def dial_anew(catalog: EtcdCatalog) -> None:
    """Do what is done for members that are away when this client has a new certificate."""
    members = catalog._members
    members._settings.credentials.version += 1
    members._looked_s = 0.0
    await members._dial_anew(members._members)


async def test_a_call_whose_member_is_dialled_anew_is_no_cancelled_task() -> None:
    """A member that stops lets calls end that it has taken, while it counts as away already."""
    async with FakeEtcd({TXN: [stay_silent, stay_silent, READ]}) as member, connected(member) as catalog:
        for count, asking in enumerate((catalog.transact([], WRITE), catalog.get(["a"])), start=1):
            waiting = asyncio.ensure_future(asking)
            async with asyncio.timeout(20):
                while len(member.requests) < count:  # noqa: ASYNC110 - the server has no event for it
                    await asyncio.sleep(0.005)
            await dial_anew(catalog)
            if count == 1:
                with pytest.raises(OutcomeUnknown):
                    await waiting
            else:
                assert await waiting == [None]


async def test_a_cancelled_write_leaves_the_catalog_usable() -> None:
    async with FakeEtcd({TXN: [stay_silent, DONE]}) as member, connected(member) as catalog:
        writing = asyncio.ensure_future(catalog.transact([], WRITE))
        async with asyncio.timeout(20):
            while not member.requests:  # noqa: ASYNC110 - the server has no event for it
                await asyncio.sleep(0.005)
        writing.cancel()
        with pytest.raises(asyncio.CancelledError):
            await writing
        assert await catalog.transact([], WRITE) == 7


async def test_a_read_goes_on_to_other_members_until_one_answers() -> None:
    corrupt = fail(grpc.StatusCode.DATA_LOSS, "etcdserver: corrupt cluster")
    async with (
        FakeEtcd({TXN: [TIMED_OUT]}) as first,
        FakeEtcd({TXN: [corrupt]}) as second,
        FakeEtcd({TXN: [READ]}) as third,
    ):
        async with connected(first, second, third) as catalog:
            await both_connected(catalog)
            assert await catalog.get(["a"]) == [None]
        assert (len(first.requests), len(second.requests)) == (1, 1)


class SlowWay:
    """Answers take `delay_s` by a clock that only they move."""

    def __init__(self, monkeypatch, delay_s: float) -> None:
        self.delay_s = delay_s
        self.now_s = 0.0
        self.waited_s: list[float] = []
        monkeypatch.setattr(etcd_members, "_now_s", lambda: self.now_s)

    def late(self, step):
        async def serve(context):
            self.waited_s.append(min(round(context.time_remaining(), -1), self.delay_s))
            self.now_s += self.waited_s[-1]
            if self.waited_s[-1] < self.delay_s:
                await context.abort(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded")
            return await step(context)

        return serve


@pytest.mark.parametrize("members", [1, 3])
async def test_an_etcd_that_is_slow_is_waited_for_and_soon_asked_only_once(members, monkeypatch) -> None:
    way = SlowWay(monkeypatch, delay_s=400)
    async with AsyncExitStack() as stack:
        fakes = [await stack.enter_async_context(FakeEtcd({TXN: [way.late(READ)]})) for _ in range(members)]
        catalog = await stack.enter_async_context(connected(*fakes, deadline_ms=1_200_000))
        await both_connected(catalog)
        for _ in range(3):
            assert await catalog.get(["a"]) == [None]
        assert way.waited_s == [300, 300, 400, 400, 400]
        way.delay_s = 1
        await catalog.get(["a"])
        way.delay_s, way.waited_s = 10_000, []
        with pytest.raises(CatalogUnavailable):
            await catalog.get(["a"])
        assert way.waited_s == [300, 300, 600], (
            "once answers are quick again, a member that hangs is left as soon as before"
        )


async def test_a_member_that_is_slow_is_left_for_another_and_tried_again_later(monkeypatch) -> None:
    monkeypatch.setattr(etcd_members, "QUICK_S", QUICK_S)
    way = SlowWay(monkeypatch, delay_s=QUICK_S / 2)
    async with FakeEtcd({TXN: [way.late(READ)]}) as first, FakeEtcd({TXN: [READ]}) as second:
        async with connected(first, second, deadline_ms=1_200_000) as catalog:
            await both_connected(catalog)

            async def asked_after(time_s: float) -> tuple[int, int]:
                way.now_s += time_s
                for _ in range(3):
                    await catalog.get(["a"])
                return len(first.requests), len(second.requests)

            assert await asked_after(0) == (3, 0)
            way.delay_s = 10 * QUICK_S
            assert await asked_after(0) == (4, 2)
            assert await asked_after(3 * FADING_S) == (4, 5)
            assert await asked_after(FADING_S) == (5, 7)


async def test_an_etcd_is_waited_for_that_takes_long_to_check_the_password(password: Path, monkeypatch) -> None:
    way = SlowWay(monkeypatch, delay_s=400)
    scripts = {AUTHENTICATE: [way.late(answer(pb.AuthenticateResponse(token="t1")))], TXN: [READ]}
    async with FakeEtcd(scripts) as member, connected(member, password=password, deadline_ms=1_200_000) as catalog:
        assert await catalog.get(["a"]) == [None]


async def test_a_member_that_knows_no_health_checks_has_answered_a_ping_all_the_same() -> None:
    async with FakeEtcd({}) as member, connected(member) as catalog:
        await catalog.ping()
        assert not catalog._members._members[0].suspect_until_s


async def test_every_request_asks_for_a_member_with_a_leader() -> None:
    async with FakeEtcd({TXN: [READ]}) as member, connected(member) as catalog:
        await catalog.get(["a"])
        assert member.metadata[0]["hasleader"] == "true"


async def test_a_lease_granted_by_a_lost_attempt_is_the_same_lease() -> None:
    exists = fail(grpc.StatusCode.FAILED_PRECONDITION, "etcdserver: lease already exists")
    async with FakeEtcd({GRANT: [TIMED_OUT, exists]}) as member, connected(member) as catalog:
        lease = await catalog.open_lease(1_500)
        assert [(request.id, request.ttl_s) for request in member.requests] == [(lease, 2), (lease, 2)]


async def test_a_lease_that_etcd_does_not_know_has_ended() -> None:
    scripts = {KEEP: [answer(pb.LeaseKeepAliveResponse(ttl_s=0)), answer(pb.LeaseKeepAliveResponse(ttl_s=3))]}
    async with FakeEtcd(scripts) as member, connected(member) as catalog:
        assert await catalog.keep_lease(5) is False
        assert await catalog.keep_lease(5) is True


@pytest.fixture
def password(tmp_path: Path) -> Path:
    file = tmp_path / "password"
    file.write_text("open sesame\n")
    file.chmod(0o600)
    return file


async def test_readers_at_once_log_in_once(password: Path) -> None:
    scripts = {AUTHENTICATE: [TIMED_OUT, answer(pb.AuthenticateResponse(token="t1"))], TXN: [READ]}
    async with FakeEtcd(scripts) as member, connected(member, password=password) as catalog:
        await asyncio.gather(*(catalog.get(["a"]) for _ in range(10)))
        assert member.paths() == ["AuthenticateRequest"] * 2 + ["TxnRequest"] * 10
        assert {metadata.get("token") for metadata in member.metadata[2:]} == {"t1"}


async def test_a_write_refused_for_its_token_is_sent_again_with_a_new_one(password: Path) -> None:
    tokens = [answer(pb.AuthenticateResponse(token=token)) for token in ("old", "new")]
    async with FakeEtcd({AUTHENTICATE: tokens, TXN: [BAD_TOKEN, DONE]}) as member:
        async with connected(member, password=password) as catalog:
            assert await catalog.transact([], WRITE) == 7
        assert [metadata.get("token") for metadata in member.metadata] == [None, "old", None, "new"]


async def test_an_etcd_that_does_not_log_anyone_in_is_unavailable_within_the_deadline(password: Path) -> None:
    async with FakeEtcd({AUTHENTICATE: [stay_silent]}) as member:
        async with connected(member, password=password, deadline_ms=400) as catalog:
            began_s = time.monotonic()
            outcomes = await asyncio.gather(
                catalog.get(["a"]), catalog.transact([], WRITE), catalog.get(["b"]), return_exceptions=True
            )
            assert time.monotonic() - began_s < 10
            assert [type(outcome) for outcome in outcomes] == [CatalogUnavailable] * 3


# ---------------------------------------------------------------- watches


def created(revision: int) -> pb.WatchResponse:
    return pb.WatchResponse(created=True, header=pb.ResponseHeader(revision=revision))


def changed(*changes: tuple[str, int]) -> pb.WatchResponse:
    events = [pb.Event(kv=pb.KeyValue(key=b"/meshnode/" + key.encode(), mod_revision=at)) for key, at in changes]
    return pb.WatchResponse(header=pb.ResponseHeader(revision=99), events=events)


async def test_a_watch_goes_on_behind_the_last_revision_it_delivered() -> None:
    streams: list[list[pb.WatchResponse | None]] = [
        [created(10), changed(("a/1", 11), ("a/2", 12)), None],
        [created(90), None],
        [created(5)],
        [created(90), changed(("a/3", 14))],
    ]
    async with FakeEtcd({}, streams) as member, connected(member) as catalog:
        hints = catalog.watch("a/")
        seen = [await anext(hints) for _ in range(4)]
        assert seen == [WatchEvent("", 10), WatchEvent("a/1", 11), WatchEvent("a/2", 12), WatchEvent("a/3", 14)]
        assert [watch.create_request.start_revision for watch in member.watches] == [0, 13, 13, 13]
        assert {watch.create_request.key for watch in member.watches} == {b"/meshnode/a/"}


@pytest.mark.parametrize(
    ("sizes", "window_s", "starts"),
    [
        ([1] * (FLOOD_EVENTS - 1), 300, [0]),
        ([1] * FLOOD_EVENTS, 300, [0, 11 + FLOOD_EVENTS]),
        ([1] * FLOOD_EVENTS, -1, [0]),
        ([FLOOD_EVENTS], -1, [0, 11 + FLOOD_EVENTS]),
        ([BATCH_REVISIONS] * 2, 300, [0]),
    ],
    ids=["few", "a flood", "as many, slowly", "as many in one message", "etcd has more waiting"],
)
async def test_a_flooded_watch_takes_what_comes_next_from_a_new_stream(sizes, window_s, starts, monkeypatch) -> None:
    monkeypatch.setattr(etcd_watch, "FLOOD_S", window_s)
    revisions = count(11)
    first = [changed(*(("a/1", next(revisions)) for _ in range(size))) for size in sizes]
    last = changed(("a/2", next(revisions)))
    async with (
        FakeEtcd({}, [[created(10), *first, last], [created(9_000), last]]) as member,
        connected(member) as catalog,
    ):
        hints = catalog.watch("a/")
        seen = [(await anext(hints)).revision for _ in range(sum(sizes) + 2)]
        assert seen == list(range(10, 12 + sum(sizes)))
        assert [watch.create_request.start_revision for watch in member.watches] == starts


async def test_a_watch_that_was_compacted_away_starts_anew_with_anything_may_have_changed() -> None:
    streams: list[list[pb.WatchResponse | None]] = [
        [created(10), None],
        [created(40), pb.WatchResponse(canceled=True, compact_revision=30)],
        [created(41)],
    ]
    async with FakeEtcd({}, streams) as member, connected(member) as catalog:
        hints = catalog.watch("a/")
        assert [await anext(hints), await anext(hints)] == [WatchEvent("", 10), WatchEvent("", 41)]
        assert [watch.create_request.start_revision for watch in member.watches] == [0, 11, 0]


async def test_a_watch_on_a_cluster_that_was_restored_from_a_backup_starts_anew() -> None:
    streams: list[list[pb.WatchResponse | None]] = [[created(100), None]]
    streams += [[created(60)] for _ in range(7)]
    async with FakeEtcd({}, streams) as member, connected(member) as catalog:
        hints = catalog.watch("a/")
        assert [await anext(hints), await anext(hints)] == [WatchEvent("", 100), WatchEvent("", 60)]
        assert [watch.create_request.start_revision for watch in member.watches] == [0, *[101] * 6, 0]


async def test_a_watch_that_is_not_allowed_says_so() -> None:
    reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
    async with FakeEtcd({}, [[pb.WatchResponse(created=True, canceled=True, cancel_reason=reason)]]) as member:
        async with connected(member) as catalog:
            with pytest.raises(Forbidden):
                await anext(aiter(catalog.watch("a/")))


async def test_a_renewed_certificate_is_shown_to_members_that_had_refused_the_old_one(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    expired = authority.issue("client", lasts=timedelta(seconds=-1))
    async with FakeEtcd({TXN: [DONE]}, credentials=server_credentials(authority.issue("etcd"))) as member:
        async with connected(member, tls=expired, deadline_ms=5_000) as catalog:
            with pytest.raises(CatalogUnavailable):
                await catalog.transact([], WRITE)
            authority.issue("client")
            assert await catalog.transact([], WRITE) == 7


async def test_a_member_is_found_under_its_name_at_another_address(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each channel here looks the name up once: gRPC may wait two minutes before it does so again."""
    dial = etcd_members._channel
    monkeypatch.setattr(etcd_members, "LOOKUP_S", 0)
    monkeypatch.setattr(etcd_members, "RENEWAL_S", 0.2)
    async with FakeEtcd({TXN: [DONE]}) as first, FakeEtcd({TXN: [DONE]}) as second:
        leads_to = [first.endpoint, second.endpoint]
        monkeypatch.setattr(etcd_members, "_channel", lambda _, settings: dial(leads_to[0], settings))
        first.endpoint = "etcd1:2379"
        await first.stop()
        async with connected(first, deadline_ms=8_000) as catalog:
            del leads_to[0]
            assert await catalog.transact([], WRITE) == 7
