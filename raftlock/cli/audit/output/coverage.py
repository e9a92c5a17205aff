"""What a query says beside its result: its progress, its cost and the records that it lacked."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from raftlock.audit import AuditDamaged
from raftlock.audit.segments.reader import missing_text
from raftlock.audit.shards import about
from raftlock.audit.sources.beginning import Beginning
from raftlock.audit.sources.logs import Logs
from raftlock.audit.sources.nodes import NodeSource
from raftlock.cli.audit.errors import exit_on_error
from raftlock.cli.output import EXIT_ERROR, EXIT_UNAVAILABLE, fail, warn
from raftlock.cli.progress import Progress
from raftlock.cli.times import shown
from raftlock_wire.errors import BadFrame

REPLACED = "it replaced an earlier cluster, whose records are not in these sources"
_OTHER_SOURCES = (
    "check --endpoints, or read a data directory with --data or an object store with --from"
)


@contextmanager
def reading(logs: Logs, what: str) -> Iterator[Callable[[], None]]:
    """Show progress during a read, and turn the sources' errors into messages and exit codes.

    Yields a function to call for each row, which updates the progress line.
    """
    with Progress(what) as progress, exit_on_error(AuditDamaged, BadFrame):

        def update_progress() -> None:
            at = "" if logs.is_sharded else f"index {logs.parts[0].cost.index}, "
            progress.detail = f"{at}{logs.total('objects_opened')} objects, {logs.total('records')} entries from nodes"

        yield update_progress
        logs.find_beginnings()


def warnings_of(logs: Logs) -> list[str]:
    """Return what the result lacks, so that a partial one does not look complete. Call it after `reading`."""
    why = "add --data for one of its nodes" if logs.has_directories else "it has shipped none yet"
    found = [f"shard {shard} has no records in {logs.description}: {why}" for shard in logs.absent]
    found += [about(log, REPLACED) for log in logs.replaced]
    for part in logs.parts:
        if part.beginning is not None:
            found.append(about(part.log, beginning_text(part.beginning)))
        found += [about(part.log, missing_text(*gap)) for gap in part.cost.missing]
    return found


def warn_missing(logs: Logs) -> None:
    """Print the warnings and the nodes that failed. Exit with an error if all nodes of a log did."""
    for warning in warnings_of(logs):
        warn(warning)
    for part in logs.parts:
        if not all(node.failure for node in part.remotes):
            for node in part.remotes:
                if node.failure:
                    warn(about(part.log, f"{node.failure}; using the other nodes"))
    if not (unreachable := logs.unreachable):
        return
    problem = "\n".join(
        about(log, f"could not read records from any node: {failures_text(nodes)}")
        for log, nodes in unreachable
    )
    if all(nodes and all(node.is_forbidden for node in nodes) for _, nodes in unreachable):
        fail(problem, EXIT_ERROR, answered=True)
    fail(f"{problem} ({_OTHER_SOURCES})", EXIT_UNAVAILABLE, answered=True)


def failures_text(nodes: Sequence[NodeSource]) -> str:
    """Return why none of a log's nodes could be read."""
    return "; ".join(node.failure for node in nodes) or "none of its addresses is known"


def beginning_text(beginning: Beginning) -> str:
    """Return the warning that activity before the oldest record is not shown."""
    when = f"{'from the hour after' if beginning.within else 'from'} {shown(beginning.time)}"
    return f"the oldest available record is {when} (index {beginning.entry_index}); earlier activity is not shown"


def cost_text(logs: Logs) -> str:
    """Format a query's statistics for --cost."""
    total = logs.total
    opened = f"{total('objects_opened')} of {total('objects')} objects opened"
    groups = f"{total('groups_read')} of {total('groups')} row groups read"
    remotes = f"{total('read_size')} of {total('size')} bytes in {total('requests')} requests"
    return f"{opened}; {groups}; {remotes}; {total('records')} entries read from nodes"
