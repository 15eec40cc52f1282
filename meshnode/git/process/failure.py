"""Decides what a git process that failed means: damage, a request git refuses, or a process that was killed.

Git quotes patterns, paths and lines of requests in its complaints. Those say nothing of the repository or the machine, whatever words they have.
"""

from __future__ import annotations

import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from meshnode.base.errors import NOT_TAKEN, Corrupt, Hindered, InvalidRequest, MeshError, TooLarge

COMPLAINT_CHARS_MAX: Final = 500
"""How much of git's last output travels with an error."""
_QUOTING = re.compile(
    r"^fatal: (?:(?:-e option|command line|header), '|file .* has only \d+ line|no such path |pathspec '|invalid date format: "
    r"|bad/incompatible signature '|name consists only of disallowed |empty ident name |unexpected line: |invalid shallow line: "
    r"|Invalid deepen|invalid filter-spec |'.*' for 'object:type=|unknown ref |git upload-pack: (?:ambiguous deepen-not|deepen-not is|protocol error|expected ))(?s:.*)"
    r"|^error: (?:object \w+: gitmodules|cannot convert from |invalid path '|affected file ')(?s:.*)"
    r"|^error: (?:patch failed: .*|.*: (?:patch does not apply|does not exist in index|already exists in index))$",
    re.MULTILINE,
)
"""Such complaints. One after which git gives up takes all lines after it: what it quotes may have several."""
_NO_SPACE: Final = re.compile(r"No space left on device|Disk quota exceeded|Out of diskspace")
"""The last is git's own, for a pack or an index that it writes."""
_DAMAGE = re.compile(
    r"does not appear to be a git repository|not a git repository|unable to read|unable to stream|failed to read|is corrupt"
    r"|bad object|inflate|repository corruption|(?m:^fatal: (?:bad tree object [0-9a-f]{40}|invalid (?:parent|commit) position|offset beyond end of pack))"
    r"|(?m:^fatal: (?:un(?:terminated|expected) line in|couldn't read) \.?/packed-refs: )"
)
"""Words of git's last message that tell of the repository; all its other ones tell of the request."""
_BAD_CONFIG = re.compile(
    r"^fatal: (?:bad config line \d+ in file \.?/config$|unable to access '(?:\.?/)?config': "
    r"|bad \w+ config value '.*' for 'core\.(?:bare|filemode|logallrefupdates|repositoryformatversion)'"
    r"|Expected git repo version |unknown repository extension|repo version is 0, but )",
    re.MULTILINE,
)
"""What git says of a repository's own configuration, without the repository's path."""
_STORED_DAMAGE = re.compile(
    r"^(?:fatal|error): ((?:packed|loose|local) object [0-9a-f]{40,64}(?= .*is corrupt$)"
    r"|(?:cannot read existing object(?: info)?|SHA1 COLLISION FOUND WITH) [0-9a-f]{40,64}"
    r"|unknown object type \d at offset \d+(?= in ))",
    re.MULTILINE,
)
"""What git says only of objects that were here before, up to the node's paths. It calls a large one that differs a collision."""
_UNREAD = re.compile(r"(?:could not|cannot|unable to) read (?:blob |tree )?['(]?[0-9a-f]{40}", re.IGNORECASE)
"""What git says of an object that it was led to and does not find."""
_UNVERIFIED = re.compile(r"^error: (?:hash mismatch|inflate|failed to|unknown object type)", re.MULTILINE)
_OBJECTS_PLACE = re.compile(r"(?<=[ '])/.{0,500}?/objects/")
"""Where objects lie that a fork or a workshop borrows; no caller is told this node's paths."""
_ENDED: Final = (signal.SIGKILL, signal.SIGTERM)
"""What a kernel without memory sends, and a service manager."""
_CRASHED: Final = (signal.SIGBUS, signal.SIGSEGV)
"""What damage may do: a bad sector ends git by the first, and newer gits end by the second where they compare a rotten file."""
_OWN_BUG = re.compile(r"^(?:git|BUG): ([\w/-]+\.c:\d+): ", re.MULTILINE)
"""An assertion that failed. Some merges of renames end so, on any replica and in a clone."""
_CHILD_CRASHED = re.compile(rf"^error: \S+ died of signal ({signal.SIGBUS:d}|{signal.SIGSEGV:d})$", re.MULTILINE)
_CHILD_ENDED = re.compile(rf"^error: \S+ died of signal ({signal.SIGKILL:d}|{signal.SIGTERM:d})$", re.MULTILINE)
_LACK = re.compile(
    r"^(?:fatal|error): (?:(?:unable to|cannot|could not|mmap failed|packfile ).*: |\w+: )?"
    r"(Cannot allocate memory|Resource temporarily unavailable|Too many open files(?: in system)?|out of memory(?: \(no message\))?"
    r"|Out of memory, \w+ failed(?: \(tried to allocate \d{1,9} bytes\))?)$",
    re.MULTILINE,
)
"""Not a wish for a gigabyte or more: that may be a size that is damaged, or made up."""
_UNSYNCED = re.compile(r"^fatal: fsync error on '.*': (Input/output error)$", re.MULTILINE)
_NO_MEMORY = re.compile(r"^(?:fatal|error): .*(?:[Oo]ut of memory|Cannot allocate memory)", re.MULTILINE)


