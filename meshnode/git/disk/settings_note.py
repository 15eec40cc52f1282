"""The cluster's settings as a node heard of them last, in its own words on its own disk: `<data>/cluster-settings.json`.

They are in no replica. With the catalog lost, the note with the highest version is what the cluster ran by.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt
from meshnode.core.shared_settings import SharedSettings, decode_shared_settings
from meshnode.git.disk.files import read_file, write_durable

NAME: Final = "cluster-settings.json"


def write_settings_note(data: Path, entry: bytes) -> None:
    """Keep the catalog's entry as it is, unless it is from before the note: the catalog came back from a backup then, and
    its rebuild needs the note. Raises OSError as `git.disk` does.
    """
    with suppress(Corrupt):
        noted, heard = read_settings_note(data), decode_shared_settings(entry)
        if noted is not None and heard.version < noted.version and heard.changed_at_ms <= noted.changed_at_ms:
            return
    write_durable(data / NAME, entry)


def read_settings_note(data: Path) -> SharedSettings | None:
    """What the node heard last; None where it never heard of any. Raises Corrupt."""
    found = read_file(data / NAME)
    return None if found is None else decode_shared_settings(found)
