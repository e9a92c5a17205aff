"""Prices in US dollars. `prices.toml` describes each, and has the defaults."""

from dataclasses import dataclass

DAY_S = 86_400
MONTH_DAYS = 30
GIB = 1 << 30


@dataclass(frozen=True, slots=True, kw_only=True)
class StoragePrices:
    """The prices that the audit log's cost depends on."""

    node_gb_month: float
    warm_gb_month: float
    cold_gb_month: float
    put_1000: float
    move_1000: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Prices(StoragePrices):
    """All prices."""

    core_month: float
    memory_gib_month: float
    zone_traffic_gb: float
    region_traffic_gb: float

    def machine_month(self, cores: int, memory_gib: int) -> float:
        """Return the monthly price of a machine."""
        return cores * self.core_month + memory_gib * self.memory_gib_month


def gb_a_month(bytes_per_second: float) -> float:
    """Return the gigabytes that a steady flow adds up to in a month."""
    return bytes_per_second * DAY_S * MONTH_DAYS / 1e9
