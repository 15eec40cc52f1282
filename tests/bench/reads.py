"""Reads by position beside verified ones: who answers, what the catalog is asked, and what a failing Redis does to users.

Two clusters with the same users take turns, each over an etcd of its own, one with a Redis as well. (An embedded catalog answers
within the node's own process, and is not what Redis stands beside.) Users come at a rate that leaves two cores
mostly idle, so that three nodes do not wait for each other all the time. All have read everything once before: the first read of
each is verified.
"""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from statistics import quantiles
from typing import Any, Final

import aiohttp
from redis.asyncio import Redis

from tests.bench.measure import Row, Series, processor_s
from tests.bench.processor_limits import limited
from tests.bench.run import Bench
from tests.bench.users import USERS, WRITES, Users, make_repositories
from tests.contract.etcd_cluster import EtcdCluster, EtcdMember
from tests.contract.redis_server import RedisServer
from tests.e2e.cluster import Cluster, running_cluster

RATE: Final = 40
"""Requests a second."""
TURNS: Final = 8
PUSH_TURNS: Final = 4
TURN_S: Final = 5
FLOOR_EVERY_S: Final = 0.05
CATALOG_READS: Final = re.compile(r'^meshnode_catalog_duration_seconds_count\{operation="get",.*\} (\S+)', re.MULTILINE)
FOLLOWED_S: Final = 60
"""Until positions are believed, after a start or after trouble; it takes some ten seconds."""


@dataclass(eq=False)
class Way:
    """One way of reading, and what it came to."""

    name: str
    users: Users
    servers: tuple[EtcdMember | RedisServer, ...]
    """What its nodes ask."""
    seconds: list[float] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    lines: list[dict[str, Any]] = field(default_factory=list)
    """Lines of the access logs."""
    floor_ms: list[float] = field(default_factory=list)
    """Times of requests to Redis that ask for nothing, all the while."""
    catalog_reads: float = 0.0
    catalog_reads_at_rest: float = 0.0
    """Reads of the catalog in a turn in which nobody asks anything."""
    catalog_reads_a_push: float = 0.0
    turns: int = 0
    processor_s: float = 0.0

    async def take_turn(self) -> None:
        """Have the users work, and take note of what that costs."""
        self.turns += 1
        self.users.forget()
        lines, reads, spent_s = AccessLines(self.users.cluster), await self._catalog_reads(), self._processor_s()
        asking = [
            asyncio.create_task(self._ask_for_nothing(one)) for one in self.servers if isinstance(one, RedisServer)
        ]
        await self.users.work(TURN_S, RATE)
        for task in asking:
            task.cancel()
        self.processor_s += self._processor_s() - spent_s
        self.catalog_reads += await self._catalog_reads() - reads
        self.lines += lines.reads()
        self.seconds += self.users.seconds
        self.counts += self.users.counts

    async def count_other_catalog_reads(self) -> None:
        """Find out what the catalog is asked at rest, and for each push: how many pushes a turn has is a matter of chance."""
        before = await self._catalog_reads()
        await asyncio.sleep(TURN_S)
        between = await self._catalog_reads()
        self.catalog_reads_at_rest = between - before
        self.users.forget()
        await self.users.work(PUSH_TURNS * TURN_S, RATE * WRITES, writes=1)
        of_pushes = await self._catalog_reads() - between - PUSH_TURNS * self.catalog_reads_at_rest
        self.catalog_reads_a_push = of_pushes / max(1, self.users.counts["pushes"])

    @property
    def catalog_reads_a_read(self) -> float:
        """Reads of the catalog for each read of a user, without those that are sent otherwise."""
        others = self.turns * self.catalog_reads_at_rest + self.counts["pushes"] * self.catalog_reads_a_push
        return max(0.0, self.catalog_reads - others) / max(1, self.counts["reads"])

    @property
    def milliseconds(self) -> list[float]:
        """The time of each read."""
        return [1_000 * one for one in self.seconds]

    @property
    def by_others(self) -> float:
        """Percent of the reads of busy repositories that their leaders did not answer."""
        return 100 * self.counts["while busy, by others"] / max(1, self.counts["while busy"])

    @property
    def processor_ms(self) -> float:
        """Processor time of nodes and what they ask, for each request."""
        return 1_000 * self.processor_s / max(1, self.counts["reads"] + self.counts["pushes"])

    async def _ask_for_nothing(self, redis: RedisServer) -> None:
        client = Redis(host="127.0.0.1", port=redis.port)
        try:
            while True:
                begun_s = time.monotonic()
                await client.ping()
                self.floor_ms.append(1_000 * (time.monotonic() - begun_s))
                await asyncio.sleep(FLOOR_EVERY_S)
        finally:
            await client.aclose()

    async def _catalog_reads(self) -> float:
        """Gets of all nodes since they started."""
        total, cluster = 0.0, self.users.cluster
        async with aiohttp.ClientSession() as session:
            for node in cluster.numbers:
                async with session.get(f"{cluster.http(node)}/metrics") as page:
                    total += sum(map(float, CATALOG_READS.findall(await page.text())))
        return total

    def _processor_s(self) -> float:
        """Processor time of all nodes and what they ask, with the processes that they have waited for."""
        cluster = self.users.cluster
        pids = [cluster.pid(node) for node in cluster.numbers]
        pids += [server.process.pid for server in self.servers if server.process is not None]
        return processor_s(pids)


