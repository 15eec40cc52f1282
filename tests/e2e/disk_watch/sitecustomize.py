"""Python imports this at the start of a process in whose path it lies. It watches from the end of a node's start, which is `keep_what_is_there`."""

from __future__ import annotations

import asyncio
import gc
import os
import sys
import traceback
from pathlib import Path

EVENTS = {"open", "os.listdir", "os.scandir", "os.mkdir", "os.remove", "os.rename", "os.rmdir", "os.link", "os.utime"}
ALLOWED = {"birth_of", "_is_still_absent"}
"""They look again where a thread has been before, and so often that a hop to one would cost more than the work."""


def watch(data, found):
    stat, stacks = os.stat, set()

    def note(path):
        if asyncio._get_running_loop() is not None and str(path).startswith(data):
            stack = traceback.extract_stack()[-12:-2]
            is_allowed = any(frame.name in ALLOWED for frame in stack)
            if not is_allowed and (text := "".join(traceback.format_list(stack))) not in stacks:
                stacks.add(text)
                with found.open("a") as file:
                    file.write(f"{path}\n{text}\n")

    def noted_stat(path, **more):
        note(path)
        return stat(path, **more)

    os.stat = noted_stat  # it raises no event
    sys.addaudithook(lambda event, given: event in EVENTS and note(given[0]))


if "serve" in sys.orig_argv and "DISK_WATCH_FILE" in os.environ:
    freeze = gc.freeze

    def begin():
        freeze()
        if sys._getframe(1).f_code.co_name == "keep_what_is_there":
            watch(f"{Path(sys.orig_argv[-1]).parent}/", Path(os.environ["DISK_WATCH_FILE"]))

    gc.freeze = begin
