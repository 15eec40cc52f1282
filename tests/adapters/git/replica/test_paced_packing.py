"""Git stands still while the disk takes what it has packed, and is never left so."""

from __future__ import annotations

import asyncio
import errno
import os
import subprocess
from pathlib import Path

import pytest

from meshnode.base.errors import DeadlineExceeded, Hindered
from meshnode.git.disk.durable import NotTaken
from meshnode.git.disk.pacing import PIECE_BYTES
from meshnode.git.process.command import GitCommands
from meshnode.git.process.running import GitProcess
from meshnode.git.replica import paced_packing, prepared_packs, upkeep
from meshnode.git.replica.paced_packing import PIECES_AT_ONCE, keep_pace
from tests.adapters.git.processes import children
from tests.adapters.git.replica.test_upkeep import many_packs, objects, pack_files
from tests.adapters.git.versions.test_prepared_packs import add_history
from tests.contract.replica_fixtures import KEY, git_disk, source
from tests.e2e.waiting import wait_until

__all__ = ["git_disk", "source"]

PIECES = PIECES_AT_ONCE + 3
PATIENCE_MS = 120_000


def is_stopped(process):
    return Path(f"/proc/{process.pid}/stat").read_text().rpartition(") ")[2].startswith("T")


@pytest.fixture
async def packer(tmp_path):
    """Stands for a git that has written some pieces and a half; it ends with its input."""
    with (tmp_path / "tmp_pack_x").open("wb") as file:
        file.truncate(PIECES * PIECE_BYTES + PIECE_BYTES // 2)
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    started = subprocess.Popen(["cat"], start_new_session=True, **pipes)  # noqa: ASYNC220 - as the node starts git
    async with GitProcess(started, name="packer", deadline_ms=PATIENCE_MS, on_exit=lambda: None) as process:
        yield process


async def test_it_stands_still_for_each_piece_and_goes_on_to_its_end(packer, tmp_path, monkeypatch):
    ends, loop = [], asyncio.get_running_loop()

    def hand_over(_path, end, _do_others_write):
        wait_until(lambda: is_stopped(packer), what="the packer stands still")
        ends.append(end)
        asyncio.run_coroutine_threadsafe(packer.close_stdin(), loop)

    monkeypatch.setattr(paced_packing, "hand_over", hand_over)
    await keep_pace(tmp_path, bool, packer)
    assert ends == [(number + 1) * PIECE_BYTES for number in range(PIECES)]
    assert await packer.wait() == 0


async def test_a_piece_that_the_disk_did_not_take_is_told(packer, tmp_path, monkeypatch):
    def hand_over(*_):
        raise NotTaken(errno.EIO, "lost")

    monkeypatch.setattr(paced_packing, "hand_over", hand_over)
    with pytest.raises(Hindered):
        await keep_pace(tmp_path, bool, packer)
    await packer.close_stdin()
    assert await packer.wait() == 0


async def test_a_deadline_ends_one_that_stands_still(packer):
    with packer.stopped():
        packer.allow(1)
        with pytest.raises(DeadlineExceeded):
            await packer.wait()


@pytest.mark.parametrize("way", ["plain", "prepared", "bitmap"])
async def test_each_way_to_combine_looks_where_git_writes(git_disk, monkeypatch, way):
    stores = await many_packs(git_disk)
    repository, run, written = git_disk.repository(KEY), GitCommands.run, []
    add_history(repository, 1)
    before = objects(repository)

    async def watched(commands, args, *, attend=None, **more):
        if attend is not None:
            os.utime(attend.args[0], (0, 0))
        done = await run(commands, args, attend=attend, **more)
        if attend is not None:
            written.append(attend.args[0].stat().st_mtime > 0)
        return done

    monkeypatch.setattr(GitCommands, "run", watched)
    module, name = {
        "plain": (upkeep, "FREE_BYTES"),
        "prepared": (prepared_packs, "BYTES_MIN"),
        "bitmap": (upkeep, "BITMAP_OBJECTS_MIN"),
    }[way]
    monkeypatch.setattr(module, name, 0)
    await stores.upkeep.combine(KEY, await stores.upkeep.packs(KEY))
    assert written == [True]
    assert objects(repository) == before
    assert any(name.endswith(".bitmap") for name in pack_files(repository)) == (way == "bitmap")
    assert children() == []
