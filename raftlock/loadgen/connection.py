"""A minimal client connection for generating load: framing, the hello and one session."""

import asyncio
import os
import ssl
from collections.abc import Callable, Sequence
from typing import Any

import msgpack

from raftlock.client.arguments import host_and_port
from raftlock_wire.limits import FRAME_HEADER_SIZE, PROTOCOL_VERSION
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

OWN_IDS = 1 << 40
"""Request IDs from this one up are for the hello and the session. Subclasses use those below."""
_HELLO, _OPEN, _KEEP_ALIVE, _CLOSE = OWN_IDS, OWN_IDS + 1, OWN_IDS + 2, OWN_IDS + 3
OPENING_TIMEOUT_S = 30.0
REOPEN_AFTER_S = 0.05
"""The delay before retrying open_session, as in an election. Its nonce makes it idempotent."""
SESSION_TTL_MS = 60_000
OPENING_AT_ONCE = 100
REPEAT_AFTER_S = 0.02
"""The delay before retrying a request, so that the load does not prolong an election."""


class LeanConnection(asyncio.Protocol):
    """One connection with its session. Subclasses implement `answered` and `lost`."""

    session_ttl_ms = SESSION_TTL_MS

    def __init__(self) -> None:
        self.opened: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        """Resolves to the session's ID once it is open."""
        self.session = 0
        self._transport: asyncio.Transport | None = None
        self._buffer = bytearray()
        # Reuse a small packer: `packb` would allocate a 256 KiB buffer for each frame.
        self._encode = msgpack.Packer(use_bin_type=True, buf_size=256).pack
        self._nonce = os.urandom(16)
        self.access_key: str | None = None
        self._own_in_flight = 0
        self._to_repeat: list[tuple[Any, ...]] = []
        self._repeated: set[int] = set()

    # For subclasses

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        """Handle responses to the subclass's requests, and events, whose request ID is 0."""

    def messages_of(self, payload: bytearray) -> Sequence[tuple[Any, ...]]:
        """Decode a frame into messages for `answered`."""
        frame: tuple[Any, ...] = msgpack.unpackb(payload, use_list=False)
        return frame[1:]

    def lost(self) -> None:
        """Handle a loss of the connection that `close` did not cause."""

    def send(self, frame: Sequence[tuple[Any, ...]]) -> None:
        """Send requests in one frame, or drop them if the connection is closed."""
        self.send_encoded(self._encode(frame))

    def send_encoded(self, payload: bytes) -> None:
        """Like `send`, for a frame that is already encoded."""
        transport = self._transport
        if transport is not None and not transport.is_closing():
            transport.write(len(payload).to_bytes(FRAME_HEADER_SIZE, "big") + payload)

    def repeat(self, request: tuple[Any, ...]) -> None:
        """Retry a request unchanged after a delay, because its response was not final."""
        if not self._to_repeat:
            asyncio.get_running_loop().call_later(REPEAT_AFTER_S, self._send_again)
        self._to_repeat.append(request)
        self._repeated.add(request[1])

    def released_before(self, message: tuple[Any, ...]) -> bool:
        """Return whether this NOT_HELD answers a retried release whose earlier attempt worked."""
        return message[1] == Status.NOT_HELD and message[0] in self._repeated

    def _send_again(self) -> None:
        requests, self._to_repeat = self._to_repeat, []
        self.send(requests)

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the hello. Its response triggers open_session."""
        self._transport = transport  # type: ignore[assignment]
        self._send_own(
            (
                int(Op.HELLO),
                _HELLO,
                PROTOCOL_VERSION,
                PROTOCOL_VERSION,
                None,
                self.access_key,
                "load",
            )
        )

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail `opened` if it is pending, and call `lost`."""
        if not self.opened.done():
            self.opened.set_exception(
                exc or ConnectionResetError("the server closed the connection")
            )
        transport, self._transport = self._transport, None
        if transport is not None:
            self.lost()

    def data_received(self, data: bytes) -> None:
        """Pass on all complete frames' messages at once, so that each read causes one write."""
        buffer = self._buffer
        buffer += data
        messages: list[Any] = []
        start, end = 0, len(buffer)
        while end - start >= FRAME_HEADER_SIZE:
            after = start + 4 + int.from_bytes(buffer[start : start + 4], "big")
            if after > end:
                break
            messages += self.messages_of(buffer[start + 4 : after])
            start = after
        del buffer[:start]
        # Session responses are rare, so scan for them only while one is expected.
        if self._own_in_flight:
            for message in messages:
                if message[0] >= OWN_IDS:
                    self._own_in_flight -= 1
                    self._own_answer(message)
            messages = [message for message in messages if message[0] < OWN_IDS]
        if messages:
            self.answered(messages)

    # The session

    def keep_alive(self) -> None:
        """Extend the session by its TTL."""
        self._send_own((int(Op.KEEP_ALIVE), _KEEP_ALIVE, self.session))

    def close(self) -> None:
        """Close the session and the connection."""
        transport = self._transport
        if transport is not None:
            if self.session:
                self._send_own((int(Op.CLOSE_SESSION), _CLOSE, self.session))
            self._transport = None
            transport.close()
        if self.opened.done() and not self.opened.cancelled():
            self.opened.exception()

    def _send_own(self, request: tuple[Any, ...]) -> None:
        self._own_in_flight += 1
        self.send([request])

    def _own_answer(self, message: tuple[Any, ...]) -> None:
        if message[0] == _HELLO:
            if message[1] == Status.OK:
                self._open()
            else:
                self._refused(message)
        elif message[0] == _OPEN and not self.opened.done():
            if message[1] == Status.OK:
                self.session = message[3]
                self.opened.set_result(self.session)
            elif message[2] or message[1] in (Status.FORBIDDEN, Status.UNAUTHENTICATED):
                self._refused(message)
            else:
                # NO_QUORUM, UNKNOWN or OVERLOADED. Retry until `open_all` times out.
                asyncio.get_running_loop().call_later(REOPEN_AFTER_S, self._open)

    def _refused(self, message: tuple[Any, ...]) -> None:
        why = ": ".join(map(str, (Status(message[1]).name, *message[3:])))
        self.opened.set_exception(ConnectionRefusedError(why))

    def _open(self) -> None:
        self._send_own((int(Op.OPEN_SESSION), _OPEN, self._nonce, self.session_ttl_ms))


