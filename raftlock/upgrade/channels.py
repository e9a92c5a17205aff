"""The messages between a gateway and a node of another shard, on that node's peer port.

One link carries a channel for each caller. A socket for each would cost a TLS handshake for every new HTTP connection and
every idempotency key, and as many descriptors as callers times shards. After the handshake, a frame is an array of messages.
"""

import asyncio
from enum import IntEnum

import msgspec

from raftlock.transport.connections import Connection
from raftlock_wire.errors import BadFrame
from raftlock_wire.limits import PEER_FRAME_SIZE_MAX

BEAT_S = 0.25
"""How often the called node reports its health."""
BATCH_SIZE_MAX = 256 << 10
"""A frame is sent at once when its channels' data reaches this size."""
BACKLOG_SIZE_MAX = 4 * PEER_FRAME_SIZE_MAX
"""Unsent bytes at which a link is dropped. A channel has one request or one batch of changes in flight."""


class Health(IntEnum):
    """Whether a node is a good way into its shard."""

    READY = 0
    UNREADY = 1
    """It has no leader or is about to stop, so any ready node is better."""
    STOPPING = 2
    """It accepts no more callers."""


class _Message(msgspec.Struct, array_like=True, gc=False):
    pass


class RouteAsk(_Message, tag=80, forbid_unknown_fields=True):
    """The first frame: a gateway of another shard wants to attach its callers to this cluster."""

    cluster_id: str
    set_id: str


class RouteAnswer(_Message, tag=81):
    """The first frame in return. The link is accepted if `why` is empty."""

    why: str


class Open(_Message, tag=0):
    """Attaches a caller. Only a member can vouch for an address and a certificate's name."""

    channel: int
    address: str
    principal: str


class Data(_Message, tag=1):
    """One frame of the client protocol, in either direction."""

    channel: int
    payload: bytes


class Close(_Message, tag=2):
    """Ends a channel, from either side. It is not answered."""

    channel: int


class Named(_Message, tag=3):
    """The principal of a caller's JWT, before the answer to its hello."""

    channel: int
    principal: str


class Beat(_Message, tag=4):
    """The called node's health: first of all, and then every `BEAT_S`."""

    health: Health


type Message = Open | Data | Close | Named | Beat

_ENCODER = msgspec.msgpack.Encoder()


def decode[T](payload: bytes, shape: type[T]) -> T:
    """Return the contents of a frame, or raise BadFrame."""
    try:
        return msgspec.msgpack.decode(payload, type=shape)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise BadFrame(f"not a frame of a link between shards: {error}") from None


class Batcher:
    """Sends the messages of one iteration of the event loop as one frame."""

    def __init__(self, connection: Connection) -> None:
        self._connection: Connection | None = connection
        self._messages: list[Message] = []
        self._size = 0

    def put(self, message: Message) -> None:
        """Queue a message, unless the link has ended."""
        if self._connection is None:
            return
        if not self._messages:
            asyncio.get_running_loop().call_soon(self.flush)
        self._messages.append(message)
        if type(message) is Data:
            self._size += len(message.payload)
            if self._size >= BATCH_SIZE_MAX:
                self.flush()

    def flush(self) -> None:
        """Send what is queued."""
        messages, self._messages, self._size = self._messages, [], 0
        if messages and self._connection is not None:
            self._connection.send(_ENCODER.encode(messages))

    def close(self) -> None:
        """Send what is queued, and close the connection."""
        self.flush()
        # The connection refers to its handler, and a node never collects old cycles.
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    def abort(self) -> None:
        """Close the connection at once, if it is still open."""
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.discard_input()
            connection.abort()
