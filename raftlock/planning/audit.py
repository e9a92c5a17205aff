"""The audit log's size and monthly cost."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, fields

from raftlock.planning.prices import DAY_S, MONTH_DAYS, StoragePrices

SEGMENT_SIZE = 64 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Measured:
    """Measured bytes per operation, with `batch` operations per log entry."""

    batch: int
    raw_bytes: float
    """Uncompressed, which is what decides where segments end."""
    node_bytes: float
    parquet_bytes: float

    def as_toml(self) -> str:
        """Return this measurement as a table of `audit_sizes.toml`."""
        lines = [f"{f.name} = {getattr(self, f.name)}" for f in fields(self)]
        return "\n[[batch]]\n" + "\n".join(lines) + "\n"


@dataclass(frozen=True, slots=True, kw_only=True)
class Retention:
    """Days that records spend in each tier. The cold days follow the warm ones."""

    node_days: float = 7
    warm_days: float = 90
    cold_days: float = 275


@dataclass(frozen=True, slots=True, kw_only=True)
class TierCost:
    """The steady-state size and monthly cost of one tier."""

    tier: str
    days: float
    bytes_an_operation: float
    size: float
    dollars: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Estimate:
    """Sizes and costs of all tiers."""

    operations_a_day: float
    batch: int
    size_a_day: float
    """Bytes shipped per day."""
    tiers: tuple[TierCost, ...]
    requests_dollars: float

    @property
    def dollars(self) -> float:
        """Return the total monthly cost."""
        return sum(tier.dollars for tier in self.tiers) + self.requests_dollars


def batch_at(rate: float, found: Sequence[Measured], entries_per_s: float = 1_000) -> Measured:
    """Return the measurement whose batches are nearest in size to those of a rate."""
    batch = max(1, rate / max(1, entries_per_s))
    return min(found, key=lambda one: abs(math.log(one.batch / batch)))


def estimate(
    *,
    rate: float,
    measured: Measured,
    prices: StoragePrices,
    retention: Retention,
    nodes: int,
    shards: int = 1,
) -> Estimate:
    """Return the sizes and costs for shards of `nodes` nodes, each with a mean rate in operations per second."""
    a_day = rate * DAY_S * shards
    node = measured.node_bytes * a_day * retention.node_days * nodes
    warm = measured.parquet_bytes * a_day * retention.warm_days
    cold = measured.parquet_bytes * a_day * retention.cold_days
    # A segment ends when it is full or its hour is over.
    segments_a_day = max(24.0 * shards, measured.raw_bytes * a_day / SEGMENT_SIZE)
    moved = prices.move_1000 if retention.cold_days else 0.0
    requests = segments_a_day * MONTH_DAYS / 1_000 * (prices.put_1000 + moved)
    tiers = (
        _tier(
            f"{nodes * shards} nodes",
            retention.node_days,
            measured.node_bytes,
            node,
            prices.node_gb_month,
        ),
        _tier("warm", retention.warm_days, measured.parquet_bytes, warm, prices.warm_gb_month),
        _tier("cold", retention.cold_days, measured.parquet_bytes, cold, prices.cold_gb_month),
    )
    return Estimate(
        operations_a_day=a_day,
        batch=measured.batch,
        size_a_day=measured.parquet_bytes * a_day,
        tiers=tiers,
        requests_dollars=requests,
    )


def _tier(name: str, days: float, each: float, size: float, gb_month: float) -> TierCost:
    return TierCost(
        tier=name, days=days, bytes_an_operation=each, size=size, dollars=size / 1e9 * gb_month
    )
