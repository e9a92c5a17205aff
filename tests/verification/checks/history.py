"""Records what the clients observed, and checks that the history is linearizable (guarantee 1).

The history is plain data without any knowledge of nodes or the log, so other checkers can read it.
"""

import math
from typing import Any, NamedTuple

from tests.verification.checks.invariants import Violation
from tests.verification.linearizability import (
    Limits,
    Operation,
    Outcome,
    Verdict,
    check_lock,
    linked_groups,
)
from tests.verification.linearizability.history import NEVER_NS
from tests.verification.linearizability.orders import tokens_grow


class Op(NamedTuple):
    """One client operation. Times are microseconds of true simulated time."""

    client: int
    kind: str
    """acquire, release, lost, check, get"""
    resource: str
    token: int
    called_us: int
    returned_us: int
    result: str
    """OK, or NOT_HELD for a failed check.

    For `lost`, `returned_us` is when the client stopped relying on the lock.
    """


class History:
    """The operations of one run, in completion order."""

    def __init__(self) -> None:
        self.ops: list[Op] = []
        self.claims: dict[int, list[tuple[str, int, int]]] = {}
        """By token: (resource, weight, limit). Without an entry, a grant is one exclusive lock."""
        self.forced: set[int] = set()
        """Tokens that may have been revoked immediately.

        Their holders may overlap with the next holder.
        """

    def add(self, op: Op) -> None:
        """Record an operation."""
        self.ops.append(op)

    def as_json(self) -> list[dict[str, Any]]:
        """Return the operations in a form that json.dump accepts."""
        return [op._asdict() for op in self.ops]

    def check(self) -> None:
        """Raise Violation if no order of grants, releases and checks explains the results and their timing."""
        operations = self._operations()
        for problem in tokens_grow(operations):
            raise Violation("history", problem)
        for names, linked in linked_groups(operations).items():
            # Limit work rather than time, so that a seed has the same outcome on every machine.
            found = check_lock(linked, Limits(seconds_max=math.inf))
            if found.verdict is not Verdict.LINEARIZABLE:
                last = "; ".join(map(str, found.stuck))
                raise Violation(
                    "history",
                    f"{', '.join(names)} has no order that explains its history ({found.verdict.value}): {last}",
                )

    def _relied_on_until_us(self) -> dict[int, int]:
        """Return, by token, until when the client is known to have relied on each grant."""
        ends: dict[int, int] = {}
        for op in self.ops:
            if op.kind in ("release", "lost") and op.token not in self.forced:
                at_us = op.called_us if op.kind == "release" else op.returned_us
                ends[op.token] = min(ends.get(op.token, at_us), at_us)
        return ends

    def _operations(self) -> list[Operation]:
        """Convert to the linearizability checker's format, with a separate process for each operation."""
        until_us = self._relied_on_until_us()
        answered = {op.token for op in self.ops if op.kind == "release" and op.result == "OK"}
        found = self._unheard_acquires()
        for place, op in enumerate(self.ops):
            told: dict[str, Any] = {"status": op.result, "token": op.token}
            outcome, returned_ns = Outcome.OK, op.returned_us * 1_000
            asked: dict[str, Any] = {"resource": op.resource, "token": op.token}
            if op.kind == "acquire":
                if op.token in self.claims:
                    asked["claims"] = self.claims[op.token]
                # This deadline includes all later renewals.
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
                    asked=asked,
                    told=told,
                )
            )
        return found

    def _unheard_acquires(self) -> list[Operation]:
        """Return an acquire of unknown outcome for each grant that only a check has shown."""
        heard = {op.token for op in self.ops if op.kind == "acquire"}
        shown = {op.token for op in self.ops if op.kind == "check" and op.result == "OK"}
        return [
            Operation(
                id=place,
                process=place,
                f="acquire",
                outcome=Outcome.INFO,
                call_ns=0,
                return_ns=NEVER_NS,
                asked={"resource": self.claims[token][0][0], "claims": self.claims[token]},
                told={},
            )
            for place, token in enumerate(sorted(self.claims.keys() & shown - heard), len(self.ops))
        ]
