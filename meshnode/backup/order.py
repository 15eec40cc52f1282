"""What a node and the process that makes its backups say to each other, as JSON."""

from __future__ import annotations

from typing import Any

from meshnode.base.quick_dataclass import dataclass


@dataclass(frozen=True, kw_only=True, slots=True)
class Order:
    """What is to be done."""

    target: str
    nodes: list[dict[str, Any]]
    """Fields of `NodeAddress`."""
    issuer: str
    """The name that the key signs for."""
    key: str
    """PEM."""
    tls: dict[str, Any] | None
    """Fields of `TlsSettings`, where nodes speak TLS."""
    bytes_per_s_max: int
    keep_ms: int
    """How long backups are kept; 0: for ever."""
    sample: int
    """Repositories that are restored to see that the backup is good."""
    anew: list[str]
    """Names of repositories of which the storage's parts are damaged."""
    scratch: str = ""
    """Directory to restore in, which is emptied before and after; "": where programs of this machine put such things."""
    known: str = ""
    """Id of the last good backup in the target; "" where none is known."""
    interval_ms: int = 0
    """Time from one backup to the next, as it is wanted."""


@dataclass(kw_only=True, slots=True)
class Answer:
    """What came of it."""

    backup: str = ""
    failure: str = ""
    """Why there is no backup, or none that is good."""
    not_saved: tuple[str, ...] = ()
    damaged: tuple[str, ...] = ()
