"""Locks, queues and forced releases as JSON."""

import json
import time
from functools import lru_cache
from itertools import zip_longest
from json.encoder import encode_basestring_ascii as quoted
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


def json_line(info: LockInfo, now: float) -> str:
    """Return a lock's JSON form as a line. A template is much faster than `json.dumps`."""
    claim, since, expires_in = info.claim, info.since, info.expires_in
    age = round((now - since) * 1_000) / 1_000 if now > since else 0.0
    holder, ttl, details = _repeated_parts(
        info.state, info.owner, info.ttl, claim and (claim.kind, claim.weight, claim.limit, info.names),
        info.waiters, info.session, info.principal, info.address,
    )  # fmt: skip
    metadata = ""
    if info.metadata:
        metadata = ", ".join([f"{quoted(key)}: {quoted(v)}" for key, v in info.metadata.items()])
    return (
        f'{{"resource": {quoted(info.resource)}, {holder}, "token": {info.token}, {ttl}, '
        f'"expires_in": {"null" if expires_in is None else expires_in!s}, '
        f'"since": "{utc(int(since))}", "age": {age!s}, '
        f'{details}, "metadata": {{{metadata}}}}}\n'
    )


@lru_cache(CACHED_TEXTS_MAX)
def _repeated_parts(
    state: GrantState,
    owner: str,
    ttl: float | None,
    claim: tuple[str, int, int | None, int] | None,
    waiters: int,
    session: int,
    principal: str,
    address: str,
) -> tuple[str, str, str]:
    """Return the three parts of a line that most locks of a session have in common."""
    return (
        f'"state": "{STATE_NAMES[state]}", "owner": {quoted(owner)}',
        f'"ttl": {ttl or "null"}',
        f'{_claim_part(claim)}, "waiters": {waiters}, "session": {session}, '
        f'"principal": {quoted(principal)}, "address": {quoted(address)}',
    )


@lru_cache(CACHED_TEXTS_MAX)
def _claim_part(claim: tuple[str, int, int | None, int] | None) -> str:
    values = zip_longest(("kind", "weight", "limit", "names"), claim or ())
    return json.dumps(dict(values))[1:-1]


def to_json(info: LockInfo) -> dict[str, Any]:
    """Return a lock's JSON form as a dictionary."""
    values: dict[str, Any] = json.loads(json_line(info, time.time()))
    return values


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
