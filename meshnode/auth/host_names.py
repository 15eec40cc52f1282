"""Finds out whether a server has come back under its host name, where a channel that has failed does not.

The name of a container leads nowhere while that is down, and to another address afterwards. For each lookup that fails gRPC waits
longer before the next, up to two minutes, and no option shortens that. A new channel asks at once.

Source: gRPC's src/core/resolver/polling_resolver.cc.
"""

from __future__ import annotations

import asyncio
from ipaddress import ip_address
from typing import Final

import grpc
import grpc.aio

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


def has_failed(channel: grpc.aio.Channel) -> bool:
    """Whether it has no connection, and its last attempt to make one failed."""
    return channel.get_state() is grpc.ChannelConnectivity.TRANSIENT_FAILURE


async def can_connect(fresh: grpc.aio.Channel) -> bool:
    """Whether the first attempt of a new channel succeeds; it is closed afterwards."""
    async with fresh:
        for _ in range(_LOOKS_MAX):
            if fresh.get_state(try_to_connect=True) is grpc.ChannelConnectivity.READY:
                return True
            if has_failed(fresh):
                break
            await asyncio.sleep(_LOOK_S)
    return False
