"""What a seed stands for: the cluster, the weather, the faults and the operations of one run, all decided before it.

A plan is data, so that a failing run can be tried again with a part of its faults and operations left out.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from random import Random
from typing import Final

FAULTS_MS: Final = 8_000
"""Virtual time in which faults begin and clients begin operations; after it everything must heal."""
STABLE_REPOSITORIES_MAX: Final = 3
CHURN_NAMES: Final = ("churn/a", "churn/b", "churn/c")
CONFIGURATIONS_FROM: Final = 500
"""Number of the first operation that configures; there are never as many others."""
REFS: Final = ("refs/heads/main", "refs/heads/topic", "refs/tags/v1")

FAULT_KINDS: Final = (
    "crash",
    "crash_at_step",
    "pause",
    "cut",
    "isolate",
    "one_way_isolate",
    "split",
    "catalog_cut",
    "catalog_deaf",
    "catalog_storm",
    "full_disk",
    "clock_step",
    "slow_disk",
    "power_loss",
    "power_loss_everywhere",
    "lost_disk",
    "torn_record",
    "full_at_step",
    "drain",
    "stop",
    "move",
    "leave",
)

READ_REPLICAS: Final = "read_replicas"
"""An order about read replicas. Drawn apart from the others, so that seeds from before it keep their plans."""

CONFIGURE: Final = "configure"
"""An operation that configures a repository. Drawn apart, too."""

OWN_FACTOR: Final = "own factor"
"""An order about a repository's number of replicas. Drawn apart, too."""
OWN_FACTORS_FROM: Final = 600
OWN_FACTORS: Final = (3, 5, 5, 0)
"""Not 1: a run may lose a disk."""

POSITIONS_FROM: Final = 8_000_000
"""Seeds from here on have users whose reads follow their positions. Others keep the plans that they always had."""
USER_READ: Final = "user read"
USER_PUSH: Final = "user push"
USER_TOLD: Final = "user told"
USERS_FROM: Final = 700
"""Number of the first operation of a user."""
POSITION_FAULTS: Final = (
    "positions_cut",
    "positions_cut",
    "positions_paused",
    "positions_slow",
    "positions_emptied",
    "positions_gone_back",
)

CROWDS_FROM: Final = 9_000_000
"""Seeds from here on have crowds that push to one repository at once. Others keep the plans that they always had."""
CROWD_FROM: Final = 800
"""Number of the first operation of a crowd."""
CROWD_REFS: Final = (*REFS, *(f"refs/heads/crowd/{number}" for number in range(8)))

STALLS_FROM: Final = 10_000_000
"""Seeds from here on have crowds, and disks that hang. Others keep the plans that they always had."""
UPLOADS_FROM: Final = 11_000_000
"""Seeds from here on have pushes that take seconds to come."""
STALLS_STRETCH: Final = 3
"""Their time of faults is so much longer: it takes seconds until a disk counts as stalled, and more until a push leaves it."""
UPHEAVALS_FROM: Final = 12_000_000
"""Seeds from here on have that longer time full of faults: members come and go, and replicas rot while they serve."""
UPHEAVAL_KINDS: Final = ("move", "leave", READ_REPLICAS, "rot", "scrub", "hanging_disk")
UPHEAVAL_OPERATIONS_FROM: Final = 100
CHURN_KINDS: Final = ("create", "fork", "fork", "rename", "delete", "delete", "churn_push", OWN_FACTOR)
RELAYS_FROM: Final = 13_000_000
"""Seeds from here on have clients that write again at once through another node, to several repositories, while drafts are slow."""

LOSING: Final = {"lost_disk", "torn_record", "rot"}
"""Faults that take what a node has promised to keep. One node of a run meets them all: what a quorum holds is safe
only while fewer disks than that are lost."""

OPERATION_KINDS: Final = (
    ("push", 30),
    ("push_two", 8),
    ("push_atomic", 5),
    ("push_delete", 4),
    ("update", 8),
    ("force", 5),
    ("read", 26),
    ("read_at_least", 8),
    ("read_any", 5),
    ("create", 5),
    ("fork", 4),
    ("rename", 4),
    ("delete", 4),
    ("churn_push", 6),
)


