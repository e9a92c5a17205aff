"""Serves the HTTP gateways of other shards' nodes that run 0.2.0. Each channel becomes an ordinary client of this node."""

import asyncio
from collections.abc import Callable
from itertools import islice
from typing import Protocol

from raftlock.replica.clients.connections import goodbye
from raftlock.replica.replica import CLOSED_AT_ONCE, Replica
from raftlock.transport.connections import Connection
from raftlock.transport.frames import why_too_large
from raftlock.transport.ports import LocalNode
from raftlock.upgrade import channels as link
from raftlock.upgrade.channels import Batcher, Beat, Close, Data, Health, Named, Open
from raftlock_wire.errors import BadFrame, FrameTooLarge
from raftlock_wire.limits import FRAME_SIZE_MAX, PEER_FRAME_SIZE_MAX
from raftlock_wire.own import pack_own

FRAMES_WHILE_PAUSED_MAX = 16
"""One channel cannot pause the link. A gateway sends it one request at a time, so only retries come on top."""


class LinkHost(LocalNode, Protocol):
    """What the links need from the node."""

    clients_max: int
    client_count: int

    @property
    def replica(self) -> Replica | None:
        """Return the replica, or None while the node has no cluster."""

    @property
    def cluster_id(self) -> str:
        """Return the cluster's ID, or "" while the node has none."""

    @property
    def stopping(self) -> bool:
        """Return whether the node refuses new clients."""

    @property
    def draining(self) -> bool:
        """Return whether the node has been told to stop."""

    def complain(self, address: str, reason: str, why: str) -> None:
        """Count and log a refused or dropped client."""


class Channel:
    """The `ClientPort` of one caller of another shard's gateway."""

    __slots__ = (
        "_link",
        "_number",
        "_paused_frames",
        "_sent_principal",
        "address",
        "principal",
        "tag",
        "wanted",
    )

    def __init__(self, of: InboundLink, opened: Open) -> None:
        self._link = of
        self._number = opened.channel
        self.address = opened.address
        self.principal = self._sent_principal = opened.principal
        self.wanted = True
        self._paused_frames = 0
        self.tag = 0

    def send(self, payload: bytes) -> None:
        """Send a frame to the caller."""
        if self.principal != self._sent_principal:
            self._sent_principal = self.principal
            self._link.batcher.put(Named(self._number, self.principal))
        self._link.batcher.put(Data(self._number, payload))

    def close(self) -> None:
        """End the channel, after the frames already sent."""
        self._link.batcher.put(Close(self._number))
        # The node is in the middle of a turn.
        asyncio.get_running_loop().call_soon(self._link.detach, self._number)

    def want_input(self, wanted: bool) -> None:
        """Begin or end a pause."""
        self.wanted, self._paused_frames = wanted, 0

    def admits(self, payload: bytes) -> bool:
        """Count a frame from the caller, and return whether it is within the channel's bounds."""
        self._paused_frames += not self.wanted
        return len(payload) <= FRAME_SIZE_MAX and self._paused_frames <= FRAMES_WHILE_PAUSED_MAX


class InboundLinks:
    """The links that this node has accepted."""

    def __init__(self, node: LinkHost, complain: Callable[[str, str, str, str], None]) -> None:
        """`complain` counts and logs a connection that the peer port refuses."""
        self.node = node
        self._complain = complain
        self.links: set[InboundLink] = set()
        self.channel_count = 0

    def take(self, connection: Connection, payload: bytes) -> bool:
        """Return whether a first frame on the peer port asks for a link. If so, accept or close its connection."""
        try:
            ask = link.decode(payload, link.RouteAsk)
        except BadFrame:
            return False
        reason, why = self._refusal(ask)
        connection.send(pack_own(link.RouteAnswer(why)))
        if why:
            self._complain("peer_refused", connection.address, reason, why)
            connection.close()
        else:
            connection.hand_over(
                InboundLink(self, connection),
                frame_size_max=PEER_FRAME_SIZE_MAX,
                close_backlog_size=link.BACKLOG_SIZE_MAX,
            )
        return True

    def _refusal(self, ask: link.RouteAsk) -> tuple[str, str]:
        """Return a metric label and a message, or two empty strings. Only the shards of this node's set may have a link."""
        node = self.node
        placement = node.replica.placement if node.replica else None
        if placement is None or not placement.set_id:
            return "cluster_id", "this node belongs to no set of shards"
        for kind, got, expected in (
            ("set", ask.set_id, placement.set_id),
            ("cluster", ask.cluster_id, node.cluster_id),
        ):
            if got != expected:
                return "cluster_id", f"{kind} id mismatch: got {got!r:.80}, expected {expected}"
        if node.client_count >= node.clients_max:
            return "limit", "this node has no room for another connection"
        return "", ""

    def close(self) -> None:
        """Send what is queued, and close all links."""
        for one in list(self.links):
            one.batcher.close()

    @property
    def health(self) -> Health:
        """Return what this node tells its links."""
        node = self.node
        if node.stopping:
            return Health.STOPPING
        is_ready = node.replica is not None and node.replica.ready and not node.draining
        return Health.READY if is_ready else Health.UNREADY


