"""The settings of one node: every section and key there is, with its meaning, unit and default.

Ranges and what must hold between keys are in `config/checks.py`.
"""

from __future__ import annotations

from dataclasses import field
from pathlib import Path

from meshnode.base.quick_dataclass import dataclass


@dataclass(frozen=True, kw_only=True)
class NodeSettings:
    """`[node]`: who this node is and where its data lies."""

    id: str
    """Unique in the cluster; lower case letters, digits and '-'."""
    data: Path
    """Directory of repositories and keys; one node's alone."""
    zone: str = "default"
    """Failure domain; placement spreads replicas over zones."""
    weight: int = 100
    """Share of the placement, relative to the other nodes."""


@dataclass(frozen=True, kw_only=True)
class ListenSettings:
    """`[listen]`: addresses this node serves on."""

    grpc: str = "127.0.0.1:7777"
    """host:port of the gRPC server."""
    http: str = "127.0.0.1:7780"
    """host:port of the smart HTTP server."""
    grpc_url: str = ""
    """host:port under which other nodes reach the gRPC server; default: the same as `grpc`."""
    http_url: str = ""
    """URL under which clients reach the HTTP server; default: http:// or https://, and `http`."""
    http_cert_file: str = ""
    """PEM certificate chain for clients of the HTTP server, which then speaks HTTPS and nothing else."""
    http_key_file: str = ""
    """PEM private key of that certificate, mode 0600."""


@dataclass(frozen=True, kw_only=True)
class CatalogSettings:
    """`[catalog]`: the coordination store."""

    url: str
    """sqlite:///absolute/path/catalog.db (all nodes on one machine) or etcd://host:port,host:port."""
    ca_file: str = ""
    """etcd: PEM of the authority that signed the members' certificates; "" means no TLS."""
    cert_file: str = ""
    """etcd: PEM of this client's certificate, where the members ask for one."""
    key_file: str = ""
    """etcd: PEM of this client's private key."""
    username: str = ""
    """etcd: user, where authentication is on."""
    password_file: str = ""
    """etcd: file with the user's password, mode 0600."""
    prefix: str = "/meshnode/"
    """etcd: put before every key, so that several clusters can share one etcd."""
    deadline_ms: int = 2_000
    """One catalog request's time; three times the 0.63 s a leader change takes (measured). An answer of etcd may take half of it."""


@dataclass(frozen=True, kw_only=True)
class TlsSettings:
    """`[tls]`: TLS of the gRPC server and of calls to peers. All three or none."""

    cert_file: str = ""
    """PEM certificate chain of this node; also shown to peers (mutual TLS)."""
    key_file: str = ""
    """PEM private key, mode 0600."""
    ca_file: str = ""
    """PEM authorities that peers' certificates must come from."""
    is_plaintext_allowed: bool = False
    """Whether gRPC may listen beyond loopback without TLS (something else protects the network)."""


@dataclass(frozen=True, kw_only=True)
class AuthSettings:
    """`[auth]`: who may do what."""

    key_file: str = ""
    """PEM of this node's RSA-2048 key, made when the node is added to its cluster; default: <data>/node.pem."""
    anonymous_http: str = "none"
    """What HTTP clients without a token may do: "none", "read" or "write". Only on a loopback listener."""
    is_open_introspection: bool = False
    """Whether gRPC health and reflection answer without a token."""
    is_body_digest_required: bool = False
    """Whether unary calls of applications must carry the body's digest (nodes always do)."""
    skew_ms: int = 120_000
    """Clock difference allowed between caller and this node."""
    session_ms: int = 600_000
    """How long an application that asks for a session may read without signing each request; 0: it must sign them all."""


