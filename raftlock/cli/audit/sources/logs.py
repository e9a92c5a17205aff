"""The logs that a query reads: one for an unsharded cluster, or one for each shard and generation of a set."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

from raftlock.audit import AuditDamaged
from raftlock.audit.query.beginning import Beginning, beginning_of_directory, beginning_of_tier
from raftlock.audit.query.filter import Cost, RowFilter
from raftlock.audit.query.merge import Archive, Disk, NodeRecords, rows
from raftlock.audit.query.rows import Row
from raftlock.audit.segments.reader import Directory, missing_text
from raftlock.audit.shards import ShardLog, by_time, labelled
from raftlock.audit.stores.store import ObjectStore, StoreRefused, StoreUnavailable
from raftlock.cli.audit.sources.nodes import NodeSource, beginnings_of
from raftlock.cli.output import EXIT_ERROR, EXIT_UNAVAILABLE, fail, warn
from raftlock.cli.progress import Progress
from raftlock.cli.times import shown
from raftlock_wire.errors import BadFrame

_OTHER_SOURCES = (
    "check --endpoints, or read a data directory with --data or an object store with --from"
)


def about(log: ShardLog | None, message: str) -> str:
    """Return a message about a log, with its shard if it has one."""
    return message if log is None else f"{log}: {message}"


@dataclass(slots=True)
class Sources:
    """The places that have the records of one cluster, and what a query has found there."""

    log: ShardLog | None = None
    tier: ObjectStore | None = None
    directories: list[Directory] = field(default_factory=list)
    asked: Sequence[NodeSource] = ()
    timeout_s: float = 0.0
    """The timeout for each node."""
    cost: Cost = field(default_factory=Cost)
    beginning: Beginning | None = None
    """The oldest record, if the query reached back past it."""

    @property
    def nodes(self) -> list[NodeRecords]:
        """Return the nodes' records, whether on disk or over the network."""
        return [*map(Disk, self.directories), *self.asked]

    def rows(self, question: RowFilter) -> Iterator[Row]:
        """Yield the matching rows in log order, each once."""
        archive: Archive | None = None
        if self.tier is not None:
            from raftlock.audit.query.parquet_scan import ShippedRecords

            archive = ShippedRecords(self.tier, question, self.cost)
        return self.rows_with(archive, question)

    def rows_with(self, archive: Archive | None, question: RowFilter) -> Iterator[Row]:
        """Like `rows`, but with the given view of the shipped records."""
        try:
            yield from rows(question, self.cost, archive=archive, nodes=self.nodes)
        except OSError as error:
            # The caller would blame its output file.
            fail(f"{error.filename}: {error.strerror}" if error.filename else str(error))
        except (AuditDamaged, BadFrame) as error:
            fail(about(self.log, str(error)))

    def oldest(self) -> Beginning | None:
        """Return the oldest record in any of the places."""
        found = [
            *map(beginning_of_directory, self.directories),
            *beginnings_of(self.asked, self.timeout_s),
            None if self.tier is None else beginning_of_tier(self.tier),
        ]
        return min(filter(None, found), default=None)


@dataclass(slots=True)
class Logs:
    """Everything that one query reads."""

    question: RowFilter
    parts: list[Sources]
    """By shard, then by generation."""
    description: str
    """The sources as the user named them."""
    shard_count: int = 1
    absent: dict[int, str] = field(default_factory=dict)
    """Shards that the query concerns and of which no source has records, each with a warning."""
    unreached: list[tuple[ShardLog | None, Sequence[NodeSource]]] = field(default_factory=list)
    """Groups of nodes of which one must answer, besides those of `parts`."""
    replaced: list[str] = field(default_factory=list)
    """Warnings of earlier generations that the query concerns and no source has."""

    @property
    def is_sharded(self) -> bool:
        """Whether rows name their shard."""
        return self.shard_count > 1

    @property
    def silent(self) -> list[tuple[ShardLog | None, Sequence[NodeSource]]]:
        """Return the logs whose nodes were asked and have all failed, with those nodes."""
        asked = [(part.log, part.asked) for part in self.parts if part.asked]
        return [one for one in (*self.unreached, *asked) if all(node.failure for node in one[1])]

    def total(self, name: str) -> int:
        """Return a field of `Cost`, summed over the logs."""
        return sum(getattr(part.cost, name) for part in self.parts)

    def rows(self) -> Iterator[Row]:
        """Yield the matching rows by time, and those of each log in its order."""
        return by_time([labelled(part.rows(self.question), part.log) for part in self.parts])

    @contextmanager
    def reading(self, what: str) -> Iterator[Callable[[], None]]:
        """Show progress during a read, and turn the sources' errors into messages and exit codes.

        Yields a function to call for each row, which updates the progress line.
        """
        with Progress(what) as progress:

            def update_progress() -> None:
                at = "" if self.is_sharded else f"index {self.parts[0].cost.index}, "
                progress.detail = f"{at}{self.total('objects_opened')} objects, {self.total('records')} entries from nodes"

            try:
                yield update_progress
                self._find_beginnings()
            except StoreUnavailable as error:
                fail(str(error), EXIT_UNAVAILABLE)
            except (StoreRefused, AuditDamaged, BadFrame) as error:
                fail(str(error))

    def _find_beginnings(self) -> None:
        since, logs = self.question.since, {part.log for part in self.parts}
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
            if lacks_earlier and (first is None or first.is_after(since)):
                self.replaced.append(about(log, REPLACED))

    def warnings(self) -> list[str]:
        """Return what the result lacks, so that a partial one does not look complete. Call it after `reading`."""
        found = [*self.absent.values(), *self.replaced]
        for part in self.parts:
            if part.beginning is not None:
                found.append(about(part.log, beginning_text(part.beginning)))
            found += [about(part.log, missing_text(*gap)) for gap in part.cost.missing]
        return found

    def warn_missing(self) -> None:
        """Print the warnings and the nodes that failed. Exit with an error if all nodes of a log did."""
        for warning in self.warnings():
            warn(warning)
        for part in self.parts:
            if not all(node.failure for node in part.asked):
                for node in part.asked:
                    if node.failure:
                        warn(about(part.log, f"{node.failure}; using the other nodes"))
        if not (silent := self.silent):
            return
        problem = "\n".join(
            about(
                log,
                f"could not read records from any node: {'; '.join(node.failure for node in nodes) or NO_ADDRESS}",
            )
            for log, nodes in silent
        )
        if all(nodes and all(node.forbids for node in nodes) for _, nodes in silent):
            fail(problem, EXIT_ERROR, answered=True)
        fail(f"{problem} ({_OTHER_SOURCES})", EXIT_UNAVAILABLE, answered=True)


NO_ADDRESS = "none of its addresses is known"
REPLACED = "it replaced an earlier cluster, whose records are not in these sources"


def beginning_text(beginning: Beginning) -> str:
    """Return the warning that activity before the oldest record is not shown."""
    when = f"{'from the hour after' if beginning.within else 'from'} {shown(beginning.time)}"
    return f"the oldest available record is {when} (index {beginning.entry_index}); earlier activity is not shown"
