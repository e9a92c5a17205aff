"""The audit log's size and monthly cost."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from raftlock.planning.prices import DAY_S, MONTH_DAYS, StoragePrices

SEGMENT_SIZE = 64 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class Measured:
    """Measured bytes per operation, with `batch` operations per log entry."""

    batch: int
    via_http: bool = False
    """Whether each record has its own principal and address."""
    raw_bytes: float
    """Uncompressed, which is what decides where segments end."""
    node_bytes: float
    parquet_bytes: float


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
    """Return the sizes at a rate, between those of the two nearest batches. `found` is ascending."""
    batch = max(found[0].batch, rate / max(1, entries_per_s))
    for small, large in pairwise(found):
        if batch < large.batch:
            # An entry's own bytes are shared by its operations.
            part = (1 / batch - 1 / large.batch) / (1 / small.batch - 1 / large.batch)
            sizes = {
                name: part * getattr(small, name) + (1 - part) * getattr(large, name)
                for name in ("raw_bytes", "node_bytes", "parquet_bytes")
            }
            return replace(small, batch=round(batch), **sizes)
    return found[-1]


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

    def tier(name: str, days: float, each: float, copies: int, gb_month: float) -> TierCost:
        size = each * a_day * days * copies
        dollars = size / 1e9 * gb_month
        return TierCost(tier=name, days=days, bytes_an_operation=each, size=size, dollars=dollars)

    # A segment ends when it is full or its hour is over.
    segments_a_day = max(24.0 * shards, measured.raw_bytes * a_day / SEGMENT_SIZE)
    moved = prices.move_1000 if retention.cold_days else 0.0
    requests = segments_a_day * MONTH_DAYS / 1_000 * (prices.put_1000 + moved)
    on_nodes = f"{nodes * shards} nodes"
    tiers = (
        tier(on_nodes, retention.node_days, measured.node_bytes, nodes, prices.node_gb_month),
        tier("warm", retention.warm_days, measured.parquet_bytes, 1, prices.warm_gb_month),
        tier("cold", retention.cold_days, measured.parquet_bytes, 1, prices.cold_gb_month),
    )
    return Estimate(
        operations_a_day=a_day,
        batch=measured.batch,
        size_a_day=measured.parquet_bytes * a_day,
        tiers=tiers,
        requests_dollars=requests,
    )
