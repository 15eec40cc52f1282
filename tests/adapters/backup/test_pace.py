"""Standing back is a courtesy: a backup goes on without it."""

from __future__ import annotations

import errno
import os

import pytest

from meshnode.backup.pace import NICENESS, stand_back


def test_a_sandbox_that_forbids_a_lower_priority_does_not_end_a_backup(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    def forbid(niceness: int) -> None:
        asked.append(niceness)
        raise OSError(errno.EPERM, "not permitted")

    monkeypatch.setattr(os, "nice", forbid)
    stand_back()
    assert asked == [NICENESS]
