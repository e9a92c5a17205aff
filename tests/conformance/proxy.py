"""A proxy between one client and all nodes, which drops, delays and repeats single requests and answers.

It knows a request by its kind: acquire, cancel, renew, release, watch or other.
"""

import contextlib
import socket
import threading
import time
from dataclasses import dataclass, field
from typing import Any

from tests.conformance.dialects import DIALECTS
from tests.e2e.conftest import Cluster


@dataclass
class Exchange:
    """One request and its answer."""

    kind: str
    request: Any
    line: Line
    at: float = field(default_factory=time.monotonic)
    """When the request reached the proxy, so later than the client sent it."""
    is_answered: bool = False
    withheld: list[bytes] | None = None
    """The answer so far, if it is kept from the client."""

    @property
    def node(self) -> int:
        """Return the node that the client asked."""
        return self.line.node

    def deliver(self) -> None:
        """Pass on the withheld answer."""
        with self.line.downstream:
            pieces, self.withheld = self.withheld, None
            with contextlib.suppress(OSError):
                self.line.client.sendall(b"".join(pieces))

    def lose(self) -> None:
        """Close the connection instead of passing on the answer."""
        self.line.close()

    def replay(self) -> None:
        """Send the request to its node on a new connection, and wait until it has been executed."""
        self.line.proxy.dialect.replay(self.node, self.request)


class Proxy:
    """A port for each node. Its attributes are the faults, and `heal` ends them."""

    def __init__(self, cluster: Cluster, protocol: str) -> None:
        self._listeners = {node: socket.create_server(("127.0.0.1", 0)) for node in cluster.ids}
        fronts = {n: f"127.0.0.1:{s.getsockname()[1]}" for n, s in self._listeners.items()}
        self.endpoints = list(fronts.values())
        self.dialect = DIALECTS[protocol](cluster, fronts)
        self.exchanges: list[Exchange] = []
        self._lines: list[Line] = []
        self.withholding: set[str] = set()
        """The next request of each of these kinds gets through, but its answer is withheld."""
        self.dropping: set[str] = set()
        """Other requests of these kinds vanish."""
        self.refusing: set[str] = set()
        """Other requests of these kinds are refused for a quota, which is not final."""
        self.silent: set[int] = set()
        """These nodes accept connections, and nothing passes in either direction."""
        self.down: set[int] = set()
        """These nodes close new connections."""
        for node in cluster.ids:
            threading.Thread(target=self._accept, args=[node], daemon=True).start()

    def seen(self, kind: str) -> list[Exchange]:
        """Return the requests of a kind so far, dropped ones included."""
        return [exchange for exchange in self.exchanges if exchange.kind == kind]

    def partition(self) -> None:
        """Silence all nodes."""
        self.silent = set(self._listeners)

    def heal(self) -> None:
        """End all faults but `down`, and close the connections, which may have lost bytes."""
        lines = list(self._lines)
        self.withholding, self.dropping, self.refusing = set(), set(), set()
        while lines:
            lines.pop().close()
        self.silent = set()
        for line in list(self._lines):
            if line.has_gap:
                line.close()

    def close(self) -> None:
        """Close all ports and connections."""
        self.down = set(self._listeners)
        for listener in self._listeners.values():
            listener.shutdown(socket.SHUT_RDWR)
        self.heal()

    def _accept(self, node: int) -> None:
        with contextlib.suppress(OSError), self._listeners[node] as listener:
            while True:
                line = Line(self, node, listener.accept()[0])
                self._lines.append(line)
                threading.Thread(target=line.carry, daemon=True).start()


class Line:
    """One connection through the proxy."""

    def __init__(self, proxy: Proxy, node: int, client: socket.socket) -> None:
        self.proxy, self.node, self.client = proxy, node, client
        self.downstream = threading.Lock()
        self.has_gap = False
        self._server = socket.socket()
        self._open: dict[int | None, Exchange] = {}

    def carry(self) -> None:
        """Pass on requests and answers until either side closes."""
        with self.client, self._server, contextlib.suppress(OSError):
            if self.node in self.proxy.down:
                return
            self._server.connect(self.proxy.dialect.address(self.node))
            for end in (self.client, self._server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            answers = threading.Thread(target=self._pump, args=[self._answers], daemon=True)
            answers.start()
            self._pump(self._requests)
            answers.join()

    def close(self) -> None:
        """Close both sides."""
        for end in (self.client, self._server):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def _pump(self, direction) -> None:
        try:
            with contextlib.suppress(OSError):
                direction()
        finally:
            self.close()

    def _is_silent(self) -> bool:
        # A stream with a gap in it must never go on.
        self.has_gap |= self.node in self.proxy.silent
        return self.has_gap

    def _requests(self) -> None:
        proxy = self.proxy
        with self.client.makefile("rb") as stream:
            for key, kind, request, data in proxy.dialect.requests(stream):
                if self._is_silent():
                    continue
                exchange = self._open[key] = Exchange(kind, request, self)
                if kind in proxy.withholding:
                    proxy.withholding.discard(kind)
                    exchange.withheld = []
                elif kind in proxy.dropping:
                    data = b""
                elif kind in proxy.refusing:
                    data = b""
                    self._answer(key, proxy.dialect.refusal(key))
                proxy.exchanges.append(exchange)
                self._server.sendall(data)

    def _answers(self) -> None:
        with self._server.makefile("rb") as stream:
            for key, data in self.proxy.dialect.answers(stream, self._open):
                if not self._is_silent():
                    self._answer(key, data)
        while self.node in self.proxy.silent:
            time.sleep(0.05)  # A silent node does not close a connection either.

    def _answer(self, key: int | None, data: bytes) -> None:
        exchange = self._open.get(key)
        with self.downstream:
            if exchange and exchange.withheld is not None:
                exchange.withheld.append(data)
            else:
                self.client.sendall(data)
        if exchange:
            exchange.is_answered = True
