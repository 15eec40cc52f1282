"""Looks at a foreign repository and says what will become of it in a cluster. Changes nothing.

    an obstacle   it stays where it is until somebody does what the note says
    a note        it moves, and something about it is worth knowing: what is left out, what becomes of its HEAD

The same look decides what `migrate plan` shows and what `migrate start` takes, so that the two agree.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from meshnode.base.errors import InvalidRequest, MeshError
from meshnode.base.ids import (
    HEAD,
    REF_NAME_BYTES_MAX,
    ObjectId,
    RefName,
    RefValue,
    is_private_name,
    parse_repository_name,
    symbolic,
    symbolic_target,
)
from meshnode.base.quick_dataclass import dataclass
from meshnode.core.default_branch import BRANCHES, find_default_branch
from meshnode.git.disk.files import on_disk
from meshnode.git.disk.layout import alternates_of
from meshnode.git.process.command import GitCommands
from meshnode.presence import is_link, is_there
from meshnode.sidecar.foreign.places import Place
from meshnode.sidecar.foreign.refs import FoundRefs, is_unfit, read_references
from meshnode.sidecar.foreign.view import View, Views

LOOSE_MANY: Final = 10_000
"""Loose objects from which on a copy is noticeably slower than after a `git gc`."""
SHOWN_MAX: Final = 5
REFTABLE: Final = "its references are no files; make them such with `git refs migrate --ref-format=files`"
LFS: Final = "files in Git LFS stay where they are; clients find them there by `lfs.url`"
_USUAL: Final = frozenset(
    {
        "core.repositoryformatversion",
        "core.filemode",
        "core.bare",
        "core.ignorecase",
        "core.precomposeunicode",
        "core.logallrefupdates",
        "core.sharedrepository",
        "extensions.objectformat",
        "extensions.refstorage",
    }
)
"""Settings that say how the files lie; they mean nothing in a cluster."""
_LOCKS: Final = ("packed-refs.lock", "HEAD.lock", "config.lock", "shallow.lock")


@dataclass(frozen=True, slots=True)
class Note:
    """Something that is worth knowing about a repository."""

    text: str
    """What there is, and what becomes of it or what to do."""
    is_obstacle: bool = False
    """Whether the repository does not move before that is done."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Content:
    """What a repository is to have in the cluster."""

    refs: Mapping[RefName, RefValue]
    """`HEAD` included."""
    notes: tuple[Note, ...] = ()

    @property
    def default_branch(self) -> RefName | None:
        """The branch that HEAD leads to."""
        return symbolic_target(self.refs[HEAD]) if HEAD in self.refs else None

    @property
    def objects(self) -> dict[RefName, ObjectId]:
        """All references but HEAD."""
        return {name: ObjectId(value) for name, value in self.refs.items() if name != HEAD}


@dataclass(frozen=True, kw_only=True, slots=True)
class Survey:
    """What was found of one repository."""

    place: Place
    size_bytes: int = 0
    references: int = 0
    object_format: str = "sha1"
    borrows_from: tuple[Path, ...] = ()
    """Object directories of other repositories, resolved."""
    notes: tuple[Note, ...] = ()
    view: View | None = None
    content: Content | None = None
    """Both only for who is about to copy it: a plan keeps the surveys of all."""

    @property
    def is_movable(self) -> bool:
        """Whether nothing keeps it where it is."""
        return not any(note.is_obstacle for note in self.notes)


