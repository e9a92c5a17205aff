"""What the clients saw of one run, and whether it fits one order of grants and ends (guarantee 1).

It owns the record, as plain data that any checker can read. It must not know nodes or the log.
"""

import math
from collections import defaultdict
from typing import Any, NamedTuple

from raftlock.testing.checks.invariants import Violation
from raftlock.testing.linearizability import Limits, Operation, Outcome, Verdict, check_lock
from raftlock.testing.linearizability.history import NEVER_NS
from raftlock.testing.linearizability.orders import tokens_grow


class Op(NamedTuple):
    """One operation of a client. Times are microseconds of real (simulated) time."""

    client: int
    kind: str
    """acquire, release, lost, check, get"""
    resource: str
    token: int
    called_us: int
    returned_us: int
    result: str
    """OK; NOT_HELD for a check that says so; the last moment of belief for lost is `returned_us`."""


class History:
    """The operations of one run, in the order in which they were answered."""

    def __init__(self) -> None:
        self.ops: list[Op] = []
        self.forced: set[int] = set()
        """Tokens that an administrator may have ended at once: their holders may overlap with the next."""

    def add(self, op: Op) -> None:
        """Record an operation."""
        self.ops.append(op)

    def as_json(self) -> list[dict[str, Any]]:
        """Return the record for json.dump."""
        return [op._asdict() for op in self.ops]

    def check(self) -> None:
        """Raise Violation where no order of grants, releases and checks agrees with what clients were told, and when."""
        by_resource: dict[str, list[Operation]] = defaultdict(list)
        operations = self._operations()
        for problem in tokens_grow(operations):
            raise Violation("history", problem)
        for op in operations:
            by_resource[op.resource].append(op)
        for resource, mine in by_resource.items():
            # Bounded by work, not by time: a seed ends the same way on every machine.
            found = check_lock(mine, Limits(seconds_max=math.inf))
            if found.verdict is not Verdict.LINEARIZABLE:
                last = "; ".join(map(str, found.stuck))
                raise Violation(
                    "history", f"{resource} has no order ({found.verdict.value}): {last}"
                )

    def _counted_until_us(self) -> dict[int, int]:
        """Return until when the client counted on each grant, as far as that is known, by token."""
        ends: dict[int, int] = {}
        for op in self.ops:
            if op.kind in ("release", "lost") and op.token not in self.forced:
                at_us = op.called_us if op.kind == "release" else op.returned_us
                ends[op.token] = min(ends.get(op.token, at_us), at_us)
        return ends

    def _operations(self) -> list[Operation]:
        """Return what the search for an order reads: each operation is of a process of its own."""
        until_us = self._counted_until_us()
        answered = {op.token for op in self.ops if op.kind == "release" and op.result == "OK"}
        found = []
        for place, op in enumerate(self.ops):
            told: dict[str, Any] = {"status": op.result, "token": op.token}
            outcome, returned_ns = Outcome.OK, op.returned_us * 1_000
            if op.kind == "acquire":
                # All that renewals added is known by now.
                told["deadline_ns"] = until_us.get(op.token, 0) * 1_000
            elif op.kind == "check" and op.result != "OK":
                outcome = Outcome.FAIL
                told = {"status": op.result}
            elif op.kind == "release" and op.result != "OK":
                if op.token in answered:
                    continue
                outcome, returned_ns, told = Outcome.INFO, NEVER_NS, {}
            elif op.kind not in ("check", "release"):
                continue
            found.append(
                Operation(
                    id=place,
                    process=place,
                    f=op.kind,
                    outcome=outcome,
                    call_ns=op.called_us * 1_000,
                    return_ns=returned_ns,
                    asked={"resource": op.resource, "token": op.token},
                    told=told,
                )
            )
        return found
