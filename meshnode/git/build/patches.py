r"""Mailboxes of patches, applied to an index of their own as `git am --3way` does it.

    mailbox -> mailsplit -> each: mailinfo (who, subject, text, patch) -> apply --cached -> tree
                                                                       \-> apply --cached --3way -> tree, or conflicts

The index holds only the files around the paths that a patch names, so a patch costs the same in a tree of any size.

Source: git-mailsplit(1), git-mailinfo(1), git-apply(1), git's builtin/am.c and apply.c (`load_current`).
"""

from __future__ import annotations

import codecs
import os
from collections.abc import AsyncIterator, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from meshnode.base.background import both, in_background
from meshnode.base.errors import Corrupt, InvalidRequest, beyond_limit
from meshnode.base.ids import ObjectId
from meshnode.base.quick_dataclass import dataclass
from meshnode.git.build.tree_edits import DEPTH_MAX, File
from meshnode.git.build.workshop import GitWorkshop
from meshnode.git.disk.files import disk_full, on_disk, remove_tree
from meshnode.git.process.command import Completed
from meshnode.git.process.failure import lacks_space
from meshnode.ports import ConflictStage, MergeConflict, MergedTree, MergeNote, Patch

MAILBOX_BYTES_MAX: Final = 256 << 20
_FACTS: Final = ("Author", "Email", "Subject", "Date")
_APPLIED: Final = frozenset({0, 1, 128})
_FULL: Final = (b"space left", b"quota exceeded", b"diskspace")
_UNREADABLE: Final = (b"failed to read", b"is corrupt")


@dataclass(frozen=True, slots=True)
class GitPatches:
    """Implements `ports.Patches` in one workshop."""

    workshop: GitWorkshop
    bytes_max: int = MAILBOX_BYTES_MAX

    async def split(self, mailbox: AsyncIterator[bytes], count_max: int) -> list[Patch]:
        """Take a mailbox in, and apart."""
        directory = await self.workshop.directory()
        box, folder = directory / "mailbox", directory / "mails"
        await on_disk(folder.mkdir)
        await on_disk(_append, box, b"")
        size = 0
        async for piece in _without_mark(mailbox):
            size += len(piece)
            if size > self.bytes_max:
                raise beyond_limit("the mailbox is too large", bytes_max=self.bytes_max)
            await self.workshop.replicas.reserve.take(len(piece))
            await on_disk(_append, box, piece)
        done = await self.workshop.git(
            ["mailsplit", "-b", f"-o{folder}", str(box)], what="take the mailbox apart", config=("core.safecrlf=false",)
        )
        count = int(done.stdout.decode().strip() or 0)
        if count > count_max:
            raise beyond_limit(
                "too many patches for one operation",
                setting="operations.commits_max",
                patches=count,
                patches_max=count_max,
            )
        names = sorted(await on_disk(os.listdir, folder))
        return [await self._read(folder, name, number) for number, name in enumerate(names, start=1)]

    async def apply(self, tree: ObjectId, patch: Patch) -> MergedTree:
        """Apply a patch to a tree, merging where it does not fit as it is. Raises InvalidRequest."""
        edits, paths = await self.workshop.begin_edits(tree), await self._paths(patch)
        before = await edits.files_around(paths)
        index = await self._index_of(before)
        plain = done = await self._apply(patch, index)
        if plain.returncode != 0 and all(path.count(b"/") < DEPTH_MAX for path in paths):  # or it could not be removed
            done = await self._apply(patch, index, "--3way")
        if done.returncode != 0:
            await in_background(len(paths), _check_own_faults, plain.stderr + done.stderr, paths)
        listed = await self.workshop.git(["ls-files", "--stage", "-z"], what="list files", environment=index)
        after, conflicts = await in_background(len(paths) + len(before), _parse_index, listed.stdout)
        if done.returncode == 0:
            await edits.replace(await in_background(len(paths), _changes, paths, before, after))
            return MergedTree(tree=await self.workshop.write_edits(edits))
        if not conflicts:
            raise _refusal(patch, plain.stderr or done.stderr)
        words = (plain.stderr or done.stderr).decode(errors="replace").strip()
        note = MergeNote(kind="CONFLICT (patch)", paths=tuple(one.path for one in conflicts), text=words[-4_000:])
        return MergedTree(tree=tree, conflicts=conflicts, notes=(note,))

    # ------------------------------------------------------------ inside

    async def _read(self, folder: Path, name: str, number: int) -> Patch:
        text, patch = folder / f"{name}.text", folder / f"{name}.patch"
        mail = await on_disk((folder / name).read_bytes)
        done = await self.workshop.git(
            ["mailinfo", str(text), str(patch)],
            what="read a mail",
            stdin=mail,
            config=("i18n.commitEncoding=UTF-8",),
        )
        facts: dict[str, str] = {}
        for line in done.stdout.decode("utf-8", "replace").split("\n"):
            key, _, value = line.partition(": ")
            if key in _FACTS:
                facts.setdefault(key, value)
        if not facts.get("Email") and not facts.get("Author"):
            raise InvalidRequest("a patch has no author", patch=number)
        if not await on_disk(lambda: patch.stat().st_size):
            raise InvalidRequest("a mail has no patch", patch=number)
        body = await on_disk(text.read_bytes)
        message = await self._cleaned(facts.get("Subject", "").encode() + b"\n\n" + body)
        return Patch(number=number, author=await self._author(facts, number), message=message, path=str(patch))

    async def _author(self, facts: dict[str, str], number: int) -> bytes:
        """The author's line, with name, address and date read as git reads them."""
        given = {
            "GIT_AUTHOR_NAME": facts.get("Author", ""),
            "GIT_AUTHOR_EMAIL": facts.get("Email", ""),
            "GIT_AUTHOR_DATE": facts.get("Date", ""),
        }
        if not given["GIT_AUTHOR_DATE"] or any("\0" in value for value in given.values()):
            raise InvalidRequest("a patch has no date or a senseless author", patch=number)
        done = await self.workshop.git(
            ["var", "GIT_AUTHOR_IDENT"], what="read the author of a patch", environment=given
        )
        return done.stdout.strip()

    async def _cleaned(self, message: bytes) -> bytes:
        done = await self.workshop.git(["stripspace"], what="clean a message", stdin=message)
        return done.stdout

    async def _paths(self, patch: Patch) -> set[bytes]:
        """All that a patch names; of a rename or a copy git tells only where it ends. Raises InvalidRequest: it cannot be read."""
        await self.workshop.directory()  # it is not made for two at once
        count = partial(self.workshop.git, what="read the patch", expected=_APPLIED)
        arguments = ["apply", "--numstat", "-z", "--whitespace=nowarn", patch.path]
        forth, back = await both(count(arguments), count([*arguments, "--reverse"]))
        if forth.returncode != 0 or back.returncode != 0:
            raise _refusal(patch, forth.stderr or back.stderr)
        lines = (forth.stdout + back.stdout).split(b"\0")[:-1]
        return await in_background(len(lines), lambda: {line.split(b"\t", 2)[-1] for line in lines})

    async def _index_of(self, files: Mapping[bytes, File]) -> dict[str, str]:
        """Make the workshop's index hold these files alone; what has git use it."""
        path = await self.workshop.directory() / "index"
        await on_disk(lambda: path.unlink(missing_ok=True))
        index = {"GIT_INDEX_FILE": str(path)}
        if files:
            lines = await in_background(len(files), _format_index, files)
            await self.workshop.git(
                ["update-index", "-z", "--index-info"], what="read a tree", stdin=lines, environment=index
            )
        return index

    async def _apply(self, patch: Patch, index: Mapping[str, str], *options: str) -> Completed:
        """Run in an empty directory: in spite of `--cached`, git checks out a file there that both sides have added."""
        empty = await self.workshop.directory() / "checkout"
        await on_disk(_make_empty, empty)
        return await self.workshop.git(
            ["apply", "--cached", *options, "--whitespace=nowarn", patch.path],
            what="apply the patch",
            environment=index,
            expected=_APPLIED,
            inside=empty,
        )


