"""One answer for all who ask the same: who gets it, what it costs whom, and how it ends."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import gc
import os
import threading
from collections.abc import AsyncGenerator, Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from meshnode.base.errors import Corrupt
from meshnode.git.protocol.shared_answers import ANSWERS_MAX, KEPT_S, SMALL_BYTES, SharedAnswers, packs_bytes
from tests.adapters.git.processes import descriptors
from tests.sim.virtual_time import run_virtual

SNAPSHOT = object()


class Making:
    """A maker that is told when to go on."""

    def __init__(self, *pieces: bytes, error: Exception | None = None, is_whole: bool = True) -> None:
        self.pieces = pieces
        self.error = error
        self.whole = is_whole
        self.may_go_on = asyncio.Event()
        self.begun = asyncio.Event()
        self.is_ended = False

    async def chunks(self) -> AsyncGenerator[bytes, None]:
        self.begun.set()
        try:
            for number, piece in enumerate(self.pieces):
                if number:
                    await self.may_go_on.wait()
                yield piece
            if self.error is not None:
                raise self.error
        finally:
            self.is_ended = True

    def is_whole(self) -> bool:
        return self.whole


class Site:
    """Shared answers, with what was counted."""

    def __init__(self, directory: Path = Path("/nowhere"), bytes_max: int = 1 << 30, **options: Callable) -> None:
        self.counted: list[str] = []
        self.limits: Any = SimpleNamespace(clone_cache_bytes=bytes_max)
        self.answers = SharedAnswers(directory, self.limits, self.counted.append, **options)

    def ask(
        self, making: Making, key: str = "k", *, snapshot: object = SNAPSHOT, size: int = 1
    ) -> AsyncGenerator[bytes, None]:
        async def expect_bytes() -> int:
            return size

        return self.answers.stream(key, snapshot, make=lambda: making, expect_bytes=expect_bytes, chunk_bytes=1 << 18)


async def whole(answer: AsyncGenerator[bytes, None]) -> bytes:
    return b"".join([chunk async for chunk in answer])


def play(story: Callable[[], Awaitable[None]]) -> None:
    async def run() -> None:
        await story()

    run_virtual(run())


def test_who_asks_meanwhile_or_within_a_minute_gets_the_same_answer_from_its_beginning() -> None:
    async def story() -> None:
        site, making = Site(), Making(b"one", b"two", b"three")
        first = site.ask(making)
        assert await anext(first) == b"one"
        second = site.ask(Making(b"never"))
        assert await anext(second) == b"one"
        making.may_go_on.set()
        assert await whole(first) == await whole(second) == b"twothree"
        assert await whole(site.ask(Making(b"never"))) == b"onetwothree"
        await asyncio.sleep(KEPT_S + 1)
        assert await whole(site.ask(Making(b"again"))) == b"again"
        assert site.counted == ["made", "shared", "shared", "made"]

    play(story)


def test_another_question_or_other_references_have_an_answer_of_their_own() -> None:
    async def story() -> None:
        site = Site()
        assert await whole(site.ask(Making(b"a"))) == b"a"
        assert await whole(site.ask(Making(b"b"), "other")) == b"b"
        assert await whole(site.ask(Making(b"c"), snapshot=object())) == b"c"
        assert site.counted == ["made"] * 3

    play(story)


def test_room_that_is_taken_away_while_the_node_runs_is_not_used_any_more() -> None:
    async def story() -> None:
        site = Site()
        assert await whole(site.ask(Making(b"a"))) == b"a"
        site.limits.clone_cache_bytes = 0
        assert await whole(site.ask(Making(b"b"), "other")) == b"b"
        assert site.counted == ["made", "alone"]

    play(story)


def test_one_reader_who_leaves_disturbs_nobody_and_the_last_one_ends_the_work() -> None:
    async def story() -> None:
        site, making = Site(), Making(b"one", b"two")
        first, second = site.ask(making), site.ask(Making())
        assert (await anext(first), await anext(second)) == (b"one", b"one")
        await first.aclose()
        assert not making.is_ended
        await second.aclose()
        assert making.is_ended
        assert await whole(site.ask(Making(b"anew"))) == b"anew"

    play(story)


def test_a_cancelled_reader_ends_the_work_before_it_is_gone() -> None:
    async def story() -> None:
        site, making = Site(), Making(b"one", b"two")
        reading = asyncio.ensure_future(whole(site.ask(making)))
        await making.begun.wait()
        reading.cancel()
        with pytest.raises(asyncio.CancelledError):
            await reading
        assert making.is_ended

    play(story)


def test_an_error_is_for_all_who_wait_and_for_nobody_after() -> None:
    async def story() -> None:
        site, making = Site(), Making(b"one", b"two", error=Corrupt("bad object"))
        first, second = site.ask(making), site.ask(Making())
        assert (await anext(first), await anext(second)) == (b"one", b"one")
        making.may_go_on.set()
        for reader in (first, second):
            with pytest.raises(Corrupt, match="bad object"):
                await whole(reader)
        assert await whole(site.ask(Making(b"anew"))) == b"anew"

    play(story)


def test_a_complaint_is_told_once_and_not_kept() -> None:
    async def story() -> None:
        site = Site()
        assert await whole(site.ask(Making(b"ERR not our ref", is_whole=False))) == b"ERR not our ref"
        assert await whole(site.ask(Making(b"fine"))) == b"fine"
        assert site.counted == ["made", "made"]

    play(story)


def test_what_has_no_room_is_made_for_one_alone_and_idle_answers_make_room() -> None:
    async def story() -> None:
        site = Site(bytes_max=8 << 20)
        assert await whole(site.ask(Making(b"large"), size=(2 << 20) + 1)) == b"large"
        assert site.counted == ["alone"]
        for number in range(5):
            assert await whole(site.ask(Making(b"x"), f"k{number}", size=2 << 20)) == b"x"
        assert await whole(site.ask(Making(), "k4", size=2 << 20)) == b"x"
        assert await whole(site.ask(Making(b"gone"), "k0", size=2 << 20)) == b"gone", "the oldest made room"
        assert site.counted[1:] == ["made"] * 5 + ["shared", "made"]
        busy = [site.ask(Making(b"1", b"2"), f"busy{number}", size=2 << 20) for number in range(4)]
        for one in busy:
            await anext(one)
        assert await whole(site.ask(Making(b"alone"), "late", size=2 << 20)) == b"alone"
        assert site.counted[-1] == "alone"
        for one in busy:
            await one.aclose()
        none = Site(bytes_max=0)
        assert await whole(none.ask(Making(b"x"))) == b"x"
        assert none.counted == ["alone"]

    play(story)


def test_an_answer_that_nobody_else_gets_takes_its_room_until_its_last_reader_has_left() -> None:
    async def story() -> None:
        site = Site(bytes_max=8 << 20)
        slow = []
        for _ in range(4):  # one generation after the other, each with a client that takes its time
            making = Making(b"1", b"2")
            reader = site.ask(making, snapshot=object(), size=2 << 20)
            assert await anext(reader) == b"1"
            making.may_go_on.set()
            slow.append(reader)
        assert await whole(site.ask(Making(b"x"), size=2 << 20)) == b"x"
        assert site.counted == ["made"] * 4 + ["alone"]
        for reader in slow:
            assert await whole(reader) == b"2"
        assert await whole(site.ask(Making(b"x"), size=2 << 20)) == b"x"
        assert site.counted[-1] == "made"

    play(story)


async def test_an_answer_that_makes_room_gives_its_file_back_at_once(tmp_path: Path) -> None:
    site = Site(tmp_path, bytes_max=4 * SMALL_BYTES)
    before = descriptors()
    for number in range(6):
        making = Making(bytes(SMALL_BYTES), b"more")
        making.may_go_on.set()
        assert len(await whole(site.ask(making, str(number)))) == SMALL_BYTES + 4
        del making
    gc.collect()
    kept = len(descriptors() - before)
    assert kept == 3, "each is a little over a quarter of the room"


def test_no_more_answers_are_kept_than_files_may_be_open_for() -> None:
    async def story() -> None:
        site = Site(bytes_max=1 << 40)
        for number in range(ANSWERS_MAX + 1):
            assert await whole(site.ask(Making(b"x"), str(number))) == b"x"
        assert await whole(site.ask(Making(b"anew"), "0")) == b"anew"

    play(story)


async def test_a_long_answer_lies_in_a_file_that_has_no_name(tmp_path: Path) -> None:
    site, noise = Site(tmp_path), os.urandom(SMALL_BYTES)
    making = Making(noise[:7], noise[7:], noise, b"end")
    making.may_go_on.set()
    expected = noise + noise + b"end"
    slow = site.ask(making)
    head = await anext(slow)
    assert await whole(site.ask(Making())) == expected
    assert making.is_ended, "it is done at its own pace, not at a slow reader's"
    assert not await asyncio.to_thread(os.listdir, tmp_path)
    assert head + await whole(slow) == expected


async def test_nobody_reads_the_file_before_it_has_what_was_in_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    begun, may_go_on, write = threading.Event(), threading.Event(), os.pwrite

    def write_late(file: int, data: bytes, at: int) -> int:
        begun.set()
        may_go_on.wait(10)
        return write(file, data, at)

    monkeypatch.setattr(os, "pwrite", write_late)
    site, making = Site(tmp_path), Making(b"one", bytes(SMALL_BYTES))
    first = site.ask(making)
    assert await anext(first) == b"one"
    making.may_go_on.set()
    assert await asyncio.to_thread(begun.wait, 10)
    second = site.ask(Making())
    try:
        assert await anext(second) == b"one"
    finally:
        may_go_on.set()
    assert await whole(second) == await whole(first) == bytes(SMALL_BYTES)


PIECES = [bytes([number]) * (SMALL_BYTES * 2 // 3) for number in range(8)]


def refuse_from(monkeypatch, at_min: int, number: int) -> None:
    write = os.pwrite

    def refusing(file: int, data: bytes, at: int) -> int:
        if at >= at_min:
            raise OSError(number, os.strerror(number))
        return write(file, data[: at_min - at], at)

    monkeypatch.setattr(os, "pwrite", refusing)


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EROFS, errno.EIO])
@pytest.mark.parametrize("at_min", [0, 5 * SMALL_BYTES // 2])
async def test_a_disk_that_refuses_breaks_no_answer_and_the_next_ones_have_their_own(
    tmp_path, monkeypatch, number, at_min
) -> None:
    refuse_from(monkeypatch, at_min, number)
    site, making = Site(tmp_path), Making(*PIECES)
    readers = [site.ask(making) for _ in range(3)]
    begun = [await anext(reader) for reader in readers]
    making.may_go_on.set()
    rests = await asyncio.gather(*map(whole, readers))
    assert [first + rest == b"".join(PIECES) for first, rest in zip(begun, rests, strict=True)] == [True] * 3
    assert await whole(site.ask(Making(b"direct"))) == b"direct"
    assert site.counted == ["made", "shared", "shared", "alone"]


async def test_what_is_not_kept_waits_for_the_slowest_until_that_one_leaves_and_nobody_joins(
    tmp_path, monkeypatch
) -> None:
    refuse_from(monkeypatch, 2 * len(PIECES[0]), errno.ENOSPC)
    site, making, before = Site(tmp_path), Making(*PIECES), descriptors()
    quick, slow = site.ask(making), site.ask(making)
    taken, slow_bytes = await anext(quick), len(await anext(slow))
    making.may_go_on.set()
    rest = asyncio.create_task(whole(quick))
    while slow_bytes < 3 * len(PIECES[0]):
        slow_bytes += len(await anext(slow))
    assert descriptors() <= before, "the room is given back"
    assert await whole(site.ask(Making(b"late"))) == b"late"
    for _ in range(100):
        await asyncio.sleep(0)
    assert not making.is_ended
    await slow.aclose()
    assert taken + await rest == b"".join(PIECES)


@pytest.mark.parametrize(("free", "counted"), [(None, "made"), (8 << 20, "made"), ((8 << 20) - 1, "alone")])
async def test_answers_leave_half_of_what_is_free_to_writes(free, counted) -> None:
    site = Site(free_bytes=lambda: free)
    first = site.ask(Making(b"first", b""), "one", size=2 << 20)
    assert await anext(first) == b"first"
    assert await whole(site.ask(Making(b"second"), "other", size=2 << 20)) == b"second"
    assert site.counted == ["made", counted]
    await first.aclose()


async def test_two_who_ask_first_at_once_have_one_answer_made() -> None:
    site, making = Site(), Making(b"one")
    answers = await asyncio.gather(*(whole(site.ask(making)) for _ in range(5)))
    assert answers == [b"one"] * 5
    assert sorted(site.counted) == ["made"] + ["shared"] * 4


def test_the_packs_of_a_fork_are_its_parents_too(tmp_path: Path) -> None:
    parent, fork = tmp_path / "parent", tmp_path / "fork"
    for number, repository in enumerate((parent, fork), start=1):
        (repository / "objects" / "pack").mkdir(parents=True)
        (repository / "objects" / "info").mkdir()
        (repository / "objects" / "pack" / "p.pack").write_bytes(bytes(10**number))
        (repository / "objects" / "pack" / "p.idx").write_bytes(bytes(1_000))
    (fork / "objects" / "info" / "alternates").write_text("../../parent/objects\n")
    assert packs_bytes(parent) == 10
    assert packs_bytes(fork) == 110
    (parent / "objects" / "info" / "alternates").write_text("../../fork/objects\n")  # a ring ends
    assert packs_bytes(fork) == 110
    with contextlib.suppress(FileNotFoundError):
        assert packs_bytes(tmp_path / "none") == 0


@pytest.mark.parametrize("end", ["left", "failed", "replaced"])
async def test_the_file_goes_with_its_last_reader_whoever_keeps_an_error(tmp_path, end):
    def open_file(directory):
        return os.open(directory / "answer", os.O_RDWR | os.O_CREAT)

    def is_open():
        return any(os.path.realpath(one) == str(tmp_path / "answer") for one in Path("/proc/self/fd").iterdir())

    site = Site(tmp_path, open_file=open_file)
    making = Making(bytes(SMALL_BYTES + 1), b"end", error=Corrupt("bad") if end == "failed" else None)
    reader = site.ask(making)
    await anext(reader)
    assert is_open()
    if end != "left":
        making.may_go_on.set()
    if end == "replaced":
        await whole(site.ask(making))
    with pytest.raises((Corrupt, ConnectionError)) as kept:
        await (whole(reader) if end == "failed" else reader.athrow(ConnectionError()))
    await whole(site.ask(Making(b"newer"), snapshot=object()))
    assert not is_open()
    assert kept.value.__traceback__
