"""The options that choose where records are read from, and the merged source they describe."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from raftlock.audit import AuditDamaged
from raftlock.audit.query.beginning import Beginning, beginning_of_directory, beginning_of_tier
from raftlock.audit.query.filter import Cost, RowFilter
from raftlock.audit.query.merge import Archive, Disk, NodeRecords, rows
from raftlock.audit.query.rows import Row
from raftlock.audit.segments.format import decode_header
from raftlock.audit.segments.reader import Directory, missing_text
from raftlock.audit.stores.store import ObjectStore, StoreRefused, StoreUnavailable
from raftlock.cli.audit.sources.data_dir import find
from raftlock.cli.audit.sources.nodes import (
    NodeSource,
    beginnings_of,
    check_question,
    open_nodes,
    probe_nodes,
    report_node_errors,
)
from raftlock.cli.audit.sources.store import cluster_of, open_archive
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import EXIT_UNAVAILABLE, EXIT_USAGE, fail, warn
from raftlock.cli.params import UserPath
from raftlock.cli.progress import Progress
from raftlock.cli.times import shown
from raftlock_wire.errors import BadFrame


@dataclass(frozen=True, slots=True)
class Sources:
    """The sources that the options name."""

    tier: ObjectStore | None
    directories: tuple[Directory, ...] = ()
    asked: tuple[NodeSource, ...] = ()
    timeout_s: float = 0.0
    """The timeout for each node."""
    description: str = ""
    """A description of the sources, for display."""

    @property
    def nodes(self) -> list[NodeRecords]:
        """Return the nodes' records, whether on disk or over the network."""
        return [*map(Disk, self.directories), *self.asked]

    @property
    def silent(self) -> bool:
        """Whether nodes were asked and all of them failed."""
        return bool(self.asked) and all(node.failure for node in self.asked)

    def rows(self, question: RowFilter, cost: Cost) -> Iterator[Row]:
        """Yield the matching rows in log order, each once."""
        archive: Archive | None = None
        if self.tier is not None:
            from raftlock.audit.query.parquet_scan import ShippedRecords

            archive = ShippedRecords(self.tier, question, cost)
        return self.rows_with(archive, question, cost)

    def rows_with(self, archive: Archive | None, question: RowFilter, cost: Cost) -> Iterator[Row]:
        """Like `rows`, but with the given view of the shipped records."""
        if self.asked:
            check_question(question)
            if len(self.asked) > 1:
                probe_nodes(self.asked, self.timeout_s)
        return _exit_on_read_error(rows(question, cost, archive=archive, nodes=self.nodes))

    def beginning(self, question: RowFilter, cost: Cost) -> Beginning | None:
        """Return the oldest record if the query reaches back past it.

        Call this after reading the rows, inside `reading`.
        """
        if cost.first == 1:
            return None
        found = [
            *map(beginning_of_directory, self.directories),
            *beginnings_of(self.asked, self.timeout_s),
            None if self.tier is None else beginning_of_tier(self.tier),
        ]
        first = min(filter(None, found), default=None)
        return first if first is not None and first.truncates(question.since) else None

    def warn_missing(self, cost: Cost, beginning: Beginning | None) -> None:
        """Warn of missing records, so that a partial result does not look complete.

        Exit with an error if all nodes failed.
        """
        if beginning is not None:
            warn(beginning_text(beginning))
        for first, last in cost.missing:
            warn(missing_text(first, last))
        report_node_errors(self.asked)


def beginning_text(beginning: Beginning) -> str:
    """Return the warning that activity before the oldest record is not shown."""
    when = f"{'from the hour after' if beginning.within else 'from'} {shown(beginning.time)}"
    return f"the oldest available record is {when} (index {beginning.entry_index}); earlier activity is not shown"


def _exit_on_read_error(found: Iterator[Row]) -> Iterator[Row]:
    """Yield the rows, exiting on a read error, which the caller would blame on its output file."""
    try:
        yield from found
    except OSError as error:
        fail(f"{error.filename}: {error.strerror}" if error.filename else str(error))


