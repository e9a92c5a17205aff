"""Reads audit records from nodes over the network, with failover and error reporting."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import fields
from typing import Any

import click

from raftlock.audit.query.beginning import Beginning, beginning_at
from raftlock.audit.query.filter import RowFilter
from raftlock.audit.query.merge import Span
from raftlock.audit.query.remote import Remote
from raftlock.audit.shards import ShardLog
from raftlock.cli.connect import access_key, parse_endpoints
from raftlock.cli.errors import explain_failure
from raftlock.cli.output import EXIT_USAGE, fail
from raftlock.cli.shards.survey import Survey, survey
from raftlock.cli.tls import tls
from raftlock.client import AuditPage, AuditQuestion, Forbidden, RaftlockError, Unavailable
from raftlock.client.async_client import fetch_status
from raftlock.client.net.node_pages import NodePages
from raftlock.client.records import audit_request
from raftlock_wire.errors import BadField


class NodeSource:
    """A node as a source of records. After one failure it is not asked again."""

    def __init__(self, pages: NodePages) -> None:
        self._pages = pages
        self.failure = ""
        """Why the node's records are missing or incomplete; empty if it has not failed."""
        self.forbids = False
        """Whether the failure was a denial of access."""
        self.lacks: Sequence[tuple[int, int]] = ()
        """See `merge.NodeRecords.lacks`."""

    @property
    def address(self) -> str:
        """Return the node's client address."""
        return self._pages.address

    def close(self) -> None:
        """Close the connection."""
        self._pages.close()

    def spans(self, question: RowFilter, *, after: int, before: int) -> Iterator[Span]:
        """Yield the node's spans. On an error, record it and leave the rest to other nodes."""
        if self.failure:
            return
        remote = Remote(self.ask)
        try:
            yield from remote.spans(question, after=after, before=before)
            self.lacks = remote.lacks
        except RaftlockError as error:
            self.failed(error)

    def failed(self, error: RaftlockError | str) -> None:
        """Record why the node cannot be read."""
        text, where = str(error), self.address
        self.failure = text if text.startswith(where) else f"{where}: {text}"
        self.forbids = isinstance(error, Forbidden)

    def is_sharded(self) -> bool:
        """Return whether the node belongs to a shard, by the hello that reading needs anyway. Raise RaftlockError."""
        return self._pages.shard_map() is not None

    def ask(self, question: RowFilter, index: int, position: int) -> AuditPage:
        """Ask for a page. Raise RaftlockError."""
        return self._pages.page(to_ask(question), from_index=index, from_position=position)


class AnyNode:
    """Asks one node at a time, and fails over to another."""

    def __init__(self, nodes: Sequence[NodeSource], timeout_s: float) -> None:
        self._nodes = {node.address: node for node in nodes}
        self._timeout_s = timeout_s
        self._last = ""
        """The address of the node that answered last."""

    def ask(self, question: RowFilter, index: int, position: int) -> AuditPage:
        """Ask for a page. If all nodes fail, raise the last error."""
        return self._of_any(lambda node: node.ask(question, index, position))

    def is_sharded(self) -> bool:
        """Return whether the nodes belong to a shard. If all fail, raise the last error."""
        return self._of_any(NodeSource.is_sharded)

    def _of_any[Value](self, call: Callable[[NodeSource], Value]) -> Value:
        left = dict(self._nodes)
        address = self._last
        while True:
            address = address or self._first_up(left)
            node = left.pop(address)
            try:
                value = call(node)
            except RaftlockError:
                if not left:
                    raise
                address = ""
            else:
                self._last = address
                return value

    def beginning(self) -> Beginning | None:
        """Return the oldest record of the node that answered last."""
        return min(beginnings_of([self._nodes[self._last]], self._timeout_s), default=None)

    def _first_up(self, addresses: Iterable[str]) -> str:
        # Probe in parallel, so that unresponsive nodes cost one timeout at most.
        found = list(addresses)
        return found[0] if len(found) == 1 else asyncio.run(first_up(found, self._timeout_s))

    def close(self) -> None:
        """Close all connections."""
        for node in self._nodes.values():
            node.close()


