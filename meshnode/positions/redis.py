"""The position store in Redis (or Valkey): one server, one behind Sentinel, or a cluster.

    epoch   --> two scripts with the epoch in their text, loaded into every process that holds entries when the epoch begins
    entry   --> one key, changed by the script that compares it first, or advanced by the one that looks it up

A process keeps scripts in memory alone: they are in no snapshot and go to no replica. So a server that was restarted, whatever
it has loaded, and a replica that was promoted do not know the epoch, and refuse. Versions before 7 did save scripts.
Source: https://redis.io/docs/latest/develop/programmability/eval-intro/
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from hashlib import sha1
from pathlib import Path
from typing import Any, Final

from redis.asyncio import Redis, RedisCluster
from redis.asyncio.cluster import ClusterNode
from redis.asyncio.retry import Retry
from redis.asyncio.sentinel import Sentinel
from redis.backoff import NoBackoff
from redis.exceptions import AuthenticationError, NoScriptError, RedisError

from meshnode.base.errors import InvalidRequest
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.texts import read_text
from meshnode.config import PositionSettings
from meshnode.config.checks import parse_address
from meshnode.core.positions import Seen
from meshnode.ports.positions import ENTRY_MS, PositionsUnavailable

VERSION_MIN: Final = 7
REQUESTS_MAX: Final = 64
"""Most requests at once, each on a connection of its own; the others wait."""
TIMEOUT_S: Final = 5.0
"""Longest wait for a connection, and for an answer where the caller does not give up before."""

_GET: Final = (
    "#!lua\n-- meshnode epoch {epoch}\n"
    "local found = {{}}\n"
    "for place, key in ipairs(KEYS) do found[place] = redis.call('GET', key) end\n"
    "local birth, repository, generation, writes = string.match(found[#KEYS] or '', '^(%S+) (%x+) (%d+)(.*)$')\n"
    "if birth and repository == ARGV[1] and tonumber(generation) < tonumber(ARGV[2]) then\n"
    "  redis.call('SET', KEYS[#KEYS], birth .. ' ' .. repository .. ' ' .. ARGV[2] .. writes, 'KEEPTTL')\n"
    "end\n"
    "return found"
)
"""Its second half is `core.positions.entry_advanced`."""
_SWAP: Final = (
    "#!lua\n-- meshnode epoch {epoch}\n"
    "local found = redis.call('GET', KEYS[1]) or ''\n"
    "if found ~= ARGV[1] then return found end\n"
    "if ARGV[2] == '' then redis.call('DEL', KEYS[1])\n"
    "elseif found == '' then redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3])\n"
    "else redis.call('SET', KEYS[1], ARGV[2], 'KEEPTTL') end\n"
    "return ARGV[2]"
)
"""Neither is marked as one that only reads: a master that was made a replica refuses such scripts."""


@dataclass(frozen=True, slots=True)
class _Scripts:
    """The scripts of an epoch, as they are loaded and as they are called."""

    get: str
    swap: str
    get_sha: str
    swap_sha: str

    @classmethod
    def of(cls, epoch: str) -> _Scripts:
        get, swap = _GET.format(epoch=epoch), _SWAP.format(epoch=epoch)
        return cls(get, swap, _sha(get), _sha(swap))


class RedisPositions:
    """Port `PositionStore` on Redis."""

    def __init__(self, settings: PositionSettings) -> None:
        """Nothing is read or connected to before it is used: a node with wrong settings serves all the same."""
        self._settings = settings
        self._clients: tuple[Any, ...] = ()
        """The one that is asked; after it what else must be closed."""
        self._ready: list[Any] = []
        """Connections that were taken out of its pool, have answered, and wait for the next script."""
        self._places = asyncio.Semaphore(REQUESTS_MAX)
        self._scripts = _Scripts.of("")
        self._epoch = ""

    async def check(self) -> None:
        """Connect, and check that it is a version that can be relied on."""
        for connection in self._ready:  # after trouble they may lead to a server that is no master any more
            await connection.disconnect(nowait=True)
        try:
            found = await self._ask(lambda client: client.info("server"))
        except PositionsUnavailable:
            await self.close()  # the next look reads password and certificates again
            raise
        servers = [found] if "redis_version" in found else list(found.values())
        for server in servers:
            version = str(server["redis_version"])
            if int(version.partition(".")[0]) < VERSION_MIN:
                raise PositionsUnavailable(f"it is Redis {version}; {VERSION_MIN} or newer is needed, or Valkey")

    async def begin(self, epoch: str) -> None:
        """Make an epoch known. See `ports.positions`."""
        scripts = _Scripts.of(epoch)
        await self._ask(lambda client: client.script_load(scripts.get))
        await self._ask(lambda client: client.script_load(scripts.swap))

    async def get(self, epoch: str, keys: Sequence[str], reached: Seen | None = None) -> list[bytes | None]:
        """Entries. See `ports.positions`."""
        script = self._scripts_of(epoch).get_sha

        async def ask(client: Any) -> list[bytes | None]:
            if not isinstance(client, RedisCluster):
                return list(await self._call(client, "EVALSHA", script, len(keys), *keys, *(reached or ())))
            asked = [client.evalsha(script, 1, key) for key in keys[:-1]]  # they may lie on several servers
            asked.append(client.evalsha(script, 1, keys[-1], *(reached or ())))
            return [found for (found,) in await asyncio.gather(*asked)]

        found: list[bytes | None] = await self._ask(ask)
        return found

    async def swap(self, epoch: str, key: str, before: bytes | None, after: bytes | None) -> bytes | None:
        """Change an entry. See `ports.positions`."""
        scripts = self._scripts_of(epoch)
        arguments = (key, before or b"", after or b"", ENTRY_MS)
        found: bytes = await self._ask(lambda client: self._call(client, "EVALSHA", scripts.swap_sha, 1, *arguments))
        return found or None

    async def close(self) -> None:
        """Release the connections."""
        clients, self._clients, self._ready = self._clients, (), []
        for client in clients:
            await client.aclose()

    def _scripts_of(self, epoch: str) -> _Scripts:
        if epoch != self._epoch:
            self._epoch, self._scripts = epoch, _Scripts.of(epoch)
        return self._scripts

    async def _call(self, client: Any, *command: Any) -> Any:
        """What `client.execute_command` does, without the pool's locks, events and counts, which take longer than Redis: every
        read waits for it. A connection goes back to the pool, closed, once anything goes wrong on it.
        """
        if isinstance(client, RedisCluster):
            return await client.execute_command(*command)
        pool, ready = client.connection_pool, self._ready
        connection = ready.pop() if ready else await pool.get_connection()
        try:
            await pool.ensure_connection(connection)  # a server may close one that is idle
            await connection.send_command(*command)
            answer = await connection.read_response()
        except BaseException:
            await connection.disconnect(nowait=True)
            await pool.release(connection)
            raise
        ready.append(connection)
        return answer

    async def _ask(self, request: Callable[[Any], Awaitable[Any]]) -> Any:
        async with self._places:
            try:
                async with asyncio.timeout(TIMEOUT_S):
                    self._clients = self._clients or _open(self._settings)
                    return await request(self._clients[0])
            except NoScriptError as error:
                raise PositionsUnavailable("the store does not know the epoch: it is another process") from error
            except AuthenticationError as error:
                raise PositionsUnavailable(f"the user or the password is refused: {error}") from error
            except (RedisError, OSError, TimeoutError, ValueError, InvalidRequest) as error:
                raise PositionsUnavailable(f"{type(error).__name__}: {error}") from error


def _open(settings: PositionSettings) -> tuple[Any, ...]:
    """A client for what `positions.url` names, and what it needs; they connect when it is used.

    Raises:
        OSError, ValueError, InvalidRequest: a setting is wrong, or a file that one names.
    """
    scheme, _, rest = settings.url.partition("://")
    hosts, _, path = rest.partition("/")
    addresses = [parse_address(one) for one in hosts.split(",")]
    secure: dict[str, Any] = {}
    if scheme.startswith("rediss"):
        secure = {
            "ssl": True,
            "ssl_ca_data": read_text(Path(settings.ca_file)).encode("ascii", "ignore").decode()
            if settings.ca_file
            else None,
            "ssl_certfile": _checked_pem(settings.cert_file),
            "ssl_keyfile": _checked_pem(settings.key_file),
        }
    common: dict[str, Any] = {"socket_timeout": TIMEOUT_S, "socket_connect_timeout": TIMEOUT_S, "protocol": 2, **secure}
    password = read_text(Path(settings.password_file)).strip() if settings.password_file else None
    known: dict[str, Any] = {"username": settings.username or None, "password": password}
    retry = Retry(NoBackoff(), 0)  # a change that is sent again could take effect twice
    if scheme.endswith("+cluster"):
        nodes = [ClusterNode(host, port) for host, port in addresses]
        return (RedisCluster(startup_nodes=nodes, retry=retry, **common, **known),)
    # With a limit of its own each request would be a task, and wait for two turns of a busy loop more. `_ask` has one for all.
    direct = {**common, "socket_timeout": None}
    if scheme.endswith("+sentinel"):
        service, _, database = path.partition("/")
        sentinel = Sentinel(addresses, sentinel_kwargs=common, retry=retry, **direct, **known)
        return sentinel.master_for(service, db=int(database or 0)), sentinel
    ((host, port),) = addresses
    return (Redis(host=host, port=port, db=int(path or 0), retry=retry, **direct, **known),)


def _checked_pem(file: str) -> str | None:
    """A file that OpenSSL opens by itself, and would only call "PEM lib". Raises OSError, InvalidRequest."""
    if file and b"\0" in Path(file).read_bytes():
        raise InvalidRequest("not UTF-8: it has zero bytes, as UTF-16 has; save it as UTF-8", file=file)
    return file or None


def _sha(script: str) -> str:
    return sha1(script.encode()).hexdigest()  # noqa: S324 - how Redis names scripts
