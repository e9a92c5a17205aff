"""The local client's results as JSON objects. `schemas` describes them."""

import time
from typing import Any

from raftlock.gateways.cluster.model import Description, LockInfo
from raftlock_wire.answers import Forcing
from raftlock_wire.messages import GrantState
from raftlock_wire.watching import Change

LEADER_VALUE_KEY = "value"
"""The key of the metadata in which a candidate states its value."""


def lock(info: LockInfo) -> dict[str, Any]:
    """Return a grant or a waiter."""
    return {
        **_grant(info),
        "lockId": f"{info.resource}#{info.token}",
        "state": info.state.name,
        "session": info.session,
        "ttl": info.ttl_ms / 1_000,
        "elapsedMs": _elapsed_ms(info.since_us),
        "principal": info.principal,
        "clientAddress": info.address,
        "metadata": info.metadata,
        "waiters": info.waiters,
        "expiresInMs": info.expires_in_ms,
    }


def claim(info: LockInfo) -> dict[str, Any]:
    """Return a grant or a waiter together with its claim on the name."""
    return {**lock(info), **_terms(info), "names": info.names}


def description(page: Description) -> dict[str, Any]:
    """Return a page of a name's holders and queue."""
    return {
        "holderCount": page.holder_count,
        "totalWeight": page.weight,
        "smallestLimit": page.limit or None,
        "waiters": page.waiters,
        "holders": [claim(info) for info in page.holders],
        "queue": [claim(info) for info in page.queue],
        "forcings": [forcing(one) for one in page.forcings],
        "cursor": page.cursor or None,
        "ageMs": page.age_ms,
    }


def leader(info: LockInfo) -> dict[str, Any]:
    """Return the leader of an election."""
    value = (info.metadata or {}).get(LEADER_VALUE_KEY, "")
    return {**_grant(info), "value": value, "elapsedMs": _elapsed_ms(info.since_us)}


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


def if_forced(one: Forcing | None) -> dict[str, Any]:
    """Return the field `forcing` of a response, or no field."""
    return {} if one is None else {"forcing": forcing(one)}


def _grant(of: LockInfo | Change) -> dict[str, Any]:
    return {
        "resourceId": of.resource,
        "lockToken": of.token,
        "clientId": of.owner,
        "acquiredAt": of.since_us // 1_000,
    }


def _terms(of: LockInfo | Change) -> dict[str, Any]:
    return {
        "shared": not of.limit,
        "limit": of.limit or None,
        "weight": of.weight,
        "offer": of.offer,
    }


def _elapsed_ms(since_us: int) -> int:
    # The leader's clock, which gave the time, may be ahead of this node's.
    return max(0, (time.time_ns() // 1_000 - since_us) // 1_000)