async def _without_mark(mailbox: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """A mailbox without the byte order mark of an editor, behind which git finds no mails. Raises InvalidRequest."""
    start = b""
    while len(start) < len(codecs.BOM_UTF8) and (piece := await anext(mailbox, None)) is not None:
        start += piece
    if start.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise InvalidRequest("the mailbox is UTF-16, as PowerShell writes it; save it as UTF-8")
    yield start.removeprefix(codecs.BOM_UTF8)
    async for piece in mailbox:
        yield piece


def _refusal(patch: Patch, stderr: bytes) -> InvalidRequest:
    words = stderr.decode(errors="replace").strip()
    return InvalidRequest("the patch does not apply", patch=patch.number, complaint=words[-300:])


def _check_own_faults(stderr: bytes, paths: set[bytes]) -> None:
    """Raise where git failed for a full disk or a damaged replica, and not for the patch.

    Git quotes paths in more ways than are worth listing: it is not believed where one of them has the same words.
    """
    if lacks_space(stderr.decode(errors="replace")) and not any(word in path for path in paths for word in _FULL):
        raise disk_full()
    for words in _UNREADABLE:
        if words in stderr and not any(words in path for path in paths):
            raise Corrupt("the object of a file that a patch changes is missing or damaged")


def _make_empty(path: Path) -> None:
    remove_tree(path)
    path.mkdir()


def _changes(
    paths: set[bytes], before: Mapping[bytes, File], after: Mapping[bytes, File]
) -> list[tuple[bytes, File | None]]:
    """What has become of paths, those that go first: others may take their places."""
    changes = [(path, after.get(path)) for path in paths if after.get(path) != before.get(path)]
    return sorted(changes, key=lambda change: change[1] is not None)


def _format_index(files: Mapping[bytes, File]) -> bytes:
    """In git's order, in which it adds each at the end."""
    return b"".join(b"%b %b\t%b\0" % (mode, oid.encode(), path) for path, (mode, oid) in sorted(files.items()))


def _parse_index(output: bytes) -> tuple[dict[bytes, File], tuple[MergeConflict, ...]]:
    """Files and conflicts, as `ls-files --stage -z` tells them."""
    files: dict[bytes, File] = {}
    stages: dict[bytes, list[ConflictStage]] = {}
    for line in output.split(b"\0")[:-1]:
        facts, _, path = line.partition(b"\t")
        mode, oid, number = facts.decode("ascii").split(" ")
        if number == "0":
            files[path] = (mode.encode(), ObjectId(oid))
        else:
            stages.setdefault(path, []).append(ConflictStage(number=int(number), mode=mode, oid=ObjectId(oid)))
    return files, tuple(MergeConflict(path=path, stages=tuple(found)) for path, found in stages.items())


def _append(path: Path, data: bytes) -> None:
    with path.open("ab") as file:
        file.write(data)
