"""Expire commands that stand side by side in an entry, applied together: a million leases may end at the same moment.

It owns the short way for a lease that nobody waits for. Every other one is left to `commands.expire_lock`, and it must
not matter which way a lease took.
"""

from collections.abc import Sequence
from itertools import count, repeat
from typing import TYPE_CHECKING, Any

from raftlock.locks.applied import Applied
from raftlock.locks.packing import fields_of_all
from raftlock.locks.records import Grant, PlainGrant
from raftlock_wire.effects import Effect
from raftlock_wire.messages import Op

if TYPE_CHECKING:
    from raftlock.locks.table import LockTable

_EXPIRE_LOCK = int(Op.EXPIRE_LOCK)
_ENDED = int(Effect.ENDED)
_TOKEN, _REV, _OWNER, _SESSION, _TTL_MS, _OFFER, _CUT = map(
    Grant._fields.index, ("token", "rev", "owner", "session", "ttl_ms", "offer", "cut")
)


def expires_from(group: tuple[Any, ...], start: int) -> int:
    """Return how many Expire commands of leases follow one another in a group from this element on."""
    end = start
    while end < len(group) and group[end][0] == _EXPIRE_LOCK:
        end += 1
    return end - start


def expire_all(
    table: "LockTable", requests: Sequence[tuple[Any, ...]], first: int, applied: Applied
) -> None:
    """Apply these Expire commands in order (L2). `first` is the position of the first one in its group."""
    group, logged_ttl_ms = len(applied.answers), table.settings.logged_renewal_ttl_ms
    ended, effect, indexed = applied.ended.append, applied.effects.append, table.index.exists
    for position, request, held in zip(count(first), requests, _take(table, requests)):
        if held is None:
            table.command_at = (group, position)
            table.command(request, "", "", applied)
            continue
        _, _, resource, token, _ = request
        table.lock_count -= 1
        if held[_TTL_MS] >= logged_ttl_ms:
            table.logged_count -= 1
        if indexed:
            table.index.touch(resource)
        ended(token)
        effect((_ENDED, group, position, resource, token, held[_OWNER], held[_SESSION]))


def _take(table: "LockTable", requests: Sequence[tuple[Any, ...]]) -> list[PlainGrant | None]:
    """Take the grants out of their buckets that end the short way. Return one for each command, or None.

    An Expire touches no other resource than its own, so none of them sees that those behind it were early.
    """
    resources = [request[2] for request in requests]
    buckets = table.buckets_to_change(resources)
    # All are taken and a few put back: most of what an expiry costs is a look into a table that no cache holds.
    stored: list[Any] = list(map(dict.pop, buckets, resources, repeat(None)))
    taken = list(fields_of_all(stored))
    queues, handing_on = table.queues, table.handing_on
    for at, (held, (_, _, resource, token, rev)) in enumerate(zip(taken, requests, strict=True)):
        if held is not None and not (
            held[_TOKEN] == token
            and held[_REV] == rev
            and held[_TTL_MS]
            and not (held[_OFFER] or held[_CUT] or resource in queues or resource in handing_on)
        ):
            buckets[at][resource], taken[at] = stored[at], None
    return taken
