"""Starts a command anew in Python's UTF-8 mode where the locale has another encoding.

Names of references are UTF-8, and become names of files and arguments of git. Python spells those in the locale's encoding, which it
fixes at its start: a branch would lie on disk under other bytes than git looks for, or could not be written at all.

Only for commands that open repositories. The others take what is typed, and print, as their terminal does. Source: PEP 540.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from meshnode.cli.outcome import CommandError, ExitCode

_MODE: Final = "PYTHONUTF8"


def use_utf8_paths(environment: Mapping[str, str] = MappingProxyType({})) -> None:
    """Return where paths are UTF-8; else the command begins again, with `environment` added. It must have done nothing yet.

    Raises:
        CommandError: Python was told not to heed its environment.
    """
    encoding = sys.getfilesystemencoding()
    if encoding == "utf-8":
        return
    if os.environ.get(_MODE) == "1":
        raise CommandError(
            "Python does not spell names of files in UTF-8",
            encoding=encoding,
            advice="start it with LC_ALL=C.UTF-8, or with -X utf8",
            exit_code=ExitCode.SETUP,
        )
    os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], {**os.environ, **environment, _MODE: "1"})  # noqa: S606
