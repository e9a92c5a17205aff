"""The protocol's answers as JSON objects. `schemas` describes them."""

import time
from typing import Any

from raftlock.gateways.core.errors import Refused
from raftlock_wire.answers import Answer, ClaimInfo, Description, Forcing, LockInfo
from raftlock_wire.messages import GrantState
from raftlock_wire.watching import Change

LEADER_VALUE_KEY = "value"
"""The key of the metadata in which a candidate states its value."""


def lock(info: LockInfo) -> dict[str, Any]:
    """Return a grant or a waiter."""
    return {
        **_grant(info),
        "lockId": f"{info.resource}#{info.token}",
        "state": GrantState(info.state).name,
        "session": info.session,
        "ttl": info.ttl_ms / 1_000,
        "elapsedMs": _elapsed_ms(info.since_wall_us),
        "principal": info.principal,
        "clientAddress": info.address,
        "metadata": info.metadata,
        "waiters": info.waiters,
        "expiresInMs": info.expires_in_ms,
    }


def listed(info: LockInfo) -> dict[str, Any]:
    """Return a row of a list, with its claim if that kind of list states it."""
    return claim(info) if isinstance(info, ClaimInfo) else lock(info)


def claim(info: ClaimInfo) -> dict[str, Any]:
    """Return a grant or a waiter together with its claim on the name."""
    return {**lock(info), **_terms(info), "names": info.names}


def description(page: Description) -> dict[str, Any]:
    """Return a page of a name's holders and queue."""
    return {
        "holderCount": page.holders,
        "totalWeight": page.weight,
        "smallestLimit": page.limit or None,
        "waiters": page.waiters,
        "holders": [claim(info) for info in page.grants],
        "queue": [claim(info) for info in page.queue],
        "forcings": [forcing(one) for one in page.forcings],
        "cursor": page.cursor or None,
        "ageMs": page.age_ms,
    }


def leader(info: LockInfo) -> dict[str, Any]:
    """Return the leader of an election."""
    value = (info.metadata or {}).get(LEADER_VALUE_KEY, "")
    return {**_grant(info), "value": value, "elapsedMs": _elapsed_ms(info.since_wall_us)}


def change(one: Change) -> dict[str, Any]:
    """Return a change of a watch, without its kind."""
    return {
        **_grant(one),
        "cause": one.cause or None,
        "state": GrantState(one.state).name,
        "metadata": one.metadata,
        **_terms(one),
    }


def forcing(one: Forcing) -> dict[str, Any]:
    """Return a force-release."""
    return {
        "lockToken": one.token,
        "clientId": one.owner,
        "forcedBy": one.principal,
        "forcedFrom": one.address,
        "forcedAt": one.wall_us // 1_000,
        "reason": one.reason,
    }


def if_forced(outcome: Answer | Refused) -> dict[str, Any]:
    """Return the field `forcing` of a response, or no field."""
    one = getattr(outcome, "forcing", None)
    return {} if one is None else {"forcing": forcing(one)}


def _grant(of: LockInfo | Change) -> dict[str, Any]:
    return {
        "resourceId": of.resource,
        "lockToken": of.token,
        "clientId": of.owner,
        "acquiredAt": (of.since_us if isinstance(of, Change) else of.since_wall_us) // 1_000,
    }


def _terms(of: ClaimInfo | Change) -> dict[str, Any]:
    return {
        "shared": not of.limit,
        "limit": of.limit or None,
        "weight": of.weight,
        "offer": of.offer,
    }


def _elapsed_ms(since_us: int) -> int:
    # The leader's clock, which gave the time, may be ahead of this node's.
    return max(0, (time.time_ns() // 1_000 - since_us) // 1_000)
