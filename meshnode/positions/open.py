"""Opens the position store that a node's settings name."""

from __future__ import annotations

from pathlib import Path

from meshnode.config import PositionSettings
from meshnode.config.paths import SQLITE, catalog_file_of
from meshnode.ports.positions import PositionStore
from meshnode.positions.sqlite import SqlitePositions


def open_position_store(settings: PositionSettings, catalog_url: str) -> PositionStore | None:
    """The store that `positions.url` names, else one beside an embedded catalog, else None.

    Whether it can be used shows when it is: nothing is opened before.
    """
    if settings.url.startswith(SQLITE):
        return SqlitePositions(Path(settings.url.removeprefix(SQLITE)))
    if not settings.url:
        if not catalog_url.startswith(SQLITE):
            return None
        return SqlitePositions(Path(catalog_file_of(catalog_url)).with_name("positions.db"))
    from meshnode.positions.redis import RedisPositions  # noqa: PLC0415 - some 50 ms that nobody else should pay

    return RedisPositions(settings)
