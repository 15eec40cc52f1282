"""The released version, as programs and data have it: what every later version must live beside, and open.

`tests/data/released-<commit>.tar.gz` is the data of a cluster that it made, `.refs` what that cluster shows.
"""

from __future__ import annotations

import io
import re
import sqlite3
import subprocess
import tarfile
from pathlib import Path

COMMIT = "1477120"

_ROOT = Path(__file__).resolve().parents[1]
_DATA = _ROOT / "tests" / "data" / f"released-{COMMIT}"
_BASE_PORT = 15_500
"""The first port of the cluster whose data that is."""


def unpack_program(directory: Path) -> Path:
    """Put the released program's package into a directory, from this repository's own history."""
    command = ["git", "-C", str(_ROOT), "archive", COMMIT, "meshnode"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    if done.returncode != 0:
        raise AssertionError(
            f"the released version, commit {COMMIT}, is not in this clone: `git fetch --unshallow` brings it\n"
            f"{done.stderr.decode()}"
        )
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
        extract(archive, directory)
    return directory


def extract(archive: tarfile.TarFile, directory: Path) -> None:
    """Unpack an archive of our own making, on any Python."""
    archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Debian 12's Python has none yet
    archive.extractall(directory)


def unpack_data(directory: Path, base_port: int) -> Path:
    """Put the data of the released version's cluster into a directory, for nodes on other ports; its `--data`."""
    with tarfile.open(_DATA.with_suffix(".tar.gz")) as archive:
        extract(archive, directory)
    data = directory / "cluster"

    def moved(text: str) -> str:
        return re.sub(r"127\.0\.0\.1:(155\d\d)", lambda old: f"127.0.0.1:{int(old[1]) - _BASE_PORT + base_port}", text)

    for file in (data / "cluster.json", *data.glob("n*/meshnode.toml")):
        text = moved(file.read_text())
        file.write_text(text.replace(f'"base_port": {_BASE_PORT}', f'"base_port": {base_port}'))
    with sqlite3.connect(data / "catalog.db") as catalog:
        for key, value in catalog.execute("SELECT key, value FROM entries WHERE key LIKE 'nodes/%'").fetchall():
            catalog.execute("UPDATE entries SET value = ? WHERE key = ?", (moved(value.decode()).encode(), key))
    catalog.close()
    return data


def shown_references() -> dict[str, list[str]]:
    """What `git ls-remote --symref` says of each repository of that cluster."""
    shown: dict[str, list[str]] = {}
    for line in _DATA.with_suffix(".refs").read_text().splitlines():
        if line.startswith("== "):
            lines = shown[line.removeprefix("== ")] = []
        elif "\t" in line:
            lines.append(line)
    del shown["gone"]
    return shown
