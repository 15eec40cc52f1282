"""Makes one backup for a node, in a process of its own: `python -m meshnode.backup.worker`.

    standard input     an `Order` as one line of JSON; it stays open, and the work is given up when it ends: the node is gone
    standard output    the `Answer` as JSON

So neither memory nor processor time of a backup is the node's, and what goes wrong with it ends here.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import shutil
import sys
from collections.abc import Iterator
from dataclasses import asdict
from pathlib import Path
from typing import Final

from cryptography.hazmat.primitives.asymmetric import rsa

from meshnode.auth.keys import PrivateKey, parse_private_key
from meshnode.auth.tls import channel_credentials
from meshnode.auth.tokens import TokenSigner
from meshnode.backup.create import BackupOptions, BackupRun
from meshnode.backup.order import Answer, Order
from meshnode.backup.pace import stand_back
from meshnode.backup.process_end import ending_safely
from meshnode.backup.prune import prune_backups
from meshnode.backup.source import ClusterSource
from meshnode.backup.storage import StorageFailed
from meshnode.backup.targets import open_storage
from meshnode.backup.verify import verify_backup
from meshnode.base.errors import MeshError
from meshnode.client.nodes import NodeAddress
from meshnode.config import TlsSettings
from meshnode.engine.ground.system import SystemClock, SystemEntropy

KEPT_MIN: Final = 2
"""Backups that are kept however old they are."""
STEPS_MIN: Final = 10
"""A time without backups, longer than their interval, counts as such a part of the time that they are kept, at most."""


async def work(order: Order) -> Answer:
    """Make a backup, restore a sample from it, delete old ones."""
    answer = Answer()
    clock, entropy = SystemClock(), SystemEntropy()
    source: ClusterSource | None = None
    try:
        source = _open_source(order)
        storage = open_storage(order.target)
        options = BackupOptions(bytes_per_s_max=order.bytes_per_s_max, anew=frozenset(order.anew), known=order.known)
        run = BackupRun(storage=storage, source=source, clock=clock, entropy=entropy, options=options)
        manifest = await run.run()
        answer.backup = manifest.id
        answer.not_saved = tuple(one.name for one in manifest.not_saved)
        with _empty(order.scratch) as directory:
            verdict = await verify_backup(
                storage, manifest.id, sample=order.sample, entropy=entropy, directory=directory, at_once=1
            )
        answer.damaged = tuple(sorted(verdict.damaged))
        if verdict.damaged:
            name = answer.damaged[0]
            answer.failure = f"{len(verdict.damaged)} things cannot be restored, {name}: {verdict.damaged[name]}"
        elif order.keep_ms:
            step_ms_max = max(order.interval_ms, order.keep_ms // STEPS_MIN)
            with contextlib.suppress(MeshError):  # nothing may be deleted, or an old one is damaged: this one is good
                await prune_backups(
                    storage, keep=KEPT_MIN, keep_ms=order.keep_ms, now_ms=clock.wall_ms(), step_ms_max=step_ms_max
                )
    except StorageFailed as error:
        answer.failure = f"{error}; {error.advice}"
    except MeshError as error:
        answer.failure = str(error)
    finally:
        if source is not None:
            await source.close()
    return answer


@contextlib.contextmanager
def _empty(scratch: str) -> Iterator[Path | None]:
    """The directory, without what a worker left there that was killed."""
    if not scratch:
        yield None
        return
    shutil.rmtree(scratch, ignore_errors=True)
    Path(scratch).mkdir(parents=True)
    try:
        yield Path(scratch)
    finally:
        shutil.rmtree(scratch, ignore_errors=True)


def _open_source(order: Order) -> ClusterSource:
    """The cluster, called as the node. Raises InvalidRequest."""
    tls = None if order.tls is None else channel_credentials(TlsSettings(**order.tls))
    key = parse_private_key(order.key.encode())
    assert isinstance(key, rsa.RSAPrivateKey)
    nodes = [NodeAddress(**{**node, "other_keys": tuple(node["other_keys"])}) for node in order.nodes]
    return ClusterSource(nodes, TokenSigner(order.issuer, PrivateKey(key), SystemClock()), tls)


async def main() -> None:
    """Read the order, do it, and end where the node does."""
    loop = asyncio.get_running_loop()
    line = await asyncio.to_thread(sys.stdin.buffer.readline)
    working = asyncio.ensure_future(work(Order(**json.loads(line))))
    loop.add_reader(sys.stdin.fileno(), working.cancel)  # nothing more comes but the end
    with contextlib.suppress(asyncio.CancelledError):
        print(json.dumps(asdict(await working)), flush=True)  # noqa: T201 - the answer


if __name__ == "__main__":
    stand_back()
    with ending_safely():
        asyncio.run(main())
