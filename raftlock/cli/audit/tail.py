"""`raftlock audit tail`: prints the latest records, and optionally follows new ones."""

import asyncio
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import click

from raftlock.audit import AuditDamaged
from raftlock.audit.query.beginning import Beginning, beginning_of_directory
from raftlock.audit.query.filter import RowFilter
from raftlock.audit.query.remote import last_rows as last_rows_of_node
from raftlock.audit.query.rows import OPERATIONS, TIMERS, rows_of
from raftlock.audit.segments.reader import Directory, Follower, missing_text
from raftlock.audit.shards import ShardLog, by_time, labelled
from raftlock.cli.audit.output.escaping import json_text
from raftlock.cli.audit.sources.data_dir import find_all
from raftlock.cli.audit.sources.logs import NO_ADDRESS, REPLACED, about, beginning_text
from raftlock.cli.audit.sources.nodes import (
    AnyNode,
    check_question,
    nodes_of_shards,
    open_nodes,
    operation_option,
)
from raftlock.cli.audit.sources.options import offline, only_shard, shards_for
from raftlock.cli.connect import asking, parse_endpoints
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import EXIT_UNAVAILABLE, fail, warn
from raftlock.cli.params import Integer, Text, UserPath
from raftlock.cli.progress import Progress
from raftlock.cli.shards.option import named
from raftlock.cli.shards.survey import survey
from raftlock.cli.times import FORMS, moment_or_none
from raftlock.client import Forbidden, RaftlockError
from raftlock_wire.errors import BadFrame

POLL_EVERY_S = 0.5


@click.command()
@click.option(
    "--data",
    type=UserPath(file_okay=False, path_type=Path),
    envvar="RAFTLOCK_DATA_DIR",
    help="Read this data directory instead of asking the nodes (env: RAFTLOCK_DATA_DIR). For a `raftlock dev` "
    "directory, the first node of each shard is used.",
)
@endpoints_option
@only_shard
@click.option(
    "-n",
    "--lines",
    type=Integer(0),
    default=10,
    show_default=True,
    help="Number of records to print.",
)
@click.option("-f", "--follow", is_flag=True, help="Keep printing new records until interrupted.")
@click.option("--resource", type=Text(), help="Only records of this resource.")
@click.option("--prefix", type=Text(), help="Only resources with this prefix.")
@click.option("--owner", type=Text(), help="Only records with this owner.")
@operation_option((*OPERATIONS, *TIMERS))
@click.option(
    "--since",
    metavar="TIME",
    help=f"Only records from this time on, such as {FORMS}. The default time zone is UTC.",
)
@click.option(
    "--all",
    "everything",
    is_flag=True,
    help="With --data, include the leader's timer commands that had no effect.",
)
@click.option(
    "--json", "as_json", is_flag=True, help="Has no effect on records, which are always JSON."
)
def tail(
    data: Path | None,
    endpoints: str,
    timeout: float,
    shard: int | None,
    lines: int,
    follow: bool,
    since: str | None,
    everything: bool,
    as_json: bool,
    **filters: str | None,
) -> None:
    """Print the latest matching records as JSON lines.

    Reads from a node (--endpoints) or a data directory (--data). New records
    appear within a second. With --follow, it switches to another node if the
    current one fails. On a set, the shards' records are merged by time; with
    --follow, those of a shard that lags can come after later ones.

    \b
    Example:
      raftlock audit tail -n 100 --resource order:7 -f

    \b
    Exit codes:
      0   success
      1   the audit log is missing or damaged, or access was denied
      2   invalid usage
      69  all nodes (of any one shard) are unreachable
    """
    # `fail` reads this flag from the context.
    del as_json
    question = RowFilter(**filters, since=moment_or_none(since, "since"))  # type: ignore[arg-type]
    if filters["operation"] in TIMERS and not everything:
        raise click.UsageError(f"--operation {filters['operation']} requires --data and --all")
    wanted = partial(shards_for, question, shard)
    try:
        with ExitStack() as stack:
            feeds: Sequence[DiskFeed | NodeFeed]
            if data is not None and offline(has_data=True):
                feeds = _disk_feeds(data, question, wanted, everything=everything)
            elif everything:
                raise click.UsageError("--all requires --data")
            else:
                feeds = _node_feeds(endpoints, timeout, question, wanted, stack)
            _print(feeds, lines, follow=follow)
    except KeyboardInterrupt:
        sys.exit(130)


