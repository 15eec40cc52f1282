"""Decides who a request comes from and whether they may use a repository.

    Authorization: Bearer <token>            -> the token's user
    Authorization: Basic user:<token>        -> the same; git sends this, the user part is for people
    none, and `auth.anonymous_http` suffices -> "anonymous"; not by a proxy for another machine, where it lets people write
    none otherwise                           -> 401, so that git asks for a password
    a user without the right                 -> 403 with the reason

A header that is there must be good: a bad token is refused even where nobody needs one. Tokens never reach a log,
an error or an answer.

Source: RFC 7617 (Basic), RFC 6750 (Bearer), RFC 7239 (Forwarded).
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final, NamedTuple, Protocol

from aiohttp import web

from meshnode.auth.registry import APPLICATION_PREFIX, NODE_PREFIX
from meshnode.auth.tokens import UnknownKey
from meshnode.base.errors import Forbidden, Unauthenticated
from meshnode.base.ids import RepositoryName
from meshnode.config import AuthSettings
from meshnode.config.checks import is_loopback_host
from meshnode.ports import GitService

ANONYMOUS: Final = "anonymous"

REALM: Final = "meshnode"

_SCOPES: Final = {GitService.UPLOAD_PACK: "read", GitService.RECEIVE_PACK: "write"}

_ANONYMOUS_SCOPES: Final = {
    "none": frozenset[str](),
    "read": frozenset({"read"}),
    "write": frozenset({"read", "write"}),
}

_ORIGIN_HEADERS: Final = ("X-Forwarded-For", "X-Real-IP")
_FORWARDED_FOR: Final = re.compile(r'(?i)\bfor="?([^";,\s]+)')


class KnownUser(Protocol):
    """A user whose token verified."""

    @property
    def name(self) -> str:
        """Who it is, for the log."""
        ...

    @property
    def issuer(self) -> str:
        """The application that vouches for the user."""
        ...

    def allows(self, repository: RepositoryName, scope: str) -> bool:
        """Whether the token covers `scope` ("read" or "write") on a repository."""
        ...


class TokenVerifier(Protocol):
    """What this server needs of the users' directory."""

    def verify(self, token: str) -> KnownUser:
        """The user of a token. Raises Unauthenticated."""
        ...


class Visitor(NamedTuple):
    """A caller who may use a repository."""

    name: str
    """Who it is, for logs and histories."""
    subjects: tuple[str, ...] = ()
    """Whose positions the request follows: the application that vouches for the user, and the user."""


async def find_no_keys() -> bool:
    """For a gate whose users' keys are all there are."""
    return False


class Gate:
    """Lets callers through to a repository, or says why not."""

    def __init__(
        self, users: TokenVerifier, settings: AuthSettings, look_for_keys: Callable[[], Awaitable[bool]] = find_no_keys
    ) -> None:
        """`look_for_keys` reads again whose keys are believed; whether it did."""
        self._users = users
        self._settings = settings
        self._look_for_keys = look_for_keys

    async def admit(
        self,
        authorization: str | None,
        repository: RepositoryName,
        service: GitService,
        *,
        is_from_elsewhere: bool = False,
    ) -> Visitor:
        """As `check_access`; a key that is not known may have been listed a moment ago, and is looked for first."""
        check = partial(self.check_access, authorization, repository, service, is_from_elsewhere=is_from_elsewhere)
        try:
            return check()
        except UnknownKey:
            if not await self._look_for_keys():
                raise
            return check()

    def check_access(
        self,
        authorization: str | None,
        repository: RepositoryName,
        service: GitService,
        *,
        is_from_elsewhere: bool = False,
    ) -> Visitor:
        """The caller, where they may use `service` on the repository. Who `is_from_elsewhere` may be anonymous where all may
        read and nobody writes so.

        Raises:
            Unauthenticated: no token where one is needed, or a bad one.
            Forbidden: the user's token does not cover it.
        """
        scope = _SCOPES[service]
        if authorization is None:
            # "read" may mean the public, "write" means whoever is on this machine.
            allowed = self._settings.anonymous_http
            if scope in _ANONYMOUS_SCOPES[allowed] and (allowed == "read" or not is_from_elsewhere):
                return Visitor(ANONYMOUS)
            raise Unauthenticated("this needs a token as the password", scope=scope)
        user = self._users.verify(parse_token(authorization))
        if not user.allows(repository, scope):
            raise Forbidden("the token does not allow this", user=user.name, needed=scope, repository=repository)
        return Visitor(_told(user), (user.issuer, user.name))


def _told(user: KnownUser) -> str:
    """A user's name; who vouches for them stands before one that could be taken for an application, a node or nobody."""
    is_misleading = user.name == ANONYMOUS or user.name.startswith((APPLICATION_PREFIX, NODE_PREFIX))
    return f"{user.issuer}/{user.name}" if is_misleading else user.name


def is_by_proxy(request: web.BaseRequest) -> bool:
    """Whether a proxy says that it hands the request on."""
    return any(name in request.headers for name in (*_ORIGIN_HEADERS, "Forwarded"))


def is_from_elsewhere(request: web.BaseRequest) -> bool:
    """Whether a proxy says that it hands on what another machine asks; an origin that is no address counts as one."""
    headers = request.headers
    origins = [origin for name in _ORIGIN_HEADERS for line in headers.getall(name, ()) for origin in line.split(",")]
    origins += [origin for line in headers.getall("Forwarded", ()) for origin in _FORWARDED_FOR.findall(line)]
    return not all(is_loopback_host(origin.strip(" []").removeprefix("::ffff:")) for origin in origins)


def parse_token(authorization: str) -> str:
    """The token in an Authorization header. Raises Unauthenticated for any other scheme or form."""
    scheme, _, rest = authorization.strip().partition(" ")
    credentials = rest.strip()
    if scheme.lower() == "bearer" and credentials:
        return credentials
    if scheme.lower() == "basic":
        try:
            _, colon, password = base64.b64decode(credentials, validate=True).decode().partition(":")
        except (binascii.Error, ValueError) as error:
            raise Unauthenticated("the basic credentials are not base64 of user:token") from error
        if colon and password:
            return password
    raise Unauthenticated("send a token as bearer, or as the password of basic authentication")
