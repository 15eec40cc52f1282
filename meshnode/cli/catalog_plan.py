"""Shows what `catalog rebuild` has decided or done, to people and to programs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import click

from meshnode.base.ids import NodeId
from meshnode.base.quick_dataclass import dataclass
from meshnode.cli.not_restored import Missing
from meshnode.cli.output import print_json, print_note, print_table
from meshnode.core.keys import record_key
from meshnode.core.rebuild import Decision, RebuildPlan
from meshnode.core.record import RepositoryState, consistent_nodes
from meshnode.core.shared_settings import SharedSettings
from meshnode.core.soft_delete import is_soft_deleted, name_before_delete


@dataclass(frozen=True, kw_only=True, slots=True)
class Outcome:
    """One run of the command."""

    plan: RebuildPlan
    nodes: Sequence[NodeId]
    """Nodes whose disks were heard."""
    given_up: Sequence[str]
    changed: set[str] | None
    """Keys of what a catalog that is there does not say yet; None where there was none."""
    written: int | None
    """Keys; None: nothing was to be written."""
    shared: SharedSettings | None
    missing: Sequence[Missing]

    def is_changed(self, decision: Decision) -> bool:
        """Whether the catalog did not have the repository so."""
        return self.changed is None or record_key(decision.record.repository) in self.changed


def print_plan(outcome: Outcome, *, is_json: bool) -> None:
    """Show the decisions, and what is not to be had any more; of a catalog that was there, what it did not say, and doubts."""
    plan = outcome.plan
    if is_json:
        print_json(_describe(outcome))
        return
    shown = [decision for decision in plan.decisions if outcome.is_changed(decision)]
    is_new = outcome.changed is None
    print_table(
        ["name", "id", "state", "generation", "consistent", "listed", "why"],
        [
            [
                _name(decision),
                decision.record.repository,
                _state(decision) + (", can be brought back" if _is_kept(decision) else ""),
                str(decision.record.generation),
                ", ".join(_consistent(decision, plan)) or "nobody",
                ", ".join(sorted(decision.record.inconsistent)) or "nobody",
                decision.reason,
            ]
            for decision in shown
        ],
        empty="the disks hold no repositories" if is_new else "the catalog has every repository as the disks have it",
    )
    for doubt in plan.doubts:
        print_note(f"doubt: {doubt}")
    for decision in plan.decisions:
        for doubt in decision.doubts:
            print_note(f"doubt: {_name(decision)}: {doubt}")
        if decision.doubts:
            print_note("  " + "; ".join(f"{node}: {state}" for node, state in decision.replica_states))
    if outcome.shared is not None:
        print_note(f"settings of the cluster: version {outcome.shared.version}, the newest that a node had noted")
    for one in outcome.missing:
        print_note(f"not restored: {one.what}")
        print_note(f"  {one.advice}")
    count = f"{len(shown)} repositories"
    if outcome.written is None:
        click.echo(f"{count} would {'be in' if is_new else 'change in'} the catalog; nothing was written")
    else:
        done = "are in the catalog" if is_new else "were brought up to date"
        click.echo(f"{count} {done} ({outcome.written} keys written); start the nodes")


def _describe(outcome: Outcome) -> dict[str, Any]:
    shared, plan = outcome.shared, outcome.plan
    return {
        "nodes": list(outcome.nodes),
        "without": list(outcome.given_up),
        "keys_written": outcome.written,
        "doubts": list(plan.doubts),
        "settings": None if shared is None else {"version": shared.version, "values": dict(shared.values)},
        "not_restored": [{"what": one.what, "advice": one.advice} for one in outcome.missing],
        "repositories": [
            {**_describe_decision(decision, plan), "changed": outcome.is_changed(decision)}
            for decision in plan.decisions
        ],
    }


def _is_kept(decision: Decision) -> bool:
    return is_soft_deleted(decision.record.repository, decision.record.name)


def _name(decision: Decision) -> str:
    return name_before_delete(decision.record.repository, decision.record.name)


def _state(decision: Decision) -> str:
    """What users would say of the repository."""
    return (RepositoryState.DELETED if _is_kept(decision) else decision.record.state).value


def _consistent(decision: Decision, plan: RebuildPlan) -> tuple[NodeId, ...]:
    return consistent_nodes(decision.record, plan.partition(decision.record.partition))


def _describe_decision(decision: Decision, plan: RebuildPlan) -> dict[str, Any]:
    record = decision.record
    return {
        "name": _name(decision),
        "id": record.repository,
        "partition": record.partition,
        "state": _state(decision),
        "generation": record.generation,
        "round_id": record.round_id,
        "refs_digest": record.refs_digest,
        "consistent": list(_consistent(decision, plan)),
        "inconsistent": sorted(record.inconsistent),
        "reason": decision.reason,
        "replicas": dict(decision.replica_states),
        "doubts": list(decision.doubts),
    }
