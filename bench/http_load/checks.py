"""Compares what the callers were told with each other, and with the audit log."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import pairwise

from bench.http_load.audit import Audited
from bench.http_load.callers import NOT_TAKEN, REFUSED, UNSTATED, Hold, Seen
from bench.http_load.schedule import HOT_NAMES
from bench.http_load.tokens import PRINCIPAL_PREFIX, client_id

EXAMPLES_MAX = 3
DRIFT_S = 0.05
"""The audit log's times are those of the wall clock, which may be slewed during a run."""


def violations(seen: Seen, audit: Audited) -> list[str]:
    """Return a line for each guarantee that was violated."""
    found = {
        "two holders": [*_overlaps(seen.holds), *audit.overlaps],
        "lost locks": [*_lost(seen.holds, audit)],
        "callers that the audit log does not name": [*_misnamed(seen, audit)],
        "grants to acquires that were refused or not taken": [*_disowned(seen.holds, audit)],
        "failures without an outcome": [
            kind for _, kind, outcome in seen.errors.elements() if outcome == UNSTATED
        ],
    }
    return [
        f"{what}: {len(cases):,}, such as {', '.join([*dict.fromkeys(cases)][:EXAMPLES_MAX])}"
        for what, cases in found.items()
        if cases
    ]


def coverage(seen: Seen, audit: Audited) -> dict[str, int]:
    """Return how much the checks had to work on."""
    hot = [hold for hold in seen.holds if hold.name in HOT_NAMES]
    acknowledged = sum(bool(hold.token) for hold in seen.holds)
    return {
        "grants": acknowledged,
        "callers": len({hold.caller for hold in seen.holds if hold.token}),
        "contended grants": sum(bool(hold.token) for hold in hot),
        "contended refusals": sum(hold.outcome == REFUSED for hold in hot),
        "expiries": sum(grant.expired_s < math.inf for grant in audit.grants.values()),
        "grants with an unknown outcome": len(audit.grants) - acknowledged,
    }


def _principal(hold: Hold) -> str:
    return PRINCIPAL_PREFIX + client_id(hold.caller)


def _overlaps(holds: Sequence[Hold]) -> Iterator[str]:
    """Yield a name whenever a caller heard of its grant while the previous token was relied on."""
    granted = sorted((hold for hold in holds if hold.token), key=lambda one: (one.name, one.token))
    for earlier, later in pairwise(granted):
        if earlier.name == later.name and later.granted_s < earlier.until_s:
            yield later.name


def _lost(holds: Sequence[Hold], audit: Audited) -> Iterator[str]:
    for hold in holds:
        grant = audit.grants.get((hold.name, hold.token))
        if hold.token and (
            grant is None or min(hold.denied_s, grant.expired_s + DRIFT_S) < hold.deadline_s
        ):
            yield hold.name


def _misnamed(seen: Seen, audit: Audited) -> Iterator[str]:
    for hold in seen.holds:
        principal, owner = _principal(hold), client_id(hold.caller)
        if grant := audit.grants.get((hold.name, hold.token)):
            names = grant.principal, grant.owner, grant.released_by
            if names not in ((principal, owner, principal), (principal, owner, None)):
                yield owner
        elif hold.outcome == REFUSED and (hold.name, principal) not in audit.refusals:
            yield owner


def _disowned(holds: Sequence[Hold], audit: Audited) -> Iterator[str]:
    """Yield the name of each grant that neither an answer nor an unknown outcome accounts for."""
    acknowledged = {(hold.name, hold.token) for hold in holds}
    unknown = Counter(
        (hold.name, _principal(hold))
        for hold in holds
        if not hold.token and hold.outcome not in (REFUSED, NOT_TAKEN)
    )
    unheard = Counter(
        (name, grant.principal)
        for (name, token), grant in audit.grants.items()
        if (name, token) not in acknowledged
    )
    return (name for name, _ in (unheard - unknown).elements())
