"""The HTTP server itself on a socket: every answer is a problem or 200, a bug's too, and carries the request's id."""

import asyncio
import json
import logging
import string
import time
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote

import pytest
import pytest_asyncio

from raftlock.gateways.http.server import HttpServer
from raftlock.gateways.net import guard
from raftlock.server.config.load import ServerConfig, config_from
from raftlock.server.log_throttle import LogThrottle
from raftlock.server.meter import Meter
from raftlock.server.node import Node
from raftlock.server.runtime.rlimit import Descriptors
from raftlock_wire.codec import unpack
from raftlock_wire.messages import Op
from tests.e2e.conftest import free_ports

ACQUIRE = json.dumps({"resourceId": "r", "ttl": 1, "clientId": "c"})


class BrokenNode:
    """A node whose core raises what nobody expects."""

    connection_count = 0
    runner = None
    shipping = None
    gateway = None
    cluster_id = "c"
    stopping = draining = False
    # The real node's side of the HTTP port, on this stand-in's attributes.
    samples, warn = Node.samples, Node.warn
    count_http_refusal, listen_http = Node.count_http_refusal, Node.listen_http

    def __init__(self, config: ServerConfig) -> None:
        self.config = self._config = config
        self.log_throttle = LogThrottle()
        self.descriptors = Descriptors(files=1_024, tls=False)
        self.certificates = SimpleNamespace(for_clients=lambda: None, expiries_s={})
        self.reloader = SimpleNamespace(failed={})
        self.tokens = SimpleNamespace(samples=dict)
        self.replica = None
        self.meter = Meter()

    def attach(self, port: Any) -> str:
        """Let nobody in."""
        raise LookupError("a bug")