async def open_all[Opened: LeanConnection](
    endpoint: str,
    make: Callable[[int], Opened],
    count: int,
    tls: ssl.SSLContext | None = None,
    access_key: str | None = None,
) -> list[Opened]:
    """Open `count` connections with sessions, in batches. If one fails, close them all."""
    loop = asyncio.get_running_loop()
    host, port = host_and_port(endpoint)
    opened: list[Opened] = []
    try:
        for start in range(0, count, OPENING_AT_ONCE):
            part: list[Opened] = []
            for number in range(start, min(start + OPENING_AT_ONCE, count)):
                connection = make(number)
                connection.access_key = access_key
                opened.append(connection)
                part.append(connection)
                await loop.create_connection(lambda made=connection: made, host, port, ssl=tls)
            async with asyncio.timeout(OPENING_TIMEOUT_S):
                await asyncio.gather(*(connection.opened for connection in part))
    except BaseException:
        for connection in opened:
            connection.close()
        raise
    return opened


async def sleep_and_keep_alive(connections: Sequence[LeanConnection], seconds: float) -> None:
    """Sleep while keeping the connections' sessions alive."""
    loop = asyncio.get_running_loop()
    until = loop.time() + seconds
    every = SESSION_TTL_MS / 3_000
    while (left := until - loop.time()) > 0:
        await asyncio.sleep(min(left, every))
        if left > every:
            for connection in connections:
                connection.keep_alive()
