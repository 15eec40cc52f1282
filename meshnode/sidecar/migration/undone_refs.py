"""Gives the old place of a repository the references that the cluster has.

Rule: what another program has written there since the switch is nowhere else, and stays. It is known by having no lock of ours.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from meshnode.base.ids import HEAD, RefName, RefValue, symbolic_target
from meshnode.core.refs import find_directory_conflict
from meshnode.sidecar.foreign.hold import find_late, folder_modes, give_back, is_held, take_hold, write_held
from meshnode.sidecar.foreign.refs import FoundRefs, read_files
from meshnode.sidecar.foreign.view import View
from meshnode.sidecar.migration.survey import content_of

DISPLACED: Final = "refs/before-undo/"
"""With its value behind it: a late reference that one of the cluster is in the way of."""


def write_undone(view: View, there: Mapping[RefName, RefValue]) -> tuple[str, ...]:
    """Do it, when the objects are in place; notes for the operator. Blocks; repeatable. Raises Overloaded: as `take_hold`."""
    found = read_files(view.git_dir, view.object_format)
    late = set(find_late(view.git_dir))
    if is_held(view.git_dir):
        return _write(view, there, found, late)
    modes = folder_modes(view.git_dir)  # somebody has removed the locks
    take_hold(view.git_dir, view.object_format)
    try:
        held = read_files(view.git_dir, view.object_format)
        return _write(view, there, held, late | (held.refs.keys() - found.refs.keys()))
    except BaseException:
        give_back(view.git_dir, modes)  # else the next attempt would take nothing for late
        raise


def _write(view: View, there: Mapping[RefName, RefValue], found: FoundRefs, late: set[str]) -> tuple[str, ...]:
    brought, names = content_of(found).refs, sorted(there)
    wanted = dict(there)
    for name, value in found.refs.items():
        if name not in brought or name.startswith(DISPLACED):  # the latter by an interrupted attempt, perhaps
            wanted.setdefault(name, value)
        elif name in late and name != HEAD:
            is_displaced = there.get(name, value) != value or find_directory_conflict(there, names, name)
            wanted[RefName(DISPLACED + value) if is_displaced else name] = value
    is_unborn = HEAD not in brought and symbolic_target(there[HEAD]) not in there
    if is_unborn or there[HEAD] == brought.get(HEAD):
        wanted[HEAD] = found.refs[HEAD]  # one that leads to no branch stays as it was
    if changed := {name for name in found.refs.keys() | wanted.keys() if found.refs.get(name) != wanted.get(name)}:
        write_held(view.git_dir, wanted, changed)
    if any(name.startswith(DISPLACED) for name in wanted.keys() - there.keys()):
        return (
            f"references made in the old place after the switch differ from the cluster's, and are kept below {DISPLACED}",
        )
    return ()
