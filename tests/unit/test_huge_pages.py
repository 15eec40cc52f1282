"""Huge pages: only for memory that is in use, only where the machine allows them, and never at the cost of a node."""

import asyncio
import mmap
import re
from pathlib import Path

import pytest

from meshnode.app import process
from meshnode.app.huge_pages import PAGE_BYTES, pages_in_use, use_huge_pages


def mapping(first_mb, last_mb, used_mb, rest="rw-p 00000000 00:00 0 "):
    return (
        f"{first_mb << 20:x}-{last_mb << 20:x} {rest}\n"
        f"Size:   {(last_mb - first_mb) << 10} kB\nKernelPageSize:        4 kB\nRss:   {used_mb << 10} kB\nVmFlags: rd wr\n"
    )


def test_whole_pages_of_the_processs_own_memory_are_chosen_where_it_is_in_use():
    mappings = [
        mapping(1, 7, 6, "rw-p 00000000 00:00 0          [heap]"),
        mapping(10, 18, 1),  # a thread's stack
        mapping(20, 24, 4, "rw-p 00545000 fe:00 247702     /usr/bin/python3"),
        mapping(30, 34, 4, "rw-s 00000000 00:00 0 "),
        mapping(40, 44, 4, "rw-p 00000000 00:00 0          [stack]"),
        mapping(51, 53, 2),
        mapping(60, 64, 4),
    ]
    assert [start >> 20 for start in pages_in_use("".join(mappings))] == [2, 4, 60, 62]


def settings(path, enabled="always [madvise] never", page_bytes=PAGE_BYTES):
    (path / "enabled").write_text(f"{enabled}\n")
    (path / "hpage_pmd_size").write_text(f"{page_bytes}\n")
    return path


@pytest.mark.parametrize("said", [None, {"enabled": "always madvise [never]"}, {"page_bytes": 512 << 20}])
def test_nothing_is_moved_on_a_machine_that_has_none_or_other_ones_or_is_told_not_to(tmp_path, said):
    assert use_huge_pages(tmp_path if said is None else settings(tmp_path, **said)) == 0


def test_a_reserve_stays_empty(tmp_path):
    def resident_bytes():
        return int(re.search(r"VmRSS:\s+(\d+)", Path("/proc/self/status").read_text())[1]) << 10

    with mmap.mmap(-1, 64 * PAGE_BYTES, flags=mmap.MAP_PRIVATE) as reserve:
        reserve[::PAGE_BYTES] = b"x" * 64
        before = resident_bytes()
        use_huge_pages(settings(tmp_path))
        assert resident_bytes() < 1.12 * before + 4 * PAGE_BYTES


@pytest.mark.parametrize("is_stopped_at_once", [False, True])
async def test_a_node_moves_once_it_has_settled_and_runs_until_it_is_stopped(monkeypatch, is_stopped_at_once):
    loop, stopping, moved = asyncio.get_running_loop(), asyncio.Event(), asyncio.Event()
    monkeypatch.setattr(process, "use_huge_pages", lambda: loop.call_soon_threadsafe(moved.set))
    monkeypatch.setattr(process, "SETTLED_S", 600 if is_stopped_at_once else 0.001)
    running = asyncio.create_task(process._run_until(stopping))
    if not is_stopped_at_once:
        await moved.wait()
        done, _ = await asyncio.wait({running}, timeout=0.05)
        assert not done
    stopping.set()
    await running
    assert moved.is_set() is not is_stopped_at_once
