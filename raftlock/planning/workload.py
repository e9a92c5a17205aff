"""The load that a plan is made for."""

import math
from dataclasses import dataclass, field, replace

from raftlock.planning.audit import Retention
from raftlock.planning.usage import RENEWALS_PER_TTL, ShardLoad
from raftlock_wire.limits import RENEW_ITEMS_MAX, SESSION_TTL_MS_DEFAULT, SHARDS_MAX

HOLD_S_DEFAULT = 30.0
CLIENTS_DEFAULT = 1_000
LATENCY_MS_DEFAULT = 10
OPERATIONS_PER_LOCK = 2
"""An acquire and a release."""
AGREEMENT = 0.05
"""Two figures that differ by less than this share are taken to be the same, rounded."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """The whole load, over all regions. Rates are acquires plus releases per second."""

    rate: float
    peak: float
    locks: float
    """The most that are held at once."""
    hold_s: float | None = None
    """How long each is held. If that is unknown, all `locks` are held all the time."""
    clients: int = CLIENTS_DEFAULT
    via_http: bool = False
    latency_s: float = LATENCY_MS_DEFAULT / 1_000
    """The median that an operation must not exceed."""
    shards_per_client: int = SHARDS_MAX
    """With hashed names, a client soon uses every shard."""
    session_ttl_s: float = SESSION_TTL_MS_DEFAULT / 1_000
    ttl_s: float | None = None
    """The TTL of each lock's own lease, or None if locks are tied to their sessions."""
    regions: int = 1
    is_global: bool = False
    """Whether one set spans the regions. Otherwise each region has its own set, and an equal part of the load."""
    zones: int = 3
    nodes: int = 3
    """In each shard."""
    retention: Retention = field(default_factory=Retention)

    @property
    def sets(self) -> int:
        """Return the number of independent sets of shards."""
        return 1 if self.is_global else self.regions

    @property
    def sites(self) -> int:
        """Return the number of zones, or of regions, that a shard's nodes are spread over."""
        return self.regions if self.is_global else self.zones

    @property
    def renewed_ttl_s(self) -> float | None:
        """Return the leases' TTL, unless locks are released before their first renewal."""
        # An HTTP caller renews only a lock that it needs for longer. A native client cannot know that.
        unrenewed_s = (self.ttl_s or math.inf) / (1 if self.via_http else RENEWALS_PER_TTL)
        return self.ttl_s if (self.hold_s or math.inf) > unrenewed_s else None

    def held(self, rate: float) -> float:
        """Return the locks that are held at a rate."""
        return min(self.locks, locks_held(rate, self.hold_s or math.inf))

    def renewals(self, rate: float, shards_per_set: int) -> tuple[float, float, float]:
        """Return the leases renewed per second, the HTTP requests for them, and the requests to shards."""
        if self.renewed_ttl_s is None:
            return 0, 0, 0
        held, each_s = self.held(rate), RENEWALS_PER_TTL / self.renewed_ttl_s
        if not self.via_http:
            return held * each_s, 0, held * each_s
        batches = max(min(self.clients, held), held / RENEW_ITEMS_MAX)
        shards = min(self.shards_per_client, shards_per_set)
        reached = shards * (1 - (1 - 1 / shards) ** (held / batches))
        return held * each_s, batches * each_s, batches * reached * each_s

    def on_one_shard(self, shards_per_set: int, rate: float, gateways: int = 0) -> ShardLoad:
        """Return one shard's part, while the whole load runs at `rate` through so many gateways."""
        shards = shards_per_set * self.sets
        clients = self.clients * min(self.shards_per_client, shards_per_set) / shards
        renewals, _, requests = self.renewals(rate, shards_per_set)
        return ShardLoad(
            rate=rate / shards,
            locks=self.locks / shards,
            clients=gateways / self.sets if self.via_http else max(1.0, clients),
            via_http=self.via_http,
            session_ttl_s=self.session_ttl_s,
            renewed_ttl_s=self.renewed_ttl_s,
            renewals=renewals / shards,
            renew_requests=requests / shards,
            nodes=self.nodes,
        )


def figure(value: float) -> str:
    """Format a rate or a time: whole if it is large, and otherwise to two significant digits."""
    return "unbounded" if math.isinf(value) else f"{value:,.0f}" if value >= 10 else f"{value:.2g}"


def locks_held(rate: float, hold_s: float) -> float:
    """Return the locks that are held at once (Little's law)."""
    return rate / OPERATIONS_PER_LOCK * hold_s


def readings(stated: Workload) -> list[Workload]:
    """Return the load with room for what its holds make. If `locks` contradicts them, also return it without `hold_s`."""
    if stated.hold_s is None:
        return [stated]
    steady, most = (locks_held(rate, stated.hold_s) for rate in (stated.rate, stated.peak))
    by_hold = replace(stated, locks=max(stated.locks, most))
    agree = steady * (1 - AGREEMENT) <= stated.locks <= max(1, most) * (1 + AGREEMENT)
    return [by_hold] if agree else [by_hold, replace(stated, hold_s=None)]
