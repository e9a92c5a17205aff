"""Simulation profiles, and the setup and fault schedule that a seed draws from one."""

import random
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from raftlock_wire.limits import LEADER_PREFERENCES

FAULTS_US = 25_000_000
"""Faults occur in the first 25 simulated seconds. After that, the cluster must recover."""
NAMES_MAX = 3
"""The most names that a simulated client asks for at once."""
HTTP_SHARE = 0.25
"""The fraction of a profile's clients that call gateways instead of nodes."""
ETCD_SHARE = 0.5
"""The fraction of seeds in which etcd's clients work beside the native ones."""
GATEWAY_FAULTS = {
    "gateway_dies": 3,
    "gateway_stops": 1,
    "gateway_pauses": 4,
    "gateway_cut": 3,
    "slow_gateway": 2,
}
"""Every profile has these beside its own."""
PREFERENCES_SHARE = 0.25
"""The fraction of seeds in which nodes have a `leader_preference`."""
RATE_SPREAD = 0.005
"""Clocks differ by up to 1 % in rate (guarantee 10)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Fault:
    """One scheduled fault.

    `pick`, `amount` and `way`, each in [0, 1), select target, severity and variant.
    """

    at_us: int
    kind: str
    pick: float
    amount: float
    way: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Profile:
    """The weights of the fault kinds, and the ranges that a seed draws from."""

    weights: Mapping[str, int]
    gap_us: tuple[int, int] = (150_000, 2_000_000)
    clients: tuple[int, int] = (8, 16)
    extreme_clocks: bool = False
    spares: int = 0
    mixed: float = 0.0
    """The fraction of seeds that run two builds in a rolling upgrade."""
    busy: bool = False
    """Whether clients send several times as often, against request budgets small enough to be reached."""
    hoarders: int = 0
    """The number of clients that sometimes take several locks at once, and renew them in one request."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Setup:
    """The initial conditions and the fault schedule of one seed."""

    nodes: int
    spares: int
    node_rates: tuple[float, ...]
    client_rates: tuple[float, ...]
    logged_renewal_ttl_ms: int
    segment_size: int
    snapshot_log_size: int
    compact_keep_size: int
    resources: int
    busy: bool
    hoarders: int
    bounds_small: bool
    next_build: tuple[bool, ...]
    """Whether each node starts with the newer of two builds.

    Empty if the run has only one build.
    """
    faults: tuple[Fault, ...]
    before_claims: bool = False
    """Whether the older of two builds is the last without claims, and the newer one is this build."""
    claims_share: float = 0.0
    """The fraction of acquires that ask for more than one exclusive name."""
    watchers: int = 0
    gateway_rates: tuple[float, ...] = ()
    http_callers: int = 0
    redis_callers: int = 0
    etcd: bool = False
    """Whether etcd's clients use the key space."""
    before_keys: bool = False
    """Like `before_claims`, with the last build without the key space."""
    before_links: bool = False
    """The same, with release 0.2.0. It overrides the other two."""
    leader_preferences: Mapping[int, str] = field(default_factory=dict)
    """By node ID. Nodes that are not listed are neutral."""


PROCESSES = {
    "crash": 3, "crash_leader": 3, "kill": 2, "crash_all": 1, "crash_in_disk": 3, "crash_in_turn": 3, "pause": 2,
    "pause_leader": 2, "transfer": 2, "snapshot": 2,
    "diverge": 3, "in_transfer": 2, "in_deadlock": 2,
}  # fmt: skip
CLIENTS = {"client_dies": 2, "client_pauses": 3}
NETWORK = {
    "cut": 3, "cut_leader": 3, "abandon_leader": 4, "bridge": 2, "ring": 2, "clog": 3, "slow_peer": 2, "slow_client": 2,
    "lossy": 4, "diverge": 3,
}  # fmt: skip
DISK = {
    "crash": 2, "crash_all": 2, "crash_in_disk": 6, "crash_in_turn": 2, "kill": 2, "sync_fails": 4, "disk_full": 3,
    "slow_disk": 4, "rot": 2, "empty": 1, "snapshot": 3, "crash_in_start": 3,
    "diverge": 3, "in_transfer": 2,
}  # fmt: skip
CLOCK = {
    "sleep": 4, "sleep_leader": 4, "wall_jump": 4, "pause": 2, "pause_leader": 4, "stall_leader": 4, "crash_leader": 3,
    "abandon_leader": 3, "client_pauses": 4, "transfer": 2,
}  # fmt: skip
MEMBERSHIP = {
    "add_learner": 5, "promote": 5, "remove": 3, "remove_leader": 2, "replace": 2, "empty": 1, "snapshot": 3,
    "crash": 2, "crash_leader": 2, "cut": 2, "cut_leader": 2, "abandon_leader": 2, "transfer": 2, "kill": 1,
    "lonely_change": 4, "diverge": 2, "in_transfer": 3,
}  # fmt: skip
OVERLOAD = {
    "crash_leader": 2, "kill": 2, "slow_disk": 4, "disk_full": 3, "stall_leader": 3, "pause_leader": 2, "quota": 3,
    "client_dies": 4, "client_pauses": 3, "abandon_leader": 2, "lossy": 2, "snapshot": 2, "table_full": 4,
}  # fmt: skip


def _merge(*weights: Mapping[str, int]) -> dict[str, int]:
    """Merge tables of weights, keeping the largest weight of each kind."""
    found: dict[str, int] = {}
    for some in weights:
        for kind, weight in some.items():
            found[kind] = max(weight, found.get(kind, 0))
    return found


