"""Lets a node's gateway reach a shard through a node of 0.2.0, which takes a channel for each caller instead of a link."""

import asyncio
import itertools
from collections.abc import Callable, Sequence
from typing import Any, cast

from msgspec.structs import replace

from raftlock.client.core.retry import Rng
from raftlock.client.errors import Unavailable
from raftlock.client.net.connection import answer_in, framed
from raftlock.client.net.connector import new_nonce
from raftlock.gateways.cluster.connector import OWN_NODE, LinkConnection, NodeConnector
from raftlock.replica import handshake
from raftlock.transport.dialer import Dialer
from raftlock.transport.frames import frame
from raftlock.upgrade import channels
from raftlock.upgrade.channels import Close, Data, Message, Open, RouteAnswer, RouteAsk
from raftlock.upgrade.forwarding import LINKS_SINCE
from raftlock.upgrade.sessions import MixedLinkSession
from raftlock_wire.answers import Answer, ShardWelcome
from raftlock_wire.errors import WireError
from raftlock_wire.limits import NUMBER_MAX, PROTOCOL_VERSION
from raftlock_wire.link import Sender
from raftlock_wire.own import pack_own
from raftlock_wire.reading import read_frame
from raftlock_wire.requests import Hello, OpenLink, Watch, WatchAck

CHANNELS_MAX = 2_048
"""Besides those of watches. The least recently used is closed, and its session is attached again when it is needed."""
_HELLO = Hello(NUMBER_MAX, PROTOCOL_VERSION, PROTOCOL_VERSION, None, None, "gateway")
"""No call has this id, so the core ignores the answer."""
_NOBODY = Sender("", "gateway")


class MixedConnector(NodeConnector):
    """The connector of a node's gateway, in a set whose other shards may have nodes of both releases."""

    _set_id = ""

    def core(self, rng: Rng) -> MixedLinkSession:
        """Return the core for another shard."""
        return MixedLinkSession(rng=rng, nonces=new_nonce)

    def connection(
        self, received: Callable[[bytes], None], key: str | None, cluster_id: str | None
    ) -> LinkConnection:
        """Return a connection that is not open yet."""
        return PeerConnection(received, self._greeting(key, cluster_id), self._set_id)

    async def open(self, wire: Any, endpoint: str, dialer: Dialer) -> None:
        """Connect. The own node states the set's ID, which an old node asks for."""
        if endpoint == OWN_NODE:
            wire.step = None
            wire.hello.add_done_callback(self._note_set)
        await super().open(wire, endpoint, dialer)

    def _note_set(self, hello: asyncio.Future[Answer]) -> None:
        if not (hello.cancelled() or hello.exception()):
            welcome = hello.result()
            self._set_id = welcome.shards.set_id if isinstance(welcome, ShardWelcome) else ""


class PeerConnection(LinkConnection):
    """Asks a peer port for its version first, since an old node would count a link's hello as a bad frame."""

    def __init__(self, received: Callable[[bytes], None], greeting: OpenLink, set_id: str) -> None:
        super().__init__(received, greeting)
        self._set_id = set_id
        self.step: Callable[[bytes], None] | None = self._version_told
        """Takes the next frame. None on an ordinary link."""
        self._numbers = itertools.count(1)
        self._callers: dict[Sender | int | None, int] = {}
        self._watches: dict[Sender | int | None, int] = {}
        """The numbers of the channels. A watch has its own, because its acknowledgements state no sender."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the first frame."""
        if self.step is None:
            super().connection_made(transport)
        else:
            self._transport = cast("asyncio.Transport", transport)
            self._transport.write(frame(handshake.encode(handshake.VersionAsk())))

    def _frame(self, payload: bytes) -> None:
        try:
            (self.step or super()._frame)(payload)
        except (WireError, Unavailable) as error:
            if not self.hello.done():
                self.hello.set_exception(error)
            self.step = lambda _: None
            self.abort()

    def _version_told(self, payload: bytes) -> None:
        assert self._transport is not None
        told = handshake.decode(payload)
        if not isinstance(told, handshake.VersionTell):
            raise Unavailable("it is not the peer port of a node")
        if told.state_machine_version_max >= LINKS_SINCE:
            self.step = None
            self.connection_made(self._transport)
        elif self.cluster_id is None:
            # Only the search for the leader names no cluster. A link to a follower is better than channels.
            raise Unavailable("it has not been upgraded")
        else:
            self.step = self._route_answered
            self._transport.write(frame(pack_own(RouteAsk(self.cluster_id, self._set_id))))

    def _route_answered(self, payload: bytes) -> None:
        if why := channels.decode(payload, RouteAnswer).why:
            raise Unavailable(why)
        self.step = self._carried
        opening: list[Message] = []
        self._callers[None] = self._open(_NOBODY, opening)
        super().send(opening)

    def _carried(self, payload: bytes) -> None:
        """Pass on the frames of all channels as one."""
        leader_id, merged = 0, []
        for message in channels.decode(payload, list[Message]):
            if isinstance(message, Close):
                raise Unavailable("it takes no more callers")
            if isinstance(message, Data) and self.hello.done():
                leader_id, messages = read_frame(message.payload)
                merged += messages
            elif isinstance(message, Data):
                self._welcomed(answer_in(message.payload, _HELLO.code, _HELLO.id))
        if merged:
            self.received(pack_own([leader_id, *merged]))

    def _welcomed(self, welcome: object) -> None:
        if isinstance(welcome, ShardWelcome):
            # Its addresses are those of client ports, which are of no use here.
            routes = [route._replace(addresses=()) for route in welcome.shards.routes]
            shards = welcome.shards._replace(routes=routes)
            self.hello.set_result(replace(welcome, nodes=(), shards=shards))

    def encode(self, messages: Sequence[Any]) -> bytes:
        """Return one frame."""
        return super().encode(messages) if self.step is None else framed(messages)

    def send(self, messages: Sequence[Any]) -> None:
        """Send the core's outbox."""
        super().send(messages if self.step is None else self._on_channels(messages))

    def _on_channels(self, requests: Sequence[Any]) -> list[Message]:
        out: list[Message] = []
        for sender, request in requests:
            is_watch = isinstance(request, Watch | WatchAck)
            numbers, key = (self._watches, request.watch) if is_watch else (self._callers, sender)
            numbers[key] = number = numbers.pop(key, 0) or self._open(sender or _NOBODY, out)
            out.append(Data(number, pack_own([request])))
            if isinstance(request, WatchAck) and not request.more:
                out.append(Close(numbers.pop(key)))
            elif len(self._callers) > CHANNELS_MAX:
                out.append(Close(numbers.pop(next(iter(numbers)))))
        return out

    def _open(self, sender: Sender, out: list[Message]) -> int:
        number = next(self._numbers)
        out += Open(number, sender.address, sender.principal), Data(number, pack_own([_HELLO]))
        return number
