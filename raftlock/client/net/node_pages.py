"""Reads one particular node's audit log over a blocking connection.

Filling one node's gaps from the others means querying each of them, whereas `AsyncClient` follows
the leader.
"""

import contextlib
import math
import random
import socket
import ssl
import time
from collections.abc import Iterator
from typing import Any

from raftlock.client.access_keys import KeyFile, key_now
from raftlock.client.arguments import host_and_port
from raftlock.client.core.core import HELLO_ID, ClientSession
from raftlock.client.core.retry import BACKOFF_MAX_US, BACKOFF_MIN_US
from raftlock.client.errors import Unauthenticated, Unavailable, refusal_of
from raftlock.client.net.connection import (
    ANSWER_SIZE_MAX,
    CONNECT_TIMEOUT_S,
    answer_in,
    check_hello,
    framed,
)
from raftlock.client.net.credential import lifetime_s
from raftlock.client.records import AuditPage, AuditQuestion, audit_fields, audit_page
from raftlock.transport.blocking import addresses_of, connect
from raftlock_wire import answers, limits
from raftlock_wire.messages import Op
from raftlock_wire.reading import shard_map
from raftlock_wire.shards import ShardMap
from raftlock_wire.status import Status

_RETRY = frozenset({int(Status.NO_QUORUM), int(Status.OVERLOADED), int(Status.UNKNOWN)})


class NodePages:
    """A reader of one node's audit log. It connects on first use and stays connected."""

    def __init__(
        self,
        address: str,
        *,
        timeout_s: float,
        cluster_id: str | None = None,
        tls: ssl.SSLContext | None = None,
        access_key: str | KeyFile | None = None,
    ) -> None:
        """Raise ValueError for an invalid address. `timeout_s` applies to each page.

        With `cluster_id`, a node of another cluster refuses the connection.
        """
        self.address = address
        self._cluster_id = cluster_id
        host_and_port(address)
        self._tls = tls
        self._access_key = access_key
        self._timeout_s = timeout_s
        self._socket: socket.socket | None = None
        self._reconnect_at = math.inf
        """When the connection has used up half of what its token had left."""
        self._shard_map: ShardMap | None = None
        self._last_id = HELLO_ID
        self._sent: tuple[Any, ...] = ()
        """The fields of the last request on this connection, until its answer is awaited."""

    def close(self) -> None:
        """Close the connection, if there is one."""
        sock, self._socket, self._sent = self._socket, None, ()
        if sock is not None:
            sock.close()

    def shard_map(self) -> ShardMap | None:
        """Connect if need be, and return the node's set, or None if it is unsharded. Raise as `page` does."""
        with self._closing_on_error():
            self._socket = self._socket or self._connected(time.monotonic() + self._timeout_s)
        return self._shard_map

    def page(
        self,
        question: AuditQuestion,
        *,
        from_index: int = 1,
        from_position: int = 0,
        limit: int = limits.AUDIT_PAGE_MAX,
    ) -> AuditPage:
        """Return a page. Raise Unavailable if the node does not respond in time, or Refused.

        The following page is requested at once, so that the node reads it while this one is used.
        """
        fields = audit_fields(question, from_index, from_position, limit)
        until = time.monotonic() + self._timeout_s
        backoff_s = BACKOFF_MIN_US / 1e6
        if time.monotonic() >= self._reconnect_at:
            self.close()
        with self._closing_on_error():
            while True:
                if self._sent != fields:
                    self._send(fields, until)
                self._sent = ()
                answer = self._answer(Op.AUDIT_READ, self._last_id, until)
                if isinstance(answer, answers.AuditPage):
                    page = audit_page(answer)
                    if not page.complete:
                        ahead = audit_fields(question, page.next_index, page.next_position, limit)
                        self._send_ahead(ahead, until)
                    return page
                if answer.status not in _RETRY or time.monotonic() + backoff_s >= until:
                    raise refusal_of(answer)
                # Jitter keeps clients that were refused together from retrying together.
                time.sleep(backoff_s * (0.5 + random.random()))
                backoff_s = min(2 * backoff_s, BACKOFF_MAX_US / 1e6)

    @contextlib.contextmanager
    def _closing_on_error(self) -> Iterator[None]:
        try:
            yield
        except (OSError, Unavailable) as error:
            self.close()
            raise Unavailable(f"{self.address}: {error}") from error
        except Unauthenticated:
            self.close()
            raise

    def _send_ahead(self, fields: tuple[Any, ...], until: float) -> None:
        try:
            self._send(fields, until)
        except OSError:
            # The page in hand is good. The next call connects again.
            self.close()

    def _send(self, fields: tuple[Any, ...], until: float) -> None:
        self._last_id += 1
        if self._socket is None:
            self._socket = self._connected(until)
        self._socket.sendall(framed([(int(Op.AUDIT_READ), self._last_id, *fields)]))
        self._sent = fields

    def _connected(self, until: float) -> socket.socket:
        """Connect to the first of the name's addresses that answers a hello, dividing the time."""
        *others, last = addresses = addresses_of(host_and_port(self.address)[0])
        share_s = min(CONNECT_TIMEOUT_S, self._left_s(until) / len(addresses))
        for address in others:
            try:
                return self._handshake(address, time.monotonic() + share_s)
            except OSError:
                self.close()
        return self._handshake(last, until)

    def _handshake(self, address: str, until: float) -> socket.socket:
        timeout_s = min(CONNECT_TIMEOUT_S, self._left_s(until))
        self._socket = connect(self.address, timeout_s=timeout_s, tls=self._tls, at=address)
        with contextlib.suppress(OSError):
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        hello = ClientSession.hello("raftlock-records", key_now(self._access_key), self._cluster_id)
        self._socket.sendall(framed([hello]))
        welcome = check_hello(self._answer(Op.HELLO, HELLO_ID, until))
        self._reconnect_at = time.monotonic() + lifetime_s(welcome) / 2
        self._shard_map = shard_map(welcome)
        return self._socket

    def _answer(self, code: int, request_id: int, until: float) -> answers.Answer:
        while True:
            size = int.from_bytes(self._receive(limits.FRAME_HEADER_SIZE, until), "big")
            if size > ANSWER_SIZE_MAX:
                raise Unavailable("the server is not a raftlock node")
            answer = answer_in(self._receive(size, until), code, request_id)
            if isinstance(answer, answers.Goodbye):
                raise Unavailable(answer.text)
            if answer is not None:
                return answer

    def _receive(self, size: int, until: float) -> bytes:
        assert self._socket is not None
        parts = bytearray()
        while len(parts) < size:
            self._socket.settimeout(self._left_s(until))
            part = self._socket.recv(min(size - len(parts), 1 << 16))
            if not part:
                raise ConnectionResetError("the node closed the connection")
            parts += part
        return bytes(parts)

    def _left_s(self, until: float) -> float:
        # A timeout of 0 would make the socket non-blocking.
        return max(0.001, until - time.monotonic())
