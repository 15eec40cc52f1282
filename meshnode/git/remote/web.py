"""Asks web servers elsewhere, by addresses that were looked at first.

    URL --> host --resolve, once--> addresses --AddressPolicy--> those that may be --> one connection, to one of them
     ^                                                                                          |
     +---------------------------- a redirect is another URL, from the beginning ---------------+

Rule: the address that was checked is the one that is connected to. No name is resolved a second time, no proxy is asked,
and the socket is refused to every other address, whatever the library between them makes of a URL.
"""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from ipaddress import ip_address
from typing import Any, Final
from urllib.parse import urljoin, urlsplit

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult

from meshnode.base.errors import InvalidRequest, RemoteRefused, RemoteUnavailable
from meshnode.base.quick_dataclass import dataclass
from meshnode.config import LimitSettings
from meshnode.git.remote.addresses import AddressPolicy

URL_CHARACTERS_MAX: Final = 2_000
REDIRECTS_MAX: Final = 5
CONNECT_S: Final = 30.0
SILENCE_S: Final = 300.0
"""How long a server may say nothing: it counts objects before a large pack, and older ones say nothing meanwhile."""
_REDIRECTS: Final = frozenset({301, 302, 303, 307, 308})

Resolve = Callable[[str, int], Awaitable[Sequence[str]]]
"""The addresses of a host. Raises OSError."""
MakeSocket = Callable[[Any], socket.socket]
"""A socket for an address as getaddrinfo tells it; it is connected by the library."""


async def resolve_by_system(host: str, port: int) -> Sequence[str]:
    """What the machine's resolver says."""
    found = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    return list(dict.fromkeys(str(address[0]) for *_, address in found))


def make_socket(info: Any) -> socket.socket:
    """A plain socket."""
    family, kind, protocol, _, _ = info
    return socket.socket(family, kind, protocol)


@dataclass(frozen=True, kw_only=True)
class Web:
    """The way to web servers elsewhere."""

    policy: AddressPolicy
    agent: str
    limits: LimitSettings
    """`push_ms_max` is the longest time for one request, its answer included."""
    resolve: Resolve = resolve_by_system
    make_socket: MakeSocket = make_socket

    @asynccontextmanager
    async def ask(
        self, method: str, url: str, headers: Mapping[str, str], body: bytes | None = None
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """One request; a redirect is an answer as others are.

        Raises:
            InvalidRequest: not a URL that can be asked. RemoteRefused: the node may not go there.
            RemoteUnavailable: no such host, no connection, or it broke off.
        """
        parts = check_url(url)
        host = parts.hostname or ""
        addresses = await self._checked(host, parts.port or (443 if parts.scheme == "https" else 80))
        connector = aiohttp.TCPConnector(
            resolver=_Pinned(addresses),
            use_dns_cache=False,
            force_close=True,
            socket_factory=_Gate(addresses, self.make_socket),
        )
        times = aiohttp.ClientTimeout(
            total=self.limits.push_ms_max / 1_000, sock_connect=CONNECT_S, sock_read=SILENCE_S
        )
        try:
            async with (
                aiohttp.ClientSession(
                    connector=connector, timeout=times, cookie_jar=aiohttp.DummyCookieJar(), trust_env=False
                ) as session,
                session.request(
                    method, url, headers={"User-Agent": self.agent, **headers}, data=body, allow_redirects=False
                ) as response,
            ):
                yield response
        except (aiohttp.ClientError, TimeoutError, OSError, ValueError) as error:
            raise RemoteUnavailable("the other server cannot be reached", host=host, cause=_cause(error)) from error

    async def _checked(self, host: str, port: int) -> list[str]:
        """The addresses of a host that this node may go to."""
        try:
            found: Sequence[str] = [str(ip_address(host))]
        except ValueError:
            try:
                found = await self.resolve(host, port)
            except (OSError, UnicodeError) as error:
                raise RemoteUnavailable("no such host", host=host, cause=_cause(error)) from error
        allowed = [address for address in found if self.policy.allows(address)]
        if not allowed:
            raise RemoteRefused(
                "nodes do not fetch from loopback, link-local and private addresses, unless imports.allowed_networks of "
                "the node has them",
                host=host,
                address=next(iter(found), "none"),
            )
        return allowed


def check_url(url: str) -> Any:
    """The parts of a URL that can be asked: http or https, with nothing secret in it. Raises InvalidRequest."""
    try:
        parts = urlsplit(url)
        is_good = parts.scheme in {"http", "https"} and bool(parts.hostname) and (parts.port is None or parts.port > 0)
    except ValueError:
        is_good = False
    if not is_good or len(url) > URL_CHARACTERS_MAX or not url.isprintable() or "\\" in url:
        raise InvalidRequest("the URL must be http://host/path or https://host/path")
    if "@" in parts.netloc:
        raise InvalidRequest("no user or password in the URL; put them into imports.credentials_file of the nodes")
    return parts


def find_redirect(url: str, response: aiohttp.ClientResponse) -> str | None:
    """Where an answer leads on to; None where it is an answer of its own.

    Raises RemoteUnavailable: to nowhere, to a URL that cannot be asked, or from https to http.
    """
    if response.status not in _REDIRECTS:
        return None
    try:
        target = urljoin(url, response.headers.get("Location", ""))
        check_url(target)
    except (ValueError, InvalidRequest) as error:
        raise RemoteUnavailable("the other server leads to a URL that cannot be asked", cause=_cause(error)) from error
    if target == url or (url.startswith("https:") and not target.startswith("https:")):
        raise RemoteUnavailable("the other server leads to nowhere, or from https to http", status=response.status)
    return target


class _Pinned(AbstractResolver):
    """Tells the addresses that were checked, whatever name it is asked for."""

    def __init__(self, addresses: Sequence[str]) -> None:
        self._addresses = addresses

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        del family
        return [
            ResolveResult(
                hostname=host,
                host=address,
                port=port,
                family=socket.AF_INET6 if ":" in address else socket.AF_INET,
                proto=0,
                flags=socket.AI_NUMERICHOST | socket.AI_NUMERICSERV,
            )
            for address in self._addresses
        ]

    async def close(self) -> None:
        return


class _Gate:
    """Makes sockets for the addresses that were checked, and for no others."""

    def __init__(self, addresses: Sequence[str], make: MakeSocket) -> None:
        self._addresses = {ip_address(address) for address in addresses}
        self._make = make

    def __call__(self, info: Any) -> socket.socket:
        address = info[4][0]
        if ip_address(address) not in self._addresses:
            raise OSError(errno.EACCES, "address was not checked")
        return self._make(info)


def _cause(error: BaseException) -> str:
    return (str(error) or type(error).__name__)[:200]