def source_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --from, --endpoint, --region, --data and the connection options."""
    add = (
        click.option(
            "--from",
            "url",
            envvar="RAFTLOCK_AUDIT_TIER",
            metavar="URL",
            help="Read shipped records from s3://BUCKET/PREFIX or file:///DIRECTORY (env: RAFTLOCK_AUDIT_TIER).",
        ),
        click.option(
            "--endpoint",
            envvar="RAFTLOCK_AUDIT_ENDPOINT",
            metavar="URL",
            help="With --from, the endpoint of an S3-compatible store other than AWS (env: RAFTLOCK_AUDIT_ENDPOINT).",
        ),
        click.option(
            "--region", envvar="RAFTLOCK_AUDIT_REGION", help="With --from, the S3 region."
        ),
        endpoints_option,
        click.option(
            "--data",
            type=UserPath(file_okay=False, path_type=Path),
            envvar="RAFTLOCK_DATA_DIR",
            multiple=True,
            help="Read this data directory instead of asking the nodes (env: RAFTLOCK_DATA_DIR). The node may be running. "
            "Repeat it to fill one node's gaps from another. For a `raftlock dev` directory, the first node is used.",
        ),
    )
    for option in reversed(add):
        command = option(command)
    return command


def open_sources(flags: dict[str, Any]) -> Sources:
    """Open the sources that `source_options` named, removing those keys from `flags`.

    Nodes are asked unless --data is given. With --from alone they are not, because the default
    addresses may belong to another cluster than the one that shipped.
    """
    url, endpoint, region = (flags.pop(name) for name in ("url", "endpoint", "region"))
    data, endpoints, timeout = (flags.pop(name) for name in ("data", "endpoints", "timeout"))
    tier = None if url is None else open_archive(url, endpoint, region)
    command_line = ParameterSource.COMMANDLINE
    if _source("url") is command_line and _source("data") is not command_line:
        # Container images set RAFTLOCK_DATA_DIR even if it is empty or belongs to another cluster.
        data = ()
    disks = offline(bool(data))
    if tier is not None and not disks and _source("endpoints") is ParameterSource.DEFAULT:
        return Sources(tier, description=url)
    cluster_id = None if tier is None else cluster_of(tier)
    if disks:
        description = ", ".join([*([url] if url else []), *map(str, data)])
        directories = tuple(map(find, data))
        first = url
        for one in directories:
            its_cluster = _cluster_id_of(one)
            if its_cluster not in (None, cluster_id) and cluster_id is not None:
                fail(f"{one.path} and {first} belong to different clusters", EXIT_USAGE)
            if its_cluster is not None and cluster_id is None:
                cluster_id, first = its_cluster, str(one.path)
        return Sources(tier, directories=directories, description=description)
    nodes = open_nodes(endpoints, timeout, cluster_id)
    for node in nodes:
        click.get_current_context().call_on_close(node.close)
    description = ", ".join([*([url] if url else []), endpoints])
    return Sources(tier, asked=tuple(nodes), timeout_s=timeout, description=description)


def offline(has_data: bool) -> bool:
    """Return whether to read data directories instead of nodes. Flags override variables."""
    command_line = ParameterSource.COMMANDLINE
    data, endpoints = _source("data"), _source("endpoints")
    if data is command_line and endpoints is command_line:
        raise click.UsageError("--data and --endpoints cannot be combined: use one of them")
    return has_data and endpoints is not command_line


def _source(name: str) -> ParameterSource | None:
    return click.get_current_context().get_parameter_source(name)


def _cluster_id_of(directory: Directory) -> str | None:
    """Return a directory's cluster ID, or None if it has no readable finished segment."""
    for *_, name in reversed(directory.segments()):
        # An unreadable segment is reported when its records are needed.
        with suppress(AuditDamaged, FileNotFoundError):
            return decode_header(directory.head(name), file=name).cluster_id
    return None


@contextmanager
def reading(what: str, cost: Cost) -> Iterator[Callable[[], None]]:
    """Show progress during a read, and turn the sources' errors into messages and exit codes.

    Yields a function to call for each row, which updates the progress line.
    """
    with Progress(what) as progress:

        def update_progress() -> None:
            progress.detail = f"index {cost.index}, {cost.objects_opened} objects, {cost.records} entries from nodes"

        try:
            yield update_progress
        except StoreUnavailable as error:
            fail(str(error), EXIT_UNAVAILABLE)
        except (StoreRefused, AuditDamaged, BadFrame) as error:
            fail(str(error))
