"""Finds a server again under its host name, where gRPC does not. A new channel looks the name up at once.

    its container is down, the name leads nowhere    gRPC waits longer after each lookup, up to two minutes; no option shortens that
    another node has got its address                 gRPC connects there, and looks nothing up while that connection stands

Source: gRPC's src/core/resolver/polling_resolver.cc, and its policy pick_first.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from ipaddress import ip_address
from math import ceil
from typing import Final

import grpc
from grpc.aio import Channel

from meshnode.auth.answers import CallFailed

PAUSE_S: Final = 1.0
"""From one lookup to the next."""
_LOOK_S: Final = 0.02
_LOOKS_MAX: Final = 1_000
"""Longer than a resolver takes to give up."""


def has_host_name(target: str) -> bool:
    """Whether host:port must be looked up."""
    try:
        ip_address(target.rpartition(":")[0].strip("[]"))
    except ValueError:
        return True
    return False


def has_failed(channel: Channel) -> bool:
    """Whether it has no connection, and its last attempt to make one failed."""
    return channel.get_state() is grpc.ChannelConnectivity.TRANSIENT_FAILURE


class NameSearch:
    """For the channels to one node. It works beside the calls, which fail at once until the node is found."""

    def __init__(
        self,
        target: str,
        *,
        dial: Callable[[], Channel],
        channels: Callable[[], set[Channel]],
        ask: Callable[[Channel], Awaitable[None]],
        replace: Callable[[set[Channel]], Awaitable[None]],
    ) -> None:
        """`ask` makes a signed call, and raises CallFailed."""
        self._dial = dial
        self._channels = channels
        self._ask = ask
        self._replace = replace
        self._is_wanted = has_host_name(target)
        self._has_doubt = False
        self._task: asyncio.Task[None] | None = None

    def note_unanswered(self, code: grpc.StatusCode) -> None:
        """A call has ended without the node's signature."""
        self._has_doubt |= code is grpc.StatusCode.UNAUTHENTICATED
        self.look()

    def look(self) -> None:
        """Begin where there is a reason to."""
        if self._is_due() and (self._task is None or self._task.done()):
            self._task = asyncio.create_task(self._run(), name="host-name")

    def stop(self) -> None:
        """Replace nothing from now on."""
        self._is_wanted = False
        if self._task is not None:
            self._task.cancel()

    async def ended(self) -> None:
        """Return when nothing runs any more, after `stop`."""
        if self._task is not None:
            await asyncio.wait({self._task})

    def _is_due(self) -> bool:
        return self._is_wanted and (self._has_doubt or any(map(has_failed, self._channels())))

    async def _run(self) -> None:
        while self._is_due():
            async with _connected(self._dial) as fresh:
                useless = await self._find_useless(fresh)
            await self._replace(useless)
            await asyncio.sleep(PAUSE_S)

    async def _find_useless(self, fresh: Channel | None) -> set[Channel]:
        """The channels that do not lead to the node though a fresh one does. Calls may run on the others."""
        if fresh is None:
            self._has_doubt = False  # the next call that is refused brings it back
            return set()
        astray = set()
        if self._has_doubt and await self._failure_on(fresh) is None:
            astray = {one for one in self._channels() if await self._failure_on(one) is grpc.StatusCode.UNAUTHENTICATED}
        self._has_doubt = False
        return astray | set(filter(has_failed, self._channels()))

    async def _failure_on(self, channel: Channel) -> grpc.StatusCode | None:
        """None where the node itself answers, be it with a refusal."""
        try:
            await self._ask(channel)
        except CallFailed as failed:
            return None if failed.was_answered else failed.code
        return None


@asynccontextmanager
async def _connected(dial: Callable[[], Channel]) -> AsyncIterator[Channel | None]:
    """A new channel that has connected; None where its first attempt fails.

    A lookup without an answer may be slow or lost. So it is waited for, and beside it another one begins after each pause.
    """
    tried = [dial()]
    try:
        for look in range(1, _LOOKS_MAX):
            ready = [one for one in tried if one.get_state(try_to_connect=True) is grpc.ChannelConnectivity.READY]
            if ready or has_failed(tried[0]):
                break
            if look % ceil(PAUSE_S / _LOOK_S) == 0:
                if len(tried) > 1:
                    await tried.pop().close()
                tried.append(dial())
            await asyncio.sleep(_LOOK_S)
        yield ready[0] if ready else None
    finally:
        for one in tried:
            await one.close()
