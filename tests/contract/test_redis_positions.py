"""Positions in Redis as it is run: behind Sentinel, as a cluster, with TLS; and what is told where that is set up wrongly."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from meshnode.cli.checks import Status
from meshnode.cli.position_checks import check_positions
from meshnode.config import CatalogSettings, Config, NodeSettings, PositionSettings
from meshnode.core.positions import Seen
from meshnode.ports.positions import PositionsUnavailable
from meshnode.positions.redis import RedisPositions
from tests.contract.etcd_cluster import free_ports
from tests.contract.redis_server import RedisServer, SentinelPair, SmallCluster
from tests.unit.auth.authority import Authority


@asynccontextmanager
async def store_at(url: str, **more: Any) -> AsyncIterator[RedisPositions]:
    store = RedisPositions(PositionSettings(url=url, **more))
    try:
        yield store
    finally:
        await store.close()


async def test_a_replica_that_takes_over_does_not_know_the_epoch(tmp_path: Path) -> None:
    pair = SentinelPair(tmp_path)
    try:
        pair.start()
        async with store_at(pair.url) as store:
            await store.check()
            await store.begin("e")
            assert await store.swap("e", "k", None, b"a") == b"a"
            pair.fail_over()
            for _ in range(2):
                with pytest.raises(PositionsUnavailable):
                    await store.get("e", ["k"])
            await store.check()
            with pytest.raises(PositionsUnavailable, match="does not know the epoch"):
                await store.get("e", ["k"])
            await store.begin("f")
            assert await store.swap("f", "k2", None, b"b") == b"b"
    finally:
        pair.close()


async def test_whoever_gives_up_waiting_leaves_no_answer_to_the_next(tmp_path: Path) -> None:
    server = RedisServer(tmp_path)
    server.start()
    try:
        async with store_at(f"redis://{server.address}") as store:
            await store.begin("e")
            for key in ("ann", "bob"):
                await store.swap("e", key, None, key.encode())
            server.stop()
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.05):
                    await store.get("e", ["ann"])
            server.resume()
            for _ in range(3):
                assert await store.get("e", ["bob", "nobody"]) == [b"bob", None]
    finally:
        server.kill()


async def test_a_cluster_keeps_each_entry_on_its_shard(tmp_path: Path) -> None:
    cluster = SmallCluster(tmp_path)
    try:
        cluster.start()
        async with store_at(cluster.url) as store:
            await store.check()
            await store.begin("e")
            keys = [f"meshnode:{{user{number}}}:r" for number in range(12)]
            for key in keys:
                assert await store.swap("e", key, None, key.encode()) == key.encode()
            assert await store.get("e", keys) == [key.encode() for key in keys]
            old, new = (f"birth {'a' * 32} {generation}".encode() for generation in (1, 2))
            for key in ("application", "user"):
                await store.swap("e", key, None, old)
            assert await store.get("e", ["application", "user"], Seen("a" * 32, 2)) == [old, old]
            assert await store.get("e", ["application", "user"]) == [old, new]
            assert all(int(server.command("DBSIZE")[1:]) for server in cluster.servers), "all shards have some"

            slot = cluster.servers[0].command("CLUSTER", "KEYSLOT", "k")[1:]
            owner = cluster.servers[-1 if int(slot) < 8_000 else 0]
            for server in (owner, *cluster.servers):
                assert server.command("CLUSTER", "SETSLOT", slot, "NODE", owner.command("CLUSTER", "MYID")) == "+OK"
            assert await store.get("e", ["k", keys[0]]) == [None, keys[0].encode()], "an entry that has moved is found"
            assert await store.swap("e", "k", None, b"a") == b"a"
            assert await store.get("e", ["k"]) == [b"a"]
    finally:
        cluster.close()


def save_again(file: Path | str, encoding: str) -> None:
    """As an editor of Windows does."""
    Path(file).write_text(Path(file).read_text("utf-8-sig"), encoding=encoding, newline="\r\n")


async def test_tls_with_the_right_authority_is_taken_and_with_another_refused(tmp_path: Path) -> None:
    ours, other = Authority(tmp_path / "ours"), Authority(tmp_path / "other")
    redis, node = ours.issue("redis"), ours.issue("node")
    tls = {"tls-cert-file": redis.cert_file, "tls-key-file": redis.key_file, "tls-ca-cert-file": str(ours.ca_file)}
    server = RedisServer(tmp_path / "redis", {"tls-port": str(free_ports(1)[0]), "tls-auth-clients": "yes", **tls})
    try:
        server.start()
        url = f"rediss://127.0.0.1:{server.options['tls-port']}"
        shown = {"cert_file": node.cert_file, "key_file": node.key_file}
        async with store_at(url, ca_file=str(ours.ca_file), **shown) as store:
            await store.check()
            await store.begin("e")
            assert await store.swap("e", "k", None, b"a") == b"a"
        async with store_at(url, ca_file=str(other.ca_file), **shown) as store:
            with pytest.raises(PositionsUnavailable, match="certificate"):
                await store.check()
        for file in (ours.ca_file, *shown.values()):
            save_again(file, "utf-16" if file == ours.ca_file else "utf-8-sig")
        async with store_at(url, ca_file=str(ours.ca_file), **shown) as store:
            await store.check()
        save_again(shown["key_file"], "utf-16")
        async with store_at(url, ca_file=str(ours.ca_file), **shown) as store:
            with pytest.raises(PositionsUnavailable, match="save it as UTF-8"):
                await store.check()
    finally:
        server.kill()


@pytest.mark.parametrize(("is_right", "status"), [(True, Status.OK), (False, Status.FAIL)])
async def test_the_doctor_tells_whether_the_store_can_be_used(
    tmp_path: Path, status: Status, *, is_right: bool
) -> None:
    server = RedisServer(tmp_path / "redis")
    try:
        server.start()
        address = server.address if is_right else f"127.0.0.1:{free_ports(1)[0]}"
        config = Config(
            node=NodeSettings(id="n1", data=tmp_path),
            catalog=CatalogSettings(url=f"sqlite://{tmp_path}/catalog.db"),
            positions=PositionSettings(url=f"redis://{address}"),
        )
        check = await check_positions("n1 positions", config)
        assert check is not None
        assert (check.status, address in check.detail) == (status, True)
        assert await check_positions("n1 positions", Config(node=config.node, catalog=config.catalog)) is None
    finally:
        server.kill()
