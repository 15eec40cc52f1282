"""A server says why it does not start on a machine that will not do, before it has touched anything."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from meshnode.app.requirements import check_machine
from meshnode.base.errors import InvalidRequest

WITHOUT_PIDFD = """
import ctypes, errno, os, struct, sys
from meshnode.cli import main

# As an old kernel does: load the call's number; 434 gets ENOSYS; all else is allowed. Source: seccomp(2).
steps = [(0x20, 0, 0, 0), (0x15, 0, 1, 434), (6, 0, 0, 0x50000 | errno.ENOSYS), (6, 0, 0, 0x7FFF0000)]
program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
prctl = ctypes.CDLL(None).prctl
assert not prctl(38, 1, 0, 0, 0) and not prctl(22, 2, struct.pack("HP", len(steps), ctypes.addressof(program)), 0, 0)
main()
"""


@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("echo git version 2.35.8", "install git 2.39 or newer"),
        ("echo git version 2.9.5", "install git 2.39 or newer"),
        ("echo libpcre2 not found >&2; exit 127", "git does not run.*libpcre2"),
        ("echo git version 2.36.0", ""),
        ("echo git version 2.39.0", ""),
        ("echo git version 3.0.0.rc1", ""),
        ("echo something else", ""),
        ("kill -KILL $$", ""),
    ],
)
async def test_only_a_git_that_is_old_or_does_not_run_is_refused(
    script: str, reason: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "git").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "git").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    if reason:
        with pytest.raises(InvalidRequest, match=reason):
            await check_machine()
    else:
        await check_machine()
        assert ("old_git" in caplog.messages) == ("2.36" in script)


def test_a_node_does_not_start_on_a_kernel_without_pidfd(tmp_path: Path) -> None:
    settings = tmp_path / "meshnode.toml"
    settings.write_text(f"[node]\nid = 'n1'\ndata = '{tmp_path}/n1'\n[catalog]\nurl = 'sqlite://{tmp_path}/c.db'\n")
    command = [sys.executable, "-c", WITHOUT_PIDFD, "serve", "--config", str(settings)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    assert (done.returncode, "Linux 5.3 or newer" in done.stderr) == (5, True), done.stderr
    assert list(tmp_path.iterdir()) == [settings]
