"""The quotas of the access file, and which of them applies to a principal."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from raftlock.replica.access.principals import WhoIndex


class Quota(NamedTuple):
    """The limits of one principal. None is no limit."""

    locks: int | None = None
    """Names that it holds or waits for. A waiter counts, since it gets its lock with no further check."""
    waiters: int | None = None
    sessions: int | None = None
    ttl_ms: int | None = None
    requests_per_second: int | None = None

    @property
    def limits_usage(self) -> bool:
        """Return whether it limits anything that must be counted in the table."""
        return not (self.locks is None and self.waiters is None and self.sessions is None)


UNLIMITED = Quota()


class QuotaRule(NamedTuple):
    """One `[[quota]]` of the file."""

    who: frozenset[str]
    limits: Mapping[str, int | None]
    """The fields of `Quota` that it sets. None lifts the limit of a more general rule."""


class Quotas:
    """All rules. Each principal that a rule matches gets its limits for itself alone."""

    def __init__(self, rules: Sequence[QuotaRule]) -> None:
        self.rules = rules
        self._who = WhoIndex((rule.who, rule.limits) for rule in rules)
        quotas = [Quota(**rule.limits) for rule in rules]
        self.limits_usage = any(quota.limits_usage for quota in quotas)
        self.limits_sessions = any(quota.sessions is not None for quota in quotas)

    def of(self, principal: str) -> Quota:
        """Return a principal's quota. Each limit is from the most specific rule that sets it."""
        limits: dict[str, int | None] = {}
        for general in reversed(self._who.lookup(principal)):
            limits.update(general)
        quota = Quota(**limits)
        return UNLIMITED if quota == UNLIMITED else quota
