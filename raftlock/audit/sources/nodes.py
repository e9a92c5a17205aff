"""Nodes as sources of records: their failures, and failover from one to another."""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Protocol

from raftlock.audit.query.filter import RowFilter
from raftlock.audit.query.merge import Span
from raftlock.audit.sources.beginning import Beginning
from raftlock.audit.sources.errors import NodeError
from raftlock.audit.sources.remote import Remote, RemotePage


class Connection(Protocol):
    """A client of one node. Every request has a timeout, and raises NodeError if it fails."""

    @property
    def address(self) -> str:
        """The node's client address."""

    def page(self, row_filter: RowFilter, index: int, position: int) -> RemotePage:
        """Return the page of matching rows that starts at an index and position."""

    def is_sharded(self) -> bool:
        """Return whether the node belongs to a shard."""

    async def beginning(self) -> Beginning | None:
        """Return the node's oldest record, if it has one. This also serves as a probe."""

    def close(self) -> None:
        """Close the connection."""


class NodeSource:
    """A node as a source of records. After one failure it is not asked again."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.address = connection.address
        self.failure = ""
        """Why the node's records are missing or incomplete; empty if it has not failed."""
        self.is_forbidden = False
        """Whether the failure was a denial of access."""
        self.lacks: Sequence[tuple[int, int]] = ()
        """See `merge.NodeRecords.lacks`."""

    def spans(self, row_filter: RowFilter, *, after: int, before: int) -> Iterator[Span]:
        """Yield the node's spans. On an error, record it and leave the rest to other nodes."""
        if self.failure:
            return
        remote = Remote(self.connection.page)
        try:
            yield from remote.spans(row_filter, after=after, before=before)
            self.lacks = remote.lacks
        except NodeError as error:
            self.mark_failed(error)

    def mark_failed(self, error: NodeError) -> None:
        """Record why the node cannot be read."""
        text, where = str(error), self.address
        self.failure = text if text.startswith(where) else f"{where}: {text}"
        self.is_forbidden = error.is_forbidden


class Failover:
    """Asks one node at a time, and fails over to another."""

    def __init__(self, nodes: Iterable[NodeSource]) -> None:
        self._nodes = {node.address: node for node in nodes}
        self._last: NodeSource | None = None
        """The node that answered last."""

    def page(self, row_filter: RowFilter, index: int, position: int) -> RemotePage:
        """Return a page. If all nodes fail, raise the last error."""
        return self._call(lambda connection: connection.page(row_filter, index, position))

    def is_sharded(self) -> bool:
        """Return whether the nodes belong to a shard. If all fail, raise the last error."""
        return self._call(lambda connection: connection.is_sharded())

    def beginning(self) -> Beginning | None:
        """Return the oldest record of the node that answered last."""
        return min(beginnings_of([self._last] if self._last else []), default=None)

    def close(self) -> None:
        """Close all connections."""
        for node in self._nodes.values():
            node.connection.close()

    def _call[Value](self, call: Callable[[Connection], Value]) -> Value:
        left, node = list(self._nodes.values()), self._last
        while True:
            node = node or (left[0] if len(left) == 1 else asyncio.run(_first_to_respond(left)))
            left.remove(node)
            try:
                value = call(node.connection)
            except NodeError:
                if not left:
                    raise
                node = None
            else:
                self._last = node
                return value


async def _first_to_respond(nodes: Sequence[NodeSource]) -> NodeSource:
    """Probe in parallel, so that unresponsive nodes cost one timeout at most. Raise NodeError."""

    async def probe(node: NodeSource) -> NodeSource:
        await node.connection.beginning()
        return node

    failures = []
    for answer in asyncio.as_completed([probe(node) for node in nodes]):
        try:
            return await answer
        except NodeError as error:
            failures.append(str(error))
    raise NodeError("; ".join(failures))


def beginnings_of(nodes: Iterable[NodeSource]) -> list[Beginning]:
    """Return the oldest record of each node that has not failed."""

    async def ask(node: NodeSource) -> Beginning | None:
        try:
            return await node.connection.beginning()
        except NodeError:
            return None

    async def ask_all() -> list[Beginning | None]:
        return await asyncio.gather(*(ask(node) for node in nodes if not node.failure))

    return list(filter(None, asyncio.run(ask_all())))
