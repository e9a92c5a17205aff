"""Checks a whole history: each lock separately, and then the properties that span locks."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field

from tests.verification.linearizability.evidence import is_placed
from tests.verification.linearizability.history import Operation
from tests.verification.linearizability.lock_model import (
    LockModel,
    LockState,
    TooManyWays,
    may_act_later,
)
from tests.verification.linearizability.orders import CHECKS
from tests.verification.linearizability.search import Found, Limits, Search, Verdict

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
    """Check a history one group of names at a time, which is valid because groups are independent (Lowe 2017, 4)."""
    limits = limits or Limits()
    report = Report(operations=len(operations), empty=not any(map(is_placed, operations)))
    for names, group in linked_groups(operations).items():
        found = check_lock(group, limits)
        report.resources += len(names)
        report.configurations += found.configurations
        if found.verdict is Verdict.UNDECIDED:
            report.undecided.append(" + ".join(names))
        elif found.verdict is Verdict.VIOLATION:
            report.violations.append(_describe_violation(" + ".join(names), found))
    for name, check in CHECKS.items():
        report.violations += [f"{name}: {text}" for text in check(operations)]
    return report


def linked_groups(operations: Sequence[Operation]) -> dict[tuple[str, ...], list[Operation]]:
    """Split a history by names, keeping together the names that any acquire asks for together."""
    linked: dict[str, tuple[str, ...]] = {}
    for names in {op.names for op in operations}:
        joined = tuple(sorted({other for name in names for other in linked.get(name, (name,))}))
        linked.update(dict.fromkeys(joined, joined))
    groups: dict[tuple[str, ...], list[Operation]] = defaultdict(list)
    for op in operations:
        groups[linked[op.resource]].append(op)
    return dict(groups)


def check_lock(operations: Sequence[Operation], limits: Limits) -> Found:
    """Search for a linearization of the operations on one name, or on one of the `linked_groups`."""
    search = Search(
        list(filter(is_placed, operations)),
        initial=LockState(),
        step=LockModel(operations).step,
        limits=limits,
        may_act_later=may_act_later,
    )
    try:
        return search.run()
    except TooManyWays:
        return Found(verdict=Verdict.UNDECIDED, configurations=0)


def _describe_violation(resource: str, found: Found) -> str:
    lines = [
        f"{resource!r} has no order that explains its history. The longest valid prefix ends with:"
    ]
    lines += [f"    {op}" for op in found.longest[-CONTEXT:]]
    lines.append("  after which none of these is possible:")
    lines += [f"    {op}" for op in found.stuck]
    return "\n".join(lines)
