"""Takes a bare repository out of a tar archive: what git gives a name to, as plain files, and nothing that is obeyed.

    archive --> objects, references, HEAD           into a skeleton of our own making
            --> hooks, settings, what it borrows    only told: `Archive.left_out`, `Archive.gap`

The archive is a stranger's: no configuration, hook, alternate or link of it comes near git. No reference is lost without a word.

Source: gitrepository-layout(5).
"""

from __future__ import annotations

import errno
import os
import re
import shutil
import tarfile
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from typing import Final

from meshnode.base.errors import Corrupt, InvalidRequest, TooLarge
from meshnode.base.ids import HEAD, ObjectId, RefName, RefValue, is_private_name, parse_ref_name, symbolic_target
from meshnode.core.default_branch import find_default_branch
from meshnode.core.left_out import briefly, detached_head
from meshnode.core.round import check_edit_count
from meshnode.git.disk.layout import write_skeleton
from meshnode.git.replica.refs import read_refs
from meshnode.git.replica.tar_files import TarFiles, open_tar, too_much

NAMES_BYTES_MAX: Final = 64 << 20
"""Of all references together, which the node gets to hold."""
_CONFIG_BYTES_MAX: Final = 16 << 20
NO_END_MARK: Final = "whatever followed, if the archive was cut off: it has no end mark"

