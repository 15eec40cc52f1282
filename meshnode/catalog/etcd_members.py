"""Calls to the members of an etcd cluster: one channel a member, so that it is known which one was asked.

    call() --> pick() a connected member, trusted and quick ones first --> one RPC --> answer | failure, judged
                   ^                                                           |
                   +-- elsewhere, after a short pause <------------------------+

A channel of its own for each member (instead of one that balances over all) because only then is it known
before sending that a connection stands, TLS checks each member's own name, and a member that hangs with its
connection open (stopped, cut off) can be left aside. A member that is not connected is dialled anew when this client's
certificate was renewed: a channel shows the one that it was made with. One with a host name is every few seconds (`auth/host_names.py`).
So is one whose connection stands and has long brought no answer: it may be the connection that hangs, as in a proxy.

Rule: a request is sent only over a connection that stands. One that changes something is never sent a second
time unless the first one provably had no effect.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import field
from typing import Any, Final, Generic, TypeVar

import grpc
import grpc.aio
from google.protobuf.message import Message

from meshnode.auth.ended_calls import let_go_of_call
from meshnode.auth.host_names import has_failed, has_host_name
from meshnode.base.errors import CatalogUnavailable, OutcomeUnknown, Unauthenticated
from meshnode.base.quick_dataclass import dataclass
from meshnode.base.waits import is_cancelled_from_outside
from meshnode.catalog.etcd_errors import NO_AUTHENTICATION, Verdict, judge, refusal
from meshnode.catalog.etcd_settings import EtcdSettings
from meshnode.catalog.etcd_v3 import meshnode_etcd_pb2 as pb

SUSPECT_S: Final = 3.0
"""How long a member that did not answer is asked only where no other is connected."""
QUICK_S: Final = 0.02
"""A member that took longer is left for one that took less: its own disk, or the way to it, may be what is slow."""
FADING_S: Final = 10.0
"""What a member took counts half after this time, so that each is tried again: one that took 200 ms after half a minute."""
PAUSE_S: Final = (0.01, 0.02, 0.05, 0.1)
"""Pauses between attempts; the last one repeats. An election takes a second, a token a millisecond."""
CONNECT_POLL_S: Final = 0.01
RENEWAL_S: Final = 1.0
"""Time between two looks for a renewed certificate while a member does not answer."""
LOOKUP_S: Final = 3.0
"""Age at which a channel that has failed is replaced, for its name to be looked up. By then its attempts had their longest time."""
MUTE_S: Final = 4.0
"""How long every call on a connection may run out of time before it is given up. gRPC's keep-alive would take a minute."""
ATTEMPT_SHARE_MIN: Final = 0.5
"""A change is not sent with less than this part of its time left: it would only end in doubt."""
SHORT_ATTEMPTS: Final = 2
"""Attempts of a question that are given up for another member. After them it is not a member that hangs, but etcd or the way
that is slow: the next has all the time that is left."""
ANSWER_BYTES_MAX: Final = 64 << 20

_OPTIONS: Final = (
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    # etcd takes a ping every 5 s and hangs up on a client that sends more.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 3_000),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),
    ("grpc.max_receive_message_length", ANSWER_BYTES_MAX),
)
_HAS_LEADER: Final = ("hasleader", "true")
"""etcd then refuses at once, before it looks at the request, while it knows no leader."""

Answer = TypeVar("Answer", bound=Message)


@dataclass(frozen=True, slots=True)
class Method(Generic[Answer]):
    """An RPC of etcd's and the message it answers with."""

    path: str
    answer: type[Answer]
    is_optional: bool = False
    """Whether a server that does not know it, such as a proxy, has answered by saying so."""


_AUTHENTICATE: Final = Method("/etcdserverpb.Auth/Authenticate", pb.AuthenticateResponse)
_NO_TOKEN: Final = "-"  # noqa: S105 - stands for "this cluster asks for none"


