"""Packed objects are copied unread. A backup that took a damaged replica's would be called good, and be built on by the next ones."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from random import Random

from meshnode.catalog.open import open_catalog
from meshnode.cli.layout import Layout
from meshnode.cli.moved_directory import sqlite_url
from meshnode.config import CatalogSettings
from meshnode.core.keys import CONFIGS, RECORDS
from meshnode.ports import Put
from tests.e2e.cluster import Cluster, git, running_cluster
from tests.e2e.test_scrub import flip, leader_of, push
from tests.e2e.waiting import wait_until


def add_picture(cluster: Cluster, name: str, work: Path, size: int) -> None:
    (work / "picture").write_bytes(Random(size).randbytes(size))
    git("add", ".", cwd=work)
    push(cluster, name, work, "picture")


def largest_packs(cluster: Cluster, name: str) -> list[Path]:
    """Those of the two replicas that a backup asks first."""
    followers = set(cluster.numbers) - {leader_of(cluster, name)}
    packs = [cluster.replica_path(node, name).glob("objects/pack/*.pack") for node in followers]
    return [max(some, key=lambda path: path.stat().st_size) for some in packs]


def back_up(cluster: Cluster, target: Path, *, changed: int) -> None:
    assert cluster.json("backup", "create", str(target))["read"] == changed
    verdict = cluster.meshnode("backup", "verify", str(target), "--all", "--json", data=False, check=False).stdout
    assert json.loads(verdict)["ok"], verdict


def test_a_backup_is_made_of_the_sound_replica(work: Path, tmp_path: Path) -> None:
    with running_cluster(tmp_path / "mesh") as cluster:
        for size in (1_400_000, 1_200_000):
            add_picture(cluster, "team/rotten", work, size)
            add_picture(cluster, "team/lost", work, size)
        for pack in largest_packs(cluster, "team/rotten"):
            flip(pack, 100_000)
        for pack in largest_packs(cluster, "team/lost"):  # the other one looks like all that there is
            pack.with_suffix(".idx").unlink()
            pack.unlink()
        back_up(cluster, tmp_path / "backups", changed=2)
        for name in ("team/rotten", "team/lost"):
            wait_until(lambda name=name: not cluster.meshnode("repo", "verify", name, check=False).returncode)
            cluster.wait_consistent(name)

        add_picture(cluster, "team/rotten", work, 9_000_000)
        for pack in largest_packs(cluster, "team/rotten"):
            flip(pack, 100_000)
        back_up(cluster, tmp_path / "backups", changed=1)


def test_a_backup_tells_of_damaged_entries_of_the_catalog_and_keeps_what_it_had(work: Path, tmp_path: Path) -> None:
    target = tmp_path / "backups"
    with running_cluster(tmp_path / "mesh", nodes=1) as cluster:
        names = ["team/configured", "team/recorded", "team/sound"]
        for name in names:
            add_picture(cluster, name, work, len(name))
        back_up(cluster, target, changed=3)
        configured, recorded, _ = (cluster.json("repo", "show", name)["id"] for name in names)

        async def damage() -> None:
            catalog = await open_catalog(CatalogSettings(url=sqlite_url(Layout(cluster.data))))
            await catalog.transact([], [Put(CONFIGS + configured, b"{"), Put(RECORDS + recorded, b"{")])
            await catalog.close()

        asyncio.run(damage())
        done = cluster.meshnode("backup", "create", str(target), check=False)
        assert done.returncode == 1
        assert "team/configured: its configuration in the catalog cannot be read" in done.stderr
        assert "team/recorded: its record in the catalog cannot be read" in done.stderr
        assert "3, " in done.stdout
