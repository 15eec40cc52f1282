"""Every key of the catalog, in one table, and the form that all their values have in common.

    key                              value
    cluster                          ClusterSettings (core/cluster.py): id, format level, partition count, factor
    settings                         SharedSettings (core/shared_settings.py): what is set for all nodes
    settings/positions               PositionAgreement (core/position_agreement.py): whether positions of users are believed
    settings/avoided/<node>          AvoidOrder (core/avoided.py): reads go round the node; bound to a lease
    nodes/<node>                     Node (core/nodes.py): urls, zone, weight, wanted state, public keys
    online/<node>                    OnlineNode (core/nodes.py), bound to the node's lease
    applications/<application>       Application (core/applications.py): role, public keys
    partitions/<number, 5 digits>    Partition (core/partition.py)
    records/<repository id>          Record (core/record.py)
    names/<repository name>          the id of the repository that has the name
    requests/<SHA-256>               RequestMark: the round of a request that changed names (core/request_marks.py)
    configs/<repository id>          RepositoryConfig (core/repository_config.py); no entry: writes may do whatever there is
    deleted/<repository id>          SoftDelete (core/soft_delete.py): a deleted repository that can be brought back
    families/<repository id>         the partition that the fork family of this root has for itself (core/families.py)
    mirrors/<repository id>          MirrorState (core/mirrors.py): how a repository that follows another server fares
    forks/<repository id>            fork mark: its revision says when the fork family of this root grew
    forgetting                       Forgetting (core/forgetting.py): which records of deleted repositories are old, or may be gone
    upkeep/<repository id>           the node whose replica is being optimised, bound to a lease
    invitations/<16 hex digits>      Invitation (core/joining.py): what a new machine may become, once
    rotations/<node>                 RotationTimes (core/rotation.py): when the node's rotation of its key goes on
    listings/<number, 5 digits>      listing mark: its revision says when a record came to list a node of a move's target
    spent/<SHA-256>                  a token for any node that was used to write, bound to a lease (rpc/pipeline/spent_tokens.py)
    usage/<node>                     NodeUsage (core/control.py): what the node's replicas take on its disk
    round_trips/<node>               RoundTripReport (core/round_trips.py): how far its peers are, in the node's words
    health/<node>                    NodeHealth (core/node_health.py): what is wrong with the node and its copies, in its words
    moves/control                    MoveControl (core/control.py): whether moves are paused
    moves/planner                    who plans now, bound to that node's lease
    moves/progress                   MoveProgress (core/control.py): how far moves are, in the planner's words
    backups/report                   BackupReport (core/backup_report.py): what became of the last backup
    backups/runner                   who makes one now, bound to that node's lease
    audit/head                       AuditHead: number of the next administrative action, and of the oldest one kept
    audit/entries/<number>           AuditEntry (core/audit.py): who did what, and how it ended

Values are JSON so that an operator can read them with the catalog's own tools. A decoder refuses what it does
not know with `Corrupt`; what may be written is the business of `core/formats.py`.
"""

from __future__ import annotations

from typing import Any, Final

from meshnode.base.ids import NodeId, PartitionId, RepositoryId, RepositoryName
from meshnode.base.quick_json import format_json

DECODED_MAX: Final = 1_024
"""Values of one kind whose meaning is kept in memory: the same bytes are read again and again, by every verified
read and every sweep. What is kept is a few kilobytes each and never changes."""

CLUSTER: Final = "cluster"
SETTINGS: Final = "settings"
POSITIONS: Final = "settings/positions"
"""Key of what nodes agreed on about positions. Below the settings, which every node follows: one that keeps no
positions must hear that others do."""
AVOIDED: Final = "settings/avoided/"
"""Keys of the nodes that administrators want spared. Below the settings, so that every node hears of it at once."""
NODES: Final = "nodes/"
ONLINE: Final = "online/"
APPLICATIONS: Final = "applications/"
PARTITIONS: Final = "partitions/"
RECORDS: Final = "records/"
NAMES: Final = "names/"
REQUESTS: Final = "requests/"
CONFIGS: Final = "configs/"
SOFT_DELETED: Final = "deleted/"
FAMILIES: Final = "families/"
FORKS: Final = "forks/"
FORGETTING: Final = "forgetting"
MIRROR_STATES: Final = "mirrors/"
UPKEEP: Final = "upkeep/"
INVITATIONS: Final = "invitations/"
ROTATIONS: Final = "rotations/"
LISTINGS: Final = "listings/"
SPENT: Final = "spent/"
USAGE: Final = "usage/"
ROUND_TRIPS: Final = "round_trips/"
NODE_HEALTH: Final = "health/"
MOVE_CONTROL: Final = "moves/control"
MOVE_PLANNER: Final = "moves/planner"
MOVE_PROGRESS: Final = "moves/progress"
BACKUP_REPORT: Final = "backups/report"
BACKUP_RUNNER: Final = "backups/runner"
AUDIT_HEAD: Final = "audit/head"
AUDIT_ENTRIES: Final = "audit/entries/"


def node_key(node: NodeId) -> str:
    """Key of a node's entry."""
    return NODES + node


def avoided_key(node: NodeId) -> str:
    """Key of an order to avoid a node."""
    return AVOIDED + node


def online_key(node: NodeId) -> str:
    """Key that lives as long as the node's lease."""
    return ONLINE + node


def application_key(application: str) -> str:
    """Key of an application's entry."""
    return APPLICATIONS + application


def partition_key(partition: PartitionId) -> str:
    """Key of a partition; the number has five digits so that a range comes in order."""
    return f"{PARTITIONS}{partition:05d}"


def upkeep_key(repository: RepositoryId) -> str:
    """Key that says whose replica is being optimised."""
    return UPKEEP + repository


def config_key(repository: RepositoryId) -> str:
    """Key of a repository's own configuration."""
    return CONFIGS + repository


def soft_delete_key(repository: RepositoryId) -> str:
    """Key of what is kept of a deleted repository."""
    return SOFT_DELETED + repository


def mirror_key(repository: RepositoryId) -> str:
    """Key of what is told of a mirror."""
    return MIRROR_STATES + repository


def family_key(root: RepositoryId) -> str:
    """Key of the partition that a fork family has for itself; its value is the number in ASCII."""
    return FAMILIES + root


def fork_mark_key(root: RepositoryId) -> str:
    """Key of a fork family's mark; only its revision says anything."""
    return FORKS + root


def record_key(repository: RepositoryId) -> str:
    """Key of a repository's record."""
    return RECORDS + repository


def name_key(name: RepositoryName) -> str:
    """Key that a repository's name reserves; its value is the repository id in ASCII."""
    return NAMES + name


def listing_key(partition: PartitionId) -> str:
    """Key of a partition's listing mark; only its revision says anything."""
    return f"{LISTINGS}{partition:05d}"


def round_trips_key(node: NodeId) -> str:
    """Key of the round trips to its peers that a node reports."""
    return ROUND_TRIPS + node


def node_health_key(node: NodeId) -> str:
    """Key of what a node says is wrong with it."""
    return NODE_HEALTH + node


def usage_key(node: NodeId) -> str:
    """Key of what a node says of its disk."""
    return USAGE + node


def encode_json(raw: dict[str, Any]) -> bytes:
    """A catalog value."""
    return format_json(raw)
