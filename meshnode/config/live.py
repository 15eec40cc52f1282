"""A node's settings as they are now: its own, with the cluster's beneath, swapped whole when the cluster's change.

    file, environment (at start) --+
    catalog entry `settings` ------+--> Effective (frozen) <-- windows <-- whoever reads config.scrub.slots

`config` looks like any `Config`; sections with cluster-wide keys are windows onto the settings of the moment. So
everything that reads a setting when it uses it follows a change by itself, and nobody has to be told.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import field, fields
from types import SimpleNamespace
from typing import Any, Final

from meshnode.base.errors import Corrupt
from meshnode.base.quick_dataclass import dataclass
from meshnode.config.cluster_wide import CLUSTER_WIDE, format_value, overlay, value_of
from meshnode.config.loading import SECTIONS, Loaded, Origin
from meshnode.config.settings import Config
from meshnode.core.shared_settings import NOTHING_SHARED, SharedSettings, decode_shared_settings

log = logging.getLogger("meshnode.config")

_SHARED_SECTIONS: Final = frozenset(key.partition(".")[0] for key in CLUSTER_WIDE)


@dataclass(frozen=True, kw_only=True, slots=True)
class Effective:
    """Settings of one moment, and what became of the cluster's."""

    config: Config
    shared: SharedSettings = NOTHING_SHARED
    """What of the cluster's has been applied; its version is the version this node runs with."""
    problems: Mapping[str, str] = field(default_factory=dict)
    """Cluster-wide keys whose value does not hold here, and why."""


class LiveSettings:
    """The settings that hold on this node."""

    def __init__(self, loaded: Loaded) -> None:
        self._own = loaded
        self.own_keys: Final = frozenset(loaded.origins)
        """Each `section.key` that this node's file or environment sets."""
        self._now = Effective(config=loaded.config)
        self._windows = {name: SimpleNamespace() for name in _SHARED_SECTIONS}
        self._show()
        sections: dict[str, Any] = {name: self._windows.get(name) or getattr(loaded.config, name) for name in SECTIONS}
        self.config: Final = Config(**sections)
        """The settings in force, for everyone who reads them at the moment of use."""
        self.unreadable = ""
        """Why the catalog's entry could not be read at all, "" where it could."""

    @property
    def now(self) -> Effective:
        """The settings of this moment."""
        return self._now

    def take(self, entry: bytes | None) -> None:
        """Have what the catalog's entry says hold from now on; None: nothing is set for the cluster.

        An entry of a format that this version does not know changes nothing: the settings before it go on to hold.
        """
        try:
            shared = NOTHING_SHARED if entry is None else decode_shared_settings(entry)
        except Corrupt as error:
            self.unreadable = str(error)
            log.error("settings_unreadable", extra={"error": str(error)})  # noqa: TRY400 - the reason is the message
            return
        self.unreadable = ""
        before = self._now
        config, problems = overlay(self._own.config, self.own_keys, shared.values)
        self._now = Effective(config=config, shared=shared, problems=problems)
        self._show()
        log.info(
            "settings_applied",
            extra={
                "version": shared.version,
                "before": before.shared.version,
                "changed": _changes(before.config, config),
            },
        )
        for key, problem in sorted(problems.items()):
            if before.problems.get(key) != problem:
                log.warning("setting_not_applied", extra={"key": key, "reason": problem})

    def _show(self) -> None:
        """Have each window say what its section does now."""
        for name, window in self._windows.items():
            section = getattr(self._now.config, name)
            vars(window).update({one.name: getattr(section, one.name) for one in fields(section)})

    def origin(self, key: str) -> Origin:
        """Where the value of a `section.key` comes from at this moment."""
        own = self._own.origins.get(key)
        if own is not None:
            return own
        is_shared = key in self._now.shared.values and key not in self._now.problems
        return Origin.CLUSTER if is_shared else Origin.DEFAULT


def _changes(before: Config, after: Config) -> list[str]:
    changes = []
    for key in sorted(CLUSTER_WIDE):
        old, new = value_of(before, key), value_of(after, key)
        if old != new:
            changes.append(f"{key}: {format_value(old)} -> {format_value(new)}")
    return changes
