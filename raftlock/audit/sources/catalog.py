"""Sorts sources by the log that they have, and tells which shard a query concerns."""

from collections.abc import Sequence

from raftlock.audit.query import key_rows
from raftlock.audit.query.filter import RowFilter
from raftlock.audit.segments.reader import Directory
from raftlock.audit.shards import ShardLog
from raftlock.audit.sources.data_dir import cluster_id_of
from raftlock.audit.sources.errors import MixedSources
from raftlock.audit.sources.logs import Logs, Sources
from raftlock.audit.sources.nodes import NodeSource
from raftlock.audit.sources.shipments import Shipments, cluster_of
from raftlock.audit.stores.shard_store import part_of
from raftlock_wire.shards import shard_of, shard_of_prefix

KEYS_SHARD = 0
"""Where the keys of etcd's clients live, whatever their names."""


def shard_of_filter(row_filter: RowFilter, shard_count: int) -> int | None:
    """Return the one shard that can have matching rows, or None if any can."""
    if row_filter.operation in key_rows.OPERATIONS.values():
        return KEYS_SHARD
    if row_filter.resource is not None:
        return shard_of(row_filter.resource, shard_count)
    return None if row_filter.prefix is None else shard_of_prefix(row_filter.prefix, shard_count)


class Catalog:
    """The sources of a query, by log. Adding one of another cluster or set raises MixedSources."""

    def __init__(self) -> None:
        self.shard_count = 1
        self._parts: dict[ShardLog | None, Sources] = {}
        self._set: tuple[tuple[str, int], str] | None = None
        """The ID and count of the set, and the source that they were first seen in."""
        self._clusters: dict[ShardLog | None, tuple[str, str]] = {}
        """Each log's cluster ID, and the source that it was first seen in."""
        self._unreached: list[tuple[ShardLog | None, Sequence[NodeSource]]] = []

    def add_store(self, url: str, shipments: Shipments) -> None:
        """Add the logs in a store. It must be the first source."""
        self._note_set((shipments.set_id, shipments.shard_count), url)
        for log in shipments.logs:
            self._part(log, url, None).tier = part_of(shipments.tier, log)

    def add_directory(self, log: ShardLog | None, directory: Directory) -> None:
        """Add an audit directory."""
        self._part(log, str(directory.path), cluster_id_of(directory)).directories.append(directory)

    def add_nodes(
        self,
        log: ShardLog | None,
        nodes: Sequence[NodeSource],
        source: str,
        cluster_id: str | None = None,
    ) -> None:
        """Add the nodes of a log. `source` names them in errors."""
        if log is None and self.shard_count > 1 and all(node.failure for node in nodes):
            # None of them has said that it is unsharded, so they may well belong to the set.
            self._unreached.append((None, nodes))
            return
        self._part(log, source, cluster_id).remotes = nodes
        if not nodes:
            self._unreached.append((log, ()))

    def cluster_id(self, log: ShardLog | None) -> str | None:
        """Return the ID of a log's cluster, if a source has it."""
        known = self._cluster_of(log)
        return None if known is None else known[0]

    def logs(self, row_filter: RowFilter, shards: range, description: str) -> Logs:
        """Return the logs of these shards."""
        known = sorted(log for log in self._parts if log is not None and log.shard in shards)
        parts = [self._parts[log] for log in known] if self.shard_count > 1 else [self._parts[None]]
        present = {0 if part.log is None else part.log.shard for part in parts}
        return Logs(
            row_filter,
            parts,
            description,
            self.shard_count,
            absent=[shard for shard in shards if shard not in present],
            has_directories=any(part.directories for part in self._parts.values()),
            unreached=self._unreached,
        )

    def _part(self, log: ShardLog | None, source: str, cluster_id: str | None) -> Sources:
        """Return the sources of a log, to which the caller adds one."""
        self._note_set(("", 1) if log is None else log[:2], source)
        if cluster_id:
            known, first = self._clusters[log] = self._cluster_of(log) or (cluster_id, source)
            if known != cluster_id:
                raise MixedSources(source, first)
        return self._parts.setdefault(log, Sources(log))

    def _cluster_of(self, log: ShardLog | None) -> tuple[str, str] | None:
        tier = self._parts[log].tier if log in self._parts else None
        if log not in self._clusters and tier is not None and self._set is not None:
            return cluster_of(tier), self._set[1]
        return self._clusters.get(log)

    def _note_set(self, source_set: tuple[str, int], source: str) -> None:
        self._set = known, first = self._set or (source_set, source)
        if known != source_set:
            raise MixedSources(source, first)
        self.shard_count = known[1]
