"""Another shard as a `LocalNode`: one link to one of its nodes, made when it is first needed and replaced when it fails."""

import asyncio
import contextlib
import itertools
import ssl
from collections.abc import Callable, Sequence
from typing import Protocol

from raftlock.gateways.local.errors import NotServed
from raftlock.gateways.local.model import Caller
from raftlock.gateways.shards import link
from raftlock.gateways.shards.connection import RoutedConnection
from raftlock.gateways.shards.link import Batcher, Beat, Close, Data, Health, Named, Open
from raftlock.replica import handshake
from raftlock.replica.replica import Replica
from raftlock.transport.connections import Connection
from raftlock.transport.dialer import Dialer
from raftlock.transport.frames import why_too_large
from raftlock.transport.ports import ClientPort
from raftlock.transport.tls import HUNG_UP, why_of
from raftlock_wire.errors import BadFrame, FrameTooLarge
from raftlock_wire.limits import PEER_FRAME_SIZE_MAX, PEER_SILENCE_MS

DIAL_TIMEOUT_S = 2.0
"""To connect to one node and hear of its health."""
BEATS_MISSED_MAX = 8
"""Two seconds. The kernel answers for a frozen process, so only its silence shows."""
ROUND_PAUSE_MIN_S = 0.02
ROUND_PAUSE_MAX_S = 0.5
"""Between two rounds through the nodes of a shard that has no ready one."""
RETIRE_S = 1.0
"""How long a link that was replaced stays open for the answers that are due on it."""
IDLE_S = 60.0
"""A link without callers is closed after this time."""
NOT_FORMED = "the set of shards has not formed yet: every shard must be running"


class RemoteHost(Protocol):
    """What the way to another shard needs from the node."""

    @property
    def replica(self) -> Replica | None:
        """Return the replica, or None while the node has no cluster."""

    def member_tls(self) -> ssl.SSLContext | None:
        """Return the context for connecting to a peer port."""

    def warn(self, event: str, **fields: object) -> None:
        """Log a rate-limited warning."""


