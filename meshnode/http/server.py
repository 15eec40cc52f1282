"""Listens for HTTP or HTTPS, sends each request to who answers it, and stops without breaking what is in flight.

    start:  bind -> 503 to git until the node's replicas are checked -> serve
    stop:   no new connections -> one more request on each that is open -> wait `drain_ms` -> cancel the rest -> close

A proxy asks the next node where a GET is refused, but cannot send a POST twice. So a node that starts, drains or stops refuses
the request for references, with which git begins, and serves what follows it where it can.

Routing is this module's own and not a framework's, because the path must be decoded exactly once and
`Expect: 100-continue` answered late. Connections that rest, or that take too long for a header, are closed.
"""

from __future__ import annotations

import asyncio
import logging
import math
import ssl
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError

from meshnode.base.errors import DeadlineExceeded, Draining, InvalidRequest, MeshError
from meshnode.base.ids import NodeId
from meshnode.config import Config
from meshnode.config.checks import CannotListen, is_loopback, parse_address
from meshnode.engine.write.pack_admission import PackAdmission
from meshnode.http.bounds import HttpBounds
from meshnode.http.connections import Connections, connection_of
from meshnode.http.git_requests import GitRequests
from meshnode.http.identity import REALM, Gate, TokenVerifier, find_no_keys, is_by_proxy
from meshnode.http.listening import Listener
from meshnode.http.machine_pages import METHODS, MachinePages
from meshnode.http.reply import ReplyWriter, pending_bytes
from meshnode.http.status import Refused, answer_of
from meshnode.ports import Activity, Transport
from meshnode.telemetry.access import AccessLog
from meshnode.telemetry.metrics import Metrics

_HEADER_LINE_BYTES: Final = 8_190
"""Request line and each header; names are at most 255 bytes and tokens some hundred."""

_HEADERS_MAX: Final = 64

_LOOK_S: Final = 0.01
_START_LOOK_S: Final = 0.05

_METHODS: Final = frozenset({"GET", "HEAD", "POST"})


