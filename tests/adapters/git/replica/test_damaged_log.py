"""A start on a redo log that has lost what was synced: no replica passes for more than it has."""

from __future__ import annotations

import shutil
import struct
from itertools import compress, pairwise
from pathlib import Path
from zlib import crc32

import pytest

from meshnode.base.errors import Corrupt
from meshnode.base.ids import BEGINNING
from meshnode.git.disk.redo_entries import FileState, format_entry, parse_entries
from tests.adapters.git.replica.test_small_steps import Node, node
from tests.contract.replica_fixtures import FORK, KEY, MAIN
from tests.crash.verify import git, stock_refs

__all__ = ["node"]

SYNCED, IN_EACH_FILE = 2, 3
ALL = SYNCED + 2 * IN_EACH_FILE


async def push_into_two_files(node: Node, *, is_deferred: bool) -> list[str]:
    """The tips, by generation from the first."""
    tips = []
    node.replicas.redo.deferred.after_rounds = 0 if is_deferred else 1_000
    for number in range(ALL):
        if number == SYNCED:
            await node.replicas.checkpoint()
        if number == SYNCED + IN_EACH_FILE:
            node.replicas.redo.turn()
        await node.push()
        tips.append(node.tip)
    assert len(node.log()) == 2
    return tips


def entries_of(path: Path) -> list[tuple[int, int]]:
    """Where each begins and ends."""
    data, places = path.read_bytes(), [0]
    for _ in parse_entries(data, path.name):
        places.append(places[-1] + 8 + struct.unpack_from(">I", data, places[-1])[0])
    return list(pairwise(places))


def flip(path: Path, offset: int) -> None:
    data = bytearray(path.read_bytes())
    data[offset] ^= 1
    path.write_bytes(data)


async def generation_vouched_for(node: Node, tips: list[str]) -> int:
    """That which the replica has in all respects; 0 where a first look finds it damaged."""
    try:
        state = await node.store.load(KEY)
    except Corrupt:
        return 0
    if await node.stores.reader.digest_on_disk(KEY) != state.refs_digest:
        return 0
    assert stock_refs(node.path)[MAIN] == tips[state.generation - 1]
    assert [tip for tip in tips[: state.generation] if git(node.path, "cat-file", "-e", tip).returncode] == []
    rounds = node.replicas.history(KEY).beyond(BEGINNING)
    assert [one.generation for one in rounds] == [*range(1, state.generation + 1)]
    return state.generation


@pytest.mark.parametrize("is_deferred", [False, True])
async def test_whichever_entry_is_damaged_a_replica_has_all_that_it_claims(node: Node, is_deferred: bool) -> None:
    tips = await push_into_two_files(node, is_deferred=is_deferred)
    killed, found = node.data, []
    for path in node.log():
        for start, end in entries_of(path):
            node.data = shutil.copytree(killed, killed.with_name(f"{killed.name}-{path.name}-{start}"))
            flip(node.data / "redo" / path.name, end - 1)
            node.start()
            found.append(await generation_vouched_for(node, tips))
    assert len(found) == 4 * IN_EACH_FILE
    assert min(found) >= SYNCED


async def test_the_objects_behind_a_lost_round_are_kept(node: Node, caplog) -> None:
    tips = await push_into_two_files(node, is_deferred=True)
    older = node.log()[0]
    flip(older, entries_of(older)[-1][0])
    node.start()
    assert await generation_vouched_for(node, tips) == SYNCED + IN_EACH_FILE - 1
    assert git(node.path, "cat-file", "-e", tips[-1]).returncode == 0
    assert caplog.messages == ["redo_log_lost_rounds"]


async def test_damage_of_another_replica_s_entry_costs_no_round(node: Node, caplog) -> None:
    await node.push()
    await node.replicas.checkpoint()
    list(node.replicas.redo.promise(FORK, [FileState("mesh/journal/a.json", b"a")]))
    await node.push()
    flip(node.log()[0], 0)
    shutil.rmtree(node.path / "refs/heads")  # as a power cut may
    node.start()
    await node.check(2)
    assert caplog.messages == ["redo_log_damaged"]


WRITTEN = [(KEY, [FileState(f"file-{number}", bytes([number + 1]) * 300)]) for number in range(6)]


def log_of(synced_entries: int) -> tuple[bytes, list[tuple[int, int]]]:
    """A file in which so many were synced, each by itself; and where its entries lie."""
    data, places = b"", [0]
    for key, files in WRITTEN:
        data += format_entry(key, files, "log", (), places[: synced_entries + 1][-1])
        places.append(len(data))
    return data, list(pairwise(places))


@pytest.mark.parametrize("size", [1, 512])
def test_damage_costs_the_entries_that_it_hits(size: int) -> None:
    data, places = log_of(len(WRITTEN))
    for start in range(len(data) - size + 1):
        bad = data[:start] + bytes(byte ^ 0x80 for byte in data[start : start + size]) + data[start + size :]
        spared = [end <= start or start + size <= begin for begin, end in places]
        assert list(parse_entries(bad, "log")) == list(compress(WRITTEN, spared))


@pytest.mark.parametrize("lost", [2, 3, 4])
def test_what_a_power_cut_has_kept_behind_an_entry_that_was_never_synced_is_not_taken(lost: int, caplog) -> None:
    data, places = log_of(2)
    start, end = places[lost]
    assert list(parse_entries(data[:start] + bytes(end - start) + data[end:], "log")) == WRITTEN[:lost]
    assert not caplog.messages


def test_an_entry_goes_with_the_one_that_had_its_bytes() -> None:
    data = format_entry(KEY, [FileState("a", b"bytes")], "log")
    data += format_entry(KEY, [FileState("b", b"bytes", 0, "a"), FileState("c", b"")], "log", {"a"}, len(data))
    data += format_entry(FORK, [], "log", (), len(data))
    assert list(parse_entries(data.replace(b"bytes", b"bites"), "log")) == [(FORK, [])]


def test_a_file_of_a_program_that_told_no_syncs_is_read_up_to_its_damage() -> None:
    body = b'{"v":5,"partition":%d,"repository":"%s","files":[]}\n' % (KEY.home, KEY.repository.encode())
    entry = struct.pack(">II", len(body), crc32(body, crc32(b"log"))) + body
    assert list(parse_entries(2 * entry + entry[:-1] + b"?" + entry, "log")) == 2 * [(KEY, [])]
