"""The logs that have been shipped to an object store."""

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from raftlock.audit import AuditDamaged
from raftlock.audit.shards import ShardLog
from raftlock.audit.sources.errors import SourceError
from raftlock.audit.stores.manifest import CLUSTER_KEY
from raftlock.audit.stores.shard_store import SET_KEY, stored_set
from raftlock.audit.stores.store import HIDDEN, ObjectStore


class Shipments(NamedTuple):
    """A store, and the logs that have been shipped to it."""

    tier: ObjectStore
    set_id: str = ""
    shard_count: int = 1
    logs: Sequence[ShardLog | None] = (None,)


def find_shipments(tier: ObjectStore) -> Shipments | None:
    """Return what a store holds, or None if nothing was shipped to it. Raise SourceError or the store's errors."""
    with suppress(FileNotFoundError):
        tier.read(CLUSTER_KEY)
        return Shipments(tier)
    try:
        with suppress(FileNotFoundError):
            return Shipments(tier, *stored_set(tier))
    except AuditDamaged as error:
        raise SourceError(f"{tier.url}{error.file}: {error.problem}") from error
    for key in (CLUSTER_KEY, SET_KEY):
        changes = tier.changes(key)
        if changes is not None and key in changes.hidden:
            raise SourceError(f"{tier.url}{key}: {HIDDEN}; other objects may be hidden too")
    return None


def cluster_of(tier: ObjectStore) -> str:
    """Return the ID of the cluster that a store belongs to. Raise SourceError or the store's errors."""
    try:
        return str(json.loads(tier.read(CLUSTER_KEY))["cluster"])
    except FileNotFoundError as error:
        raise SourceError(str(error)) from error
    except (ValueError, LookupError, TypeError) as error:
        problem = "has no cluster ID: it is damaged, or was written by another program"
        raise SourceError(f"{tier.url}{CLUSTER_KEY} {problem}") from error
