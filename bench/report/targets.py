"""A row of `bench interfaces` and its target."""

from collections.abc import Mapping
from typing import Any

UNITS = {
    "per_second": "/s",
    "ms": " ms",
    "s": " s",
    "cpu_s": " s of CPU",
    "peak_mb": " MB",
    **{f"{who}_us": f" us {who}" for who in ("leader", "gateway", "cluster", "wrk")},
}
"""The figures that a sample can have; "us" is CPU time per request. Only a rate is better when it is higher."""
TIMES = "\N{MULTIPLICATION SIGN}"

type Result = Mapping[str, Any]


def _judged(row: Result) -> float:
    """Return what the target is for: the ratio, or the first side's figure if there is none."""
    first, *_ = row["sides"].values()
    return float(first[row["figure"]] if row["ratio"] is None else row["ratio"])


def _unit(row: Result) -> str:
    return TIMES if row["compared"] else UNITS[row["figure"]]


def margin(row: Result) -> float:
    """Return how many times as good as its target a row is: 1 or more if it is met."""
    over = _judged(row) / float(row["target"])
    return over if row["figure"] == "per_second" else 1 / over


def wanted(row: Result) -> str:
    return f"{'≥' if row['figure'] == 'per_second' else '≤'} {row['target']:g}{_unit(row)}"
