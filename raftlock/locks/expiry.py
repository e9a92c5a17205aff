"""Expire commands that stand side by side in an entry, applied together: a million leases may end at the same moment.

It owns the short way for a lease that nobody waits for. Every other one is left to `commands.expire_lock`, and it must
not matter which way a lease took.
"""

from collections.abc import Sequence
from itertools import count, repeat
from typing import TYPE_CHECKING, Any
from zlib import crc32

from raftlock.locks.applied import Applied
from raftlock.locks.packing import Stored, fields_of_all
from raftlock.locks.records import Grant, PlainGrant
from raftlock_wire.effects import Effect

if TYPE_CHECKING:
    from raftlock.locks.table import LockTable

MANY = 64
"""Leases whose buckets are looked for together."""
_ENDED = int(Effect.ENDED)
_TOKEN, _REV, _OWNER, _SESSION, _TTL_MS, _OFFER, _CUT = map(
    Grant._fields.index, ("token", "rev", "owner", "session", "ttl_ms", "offer", "cut")
)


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


def _buckets_to_take_from(table: "LockTable", resources: list[str]) -> list[dict[str, Stored]]:
    """Do as `bucket_to_change` for resources that get no new grant: at once, if it has nothing to move or to copy."""
    many = len(resources) >= MANY
    if not (many and table.stream is None and table.nursery.keys().isdisjoint(resources)):
        return list(map(table.bucket_to_change, resources))
    if table.changes is not None:
        table.changes.note_page(resources)
    buckets, mask = table.buckets, table.bucket_count - 1
    return [buckets[crc & mask] for crc in map(crc32, map(str.encode, resources))]


def _take(table: "LockTable", requests: Sequence[tuple[Any, ...]]) -> list[PlainGrant | None]:
    """Take the grants out of their buckets that end the short way. Return one for each command, or None.

    An Expire touches no other resource than its own, so none of them sees that those behind it were early.
    """
    resources = [request[2] for request in requests]
    buckets = _buckets_to_take_from(table, resources)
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
