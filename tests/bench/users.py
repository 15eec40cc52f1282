"""Users who read and push at any node of a cluster, some repositories much more than others, and hold every answer against what
they know: the newest that they wrote or saw.

They come at a rate of their own, however quick the answers are, so what an answer takes is not the others' waiting.
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Final

import aiohttp

from meshnode.auth.keys import load_private_key
from meshnode.auth.users import issue_user_token
from meshnode.engine.ground.system import SystemClock
from tests.e2e.cluster import Cluster, git

USERS: Final = 200
REPOSITORIES: Final = 20
INTERESTS: Final = 5
"""Repositories that a user works with."""
WRITES: Final = 0.1
BUSY_S: Final = 1.0
"""How long after a push its repository counts as busy."""
BEHIND_S_MAX: Final = 1.0
"""Requests that should have been sent longer ago than that are left out."""
ZERO: Final = "0" * 40
EMPTY_PACK: Final = b"PACK\0\0\0\x02\0\0\0\0"


@dataclass(eq=False)
class Users:
    """Who works with a cluster, and what they met."""

    cluster: Cluster
    tokens: list[str]
    commit: str
    chance: Random = field(default_factory=lambda: Random(1))
    known: dict[tuple[int, str], int] = field(default_factory=dict)
    leaders: dict[str, str] = field(default_factory=dict)
    pushing: Counter[str] = field(default_factory=Counter)
    busy_until_s: dict[str, float] = field(default_factory=dict)
    seconds: list[float] = field(default_factory=list)
    """The time of each read."""
    counts: Counter[str] = field(default_factory=Counter)
    number: int = 0
    interests: list[list[str]] = field(init=False)
    """By user."""

    def __post_init__(self) -> None:
        """Some repositories have much more users than others."""
        self.interests = [
            [_name(int(REPOSITORIES * self.chance.random() ** 3)) for _ in range(INTERESTS)] for _ in range(USERS)
        ]

    @classmethod
    def of(cls, cluster: Cluster, commit: str) -> Users:
        """Users of a cluster whose repositories have the commit."""
        key = load_private_key(cluster.data / "operator.pem")
        cluster_id = cluster.json("cluster", "status")["cluster_id"]
        tokens = [
            issue_user_token(
                application="operator",
                key=key,
                clock=SystemClock(),
                audience=cluster_id,
                user=f"user{number}",
                scopes=("read", "write"),
            )
            for number in range(USERS)
        ]
        return cls(cluster, tokens, commit)

    def forget(self) -> None:
        """Count anew."""
        self.seconds, self.counts = [], Counter()

    @asynccontextmanager
    async def at_work(self, rate: float, *, writes: float = WRITES) -> AsyncIterator[None]:
        """Have them send `rate` requests a second for as long as this is open, `writes` of them pushes; all are answered then."""
        async with _session() as session, asyncio.TaskGroup() as group:
            coming = group.create_task(self._come(session, group, rate, writes))
            try:
                yield
            finally:
                coming.cancel()

    async def work(self, duration_s: float, rate: float, *, writes: float = WRITES) -> None:
        """`at_work` for a while."""
        async with self.at_work(rate, writes=writes):
            await asyncio.sleep(duration_s)

    async def look_around(self) -> None:
        """Have every user read all their repositories once, in turn: on a full machine the store is late, and a late look
        establishes no position.
        """
        async with _session() as session:
            for user, names in enumerate(self.interests):
                for name in {*names}:
                    await self._read(session, user, name)

    async def _come(self, session: aiohttp.ClientSession, group: asyncio.TaskGroup, rate: float, writes: float) -> None:
        idle = list(range(USERS))
        due_s = time.monotonic()
        while True:
            due_s = max(due_s + self.chance.expovariate(rate), time.monotonic() - BEHIND_S_MAX)
            await asyncio.sleep(max(0.0, due_s - time.monotonic()))
            if not idle:  # nobody does two things at once
                self.counts["left out"] += 1
                continue
            user = idle.pop(self.chance.randrange(len(idle)))
            name = self.chance.choice(self.interests[user])
            act = self._push if self.chance.random() < writes else self._read
            group.create_task(act(session, user, name)).add_done_callback(lambda _, user=user: idle.append(user))

    async def _read(self, session: aiohttp.ClientSession, user: int, name: str) -> None:
        least, begun_s = self.known.get((user, name), 0), time.monotonic()
        is_busy = self.pushing[name] > 0 or begun_s < self.busy_until_s.get(name, 0)
        self.counts["reads"] += 1
        try:
            async with session.get(
                f"{self._somewhere(name)}/info/refs?service=git-upload-pack", headers=self._headers(user)
            ) as answer:
                await answer.read()
                answer.raise_for_status()
        except (aiohttp.ClientError, TimeoutError):
            self.counts["failed"] += 1
            return
        self.seconds.append(time.monotonic() - begun_s)
        generation = int(answer.headers["Mesh-Generation"])
        self.counts["stale"] += generation < least
        self.counts["while busy"] += is_busy
        self.counts["while busy, by others"] += is_busy and answer.headers["Mesh-Node"] != self.leaders.get(name)
        self._learn(user, name, generation)

    async def _push(self, session: aiohttp.ClientSession, user: int, name: str) -> None:
        self.number += 1
        command = f"{ZERO} {self.commit} refs/heads/b{self.number}\0 report-status".encode()
        body = f"{len(command) + 4:04x}".encode() + command + b"0000" + EMPTY_PACK + hashlib.sha1(EMPTY_PACK).digest()
        headers = self._headers(user) | {"Content-Type": "application/x-git-receive-pack-request"}
        self.pushing[name] += 1
        try:
            async with session.post(f"{self._somewhere(name)}/git-receive-pack", data=body, headers=headers) as answer:
                is_done = b"ok refs/heads" in await answer.read()
        except (aiohttp.ClientError, TimeoutError):
            is_done = False
        finally:
            self.pushing[name] -= 1
            self.busy_until_s[name] = time.monotonic() + BUSY_S
        self.counts["pushes" if is_done else "pushes refused"] += 1
        if is_done:
            self.leaders[name] = answer.headers["Mesh-Node"]
            self._learn(user, name, int(answer.headers["Mesh-Generation"]))

    def _learn(self, user: int, name: str, generation: int) -> None:
        self.known[user, name] = max(generation, self.known.get((user, name), 0))

    def _somewhere(self, name: str) -> str:
        return self.cluster.url(self.chance.choice(self.cluster.numbers), name)

    def _headers(self, user: int) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.tokens[user]}"}


def make_repositories(cluster: Cluster, source: Path) -> str:
    """Push one commit to every repository that users work with; the commit."""
    git("init", "--quiet", "--initial-branch=main", str(source))
    git("commit", "--quiet", "--allow-empty", "-m", "0", cwd=source)
    for number in range(REPOSITORIES):
        git("push", "--quiet", cluster.url(1, _name(number)), "main", cwd=source)
    return git("rev-parse", "HEAD", cwd=source).stdout.strip()


def _name(number: int) -> str:
    return f"reads/r{number}"


def _session() -> aiohttp.ClientSession:
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))
