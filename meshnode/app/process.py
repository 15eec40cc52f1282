"""One node as a process: how its interpreter is set, until which signal it runs, and how it exits.

    catalog -> who this node is (`app/identity.py`) -> its parts, started (`app/node.py`)
    SIGTERM, SIGINT, SIGHUP: drain -> close -> catalog

Only here is uvloop the loop; processes are never spawned by it (docs/adr/0005).
"""

from __future__ import annotations

import asyncio
import gc
import logging
import signal
import sys
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from typing import Any, Final

import uvloop

from meshnode import __version__
from meshnode.app.garbage import keep_small
from meshnode.app.grpc_wakeups import take_wakeups_at_once
from meshnode.app.huge_pages import use_huge_pages
from meshnode.app.identity import wait_for_identity
from meshnode.app.node import RunningNode
from meshnode.app.notify import READY, STOPPING, notify
from meshnode.app.requirements import check_machine
from meshnode.auth.private_directory import find_exposure
from meshnode.base.background import readers_pool
from meshnode.base.errors import CatalogUnavailable, MeshError
from meshnode.base.thread_pool import ThreadPool
from meshnode.build_info import find_commit
from meshnode.catalog.open import open_catalog
from meshnode.config import Loaded, with_absolute_paths
from meshnode.config.checks import CannotListen
from meshnode.config.live import LiveSettings
from meshnode.open_files import allow_open_files
from meshnode.telemetry.logs import configure_logging, flush_log
from meshnode.telemetry.stray_output import log_stray_errors

log = logging.getLogger("meshnode.app")

EXIT_OK: Final = 0
EXIT_REFUSED: Final = 5
"""The node may not serve as it is: another key, id or cluster than the catalog's, an entry that is gone, a catalog that is
older than its replicas. Starting it again changes nothing, and its service manager is not to."""
EXIT_AWAY: Final = 4
"""The catalog cannot be opened now."""
EXIT_SETUP: Final = 7
"""An address to listen on cannot be had now."""
SWITCH_INTERVAL_S: Final = 0.0005
"""Threads that sign, read the catalog's file or the disk wait up to one interval for the interpreter whenever the
loop is busy: at Python's 5 ms, a call that takes 0.3 ms took 19 ms (measured)."""
GARBAGE_AFTER: Final = (20_000, 20, 10)
"""Objects that outlive their making before Python looks for cycles among the youngest, and how many looks make one at the
older ones. At its 700 a listing of 8,000 entries sets off a dozen looks. Cycles are few: exceptions and their frames (`app/garbage.py`)."""
HEAP_BLOCK_BYTES: Final = 4 << 20
"""Larger than any message of a stream; each heap may keep twice as much that is free."""
SETTLED_S: Final = 5.0
"""When a node that has started moves into huge pages: until then it may have writes to catch up with."""


def run_node(loaded: Loaded) -> int:
    """Run a node until `stop_signal`; the process's exit code. Raises InvalidRequest: as `with_absolute_paths`."""
    settings = LiveSettings(with_absolute_paths(loaded))
    logs = settings.config.log
    configure_logging(logs.level, file=logs.file, file_bytes_max=logs.file_bytes_max)
    commit = find_commit()  # may run git, which the loop must not wait for
    return run_server(lambda: serve(settings, commit))


def run_server(serve: Callable[[], Coroutine[Any, Any, int]]) -> int:
    """Run a server in this process to its end; the process's exit code."""
    log_stray_errors()
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    gc.set_threshold(*GARBAGE_AFTER)
    allow_open_files()
    keep_freed_buffers()
    take_wakeups_at_once()

    async def run() -> int:
        # The loop would list every generator, a dozen for each push, to close them at an end that it never comes to.
        sys.set_asyncgen_hooks(firstiter=None)
        asyncio.get_running_loop().set_default_executor(ThreadPool("asyncio"))
        readers_pool()
        collecting = asyncio.create_task(keep_small(), name="garbage")
        try:
            await check_machine()
            return await serve()
        finally:
            collecting.cancel()
            await asyncio.wait([collecting])

    try:
        return asyncio.Runner(loop_factory=uvloop.new_event_loop).run(run())
    except MeshError as error:
        log.error("node_refused", extra={"error": str(error)})  # noqa: TRY400 - a fact for the operator, no defect
        flush_log()
        print(f"meshnode: {error}", file=sys.stderr)  # noqa: T201 - whoever started it in a terminal
        return exit_code_after(error)


def exit_code_after(error: MeshError) -> int:
    """How a server's process ends after an error, which tells its service manager whether to start it again."""
    match error:
        case CatalogUnavailable():
            return EXIT_AWAY
        case CannotListen():
            return EXIT_SETUP
        case _:
            return EXIT_REFUSED


def keep_freed_buffers() -> None:
    """Have the C library use the buffers of a stream again: memory that it gives back is zeroed anew for the next message.

    Glibc takes the largest block that was freed so far as its measure for what to keep. Source: mallopt(3), M_MMAP_THRESHOLD.
    """
    bytes(HEAP_BLOCK_BYTES)


def keep_what_is_there() -> None:
    """Have Python look for cycles among new objects only: modules, classes and descriptors stay, and one look at all of them
    would stop the loop for 50 ms.
    """
    gc.collect()
    gc.freeze()


async def _run_until(stopping: asyncio.Event) -> None:
    try:
        await asyncio.wait_for(stopping.wait(), SETTLED_S)
    except TimeoutError:
        await asyncio.to_thread(use_huge_pages)
        await stopping.wait()


def stop_signal() -> asyncio.Event:
    """An event that SIGTERM, SIGINT and, unless `nohup` has it ignored, SIGHUP set; called inside the loop."""
    stopping = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        if number is not signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN:
            asyncio.get_running_loop().add_signal_handler(number, stopping.set)
    return stopping


async def serve(settings: LiveSettings, commit: str) -> int:
    """Start everything, wait for a signal, stop everything. `commit` is what this program was made from."""
    config = settings.config
    if command := find_exposure(config.node.data):
        log.warning("data_directory_open", extra={"directory": str(config.node.data), "command": command})
    stopping = stop_signal()
    async with AsyncExitStack() as stack:
        catalog = await open_catalog(config.catalog)
        stack.push_async_callback(catalog.close)
        identity = await wait_for_identity(config, catalog, stopping, settings.own_keys)
        if identity is None:
            return EXIT_OK
        refusals: list[MeshError] = []

        def refuse(reason: MeshError) -> None:
            refusals.append(reason)
            stopping.set()

        node = RunningNode(settings, identity, catalog, commit, refuse)
        stack.push_async_callback(node.close)
        await node.start(stopping)
        keep_what_is_there()
        if not stopping.is_set():
            log.info(
                "node_ready",
                extra={
                    "node": identity.node,
                    "grpc": config.listen.grpc,
                    "http": config.listen.http,
                    "version": __version__,
                    "commit": commit,
                },
            )
            notify(READY)
        await _run_until(stopping)
        log.info("node_stopping", extra={"node": identity.node})
        notify(STOPPING)
        await node.drain()
    if refusals:
        raise refusals[0]
    log.info("node_stopped", extra={"node": identity.node})
    return EXIT_OK