PROFILES: dict[str, Profile] = {
    "default": Profile(
        weights={
            **PROCESSES, **CLIENTS, "cut": 2, "cut_leader": 2, "abandon_leader": 3, "lossy": 2, "slow_disk": 1,
        },
    ),
    "network": Profile(weights=_merge(NETWORK, CLIENTS, {"crash_leader": 1, "transfer": 1})),
    "disk": Profile(weights=_merge(DISK, CLIENTS, {"cut_leader": 1, "abandon_leader": 1})),
    "clock": Profile(weights=CLOCK, extreme_clocks=True),
    "membership": Profile(weights=_merge(MEMBERSHIP, CLIENTS), spares=2),
    "overload": Profile(weights=OVERLOAD, clients=(16, 32), busy=True),
    "everything": Profile(
        weights=_merge(PROCESSES, CLIENTS, NETWORK, DISK, CLOCK, MEMBERSHIP, OVERLOAD), spares=2, extreme_clocks=True,
        mixed=0.25, clients=(10, 20), hoarders=2,
    ),
    "versions": Profile(
        weights=_merge(PROCESSES, CLIENTS, {"cut": 2, "cut_leader": 2, "abandon_leader": 2, "add_learner": 2, "lossy": 1}),
        spares=1,
        mixed=1.0,
    ),
}  # fmt: skip
VERSIONS = ("upgrade", "downgrade", "in_switch", "new_command")
"""The faults that a mixed-version run has in addition to its profile's."""


def draw(name: str, rng: random.Random) -> Setup:
    """Draw a run's initial conditions and fault schedule."""
    profile = PROFILES[name]
    nodes = rng.choice([3, 3, 3, 5])
    spares = profile.spares if nodes == 3 else min(profile.spares, 1)
    clients = rng.randint(*profile.clients)
    spread = RATE_SPREAD

    def rate() -> float:
        if profile.extreme_clocks:
            return 1 + rng.choice([-spread, spread, 0.0])
        return 1 + rng.uniform(-spread, spread)

    setup = Setup(
        nodes=nodes,
        spares=spares,
        node_rates=tuple(rate() for _ in range(nodes + spares)),
        client_rates=tuple(rate() for _ in range(clients)),
        logged_renewal_ttl_ms=rng.choice([0, 2_000, 2_000, 60_000]),
        segment_size=rng.choice([1 << 14, 1 << 16, 1 << 18]),
        snapshot_log_size=rng.choice([1 << 13, 1 << 15, 1 << 17]),
        compact_keep_size=rng.choice([0, 0, 1 << 12]),
        resources=rng.choice([2, 4, 4, 8]),
        busy=profile.busy or (name == "everything" and rng.random() < 0.2),
        hoarders=profile.hoarders,
        bounds_small=rng.random() < 0.5 or profile.busy,
        next_build=(),
        faults=_schedule(profile, rng),
    )
    # Drawn late, so that whether a run has mixed versions does not affect its other faults.
    if profile.mixed and rng.random() < profile.mixed:
        changes = _version_faults(nodes + spares, rng)
        setup = replace(
            setup,
            next_build=tuple(rng.random() < 0.25 for _ in range(nodes + spares)),
            faults=tuple(sorted((*setup.faults, *changes), key=lambda fault: fault.at_us)),
            before_claims=rng.random() < 0.4,
        )
    setup = replace(setup, claims_share=rng.choice([0.1, 0.4, 0.7]), watchers=rng.choice([1, 2]))
    etcd = rng.random() < ETCD_SHARE
    setup = replace(setup, etcd=etcd, before_keys=etcd and rng.random() < 0.5)
    if rng.random() < PREFERENCES_SHARE:
        drawn = {node: rng.choice(LEADER_PREFERENCES) for node in range(1, nodes + spares + 1)}
        setup = replace(setup, leader_preferences=drawn)
    http_callers = int(clients * HTTP_SHARE)
    faults = _schedule(Profile(weights=GATEWAY_FAULTS, gap_us=(300_000, 4_000_000)), rng)
    return replace(
        setup,
        gateway_rates=(rate(), rate(), rate()),
        client_rates=setup.client_rates[http_callers:],
        http_callers=http_callers,
        before_links=rng.random() < 1 / 3,
        redis_callers=rng.choice([0, 0, 0, 3]),
        faults=tuple(sorted((*setup.faults, *faults), key=lambda fault: fault.at_us)),
    )


def _version_faults(nodes: int, rng: random.Random) -> list[Fault]:
    """Draw an upgrade for each node, some downgrades, and a crash during the version change."""
    faults: list[Fault] = []

    def add(kind: str, from_s: float, to_s: float, count: int = 1) -> None:
        for _ in range(count):
            at_us = int(rng.uniform(from_s, to_s) * 1_000_000)
            draws = {"pick": rng.random(), "amount": rng.random(), "way": rng.random()}
            faults.append(Fault(at_us=at_us, kind=kind, **draws))

    add("upgrade", 2, 16, nodes + 1)
    add("downgrade", 3, 22, rng.randint(0, 2))
    add("upgrade", 15, 23, 2)
    add("in_switch", 0.1, 3)
    add("new_command", 8, 24.5, 8)
    return faults


def _schedule(profile: Profile, rng: random.Random) -> tuple[Fault, ...]:
    kinds, weights = list(profile.weights), list(profile.weights.values())
    faults: list[Fault] = []
    at_us = rng.randint(500_000, 2_000_000)
    while at_us < FAULTS_US:
        kind = rng.choices(kinds, weights)[0]
        faults.append(
            Fault(at_us=at_us, kind=kind, pick=rng.random(), amount=rng.random(), way=rng.random())
        )
        at_us += rng.randint(*profile.gap_us)
    return tuple(faults)