class Surveyor:
    """Looks at repositories one by one."""

    def __init__(self, views: Views, commands: GitCommands) -> None:
        self._views = views
        self._commands = commands

    async def look(self, place: Place, *, are_objects_read: bool = False) -> Survey:
        """Everything that can be said without reading every object. Raises nothing that the repository is to blame for.

        `are_objects_read`: they are about to be, so whether they are there is not asked for.
        """
        notes: list[Note] = []
        try:
            parse_repository_name(place.name)
        except InvalidRequest as error:
            notes.append(Note(f"a cluster takes no such name: {error.message}; give it another one", is_obstacle=True))
        (size, files), borrowed = await on_disk(lambda: (_look_at_files(place.path), _borrowed(place.path)))
        notes += files
        try:
            view = await self._views.open(place.path)
            if names := sorted((view.others | view.settings.keys()) - _USUAL):
                notes.append(Note(f"settings stay behind: {_some(names)}"))
            if not view.is_in_files:
                notes.append(Note(REFTABLE, is_obstacle=True))
            found = await read_references(self._commands, view)
            content = content_of(found)
            notes += content.notes
            if not are_objects_read:
                notes += await self._missing(view, content) + await self._large_files(view, content)
        except MeshError as error:
            notes.append(Note(f"it cannot be read: {error}", is_obstacle=True))
            return Survey(place=place, size_bytes=size, borrows_from=borrowed, notes=_told(notes))
        return Survey(
            place=place,
            size_bytes=size,
            references=len(found.refs) - 1,
            object_format=view.object_format,
            borrows_from=borrowed,
            notes=_told(notes),
            view=view if are_objects_read else None,
            content=content if are_objects_read else None,
        )

    async def _large_files(self, view: View, content: Content) -> list[Note]:
        """Whether the default branch says that Git LFS has files of it."""
        tip = content.refs.get(content.default_branch or HEAD)
        if tip is None:
            return []
        args = ["grep", "--quiet", "--fixed-strings", "filter=lfs", tip, "--", ".gitattributes"]
        return [] if (await self._commands.run(args, git_dir=view.place)).returncode else [Note(LFS)]

    async def _missing(self, view: View, content: Content) -> list[Note]:
        """References whose objects are not there."""
        objects = content.objects
        if not objects:
            return []
        done = await self._commands.run(
            ["cat-file", "--batch-check=%(objecttype)", "--buffer"],
            git_dir=view.place,
            stdin="".join(f"{oid}\n" for oid in objects.values()).encode(),
        )
        answers = done.stdout.decode(errors="replace").splitlines()
        if done.returncode != 0 or len(answers) != len(objects):
            complaint = done.stderr.decode(errors="replace").strip().splitlines()[-1:]
            return [Note(f"git cannot read its objects ({''.join(complaint)}); see `git fsck`", is_obstacle=True)]
        lost = [name for name, answer in zip(objects, answers, strict=True) if answer.endswith("missing")]
        if not lost:
            return []
        return [
            Note(f"objects are missing of {_some(lost)}; restore them, or delete these references", is_obstacle=True)
        ]


def check_no_obstacle(notes: Iterable[Note]) -> None:
    """Raises InvalidRequest: one of them keeps the repository where it is."""
    if obstacles := [note.text for note in notes if note.is_obstacle]:
        raise InvalidRequest("; ".join(obstacles))


def second_names(places: Iterable[Place]) -> dict[str, Note]:
    """Why some of these stay: they lead to the folder of another one, by a link or a list, and two copies would drift apart. Blocks."""
    by_folder: dict[Path, list[Place]] = {}
    for place in places:
        by_folder.setdefault(place.path.resolve(), []).append(place)
    notes: dict[str, Note] = {}
    for same in by_folder.values():
        if len(same) > 1:
            first, *others = sorted(same, key=lambda one: sum(map(is_link, (one.path, *one.path.parents))))
            text = f"it is another name of {first.name}, and is refused when that has moved; have people use that one"
            notes |= {other.name: Note(text, is_obstacle=True) for other in others}
    return notes


def content_of(found: FoundRefs) -> Content:
    """What a cluster takes of a repository's references, and words on the rest."""
    refs: dict[RefName, RefValue] = {}
    aliases: list[str] = []
    private: list[str] = []
    for name, value in found.refs.items():
        if name == HEAD:
            continue
        if is_private_name(name):
            private.append(name)
        elif symbolic_target(value) is not None:
            aliases.append(name)
        else:
            refs[name] = value
    notes = []
    if aliases:
        notes.append(Note(f"{_some(aliases)} only lead to other references and are left out"))
    if private:
        notes.append(Note(f"{_some(private)} are git's own notes for one place and are left out"))
    if found.passed_over:
        notes.append(Note(f"git itself passes over {_some(found.passed_over)}; left out"))
    head = found.refs[HEAD]
    target = symbolic_target(head)
    if unfit := found.unfit or (["what HEAD leads to"] if is_unfit(target or "") else []):
        text = (
            f"a cluster takes no names that are not UTF-8, or above {REF_NAME_BYTES_MAX} bytes; rename {_some(unfit)}"
        )
        notes.append(Note(text, is_obstacle=True))
    if target is not None and target.startswith(BRANCHES):
        refs[HEAD] = head
        if target not in refs:
            notes.append(Note(f"HEAD leads to {target}, which does not exist (yet); it does there too"))
    else:
        objects = {name: ObjectId(value) for name, value in refs.items()}
        branch = find_default_branch(objects, at=None if target else ObjectId(head))
        if branch is not None:
            refs[HEAD] = symbolic(branch)
        notes.append(
            Note(f"HEAD leads to no branch; the default branch will be {branch or 'what the first push brings'}")
        )
    if not any(name != HEAD for name in refs):
        notes.append(Note("it is empty and moves as an empty repository"))
    return Content(refs=refs, notes=tuple(notes))


