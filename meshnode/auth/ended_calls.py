"""A closed channel of gRPC goes on dialling for as long as one of its calls is in memory.

A failure has the frames that it came through, and gRPC's own frames have the call. So whoever catches what a call raises lets go of
these, and deletes its own name for the call: the failure may be kept for long, or wait in a cycle until Python looks for those.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

import grpc


def let_go_of_call(error: BaseException) -> None:
    """Take the frames so far from what a call of gRPC has raised, and what it was raised over."""
    error.__traceback__ = error.__context__ = error.__cause__ = None


def cancel_call(call: grpc.aio.Call) -> None:
    """As `call.cancel`. A call that sends its one request by a task would stay in a cycle with that task's cancellation.

    Source: `UnaryStreamCall` in grpc/aio/_call.py.
    """
    call.cancel()
    sending: asyncio.Task[None] | None = getattr(call, "_send_unary_request_task", None)
    if sending is not None and (sending.cancelled() or not sending.done()):
        sending.add_done_callback(_take_cancellation)


def _take_cancellation(task: asyncio.Task[None]) -> None:
    """A task keeps its `CancelledError` until somebody has asked for it."""
    if task.cancelled():
        with suppress(asyncio.CancelledError):
            task.result()
