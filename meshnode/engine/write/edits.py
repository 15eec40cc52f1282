"""Makes exact edits of what a write asks for, held against the references inside the write slot.

Pure functions over a snapshot; every refusal here is one that git would otherwise make after the commit point,
which must not happen.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from meshnode.base.errors import InvalidRequest, MeshError, RefConflict
from meshnode.base.ids import HEAD, SYMBOLIC, ObjectId, RefName, RefValue, parse_ref_name, symbolic, symbolic_target
from meshnode.core.refs import RefEdit, find_clashes, find_directory_conflict
from meshnode.ports import PushCommand, RefChange, RefsSnapshot

BRANCHES: Final = "refs/heads/"
PART_BYTES_MAX: Final = 250
"""Longest part of a new reference's name, between slashes: git locks a reference by a file of that name and `.lock`,
and a file name has at most 255 bytes. In packed-refs a longer one could live, but no clone could fetch it."""
NAME_CLASH: Final = "reference name conflicts with another"
FIRST_BRANCHES: Final = (RefName("refs/heads/main"), RefName("refs/heads/master"))


@dataclass
class EditPlan:
    """Edits gathered one by one, each checked against the references; at the end, new names are held against each other.

    A reference that goes makes room for those that need its name as a directory: plan deletions first.
    """

    snapshot: RefsSnapshot
    is_head_chosen: bool = False
    """Whether somebody chose the default branch, with this write or before."""
    edits: dict[RefName, RefEdit] = field(default_factory=dict)
    _created: list[RefName] = field(default_factory=list)
    _deleted: set[RefName] = field(default_factory=set)

    def add(self, name: RefName, expected: RefValue | None, new: RefValue | None) -> None:
        """Plan one edit.

        Raises:
            RefConflict: the reference is not at `expected`.
            InvalidRequest: the same name twice, a name that cannot live beside one that is there, or that no file can have.
        """
        actual = self.snapshot.refs.get(name)
        if name in self.edits:
            raise InvalidRequest("the same reference twice in one write", ref=name)
        if actual != expected:
            raise RefConflict("reference is not at its expected old value", ref=name, expected=expected, actual=actual)
        if new is not None and actual is None:
            _check_parts(name)
            self._check_room(name)
            self._created.append(name)
        if new is None:
            self._deleted.add(name)
        if actual != new:
            self.edits[name] = RefEdit(name, actual, new)

    def take_out_clashes(self) -> dict[RefName, RefName]:
        """Drop each new reference that would lie below another new one; which that is, by name. After the last `add`."""
        clashes, self._created = find_clashes(self._created), []
        for name in clashes:
            del self.edits[name]
        return clashes

    def _check_room(self, name: RefName) -> None:
        clash = find_directory_conflict(self.snapshot.refs, self.snapshot.names, name, self._deleted)
        if clash is not None:
            raise InvalidRequest(NAME_CLASH, ref=name, other=clash)

    def point_head_at_first_branch(self) -> None:
        """Where a repository without branches gets its first, HEAD leads nowhere and nobody chose where to, lead it to one
        of them.
        """
        if self.is_head_chosen:
            return
        target = symbolic_target(self.snapshot.refs.get(HEAD, RefValue("")))
        names = self.snapshot.names
        first = bisect_left(names, BRANCHES)
        if first < len(names) and names[first].startswith(BRANCHES):
            return
        branches = {name for name in self.edits if name.startswith(BRANCHES)}
        if not branches or target in branches:
            return
        chosen = next((name for name in FIRST_BRANCHES if name in branches), min(branches))
        self.edits[HEAD] = RefEdit(HEAD, self.snapshot.refs.get(HEAD), symbolic(chosen))

    def result(self) -> tuple[RefEdit, ...]:
        """The edits in order of their names. Raises InvalidRequest: new names clash, and were not taken out."""
        for name, other in self.take_out_clashes().items():
            raise InvalidRequest(NAME_CLASH, ref=name, other=other)
        return tuple(self.edits[name] for name in sorted(self.edits))


def plan_push(
    snapshot: RefsSnapshot,
    commands: Sequence[PushCommand],
    errors: dict[RefName, str],
    *,
    is_atomic: bool,
    is_head_chosen: bool = False,
) -> tuple[RefEdit, ...]:
    """The edits of a push; commands that cannot be done get their reason in `errors` and leave no edit.

    With `is_atomic`, one reason is enough to leave no edits at all.
    """
    plan = EditPlan(snapshot, is_head_chosen)
    head = symbolic_target(snapshot.refs.get(HEAD, RefValue("")))
    for command in sorted(commands, key=lambda command: command.new is not None):
        if command.name in errors:
            continue
        try:
            if command.refusal:
                raise InvalidRequest(command.refusal)
            if command.new is None and command.name == head and command.name in snapshot.refs:
                raise InvalidRequest("deletion of the default branch prohibited; choose another default branch first")
            plan.add(
                command.name,
                None if command.old is None else RefValue(command.old),
                None if command.new is None else RefValue(command.new),
            )
        except RefConflict as conflict:
            errors[command.name] = f"reference already at {conflict.fields['actual'] or 'nothing'}; fetch first"
        except MeshError as error:
            errors[command.name] = error.message
    errors |= dict.fromkeys(plan.take_out_clashes(), NAME_CLASH)
    if is_atomic and errors:
        for command in commands:
            errors.setdefault(command.name, "atomic push failed: another reference was refused")
        return ()
    plan.point_head_at_first_branch()
    return plan.result()


def plan_changes(
    snapshot: RefsSnapshot, changes: Sequence[RefChange], *, is_head_chosen: bool = False
) -> tuple[RefEdit, ...]:
    """The edits of an API write: all of them, or an error.

    Raises:
        RefConflict, InvalidRequest: the first change that cannot be done.
    """
    plan = EditPlan(snapshot, is_head_chosen or chooses_head(changes))
    for change in sorted(changes, key=lambda change: bool(change.new)):
        actual = snapshot.refs.get(change.name)
        expected = actual if change.expected is None else (RefValue(change.expected) or None)
        new = RefValue(change.new) or None
        _check_kind(change.name, new)
        plan.add(change.name, expected, new)
    plan.point_head_at_first_branch()
    return plan.result()


def plan_mirror(
    snapshot: RefsSnapshot, references: Mapping[RefName, ObjectId], default_branch: RefName | None
) -> tuple[RefEdit, ...]:
    """The edits that make a repository's references those of another one, default branch included.

    Raises InvalidRequest: they cannot live beside each other here.
    """
    plan = EditPlan(snapshot, is_head_chosen=True)
    for name in snapshot.refs.keys() - references.keys() - {HEAD}:
        plan.add(name, snapshot.refs[name], None)
    for name, oid in references.items():
        plan.add(name, snapshot.refs.get(name), RefValue(oid))
    if default_branch is not None:
        plan.add(HEAD, snapshot.refs.get(HEAD), symbolic(default_branch))
    return plan.result()


def chooses_head(changes: Sequence[RefChange]) -> bool:
    """Whether an API write says where HEAD is to lead, be it where it leads already."""
    return any(change.name == HEAD for change in changes)


def new_tips(edits: Iterable[RefEdit]) -> tuple[list[ObjectId], list[ObjectId]]:
    """Object ids that the edits make visible: all of them, and those that must be commits (branches)."""
    tips = [edit for edit in edits if edit.new is not None and not edit.new.startswith(SYMBOLIC)]
    oids = sorted({ObjectId(str(edit.new)) for edit in tips})
    commits = sorted({ObjectId(str(edit.new)) for edit in tips if edit.name.startswith(BRANCHES)})
    return oids, commits


def _check_parts(name: RefName) -> None:
    if any(len(part.encode()) > PART_BYTES_MAX for part in name.split("/")):
        raise InvalidRequest(f"a part of the reference's name is longer than {PART_BYTES_MAX} bytes", ref=name[:200])


def _check_kind(name: RefName, new: RefValue | None) -> None:
    if name == HEAD:
        target = None if new is None else symbolic_target(new)
        if target is None or not target.startswith(BRANCHES):
            raise InvalidRequest("HEAD must be a symbolic reference to a branch", ref=name)
        parse_ref_name(target)
    elif new is not None and symbolic_target(new) is not None:
        raise InvalidRequest("only HEAD can be a symbolic reference", ref=name)
