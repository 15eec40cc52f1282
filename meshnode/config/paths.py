"""Makes the paths in a node's settings mean the same files for as long as the node runs.

A relative path leads from the directory in which the node was started. That one may be gone later, while files are still
opened by their names: keys that are renewed, packs that are kept a while, git's repositories.
"""

from __future__ import annotations

import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, unquote

from meshnode.base.errors import InvalidRequest
from meshnode.config.loading import ENVIRONMENT_PREFIX, KEYS, Loaded
from meshnode.config.settings import Config

SQLITE: Final = "sqlite://"


def catalog_url_of(file: Path) -> str:
    """The URL of an embedded catalog; it means the same file in every locale."""
    return SQLITE + quote(os.fsencode(file))


def catalog_file_of(url: str) -> str:
    """The path in such a URL."""
    return unquote(url.removeprefix(SQLITE), encoding=sys.getfilesystemencoding(), errors="surrogateescape")


def with_absolute_paths(loaded: Loaded) -> Loaded:
    """The same settings, their relative paths led from the directory in which this process runs.

    Raises:
        InvalidRequest: there are some, and that directory is gone.
    """
    config = loaded.config
    for section, keys in KEYS.items():
        settings = getattr(config, section)
        found = {key: getattr(settings, key) for key, kind in keys.items() if _is_path(key, kind)}
        relative = {key: value for key, value in found.items() if str(value) and not Path(value).is_absolute()}
        if relative:
            led = {key: type(value)(_start() / value) for key, value in relative.items()}
            config = replace(config, **{section: replace(settings, **led)})
    return replace(loaded, config=config)


def paths_as_variables(config: Config) -> dict[str, str]:
    """Variables that set paths as this locale spells them. They are bytes, so a process in UTF-8 finds the same files by them."""
    paths = {
        f"{section}__{key}": str(getattr(getattr(config, section), key))
        for section, keys in KEYS.items()
        for key, kind in keys.items()
        if _is_path(key, kind)
    }
    paths.update(
        catalog__url=config.catalog.url, positions__url=config.positions.url, backup__target=config.backup.target
    )
    return {ENVIRONMENT_PREFIX + name.upper(): path for name, path in paths.items() if _depends_on_locale(path)}


def _depends_on_locale(path: str) -> bool:
    """Whether the locale spells it, and otherwise than UTF-8."""
    try:
        return os.fsencode(path) != path.encode(errors="surrogateescape")
    except UnicodeEncodeError:
        return False


def _is_path(key: str, kind: Any) -> bool:
    return kind is Path or key == "file" or key.endswith("_file")


def _start() -> Path:
    try:
        return Path.cwd()
    except FileNotFoundError as error:
        raise InvalidRequest(
            "the settings have relative paths, and the directory to start from is gone; start the node in another one"
        ) from error
