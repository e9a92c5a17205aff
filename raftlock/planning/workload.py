"""The load that a plan is made for."""

from dataclasses import dataclass, field

from raftlock.planning.audit import Retention
from raftlock.planning.usage import RENEWALS_PER_TTL, ShardLoad
from raftlock_wire.limits import SESSION_TTL_MS_DEFAULT, SHARDS_MAX

HOLD_S_DEFAULT = 30.0
CLIENTS_DEFAULT = 1_000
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
    clients: int = CLIENTS_DEFAULT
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
    def renewed_ttl_s(self) -> float | None:
        """Return the leases' TTL, unless locks are released before their first renewal."""
        hold_s = mean_hold_s(self.peak, self.locks)
        return self.ttl_s if self.ttl_s and hold_s > self.ttl_s / RENEWALS_PER_TTL else None

    def on_one_shard(self, shards_per_set: int, rate: float) -> ShardLoad:
        """Return one shard's part, while the whole load runs at `rate`."""
        shards = shards_per_set * self.sets
        return ShardLoad(
            rate=rate / shards,
            locks=self.locks / shards,
            clients=max(1.0, self.clients * min(self.shards_per_client, shards_per_set) / shards),
            session_ttl_s=self.session_ttl_s,
            renewed_ttl_s=self.renewed_ttl_s,
            nodes=self.nodes,
        )


def figure(value: float) -> str:
    """Format a rate or a time: whole if it is large, and otherwise to two significant digits."""
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"


def locks_held(rate: float, hold_s: float) -> float:
    """Return the locks that are held at once (Little's law)."""
    return rate / OPERATIONS_PER_LOCK * hold_s


def mean_hold_s(rate: float, locks: float) -> float:
    """Return how long a lock is held, if so many are held at once."""
    return locks / locks_held(rate, 1)


def table_size(
    rate: float, peak: float, locks: float | None, hold_s: float | None
) -> tuple[float, str]:
    """Return the locks to plan for, and a sentence if `locks` and `hold_s` contradict each other."""
    if locks is None:
        return max(1.0, locks_held(peak, hold_s or HOLD_S_DEFAULT)), ""
    if hold_s is None:
        return locks, ""
    steady, most = locks_held(rate, hold_s), locks_held(peak, hold_s)
    implied = f"Locks that are held for {hold_s:g} s at {figure(rate)} ops/s make {steady:,.0f} at once, not {locks:,.0f}."
    if locks < steady * (1 - AGREEMENT):
        return most, f"{implied} The plan is for the {most:,.0f} that they make at the peak."
    if locks > most * (1 + AGREEMENT):
        return locks, (
            f"{implied} The plan is for {locks:,.0f}, each held for {figure(mean_hold_s(rate, locks))} s on average. "
            f"If {hold_s:g} s is the TTL of leases that are renewed, pass it as --ttl."
        )
    return locks, ""
