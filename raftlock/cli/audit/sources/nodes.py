"""Connects to the nodes of --endpoints, through the client."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import fields
from typing import Any

import click

from raftlock.audit.query.filter import RowFilter
from raftlock.audit.shards import ShardLog
from raftlock.audit.sources.beginning import Beginning, beginning_at
from raftlock.audit.sources.errors import NodeError
from raftlock.audit.sources.nodes import NodeSource
from raftlock.cli.connect import access_key, parse_endpoints
from raftlock.cli.errors import explain_failure
from raftlock.cli.output import EXIT_USAGE, fail
from raftlock.cli.shards.survey import Survey, survey
from raftlock.cli.tls import tls
from raftlock.client import AuditPage, AuditQuestion, Forbidden, RaftlockError, Unavailable
from raftlock.client.async_client import fetch_status
from raftlock.client.net.node_pages import NodePages
from raftlock.client.records import audit_fields
from raftlock_wire.errors import BadField


class ClientConnection:
    """The client as a `raftlock.audit.sources.nodes.Connection`."""

    def __init__(self, pages: NodePages, timeout_s: float) -> None:
        self._pages, self._timeout_s = pages, timeout_s
        self.address = pages.address

    def page(self, row_filter: RowFilter, index: int, position: int) -> AuditPage:
        with _as_node_error():
            return self._pages.page(
                to_client_filter(row_filter), from_index=index, from_position=position
            )

    def is_sharded(self) -> bool:
        # The hello, which reading needs anyway, has the answer.
        with _as_node_error():
            return self._pages.shard_map() is not None

    async def beginning(self) -> Beginning | None:
        address, timeout_s = self.address, self._timeout_s
        try:
            status = await fetch_status(address, timeout=timeout_s, tls=tls())
        except (OSError, TimeoutError, Unavailable) as error:
            raise NodeError(f"{address}: {explain_failure(error, address, timeout_s)}") from error
        index = status.audit_first_index
        return beginning_at(index, status.audit_first_us) if index else None

    def close(self) -> None:
        self._pages.close()


@contextmanager
def _as_node_error() -> Iterator[None]:
    try:
        yield
    except RaftlockError as error:
        raise NodeError(str(error), is_forbidden=isinstance(error, Forbidden)) from error


def probe_nodes(
    nodes: Sequence[NodeSource], timeout_s: float, wanted: Callable[[int], Collection[int]]
) -> Survey | None:
    """Mark the unresponsive nodes, at the cost of one timeout. Return their set, or None if unsharded.

    Exit if the nodes belong to different clusters or sets, whose records must not be merged.
    """
    if len(nodes) == 1:
        try:
            if not nodes[0].connection.is_sharded():
                return None
        except NodeError as error:
            nodes[0].mark_failed(error)
            return None
    found = asyncio.run(survey([node.address for node in nodes], timeout_s, wanted))
    found.exit_if_mixed()
    if found.is_sharded:
        return found
    for node in nodes:
        if isinstance(answer := found.shards[0].answers[node.address], str):
            node.mark_failed(NodeError(answer))
    return None


def nodes_of_shards(
    found: Survey, numbers: Iterable[int], timeout_s: float
) -> dict[ShardLog, list[NodeSource]]:
    """Return the nodes of these shards, with the unresponsive ones marked."""
    logs = {}
    for shard in (found.shards[number] for number in numbers):
        addresses = ",".join(shard.answers)
        nodes = open_nodes(addresses, timeout_s, shard.cluster_id) if addresses else []
        for node, answer in zip(nodes, shard.answers.values(), strict=True):
            if isinstance(answer, str):
                node.mark_failed(NodeError(answer))
        logs[ShardLog(found.set_id, len(found.shards), shard.number, shard.generation)] = nodes
    return logs


def open_nodes(endpoints: str, timeout: float, cluster_id: str | None = None) -> list[NodeSource]:
    """Return the nodes of --endpoints. Given `cluster_id`, nodes of other clusters refuse."""
    context, key = tls(), access_key()

    def node(address: str) -> NodeSource:
        pages = NodePages(
            address, timeout_s=timeout, cluster_id=cluster_id, tls=context, access_key=key
        )
        return NodeSource(ClientConnection(pages, timeout))

    return [node(address) for address in parse_endpoints(endpoints)]


def operation_option(operations: Sequence[str]) -> Callable[[Callable[..., Any]], Any]:
    """Add --operation as a choice, so that a typo is an error rather than an empty result."""
    return click.option(
        "--operation",
        type=click.Choice(operations),
        metavar="NAME",
        help="Only this operation, such as acquire, release or expire.",
    )


def check_filter(row_filter: RowFilter) -> None:
    """Exit with a usage error if nodes would reject the query."""
    try:
        audit_fields(to_client_filter(row_filter), from_index=1, from_position=0, limit=1)
    except BadField as error:
        params = click.get_current_context().command.params
        is_argument = any(p.name == error.field and isinstance(p, click.Argument) for p in params)
        fail(f"{error}" if is_argument else f"--{error}", EXIT_USAGE)


def to_client_filter(row_filter: RowFilter) -> AuditQuestion:
    """Convert a filter to the client's type."""
    return AuditQuestion(**{f.name: getattr(row_filter, f.name) for f in fields(AuditQuestion)})