@dataclass(slots=True, eq=False)
class Member:
    """One endpoint and its channel."""

    endpoint: str
    channel: grpc.aio.Channel
    certificate: int
    """Version of the credentials that the channel was made with."""
    dialled_s: float = 0.0
    suspect_until_s: float = 0.0
    took_s: float = 0.0
    """How long its last attempt took, answered or not."""
    ended_s: float = 0.0
    unary: dict[str, Any] = field(default_factory=dict)
    unanswered_s: float | None = None
    """When the first call ran out of time that no answer has followed."""
    is_mute: bool = False

    def note_end(self, now_s: float, *, is_answered: bool) -> None:
        """A call has ended; one that is not answered has run out of time."""
        if is_answered or self.unanswered_s is None:
            self.unanswered_s = None if is_answered else now_s
        self.is_mute = self.unanswered_s is not None and now_s - self.unanswered_s >= MUTE_S

    def rank(self, now_s: float) -> tuple[float, float]:
        """The least is asked."""
        faded_s: float = self.took_s * 0.5 ** ((now_s - self.ended_s) / FADING_S)
        return max(0.0, self.suspect_until_s - now_s), max(QUICK_S, faded_s)

    def needs_lookup(self, now_s: float) -> bool:
        """Whether it may be at another address by now."""
        return now_s - self.dialled_s >= LOOKUP_S and has_host_name(self.endpoint) and has_failed(self.channel)

    def is_connected(self) -> bool:
        """Whether a connection stands that is not mute; starts making one where none does."""
        return self.channel.get_state(try_to_connect=True) is grpc.ChannelConnectivity.READY and not self.is_mute


