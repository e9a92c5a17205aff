"""The top-level entries of `compare`'s JSON: one figure for each system, and raftlock's ratios."""

from collections.abc import Mapping
from typing import Any

OURS = "raftlock"
ALWAYS_LISTED = (OURS, "etcd", "redis", "zookeeper", "pysyncobj")
"""Scripts rely on these keys, so each entry has them all, as null where nothing was measured."""
LOWER_IS_BETTER = ("failover_ms", "after_release_ms")


def entry(workload: str, medians: Mapping[str, float | None]) -> dict[str, Any]:
    """Return a workload's entry. A ratio above 1 means that raftlock is better."""
    ours = medians.get(OURS)
    ratios = {
        name: round(theirs / ours if workload in LOWER_IS_BETTER else ours / theirs, 3)
        for name, theirs in medians.items()
        if name != OURS and ours and theirs
    }
    return {**dict.fromkeys(ALWAYS_LISTED), **medians, "ratio": ratios}