def _print(feeds: Sequence[DiskFeed | NodeFeed], lines: int, *, follow: bool) -> None:
    latest = deque(by_time([labelled(feed.last(lines), feed.log) for feed in feeds]), maxlen=lines)
    for row in latest:
        show(row)
    for feed in feeds:
        feed.warn_missing(is_short=len(latest) < lines)
    while follow:
        for row in by_time([labelled(feed.more(), feed.log) for feed in feeds]):
            show(row)
        if all(feed.is_at_end for feed in feeds):
            sys.stdout.flush()
            time.sleep(POLL_EVERY_S)


def _disk_feeds(
    data: Path, question: RowFilter, wanted: Callable[[int], range], *, everything: bool
) -> list[DiskFeed]:
    found = find_all(data)
    numbers = wanted(max(log.shard_count if log else 1 for log in found))
    feeds = [
        DiskFeed(directory, log, question, everything=everything)
        for log, directory in found.items()
        if log is None or log.shard in numbers
    ]
    has = {feed.log.shard if feed.log else 0 for feed in feeds}
    if absent := [number for number in numbers if number not in has]:
        (warn if feeds else fail)(f"{data} has no records of {named(absent)}")
    return feeds


def _node_feeds(
    endpoints: str,
    timeout_s: float,
    question: RowFilter,
    wanted: Callable[[int], range],
    stack: ExitStack,
) -> list[NodeFeed]:
    nodes = stack.enter_context(closing(AnyNode(open_nodes(endpoints, timeout_s), timeout_s)))
    check_question(question)
    with _asking(None, timeout_s):
        is_sharded = nodes.is_sharded()
    if not is_sharded:
        wanted(1)
        return [NodeFeed(nodes, None, question, timeout_s)]
    nodes.close()
    found = asyncio.run(survey(parse_endpoints(endpoints), timeout_s, wanted))
    if not found.is_sharded:
        fail(f"no node of {endpoints} says which shard it is", EXIT_UNAVAILABLE)
    found.exit_if_mixed()
    feeds = []
    for log, its in nodes_of_shards(found, wanted(len(found.shards)), timeout_s).items():
        if all(node.failure for node in its):
            why = "; ".join(node.failure for node in its) or NO_ADDRESS
            fail(about(log, f"{why} (--shard selects a single shard)"), EXIT_UNAVAILABLE)
        nodes = stack.enter_context(closing(AnyNode(its, timeout_s)))
        feeds.append(NodeFeed(nodes, log, question, timeout_s))
    return feeds


@contextmanager
def _asking(log: ShardLog | None, timeout_s: float) -> Iterator[None]:
    try:
        with asking(timeout_s):
            yield
    except Forbidden as error:
        fail(about(log, str(error)))
    except RaftlockError as error:
        fail(about(log, str(error)), EXIT_UNAVAILABLE)


def _warn_truncated(log: ShardLog | None, beginning: Beginning | None, question: RowFilter) -> None:
    """Say why fewer records were printed than asked for, if older ones are gone."""
    if beginning is not None and beginning.truncates(question.since):
        warn(about(log, beginning_text(beginning)))
    if (
        log is not None
        and log.generation
        and (beginning is None or beginning.is_after(question.since))
    ):
        warn(about(log, REPLACED))


