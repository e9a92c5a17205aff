"""Locks, queues and forced releases as JSON."""

import time
from functools import lru_cache
from typing import Any

from raftlock.client import Description, Forcing, LockInfo
from raftlock_wire.messages import GrantState

STATE_NAMES = {state: state.name.lower() for state in GrantState}
CACHED_TEXTS_MAX = 16_384
"""The bound of each cache of formatted values. In a long list, most values repeat."""


@lru_cache(CACHED_TEXTS_MAX)
def utc(wall_s: float) -> str:
    """Format a time to the second."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(wall_s))


def to_json(info: LockInfo) -> dict[str, Any]:
    """Return a lock's JSON form as a dictionary."""
    claim = info.claim
    return {
        "resource": info.resource,
        "state": STATE_NAMES[info.state],
        "owner": info.owner,
        "token": info.token,
        "ttl": info.ttl,
        "expires_in": info.expires_in,
        "since": utc(int(info.since)),
        "age": round(info.age, 3),
        "kind": claim and claim.kind,
        "weight": claim and claim.weight,
        "limit": claim and claim.limit,
        "names": claim and info.names,
        "waiters": info.waiters,
        "session": info.session,
        "principal": info.principal,
        "address": info.address,
        "metadata": info.metadata,
    }


def details_json(found: Description) -> dict[str, Any]:
    """Return all holders of a name, its queue and its forced releases."""
    return {
        "holders": [*map(to_json, found.holders)],
        "queue": [*map(to_json, found.queue)],
        "forcings": [*map(_forcing_json, found.forcings)],
        **({"etcd_keys": found.etcd_keys} if found.etcd_keys else {}),
    }


def _forcing_json(forcing: Forcing) -> dict[str, Any]:
    return {
        "token": forcing.token,
        "owner": forcing.owner,
        "principal": forcing.principal,
        "address": forcing.address,
        "reason": forcing.reason,
        "time": utc(forcing.time),
    }