@dataclass(frozen=True, kw_only=True)
class Weather:
    """Chances of small mishaps during the whole time of faults; each is per message or per request."""

    delay_ms_max: int = 5
    straggler: float = 0.0
    """A message takes up to two seconds."""
    loss: float = 0.0
    duplicate: float = 0.0
    catalog_refused: float = 0.0
    catalog_lost: float = 0.0
    """Unknown, never landed."""
    catalog_hidden: float = 0.0
    """Unknown, landed."""
    catalog_late: float = 0.0
    """Unknown, lands later: after a while, or right after the next write to the record."""
    catalog_slow: float = 0.0
    watch_slow: float = 0.0
    """A hint takes up to eight seconds."""
    disk_slow: float = 0.0


CALM: Final = Weather()


@dataclass(frozen=True, kw_only=True)
class Fault:
    """Something that happens to nodes at a time and is over after a while."""

    at_ms: int
    kind: str
    nodes: tuple[str, ...]
    duration_ms: int
    detail: int = 0


@dataclass(frozen=True, kw_only=True)
class Operation:
    """One wish of one client, at a time or as soon after it as the client is free."""

    number: int
    at_ms: int
    client: int
    kind: str
    repository: int
    ref: int
    node: int
    choice: int
    """Whatever else is to be decided: an old value, a second reference, a new name."""
    is_repeated: bool
    """Whether the client tries again where the first answer did not come."""


@dataclass(frozen=True, kw_only=True)
class Plan:
    """One run."""

    seed: int
    nodes: tuple[str, ...]
    factor: int
    repositories: tuple[str, ...]
    clients: int
    weather: Weather
    faults: tuple[Fault, ...]
    operations: tuple[Operation, ...]
    drained: str = ""
    """A node that stays drained when all faults have ended, "" for none."""
    has_positions: bool = False
    """Whether there are users whose reads follow their positions."""
    has_stalls: bool = False
    """Whether disks may hang, and nodes watch for that."""
    has_uploads: bool = False
    """Whether most pushes are megabytes that take seconds to come."""
    has_upheavals: bool = False
    """Whether the next fault comes before the last one is got over."""
    search_slow: float = 0.0
    """The chance that a look through a replica's history, which drafts wait for, takes up to a third of a second."""
    dead: str = ""
    """A node that dies when the faults end and must be removed before it comes back, "" for none."""

    @property
    def faults_ms(self) -> int:
        """The time of faults."""
        return FAULTS_MS * STALLS_STRETCH if self.has_stalls or self.has_uploads or self.has_upheavals else FAULTS_MS

    def with_parts(self, faults: tuple[Fault, ...], operations: tuple[Operation, ...]) -> Plan:
        """The same run with other faults and operations."""
        return replace(self, faults=faults, operations=operations)


def make_plan(seed: int) -> Plan:
    """Draw a plan. The same seed gives the same plan, on every machine."""
    plan = _make_plan(seed)
    if seed < POSITIONS_FROM:
        return plan
    if seed < CROWDS_FROM:
        return _with_positions(plan)
    if seed < UPLOADS_FROM:
        return _with_crowds(plan) if seed < STALLS_FROM else _with_stalls(_with_crowds(plan), plan.operations)
    if seed < RELAYS_FROM:
        return _with_uploads(plan) if seed < UPHEAVALS_FROM else _with_upheavals(plan)
    return _with_relays(plan)


def _with_relays(plan: Plan) -> Plan:
    """The same faults with clients that each keep to a branch, and change the node after every write."""
    chance = Random(f"relays {plan.seed}")
    clients = len(CROWD_REFS)
    relays: list[Operation] = []
    for _ in range(chance.randint(2, 4)):
        at_ms, node = chance.randint(0, FAULTS_MS - 500), chance.randrange(len(plan.nodes))
        repositories = chance.choice((1, len(plan.repositories)))
        for client in chance.sample(range(clients), k=chance.randint(3, 6)):
            relays += [
                Operation(
                    number=CROWD_FROM + len(relays) + step,
                    at_ms=at_ms,
                    client=client,
                    kind=chance.choices(("push", "push_delete", "update", "force", CONFIGURE), (10, 2, 3, 4, 1))[0],
                    repository=client % repositories,
                    ref=client,
                    node=(node + chance.randrange(2) * bool(step)) % len(plan.nodes),
                    choice=3 * chance.randrange(1 << 14) + (chance.random() < 0.2),  # mostly without a read before
                    is_repeated=chance.random() < 0.4,
                )
                for step in range(chance.randint(2, 6))
            ]
    return replace(plan, clients=clients, operations=tuple(relays), search_slow=chance.choice((0.0, 0.2, 0.5)))


