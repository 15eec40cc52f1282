"""Ends asynchronous iterators that may be generators, so that what works behind them stops at once."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Generic, TypeVar

M = TypeVar("M")


async def close(iterator: object) -> None:
    """Close an iterator where it can be closed; generators can."""
    aclose = getattr(iterator, "aclose", None)
    if aclose is not None:
        await aclose()


class closing(Generic[M]):  # noqa: N801 - as contextlib's
    """Close an iterator at the end, even where it is left in the middle."""

    def __init__(self, iterator: AsyncIterator[M]) -> None:
        self._iterator = iterator

    async def __aenter__(self) -> AsyncIterator[M]:
        return self._iterator

    async def __aexit__(self, *_: object) -> None:
        await close(self._iterator)


async def once(item: M) -> AsyncIterator[M]:
    """Yield one item."""
    yield item
