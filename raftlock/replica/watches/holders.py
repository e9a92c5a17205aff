"""Reads the holders that a watch begins with, a slice at a time.

The table changes between slices. The watcher follows its feed from the start, and a slice is read
only when no change waits there, so nothing that it is sent is older than what it was sent before.
Applied in order, the slices and the changes give exactly the holders at the time of the last slice.
The node therefore copies nothing and holds nothing back, however many holders there are.
"""

from collections.abc import Iterable

from raftlock.locks import LockTable
from raftlock.locks.listing import PAGE_STEPS_MAX
from raftlock.locks.store.index import LEAF_MAX
from raftlock.replica.watches.changes import ChangeBatch, encode_holder
from raftlock.replica.watches.watcher import Watcher
from raftlock_wire.messages import ListBy

_HOLDER_WORK = 4
_INDEX_WORK = 20


def read_holders(table: LockTable, watcher: Watcher, parcel: ChangeBatch) -> bool:
    """Add the holders after the last one that a watcher was sent. Return whether none is left."""
    assert watcher.scanned is not None
    last, last_token = watcher.scanned
    for resource in _names_from(table, watcher, last, parcel):
        if resource is None or not parcel.room:
            return False
        if not watcher.matches(resource):
            break
        after = last_token if resource == last else 0
        watcher.scanned = (resource, after)
        # Grants of ended sessions are included, since their end is still to be reported.
        for grant in table.grants.holders(resource, after):
            if not parcel.room:
                return False
            parcel.add(encode_holder(grant, resource))
            parcel.work += _HOLDER_WORK
            watcher.scanned = (resource, grant.token)
    return True


def _names_from(
    table: LockTable, watcher: Watcher, start: str, parcel: ChangeBatch
) -> Iterable[str | None]:
    """Return the names in order, and None in place of those that a later slice must read."""
    request = watcher.request
    if not request.prefix:
        return (request.name,)
    parcel.work += _INDEX_WORK
    index = table.index.ready(ListBy.PREFIX, request.name)
    if index is None:
        return (None,)
    parcel.work += min(table.grants.name_count, LEAF_MAX) // 2
    # More than a leaf, since the leaf of `start` may have no further name.
    return index.keys_from(start, steps=PAGE_STEPS_MAX)
