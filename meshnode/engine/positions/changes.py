"""Changes the entries of the position store, each by naming what it replaces.

    nobody here changes that entry    look, change; again where another node was quicker
    somebody does                     wait; then all who have waited make one change, their rules one after the other

One user may be a hundred agents. Each by itself, they would lose against each other until the store counts as failed.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final, NamedTuple

from meshnode.base.errors import Corrupt
from meshnode.core.positions import UserPosition, format_position, parse_position
from meshnode.engine.ground.supervisor import Supervisor
from meshnode.ports.positions import PositionStore, PositionsUnavailable

log = logging.getLogger("meshnode.engine")

LOOK_UP: Final = b""
"""Stands for an entry that has to be looked up first; no entry is stored as this."""
TRIES_MAX: Final = 200
"""Each one that fails was another node's success. Whoever waits for it has a limit in time as well."""

Rule = Callable[[UserPosition | None], UserPosition | None]


class _Change(NamedTuple):
    rule: Rule
    made: asyncio.Future[UserPosition | None]


class EntryChanges:
    """Those of one node."""

    def __init__(self, store: PositionStore, supervisor: Supervisor) -> None:
        self._store = store
        self._supervisor = supervisor
        self._waiting: dict[str, list[_Change]] = {}
        """For each entry that is being changed."""

    async def change(self, epoch: str, key: str, rule: Rule, stored: bytes | None = LOOK_UP) -> UserPosition | None:
        """Apply a rule to an entry; what it made. `stored` is what it may well be, which saves a look. Raises PositionsUnavailable."""
        change = _Change(rule, asyncio.get_running_loop().create_future())
        if key in self._waiting:
            self._waiting[key].append(change)
        else:
            self._waiting[key] = []
            await self._make(epoch, key, [change], stored)
        return await change.made

    async def _make(self, epoch: str, key: str, changes: list[_Change], stored: bytes | None) -> None:
        """Those who have waited get a task of their own: were it ended with one of them, nobody knew what became of the others."""
        try:
            await self._swap(epoch, key, changes, stored)
        except PositionsUnavailable as error:
            _fail(changes, error)
        finally:
            for change in changes:
                change.made.cancel()
            waiting = _wanted(self._waiting.pop(key))
            if self._supervisor.is_closed:
                _fail(waiting, PositionsUnavailable("this node is ending"))
            elif waiting:
                self._waiting[key] = []
                self._supervisor.spawn_apart("position-changes", self._make(epoch, key, waiting, LOOK_UP))

    async def _swap(self, epoch: str, key: str, changes: list[_Change], stored: bytes | None) -> None:
        if stored == LOOK_UP:
            (stored,) = await self._store.get(epoch, [key])
        for _ in range(TRIES_MAX):
            entry, made = None if stored is None else parsed(stored), []
            for change in _wanted(changes):
                entry = change.rule(entry)
                made.append((change.made, entry))
            after = None if entry is None else format_position(entry)
            if after != stored:
                stored = await self._store.swap(epoch, key, stored, after)
            if stored == after:
                for future, one in made:
                    if not future.done():
                        future.set_result(one)
                return
        raise PositionsUnavailable("an entry changes all the time")


def _wanted(changes: list[_Change]) -> list[_Change]:
    return [change for change in changes if not change.made.done()]


def _fail(changes: list[_Change], error: PositionsUnavailable) -> None:
    for change in _wanted(changes):
        change.made.set_exception(error)


def parsed(stored: bytes) -> UserPosition | None:
    """An entry; one that nobody can read is as good as none, and is replaced."""
    try:
        return parse_position(stored)
    except Corrupt as error:
        log.warning("position_unreadable", extra={"error": str(error)})
        return None