class Server:
    """A server, and a client of a few lines."""

    def __init__(self, kind: type[BrokenNode] = BrokenNode, **settings: str) -> None:
        (self._port,) = free_ports(1)
        own = {"node_id": 1, "data_dir": "unused", "http_address": f"127.0.0.1:{self._port}"}
        self.node = kind(config_from({**own, **settings}))
        self.http = HttpServer(self.node)  # type: ignore[arg-type]

    async def send(self, data: str) -> tuple[int, dict[str, str], Any]:
        """Send bytes on a connection of their own. Return status, headers and JSON."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self._port)
        writer.write(data.encode())
        async with asyncio.timeout(20):
            head = (await reader.readuntil(b"\r\n\r\n")).decode().splitlines()
            headers = dict(line.lower().split(": ", 1) for line in head[1:] if line)
            body = await reader.readexactly(int(headers["content-length"]))
            if int(head[0].split()[1]) == 500 or "host: " not in data:
                headers["closed"] = str(await reader.read() == b"")
        writer.close()
        is_json = "json" in headers["content-type"]
        return int(head[0].split()[1]), headers, json.loads(body) if is_json else body.decode()

    async def ask(
        self, method: str, path: str, body: str = "", host: str = "x", **more: str
    ) -> Any:
        """Send a request."""
        headers = {"content-type": "application/json", **more, "content-length": str(len(body))}
        lines = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in headers.items())
        return await self.send(f"{method} {path} HTTP/1.1\r\nhost: {host}\r\n{lines}\r\n{body}")


@pytest_asyncio.fixture
async def server() -> AsyncIterator[Server]:
    """A server of a broken node."""
    found = Server()
    await found.http.start()
    yield found
    await found.http.stop()


@pytest.mark.parametrize(
    ("method", "path", "field"),
    [
        ("POST", "/api/v1/locks/acquire?blocking=true", "query"),
        ("POST", "/api/v1/locks/force-release", "lockToken"),
        ("GET", "/api/v1/locks/r?lockToken=7", "lockToken"),
        ("GET", "/api/v1/leaders/r?wait=true", "wait"),
        ("GET", "/api/v1/watch?prefix=a&prefix=b", "query"),
        ("GET", "/statusz?shards=1", "shards"),
    ],
)
async def test_input_that_would_have_no_effect_is_refused(
    server: Server, method: str, path: str, field: str
) -> None:
    """Including an Idempotency-Key, which cannot make a force-release without a token safe to retry."""
    body = json.dumps({"resourceId": "r", "ttl": 1, "clientId": "c", "reason": "why"})

    status, _, problem = await server.ask(method, path, body, idempotency_key="k")

    assert (status, problem.get("field")) == (400, field)


async def test_a_bug_is_a_problem_with_the_requests_id(
    server: Server, caplog: pytest.LogCaptureFixture
) -> None:
    """500 `internal`, of unknown outcome; the log has one event with the traceback and the same id."""
    with caplog.at_level(logging.ERROR):
        status, headers, problem = await server.ask(
            "POST", "/api/v1/locks/acquire", ACQUIRE, x_request_id="order-7"
        )

    assert (status, headers["content-type"]) == (500, "application/problem+json")
    assert (problem["type"], problem["outcome"], problem["requestId"], problem["success"]) == (
        "urn:raftlock:problem:internal", "unknown", "order-7", False,
    )  # fmt: skip
    assert (headers["x-request-id"], headers["closed"]) == ("order-7", "True")
    (record,) = caplog.records
    assert record.event == "http_failed"  # type: ignore[attr-defined]
    assert record.fields["request_id"] == "order-7"  # type: ignore[attr-defined]
    assert record.exc_info is not None
    assert isinstance(record.exc_info[1], LookupError)
    scraped = (await server.ask("GET", "/metrics"))[2]
    counted = 'raftlock_http_requests_total{code="500",route="/api/v1/locks/acquire"} 1.0'
    assert counted in scraped.splitlines()


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "kind"),
    [
        ("GET", "/nowhere", "", 404, "not-found"),
        ("GET", "/api/v1/locks/", "", 404, "not-found"),
        ("POST", "/api/v1/locks/r", "", 405, "method-not-allowed"),
        ("DELETE", "/api/v1/locks/acquire", "", 405, "method-not-allowed"),
        ("POST", "/api/v1/locks/acquire", "x" * 300_000, 413, "too-large"),
        ("POST", "/api/v1/locks/acquire", "{", 400, "bad-request"),
        ("POST", "/api/v1/locks/acquire", '{"ttl": NaN}', 400, "bad-request"),
        ("POST", "/api/v1/locks/acquire", "[" * 16_000, 400, "bad-request"),
        ("GET", "/api/v1/locks?prefix=caf%E9", "", 400, "bad-request"),
        ("GET", "/api/v1/audit?resource=caf%E9", "", 400, "bad-request"),
        ("GET", "/readyz", "", 503, "unavailable"),
    ],
)
async def test_refusal_is_a_problem_response(
    server: Server, method: str, path: str, body: str, status: int, kind: str
) -> None:
    """Whoever refuses it, the router included: problem details, with an id that was made for it."""
    found, headers, problem = await server.ask(method, path, body)

    assert (found, problem["status"], headers["content-type"]) == (
        status, status, "application/problem+json",
    )  # fmt: skip
    assert problem["type"] == f"urn:raftlock:problem:{kind}"
    assert headers["x-request-id"] == problem["requestId"] != ""
    assert ("allow" in headers) == (status == 405)


async def test_metrics_that_are_off_are_not_found() -> None:
    """`metrics = "off"`: the path is a 404 that says why."""
    off = Server(metrics="off")
    await off.http.start()
    status, _, problem = await off.ask("GET", "/metrics")
    await off.http.stop()

    assert (status, "disabled" in problem["detail"]) == (404, True)


@pytest.mark.parametrize(
    "data",
    ["hello, lock server\r\n\r\n", "GET / HTTP/1.1\r\nbad header\r\n\r\n", "\x16\x03\x01\r\n\r\n"],
)
async def test_non_http_bytes_get_a_problem_response(server: Server, data: str) -> None:
    """Bytes that no handler ever sees get a problem and the end of the connection, and are counted."""
    status, headers, problem = await server.send(data)

    assert (status, headers["content-type"], headers["closed"]) == (
        400, "application/problem+json", "True",
    )  # fmt: skip
    assert (problem["type"], problem["outcome"]) == ("urn:raftlock:problem:bad-request", "refused")
    assert problem["requestId"] == headers["x-request-id"]
    assert server.node.meter.http_refused["bad_http"] == 1


@pytest.mark.parametrize("encoding", ["gzip", "br", "deflate", "rot13"])
async def test_an_encoded_body_is_refused_unread(server: Server, encoding: str) -> None:
    """Nothing is unpacked, whether it is what it says or not, and the node calls nothing a bug of its own."""
    status, _, problem = await server.ask(
        "POST", "/api/v1/locks/acquire", ACQUIRE, content_encoding=encoding
    )

    assert (status, problem["field"], problem["allowed"]) == (415, "Content-Encoding", "identity")


async def test_a_page_in_a_browser_changes_no_lock(server: Server) -> None:
    """Its `ClientConnection` gives it away, also where its host name leads to this very node."""
    status, _, problem = await server.ask(
        "POST", "/api/v1/locks/acquire", ACQUIRE, origin="http://x"
    )

    assert (status, problem["outcome"]) == (403, "refused")


@pytest.mark.parametrize("path", ["/statusz", "/api/v1/locks", "/api/v1/locks/r", "/api/v1/audit"])
async def test_dns_rebinding_request_is_refused(
    server: Server, caplog: pytest.LogCaptureFixture, path: str
) -> None:
    """Its Host gives it away, and a made-up key does not help it. The refusal is logged."""
    status, _, problem = await server.ask(
        "GET", path, host="evil.example.com:7421", authorization="Bearer x"
    )

    assert (status, problem["field"]) == (403, "Host")
    assert [vars(record)["fields"]["reason"] for record in caplog.records] == ["host"]


class Listening(BrokenNode):
    """A node that keeps what a lane says, and ends the conversation then."""

    def __init__(self, config: ServerConfig) -> None:
        super().__init__(config)
        self.heard: list[Any] = []

    def attach(self, port: Any) -> str:
        """Let everybody in."""
        port.tag = 1
        return ""

    def client_frame(self, port: Any, payload: bytes) -> None:
        """Keep a frame."""
        self.heard += unpack(payload)
        if len(self.heard) > 1:
            port.close()

    def client_disconnected(self, port: Any) -> None:
        """Forget it."""


@pytest.mark.parametrize(("stopping", "status"), [(False, 200), (True, 503)])
async def test_a_node_that_is_being_stopped_is_not_ready(
    server: Server, stopping: bool, status: int
) -> None:
    """It hands over for up to a second, in which it takes no request: a balancer must know."""
    replica = SimpleNamespace(
        ready=True,
        serving=True,
        placement=None,
        is_unconfirmed=False,
        raft=SimpleNamespace(leader_id=1),
        table=SimpleNamespace(refuses_ms=0),
    )
    vars(server.node).update(replica=replica, draining=stopping, gateway_is_down=False)

    answered, _, said = await server.ask("GET", "/readyz")

    assert answered == status
    assert said.get("detail") == ("this node is being stopped" if stopping else None)


async def test_a_node_that_was_started_is_ready_once_it_has_caught_up(server: Server) -> None:
    """Who restarts node after node goes by this. It stays ready if it falls behind later: it passes requests on."""
    applier = SimpleNamespace()
    raft = SimpleNamespace(leader_id=1)
    replica = SimpleNamespace(
        placement=None,
        is_unconfirmed=False,
        ready=True,
        serving=False,
        raft=raft,
        applier=applier,
        table=SimpleNamespace(refuses_ms=0),
    )
    vars(server.node).update(replica=replica, stopping=False, gateway_is_down=False)
    now_us, hour_us = time.monotonic_ns() // 1_000, 3_600_000_000
    answers = []

    # Ahead of the clock, so that it is fresh however long the request takes.
    for applier.fresh_us in (now_us - hour_us, now_us + hour_us, now_us - hour_us):
        status, _, said = await server.ask("GET", "/readyz")
        answers.append((status, said.get("detail")))

    assert answers == [
        (503, "this node is still catching up after starting"),
        (200, None),
        (200, None),
    ]


async def test_bearer_credentials_are_handed_on() -> None:
    """The token of Authorization is the credentials of the hello, as a client's own; without one there are none."""
    server = Server(kind=Listening)
    await server.http.start()
    heard = []
    for headers in ({"authorization": "Bearer s3cret"}, {"authorization": "bEARER x"}, {}):
        server.node.heard.clear()  # type: ignore[attr-defined]
        await server.ask("GET", "/api/v1/locks/r", **headers)
        heard.append(server.node.heard[0])  # type: ignore[attr-defined]
    await server.http.stop()

    assert heard == [
        (int(Op.HELLO), 1, 1, 1, None, token, "http") for token in ("s3cret", "x", None)
    ]


