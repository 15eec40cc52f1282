"""What every position store promises: entries change only from what they are, and only in an epoch that it was told of."""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from pathlib import Path

import pytest
import uvloop

from meshnode.config import PositionSettings
from meshnode.core.positions import Seen
from meshnode.ports.positions import PositionStore, PositionsUnavailable
from meshnode.positions.memory import MemoryPositionServer
from meshnode.positions.open import open_position_store
from meshnode.positions.redis import RedisPositions
from meshnode.positions.sqlite import SWEEP_EVERY, SqlitePositions
from tests.contract.redis_server import RedisServer


@pytest.fixture(scope="module")
def redis(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisServer]:
    server = RedisServer(tmp_path_factory.mktemp("redis"))
    server.start()
    yield server
    server.kill()


@pytest.fixture(params=["memory", "sqlite", "redis"])
async def stores(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[tuple[PositionStore, PositionStore]]:
    """Two nodes' ends of one store."""
    if request.param == "memory":
        server = MemoryPositionServer()
        pair: tuple[PositionStore, PositionStore] = (server.client(), server.client())
    elif request.param == "sqlite":
        pair = (SqlitePositions(tmp_path / "positions.db"), SqlitePositions(tmp_path / "positions.db"))
    else:
        url = f"redis://{request.getfixturevalue('redis').address}"
        pair = (RedisPositions(PositionSettings(url=url)), RedisPositions(PositionSettings(url=url)))
    for store in pair:
        await store.check()
    yield pair
    for store in pair:
        await store.close()


async def test_an_entry_changes_only_from_what_it_is(stores: tuple[PositionStore, PositionStore]) -> None:
    one, other = stores
    await one.begin("e1")
    assert await other.get("e1", ["k"]) == [None]
    assert await one.swap("e1", "k", None, b"a b") == b"a b"
    assert await other.swap("e1", "k", None, b"c") == b"a b"
    assert await other.swap("e1", "k", b"a b", b"c") == b"c"
    assert await one.get("e1", ["k"]) == [b"c"]
    assert await one.swap("e1", "k", b"a b", None) == b"c"
    assert await one.swap("e1", "k", b"c", None) is None
    assert await other.get("e1", ["k"]) == [None]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("birth ID 9", "birth ID 10"),
        ("birth ID 9 one other", "birth ID 10 one other"),
        ("birth ID 10", "birth ID 10"),
        ("birth ID 100", "birth ID 100"),
        ("birth - 0", "birth - 0"),
        (f"birth {'b' * 32} 9", f"birth {'b' * 32} 9"),
        ("nonsense", "nonsense"),
        (None, None),
    ],
)
async def test_a_look_advances_the_last_entry_alone_and_establishes_nothing(stores, before, after) -> None:
    one, other = stores
    keys = [f"application {before}", f"user {before}"]
    before, after = (text and text.replace("ID", "a" * 32).encode() for text in (before, after))
    await one.begin("e5")
    for key in keys:
        await one.swap("e5", key, None, before)
    assert await one.get("e5", keys, Seen("a" * 32, 10)) == [before, before]
    assert await other.get("e5", keys) == [before, after]


async def test_a_connection_that_redis_closed_while_it_was_idle_is_no_trouble(redis: RedisServer) -> None:
    store = RedisPositions(PositionSettings(url=f"redis://{redis.address}"))
    await store.begin("idle")
    await store.swap("idle", "idle", None, b"a")
    assert await asyncio.to_thread(redis.command, "CLIENT", "KILL", "TYPE", "normal") != ":0"
    assert await store.get("idle", ["idle"]) == [b"a"]
    await store.close()


async def test_an_epoch_that_was_not_begun_is_refused(stores: tuple[PositionStore, PositionStore]) -> None:
    one, other = stores
    await one.begin("e2")
    with pytest.raises(PositionsUnavailable):
        await other.get("e3", ["k"])
    with pytest.raises(PositionsUnavailable):
        await other.swap("e3", "k", None, b"a")


async def test_of_many_changes_at_once_each_counts(stores: tuple[PositionStore, PositionStore]) -> None:
    await stores[0].begin("e4")

    async def add(store: PositionStore, letter: bytes) -> None:
        known = None
        while (found := await store.swap("e4", "k", known, (known or b"") + letter)) != (known or b"") + letter:
            known = found

    letters = [b"%c" % letter for letter in range(97, 117)]
    await asyncio.gather(*(add(stores[number % 2], letter) for number, letter in enumerate(letters)))
    assert sorted((await stores[0].get("e4", ["k"]))[0] or b"") == sorted(b"".join(letters))


