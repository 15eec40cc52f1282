"""Remembers which tokens of mutating calls were used, so that none is used twice.

Rule: full means refuse, never forget: a forgotten token could be replayed. And a token made before this memory
began is refused, because an earlier process may have seen it.

A flood leaves a million. They are kept in parts, since one table of so many stops the loop when it grows and when it goes; and as
hashes of 64 bits, where two that are alike cost the second caller a refusal.
"""

from __future__ import annotations

from collections import Counter, deque
from dataclasses import dataclass, field
from typing import Final

from meshnode.base.errors import InvalidRequest, Overloaded, Unauthenticated
from meshnode.base.fairness import has_room

PARTS: Final = 16
"""A part has one in so many of all that may be remembered, and of the window."""


@dataclass(slots=True)
class _Part:
    """Tokens that are forgotten together."""

    first_ms: int
    last_ms: int
    used_ms: dict[int, int] = field(default_factory=dict)
    issuers: Counter[str] = field(default_factory=Counter)


class ReplayCache:
    """Token ids seen within a window. Not thread-safe: it lives in one event loop."""

    def __init__(self, window_ms: int, entries_max: int) -> None:
        """Remember for `window_ms` (from use until no clock within the allowed skew takes the token any more)
        `entries_max` tokens, and a quarter more of callers who have few among them; about 130 bytes each.
        """
        if window_ms <= 0 or entries_max <= 0:
            raise InvalidRequest("replay cache needs a window and room", window_ms=window_ms, entries_max=entries_max)
        self.window_ms = window_ms
        self._entries_max = entries_max
        self._parts: deque[_Part] = deque()
        """Oldest first."""
        self._issuers: Counter[str] = Counter()
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def remember(self, issuer: str, jti: str, now_ms: int) -> None:
        """Note that a token is used now; `now_ms` is monotonic.

        Raises:
            Unauthenticated: it was used before.
            Overloaded: no room for this issuer until older ones leave the window.
        """
        since_ms, token = now_ms - self.window_ms, hash(f"{issuer}\0{jti}")
        self._forget_one_part(since_ms)
        for part in self._parts:
            if token in part.used_ms and part.used_ms[token] >= since_ms:
                raise Unauthenticated("token was used before")
        if not has_room(self._count, self._issuers[issuer], self._entries_max):
            raise Overloaded(
                "too many mutating calls to remember",
                entries_max=self._entries_max,
                retry_after_ms=max(1, self._parts[0].last_ms - since_ms + 1),
            )
        part = self._open_part(now_ms)
        part.used_ms[token] = part.last_ms = now_ms
        part.issuers[issuer] += 1
        self._issuers[issuer] += 1
        self._count += 1

    def _open_part(self, now_ms: int) -> _Part:
        last = self._parts[-1] if self._parts else None
        if (
            last is None
            or PARTS * len(last.used_ms) >= self._entries_max
            or PARTS * (now_ms - last.first_ms) >= self.window_ms
        ):
            self._parts.append(_Part(now_ms, now_ms))
        return self._parts[-1]

    def _forget_one_part(self, until_ms: int) -> None:
        if self._parts and self._parts[0].last_ms < until_ms:
            issuers = self._parts.popleft().issuers
            self._issuers -= issuers
            self._count -= issuers.total()