class AccessLines:
    """What the nodes' access logs say from now on."""

    def __init__(self, cluster: Cluster) -> None:
        self._files = [cluster.node_path(node) / "node.log" for node in cluster.numbers]
        self._begun = [file.stat().st_size for file in self._files]

    def reads(self) -> list[dict[str, Any]]:
        """Lines of reads, each where it came in."""
        found = []
        for file, begun in zip(self._files, self._begun, strict=True):
            with file.open("rb") as log:
                log.seek(begun)
                lines = [json.loads(line) for line in log if b'"request_served"' in line and line.endswith(b"\n")]
            found += [line for line in lines if line["way"] and not line["is_forwarded"]]
        return found


def measure(bench: Bench) -> None:
    """Two clusters of three nodes, an etcd for each, and a Redis for one of them."""
    redis = RedisServer(bench.work / "redis")
    environment = {"MESHNODE_POSITIONS__URL": f"redis://{redis.address}", "MESHNODE_READS__BY": "position"}
    with ExitStack() as stack:
        stack.callback(redis.kill)
        redis.start()
        ways: list[Way] = []
        for name, settings in (("verified", {}), ("position", environment)):
            etcd = stack.enter_context(closing(EtcdCluster(bench.work / f"etcd-{name}", 1)))
            etcd.start()
            cluster = stack.enter_context(running_cluster(bench.work / name, environment=settings, catalog=etcd.url))
            print(f"  processor limits of the {name} nodes: {stack.enter_context(limited(cluster))}", flush=True)
            users = Users.of(cluster, make_repositories(cluster, bench.work / f"source-{name}"))
            ways.append(Way(name, users, (*etcd.members, *([redis] if settings else []))))
        asyncio.run(_measure(bench, *ways, redis))


async def _measure(bench: Bench, verified: Way, position: Way, redis: RedisServer) -> None:
    async with position.users.at_work(RATE):
        await _until_believed(position.users.cluster)
    if not bench.is_quick:
        await position.users.look_around()
    for number in range(bench.rounds(TURNS)):
        for way in (verified, position) if number % 2 == 0 else (position, verified):
            await way.take_turn()
    await asyncio.sleep(TURN_S)  # the last pushes are looked at a moment later
    await asyncio.gather(verified.count_other_catalog_reads(), position.count_other_catalog_reads())
    told = _compare(verified, position)
    bench.table.add(
        Row(
            f"references, {USERS} users",
            Series(position.name, position.seconds),
            Series(verified.name, verified.seconds),
            "no slower",
            "; ".join(f"{what}: {result}" for what, result, _ in told),
        )
    )
    for title, fault in _faults(redis, 2 if bench.is_quick else 30).items():
        position.users.forget()
        async with position.users.at_work(RATE):
            await asyncio.sleep(1)
            await fault()
            await _until_believed(position.users.cluster)
            await asyncio.sleep(TURN_S)
        counts = position.users.counts
        result = f"{counts['failed']} failed, {counts['stale']} stale of {counts['reads']} reads"
        bench.table.add(Row(f"the same, Redis {title}", Series(title, position.users.seconds), None, "", result))
        told.append((f"Redis {title}", result, "none"))
    for what, result, aim in told:
        print(f"  {what}: {result}   (aim: {aim})", flush=True)


