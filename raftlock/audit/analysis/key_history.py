"""The history of an etcd key, or of the keys by which etcd's clients queue for a lock or an election.

Rows are consumed in log order, and a key is yielded when it is deleted.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from raftlock.audit.analysis.lock_history import EXPIRED, OPEN, UNKNOWN
from raftlock.audit.query import key_rows
from raftlock.audit.query.rows import Row

DELETED = "deleted"
REVOKED = "revoked"

_ENDS = {key_rows.LEASE_EXPIRED: EXPIRED, key_rows.LEASE_REVOKED: REVOKED}


@dataclass(slots=True, kw_only=True)
class KeyLifetime:
    """One key, from its creation to its deletion."""

    key: str
    create_revision: int
    lease: str | None = None
    principal: str | None = None
    address: str | None = None
    """Of the client that created it, or else of the first that is known to have written it."""
    since: str | None = None
    """None if it was created before the first record."""
    waited_until: str | None = None
    """When the last older key of its queue was deleted, if there was one."""
    first_in_line: bool = True
    """False if an older key of its queue was there until the end, or still is."""
    writes: int = 0
    until: str | None = None
    end: str = OPEN
    ended_by: str | None = None
    """The address of the client that deleted it."""


def key_lifetimes(name: str, rows: Iterable[Row]) -> Iterator[KeyLifetime]:
    """Yield the lives of the key `name` and of the keys under `name/`, the unfinished ones last."""
    alive: dict[str, KeyLifetime] = {}
    queue: dict[str, KeyLifetime] = {}
    for row in rows:
        key = row.get("resource", "")
        is_selected = key == name or key.startswith(f"{name}/")
        if row["operation"] not in ("put", "delete") or not is_selected:
            continue
        if key in alive and alive[key].create_revision != row["token"]:
            alive[key].end = UNKNOWN
            _dequeue(queue, key, None)
            yield alive.pop(key)
        if key not in alive:
            alive[key] = _first_seen(row)
            # Contenders are the keys `name/lease`. In a queue, the oldest one holds the lock.
            if alive[key].since and alive[key].lease and key != name:
                alive[key].first_in_line = not queue
                queue[key] = alive[key]
        lifetime = alive[key]
        lifetime.lease = row.get("lease")
        if row["operation"] == "put":
            lifetime.writes += 1
        else:
            lifetime.until, lifetime.end = row["time"], _ENDS.get(row.get("reason", ""), DELETED)
            lifetime.ended_by = row.get("address")
            _dequeue(queue, key, row["time"])
            yield alive.pop(key)
    yield from alive.values()


def _first_seen(row: Row) -> KeyLifetime:
    lifetime = KeyLifetime(
        key=row["resource"], create_revision=row["token"], lease=row.get("lease")
    )
    if row["operation"] == "put":
        lifetime.principal, lifetime.address = row.get("principal"), row.get("address")
        lifetime.since = row["time"] if row["revision"] == row["token"] else None
    return lifetime


def _dequeue(queue: dict[str, KeyLifetime], key: str, time: str | None) -> None:
    gone = queue.pop(key, None)
    if gone is not None and gone.first_in_line and (following := next(iter(queue.values()), None)):
        following.first_in_line, following.waited_until = True, time
