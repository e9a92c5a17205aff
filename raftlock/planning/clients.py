"""Ways to serve many clients, each of which costs a session and a connection on every shard that it uses."""

from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Any

from raftlock.planning.plan import Basis, Plan, make_plan
from raftlock.planning.sizing import TooLarge
from raftlock.planning.workload import CLIENTS_DEFAULT, Workload
from raftlock_wire.limits import SESSION_TTL_MS_MAX

_OWN_KEY = "each client uses one placement key"
_SESSION_TTLS_S = (60, SESSION_TTL_MS_MAX // 1_000)


@dataclass(frozen=True, slots=True, kw_only=True)
class Way:
    """A way for the clients to connect, and what it needs."""

    description: str
    changes: dict[str, Any]
    """The fields of the workload that differ from what was asked for."""
    outcome: Plan | TooLarge


def ways_to_connect(workload: Workload, basis: Basis) -> list[Way]:
    """Return the plan for the workload as it is, and then for other ways to connect, the least demanding first."""
    hashed = workload.shards_per_client > 1
    own_key = {"shards_per_client": 1}
    ways: dict[str, dict[str, Any]] = {"as given" + ", with hashed names" * hashed: {}}
    if workload.clients > CLIENTS_DEFAULT:
        longer = [ttl_s for ttl_s in _SESSION_TTLS_S if ttl_s > workload.session_ttl_s]
        if hashed:
            ways |= {f"sessions last {ttl_s} s": {"session_ttl_s": ttl_s} for ttl_s in longer[:1]}
            ways[_OWN_KEY] = own_key
        for ttl_s in longer:
            ways[f"sessions last {ttl_s} s"] = {"session_ttl_s": ttl_s}
            if hashed:
                ways[f"{_OWN_KEY}, and sessions last {ttl_s} s"] = own_key | {
                    "session_ttl_s": ttl_s
                }
        ways[f"callers share {CLIENTS_DEFAULT:,} clients"] = {"clients": CLIENTS_DEFAULT}
    return [
        Way(
            description=text, changes=changes, outcome=_outcome(replace(workload, **changes), basis)
        )
        for text, changes in ways.items()
    ]


def first_that_fits(ways: list[Way], fixed: Collection[str]) -> tuple[Way, Plan] | None:
    """Return the first way that can be carried without changing a field in `fixed`."""
    for way in ways:
        if isinstance(way.outcome, Plan) and way.changes.keys().isdisjoint(fixed):
            return way, way.outcome
    return None


def _outcome(workload: Workload, basis: Basis) -> Plan | TooLarge:
    try:
        return make_plan(workload, basis)
    except TooLarge as error:
        return error
