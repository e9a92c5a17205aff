"""The layout of a store that all shards of a set ship to.

A shard's folder lies below `records/`, not above it, so that one lifecycle rule covers every shard, present or future.
"""

import json
import re
from collections.abc import Iterator
from typing import NamedTuple

from raftlock.audit.segments.format import AuditDamaged
from raftlock.audit.shards import ShardLog
from raftlock.audit.stores.manifest import CLUSTER_KEY, FORMAT, encode_json
from raftlock.audit.stores.store import Changes, Listed, ObjectStore
from raftlock_wire.limits import SHARDS_MAX

SET_KEY = "set.json"
CLUSTERS = "clusters/"
_CLAIM = re.compile(r"clusters/shard=(\d{1,2})/generation=(\d{1,4})/cluster\.json")


class ShardStore:
    """One log's part of a set's store, with the keys of an unsharded store."""

    def __init__(self, store: ObjectStore, log: ShardLog) -> None:
        self._store = store
        self._folder = f"shard={log.shard}/generation={log.generation}/"
        self.url = f"{store.url}, {log}: "
        """Messages append a key to it."""

    def full_key(self, key: str) -> str:
        """Return a key, or a prefix that includes its first folder, as the whole store has it."""
        if key == CLUSTER_KEY:
            return f"{CLUSTERS}{self._folder}{key}"
        return key.replace("/", f"/{self._folder}", 1)

    def _own_key(self, key: str) -> str:
        if key.startswith(CLUSTERS):
            return CLUSTER_KEY
        return key.replace(self._folder, "", 1)

    def put_new(self, key: str, data: bytes) -> bool:
        """See `ObjectStore`."""
        return self._store.put_new(self.full_key(key), data)

    def hashes(self, key: str) -> frozenset[str]:
        """See `ObjectStore`."""
        return self._store.hashes(self.full_key(key))

    def list(self, prefix: str, *, after: str = "") -> Iterator[Listed]:
        """See `ObjectStore`."""
        for one in self._store.list(self.full_key(prefix), after=self.full_key(after)):
            yield one._replace(key=self._own_key(one.key))

    def read(self, key: str, *, start: int = 0, size: int | None = None) -> bytes:
        """See `ObjectStore`."""
        return self._store.read(self.full_key(key), start=start, size=size)

    def changes(self, prefix: str, *, after: str = "") -> Changes | None:
        """See `ObjectStore`."""
        found = self._store.changes(self.full_key(prefix), after=self.full_key(after))
        if found is None:
            return None
        overwritten = {self._own_key(key): read for key, read in found.overwritten.items()}
        return Changes(frozenset(map(self._own_key, found.hidden)), overwritten)


def part_of(store: ObjectStore, log: ShardLog | None) -> ObjectStore:
    """Return where a log is shipped to: an unsharded cluster has the whole store."""
    return store if log is None else ShardStore(store, log)


def full_key(part: ObjectStore, key: str) -> str:
    """Return a key of a result of `part_of`, as the whole store has it."""
    return part.full_key(key) if isinstance(part, ShardStore) else key


class StoredSet(NamedTuple):
    """The set that a store belongs to."""

    set_id: str
    shard_count: int
    logs: list[ShardLog]
    """Those that have begun to ship, in order."""


def encode_set(log: ShardLog) -> bytes:
    """Encode the object that says which set a store belongs to."""
    return encode_json({"set": log.set_id, "shards": log.shard_count, "format": FORMAT})


def stored_set(store: ObjectStore) -> StoredSet:
    """Return a store's set. Raise FileNotFoundError if it has none, or AuditDamaged."""
    try:
        values = json.loads(store.read(SET_KEY))
        set_id, count = values["set"], values["shards"]
    except ValueError, LookupError, TypeError:
        set_id = count = None
    if type(set_id) is not str or type(count) is not int or not 1 < count <= SHARDS_MAX:
        problem = "it names no set of shards: it is damaged, or was written by another program"
        raise AuditDamaged(file=SET_KEY, offset=0, problem=problem)
    claims = filter(None, (_CLAIM.fullmatch(one.key) for one in store.list(CLUSTERS)))
    logs = sorted(ShardLog(set_id, count, int(claim[1]), int(claim[2])) for claim in claims)
    return StoredSet(set_id, count, logs)