def _with_upheavals(plan: Plan) -> Plan:
    """The same cluster with three times the operations, often with crowds too, and five times the faults."""
    chance = Random(f"upheavals {plan.seed}")
    if chance.random() < 0.5:
        plan = _with_crowds(plan)
    more = [one for _ in range(2) for one in _operations(chance, plan.nodes, plan.repositories, plan.clients)]
    more = [replace(one, number=number) for number, one in enumerate(more, UPHEAVAL_OPERATIONS_FROM)]
    if chance.random() < 0.5:
        more = [replace(one, kind=chance.choice(CHURN_KINDS)) for one in more]
    operations = [replace(one, at_ms=one.at_ms * STALLS_STRETCH) for one in (*plan.operations, *more)]
    kinds = [*chance.sample(UPHEAVAL_KINDS, k=3), *chance.sample(FAULT_KINDS, k=chance.randint(1, 4))]
    unlucky = chance.choice(plan.nodes)
    faults = [_fault(chance, chance.choice(kinds), plan.nodes, unlucky) for _ in range(chance.randint(10, 30))]
    faults = [
        replace(one, at_ms=chance.choice((one.at_ms * STALLS_STRETCH, chance.choice(operations).at_ms)))
        for one in faults
    ]
    faults.sort(key=lambda fault: fault.at_ms)
    is_spare = len(plan.nodes) > plan.factor and not plan.drained
    dead = unlucky if is_spare and chance.random() < 0.5 else ""
    if not dead and LOSING.intersection(kinds) == {"rot"}:  # at two nodes at once, of which a partition has three
        second = chance.choice(plan.nodes)
        faults += [replace(one, nodes=(second,)) for one in faults if one.kind == "rot"]
    return replace(
        plan,
        has_upheavals=True,
        has_stalls="hanging_disk" in kinds,
        dead=dead,
        faults=tuple(faults),
        operations=tuple(operations),
    )