class RemoteShard:
    """The `LocalNode` of a shard that is not this node's."""

    def __init__(
        self,
        host: RemoteHost,
        number: int,
        *,
        clock: Callable[[], float],
        jitter: Callable[[], float],
        count: Callable[[int], None],
    ) -> None:
        """`count` is told each change in the number of connections."""
        self._host = host
        self._number = number
        self.label = f"shard {number}: "
        self._clock = clock
        self._jitter = jitter
        self._count = count
        self._connections: dict[ClientPort, _Link | None] = {}
        """Each with the link that its channel was opened on."""
        self._channels = itertools.count(1)
        self._link: _Link | None = None
        self._why_unreached = "none of its nodes has answered"
        self._changed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._used_s = 0.0
        self._dialer = Dialer()
        self._addresses: Sequence[str] = ()
        # Gateways begin at different nodes, so that they do not all use the same one.
        self._turn = int(jitter() * 1_000)

    def __len__(self) -> int:
        return len(self._connections)

    def cluster_id(self) -> str:
        """Return the ID of the shard's cluster, or "" while this node's shard belongs to no set."""
        return self._route()[0].cluster_id

    def _route(self) -> tuple[handshake.RouteAsk, Sequence[str]]:
        placement = self._host.replica.placement if self._host.replica else None
        if placement is None or not placement.set_id:
            return handshake.RouteAsk("", ""), ()
        shard = placement.shards[self._number]
        return handshake.RouteAsk(shard.cluster_id, placement.set_id), shard.peer_addresses

    def connection_for(self, caller: Caller) -> RoutedConnection:
        """Return a connection that is not open yet, or raise NotServed."""
        cluster_id = self.cluster_id()
        if not cluster_id:
            raise NotServed(unknown=False, why=self.label + NOT_FORMED)
        connection = RoutedConnection(
            self,
            caller,
            clock=self._clock,
            jitter=self._jitter,
            label=self.label,
            cluster_id=cluster_id,
        )
        self._connections[connection] = None
        self._count(1)
        if self._task is None or self._task.done():
            self._task = asyncio.get_running_loop().create_task(self._keep_link())
        return connection

    async def stop(self) -> None:
        """Close the link."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    # As a `LocalNode`

    def attach(self, port: ClientPort) -> str:
        """Open a channel for a connection, in place of any that it has. Return why that is not possible now, or ""."""
        assert isinstance(port, RoutedConnection)
        if (old := self._connections[port]) is not None:
            old.close_channel(port)
        if port.cluster_id != self.cluster_id():
            port.end("its cluster was replaced")
            return port.closed_because
        current = self._link
        if current is None or current.ask.cluster_id != port.cluster_id:
            return self._why_unreached
        port.tag = next(self._channels)
        self._connections[port] = current
        current.open_channel(port)
        return ""

    def client_frame(self, connection: ClientPort, payload: bytes) -> None:
        """Send a frame on a connection's channel."""
        if (on := self._connections.get(connection)) is not None:
            on.put(Data(connection.tag, payload))

    def client_disconnected(self, connection: ClientPort) -> None:
        """Forget a connection."""
        if connection in self._connections:
            if (on := self._connections.pop(connection)) is not None:
                on.close_channel(connection)
            self._count(-1)
            self._used_s = self._clock()

    # Choosing a node

    async def _keep_link(self) -> None:
        pause_s = ROUND_PAUSE_MIN_S
        try:
            while self._connections or self._clock() - self._used_s < IDLE_S:
                if self._link is not None and self._link.ask != self._route()[0]:
                    self._link.drop("its cluster was replaced")
                if self._has_ready_link() or await self._find_ready_node():
                    pause_s, wait_s = ROUND_PAUSE_MIN_S, link.BEAT_S
                else:
                    wait_s = pause_s * (0.5 + self._jitter())
                    pause_s = min(pause_s * 2, ROUND_PAUSE_MAX_S)
                self._changed.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(wait_s):
                        await self._changed.wait()
        finally:
            if self._link is not None:
                self._link.close()
                self._link = None

    def _has_ready_link(self) -> bool:
        return self._link is not None and self._link.health is Health.READY

    async def _find_ready_node(self) -> bool:
        """Try each other node once. Without a link, one that is not ready will do: it serves stale reads."""
        ask, addresses = self._route()
        if addresses != self._addresses:
            # A dialer remembers every host that it was given.
            self._addresses, self._dialer = addresses, Dialer()
        for _ in addresses:
            self._turn += 1
            address = addresses[self._turn % len(addresses)]
            if self._link is not None and self._link.address == address:
                continue
            new = _Link(address, ask, self._link_changed)
            if why := await new.dial(self._dialer, self._host.member_tls()):
                self._why_unreached = f"none of its nodes can be reached ({address}: {why})"
            elif self._link is None or (new.health is Health.READY and not self._has_ready_link()):
                self._replace_link(new)
            else:
                new.close()
            if self._has_ready_link():
                return True
        if self._link is None:
            self._host.warn("shard_unreachable", shard=self._number, why=self._why_unreached)
        return False

    def _replace_link(self, new: _Link | None) -> None:
        old, self._link = self._link, new
        if old is not None:
            old.retire()

    def _link_changed(self, changed: _Link) -> None:
        if changed is self._link:
            if changed.why_unusable:
                self._why_unreached = changed.why_unusable
                self._replace_link(None)
            self._changed.set()


class _AlwaysReading(Connection):
    def pause_writing(self) -> None:
        """Go on reading. The other side stops when its own writes back up, and both would wait forever."""


