"""Threads that go on working at a container's limit of processes.

Python's pool raises RuntimeError where all of its threads are busy and it cannot start another, though the work is queued and one
of them will do it.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor


class ThreadPool(ThreadPoolExecutor):
    """Has one thread from the beginning, and more as far as the machine lets it."""

    def __init__(self, name: str, threads_max: int | None = None) -> None:
        """Raises RuntimeError: not even one can be started."""
        super().__init__(threads_max, name)
        self.submit(lambda: None)

    def _adjust_thread_count(self) -> None:
        try:
            super()._adjust_thread_count()
        except RuntimeError:
            if not self._threads:
                raise