class DiskFeed:
    """The end of one log, in a data directory."""

    is_at_end = True

    def __init__(
        self, directory: Directory, log: ShardLog | None, question: RowFilter, *, everything: bool
    ) -> None:
        self.log = log
        self._directory, self._question, self._everything = directory, question, everything
        self._follower = Follower(directory)
        self._begins = 0
        """Gaps before this index precede the printed rows, and are irrelevant."""

    def last(self, lines: int) -> Sequence[dict[str, Any]]:
        """Return the last matching rows."""
        with self._reading(), Progress("reading"):
            rows, self._follower = last_rows(
                self._directory, lines, self._question, everything=self._everything
            )
        if len(rows) == lines:
            self._begins = rows[0]["index"] if rows else self._follower.position
        return rows

    def warn_missing(self, *, is_short: bool) -> None:
        """Warn of what `last` lacked, so that the output does not look complete."""
        if is_short:
            with self._reading():
                _warn_truncated(self.log, beginning_of_directory(self._directory), self._question)
        self._warn_of(
            [gap for gap in self._follower.missing if not gap[1] or gap[1] > self._begins]
        )

    def more(self) -> Iterator[dict[str, Any]]:
        """Yield the rows that have been written since."""
        reported = len(self._follower.missing)
        with self._reading():
            yield from rows_from(self._follower, self._question, everything=self._everything)
        self._warn_of(self._follower.missing[reported:])

    def _warn_of(self, gaps: Sequence[tuple[int, int]]) -> None:
        for first, last in gaps:
            text = f"{self._directory.path}: {missing_text(first, last)}"
            warn(f"{text} (run `raftlock audit verify` for details)")

    @contextmanager
    def _reading(self) -> Iterator[None]:
        try:
            yield
        except (AuditDamaged, BadFrame) as error:
            fail(f"{self._directory.path}: {error}")


class NodeFeed:
    """The end of one log, on any of its nodes."""

    def __init__(
        self, nodes: AnyNode, log: ShardLog | None, question: RowFilter, timeout_s: float
    ) -> None:
        self.log = log
        self.is_at_end = True
        self._nodes, self._question, self._timeout_s = nodes, question, timeout_s
        self._place = (1, 0)
        self._is_all = True

    def last(self, lines: int) -> Sequence[dict[str, Any]]:
        """Return the last matching rows."""
        with _asking(self.log, self._timeout_s):
            rows, self._place, self._is_all = last_rows_of_node(
                self._nodes.ask, self._question, lines
            )
        return rows

    def warn_missing(self, *, is_short: bool) -> None:
        """Warn of what `last` lacked, so that the output does not look complete."""
        if is_short:
            _warn_truncated(self.log, self._nodes.beginning(), self._question)
        if not self._is_all:
            # For example, the node has had no leader since it restarted. Without a warning, these
            # rows would look like the newest.
            warn(
                about(
                    self.log, f"{missing_text(self._place[0], 0)}: the node cannot serve them yet"
                )
            )

    def more(self) -> Sequence[dict[str, Any]]:
        """Return the next page of rows."""
        with _asking(self.log, self._timeout_s):
            page = self._nodes.ask(self._question, *self._place)
        self._place, self.is_at_end = (page.next_index, page.next_position), page.complete
        return page.records


def last_rows(
    directory: Directory, lines: int, question: RowFilter, *, everything: bool
) -> tuple[deque[dict[str, Any]], Follower]:
    """Return the last matching rows and a follower after them, reading back only as needed."""
    segments = directory.segments()
    back = 0
    while True:
        start = len(segments) - back
        after = segments[start][0] - 1 if start < len(segments) else 0
        if not back and segments:
            after = segments[-1][1]
        follower = Follower(directory, after=after)
        rows = deque(rows_from(follower, question, everything=everything), maxlen=lines)
        if len(rows) == lines or back >= len(segments):
            return rows, follower
        back = min(len(segments), max(1, 2 * back))


def rows_from(
    follower: Follower, question: RowFilter, *, everything: bool
) -> Iterator[dict[str, Any]]:
    """Yield the matching rows of new records."""
    for record in follower.poll():
        for row in rows_of(record, everything=everything):
            if question.fits(row):
                # With `everything`, positions would not be those that identify a record elsewhere.
                del row["position"]
                yield row


def show(row: dict[str, Any]) -> None:
    """Print a row as JSON, without its empty fields."""
    reported = {name: value for name, value in row.items() if value is not None and value != ""}
    click.echo(json_text(reported))
