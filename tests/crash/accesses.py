"""Sees every access of the product to a data directory go by, reads too, and lets one of them fail.

An access is named by what is done, to which path, and by which lines of the product: threads make their order differ.
For a fork alone: an audit hook cannot be taken back. Of git processes only the start is seen.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import wraps
from pathlib import Path
from traceback import walk_stack
from typing import Any, Final

from meshnode.git.disk import durable

_CALLERS: Final = 4
_PLUMBING: Final = ("meshnode.git.process.", "meshnode.base.", "meshnode.presence")
_VARYING: Final = re.compile(r"(?<=[0-9a-f]{32})\.\w{8}\b|[0-9a-f]{32,64}|\d+|(?<=/refs/).*")
_CHANGES: Final = {"create", "write", "sync", "rename", "swap", "link", "unlink", "truncate", "make_directory"}


class Accesses:
    """Until `end`, the access named `failing` gets the error `number` each time."""

    def __init__(self, data: Path, failing: str = "", number: int = 0) -> None:
        self.seen: dict[str, None] = {}
        self._data, self._failing, self._number = str(data), failing, number
        self._is_over = False
        sys.addaudithook(self._audit)
        os.stat, os.lstat = self._watched(os.stat), self._watched(os.lstat)
        durable.observe(self._change)

    def end(self) -> None:
        """The disk is well again."""
        self._is_over = True

    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event in {"os.scandir", "os.listdir"}:
            self._meet("list", arguments[0])
        elif event == "open" and not arguments[2] & os.O_CREAT:
            self._meet("open", arguments[0])
        elif event == "subprocess.Popen":
            self._meet("spawn", self._data)

    def _watched(self, stat: Callable[..., os.stat_result]) -> Callable[..., os.stat_result]:
        @wraps(stat)
        def watched(path: Any, **options: Any) -> os.stat_result:
            self._meet("stat", path)
            return stat(path, **options)

        return watched

    @contextmanager
    def _change(self, change: durable.Change) -> Iterator[None]:
        if change.kind in _CHANGES:
            self._meet(change.kind, change.path)
        yield

    def _meet(self, kind: str, path: object) -> None:
        if self._is_over or not str(path).startswith(self._data) or not (callers := _callers()):
            return
        name = " ".join((kind, _VARYING.sub("~", str(path).removeprefix(self._data)), *callers))
        self.seen[name] = None
        if name == self._failing:
            raise OSError(self._number, os.strerror(self._number), str(path))


def _callers() -> list[str]:
    """The innermost lines of the product that are at work; none where a scenario looks by itself."""
    found = []
    for frame, line in walk_stack(sys._getframe()):
        module = frame.f_globals.get("__name__", "")
        if module.startswith("tests.") and module != __name__:
            break
        if module.startswith("meshnode.") and not module.startswith(_PLUMBING):
            found.append(f"{module.rpartition('.')[2]}:{line}")
    return found[:_CALLERS]