@pytest.mark.parametrize("path", ["/api/v1/locks/a%2Fb/c", "/api/v1/loc%6Bs/a/b%2fc"])
async def test_the_resource_is_what_follows_the_path(path: str) -> None:
    """However a caller encodes the path before it: else a lock that is held would be called free."""
    server = Server(kind=Listening)
    await server.http.start()
    await server.ask("GET", path)
    await server.http.stop()

    assert server.node.heard[1][2] == "a/b/c"  # type: ignore[attr-defined]


async def test_every_name_works_in_a_path() -> None:
    """Punctuation alone, all of ASCII in one name, the operations' names, and what URLs give a meaning to."""
    names = [*string.punctuation, *string.whitespace, "a\n", "".join(map(chr, range(128)))]
    names += ["acquire", "force-release", "..", "../x", "a/./b", "//", "%2F", "\u2028", "😀" * 128]
    server = Server(kind=Listening)
    await server.http.start()
    asked = []
    for name in names:
        server.node.heard.clear()  # type: ignore[attr-defined]
        await server.ask("GET", "/api/v1/locks/" + quote(name, safe=""))
        asked += [request[2] for request in server.node.heard[1:]]  # type: ignore[attr-defined]
    await server.http.stop()

    assert asked == names


async def test_body_sent_after_the_response_is_not_a_new_request(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Many clients send it by itself. The connection was cut off for a request that began and never became whole."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server._port)
    writer.write(b"POST /nowhere HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\n\r\n")
    async with asyncio.timeout(20):
        await reader.readuntil(b"}\n")
    monkeypatch.setattr(guard, "HTTP_HEADER_TIMEOUT_S", 0.1)
    writer.write(b"{}")
    await asyncio.sleep(0.5)

    writer.write(b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n")
    async with asyncio.timeout(20):
        answer = await reader.readuntil(b"}\n")
    writer.close()

    assert answer.startswith(b"HTTP/1.1 200 ")
    assert server.node.meter.http_refused["slow"] == 0


async def test_a_client_that_expects_100_continue_is_told_to_send_its_body(server: Server) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", server._port)
    writer.write(
        b"POST /api/v1/locks/renew HTTP/1.1\r\nhost: x\r\nexpect: 100-Continue\r\n"
        b"content-type: application/json\r\ncontent-length: 19\r\n\r\n"
    )
    async with asyncio.timeout(20):
        interim = await reader.readuntil(b"\r\n\r\n")
        writer.write(b'{"resourceId": "r"}')
        answer = await reader.readuntil(b"}\n")
    writer.close()

    assert interim == b"HTTP/1.1 100 Continue\r\n\r\n"
    assert b"lockToken: this field is required" in answer
    assert (await server.ask("GET", "/healthz", expect="more"))[0] == 417


async def test_a_stopping_node_takes_no_request(server: Server) -> None:
    """Not on a connection that it has already admitted either, so the node is not even asked."""
    server.node.stopping = True

    status, _, problem = await server.ask("POST", "/api/v1/locks/acquire", ACQUIRE)

    assert (status, problem["outcome"]) == (503, "not_taken")


async def test_unsafe_request_id_is_replaced(server: Server) -> None:
    """A caller's id comes back as it is; one that is too long or not printable does not."""
    given = [(await server.ask("GET", "/healthz", x_request_id=i))[1]["x-request-id"]
             for i in ("a b", "x" * 128, "x" * 129, "caf\u00e9")]  # fmt: skip

    assert given[:2] == ["a b", "x" * 128]
    assert [len(made) for made in given[2:]] == [16, 16]
