"""The options that choose where records are read from, and the logs that they describe."""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

import click
from click.core import ParameterSource

from raftlock.audit import AuditDamaged
from raftlock.audit.query import key_rows
from raftlock.audit.query.filter import RowFilter
from raftlock.audit.segments.format import decode_header
from raftlock.audit.segments.reader import Directory
from raftlock.audit.shards import ShardLog
from raftlock.audit.stores.shard_store import part_of
from raftlock.cli.audit.sources.data_dir import find_all
from raftlock.cli.audit.sources.logs import Logs, Sources
from raftlock.cli.audit.sources.nodes import (
    NodeSource,
    check_question,
    nodes_of_shards,
    open_nodes,
    probe_nodes,
)
from raftlock.cli.audit.sources.store import Shipments, cluster_of, open_archive
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import EXIT_USAGE, fail
from raftlock.cli.params import UserPath
from raftlock.cli.shards.option import chosen, shard_option
from raftlock_wire.shards import shard_of, shard_of_prefix

KEYS_SHARD = 0
"""Where the keys of etcd's clients live, whatever their names."""

only_shard = shard_option("Read only this shard.")


def shards_for(question: RowFilter, shard: int | None, count: int) -> range:
    """Return the shards that a query reads: that of --shard, or else those that can have its locks."""
    if shard is None and question.operation in key_rows.OPERATIONS.values():
        shard = KEYS_SHARD
    elif shard is None and question.resource is not None:
        shard = shard_of(question.resource, count)
    elif shard is None and question.prefix is not None:
        shard = shard_of_prefix(question.prefix, count)
    return chosen(shard, count)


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
            "Repeat it to fill one node's gaps from another, or for each shard. For a `raftlock dev` directory, the first node of each shard is used.",
        ),
    )
    for option in reversed(add):
        command = option(command)
    return command


def open_logs(flags: dict[str, Any], question: RowFilter, shard: int | None = None) -> Logs:
    """Open the logs that a query needs, in the sources that `source_options` named.

    Nodes are asked unless --data is given. With --from alone they are not, because the default
    addresses may belong to another cluster than the one that shipped.
    """
    url, data, endpoints = flags["url"], flags["data"], flags["endpoints"]
    found, wanted = _Found(), partial(shards_for, question, shard)
    names = [] if url is None else [url]
    if url is not None:
        found.add_store(url, open_archive(url, flags["endpoint"], flags["region"]))
    command_line = ParameterSource.COMMANDLINE
    if _source("url") is command_line and _source("data") is not command_line:
        # Container images set RAFTLOCK_DATA_DIR even if it is empty or belongs to another cluster.
        data = ()
    if offline(bool(data)):
        names += map(str, data)
        for log, directory in (one for path in data for one in find_all(path).items()):
            found.part(log, str(directory.path), _cluster_id_of(directory)).directories.append(
                directory
            )
    elif url is None or _source("endpoints") is not ParameterSource.DEFAULT:
        names.append(endpoints)
        check_question(question)
        found.add_nodes(endpoints, flags["timeout"], wanted)
    return found.logs(question, wanted(found.shard_count), ", ".join(names))


class _Found:
    """Sorts sources by the log that they have, and refuses those that do not belong together."""

    def __init__(self) -> None:
        self.shard_count = 1
        self._parts: dict[ShardLog | None, Sources] = {}
        self._set: tuple[tuple[str, int], str] | None = None
        """The ID and count of the set, and the source that they were first seen in."""
        self._clusters: dict[ShardLog | None, tuple[str, str]] = {}
        """Each log's cluster ID, and the source that it was first seen in."""
        self._unreached: list[tuple[ShardLog | None, Sequence[NodeSource]]] = []

    def part(self, log: ShardLog | None, source: str, cluster_id: str | None) -> Sources:
        """Return the sources of a log, to which the caller adds one. Exit if that does not belong here."""
        self._note_set(("", 1) if log is None else log[:2], source)
        if cluster_id:
            known, first = self._clusters[log] = self._cluster_of(log) or (cluster_id, source)
            if known != cluster_id:
                _mixed(source, first)
        return self._parts.setdefault(log, Sources(log))

    def _cluster_of(self, log: ShardLog | None) -> tuple[str, str] | None:
        tier = self._parts[log].tier if log in self._parts else None
        if log not in self._clusters and tier is not None and self._set is not None:
            return cluster_of(tier), self._set[1]
        return self._clusters.get(log)

    def _note_set(self, its_set: tuple[str, int], source: str) -> None:
        self._set = known, first = self._set or (its_set, source)
        if known != its_set:
            _mixed(source, first)
        self.shard_count = known[1]

    def add_store(self, url: str, shipments: Shipments) -> None:
        """Add the logs in a store."""
        self._note_set((shipments.set_id, shipments.shard_count), url)
        for log in shipments.logs:
            self.part(log, url, None).tier = part_of(shipments.tier, log)

    def add_nodes(
        self, endpoints: str, timeout_s: float, wanted: Callable[[int], Collection[int]]
    ) -> None:
        """Add the nodes of --endpoints or, if they belong to a set, those of the wanted shards."""
        nodes = open_nodes(endpoints, timeout_s, (self._cluster_of(None) or (None,))[0])
        logs: dict[ShardLog | None, list[NodeSource]] = {None: nodes}
        found = probe_nodes(nodes, timeout_s, wanted)
        if found is not None:
            for node in nodes:
                node.close()
            logs = dict(nodes_of_shards(found, wanted(len(found.shards)), timeout_s).items())
        elif self.shard_count > 1 and all(node.failure for node in nodes):
            self._unreached.append((None, nodes))
            return
        for log, its_nodes in logs.items():
            cluster_id = found.shards[log.shard].cluster_id if found and log else None
            part = self.part(log, endpoints, cluster_id)
            part.asked, part.timeout_s = its_nodes, timeout_s
            if not its_nodes:
                self._unreached.append((log, ()))
            for node in its_nodes:
                click.get_current_context().call_on_close(node.close)

    def logs(self, question: RowFilter, numbers: range, description: str) -> Logs:
        """Return the logs of these shards. Exit if there is none."""
        known = sorted(log for log in self._parts if log is not None and log.shard in numbers)
        parts = [self._parts[log] for log in known] if self.shard_count > 1 else [self._parts[None]]
        has = {0 if part.log is None else part.log.shard for part in parts}
        has_data = any(part.directories for part in self._parts.values())
        why = "add --data for one of its nodes" if has_data else "it has shipped none yet"
        absent = {
            number: f"shard {number} has no records in {description}: {why}"
            for number in numbers
            if number not in has
        }
        if not parts and not self._unreached:
            fail("\n".join(absent.values()))
        return Logs(question, parts, description, self.shard_count, absent, self._unreached)


def _mixed(one: str, other: str) -> NoReturn:
    fail(f"{one} and {other} belong to different clusters", EXIT_USAGE)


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
