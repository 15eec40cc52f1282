"""Brings a catalog that is there - restored from its backup, or made anew over full disks - to what a rebuild plan says.

    everything that the plan is about, with revisions --> what differs --> one compare-and-set for 64 keys at a time

Rule: nothing is written that the catalog says already, so a catalog that is as new as the disks stays as it is, and a run that
was interrupted is ended by the next. Whatever only a catalog has, configurations and applications for example, is kept.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from meshnode.base.errors import CatalogUnavailable, Corrupt, OutcomeUnknown
from meshnode.base.ids import NodeId, RepositoryId
from meshnode.base.quick_dataclass import dataclass
from meshnode.cli.local import Begin
from meshnode.cli.outcome import CommandError, ExitCode
from meshnode.cli.refill import BATCH, entries_of
from meshnode.core.cluster import ClusterSettings, decode_settings, encode_settings
from meshnode.core.joining import InvitationState, decode_invitation, encode_invitation
from meshnode.core.keys import (
    CLUSTER,
    CONFIGS,
    INVITATIONS,
    MIRROR_STATES,
    NAMES,
    NODES,
    PARTITIONS,
    POSITIONS,
    RECORDS,
    SETTINGS,
    config_key,
    mirror_key,
    node_key,
)
from meshnode.core.nodes import Node, decode_node, encode_node
from meshnode.core.partition import decode_partition, encode_partition
from meshnode.core.rebuild import RebuildPlan, Restored
from meshnode.core.record import decode_record, encode_record
from meshnode.core.repository_config import decode_repository_config, detached, encode_repository_config
from meshnode.core.shared_settings import SharedSettings, decode_shared_settings
from meshnode.engine.ground.ranges import read_all
from meshnode.ports import Catalog, Compare, Delete, Entry, Put


@dataclass(frozen=True, kw_only=True, slots=True)
class CatalogNow:
    """What a catalog says of its cluster."""

    settings: ClusterSettings
    nodes: dict[NodeId, Node]
    shared: SharedSettings | None
    restored: Restored
    entries: dict[str, Entry]
    """All that a plan may change, by key."""


async def read_now(catalog: Catalog, cluster_id: str) -> CatalogNow | None:
    """Read the catalog; None where it holds no cluster.

    Raises:
        CommandError: it belongs to another cluster, or was never completed.
        CatalogUnavailable: it cannot be reached. Corrupt: an entry cannot be read.
    """
    (settings, shared, positions) = await catalog.get([CLUSTER, SETTINGS, POSITIONS])
    if settings is None:
        return None
    known = decode_settings(settings.value)
    if known.cluster_id != cluster_id:
        raise CommandError(
            "the catalog belongs to another cluster",
            found=known.cluster_id,
            wanted=cluster_id,
            advice="name the directory of that cluster with --data, or remove that catalog for good first",
            exit_code=ExitCode.REFUSED,
        )
    prefixes = (RECORDS, NAMES, PARTITIONS, NODES, CONFIGS, MIRROR_STATES, INVITATIONS)
    found = {prefix: await read_all(catalog, prefix) for prefix in prefixes}
    partitions = [decode_partition(entry.value) for entry in found[PARTITIONS]]
    if len([one for one in partitions if one.family is None]) != known.partition_count:
        raise CommandError(
            "the catalog was never completed",
            advice="run `meshnode up` or `init-cluster` once more, then this",
            exit_code=ExitCode.REFUSED,
        )
    nodes = [decode_node(entry.value) for entry in found[NODES]]
    records = [decode_record(entry.value) for entry in found[RECORDS]]
    entries = {entry.key: entry for entry in (settings, *(entry for some in found.values() for entry in some))}
    entries |= {} if positions is None else {POSITIONS: positions}
    return CatalogNow(
        settings=known,
        nodes={node.node: node for node in nodes},
        shared=None if shared is None else decode_shared_settings(shared.value),
        restored=Restored(
            partitions=partitions,
            records={record.repository: record for record in records},
            mirrors=set(_mirrors(found[CONFIGS])),
        ),
        entries=entries if shared is None else entries | {SETTINGS: shared},
    )


def plan_writes(
    now: CatalogNow, plan: RebuildPlan, *, nodes: Sequence[Node], shared: SharedSettings | None
) -> list[Put | Delete]:
    """What must be written for the catalog to say what the plan says.

    `nodes` are those that were heard, with the keys they have now; `shared` the newest settings that one had noted.
    """
    is_newer = shared is not None and (now.shared is None or shared.version > now.shared.version)
    wanted = entries_of(plan, shared if is_newer else None)
    level = max(now.settings.format_level, plan.format_level)
    settings = replace(now.settings, format_level=level, replication_factor=plan.replication_factor)
    if settings != now.settings:  # raised since the backup
        wanted[CLUSTER] = encode_settings(settings)
    for node in nodes:
        listed = now.nodes.get(node.node)
        if listed is None:
            wanted[node_key(node.node)] = encode_node(node)
        elif listed.public_keys[:1] != node.public_keys:
            wanted[node_key(node.node)] = encode_node(replace(listed, public_keys=node.public_keys))
    gone = [key for key in now.entries if key.startswith(NAMES) and key not in wanted]
    gone += [key for key in (POSITIONS,) if key in now.entries]  # of an epoch that may have ended since the backup
    changed = [key for key, value in wanted.items() if key not in now.entries or _plain(now.entries[key]) != value]
    return [
        *(_revocations(now) if changed else ()),
        *_detachments(now, plan),
        *(Delete(key) for key in gone),
        *(Put(key, wanted[key]) for key in changed),
    ]


def _revocations(now: CatalogNow) -> Iterator[Put]:
    """What was open at a backup may have been used or revoked since. To be written first, like `_detachments`."""
    for key, entry in now.entries.items():
        if key.startswith(INVITATIONS) and (found := decode_invitation(entry.value)).state is InvitationState.OPEN:
            yield Put(key, encode_invitation(replace(found, state=InvitationState.REVOKED)))


def _mirrors(configs: Sequence[Entry]) -> Iterator[RepositoryId]:
    for entry in configs:
        with suppress(Corrupt):  # no node follows what it cannot read
            if decode_repository_config(entry.value).mirror_of:
                yield RepositoryId(entry.key.removeprefix(CONFIGS))


def _detachments(now: CatalogNow, plan: RebuildPlan) -> Iterator[Put | Delete]:
    """To be written before the records: after them, a second run would see no reason."""
    for repository in (one.record.repository for one in plan.decisions if one.is_detached):
        entry = now.entries[config_key(repository)]
        yield Delete(mirror_key(repository))
        yield Put(entry.key, encode_repository_config(detached(decode_repository_config(entry.value))))


async def write_changes(catalog: Catalog, now: CatalogNow, writes: Sequence[Put | Delete], *, begin: Begin) -> int:
    """Write what `plan_writes` found; how many keys.

    Raises:
        CatalogUnavailable: somebody else writes to the catalog, or it is not known whether it took everything: run again.
    """
    if writes:
        await begin()
    for start in range(0, len(writes), BATCH):
        batch = writes[start : start + BATCH]
        compares = [Compare(one.key, now.entries[one.key].revision if one.key in now.entries else 0) for one in batch]
        try:
            revision = await catalog.transact(compares, batch)
        except OutcomeUnknown as error:
            raise CatalogUnavailable("it is not known whether the catalog took everything", written=start) from error
        if revision is None:
            raise CatalogUnavailable("the catalog changed meanwhile; are all nodes stopped?", written=start)
    return len(writes)


def _plain(entry: Entry) -> bytes:
    """An entry as this version would write it."""
    if entry.key.startswith(RECORDS):
        return encode_record(decode_record(entry.value))
    if entry.key.startswith(PARTITIONS):
        return encode_partition(decode_partition(entry.value))
    return entry.value
