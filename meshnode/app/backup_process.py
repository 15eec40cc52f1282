"""Has a backup made by a process of its own (`meshnode/backup/worker.py`), which calls the cluster as this node."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import asdict
from typing import Final

from meshnode.auth.keys import PrivateKey
from meshnode.backup.order import Order
from meshnode.base.errors import MeshError
from meshnode.config import Config
from meshnode.engine.orders.backups import BackupOutcome
from meshnode.git.disk.layout import Layout
from meshnode.git.process.python_module import start_module
from meshnode.git.process.running import GitProcess
from meshnode.ports import Membership

DEADLINE_MS: Final = 7 * 86_400_000
SCRATCH: Final = "backup"
"""Where a sample is restored, on the disk that has room for repositories. The worker is killed where it is given up, so what it
leaves there has to be found again."""


class BackupProcess:
    """Runs the worker, one at a time."""

    def __init__(self, *, config: Config, membership: Membership, issuer: str, key: Callable[[], PrivateKey]) -> None:
        """`key` is what this node signs with now."""
        self._config = config
        self._membership = membership
        self._issuer = issuer
        self._key = key

    async def run(self, target: str, anew: tuple[str, ...], known: str) -> BackupOutcome:
        """Make a backup in `target`. Cancelled, it is given up. Raises MeshError: the process died."""
        process = GitProcess(
            start_module("meshnode.backup.worker"),
            name="backup",
            deadline_ms=DEADLINE_MS,
            on_exit=lambda: None,
            is_bulk=False,
        )
        async with process:
            try:
                await process.write(json.dumps(asdict(self._order(target, anew, known))).encode() + b"\n")
                output = b""
                while chunk := await process.read():
                    output += chunk
                returncode = await process.wait_for_exit()
            except BrokenPipeError:
                output, returncode = b"", await process.wait_for_exit()
            if returncode != 0 or not output:
                last = (process.stderr_tail.strip().splitlines() or ["no reason given"])[-1]
                raise MeshError("the process that makes backups died", returncode=returncode, detail=last[:300])
        answer = json.loads(output)
        return BackupOutcome(
            backup=answer["backup"],
            failure=answer["failure"],
            not_saved=tuple(answer["not_saved"]),
            damaged=tuple(answer["damaged"]),
        )

    def _order(self, target: str, anew: tuple[str, ...], known: str) -> Order:
        settings, tls = self._config.backup, self._config.tls
        scheme = "https" if tls.cert_file else "http"
        return Order(
            target=target,
            nodes=[
                {
                    "node": node.node,
                    "url": f"{scheme}://{node.grpc_url}",
                    "public_key": node.public_keys[0],
                    "other_keys": list(node.public_keys[1:]),
                }
                for node in self._membership.nodes().values()
            ],
            issuer=self._issuer,
            key=self._key().private_pem().decode(),
            tls=asdict(tls) if tls.cert_file else None,
            bytes_per_s_max=settings.bytes_per_s_max,
            keep_ms=settings.keep_ms,
            sample=settings.sample,
            anew=list(anew),
            scratch=str(Layout(self._config.node.data).incoming / SCRATCH),
            known=known,
            interval_ms=settings.interval_ms,
        )
