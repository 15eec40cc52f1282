"""A pool of threads at a limit of processes."""

from __future__ import annotations

from threading import Event, Thread
from unittest.mock import patch

import pytest

from meshnode.base.thread_pool import ThreadPool


def at_the_limit():
    return patch.object(Thread, "start", side_effect=RuntimeError("can't start new thread"))


def test_work_waits_for_the_threads_that_there_are() -> None:
    is_free = Event()
    with ThreadPool("test", 4) as pool, at_the_limit() as start:
        try:
            results = [pool.submit(is_free.wait, 60) for _ in range(3)]
        finally:
            is_free.set()
        assert [one.result(60) for one in results] == [True] * 3
        assert start.called


def test_a_pool_without_any_thread_is_not_made() -> None:
    with at_the_limit(), pytest.raises(RuntimeError):
        ThreadPool("test")
