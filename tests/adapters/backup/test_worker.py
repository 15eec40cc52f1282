"""The process that makes a node's backups ends with its node, and with whoever waits for it."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from dataclasses import asdict, replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from meshnode.app.backup_process import BackupProcess
from meshnode.auth.keys import PrivateKey
from meshnode.backup import worker
from meshnode.backup.library import Library
from meshnode.backup.order import Order
from meshnode.base.errors import MeshError
from meshnode.config import BackupSettings, TlsSettings
from tests.adapters.backup.conftest import HOUR_MS
from tests.adapters.backup.fake_cluster import FakeCluster

ELLIPTIC_KEY = Ed25519PrivateKey.generate().private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
"""No node has such a one, so the worker does not expect it."""


class SilentNode:
    """Takes calls and never answers."""

    def __init__(self) -> None:
        self.is_called = asyncio.Event()
        self.is_left = asyncio.Event()
        self.port = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.is_called.set()
        while await reader.read(65_536):
            pass
        self.is_left.set()
        writer.close()


@pytest.fixture
async def silent() -> AsyncIterator[SilentNode]:
    node = SilentNode()
    server = await asyncio.start_server(node.serve, "127.0.0.1", 0)
    node.port = server.sockets[0].getsockname()[1]
    yield node
    server.close()


async def test_a_backup_that_nobody_waits_for_is_given_up(silent: SilentNode, tmp_path) -> None:
    key = PrivateKey.generate()
    node = SimpleNamespace(node="n1", grpc_url=f"127.0.0.1:{silent.port}", public_keys=(key.public_pem,))
    process = BackupProcess(
        config=SimpleNamespace(  # type: ignore[arg-type]
            node=SimpleNamespace(data=tmp_path), backup=BackupSettings(), tls=TlsSettings()
        ),
        membership=SimpleNamespace(nodes=lambda: {"n1": node}),  # type: ignore[arg-type]
        issuer="node:n1",
        key=lambda: key,
    )
    running = asyncio.create_task(process.run(str(tmp_path), (), ""))
    await silent.is_called.wait()
    running.cancel()
    with pytest.raises(asyncio.CancelledError):
        await running
    await silent.is_left.wait()


async def test_a_process_that_dies_is_told_with_its_last_words(tmp_path) -> None:
    process = BackupProcess(
        config=SimpleNamespace(node=SimpleNamespace(data=tmp_path), backup=BackupSettings(), tls=TlsSettings()),
        membership=SimpleNamespace(nodes=lambda: {"n1": SimpleNamespace(node="n1", grpc_url="", public_keys=("",))}),
        issuer="node:n1",
        key=lambda: SimpleNamespace(private_pem=lambda: ELLIPTIC_KEY),
    )
    with pytest.raises(MeshError, match=r"died \(returncode=1, detail=AssertionError"):
        await process.run(str(tmp_path), (), "")


async def test_the_process_ends_when_its_node_is_gone(silent: SilentNode, tmp_path) -> None:
    key = PrivateKey.generate()
    address = {"node": "n1", "url": f"http://127.0.0.1:{silent.port}", "public_key": key.public_pem, "other_keys": []}
    order = Order(
        target=str(tmp_path),
        nodes=[address],
        issuer="node:n1",
        key=key.private_pem().decode(),
        tls=None,
        bytes_per_s_max=0,
        keep_ms=0,
        sample=0,
        anew=[],
    )
    command = [sys.executable, "-m", "meshnode.backup.worker"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, env=dict(os.environ)) as process:  # noqa: ASYNC220
        assert process.stdin is not None
        process.stdin.write(json.dumps(asdict(order)).encode() + b"\n")
        process.stdin.flush()
        await silent.is_called.wait()
        process.stdin.close()
        assert await asyncio.to_thread(process.wait) == 0


@pytest.fixture
def order(cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Order:
    """For a worker in this process, which reads `cluster`."""
    cluster.add("a/one", commits=0)
    source = SimpleNamespace(
        **{
            name: getattr(cluster, name)
            for name in ("id", "list_repositories", "read", "describe", "audit_entries_after")
        },
        close=AsyncMock(),
    )
    monkeypatch.setattr(worker, "_open_source", lambda _: source)
    return Order(
        target=str(tmp_path / "backups"),
        nodes=[],
        issuer="node:n1",
        key="",
        tls=None,
        bytes_per_s_max=0,
        keep_ms=86_400_000,
        sample=0,
        anew=[],
    )


async def test_an_old_backup_that_is_damaged_makes_no_new_one_bad(order: Order, tmp_path: Path) -> None:
    first = await worker.work(order)
    (tmp_path / "backups" / "backups" / f"{first.backup}.json").write_text("{}")
    second = await worker.work(order)
    assert (second.failure, bool(second.backup)) == ("", True)


@pytest.mark.parametrize(
    ("interval_h", "keep_h", "steps_h", "kept"),
    [
        pytest.param(1, 10, [1] * 14, range(3, 14), id="as planned"),
        pytest.param(1, 20, [2] * 14, range(3, 14), id="each takes longer than the interval"),
        pytest.param(7, 30, [7] * 7, range(2, 7), id="few are made in that time"),
        pytest.param(1, 10, [1] * 11 + [10_000], range(1, 12), id="a clock jumps ahead, or none was good for long"),
        pytest.param(1, 10, [1] * 11 + [10_000, -9_999], range(1, 13), id="and the clock comes back"),
        pytest.param(1, 10, [1] * 5 + [-10_000, 10_001], range(7), id="a clock was behind for a while"),
        pytest.param(1, 10, [1] * 5 + [10_000] + [1] * 10, range(5, 16), id="what was before a jump goes in its time"),
    ],
)
async def test_backups_grow_old_from_one_to_the_next(
    order, storage, clock, monkeypatch, *, interval_h, keep_h, steps_h, kept
) -> None:
    monkeypatch.setattr(worker, "SystemClock", lambda: clock)
    order = replace(order, interval_ms=interval_h * HOUR_MS, keep_ms=keep_h * HOUR_MS)
    made = []
    for step_h in steps_h:
        clock.now_ms += step_h * HOUR_MS
        made.append((await worker.work(order)).backup)
    assert sorted(made.index(name) for name in await Library(storage).names()) == list(kept)