class HttpServer:
    """The HTTP server of one node."""

    def __init__(  # noqa: PLR0917 - named once, in the composition root
        self,
        transport: Transport,
        activity: Activity,
        metrics: Metrics,
        users: TokenVerifier,
        config: Config,
        own: NodeId,
        *,
        admission: PackAdmission | None = None,
        access: AccessLog | None = None,
        bounds: HttpBounds | None = None,
        tls: ssl.SSLContext | None = None,
        look_for_keys: Callable[[], Awaitable[bool]] = find_no_keys,
    ) -> None:
        """Put the parts together; nothing is opened yet. `tls` None: plaintext; `look_for_keys` as in `Gate`.

        Raises InvalidRequest where anonymous access is configured on an address that others can reach.
        """
        self._host, self._port = parse_address(config.listen.http)
        if config.auth.anonymous_http != "none" and not is_loopback(config.listen.http):
            raise InvalidRequest("anonymous http access needs a loopback listener", listen=config.listen.http)
        self._bounds = bounds or HttpBounds()
        self._own = own
        self._tls = tls
        self._limits = config.limits
        self._activity = activity
        self.admission: Final = admission or PackAdmission(config.limits)
        self._pages = MachinePages(activity, metrics, self.admission, own=own)
        self._git = GitRequests(
            transport,
            Gate(users, config.auth, look_for_keys),
            self.admission,
            metrics,
            access=access or AccessLog(metrics),
            config=config,
            own=own,
            bounds=self._bounds,
        )
        self._runner: web.ServerRunner | None = None
        self._metrics = metrics
        self._listener: Listener
        self._connections: Connections
        self._tasks: set[asyncio.Task[Any]] = set()
        self._idle = asyncio.Event()
        self._idle.set()
        self._is_stopping = False
        self._was_ready = False
        self._serving = 0
        self._answered_at = -math.inf

    @property
    def port(self) -> int:
        """The port it listens on; the kernel's choice where the configured one is 0."""
        return self._port

    @property
    def requests_in_flight(self) -> int:
        """Requests being answered."""
        return len(self._tasks)

    @property
    def git_requests_in_flight(self) -> int:
        """Requests of git being served: pages for machines and refusals are no work."""
        return self._serving

    async def start(self) -> None:
        """Listen and serve. Raises CannotListen."""
        server = web.Server(self._dispatch, handler_cancellation=True)
        options = {
            "keepalive_timeout": self._bounds.header_ms / 1_000,
            "lingering_time": 0,  # reply.py reads refused bodies away itself, within a bound of bytes too
            "read_bufsize": self._bounds.piece_bytes,
            "auto_decompress": False,  # request_body.py does it, within bounds
            "max_line_size": _HEADER_LINE_BYTES,
            "max_field_size": _HEADER_LINE_BYTES,
            "max_headers": _HEADERS_MAX,
            "access_log": None,
            "logger": _CONNECTION_LOGGER,
        }
        self._connections = Connections(
            server, options, bounds=self._bounds, tls=self._tls, count_refused=self._metrics.count_refused
        )
        self._listener = Listener(self._connections.make_room, self._connections.take)
        runner = web.ServerRunner(server, shutdown_timeout=self._bounds.close_ms / 1_000)
        await runner.setup()
        try:
            self._port = await self._listener.listen(self._host, self._port, unread_ms=self._bounds.unread_ms)
        except OSError as error:
            await runner.cleanup()
            raise CannotListen(
                "cannot listen for http", address=f"{self._host}:{self._port}", cause=error.strerror
            ) from error
        self._runner = runner

    async def stop(self, drain_ms: int) -> None:
        """Stop accepting, wait at most `drain_ms` for requests and answers in flight, cut the rest off, close. Idempotent."""
        runner, self._runner = self._runner, None
        if runner is None:
            return
        self._is_stopping = True
        try:
            ends_at = asyncio.get_running_loop().time() + drain_ms / 1_000
            self._listener.stop()
            if self._connections.has_newcomers:
                self._answered_at = asyncio.get_running_loop().time()
            if await self._is_quiet_by(ends_at):
                await _until_taken(runner, ends_at)
            else:
                for task in self._tasks:
                    task.cancel()
                await self._is_idle_within(self._bounds.close_ms)
        finally:
            await self._connections.end_handshakes()
            await runner.cleanup()

    async def _is_quiet_by(self, ends_at: float) -> bool:
        """Wait until git has asked nothing for a moment: a request that meets the closing of its connection is lost."""
        now = asyncio.get_running_loop().time
        while await self._is_idle_within(1_000 * (ends_at - now())):
            left_s = min(self._answered_at + self._bounds.quiet_ms / 1_000, ends_at) - now()
            if left_s <= 0:
                return True
            await asyncio.sleep(left_s)
        return False

    async def _is_idle_within(self, limit_ms: float) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(limit_ms / 1_000):
                while self._tasks:
                    await self._idle.wait()
        return not self._tasks

    async def _dispatch(self, request: web.BaseRequest) -> web.StreamResponse:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        self._idle.clear()
        try:
            return await self._answer(request)
        finally:
            self._connections.rest(connection_of(request))
            self._tasks.discard(task)
            if not self._tasks:
                self._idle.set()

    async def _answer(self, request: web.BaseRequest) -> web.StreamResponse:
        path = request.raw_path.partition("?")[0]
        self._was_ready = self._was_ready or self._activity.is_ready()
        if request.method in METHODS:
            page = await self._pages.answer(path, is_stopping=self._is_stopping)
            if page is not None:
                if self._connections.is_last(connection_of(request), is_spare=True):
                    page.force_close()
                return page
        try:
            return await self._answer_git(request)
        finally:
            self._answered_at = asyncio.get_running_loop().time()

    async def _answer_git(self, request: web.BaseRequest) -> web.StreamResponse:
        is_beginning = request.method != "POST"
        if not (self._was_ready or is_beginning):
            await self._wait_for_start()
        refusal = self._refusal(request, is_beginning=is_beginning)
        is_last = self._is_stopping or self._connections.is_last(connection_of(request), is_spare=False)
        writer = ReplyWriter(request, own=self._own, bounds=self._bounds, is_last=is_last)
        if refusal is None:
            self._serving += 1
            try:
                return await self._git.handle(request, writer)
            finally:
                self._serving -= 1
        with suppress(ConnectionError, DeadlineExceeded):
            await writer.send_whole(answer_of(refusal, realm=REALM))
        return writer.response

    async def _wait_for_start(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(self._bounds.start_ms / 1_000):
                while not (self._activity.is_ready() or self._is_stopping):  # noqa: ASYNC110 - no event
                    await asyncio.sleep(_START_LOOK_S)
        self._was_ready = self._was_ready or self._activity.is_ready()

    def _refusal(self, request: web.BaseRequest, *, is_beginning: bool) -> MeshError | None:
        """Why a request is not even looked at, None where it is."""
        if request.method not in _METHODS:
            return Refused(405, "git uses GET and POST only", headers={"Allow": "GET, POST"})
        if self._is_stopping:
            if is_beginning or not self._was_ready:
                return Draining("this node stops; ask another one")
        elif not self._was_ready:
            return Draining("this node starts; ask another one")
        elif self._activity.is_draining() and (is_beginning or self._is_late(request)):
            return Draining("this node is out of service; ask another one")
        return None

    def _is_late(self, request: web.BaseRequest) -> bool:
        """Whether a POST to a draining node follows no answer of before, as rounds of a fetch and the pack of a push do.

        Who comes that late has not asked for references first, and would keep the node at work for ever. Not so behind a proxy,
        where another node has answered.
        """
        return self._activity.resting_ms() > self._limits.drain_ms and not is_by_proxy(request)


class _OnlyOurErrors(logging.Filter):
    """Drops what aiohttp says of malformed requests: the client was told, and a port on a network gets many."""

    def filter(self, record: logging.LogRecord) -> bool:
        return not (record.exc_info and isinstance(record.exc_info[1], HttpProcessingError))


_CONNECTION_LOGGER: Final = logging.getLogger("meshnode.http.connection")
_CONNECTION_LOGGER.addFilter(_OnlyOurErrors())


async def _until_taken(runner: web.ServerRunner, ends_at: float) -> None:
    """Wait until clients have what was answered: the end of a long answer is still in this process when its request is over."""
    server, loop = runner.server, asyncio.get_running_loop()
    assert server is not None
    while loop.time() < ends_at and any(pending_bytes(one.transport) for one in server.connections):  # noqa: ASYNC110 - no event
        await asyncio.sleep(_LOOK_S)
