"""Has a process of this program take an archive apart (`archive.py`): `python -m <this module> ARCHIVE REPOSITORY BYTES_MAX NODE_PID MEMORY_BYTES_MAX`.

    standard output    a line of JSON: {"refusal": ...}, {"errno": ...}, or all of an `Archive` but its references
                       then those, a line each: <id> <name>

That may take minutes and much memory. In a thread it could neither be ended nor limited, and votes would wait for the thread.
"""

from __future__ import annotations

import json
import os
import resource
import sys
from pathlib import Path
from typing import Any, Final

from meshnode.base.background import in_background
from meshnode.base.errors import NO_GIT_NOW, Hindered, InvalidRequest, MeshError, Overloaded, TooLarge
from meshnode.base.ids import ObjectId, RefName
from meshnode.git.disk.files import disk_errors
from meshnode.git.process.memory_limit import set_limit
from meshnode.git.process.places import RETRY_AFTER_MS
from meshnode.git.process.priority import standing_back
from meshnode.git.process.python_module import end_with_parent, start_module
from meshnode.git.process.running import GitProcess
from meshnode.git.replica.archive import Archive, extract

MODULE: Final = "meshnode.git.replica.archive_process"
MEMORY_BYTES_MAX: Final = 2 << 30
"""A file takes up to 1.4 KB."""
DEADLINE_MS: Final = 3_600_000
NICENESS: Final = 10
_LINE_BYTES: Final = 64
_REFUSALS: Final = {kind.__name__: kind for kind in (InvalidRequest, Overloaded, TooLarge)}


async def extract_beside(archive: Path, repository: Path, bytes_max: int) -> Archive:
    """As `archive.extract`; a caller that leaves ends it. Raises what that does, errors of the system translated; Hindered."""
    given = map(str, (archive, repository, bytes_max, os.getpid(), MEMORY_BYTES_MAX))
    try:
        process = GitProcess(
            start_module(MODULE, *given, environment={"PYTHONUTF8": "1"}),
            name="archive",
            deadline_ms=DEADLINE_MS,
            on_exit=lambda: None,
        )
    except OSError as error:
        raise Overloaded(NO_GIT_NOW, command="archive", cause=str(error), retry_after_ms=RETRY_AFTER_MS) from error
    async with process:
        output = bytearray()
        with standing_back(process, NICENESS):
            while chunk := await process.read():
                output += chunk
        if (returncode := await process.wait_for_exit()) < 0:
            raise Hindered("unpacking was killed, as when a node runs out of memory; try again", signal=-returncode)
        if returncode:
            raise MeshError(
                "the archive could not be unpacked", cause=process.stderr_tail.strip().rpartition("\n")[2][:200]
            )
    return await in_background(len(output) // _LINE_BYTES, _parse, output)


def _parse(output: bytearray) -> Archive:
    first, *lines, _ = output.decode().split("\n")
    told = json.loads(first)
    if "refusal" in told:
        raise _REFUSALS[told["refusal"]](told["message"], **told["fields"])
    if "errno" in told:
        with disk_errors():
            raise OSError(told["errno"], os.strerror(told["errno"]))
    references = {RefName(name): ObjectId(oid) for oid, name in (line.split(" ") for line in lines)}
    return Archive(**{**told, "references": references, "left_out": tuple(told["left_out"])})


def _answer(archive: Path, repository: Path, bytes_max: int) -> tuple[dict[str, Any], dict[RefName, ObjectId]]:
    try:
        found = extract(archive, repository, bytes_max)
    except tuple(_REFUSALS.values()) as error:
        return _refusal(error), {}
    except OSError as error:
        return {"errno": error.errno}, {}
    except MemoryError:
        pass  # its traceback holds the memory
    else:
        names = ("object_format", "default_branch", "left_out", "gap")
        return {name: getattr(found, name) for name in names}, found.references
    memory_bytes_max = resource.getrlimit(resource.RLIMIT_DATA)[0]
    return _refusal(TooLarge("the archive takes too much memory to unpack", bytes_max=memory_bytes_max)), {}


def _refusal(error: MeshError) -> dict[str, Any]:
    return {"refusal": type(error).__name__, "message": error.message, "fields": error.fields}


def main() -> None:
    """Do it, unless the node is gone: its next life may have a directory of that name."""
    archive, repository, bytes_max, parent, memory = sys.argv[1:]
    set_limit(os.getpid(), int(memory))
    end_with_parent()
    if os.getppid() == int(parent):
        told, references = _answer(Path(archive), Path(repository), int(bytes_max))
        sys.stdout.buffer.write(json.dumps(told).encode() + b"\n")
        sys.stdout.buffer.writelines(f"{oid} {name}\n".encode() for name, oid in references.items())


if __name__ == "__main__":
    main()
