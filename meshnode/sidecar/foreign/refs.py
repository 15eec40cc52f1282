"""Reads the references of a foreign repository as git shows them: what git passes over is passed over, and told.

    files       loose files first, then packed-refs: a reference that is packed meanwhile is found in one place or in both
    reftable    git alone can read them

Source: files_read_raw_ref in git's refs/files-backend.c; a HEAD that is a link is older than git 1.0 and still read.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from dataclasses import field
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt, InvalidRequest
from meshnode.base.ids import (
    BLANKS,
    HEAD,
    REF_NAME_BYTES_MAX,
    SYMBOLIC,
    ObjectId,
    RefName,
    RefValue,
    is_private_name,
    is_zero,
    parse_ref_name,
    symbolic,
    symbolic_target,
)
from meshnode.base.quick_dataclass import dataclass
from meshnode.git.disk.files import on_disk, read_file
from meshnode.git.process.command import GitCommands
from meshnode.presence import is_link
from meshnode.sidecar.foreign.view import View

EITHER_FORMAT: Final = "either"
"""In place of an object format, for who wants the names of references and has not read the repository's settings."""
_HEX: Final = {
    "sha1": re.compile(r"[0-9a-f]{40}(?=\s|\Z)"),
    "sha256": re.compile(r"[0-9a-f]{64}(?=\s|\Z)"),
    EITHER_FORMAT: re.compile(r"(?:[0-9a-f]{64}|[0-9a-f]{40})(?=\s|\Z)"),
}
_NO_UTF8: Final = re.compile("[\udc80-\udcff]")
_FORMAT: Final = "%(objectname) %(refname)%00%(symref)"
REFS_BYTES_MAX: Final = 1 << 30


@dataclass(slots=True)
class FoundRefs:
    """What a repository's references say."""

    refs: dict[RefName, RefValue] = field(default_factory=dict)
    """`HEAD` included."""
    peeled: dict[RefName, ObjectId] = field(default_factory=dict)
    """What annotated tags lead to, as far as the files say it."""
    unpeeled: dict[RefName, ObjectId] = field(default_factory=dict)
    """References that may be to annotated tags."""
    passed_over: list[str] = field(default_factory=list)
    """References that git would not show either, each with the reason."""
    unfit: list[str] = field(default_factory=list)
    """Names that git has and no repository here can: they are no UTF-8, or too long."""

    def leave_out(self, name: str, reason: str) -> None:
        """Note a reference that is not among `refs`."""
        if is_unfit(name):
            self.unfit.append(name)
        else:
            self.passed_over.append(f"{name}: {reason}")


def is_unfit(name: str) -> bool:
    """Whether no repository here can have a name, whatever git says of it."""
    return _NO_UTF8.search(name) is not None or len(name.encode()) > REF_NAME_BYTES_MAX


async def read_references(commands: GitCommands, view: View) -> FoundRefs:
    """Every reference of a repository, as it is now.

    Raises:
        Corrupt: there is no HEAD, or packed-refs cannot be read. InvalidRequest: this git cannot read them.
    """
    if view.is_in_files:
        return await on_disk(read_files, view.git_dir, view.object_format)
    return await read_by_git(commands, view)


def read_files(git_dir: Path, object_format: str) -> FoundRefs:
    """References that are files. Raises Corrupt."""
    hex_id = _HEX[object_format]
    found = FoundRefs()
    texts = ((name, _read_text(path)) for name, path in _loose(git_dir / "refs", "refs"))
    loose = {name: _value_of(text, hex_id) for name, text in texts if text is not None}
    _read_packed(git_dir, hex_id, loose, found)
    for name, value in loose.items():
        if value is None:
            found.passed_over.append(f"{name}: it holds no object id")
        elif reason := _objection(name):
            found.leave_out(name, reason)
        else:
            found.refs[name] = value
            if symbolic_target(value) is None and not name.startswith("refs/heads/"):
                found.unpeeled[name] = ObjectId(value)
    head = _value_of(_read_text(git_dir / HEAD) or "", hex_id)
    if head is None:
        raise Corrupt("the repository's HEAD says neither a branch nor a commit")
    found.refs[HEAD] = head
    return found


