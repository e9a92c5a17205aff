"""The HTTP server itself on a socket: every answer is a problem or 200, a bug's too, and carries the request's id."""

import asyncio
import json
import logging
import socket
import string
from collections.abc import AsyncIterator
from typing import Any, Self
from urllib.parse import quote

import pytest
import pytest_asyncio

from raftlock.gateways.http.server import HttpServer
from raftlock.gateways.net import guard
from raftlock.gateways.order import HEALTH, READINESS, Readiness
from raftlock.server.net.listening import serve_on
from raftlock_wire.messages import Op
from tests.unit.gateways.rig import GRANTED, Gateway, ScriptedNode, described

ACQUIRE = json.dumps({"resourceId": "r", "ttl": 1, "clientId": "c"})


class Server:
    """A worker's HTTP port in front of a scripted node, and a client of a few lines."""

    def __init__(self, *, connections_max: int = 64, own: int | None = 0, **settings: Any) -> None:
        self.node = ScriptedNode(describe=[described()])
        self.gateway = Gateway(self.node, own=own)
        self.reports = {HEALTH: True, READINESS: Readiness("it has no cluster yet", 0)}
        self.http = HttpServer(
            self.gateway.backend(self._report, **settings), connections_max, dict
        )

    async def _report(self, kind: str, _shape: type) -> Any:
        return self.reports.get(kind)

    async def __aenter__(self) -> Self:
        bound = socket.create_server(("127.0.0.1", 0))
        self.port = bound.getsockname()[1]
        self._listener = await serve_on(
            [bound], self.http.incoming, tls=lambda: None, refused=print
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        self._listener.close()
        await self.http.stop()
        await self.gateway.at_rest()

    def refused(self, reason: str) -> Any:
        """Return how many connections were refused for a reason."""
        return self.http.samples()["raftlock_http_connections_refused_total"][reason,]

    async def send(self, data: str) -> tuple[int, dict[str, str], Any]:
        """Send bytes on a connection of their own. Return status, headers and JSON."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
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
    async with Server() as found:
        yield found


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
    server.gateway.router.clients.clear()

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
    assert server.http.samples()["raftlock_http_requests_total"] == {
        ("/api/v1/locks/acquire", "500"): 1
    }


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
    async with Server(metrics=False) as off:
        status, _, problem = await off.ask("GET", "/metrics")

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
    assert server.refused("bad_http") == 1


@pytest.mark.parametrize("encoding", ["gzip", "br", "deflate", "rot13"])
async def test_an_encoded_body_is_refused_unread(server: Server, encoding: str) -> None:
    """Nothing is unpacked, whether it is what it says or not, and the node calls nothing a bug of its own."""
    status, _, problem = await server.ask(
        "POST", "/api/v1/locks/acquire", ACQUIRE, content_encoding=encoding
    )

    assert (status, problem["field"], problem["allowed"]) == (415, "Content-Encoding", "identity")


async def test_a_page_in_a_browser_changes_no_lock(server: Server) -> None:
    """Its Origin gives it away, also where its host name leads to this very node."""
    status, _, problem = await server.ask(
        "POST", "/api/v1/locks/acquire", ACQUIRE, origin="http://x"
    )

    assert (status, problem["outcome"]) == (403, "refused")


@pytest.mark.parametrize("path", ["/statusz", "/api/v1/locks", "/api/v1/locks/r", "/api/v1/audit"])
async def test_dns_rebinding_request_is_refused(server: Server, path: str) -> None:
    """Its Host gives it away, and a made-up key does not help it. The refusal is logged."""
    status, _, problem = await server.ask(
        "GET", path, host="evil.example.com:7421", authorization="Bearer x"
    )

    assert (status, problem["field"]) == (403, "Host")
    assert [warning["reason"] for warning in server.gateway.warnings] == ["host"]


async def test_health_checks_fail_while_the_supervisor_does_not_respond(server: Server) -> None:
    server.reports[READINESS] = Readiness("", 2)
    ready = await server.ask("GET", "/readyz")
    server.reports.clear()

    silent = [(await server.ask("GET", path))[0] for path in ("/healthz", "/readyz")]

    assert (ready[2], silent) == ({"status": "ready", "leader": 2}, [503, 503])


async def test_the_bearer_token_is_the_callers_credential(server: Server) -> None:
    """The nonce of an idempotency key depends on it."""
    server.node.scripts["acquire_keyed"] = [GRANTED]
    for headers in ({"authorization": "Bearer x"}, {"authorization": "bEARER x"}, {}):
        await server.ask("POST", "/api/v1/locks/acquire", ACQUIRE, idempotency_key="k", **headers)

    one, same, anonymous = (fields[0] for fields in server.node.fields(Op.ACQUIRE_KEYED))
    assert one == same != anonymous


@pytest.mark.parametrize("path", ["/api/v1/locks/a%2Fb/c", "/api/v1/loc%6Bs/a/b%2fc"])
async def test_the_resource_is_what_follows_the_path(server: Server, path: str) -> None:
    """However a caller encodes the path before it: else a lock that is held would be called free."""
    await server.ask("GET", path)

    assert server.node.fields(Op.DESCRIBE)[0][0] == "a/b/c"


async def test_every_name_works_in_a_path(server: Server) -> None:
    """Punctuation alone, all of ASCII in one name, the operations' names, and what URLs give a meaning to."""
    names = [*string.punctuation, *string.whitespace, "a\n", "".join(map(chr, range(128)))]
    names += ["acquire", "force-release", "..", "../x", "a/./b", "//", "%2F", "\u2028", "😀" * 128]
    for name in names:
        await server.ask("GET", "/api/v1/locks/" + quote(name, safe=""))

    assert [fields[0] for fields in server.node.fields(Op.DESCRIBE)] == names


async def test_body_sent_after_the_response_is_not_a_new_request(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Many clients send it by itself. The connection was cut off for a request that began and never became whole."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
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
    assert server.refused("slow") == 0


async def test_a_client_that_expects_100_continue_is_told_to_send_its_body(server: Server) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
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
    await server.gateway.router.withdraw(within_s=0)

    status, _, problem = await server.ask("POST", "/api/v1/locks/acquire", ACQUIRE)

    assert (status, problem["outcome"], server.node.asked) == (503, "not_taken", [])


async def test_unsafe_request_id_is_replaced(server: Server) -> None:
    """A caller's id comes back as it is; one that is too long or not printable does not."""
    given = [(await server.ask("GET", "/healthz", x_request_id=i))[1]["x-request-id"]
             for i in ("a b", "x" * 128, "x" * 129, "caf\u00e9")]  # fmt: skip

    assert given[:2] == ["a b", "x" * 128]
    assert [len(made) for made in given[2:]] == [16, 16]