@dataclass(frozen=True, kw_only=True)
class PushSettings:
    """`[push]`: what a push may do and bring."""

    is_create_on_push: bool = False
    """Whether a push to a name that does not exist creates the repository."""
    is_fsck_objects: bool = True
    """Whether incoming objects are checked as `transfer.fsckObjects` does."""
    fsck_ignore: tuple[str, ...] = ("badTimezone", "missingSpaceBeforeDate", "zeroPaddedFilemode")
    """Message ids of git-fsck(1) that are let through, such as "zeroPaddedFilemode"."""
    pack_bytes_max: int = 4 << 30
    """Largest pack of one push."""
    object_bytes_max: int = 1 << 30
    """Largest object that git is to hold in memory for a push. A larger file may come whole, if it is no more than a hundred times its pack."""
    delta_depth_max: int = 1_000
    """Longest chain of deltas in a push; git makes 50 unless it is told otherwise."""
    commands_max: int = 250_000
    """Most references one push may change. Each takes about 1 KB of memory at the node that leads the push."""


@dataclass(frozen=True, kw_only=True)
class OperationSettings:
    """`[operations]`: what a write that makes objects by RPC (commit files, merge, rebase ...) may bring and do."""

    workshops_max: int = 64
    """Operations at once on this node that need git, the disk or more than 256 KiB; one more is refused."""
    file_bytes_max: int = 1 << 30
    """Largest file of one operation."""
    bytes_max: int = 4 << 30
    """All files of one operation together; no more than a push may bring."""
    actions_max: int = 10_000
    """Most files one operation may change. The directories on the way to them may have two million entries."""
    commits_max: int = 1_000
    """Most commits one operation may make: patches of a mailbox, commits of a rebase."""


@dataclass(frozen=True, kw_only=True)
class ImportSettings:
    """`[imports]`: Git servers elsewhere that administrators have this node fetch from."""

    allowed_networks: tuple[str, ...] = ()
    """Networks such as "10.1.0.0/16" that it may go to although they are private, loopback or link-local."""
    credentials_file: str = ""
    """Users and passwords for those servers, mode 0600: a line each, as "https://user:password@host"."""
    mirror_interval_ms: int = 300_000
    """Time from one look of a mirror at the server that it follows to the next."""


@dataclass(frozen=True, kw_only=True)
class RepositorySettings:
    """`[repositories]`: what becomes of repositories as wholes."""

    deleted_kept_ms: int = 604_800_000
    """How long a deleted repository can be brought back, a week; 0: it is removed at once. Holds for those deleted before too."""
    forget_after_ms: int = 0
    """How long catalog and disks keep word of a repository that is gone for good, a day at least; 0: for ever."""


@dataclass(frozen=True, kw_only=True)
class LimitSettings:
    """`[limits]`: bounds of work in progress."""

    packs_per_repository: int = 16
    """Upload-packs and receive-packs at once on one repository; more wait, then get 429. Listings of references have as many places again;
    over gRPC only those that begin in the first message, so not from a sidecar."""
    packs_per_node: int = 64
    """Upload-packs and receive-packs at once on the node."""
    queue_per_repository: int = 64
    """Requests waiting for a place or for the write slot of one repository; four times as many operations may wait for one reference."""
    queue_wait_ms: int = 30_000
    """How long one waits for a place before it is refused."""
    fetch_ms_max: int = 3_600_000
    """Longest fetch."""
    clone_cache_bytes: int = 1 << 30
    """Disk for packs that are kept a minute for others who clone the same; one over a quarter of it is made for each who
    asks. 0: each clone has its own."""
    disk_reserve_bytes: int = 256 << 20
    """Room that new objects and references may not take, at most a tenth of the disk: with it a full node still applies what it
    has voted for, is read from, and deletes. 0: none."""
    query_memory_bytes_max: int = 2 << 30
    """Memory of one git process that makes a diff, blame, archive or merge for the API; what needs more is refused. 0: any."""
    push_ms_max: int = 3_600_000
    """Longest push."""
    unary_ms_max: int = 60_000
    """Longest unary RPC, where the caller sets no shorter deadline."""
    drain_ms: int = 30_000
    """How long a stopping node waits for requests in flight, and a drained one lets go on what had begun."""


