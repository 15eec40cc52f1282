"""What a fork inherits: its round names the parent's references by their digest, and does not list them.

    a voter            its own replica of the parent, with the rounds since `fork_generation` taken back
    whoever tells it   a replica of the fork, with all rounds since the first taken back

Both hold what they get against the round's digest.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from meshnode.base.errors import ReplicaBehind
from meshnode.base.ids import RefName, RefsDigest, RefValue
from meshnode.core.refs import RefEdit, digest_after, digest_of, edits_between, refs_after
from meshnode.core.round import Round


def plan_undo(rounds: Sequence[Round]) -> list[RefEdit]:
    """The edits that take back `rounds`, which follow each other; one for each reference that they leave changed."""
    before: dict[RefName, RefValue | None] = {}
    after: dict[RefName, RefValue | None] = {}
    for round_ in rounds:
        for edit in round_.edits:
            before.setdefault(edit.name, edit.old)
            after[edit.name] = edit.new
    return [RefEdit(name, after[name], old) for name, old in before.items() if after[name] != old]


def plan_inheritance(fork: Round, parent_digest: RefsDigest, since: Sequence[Round]) -> list[RefEdit]:
    """The edits that lead from the parent's references to the fork's; `since` are the parent's rounds after the fork's generation.

    Raises:
        ReplicaBehind: they do not lead there: this replica of the parent has not got all of those rounds.
    """
    edits = plan_undo(since)
    if digest_after(parent_digest, edits) != fork.refs_digest:
        raise ReplicaBehind(
            "this node cannot tell the references that the fork's parent had",
            parent=fork.fork_parent,
            wanted=fork.fork_generation,
        )
    return edits


def spell_out(first: Round, since: Sequence[Round], refs: Mapping[RefName, RefValue]) -> Round | None:
    """A fork's first round with an edit for each reference; None where `since` do not lead from it to `refs`."""
    inherited = refs_after(refs, plan_undo(since))
    if digest_of(inherited) != first.refs_digest:
        return None
    return replace(first, edits=edits_between({}, inherited), inherited=0)