class EtcdMembers:
    """The cluster as one thing to call."""

    def __init__(self, settings: EtcdSettings, shuffle: Callable[[list[Member]], None]) -> None:
        self._settings = settings
        version = settings.credentials.version
        self._members = [
            Member(endpoint, _channel(endpoint, settings), version, _now_s()) for endpoint in settings.endpoints
        ]
        self._looked_s = 0.0
        # Nodes share one list of endpoints; each begins with another one.
        shuffle(self._members)
        self._answer_s: dict[str, float] = {}
        """How long the last answer took, by method."""
        self._token = ""
        self._login = asyncio.Lock()
        self._is_closed = False

    async def ask(self, method: Method[Answer], request: Message) -> Answer:
        """Call with a request that may be sent several times; tried on every member until the deadline.

        Raises:
            CatalogUnavailable: no answer within the deadline.
            InvalidRequest, Unauthenticated, Forbidden, NotFound: etcd refused it.
        """
        deadline_s = _now_s() + self._settings.deadline_ms / 1_000
        return await self._call(method, request, deadline_s, is_repeatable=True)

    async def change(self, method: Method[Answer], request: Message) -> Answer:
        """Call with a request that must be applied at most once. The answer is waited for half the deadline.

        The other half is what the caller needs to find out in time what became of it.

        Raises:
            CatalogUnavailable: surely not applied.
            OutcomeUnknown: sent, and whether it was or will be applied is not known.
            InvalidRequest, Unauthenticated, Forbidden, NotFound: etcd refused it; not applied.
        """
        deadline_s = _now_s() + self._settings.deadline_ms / 1_000
        return await self._call(method, request, deadline_s, is_repeatable=False)

    async def pick(self, deadline_s: float) -> Member:
        """A connected member, one under suspicion only if there is no other, a slow one only if none was quicker.

        Raises:
            CatalogUnavailable: none is connected by `deadline_s` (loop time), or this is closed.
        """
        while not self._is_closed:
            connected = [member for member in self._members if member.is_connected()]
            if len(connected) < len(self._members):
                await self._dial_anew([member for member in self._members if member not in connected])
            if connected:
                now_s = _now_s()
                return min(connected, key=lambda member: member.rank(now_s))
            if _now_s() >= deadline_s:
                raise CatalogUnavailable("no etcd member can be reached", endpoints=",".join(self._settings.endpoints))
            await asyncio.sleep(CONNECT_POLL_S)
        raise CatalogUnavailable("the catalog is closed")

    def suspect(self, member: Member) -> None:
        """Prefer the other members for a while."""
        member.suspect_until_s = _now_s() + SUSPECT_S

    async def metadata(self, deadline_s: float) -> tuple[tuple[str, str], ...]:
        """What goes with each call: that a leader is wanted, and the token where there is a user."""
        if not self._settings.username:
            return (_HAS_LEADER,)
        if not self._token:
            await self._authenticate(deadline_s)
        return (_HAS_LEADER, ("token", self._token)) if self._token != _NO_TOKEN else (_HAS_LEADER,)

    def forget_token(self, metadata: Sequence[tuple[str, str]]) -> bool:
        """Authenticate again before the next call, unless that has happened since `metadata` was made.

        False where there is no user to authenticate.
        """
        if ("token", self._token) in metadata or self._token == _NO_TOKEN:
            self._token = ""
        return bool(self._settings.username)

    @property
    def is_closed(self) -> bool:
        """Whether `close` was called."""
        return self._is_closed

    async def close(self) -> None:
        """Close all channels; calls in flight fail."""
        self._is_closed = True
        await asyncio.gather(*(member.channel.close(None) for member in self._members))

    async def _dial_anew(self, away: Sequence[Member]) -> None:
        """Dial those anew that do not answer, where they are mute, this client has another certificate now, or their names may lead elsewhere."""
        if _now_s() - self._looked_s < RENEWAL_S:
            return
        self._looked_s = _now_s()
        credentials = self._settings.credentials
        credentials.renew()
        for member in away:
            if member.is_mute or member.certificate != credentials.version or member.needs_lookup(self._looked_s):
                old, member.channel = member.channel, _channel(member.endpoint, self._settings)
                member.certificate, member.dialled_s = credentials.version, self._looked_s
                member.unanswered_s, member.is_mute = None, False
                member.unary.clear()
                await old.close(None)

    def _patience_s(self, method: Method[Any], unanswered: int) -> float:
        """How long a question waits for one member: a quarter of the deadline, or up to half while answers take long."""
        whole_s, last_s = self._settings.deadline_ms / 1_000, self._answer_s.get(method.path, 0)
        return whole_s if unanswered >= SHORT_ATTEMPTS else min(max(whole_s / 4, 2 * last_s), whole_s / 2)

    async def _call(
        self, method: Method[Answer], request: Message, deadline_s: float, *, is_repeatable: bool
    ) -> Answer:
        """Attempt until answered, refused, possibly applied, or out of time."""
        attempt = unanswered = 0
        while True:
            metadata = await self.metadata(deadline_s)
            member = await self.pick(deadline_s)
            attempt_s = self._patience_s(method, unanswered) if is_repeatable else self._settings.deadline_ms / 2_000
            sent_s = _now_s()
            timeout_s = min(attempt_s, deadline_s - sent_s)
            if timeout_s < attempt_s * ATTEMPT_SHARE_MIN and not is_repeatable:
                raise CatalogUnavailable("no etcd member was ready in time", endpoint=member.endpoint)
            try:
                answer = await self._attempt(member, method, request, metadata, max(timeout_s, 0.001))
            except grpc.aio.AioRpcError as error:
                code, details, cause = error.code(), error.details() or "", error
            else:
                self._answer_s[method.path] = _now_s() - sent_s
                return answer
            finally:
                member.ended_s = _now_s()
                member.took_s = member.ended_s - sent_s
            unanswered += code is grpc.StatusCode.DEADLINE_EXCEEDED
            verdict = judge(code, details)
            if verdict is Verdict.REFUSED and (refused := refusal(code, details)) is not None:
                raise refused from cause
            facts = {"endpoint": member.endpoint, "code": code.name, "detail": details[:200]}
            if verdict is Verdict.NEW_TOKEN:
                if not self._settings.username:
                    raise Unauthenticated("etcd asks for a user", **facts) from cause
                self.forget_token(metadata)
            else:
                self.suspect(member)
            if verdict is Verdict.UNKNOWN and not is_repeatable:
                raise OutcomeUnknown("etcd did not say whether it applied the request", **facts) from cause
            pause_s = PAUSE_S[min(attempt, len(PAUSE_S) - 1)]
            attempt += 1
            if self._is_closed or _now_s() + pause_s >= deadline_s:
                raise CatalogUnavailable("etcd takes no requests", **facts) from cause
            await asyncio.sleep(pause_s)

    async def _attempt(
        self,
        member: Member,
        method: Method[Answer],
        request: Message,
        metadata: Sequence[tuple[str, str]],
        timeout_s: float,
    ) -> Answer:
        call = member.unary.get(method.path)
        if call is None:
            call = member.channel.unary_unary(
                method.path,
                request_serializer=type(request).SerializeToString,
                response_deserializer=method.answer.FromString,
            )
            member.unary[method.path] = call
        try:
            result: Answer = await call(request, timeout=timeout_s, metadata=metadata)
        except grpc.aio.AioRpcError as error:
            let_go_of_call(error)
            member.note_end(_now_s(), is_answered=error.code() is not grpc.StatusCode.DEADLINE_EXCEEDED)
            if method.is_optional and error.code() is grpc.StatusCode.UNIMPLEMENTED:
                return method.answer()
            raise
        except asyncio.CancelledError as error:
            let_go_of_call(error)
            if is_cancelled_from_outside():
                raise
            # The channel was closed under the call: by `close`, or because the member is dialled anew.
            nothing = grpc.aio.Metadata()
            raise grpc.aio.AioRpcError(grpc.StatusCode.CANCELLED, nothing, nothing, "the channel was closed") from error
        member.note_end(_now_s(), is_answered=True)
        return result

    async def _authenticate(self, deadline_s: float) -> None:
        """Fetch a token; callers that need one meanwhile wait for this one."""
        async with self._login:
            if self._token:
                return
            if _now_s() >= deadline_s:
                raise CatalogUnavailable("etcd does not authenticate", endpoints=",".join(self._settings.endpoints))
            request = pb.AuthenticateRequest(name=self._settings.username, password=self._settings.password)
            attempt = unanswered = 0
            while True:
                member = await self.pick(deadline_s)
                timeout_s = min(self._patience_s(_AUTHENTICATE, unanswered), deadline_s - _now_s())
                try:
                    answer = await self._attempt(member, _AUTHENTICATE, request, (_HAS_LEADER,), max(timeout_s, 0.001))
                except grpc.aio.AioRpcError as error:
                    details = error.details() or ""
                    if details.startswith(NO_AUTHENTICATION):
                        self._token = _NO_TOKEN
                        return
                    if (refused := refusal(error.code(), details)) is not None:
                        raise refused from error
                    self.suspect(member)
                    unanswered += error.code() is grpc.StatusCode.DEADLINE_EXCEEDED
                    pause_s = PAUSE_S[min(attempt, len(PAUSE_S) - 1)]
                    attempt += 1
                    if _now_s() + pause_s >= deadline_s:
                        raise CatalogUnavailable("etcd does not authenticate", detail=details[:200]) from error
                    await asyncio.sleep(pause_s)
                else:
                    self._token = answer.token
                    return


def _channel(endpoint: str, settings: EtcdSettings) -> grpc.aio.Channel:
    credentials = settings.credentials.now
    if credentials is None:
        return grpc.aio.insecure_channel(endpoint, options=_OPTIONS)
    return grpc.aio.secure_channel(endpoint, credentials, options=_OPTIONS)


def _now_s() -> float:
    return asyncio.get_running_loop().time()