@dataclass(frozen=True, kw_only=True)
class ReplicationSettings:
    """`[replication]`: rounds, leases and repair."""

    grace_ms: int = 150
    """How long a round waits for further votes once it has a quorum; longer where quorums take long, up to six times this or four times what they take; where the node's own votes keep stalling, up to half of `prepared_age_ms`."""
    prepare_ms: int = 10_000
    """How long a round waits for votes after its objects are shipped; 1 ms more for every 4 references it changes."""
    connect_ms: int = 1_000
    """How long a peer may take to accept a connection before the next one is tried."""
    answer_first_ms: int = 3
    """How long a published write waits before it is applied, so that its answer goes out first. Whoever reads or writes
    the repository meanwhile applies it at once."""
    publish_ms: int = 10_000
    """How long the outcome of a publish is looked for before the answer is "unknown"."""
    prepared_age_ms: int = 5_000
    """Age at which a participant looks up what became of a prepared round."""
    lease_ms: int = 3_000
    """Life of a node's liveness lease; also how long a small write may take before its disk counts as stalled."""
    repair_slots: int = 4
    """Repairs at once on this node. After a start, four times as many that fetch nothing may run beside them."""
    repair_sweep_ms: int = 2_000
    """How often a node looks for repositories to repair, besides being told."""
    history_rounds: int = 1_000
    """Applied rounds each replica keeps: for peers to catch up from, for events, and to recognise a request key."""
    history_ms: int = 120_000
    """Where those are made in less time, it keeps the rounds of this long, up to 16 MiB of them (some 80,000 writes that share rounds)."""
    round_trip_interval_ms: int = 5_000
    """Time from one measurement of the round trip to each peer to the next."""
    round_trip_warn_ms: int = 5
    """Round trip to a peer from which on `cluster status` warns: each write waits for its farthest replica."""


@dataclass(frozen=True, kw_only=True)
class ScrubSettings:
    """`[scrub]`: looking for damage on the own disk."""

    interval_ms: int = 604_800_000
    """Time from one reading of every object to the next, a week; 0 means only on demand."""
    quick_interval_ms: int = 60_000
    """Time from one look at positions and references (no objects) to the next; 0 means only on demand."""
    bytes_per_s_max: int = 20 << 20
    """Average rate of the background reading: a fifth of what a slow disk gives, so that pushes hardly notice."""
    slots: int = 1
    """Replicas read at once, asked for or not."""


@dataclass(frozen=True, kw_only=True)
class UpkeepSettings:
    """`[upkeep]`: keeping replicas fast."""

    interval_ms: int = 300_000
    """Time from one look at replicas that were written to until the next; 0 means only on demand. Five minutes: a look costs a
    directory listing and 1 KiB a pack."""
    packs_min: int = 24
    """Packs of one replica from which on some are combined; twice as many while a node takes part in 20 writes a second. Each
    costs every lookup of an object a search."""
    slots: int = 1
    """Replicas worked on at once."""


@dataclass(frozen=True, kw_only=True)
class RebalanceSettings:
    """`[rebalance]`: moving replicas between nodes."""

    interval_ms: int = 1_000
    """Time from one look at moves under way to the next, at the node that plans."""
    partitions_at_once: int = 4
    """Partitions whose replicas are being filled at once; as many as one node repairs at once."""
    bytes_per_s_max: int = 50 << 20
    """Average rate at which this node takes in what fills it; half of what a slow network gives. 0: no bound."""
    replicas_per_s_max: int = 30
    """New replicas that this node begins to fill in a second: small ones cost processor time at each node, not bytes. 0: no bound."""
    share_percent: int = 10
    """Part of the time in which this node fills small replicas while it, or a node it fetches from, serves users; it waits 250 ms
    at most for that. 100: moves never give way."""
    drop_after_ms: int = 10_000
    """How long nobody may have read a copy that has left its partition before it goes; longer than others take to
    hear of the change."""
    usage_interval_ms: int = 60_000
    """Time from one look at the size of this node's replicas to the next."""


