"""The verdicts of a run: what the histories, the registers, the nodes and the cluster afterwards say."""

import itertools
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from chaos.beliefs import grants, no_two_believe
from chaos.etcd import checks as etcd
from chaos.history import merged
from chaos.workloads import (
    election,
    exclusive,
    http_callers,
    nested,
    readers,
    redis_locks,
    semaphore,
    streams,
    transfers,
)
from chaos.workloads.base import Records, Tried
from tests.verification.linearizability import Limits, Operation, Outcome, check_history, operations

ACQUIRES_MIN = 50
"""A run with fewer locks held has tested nothing."""
WORKLOADS = {
    "no lost update": exclusive.judge,
    "readers and writers": readers.judge,
    "semaphore within its limit": semaphore.judge,
    "transfers keep the sum": transfers.judge,
    "deadlocks are real": nested.judge,
    "one leader, seen in order": election.judge,
    "watches agree": streams.judge,
    "a key has one token": http_callers.judge,
    "Redis and native locks exclude": redis_locks.judge,
    "etcd locks exclude": etcd.locks,
    "etcd counters are exact": etcd.counters,
    "etcd watches miss nothing": etcd.watches,
}
"""The check of each workload, by the name of its verdict."""


@dataclass(slots=True)
class Check:
    """One verdict."""

    name: str
    says: str
    problems: list[str] = field(default_factory=list)

    @property
    def passed(self) -> bool:
        """Return whether nothing was found."""
        return not self.problems


def longest_gap(ops: Sequence[Operation]) -> tuple[float, int]:
    """Return the longest time in seconds in which no operation was answered OK, and when it began (ns)."""
    times = sorted(op.return_ns for op in ops if op.outcome is Outcome.OK)
    gaps = [(b - a, a) for a, b in itertools.pairwise(times)]
    gap, began = max(gaps, default=(0, 0))
    return gap / 1e9, began


def all_checks(
    events: list[dict[str, Any]],
    folder: Path,
    *,
    node_problems: list[str],
    afterwards: list[str],
    faults: int,
    shards: int = 1,
) -> tuple[list[Check], list[Operation]]:
    """Check everything that a run left behind."""
    ops = operations(events)
    records = Records(ops, merged(sorted(folder.glob("notes-*.jsonl"))), folder, shards)
    histories = [shard.ops for shard in records.by_shard()]
    reports = [check_history(history, Limits()) for history in histories]
    overlaps = [problem for history in histories for problem in no_two_believe(history)]
    found = {name: judge(records) for name, judge in WORKLOADS.items()}
    held = Tried("locks held", len(grants(ops)), ACQUIRES_MIN)
    tried = [held, *(t for one in found.values() for t in one.tried), Tried("faults", faults, 1)]
    checks = [
        Check(
            "linearizable",
            "; ".join(
                f"{report.operations} operations on {report.resources} locks, "
                f"{report.configurations} configurations searched"
                for report in reports
            ),
            [problem for report in reports for problem in report.problems],
        ),
        Check("no two holders", str(held), overlaps),
        *(Check(name, ", ".join(map(str, one.tried)), one.problems) for name, one in found.items()),
        Check("nodes", "no crash, no traceback, no start on corrupted files", node_problems),
        Check("service afterwards", "every lock can be acquired after the faults end", afterwards),
        Check(
            "enough was tried",
            "there was a fault, and each count above reached its minimum",
            [f"only {one}, of at least {one.least}" for one in tried if one.times < one.least],
        ),
    ]
    return checks, ops
