"""Which nodes the cluster has, and its factor, as a node heard last, on its own disk: `<data>/cluster-nodes.json`.

`cluster.json` may be as old as the cluster. With the catalog lost, this file tells who else must be heard.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from meshnode.core.accounts import ClusterNote, format_cluster_note, parse_cluster_note
from meshnode.core.decoding import decode
from meshnode.core.formats import LEVEL_FIRST
from meshnode.core.keys import encode_json
from meshnode.git.disk.files import read_file, write_durable

NAME: Final = "cluster-nodes.json"


def write_cluster_note(data: Path, note: ClusterNote) -> None:
    """Say so for whoever reads this disk without a catalog. Raises OSError as `git.disk` does."""
    write_durable(data / NAME, encode_json({"v": LEVEL_FIRST, **format_cluster_note(note)}))


def read_cluster_note(data: Path) -> ClusterNote | None:
    """What the node heard last; None where its program kept no such note. Raises Corrupt."""
    found = read_file(data / NAME)
    return None if found is None else decode(found, "note of the cluster's nodes", parse_cluster_note)