def excess_of(command: str, stderr: str, bytes_max: int) -> TooLarge | None:
    """The error for a git that failed at the limit that this node has set to its memory; it would on every replica."""
    if not _NO_MEMORY.search(_own_words(stderr)):
        return None
    return TooLarge(
        "git needs more memory for this than it may have, as for many millions of paths or huge text files",
        command=command,
        bytes_max=bytes_max,
    )


def hindrance_of(command: str, returncode: int, stderr: str) -> Hindered | None:
    """The error for a git that failed because of the machine; None where it was the request, or the repository."""
    stderr = _own_words(stderr)
    child = _CHILD_ENDED.search(stderr)
    if child or -returncode in _ENDED:
        number = int(child[1]) if child else -returncode
        return Hindered("git was killed, as when a node runs out of memory; try again", command=command, signal=number)
    if lack := _LACK.search(stderr):
        return Hindered("git met a limit of the node's machine; try again", command=command, cause=lack[1])
    if unsynced := _UNSYNCED.search(stderr):
        return Hindered(NOT_TAKEN, command=command, cause=unsynced[1])
    return None


def has_unread(stderr: str) -> bool:
    """Whether git missed an object on its way, however it ended: some commands go on as if nothing had led to it."""
    return any(line.startswith("error: ") and _UNREAD.search(line) for line in _own_words(stderr).splitlines())


def has_met_damage(stderr: str) -> bool:
    """Whether git, told to verify objects, met a damaged one. It ends with 0 after a wrong hash, and where it found a second copy."""
    return has_unread(stderr) or bool(_UNVERIFIED.search(stderr))


def stored_damage(stderr: str) -> Corrupt | None:
    """The error for a git that checked a write and met damage of the replica; None where what came may be at fault."""
    found = _STORED_DAMAGE.search(_own_words(stderr))
    return None if found is None else Corrupt("an object of this node's replica is damaged", detail=found[1])


def bad_sector_of(returncode: int | None) -> Corrupt | None:
    """The error for a git that met a page that the disk cannot read. Unlike other crashes, no pack of a user can cause that."""
    return Corrupt("a page of this node's replica cannot be read") if returncode == -signal.SIGBUS else None


def has_bad_config(stderr: str, path: Path) -> bool:
    """Whether git cannot use the configuration of the repository at `path`."""
    return bool(_BAD_CONFIG.search(_own_words(stderr).replace(str(path), "")))


def lacks_space(stderr: str) -> bool:
    """Whether git found the disk full."""
    return bool(_NO_SPACE.search(_own_words(stderr)))


def failure_of(what: str, returncode: int, stderr: str, path: Path) -> MeshError:
    """The error for a git process that could not do `what` ("serve the fetch") in the repository at `path`."""
    lines = [line for line in stderr.splitlines() if not line.startswith("hint:")]  # for whoever could set options
    told = "\n".join(lines).strip().replace(str(path), "the repository")
    own = _own_words("\n".join(lines)).strip()
    if (child := _CHILD_CRASHED.search(own)) or -returncode in _CRASHED:
        return Corrupt(f"git crashed before it could {what}", signal=int(child[1]) if child else -returncode)
    if returncode == -signal.SIGABRT and (bug := _OWN_BUG.search(own)):
        return MeshError(f"git met a bug of its own before it could {what}", place=bug[1])
    if returncode < 0:
        killed = MeshError(f"git was killed before it could {what}", signal=-returncode)
        return hindrance_of("git", returncode, "") or killed
    last = own[-COMPLAINT_CHARS_MAX:].replace(str(path), "")
    if _DAMAGE.search(last) or _UNREAD.search(own) or has_bad_config(own, path):
        told = _OBJECTS_PLACE.sub("objects/", told[-2 * COMPLAINT_CHARS_MAX :])
        return Corrupt(f"git could not {what}", complaint=told[-COMPLAINT_CHARS_MAX:])
    return InvalidRequest(f"git refused to {what}", complaint=told[-COMPLAINT_CHARS_MAX:])


@contextmanager
def blaming_expression(*, has_one: bool) -> Iterator[None]:
    """Around a git that matches a caller's regular expression: some back references end the C library by SIGSEGV, on any replica."""
    try:
        yield
    except Corrupt as crash:
        if has_one and crash.fields.get("signal") == signal.SIGSEGV:
            raise InvalidRequest("git crashed on the regular expression; try one without back references") from crash
        raise


def _own_words(stderr: str) -> str:
    return _QUOTING.sub("", stderr) if stderr else ""
