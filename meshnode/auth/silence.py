"""Tells when a node that has calls says nothing any more: one that hangs or was stopped still accepts connections and bytes.

    a call is open for a while --> health call --> it ends, or any other call is answered: look again later
                                               +-> neither: silent

gRPC's keep-alive finds such a node only after a minute, whatever its timeout is set to. The setting that shortens the minute also
ends connections whose pings stand behind a pack on a thin link.

Looks are counted, not time: a process that stood still itself does not blame its nodes.
"""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import Context
from typing import Any

from meshnode.auth.stream import SignedStream


class SilenceWatch:
    """The open calls of one channel. Nothing runs while there are none."""

    def __init__(
        self,
        node: str,
        *,
        ask: Callable[[], Coroutine[Any, Any, None]],
        look_s: Callable[[], float],
        looks: Callable[[], int],
        on_silent: Callable[[], Awaitable[None]],
        looks_at_rest: int = 1,
    ) -> None:
        """`ask` makes the health call, which has `looks`; `on_silent` has to end the open calls.

        `looks_at_rest`: from one health call to the next while only streams are open that were so at the last one.
        """
        self._node = node
        self._ask = ask
        self._look_s = look_s
        self._looks = looks
        self._on_silent = on_silent
        self._looks_at_rest = looks_at_rest
        self._unary = 0
        self._streams: weakref.WeakSet[SignedStream] = weakref.WeakSet()
        self._answers = 0
        self._resting = 0
        """Looks that are still to pass without a health call."""
        self._watch: asyncio.Task[None] | None = None
        self._is_closed = False

    @property
    def calls(self) -> int:
        """How many are open."""
        return self._unary + sum(not stream.is_over for stream in self._streams)

    async def unary(self, call: Awaitable[bytes]) -> bytes:
        """The answer to a call with one message."""
        self._unary += 1
        self._keep_watch()
        try:
            answer = await call
        finally:
            self._unary -= 1
        self._note_answer()
        return answer

    def stream(self, stream: SignedStream) -> SignedStream:
        """The same stream, which counts until it is over."""
        stream.on_answered = self._note_answer
        self._streams.add(stream)
        self._keep_watch()
        return stream

    async def close(self) -> None:
        """Look no more. Idempotent."""
        self._is_closed = True
        watch, self._watch = self._watch, None
        if watch is not None and watch is not asyncio.current_task():
            watch.cancel()
            await asyncio.wait({watch})

    def _note_answer(self) -> None:
        self._answers += 1

    def _keep_watch(self) -> None:
        self._resting = 0
        if (self._watch is None or self._watch.done()) and not self._is_closed:
            self._watch = asyncio.create_task(self._watch_calls(), name=f"liveness {self._node}", context=Context())

    async def _watch_calls(self) -> None:
        while self.calls and not self._is_closed:
            answers = self._answers
            await asyncio.sleep(self._look_s())
            self._resting -= 1
            if self.calls and self._answers == answers and (self._unary or self._resting <= 0):
                self._resting = self._looks_at_rest
                if await self._is_silent():
                    await self._on_silent()

    async def _is_silent(self) -> bool:
        """Whether a health call stays without any end, be it an error: a broken connection ends its calls by itself.

        An answer to any other call does as well: on a full link the health call stands behind them.
        """
        call = asyncio.create_task(self._ask(), name=f"liveness call {self._node}")
        looks, answers = 0, self._answers
        try:
            while looks < self._looks():
                done, _ = await asyncio.wait({call}, timeout=self._look_s())
                if done or not self.calls or self._answers != answers:
                    return False
                looks += 1
            return True
        finally:
            call.cancel()
            await asyncio.wait({call})