_WANTED: Final = re.compile(
    r"(?:HEAD|packed-refs|refs(?:/[^./][^/]*)+|objects/[0-9a-f]{2}/[0-9a-f]{38}(?:[0-9a-f]{24})?"
    r"|objects/pack/pack-[0-9a-f]{40}(?:[0-9a-f]{24})?\.(?:pack|idx))\Z"
)
"""Git passes over names that begin with a dot, such as those that macOS adds."""
_FOLDERS: Final = re.compile(r"refs(?:/[^/]+)?|objects(?:/pack)?")
_INSIDE: Final = re.compile(r"(?<![^/])(?:objects|refs|packed-refs)(?![^/])")
_NO_PLACE: Final = {errno.EEXIST, errno.EISDIR, errno.ENOTDIR, errno.ENAMETOOLONG}
_SHA256: Final = re.compile(r"^\s*objectformat\s*=\s*sha256\s*$", re.IGNORECASE | re.MULTILINE)
_REFTABLE: Final = re.compile(r"^\s*refstorage\s*=\s*reftable\s*$", re.IGNORECASE | re.MULTILINE)
_SECTION: Final = re.compile(r'^\s*\[\s*([\w.-]+)(?:\s+"((?:[^"\\]|\\.)*)")?\s*\]\s*')
_KEY: Final = re.compile(r"^\s*([A-Za-z][A-Za-z0-9-]*)\s*(?:=|$)")
_OWN_KEYS: Final = frozenset(
    {
        "core.repositoryformatversion", "core.filemode", "core.bare", "core.logallrefupdates", "core.ignorecase",
        "core.precomposeunicode", "core.symlinks", "extensions.objectformat", "extensions.refstorage",
    }
)  # fmt: skip
"""Settings that say how the files lie, not what somebody wanted."""
_GAPS: Final = (
    (re.compile(r"shallow\Z"), "the repository is shallow; run 'git fetch --unshallow' in it and pack it again"),
    (
        re.compile(r"objects/pack/pack-.+\.promisor\Z"),
        "the repository is a partial clone; make a full one with 'git clone --mirror' and pack that",
    ),
    (
        re.compile(r"objects/info/alternates\Z"),
        "the repository borrows objects from another one; run 'git repack -a -d' in it, which copies them, and pack it again",
    ),
)
"""Why objects may be missing, and how to have them."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Archive:
    """What was found beside the objects."""

    object_format: str
    references: dict[RefName, ObjectId]
    default_branch: RefName | None
    left_out: tuple[str, ...]
    """References, other repositories, hooks, settings and files of git-lfs, by name."""
    gap: str
    """Why objects may be missing, and what to do about it; "" where nothing says so."""


def extract(archive: Path, repository: Path, bytes_max: int) -> Archive:
    """Make a repository of what is wanted of an archive. It takes time and memory as the archive says: see `archive_process.py`.

    Raises:
        InvalidRequest: no archive, not a whole one, none of a repository, or one whose references cannot be read.
        Overloaded, TooLarge: it is too large. OSError: of this machine.
    """
    with open_tar(archive) as tar:
        root, *others = _roots(tar.members)
        inside = {name.removeprefix(root): one for name, one in tar.members.items() if name.startswith(root)}
        files = {name: file for name, one in inside.items() if (file := tar.content_of(one)) is not None}
        links = _links(
            {name: member.linkname for name, member in inside.items() if name not in files and not member.isdir()}
        )
        wanted = {name: file for name, file in files.items() if _WANTED.match(name)}
        if sum(file.size for file in wanted.values()) > (bytes_max := min(bytes_max, tar.bytes_max)):
            raise too_much(bytes_max)
        config = _text(tar, files.get("config"))
        if _REFTABLE.search(config):
            raise InvalidRequest(
                "the repository keeps its references as a table; run 'git refs migrate --ref-format=files' in it"
            )
        object_format = "sha256" if _SHA256.search(config) else "sha1"
        write_skeleton(repository, object_format)
        _write(tar, wanted, repository)
    for name, target in links.items():
        if target.startswith("refs/"):  # `core.preferSymlinkRefs`
            _place(repository, name).write_bytes(b"ref: %b\n" % os.fsencode(target))
    refs = _read(repository, object_format)
    head = refs.pop(HEAD, RefValue(""))
    references, left_out = _sorted_out(refs)
    left_out += [f"reference {name}, which is a link" for name in links if name != HEAD and name not in refs]
    branch = symbolic_target(head)
    at = ObjectId(head) if head and branch is None else None
    left_out += [*detached_head(references, at), *(f"repository {other.removesuffix('/')}" for other in others)]
    return Archive(
        object_format=object_format,
        references=references,
        default_branch=find_default_branch(references, head=branch, at=at),
        left_out=briefly([*([] if tar.has_end_mark else [NO_END_MARK]), *left_out, *_hooks(files), *_settings(config)]),
        gap=next((advice for name, advice in _GAPS if any(map(name.match, files))), ""),
    )


def _roots(members: Mapping[str, tarfile.TarInfo]) -> list[str]:
    """Where repositories lie, the one with the shortest name first: beside a HEAD that has objects or references. Raises InvalidRequest.

    An empty repository has directories and no files in them.
    """
    parts = {(name[: found.start()], found[0]) for name in members for found in _INSIDE.finditer(name)}
    heads = [name for name, member in members.items() if name.rpartition("/")[2] == HEAD and not member.isdir()]
    beside = {root for root, _ in parts}
    roots = [root for head in sorted(heads, key=len) if (root := head.removesuffix(HEAD)) in beside]
    if not roots:
        raise InvalidRequest("the archive holds no bare repository: no HEAD beside objects or refs")
    return [roots[0], *(root for root in roots[1:] if (root, "objects") in parts)]  # logs have a HEAD and refs too


def _links(links: Mapping[str, str]) -> dict[str, str]:
    """Those that are references, with their targets. Raises InvalidRequest where more than one may be behind a link."""
    for name, target in links.items():
        if name == "packed-refs" or _FOLDERS.fullmatch(name) or (name == HEAD and not target.startswith("refs/")):
            raise InvalidRequest(
                "a part of the repository is a link; pack what it leads to, with 'tar --dereference'", link=name[:200]
            )
    return {name: target for name, target in links.items() if _WANTED.match(name) and not name.startswith("objects/")}


def _write(tar: TarFiles, wanted: Mapping[str, tarfile.TarInfo], repository: Path) -> None:
    """In the order of the archive, which cannot go back quickly."""
    in_order = sorted(wanted, key=lambda name: wanted[name].offset)
    for file, names in groupby(in_order, wanted.__getitem__):
        first, *others = (_place(repository, name) for name in names)
        with first.open("wb") as target:
            target.writelines(tar.read(file))
        for other in others:
            shutil.copyfile(first, other)


def _place(repository: Path, name: str) -> Path:
    """Make an empty file. Raises InvalidRequest: its name is too long, or in the way of another."""
    path = repository / name
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(b"")
    except OSError as error:
        if error.errno not in _NO_PLACE:
            raise
        raise InvalidRequest(
            "a reference of the archive cannot be a file", ref=name[:200], cause=error.strerror
        ) from error
    return path


def _read(repository: Path, object_format: str) -> dict[RefName, RefValue]:
    try:
        refs = read_refs(repository, object_format).refs
    except Corrupt as error:  # nothing of this node is damaged
        error.fields.pop("path", None)
        raise InvalidRequest(f"the archive's references cannot be read: {error.message}", **error.fields) from error
    check_edit_count(len(refs))
    if sum(map(len, refs)) > NAMES_BYTES_MAX:
        raise TooLarge("the names of the archive's references are too long together", bytes_max=NAMES_BYTES_MAX)
    return refs


def _sorted_out(refs: Mapping[RefName, RefValue]) -> tuple[dict[RefName, ObjectId], list[str]]:
    """References that can be taken, and words on the others: aliases of branches, and names that no push may have."""
    references, left_out = {}, []
    for name, value in sorted(refs.items()):
        target = symbolic_target(value)
        if target is not None:
            left_out.append(f"reference {name}, which only leads to {target}")
        elif is_private_name(name):
            left_out.append(f"reference {name}")
        else:
            try:
                references[parse_ref_name(name)] = ObjectId(value)
            except InvalidRequest:
                left_out.append(f"reference {name}, whose name is not valid")
    return references, left_out


def _hooks(files: Collection[str]) -> list[str]:
    hooks = sorted(name for name in files if name.startswith("hooks/") and not name.endswith(".sample"))
    has_lfs = any(name.startswith("lfs/objects/") for name in files)
    return [f"hook {name.removeprefix('hooks/')}" for name in hooks] + ["files of git-lfs"] * has_lfs


def _settings(config: str) -> list[str]:
    """Names of what somebody set, without values, which may be secret."""
    names: dict[str, None] = {}
    section = ""
    for line in config.splitlines():
        if found := _SECTION.match(line):
            section = found[1].lower() + (f".{found[2]}" if found[2] else "")
            line = line[found.end() :]  # noqa: PLW2901 - a key may follow on the same line
        if section and (key := _KEY.match(line)) and f"{section}.{key[1].lower()}" not in _OWN_KEYS:
            names[f"setting {section}.{key[1]}"] = None
    return list(names)


def _text(tar: TarFiles, config: tarfile.TarInfo | None) -> str:
    if config is not None and config.size > _CONFIG_BYTES_MAX:
        raise InvalidRequest("the repository's settings are too long", bytes_max=_CONFIG_BYTES_MAX)
    return "" if config is None else b"".join(tar.read(config)).decode("utf-8-sig", "replace")
