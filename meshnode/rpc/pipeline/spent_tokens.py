"""Remembers for all nodes which tokens were used to write, where a token is good for any of them.

    token for this node      the node's own memory is enough (`auth/replay.py`)
    token for the cluster    that, and a key in the catalog, which only one node can make

The keys are bound to leases, so they go by themselves once no node would take the token any more. Programs of this project name the
nodes that they call and never come here; tokens made by hand do.
"""

from __future__ import annotations

from hashlib import sha256

from meshnode.base.errors import CatalogUnavailable, NotFound, OutcomeUnknown, Unauthenticated
from meshnode.core.formats import LEVEL_FIRST
from meshnode.core.keys import SPENT, encode_json
from meshnode.ports import Catalog, Clock, Compare, Put


class SpentTokens:
    """The cluster's memory of used tokens."""

    def __init__(self, catalog: Catalog, clock: Clock, window_ms: int) -> None:
        """Remember for `window_ms` at least, from use until no clock within the allowed skew takes the token any more."""
        self._catalog = catalog
        self._clock = clock
        self._window_ms = window_ms
        self._lease = 0
        self._lease_until_ms = 0
        """Monotonic; what is bound to the lease before this time lives long enough."""

    async def spend(self, issuer: str, jti: str) -> None:
        """Use a token up.

        Raises:
            Unauthenticated: it was used before, here or elsewhere.
            CatalogUnavailable: nobody can say now; it may be used up all the same.
        """
        key = SPENT + sha256(f"{issuer}\0{jti}".encode()).hexdigest()
        value = encode_json({"v": LEVEL_FIRST})
        try:
            revision = await self._catalog.transact([Compare(key, 0)], [Put(key, value, await self._open_lease())])
        except (NotFound, OutcomeUnknown) as error:
            self._lease_until_ms = 0
            raise CatalogUnavailable("it is not known whether the token was used before; sign a new one") from error
        if revision is None:
            raise Unauthenticated("token was used before")

    async def _open_lease(self) -> int:
        now_ms = self._clock.monotonic_ms()
        if now_ms >= self._lease_until_ms:
            self._lease = await self._catalog.open_lease(2 * self._window_ms)
            self._lease_until_ms = now_ms + self._window_ms
        return self._lease