async def read_by_git(commands: GitCommands, view: View) -> FoundRefs:
    """References as git lists them, wherever they are kept."""
    environment = view.environment
    listed = await commands.run(
        ["for-each-ref", f"--format={_FORMAT}"],
        git_dir=view.git_dir,
        environment=environment,
        stdout_bytes_max=REFS_BYTES_MAX,
    )
    head = await commands.run(["symbolic-ref", "-q", HEAD], git_dir=view.git_dir, environment=environment)
    if listed.returncode != 0:
        complaint = listed.stderr.decode(errors="replace").strip().splitlines()[:1]
        raise InvalidRequest(
            "git on this machine cannot read the repository's references; a newer one may", detail="".join(complaint)
        )
    found = FoundRefs()
    for line in listed.stdout.splitlines():
        value, _, target = line.decode("utf-8", "surrogateescape").partition("\0")
        oid, _, text = value.partition(" ")
        name = RefName(text)
        if reason := _objection(name):
            found.leave_out(text, reason)
        elif target:
            found.refs[name] = symbolic(RefName(target))
        else:
            found.refs[name] = RefValue(oid)
            if not name.startswith("refs/heads/"):
                found.unpeeled[name] = ObjectId(oid)
    if head.returncode == 0:
        found.refs[HEAD] = symbolic(RefName(head.stdout.strip().decode("utf-8", "surrogateescape")))
    else:
        detached = await commands.run(["rev-parse", "--verify", HEAD], git_dir=view.git_dir, environment=environment)
        if detached.returncode != 0:
            raise Corrupt("the repository's HEAD says neither a branch nor a commit")
        found.refs[HEAD] = RefValue(detached.stdout.decode().strip())
    return found


def loose_names(git_dir: Path) -> set[RefName]:
    """The names of the files that may be references, `HEAD` aside."""
    return {name for name, _ in _loose(git_dir / "refs", "refs") if not _objection(name)}


def _objection(name: str) -> str:
    """Why git would not show a reference of that name, "" where it would."""
    try:
        if not is_private_name(name):
            parse_ref_name(name)
        else:
            parse_ref_name(name.replace("refs/", "refs/heads/", 1))
    except InvalidRequest:
        return "git refuses such a name"
    return ""


def _loose(folder: Path, above: str) -> Iterator[tuple[RefName, Path]]:
    try:
        entries = list(os.scandir(folder))
    except (FileNotFoundError, NotADirectoryError):
        return
    for entry in entries:
        if entry.name.startswith(".") or entry.name.endswith(".lock"):
            continue
        name = f"{above}/{entry.name}"
        path = folder / entry.name
        if entry.is_dir():
            yield from _loose(path, name)
        else:
            yield RefName(name), path


def _read_text(path: Path) -> str | None:
    """What a reference's file holds; None where it has gone since it was listed, into packed-refs perhaps."""
    if is_link(path) and (target := str(path.readlink())).startswith("refs/"):
        return symbolic(RefName(target))
    try:
        data = read_file(path)
    except IsADirectoryError:
        return None
    return None if data is None else data.decode("utf-8", "surrogateescape")


def _value_of(text: str, hex_id: re.Pattern[str]) -> RefValue | None:
    """None for nothing that git takes."""
    if text.startswith(SYMBOLIC):
        target = text[len(SYMBOLIC) :].strip(BLANKS)
        return symbolic(RefName(target)) if target.startswith("refs/") else None
    value = hex_id.match(text)
    return None if value is None or is_zero(value[0]) else RefValue(value[0])


def _read_packed(
    git_dir: Path, hex_id: re.Pattern[str], hidden: Mapping[RefName, RefValue | None], found: FoundRefs
) -> None:
    data = read_file(git_dir / "packed-refs") or b""
    header, _, _ = data.partition(b"\n")
    is_peeled = header.startswith(b"# pack-refs with:") and b" fully-peeled " in header + b" "
    name: RefName | None = None
    for line in data.decode("utf-8", "surrogateescape").split("\n"):
        if line.startswith("^"):
            if name is not None and hex_id.match(line[1:]):
                found.peeled[name] = ObjectId(line[1:].strip())
                found.unpeeled.pop(name, None)
            continue
        name = None
        if not line or line.startswith("#"):
            continue
        value = hex_id.match(line)
        if value is None or len(line) <= value.end() + 1:
            raise Corrupt("packed-refs has a damaged line", line=ascii(line)[:80])
        text = RefName(line[value.end() + 1 :])
        if text in hidden:
            continue
        if reason := _objection(text):
            found.leave_out(text, reason)
            continue
        name = text
        found.refs[name] = RefValue(value[0])
        if not is_peeled and not name.startswith("refs/heads/"):
            found.unpeeled[name] = ObjectId(value[0])
