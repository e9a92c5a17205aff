"""The debug log's line for a frame: its requests, where they are from, and where they go."""

from collections.abc import Sequence

from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.decode import Message
from raftlock.replica.effects import Notice
from raftlock_wire.ids import NodeId

TRACED_MAX = 16
"""Request ids per line."""


def trace_notice(
    origin: ClientConnection, messages: Sequence[Message], leader_id: NodeId, serving: bool
) -> Notice:
    """Return the line. A connection has the same id on the follower and on the leader."""
    ids = ",".join(str(message.id) for message in messages[:TRACED_MAX])
    source = "client" if origin.local else f"node-{origin.node}"
    target = "log" if serving else f"node-{leader_id or 'none'}"
    fields: dict[str, int | str] = {
        "conn": origin.conn_id,
        "ids": ids,
        "from": source,
        "to": target,
    }
    if origin.is_link:
        senders = (origin.sender_of(message.id) for message in messages[:TRACED_MAX])
        fields["addresses"] = ",".join(sender.address for sender in senders)
    return Notice("request", fields)
