"""Keeps a server from starting on a machine where it would seem well and not be.

Only what lasts is refused: a service manager does not start it again after that.
"""

from __future__ import annotations

import logging
import os

from meshnode.base.errors import DeadlineExceeded, Hindered, InvalidRequest, Overloaded
from meshnode.git.process.command import GitCommands
from meshnode.git.process.version import GIT_MIN, GIT_SYNCING, INSTALL_GIT, parse_version
from meshnode.linux import NOT_GIVEN, pidfd_open

log = logging.getLogger("meshnode.app")


async def check_machine() -> None:
    """Raises MeshError where the kernel or git will not do."""
    try:
        os.close(pidfd_open(os.getpid()))
    except OSError as error:
        if error.errno in NOT_GIVEN:
            raise InvalidRequest(str(error.strerror)) from error
    try:
        done = await GitCommands().run(["--version"], git_dir=None)
    except (DeadlineExceeded, Hindered, Overloaded):
        return
    if done.returncode > 0:
        complaint = done.stderr.decode(errors="replace").strip()[-300:]
        raise InvalidRequest("git does not run; of the node's environment it is given PATH alone", complaint=complaint)
    said = done.stdout.decode(errors="replace").strip()[:100]
    version = parse_version(said) or GIT_MIN
    if version < GIT_SYNCING:
        raise InvalidRequest(f"git is too old to make references durable; {INSTALL_GIT}", found=said)
    if version < GIT_MIN:
        log.warning("old_git", extra={"found": said, "advice": INSTALL_GIT})
