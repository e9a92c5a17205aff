"""What the proxy knows of the native protocol and of HTTP.

`requests` yields (key, kind, request, bytes) and `answers` (key, bytes). The key pairs them within a connection.
"""

import json
import socket
from http.client import HTTPResponse
from urllib.parse import urlsplit

from raftlock_wire.codec import pack, unpack_own
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.conformance.driver import PATIENCE_S
from tests.e2e.conftest import Cluster
from tests.e2e.raw import RawClient

NATIVE_KINDS = {
    Op.ACQUIRE: "acquire",
    Op.ACQUIRE_CLAIMS: "acquire",
    Op.CANCEL: "cancel",
    Op.RENEW: "renew",
    Op.RELEASE: "release",
    Op.WATCH: "watch",
}


class Native:
    """Each message travels in a frame of its own, so that it can be delayed alone."""

    def __init__(self, cluster: Cluster, fronts: dict[int, str]) -> None:
        self._cluster = cluster
        self._fronts = {cluster.endpoint(node): front for node, front in fronts.items()}
        self._nonces: dict[int, bytes] = {}

    def address(self, node: int) -> tuple[str, int]:
        return "127.0.0.1", int(self._cluster.endpoint(node).rpartition(":")[2])

    def requests(self, stream):
        for frame in _frames(stream):
            for request in frame:
                kind = NATIVE_KINDS.get(request[0], "other")
                yield request[1], kind, request, _frame(request)

    def answers(self, stream, exchanges):
        for leader, *messages in _frames(stream):
            for message in messages:
                request = exchanges[message[0]].request if message[0] else [None]
                if request[0] == Op.OPEN_SESSION and message[1] == Status.OK:
                    self._nonces[message[3]] = request[2]
                yield message[0], _frame(leader, self._behind_proxy(message))

    def refusal(self, key: int) -> bytes:
        return _frame(0, (key, Status.QUOTA_EXCEEDED, False, "table_size", 1))

    def replay(self, node: int, request: tuple) -> None:
        code, _, *fields = request
        with RawClient(self._cluster.endpoint(node)) as raw:
            if NATIVE_KINDS[code] == "acquire":
                raw.ask_until_final(Op.ATTACH, fields[0], self._nonces[fields[0]])
            raw.ask_until_final(code, *fields)

    def _behind_proxy(self, value):
        """Replace the nodes' addresses, or the client would go around the proxy."""
        if isinstance(value, tuple):
            return [self._behind_proxy(item) for item in value]
        return self._fronts.get(value, value) if isinstance(value, str) else value


def _frames(stream):
    while len(head := stream.read(4)) == 4:
        size = int.from_bytes(head)
        if len(payload := stream.read(size)) == size:
            yield unpack_own(payload)


def _frame(*elements) -> bytes:
    payload = pack(elements)
    return len(payload).to_bytes(4) + payload


class Http:
    """HTTP/1.1 without pipelining, whose request bodies have a Content-Length."""

    def __init__(self, cluster: Cluster, _fronts: dict[int, str]) -> None:
        self._cluster = cluster

    def address(self, node: int) -> tuple[str, int]:
        return "127.0.0.1", urlsplit(self._cluster.http(node)).port

    def requests(self, stream):
        while data := stream.readline():
            path, size = urlsplit(data.split()[1].decode()).path, 0
            while (header := stream.readline()).strip():
                data += header
                name, _, value = header.partition(b":")
                if name.lower() == b"content-length":
                    size = int(value)
            data += header + stream.read(size)
            kind = path.rpartition("/")[2].removesuffix("-many")
            yield None, kind if kind in NATIVE_KINDS.values() else "other", data, data

    def answers(self, stream, _exchanges):
        while data := stream.read1():
            yield None, data

    def refusal(self, _key: None) -> bytes:
        problem = {
            "type": "urn:raftlock:problem:quota",
            "title": "A quota was reached",
            "status": 429,
            "detail": "the lock table is full",
            "success": False,
            "outcome": "not_taken",
        }
        body = json.dumps(problem)
        head = f"Content-Type: application/problem+json\r\nContent-Length: {len(body)}"
        return f"HTTP/1.1 429 Too Many Requests\r\n{head}\r\n\r\n{body}".encode()

    def replay(self, node: int, request: bytes) -> None:
        with socket.create_connection(self.address(node), PATIENCE_S) as connection:
            connection.sendall(request)
            with HTTPResponse(connection) as response:
                response.begin()
                assert response.status in (200, 409), response.read()


DIALECTS = {"native": Native, "http": Http}
