"""An answer of references is made once for all who ask of one snapshot."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from meshnode.config import PushSettings
from meshnode.git.protocol.receive_pack import ReceivePackProtocol
from meshnode.git.protocol.rendered import RenderedCache
from meshnode.git.replica.snapshot import snapshot_of

THREADS = 4


def snapshot_at(digit: str):
    return snapshot_of(1, {"refs/heads/main": digit * 40}, {}, "sha1")


def test_pushers_of_one_snapshot_get_the_same_bytes_and_those_of_the_next_one_new_ones() -> None:
    protocol, first = ReceivePackProtocol(PushSettings(), "agent"), snapshot_at("1")
    assert protocol.advertise(first, "sha1") is protocol.advertise(first, "sha1")
    del first
    for digit in "234":  # each may come to lie where the one before it lay
        assert digit.encode() * 40 in protocol.advertise(snapshot_at(digit), "sha1")


def test_threads_that_come_together_make_it_once_also_after_one_that_failed() -> None:
    cache, snapshot, together = RenderedCache(100), snapshot_at("1"), threading.Barrier(THREADS)
    made: list[None] = []

    def make() -> bytes:
        made.append(None)
        return bytes(sum(range(1_000_000)) % 7 + 1)

    def ask(_: int) -> bytes:
        together.wait(60)
        return cache.find_or_make(snapshot, None, make)

    with pytest.raises(ZeroDivisionError):
        cache.find_or_make(snapshot, None, lambda: bytes(1 // 0))
    with ThreadPoolExecutor(THREADS) as threads:
        assert len(set(threads.map(ask, range(THREADS)))) == len(made) == 1