async def first_up(addresses: Sequence[str], timeout_s: float) -> str:
    """Probe all nodes in parallel and return the first to respond. Raise Unavailable."""
    failures: list[str] = []
    for answer in asyncio.as_completed([_probe(address, timeout_s) for address in addresses]):
        address, failure = await answer
        if not failure:
            return address
        failures.append(failure)
    raise Unavailable("; ".join(failures))


async def _probe(address: str, timeout_s: float) -> tuple[str, str]:
    """Return a node's address, and its error or "" if it responded."""
    try:
        await fetch_status(address, timeout=timeout_s, tls=tls())
    except (OSError, TimeoutError, Unavailable) as error:
        return address, f"{address}: {explain_failure(error, address, timeout_s)}"
    return address, ""


def beginnings_of(nodes: Iterable[NodeSource], timeout_s: float) -> list[Beginning]:
    """Return the oldest record of each node that has not failed."""

    async def ask(address: str) -> Beginning | None:
        try:
            status = await fetch_status(address, timeout=timeout_s, tls=tls())
        except OSError, TimeoutError, Unavailable:
            return None
        index = status.audit_first_index
        return beginning_at(index, status.audit_first_us) if index else None

    async def ask_all() -> list[Beginning | None]:
        return await asyncio.gather(*(ask(node.address) for node in nodes if not node.failure))

    return list(filter(None, asyncio.run(ask_all())))


def probe_nodes(
    nodes: Sequence[NodeSource], timeout_s: float, wanted: Callable[[int], Collection[int]]
) -> Survey | None:
    """Mark the unresponsive nodes, at the cost of one timeout. Return their set, or None if unsharded.

    Exit if the nodes belong to different clusters or sets, whose records must not be merged.
    """
    if len(nodes) == 1:
        try:
            if not nodes[0].is_sharded():
                return None
        except RaftlockError as error:
            nodes[0].failed(error)
            return None
    found = asyncio.run(survey([node.address for node in nodes], timeout_s, wanted))
    found.exit_if_mixed()
    if found.is_sharded:
        return found
    for node in nodes:
        if isinstance(answer := found.shards[0].answers[node.address], str):
            node.failed(answer)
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
                node.failed(answer)
        logs[ShardLog(found.set_id, len(found.shards), shard.number, shard.generation)] = nodes
    return logs


def open_nodes(endpoints: str, timeout: float, cluster_id: str | None = None) -> list[NodeSource]:
    """Return the nodes of --endpoints. Given `cluster_id`, nodes of other clusters refuse."""
    context, key = tls(), access_key()

    def node(address: str) -> NodeSource:
        return NodeSource(
            NodePages(
                address, timeout_s=timeout, cluster_id=cluster_id, tls=context, access_key=key
            )
        )

    return [node(address) for address in parse_endpoints(endpoints)]


def operation_option(operations: Sequence[str]) -> Callable[[Callable[..., Any]], Any]:
    """Add --operation as a choice, so that a typo is an error rather than an empty result."""
    return click.option(
        "--operation",
        type=click.Choice(operations),
        metavar="NAME",
        help="Only this operation, such as acquire, release or expire.",
    )


def check_question(question: RowFilter) -> None:
    """Exit with a usage error if nodes would reject the query."""
    try:
        audit_request(to_ask(question), limit=1)
    except BadField as error:
        params = click.get_current_context().command.params
        is_argument = any(p.name == error.field and isinstance(p, click.Argument) for p in params)
        fail(f"{error}" if is_argument else f"--{error}", EXIT_USAGE)


def to_ask(question: RowFilter) -> AuditQuestion:
    """Convert a filter to the client's type."""
    return AuditQuestion(**{f.name: getattr(question, f.name) for f in fields(AuditQuestion)})
