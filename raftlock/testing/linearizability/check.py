"""Checks a whole history: each lock separately, and then the properties that span locks."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial

from raftlock.testing.linearizability.history import Operation, Outcome
from raftlock.testing.linearizability.lock_model import (
    LockState,
    has_no_effect,
    may_act_later,
    step,
)
from raftlock.testing.linearizability.orders import CHECKS
from raftlock.testing.linearizability.search import Found, Limits, Search, Verdict

CONTEXT = 8
"""How many operations of the longest valid prefix a report shows."""
EMPTY = "the history has no answered operation to check"


@dataclass(slots=True)
class Report:
    """The result of checking a history."""

    operations: int = 0
    resources: int = 0
    configurations: int = 0
    violations: list[str] = field(default_factory=list)
    """A description of each violation, with the operations involved."""
    undecided: list[str] = field(default_factory=list)
    """Resources whose search reached its limits. They count as failures."""
    empty: bool = False
    """Whether no operation has a checkable outcome, so that the history proves nothing."""

    @property
    def problems(self) -> list[str]:
        """Return every reason why the history failed.

        Those that are not violations start with "undecided".
        """
        undecided = [f"undecided: {resource!r}" for resource in self.undecided]
        return [*self.violations, *undecided, *([f"undecided: {EMPTY}"] if self.empty else [])]

    @property
    def passed(self) -> bool:
        """Return whether everything was decided, and nothing was violated."""
        return not self.problems

    def __str__(self) -> str:
        verdict = "linearizable" if self.passed else "NOT PASSED"
        lines = [
            f"{verdict}: {self.operations} operations on {self.resources} resources, "
            f"{len(self.violations)} violations, {len(self.undecided)} undecided, "
            f"{self.configurations} configurations"
        ]
        lines += [f"violation: {text}" for text in self.violations]
        lines += self.problems[len(self.violations) :]
        return "\n".join(lines)


def check_history(operations: Sequence[Operation], limits: Limits | None = None) -> Report:
    """Check a history one resource at a time, which is valid because locks are independent (Lowe 2017, 4)."""
    limits = limits or Limits()
    report = Report(operations=len(operations), empty=not any(map(_is_evidence, operations)))
    by_resource: dict[str, list[Operation]] = defaultdict(list)
    for op in operations:
        by_resource[op.resource].append(op)
    report.resources = len(by_resource)
    for resource, resource_ops in by_resource.items():
        found = check_lock(resource_ops, limits)
        report.configurations += found.configurations
        if found.verdict is Verdict.UNDECIDED:
            report.undecided.append(resource)
        elif found.verdict is Verdict.VIOLATION:
            report.violations.append(_describe_violation(resource, found))
    for name, check in CHECKS.items():
        report.violations += [f"{name}: {text}" for text in check(operations)]
    return report


def _is_evidence(op: Operation) -> bool:
    return op.outcome is not Outcome.INFO and not has_no_effect(op)


def check_lock(operations: Sequence[Operation], limits: Limits) -> Found:
    """Search for a linearization of one resource's operations."""
    known = frozenset(
        op.token for op in operations if op.f == "acquire" and op.outcome is Outcome.OK
    )
    search = Search(
        [op for op in operations if not has_no_effect(op)],
        initial=LockState(),
        step=partial(step, known=known),
        limits=limits,
        may_act_later=may_act_later,
    )
    return search.run()


def _describe_violation(resource: str, found: Found) -> str:
    lines = [
        f"{resource!r} has no order that explains its history. The longest valid prefix ends with:"
    ]
    lines += [f"    {op}" for op in found.longest[-CONTEXT:]]
    lines.append("  after which none of these is possible:")
    lines += [f"    {op}" for op in found.stuck]
    return "\n".join(lines)