class InboundLink:
    """The `ConnectionHandler` of one link."""

    def __init__(self, links: InboundLinks, connection: Connection) -> None:
        self._links = links
        self._node = links.node
        self.batcher = Batcher(connection)
        self._channels: dict[int, Channel] = {}

    def connected(self, connection: Connection) -> None:
        """Count the link, and begin to report this node's health."""
        del connection
        self._links.links.add(self)
        self._node.client_count += 1
        self._beat()

    def _beat(self) -> None:
        if self in self._links.links:
            self.batcher.put(Beat(self._links.health))
            asyncio.get_running_loop().call_later(link.BEAT_S, self._beat)

    def received(self, connection: Connection, payload: bytes) -> None:
        """Handle a frame."""
        try:
            messages = link.decode(payload, list[link.Message])
        except BadFrame as error:
            self._drop(connection, "bad_frame", str(error))
            return
        for message in messages:
            if type(message) is Data:
                self._pass_on(message)
            elif type(message) is Close:
                self.detach(message.channel)
            elif type(message) is Open and message.channel not in self._channels:
                self._attach(message)
            else:
                self._drop(connection, "bad_frame", f"unexpected {type(message).__name__} message")
                return

    def _pass_on(self, data: Data) -> None:
        channel = self._channels.get(data.channel)
        if channel is None:
            return
        if channel.admits(data.payload):
            self._node.client_frame(channel, data.payload)
        else:
            self._node.complain(channel.address, "bad_frame", "its channel has exceeded its bounds")
            self.batcher.put(Close(data.channel))
            self.detach(data.channel)

    def _attach(self, opened: Open) -> None:
        channel = Channel(self, opened)
        if self._links.channel_count >= (channels_max := self._node.clients_max):
            why = f"more than {channels_max} callers through other shards"
            self._node.complain(opened.address, "limit", why)
            channel.send(goodbye("refused", why))
            channel.close()
        elif why := self._node.attach(channel):
            self.batcher.put(Beat(self._links.health))
            channel.send(goodbye("stopping", why))
            channel.close()
        else:
            self._channels[opened.channel] = channel
            self._links.channel_count += 1

    def detach(self, number: int) -> None:
        """Tell the node that a caller has gone. As with any disconnect, this releases no lock."""
        if (channel := self._channels.pop(number, None)) is not None:
            self._links.channel_count -= 1
            self._node.client_disconnected(channel)

    def refused(self, connection: Connection, error: FrameTooLarge) -> None:
        """Drop a link whose frame is too large."""
        self._drop(connection, "frame_too_large", why_too_large(error))

    def unread(self, connection: Connection) -> None:
        """Report a gateway that has stopped reading."""
        self._node.complain(connection.address, "unread", "a node of another shard is not reading")

    def _drop(self, connection: Connection, reason: str, why: str) -> None:
        self._node.complain(connection.address, reason, why)
        self.batcher.abort()

    def disconnected(self, connection: Connection) -> None:
        """Forget the link and its callers."""
        del connection
        self.batcher.abort()
        self._links.links.discard(self)
        self._node.client_count -= 1
        self._detach_some()

    def _detach_some(self) -> None:
        for number in list(islice(self._channels, CLOSED_AT_ONCE)):
            self.detach(number)
        if self._channels:
            asyncio.get_running_loop().call_soon(self._detach_some)