def upload_ms(operation: Operation) -> int:
    """How long a push takes to come, in a plan that `has_uploads`; 0: it is there at once."""
    return (0, 1_200, 2_500, 5_000)[operation.choice // 10 % 4]


def _with_uploads(plan: Plan) -> Plan:
    """The same run over a longer time, with nodes that are cut off for a moment: while a long push comes, or when it is answered."""
    chance = Random(f"uploads {plan.seed}")
    operations = [replace(one, at_ms=one.at_ms * STALLS_STRETCH) for one in plan.operations]
    faults = [replace(one, at_ms=one.at_ms * STALLS_STRETCH) for one in plan.faults if chance.random() < 0.5]
    for push in operations:
        if "push" not in push.kind or not upload_ms(push) or chance.random() < 0.5:
            continue
        entry, ends_ms, is_early = plan.nodes[push.node % len(plan.nodes)], upload_ms(push), chance.random() < 0.5
        for node in (node for node in plan.nodes if node != entry):
            at_ms = chance.randint(0, ends_ms - 500) if is_early else ends_ms + 2 * plan.weather.delay_ms_max
            way = (entry, node) if is_early else (node, entry)
            faults.append(Fault(at_ms=push.at_ms + at_ms, kind="cut", nodes=way, duration_ms=450))
    faults.sort(key=lambda fault: fault.at_ms)
    return replace(plan, has_uploads=True, faults=tuple(faults), operations=tuple(operations))


def _with_stalls(plan: Plan, others: tuple[Operation, ...]) -> Plan:
    """The same run over a longer time, with disks that hang; mostly from the moment at which an operation begins."""
    chance = Random(f"stalls {plan.seed}")
    operations = [replace(one, at_ms=one.at_ms * STALLS_STRETCH) for one in dict.fromkeys((*others, *plan.operations))]
    faults = [replace(one, at_ms=one.at_ms * STALLS_STRETCH) for one in plan.faults if chance.random() < 0.5]
    stalls = [
        Fault(
            at_ms=chance.choice(operations).at_ms + chance.choice((0, 3, 10, 30, 1_000)),
            kind="hanging_disk",
            nodes=tuple(chance.sample(plan.nodes, k=chance.choice((1, 1, 1, 2, len(plan.nodes))))),
            duration_ms=chance.choice((2_000, 4_500, 5_500, 7_000, 12_000)),
        )
        for _ in range(chance.randint(1, 4))
    ]
    return replace(
        plan,
        has_stalls=True,
        weather=plan.weather if chance.random() < 0.5 else CALM,
        faults=(*faults, *stalls),
        operations=tuple(operations),
    )


def _with_crowds(plan: Plan) -> Plan:
    """The same faults with many clients that push at once, mostly through one node, to branches of their own or to one."""
    chance = Random(f"crowds {plan.seed}")
    clients = 12
    crowd: list[Operation] = []
    for _ in range(chance.randint(3, 8)):
        at_ms, node, repository = chance.randint(0, FAULTS_MS - 500), chance.randrange(2 * len(plan.nodes)), 0
        spread_ms = chance.choice((0, 2, 30))
        for client in chance.sample(range(clients), k=chance.randint(3, clients)):
            crowd.append(
                Operation(
                    number=CROWD_FROM + len(crowd),
                    at_ms=at_ms + chance.randint(0, spread_ms),
                    client=client,
                    kind=chance.choices(("push", "push_two", "push_atomic", "read"), (20, 2, 2, 4))[0],
                    repository=repository,
                    ref=chance.randrange(len(CROWD_REFS)) if chance.random() < 0.8 else 0,
                    node=node if chance.random() < 0.8 else chance.randrange(2 * len(plan.nodes)),
                    choice=chance.randrange(1 << 16),
                    is_repeated=chance.random() < 0.4,
                )
            )
    others = plan.operations if chance.random() < 0.4 else ()
    return replace(plan, clients=clients, operations=(*others, *crowd))


def _with_positions(plan: Plan) -> Plan:
    """The same run with users, and with faults of the store that keeps their positions."""
    chance = Random(f"positions {plan.seed}")
    faults = [
        Fault(
            at_ms=chance.randint(0, FAULTS_MS),
            kind=chance.choice(POSITION_FAULTS),
            nodes=tuple(chance.sample(plan.nodes, k=1)),
            duration_ms=chance.choice((5, 300, 1_000, 3_000, 6_000)),
            detail=chance.randint(0, 400),
        )
        for _ in range(chance.randint(0, 4))
    ]
    behind = [  # nodes that users reach, and writes do not
        Fault(
            at_ms=chance.randint(0, FAULTS_MS),
            kind="isolate",
            nodes=tuple(chance.sample(plan.nodes, k=1)),
            duration_ms=chance.choice((1_000, 3_000, 6_000)),
        )
        for _ in range(chance.randint(1, 3))
    ]
    kinds = (USER_READ, USER_READ, USER_READ, USER_READ, USER_PUSH, USER_PUSH, USER_TOLD)
    bursts = [chance.randint(0, FAULTS_MS - 500) for _ in range(4)]  # one after the other, as fast as answers come
    users = [
        Operation(
            number=USERS_FROM + number,
            at_ms=chance.choice(bursts) if chance.random() < 0.7 else chance.randint(0, FAULTS_MS),
            client=chance.randrange(plan.clients),
            kind=chance.choice(kinds),
            repository=chance.randrange(len(plan.repositories)),
            ref=0,
            node=chance.randrange(len(plan.nodes)),
            choice=0,
            is_repeated=False,
        )
        for number in range(chance.randint(30, 90))
    ]
    others = plan.operations if chance.random() < 0.3 else ()
    return replace(
        plan,
        has_positions=True,
        weather=plan.weather if chance.random() < 0.5 else CALM,
        faults=(*(plan.faults if chance.random() < 0.3 else ()), *behind, *faults),
        operations=(*others, *users),
    )


def _make_plan(seed: int) -> Plan:
    chance = Random(f"plan {seed}")
    count = chance.choice((3, 3, 4, 4, 5, 5, 7))
    nodes = tuple(f"n{number}" for number in range(1, count + 1))
    factor = 5 if count >= 5 and chance.random() < 0.5 else 3
    repositories = tuple(f"stable/r{number}" for number in range(chance.randint(1, STABLE_REPOSITORIES_MAX)))
    clients = chance.randint(2, 5)
    drained = chance.choice(nodes) if chance.random() < 0.1 else ""
    return Plan(
        drained=drained,
        seed=seed,
        nodes=nodes,
        factor=factor,
        repositories=repositories,
        clients=clients,
        weather=_weather(chance),
        faults=tuple(
            sorted(
                [*_faults(chance, nodes), *_read_replica_orders(Random(f"read replicas {seed}"), nodes)],
                key=lambda fault: fault.at_ms,
            )
        ),
        operations=(
            *_operations(chance, nodes, repositories, clients),
            *_configurations(Random(f"configurations {seed}"), nodes, repositories, clients),
            *_own_factors(Random(f"own factors {seed}"), nodes, repositories, clients),
        ),
    )


def _weather(chance: Random) -> Weather:
    def sometimes(*values: float) -> float:
        return chance.choice((0.0, 0.0, *values))

    return Weather(
        delay_ms_max=chance.choice((2, 5, 20, 60)),
        straggler=sometimes(0.01, 0.05),
        loss=sometimes(0.01, 0.05),
        duplicate=sometimes(0.05, 0.3),
        catalog_refused=sometimes(0.02, 0.1),
        catalog_lost=sometimes(0.03, 0.1),
        catalog_hidden=sometimes(0.03, 0.1),
        catalog_late=sometimes(0.05, 0.2),
        catalog_slow=sometimes(0.02, 0.1),
        watch_slow=sometimes(0.1, 0.5),
        disk_slow=sometimes(0.02, 0.1),
    )


def _faults(chance: Random, nodes: tuple[str, ...]) -> list[Fault]:
    kinds = chance.sample(FAULT_KINDS, k=chance.randint(1, 5))
    unlucky = chance.choice(nodes)
    return [_fault(chance, chance.choice(kinds), nodes, unlucky) for _ in range(chance.randint(1, 7))]


def _fault(chance: Random, kind: str, nodes: tuple[str, ...], unlucky: str) -> Fault:
    amount = chance.randint(1, len(nodes) - 1) if kind == "split" else 2 if kind == "cut" else 1
    return Fault(
        at_ms=chance.randint(0, FAULTS_MS),
        kind=kind,
        nodes=(unlucky,) if kind in LOSING else tuple(chance.sample(nodes, k=amount)),
        duration_ms=chance.choice((50, 300, 1_000, 3_000, 6_000)),
        detail=chance.randint(0, 40),
    )


def _read_replica_orders(chance: Random, nodes: tuple[str, ...]) -> list[Fault]:
    """Orders about read replicas, in half of the runs that have nodes to spare."""
    if len(nodes) < 4 or chance.random() < 0.5:
        return []
    return [
        Fault(
            at_ms=chance.randint(0, FAULTS_MS // 2),
            kind=READ_REPLICAS,
            nodes=(nodes[0],),
            duration_ms=0,
            detail=chance.randint(0, 40),
        )
        for _ in range(chance.randint(1, 4))
    ]


def _configurations(
    chance: Random, nodes: tuple[str, ...], repositories: tuple[str, ...], clients: int
) -> list[Operation]:
    """Changes of what writes to repositories may do, in a quarter of the runs."""
    if chance.random() < 0.75:
        return []
    return [
        Operation(
            number=CONFIGURATIONS_FROM + number,
            at_ms=chance.randint(0, FAULTS_MS),
            client=chance.randrange(clients),
            kind=CONFIGURE,
            repository=chance.randrange(len(repositories)),
            ref=0,
            node=chance.randrange(2 * len(nodes)),
            choice=chance.randrange(1 << 16),
            is_repeated=chance.random() < 0.4,
        )
        for number in range(chance.randint(4, 30))
    ]


def _own_factors(
    chance: Random, nodes: tuple[str, ...], repositories: tuple[str, ...], clients: int
) -> list[Operation]:
    """Orders about one repository's replicas, in a third of the runs."""
    if chance.random() < 0.67:
        return []
    return [
        Operation(
            number=OWN_FACTORS_FROM + number,
            at_ms=chance.randint(0, FAULTS_MS),
            client=chance.randrange(clients),
            kind=OWN_FACTOR,
            repository=chance.randrange(len(repositories)),
            ref=0,
            node=chance.randrange(2 * len(nodes)),
            choice=chance.randrange(1 << 16),
            is_repeated=chance.random() < 0.6,
        )
        for number in range(chance.randint(1, 5))
    ]


def _operations(chance: Random, nodes: tuple[str, ...], repositories: tuple[str, ...], clients: int) -> list[Operation]:
    kinds = [kind for kind, _ in OPERATION_KINDS]
    weights = [weight for _, weight in OPERATION_KINDS]
    hot = chance.random() < 0.5
    bursts = [chance.randint(0, FAULTS_MS - 500) for _ in range(chance.randint(1, 4))] if chance.random() < 0.6 else []
    return [
        Operation(
            number=number,
            at_ms=chance.choice(bursts) + chance.randint(0, 300) if bursts else chance.randint(0, FAULTS_MS),
            client=number % clients,
            kind=chance.choices(kinds, weights)[0],
            repository=0 if hot else chance.randrange(len(repositories)),
            ref=chance.choice((0, 0, 1, 2)),
            node=chance.randrange(2 * len(nodes)),
            choice=chance.randrange(1 << 16),
            is_repeated=chance.random() < 0.4,
        )
        for number in range(1, chance.randint(15, 45))
    ]
