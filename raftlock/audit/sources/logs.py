"""The logs that a query reads: one for an unsharded cluster, or one for each shard and generation of a set."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from raftlock.audit import AuditDamaged
from raftlock.audit.query.filter import Cost, RowFilter
from raftlock.audit.query.merge import Archive, Disk, NodeRecords, rows
from raftlock.audit.query.rows import Row
from raftlock.audit.segments.reader import Directory
from raftlock.audit.shards import ShardLog, about, by_time, labelled
from raftlock.audit.sources.beginning import Beginning, beginning_of_directory, beginning_of_tier
from raftlock.audit.sources.errors import SourceError
from raftlock.audit.sources.nodes import NodeSource, beginnings_of
from raftlock.audit.stores.store import ObjectStore
from raftlock_wire.errors import BadFrame


@dataclass(slots=True)
class Sources:
    """The places that have the records of one cluster, and what a query has found there."""

    log: ShardLog | None = None
    tier: ObjectStore | None = None
    directories: list[Directory] = field(default_factory=list)
    remotes: Sequence[NodeSource] = ()
    cost: Cost = field(default_factory=Cost)
    beginning: Beginning | None = None
    """The oldest record, if the query reached back past it."""

    @property
    def nodes(self) -> list[NodeRecords]:
        """Return the nodes' records, whether on disk or over the network."""
        return [*map(Disk, self.directories), *self.remotes]

    def rows(self, row_filter: RowFilter) -> Iterator[Row]:
        """Yield the matching rows in log order, each once. Raise SourceError or the store's errors."""
        archive: Archive | None = None
        if self.tier is not None:
            # Imported late, so that commands that read no store work without pyarrow.
            from raftlock.audit.query.parquet_scan import ShippedRecords

            archive = ShippedRecords(self.tier, row_filter, self.cost)
        return self.rows_with(archive, row_filter)

    def rows_with(self, archive: Archive | None, row_filter: RowFilter) -> Iterator[Row]:
        """Like `rows`, but with the given view of the shipped records."""
        try:
            yield from rows(row_filter, self.cost, archive=archive, nodes=self.nodes)
        except OSError as error:
            # The caller would blame its output file.
            problem = f"{error.filename}: {error.strerror}" if error.filename else str(error)
            raise SourceError(problem) from error
        except (AuditDamaged, BadFrame) as error:
            raise SourceError(about(self.log, str(error))) from error

    def oldest(self) -> Beginning | None:
        """Return the oldest record in any of the places."""
        found = [
            *map(beginning_of_directory, self.directories),
            *beginnings_of(self.remotes),
            None if self.tier is None else beginning_of_tier(self.tier),
        ]
        return min(filter(None, found), default=None)


@dataclass(slots=True)
class Logs:
    """Everything that one query reads."""

    row_filter: RowFilter
    parts: list[Sources]
    """By shard, then by generation."""
    description: str
    """The sources as the user named them."""
    shard_count: int = 1
    absent: list[int] = field(default_factory=list)
    """Shards that the query concerns and of which no source has records."""
    has_directories: bool = False
    """Whether a data directory is among the sources, even one of another shard."""
    unreached: list[tuple[ShardLog | None, Sequence[NodeSource]]] = field(default_factory=list)
    """Groups of nodes of which one must answer, besides those of `parts`."""
    replaced: list[ShardLog] = field(default_factory=list)
    """Logs whose previous generation the query concerns, and no source has."""

    @property
    def is_sharded(self) -> bool:
        """Whether rows name their shard."""
        return self.shard_count > 1

    @property
    def unreachable(self) -> list[tuple[ShardLog | None, Sequence[NodeSource]]]:
        """Return the logs whose nodes were asked and have all failed, with those nodes."""
        remotes = [(part.log, part.remotes) for part in self.parts if part.remotes]
        return [one for one in (*self.unreached, *remotes) if all(node.failure for node in one[1])]

    def total(self, name: str) -> int:
        """Return a field of `Cost`, summed over the logs."""
        return sum(getattr(part.cost, name) for part in self.parts)

    def rows(self) -> Iterator[Row]:
        """Yield the matching rows by time, and those of each log in its order."""
        return by_time([labelled(part.rows(self.row_filter), part.log) for part in self.parts])

    def find_beginnings(self) -> None:
        """After a read, note where it reached back past the records: `replaced`, and each part's `beginning`."""
        since, logs = self.row_filter.since, {part.log for part in self.parts}
        for part in self.parts:
            log = part.log
            lacks_earlier = (
                log is not None
                and log.generation > 0
                and log._replace(generation=log.generation - 1) not in logs
            )
            if part.cost.first == 1 and not lacks_earlier:
                continue
            first = part.oldest()
            if first is not None and first.truncates(since):
                part.beginning = first
            if log and lacks_earlier and (first is None or first.is_after(since)):
                self.replaced.append(log)