@dataclass(frozen=True, kw_only=True)
class BackupSettings:
    """`[backup]`: copies of the cluster outside of it, made by itself."""

    target: str = ""
    """Directory, the same one on every node, or bucket (s3://BUCKET/PREFIX, gs://..., az://...); "" means no backups."""
    interval_ms: int = 86_400_000
    """Time from the beginning of one backup to the next, a day; 0 means only on demand."""
    keep_ms: int = 2_592_000_000
    """How long backups are kept, 30 days; 0 means for ever."""
    bytes_per_s_max: int = 20 << 20
    """Average rate at which repositories are read, as that of scrubs; 0 means no bound."""
    pause_ms: int = 500
    """While a node takes writes, it rests so long after each repository and each 8 MiB that it gives a backup; 0 means never."""
    sample: int = 5
    """Repositories that are restored from each backup by git and compared, to see that it is good."""


@dataclass(frozen=True, kw_only=True)
class PositionSettings:
    """`[positions]`: the store of how far each user has come. All nodes of a cluster have the same one, or none."""

    url: str = ""
    """sqlite:///absolute/path (all nodes on one machine), redis://host:port, redis+sentinel://host:port,host:port/service or
    redis+cluster://host:port,host:port; rediss for TLS. "": a file beside the catalog where that is one, else none."""
    username: str = ""
    """Redis: user, where it has several."""
    password_file: str = ""
    """Redis: file with the password, mode 0600."""
    ca_file: str = ""
    """Redis with TLS: PEM of the authority that signed its certificate; "" means those the machine believes."""
    cert_file: str = ""
    """Redis with TLS: PEM of this client's certificate, where the server asks for one."""
    key_file: str = ""
    """Redis with TLS: PEM of this client's private key."""


@dataclass(frozen=True, kw_only=True)
class ReadSettings:
    """`[reads]`: how reads find out what is new enough."""

    by: str = "verified"
    """"verified": at or past everything that is committed, by the catalog. "position": at or past everything that the user
    wrote, saw or was told, at any replica that has got there; needs a store (`positions.url`)."""
    position_repositories: tuple[str, ...] = ()
    """Names or patterns ("team/*") of repositories that are read by position although `by` says otherwise."""
    avoid_ms: int = 30_000
    """How long a node asks another one last for reads that refused connections, failed or was slow; 0: never."""


@dataclass(frozen=True, kw_only=True)
class LogSettings:
    """`[log]`."""

    level: str = "info"
    """debug, info, warning or error."""
    file: str = ""
    """Where JSON lines go; "" means standard error."""
    file_bytes_max: int = 0
    """Size at which that file, or one that standard error leads to, becomes NAME.1, in place of the last such; 0 means never."""


@dataclass(frozen=True, kw_only=True)
class Config:
    """All settings of one node."""

    node: NodeSettings
    catalog: CatalogSettings
    listen: ListenSettings = field(default_factory=ListenSettings)
    tls: TlsSettings = field(default_factory=TlsSettings)
    auth: AuthSettings = field(default_factory=AuthSettings)
    push: PushSettings = field(default_factory=PushSettings)
    operations: OperationSettings = field(default_factory=OperationSettings)
    imports: ImportSettings = field(default_factory=ImportSettings)
    repositories: RepositorySettings = field(default_factory=RepositorySettings)
    limits: LimitSettings = field(default_factory=LimitSettings)
    replication: ReplicationSettings = field(default_factory=ReplicationSettings)
    scrub: ScrubSettings = field(default_factory=ScrubSettings)
    upkeep: UpkeepSettings = field(default_factory=UpkeepSettings)
    rebalance: RebalanceSettings = field(default_factory=RebalanceSettings)
    backup: BackupSettings = field(default_factory=BackupSettings)
    positions: PositionSettings = field(default_factory=PositionSettings)
    reads: ReadSettings = field(default_factory=ReadSettings)
    log: LogSettings = field(default_factory=LogSettings)