def _look_at_files(path: Path) -> tuple[int, list[Note]]:
    """Size on the disk, and what files tell that references do not."""
    size = loose = 0
    packs: list[str] = []
    unreadable: list[OSError] = []
    for folder, _, files in os.walk(path, onerror=unreadable.append):
        is_loose = len(Path(folder).name) == 2 and Path(folder).parent.name == "objects"
        loose += len(files) if is_loose else 0
        packs += [file for file in files if file.endswith(".promisor")]
        for file in files:
            try:
                size += os.lstat(os.path.join(folder, file)).st_size  # noqa: PTH118 - of very many files
            except OSError as error:
                unreadable.append(error)
    notes = []
    is_closed = any(not isinstance(error, FileNotFoundError) for error in unreadable)  # pushes make and remove files
    if is_closed or not os.access(path / "objects", os.R_OK | os.X_OK):
        notes.append(Note("files cannot be read by this user; run this as their owner", is_obstacle=True))
    if is_there(path / "shallow") and (path / "shallow").stat().st_size:
        notes.append(
            Note("its history is cut off (shallow); complete it with `git fetch --unshallow`", is_obstacle=True)
        )
    if is_there(path / "info" / "grafts"):
        notes.append(Note("info/grafts stays behind; history moves as its commits have it, and must be whole"))
    if packs:
        notes.append(
            Note("it is a partial clone and lacks objects; complete it with `git fetch --refetch`", is_obstacle=True)
        )
    if loose >= LOOSE_MANY:
        notes.append(Note(f"it has {loose} loose objects; `git gc` first makes the copy quicker"))
    if left := [lock for lock in _LOCKS if is_there(path / lock)]:
        notes.append(
            Note(f"{', '.join(left)}: git is at work, or was killed; if it stays, remove it before the switch")
        )
    if hooks := _hooks(path / "hooks"):
        notes.append(Note(f"hooks stay behind and do not run: {_some(hooks)}"))
    return size, notes


def _hooks(folder: Path) -> list[str]:
    try:
        return sorted(entry.name for entry in folder.iterdir() if not entry.name.endswith(".sample"))
    except OSError:
        return []


def _borrowed(path: Path) -> tuple[Path, ...]:
    return tuple(objects.resolve() for objects in alternates_of(path.resolve()))


def _told(notes: Collection[Note]) -> tuple[Note, ...]:
    """Obstacles first."""
    return tuple(sorted(notes, key=lambda note: not note.is_obstacle))


def _some(names: Sequence[str]) -> str:
    more = f" and {len(names) - SHOWN_MAX} more" if len(names) > SHOWN_MAX else ""
    return ", ".join(ascii(name)[1:-1] for name in names[:SHOWN_MAX]) + more


def families(surveys: Collection[Survey]) -> Iterator[list[Survey]]:
    """Repositories that borrow objects from each other, lenders first; one that borrows from nobody listed is alone."""
    by_objects = {(survey.place.path / "objects").resolve(): survey for survey in surveys}
    lender_of = {
        survey.place.name: next((by_objects[path] for path in survey.borrows_from if path in by_objects), None)
        for survey in surveys
    }
    borrowers: dict[str, list[Survey]] = {}
    for survey in surveys:
        if (lender := lender_of[survey.place.name]) is not None:
            borrowers.setdefault(lender.place.name, []).append(survey)
    seen: set[str] = set()
    for survey in (*(one for one in surveys if lender_of[one.place.name] is None), *surveys):  # circles come last
        family, waiting = [], [survey]
        while waiting:
            one = waiting.pop(0)
            if one.place.name not in seen:
                seen.add(one.place.name)
                family.append(one)
                waiting += borrowers.get(one.place.name, [])
        if family:
            yield family
