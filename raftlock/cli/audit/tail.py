"""`raftlock audit tail`: prints the latest records, and optionally follows new ones."""

import asyncio
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import NoReturn

import click

from raftlock.audit.query.filter import RowFilter
from raftlock.audit.query.rows import OPERATIONS, TIMERS, Row
from raftlock.audit.segments.reader import missing_text
from raftlock.audit.shards import about, by_time, labelled, select_logs, shard_count_of
from raftlock.audit.sources.feeds import DiskFeed, Feed, NodeFeed
from raftlock.audit.sources.nodes import Failover
from raftlock.cli.audit.errors import exit_on_error
from raftlock.cli.audit.output.coverage import REPLACED, beginning_text, failures_text
from raftlock.cli.audit.output.escaping import json_text, without_empty
from raftlock.cli.audit.sources.data_dir import find_all
from raftlock.cli.audit.sources.nodes import (
    check_filter,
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
    row_filter = RowFilter(**filters, since=moment_or_none(since, "since"))  # type: ignore[arg-type]
    if filters["operation"] in TIMERS and not everything:
        raise click.UsageError(f"--operation {filters['operation']} requires --data and --all")
    wanted = partial(shards_for, row_filter, shard)
    try:
        with exit_on_error(), ExitStack() as stack:
            feeds: Sequence[Feed]
            if data is not None and offline(has_data=True):
                feeds = _disk_feeds(data, row_filter, wanted, everything=everything)
                progress = partial(Progress, "reading")
            elif everything:
                raise click.UsageError("--all requires --data")
            else:
                feeds = _node_feeds(endpoints, timeout, row_filter, wanted, stack)
                progress = partial(asking, timeout)
            _print_last(feeds, lines, row_filter, progress)
            if follow:
                _follow(feeds, progress)
    except KeyboardInterrupt:
        sys.exit(130)


def _print_last(
    feeds: Sequence[Feed], lines: int, row_filter: RowFilter, progress: Callable[[], Progress]
) -> None:
    with progress():
        latest = deque(by_time([labelled(feed.last(lines), feed.log) for feed in feeds]), lines)
    _print(latest)
    for feed in feeds:
        if len(latest) < lines:
            _warn_truncated(feed, row_filter)
        _warn_of_gaps(feed)


def _follow(feeds: Sequence[Feed], progress: Callable[[], Progress]) -> NoReturn:
    while True:
        with progress():
            logs = [labelled(feed.more(), feed.log) for feed in feeds]
        _print(by_time(logs))
        for feed in feeds:
            _warn_of_gaps(feed)
        if all(feed.is_at_end for feed in feeds):
            sys.stdout.flush()
            time.sleep(POLL_EVERY_S)


def _print(rows: Iterable[Row]) -> None:
    for row in rows:
        click.echo(json_text(without_empty(row)))


def _warn_truncated(feed: Feed, row_filter: RowFilter) -> None:
    """Say why fewer records were printed than asked for, if older ones are gone."""
    log, beginning = feed.log, feed.beginning()
    if beginning is not None and beginning.truncates(row_filter.since):
        warn(about(log, beginning_text(beginning)))
    if log and log.generation and (beginning is None or beginning.is_after(row_filter.since)):
        warn(about(log, REPLACED))


def _warn_of_gaps(feed: Feed) -> None:
    """Say what the rows lacked, so that the output does not look complete."""
    for gap in feed.take_gaps():
        text = missing_text(*gap)
        if isinstance(feed, DiskFeed):
            warn(f"{feed.directory.path}: {text} (run `raftlock audit verify` for details)")
        else:
            warn(about(feed.log, f"{text}: the node cannot serve them yet"))


def _disk_feeds(
    data: Path, row_filter: RowFilter, wanted: Callable[[int], range], *, everything: bool
) -> list[DiskFeed]:
    found = find_all(data)
    numbers = wanted(shard_count_of(found))
    feeds = [
        DiskFeed(found[log], log, row_filter, everything=everything)
        for log in select_logs(found, numbers)
    ]
    has = {feed.log.shard if feed.log else 0 for feed in feeds}
    if absent := [number for number in numbers if number not in has]:
        (warn if feeds else fail)(f"{data} has no records of {named(absent)}")
    return feeds


def _node_feeds(
    endpoints: str,
    timeout_s: float,
    row_filter: RowFilter,
    wanted: Callable[[int], range],
    stack: ExitStack,
) -> list[NodeFeed]:
    nodes = stack.enter_context(closing(Failover(open_nodes(endpoints, timeout_s))))
    check_filter(row_filter)
    with asking(timeout_s):
        is_sharded = nodes.is_sharded()
    if not is_sharded:
        wanted(1)
        return [NodeFeed(nodes, None, row_filter)]
    nodes.close()
    found = asyncio.run(survey(parse_endpoints(endpoints), timeout_s, wanted))
    if not found.is_sharded:
        fail(f"no node of {endpoints} says which shard it is", EXIT_UNAVAILABLE)
    found.exit_if_mixed()
    feeds = []
    for log, members in nodes_of_shards(found, wanted(len(found.shards)), timeout_s).items():
        if all(node.failure for node in members):
            why = failures_text(members)
            fail(about(log, f"{why} (--shard selects a single shard)"), EXIT_UNAVAILABLE)
        nodes = stack.enter_context(closing(Failover(members)))
        feeds.append(NodeFeed(nodes, log, row_filter))
    return feeds