class _Link:
    """The `ConnectionHandler` of a link to one node."""

    def __init__(
        self, address: str, ask: handshake.RouteAsk, changed: Callable[[_Link], None]
    ) -> None:
        self.address = address
        self.ask = ask
        self._changed = changed
        self._batcher: Batcher | None = None
        self._channels: dict[int, RoutedConnection] = {}
        self.health = Health.UNREADY
        self._is_accepted = False
        self._settled = asyncio.Event()
        self._ended_because = ""
        self._beats_missed = 0

    @property
    def why_unusable(self) -> str:
        """Return why no channel can be opened, or ""."""
        is_stopping = self.health is Health.STOPPING
        return self._ended_because or ("its node is being stopped" if is_stopping else "")

    async def dial(self, dialer: Dialer, tls: ssl.SSLContext | None) -> str:
        """Connect, and wait for the node's first report. Return why the link is unusable, or ""."""
        why = "no answer in time"
        try:
            async with asyncio.timeout(DIAL_TIMEOUT_S):
                await dialer.connect(self._protocol, self.address, tls)
                await self._settled.wait()
            why = self.why_unusable
        except TimeoutError:
            pass
        except OSError as error:
            why = why_of(error)
        finally:
            if why:
                self.drop(why)
        if not why:
            self._check_silence()
        return why

    def _protocol(self) -> Connection:
        return _AlwaysReading(
            self,
            frame_size_max=PEER_FRAME_SIZE_MAX,
            close_backlog_size=link.BACKLOG_SIZE_MAX,
            silence_ms=PEER_SILENCE_MS,
        )

    def _check_silence(self) -> None:
        # Count checks, not time: after a stall of this node, the beats may just be unread.
        self._beats_missed += 1
        if self._beats_missed > BEATS_MISSED_MAX:
            self.drop("its node has stopped responding")
        elif not self._ended_because:
            asyncio.get_running_loop().call_later(link.BEAT_S, self._check_silence)

    def put(self, message: link.Message) -> None:
        """Send a message, unless the link has ended."""
        assert self._batcher is not None
        self._batcher.put(message)

    def open_channel(self, port: RoutedConnection) -> None:
        """Attach a caller at the other node."""
        self._channels[port.tag] = port
        self.put(Open(port.tag, port.address, port.certified))

    def close_channel(self, port: ClientPort) -> None:
        """Detach a caller, unless its channel has ended."""
        if self._channels.pop(port.tag, None) is not None:
            self.put(Close(port.tag))

    def retire(self) -> None:
        """Send the callers elsewhere, and close after `RETIRE_S`."""
        for port in self._channels.values():
            port.displace()
        asyncio.get_running_loop().call_later(RETIRE_S, self.close)

    def close(self) -> None:
        """Send what is queued, and close."""
        if self._batcher is not None:
            self._batcher.close()
        self._end("the connection to its node was closed")

    def drop(self, why: str) -> None:
        """Close at once."""
        if self._batcher is not None:
            self._batcher.abort()
        self._end(why)

    def _end(self, why: str) -> None:
        if not self._ended_because:
            self._ended_because = why
            self._settled.set()
            self._changed(self)
            channels, self._channels = self._channels, {}
            for port in channels.values():
                port.lose(why)

    # As a `ConnectionHandler`

    def connected(self, connection: Connection) -> None:
        """Send the first frame."""
        if self._ended_because:
            connection.abort()
            return
        self._batcher = Batcher(connection)
        connection.send(handshake.encode(self.ask))

    def received(self, connection: Connection, payload: bytes) -> None:
        """Handle the answer to the first frame, and then messages."""
        del connection
        self._beats_missed = 0
        try:
            if self._is_accepted:
                for message in link.decode(payload):
                    self._handle(message)
            elif not isinstance(answer := handshake.decode(payload), handshake.RouteAnswer):
                self.drop("it is not the peer port of a node")
            elif answer.why:
                self.drop(answer.why)
            else:
                self._is_accepted = True
        except BadFrame as error:
            self.drop(str(error))

    def _handle(self, message: link.Message) -> None:
        if isinstance(message, Beat):
            self._settled.set()
            if message.health is not self.health:
                self.health = message.health
                self._changed(self)
        elif (port := self._channels.get(message.channel)) is None:
            return
        elif type(message) is Data:
            port.send(message.payload)
        elif type(message) is Named:
            port.principal = message.principal
        elif type(message) is Close:
            del self._channels[message.channel]
            port.lose("its node closed the connection")

    def refused(self, connection: Connection, error: FrameTooLarge) -> None:
        """Drop a link whose frame is too large."""
        del connection
        self.drop(why_too_large(error))

    def unread(self, connection: Connection) -> None:
        """Drop a link whose other side has stopped reading."""
        del connection
        self.drop("its node has stopped reading")

    def disconnected(self, connection: Connection) -> None:
        """Tell the callers that their channels have ended."""
        del connection
        self.drop("the connection to its node was lost" if self._is_accepted else HUNG_UP)