def _compare(verified: Way, position: Way) -> list[tuple[str, str, str]]:
    """What is told of both ways: what, how much, and the aim."""
    asked, asked_verified = position.catalog_reads_a_read, verified.catalog_reads_a_read
    fewer = 100 * (1 - asked / max(asked_verified, 0.001))
    to_agree = (position.catalog_reads_at_rest - verified.catalog_reads_at_rest) / TURN_S
    added = _percentiles([line["store_ms"] for line in position.lines])
    ways = Counter(line["way"] for line in position.lines)
    handed_on = sum(bool(line["forwarded_to"]) for line in position.lines)

    def share(count: int) -> str:
        return f"{100 * count / len(position.lines):.0f} %"

    return [
        (
            "reads not answered by the leader of their repository, while it is busy",
            f"{position.by_others:.0f} % (verified: {verified.by_others:.0f} %)",
            "at least 80 %",
        ),
        (
            "catalog reads for each read, against verified",
            f"{fewer:.0f} % fewer ({asked:.3f} and {asked_verified:.3f}); {to_agree:.1f} a second more whatever is read",
            "at least 90 % fewer",
        ),
        (
            "added to a read by the store, p50 / p99",
            f"{added} (a PING to Redis meanwhile: {_percentiles(position.floor_ms)})",
            "below 1 / 10 ms",
        ),
        (
            "a read, p50 / p99",
            f"{_percentiles(position.milliseconds)} (verified: {_percentiles(verified.milliseconds)})",
            "no slower",
        ),
        (
            "processor time of nodes, etcd and Redis for a request",
            f"{position.processor_ms:.2f} ms (verified: {verified.processor_ms:.2f} ms)",
            "no more",
        ),
        (
            "reads by position",
            f"{share(ways['position'])}, after a wait {share(ways['waited'])}; handed to another node {share(handed_on)}",
            "most",
        ),
    ]


async def _until_believed(cluster: Cluster) -> None:
    """Wait until reads are answered at their users' positions."""
    end_s = time.monotonic() + FOLLOWED_S
    while time.monotonic() < end_s:
        lines = AccessLines(cluster)
        await asyncio.sleep(1)
        ways = Counter(line["way"] for line in lines.reads())
        if ways["position"]:
            return
    raise AssertionError(f"reads do not go by positions after {FOLLOWED_S} s: {ways}")


def _percentiles(values: list[float]) -> str:
    cuts = quantiles(values, n=100)
    return f"{cuts[49]:.2f} / {cuts[98]:.2f} ms"


def _faults(server: RedisServer, pause_s: float) -> dict[str, Callable[[], Awaitable[None]]]:
    async def restart() -> None:
        await asyncio.to_thread(server.kill)
        await asyncio.to_thread(server.start)

    async def pause() -> None:
        server.stop()
        await asyncio.sleep(pause_s)
        server.resume()

    async def empty() -> None:
        assert await asyncio.to_thread(server.command, "FLUSHALL") == "+OK"

    async def go_back() -> None:
        assert await asyncio.to_thread(server.command, "SAVE") == "+OK"
        await asyncio.sleep(1)
        await restart()  # it loads what it had saved a second ago

    return {"killed": restart, "paused": pause, "emptied": empty, "taken back in time": go_back}
