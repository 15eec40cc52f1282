"""Restoring to look at a backup takes room, and leaves none taken."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from meshnode.backup import worker
from meshnode.backup.order import Order
from meshnode.backup.rebuild import Rebuilder
from tests.adapters.backup.fake_cluster import FakeCluster


async def test_what_a_killed_worker_left_goes_and_no_room_is_no_damage(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster.add("a/one")
    calls = {
        name: getattr(cluster, name) for name in ("id", "list_repositories", "read", "describe", "audit_entries_after")
    }
    monkeypatch.setattr(worker, "_open_source", lambda _: SimpleNamespace(**calls, close=AsyncMock()))
    scratch = tmp_path / "scratch"
    (scratch / "restore-left").mkdir(parents=True)
    order: Any = {"tls": None, "bytes_per_s_max": 0, "keep_ms": 0, "sample": 1, "anew": [], "nodes": [], "key": ""}
    order = Order(target=str(tmp_path / "backups"), issuer="node:n1", scratch=str(scratch), **order)
    answer = await worker.work(order)
    assert (answer.failure, scratch.exists()) == ("", False)

    download = Rebuilder._download
    monkeypatch.setattr(Rebuilder, "_download", lambda self, part, _: download(self, part, Path("/dev/full")))
    answer = await worker.work(order)
    assert "No space left" in answer.failure
    assert answer.damaged == ()
