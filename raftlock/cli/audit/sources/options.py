"""The options that choose where records are read from, and the logs that they describe."""

from collections.abc import Callable, Collection
from functools import partial
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from raftlock.audit.query.filter import RowFilter
from raftlock.audit.sources.catalog import Catalog, shard_of_filter
from raftlock.audit.sources.logs import Logs
from raftlock.audit.sources.nodes import NodeSource
from raftlock.cli.audit.errors import exit_on_error
from raftlock.cli.audit.output.coverage import warnings_of
from raftlock.cli.audit.sources.data_dir import find_all
from raftlock.cli.audit.sources.nodes import (
    check_filter,
    nodes_of_shards,
    open_nodes,
    probe_nodes,
)
from raftlock.cli.audit.sources.store import open_archive
from raftlock.cli.connection_flags import endpoints_option
from raftlock.cli.output import fail
from raftlock.cli.params import UserPath
from raftlock.cli.shards.option import chosen, shard_option

only_shard = shard_option("Read only this shard.")


def shards_for(row_filter: RowFilter, shard: int | None, count: int) -> range:
    """Return the shards that a query reads: that of --shard, or else those that can have its locks."""
    return chosen(shard_of_filter(row_filter, count) if shard is None else shard, count)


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


@exit_on_error()
def open_logs(flags: dict[str, Any], row_filter: RowFilter, shard: int | None = None) -> Logs:
    """Open the logs that a query needs, in the sources that `source_options` named.

    Nodes are asked unless --data is given. With --from alone they are not, because the default
    addresses may belong to another cluster than the one that shipped.
    """
    url, data, endpoints = flags["url"], flags["data"], flags["endpoints"]
    catalog, wanted = Catalog(), partial(shards_for, row_filter, shard)
    names = [] if url is None else [url]
    if url is not None:
        catalog.add_store(url, open_archive(url, flags["endpoint"], flags["region"]))
    command_line = ParameterSource.COMMANDLINE
    if _source("url") is command_line and _source("data") is not command_line:
        # Container images set RAFTLOCK_DATA_DIR even if it is empty or belongs to another cluster.
        data = ()
    if offline(bool(data)):
        names += map(str, data)
        for log, directory in (one for path in data for one in find_all(path).items()):
            catalog.add_directory(log, directory)
    elif url is None or _source("endpoints") is not ParameterSource.DEFAULT:
        names.append(endpoints)
        check_filter(row_filter)
        _add_nodes(catalog, endpoints, flags["timeout"], wanted)
    logs = catalog.logs(row_filter, wanted(catalog.shard_count), ", ".join(names))
    if not logs.parts and not logs.unreached:
        fail("\n".join(warnings_of(logs)))
    return logs


def _add_nodes(
    catalog: Catalog, endpoints: str, timeout_s: float, wanted: Callable[[int], Collection[int]]
) -> None:
    """Add the nodes of --endpoints or, if they belong to a set, those of the wanted shards."""
    nodes = open_nodes(endpoints, timeout_s, catalog.cluster_id(None))
    survey = probe_nodes(nodes, timeout_s, wanted)
    if survey is None:
        catalog.add_nodes(None, _closed_at_exit(nodes), endpoints)
        return
    for node in nodes:
        node.connection.close()
    for log, nodes in nodes_of_shards(survey, wanted(len(survey.shards)), timeout_s).items():
        catalog.add_nodes(
            log, _closed_at_exit(nodes), endpoints, survey.shards[log.shard].cluster_id
        )


def _closed_at_exit(nodes: list[NodeSource]) -> list[NodeSource]:
    for node in nodes:
        click.get_current_context().call_on_close(node.connection.close)
    return nodes


def offline(has_data: bool) -> bool:
    """Return whether to read data directories instead of nodes. Flags override variables."""
    command_line = ParameterSource.COMMANDLINE
    data, endpoints = _source("data"), _source("endpoints")
    if data is command_line and endpoints is command_line:
        raise click.UsageError("--data and --endpoints cannot be combined: use one of them")
    return has_data and endpoints is not command_line


def _source(name: str) -> ParameterSource | None:
    return click.get_current_context().get_parameter_source(name)
