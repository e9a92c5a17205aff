"""`raftlock audit tail`: prints the latest records, and optionally follows new ones."""

import sys
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

import click

from raftlock.audit import AuditDamaged
from raftlock.audit.query.beginning import Beginning, beginning_of_directory
from raftlock.audit.query.filter import RowFilter
from raftlock.audit.query.remote import last_rows as last_rows_of_node
from raftlock.audit.query.rows import OPERATIONS, TIMERS, rows_of
from raftlock.audit.segments.reader import Directory, Follower, missing_text
from raftlock.cli.audit.output.escaping import json_text
from raftlock.cli.audit.sources.data_dir import find
from raftlock.cli.audit.sources.nodes import AnyNode, check_question, open_nodes, operation_option
from raftlock.cli.audit.sources.options import beginning_text, offline
from raftlock.cli.connect import asking
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import EXIT_UNAVAILABLE, fail, warn
from raftlock.cli.params import Integer, Text, UserPath
from raftlock.cli.progress import Progress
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
    "directory, the first node is used.",
)
@endpoints_option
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
    current one fails.

    \b
    Example:
      raftlock audit tail -n 100 --resource order:7 -f

    \b
    Exit codes:
      0   success
      1   the audit log is missing or damaged, or access was denied
      2   invalid usage
      69  all nodes are unreachable
    """
    # `fail` reads this flag from the context.
    del as_json
    question = RowFilter(**filters, since=moment_or_none(since, "since"))  # type: ignore[arg-type]
    if filters["operation"] in TIMERS and not everything:
        raise click.UsageError(f"--operation {filters['operation']} requires --data and --all")
    try:
        if data is not None and offline(has_data=True):
            _tail_of_disk(data, lines, question, follow=follow, everything=everything)
        else:
            if everything:
                raise click.UsageError("--all requires --data")
            with closing(AnyNode(open_nodes(endpoints, timeout), timeout)) as nodes:
                _tail_of_nodes(nodes, lines, question, timeout_s=timeout, follow=follow)
    except KeyboardInterrupt:
        sys.exit(130)


def _tail_of_disk(
    data: Path, lines: int, question: RowFilter, *, follow: bool, everything: bool
) -> None:
    directory = find(data)
    try:
        with Progress("reading"):
            rows, follower = last_rows(directory, lines, question, everything=everything)
        for row in rows:
            show(row)
        if len(rows) < lines:
            _warn_truncated(beginning_of_directory(directory), question)
        # Gaps before the first printed row are irrelevant.
        begins = 0 if len(rows) < lines else rows[0]["index"] if rows else follower.position
        warn_missing(directory, [gap for gap in follower.missing if not gap[1] or gap[1] > begins])
        while follow:
            reported = len(follower.missing)
            for row in rows_from(follower, question, everything=everything):
                show(row)
            warn_missing(directory, follower.missing[reported:])
            sys.stdout.flush()
            time.sleep(POLL_EVERY_S)
    except (AuditDamaged, BadFrame) as error:
        fail(f"{directory.path}: {error}")


def _warn_truncated(beginning: Beginning | None, question: RowFilter) -> None:
    """Say why fewer records were printed than asked for, if older ones are gone."""
    if beginning is not None and beginning.truncates(question.since):
        warn(beginning_text(beginning))


def warn_missing(directory: Directory, gaps: Sequence[tuple[int, int]]) -> None:
    """Warn of missing records, so that the output does not look complete."""
    for first, last in gaps:
        text = f"{directory.path}: {missing_text(first, last)}"
        warn(f"{text} (run `raftlock audit verify` for details)")


def _tail_of_nodes(
    nodes: AnyNode, lines: int, question: RowFilter, *, timeout_s: float, follow: bool
) -> None:
    check_question(question)
    try:
        with asking(timeout_s):
            rows, place, is_all = last_rows_of_node(nodes.ask, question, lines)
        for row in rows:
            show(row)
        if len(rows) < lines:
            _warn_truncated(nodes.beginning(), question)
        if not is_all:
            # For example, the node has had no leader since it restarted. Without a warning, these
            # rows would look like the newest.
            warn(f"{missing_text(place[0], 0)}: the node cannot serve them yet")
        while follow:
            with asking(timeout_s):
                page = nodes.ask(question, *place)
            for row in page.records:
                show(row)
            place = (page.next_index, page.next_position)
            if page.complete:
                sys.stdout.flush()
                time.sleep(POLL_EVERY_S)
    except Forbidden as error:
        fail(str(error))
    except RaftlockError as error:
        fail(str(error), EXIT_UNAVAILABLE)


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