async def test_a_file_of_another_boot_knows_no_epoch(tmp_path: Path) -> None:
    store = SqlitePositions(tmp_path / "positions.db")
    await store.begin("e")
    await store.swap("e", "k", None, b"a")
    store._boot = "another"
    with pytest.raises(PositionsUnavailable):
        await store.get("e", ["k"])
    with pytest.raises(PositionsUnavailable):
        await store.swap("e", "k", b"a", b"b")
    await store.close()


async def test_an_entry_of_a_file_that_has_expired_is_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("meshnode.positions.sqlite.ENTRY_MS", -1)
    store = SqlitePositions(tmp_path / "positions.db")
    await store.begin("e")
    await store.swap("e", "k", None, b"a")
    assert await store.swap("e", "k", b"a", b"b") is None
    await store.close()


async def test_what_has_expired_leaves_the_file_and_nothing_else(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = SqlitePositions(tmp_path / "positions.db")
    await store.begin("e")
    await store.swap("e", "kept", None, b"a")
    monkeypatch.setattr("meshnode.positions.sqlite.ENTRY_MS", -1)
    for number in range(1, SWEEP_EVERY):
        await store.swap("e", str(number), None, b"a")
    await store.close()
    with closing(sqlite3.connect(tmp_path / "positions.db")) as file:
        assert file.execute("SELECT key FROM entries").fetchall() == [("kept",)]


async def test_a_file_that_cannot_be_opened_is_no_store(tmp_path: Path) -> None:
    store = open_position_store(PositionSettings(url=f"sqlite://{tmp_path}/nowhere/positions.db"), "")
    assert store is not None
    with pytest.raises(PositionsUnavailable, match="cannot be used"):
        await store.check()
    await store.close()


async def test_nodes_of_one_machine_have_a_store_beside_their_catalog(tmp_path: Path) -> None:
    assert open_position_store(PositionSettings(), "etcd://127.0.0.1:2379") is None
    store = open_position_store(PositionSettings(), f"sqlite://{tmp_path}/catalog.db")
    assert store is not None
    assert not (tmp_path / "positions.db").exists(), "nothing is made before it is used"
    await store.check()
    assert (tmp_path / "positions.db").exists()
    await store.close()


async def test_another_process_does_not_know_the_epoch_whatever_it_has_loaded(tmp_path: Path) -> None:
    server = RedisServer(tmp_path, {"save": "3600 1"})
    server.start()
    store = RedisPositions(PositionSettings(url=f"redis://{server.address}"))
    try:
        await store.begin("e")
        await store.swap("e", "k", None, b"a")
        assert server.command("SAVE") == "+OK"
        server.kill()
        with pytest.raises(PositionsUnavailable):
            await store.get("e", ["k"])
        server.start()
        assert server.command("GET", "k") == "a", "it has come back with its entries"
        with pytest.raises(PositionsUnavailable, match="does not know the epoch"):
            await store.get("e", ["k"])
        await store.begin("f")
        assert await store.get("f", ["k"]) == [b"a"]
    finally:
        await store.close()
        server.kill()


@pytest.mark.parametrize(
    ("settings", "reason"),
    [({}, "Authentication required|NOAUTH|refused"), ({"password_file": "wrong"}, "password is refused")],
)
async def test_a_wrong_password_is_told(tmp_path: Path, settings: dict[str, str], reason: str) -> None:
    server = RedisServer(tmp_path / "redis", {"requirepass": "right"})
    server.start()
    for name in ("right", "wrong"):
        (tmp_path / name).write_text(name + "\n")
    files = {key: str(tmp_path / name) for key, name in settings.items()}
    store = RedisPositions(PositionSettings(url=f"redis://{server.address}", **files))
    good = RedisPositions(PositionSettings(url=f"redis://{server.address}", password_file=str(tmp_path / "right")))
    try:
        with pytest.raises(PositionsUnavailable, match=reason):
            await store.check()
        for encoding in ("utf-8", "utf-8-sig", "utf-16"):
            (tmp_path / "right").write_text("right\r\n", encoding=encoding)
            await good.check()
            await good.close()
        (tmp_path / "right").write_text("right\n", encoding="utf-16-le")
        with pytest.raises(PositionsUnavailable, match="save it as UTF-8"):
            await good.check()
    finally:
        await store.close()
        await good.close()
        server.kill()


def test_redis_is_asked_on_the_loop_that_nodes_run(redis: RedisServer) -> None:
    async def story() -> None:
        store = RedisPositions(PositionSettings(url=f"redis://{redis.address}"))
        await store.begin("loop")
        assert await store.swap("loop", "on-uvloop", None, b"a") == b"a"
        assert await store.get("loop", ["on-uvloop", "other"]) == [b"a", None]
        await store.close()

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(story())
