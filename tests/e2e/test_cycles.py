"""Nothing that can happen again and again leaves a cycle behind: a node never collects what is old (`server/runtime/gc_policy.py`)."""

import asyncio
import contextlib
import json
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from http.client import HTTPConnection
from typing import BinaryIO

import pytest

from raftlock.client import Client
from tests.e2e.conftest import Cluster
from tests.e2e.node import events, log_of, wait_until
from tests.e2e.processes import Process

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("cycles")]

HELD = "held"


def get(path: str, *headers: str, method: str = "GET") -> bytes:
    """Return a request without a body."""
    return "\r\n".join((f"{method} {path} HTTP/1.1", "Host: localhost", *headers, "", "")).encode()


def post(operation: str, body: str, *headers: str) -> bytes:
    """Return a request of the locks with a body."""
    length = () if headers else (f"Content-Length: {len(body)}",)
    kind = "Content-Type: application/json"
    return get(f"/api/v1/locks/{operation}", kind, *length, *headers, method="POST") + body.encode()


def acquire(resource: str, **more: object) -> bytes:
    """Return an acquire."""
    return post(
        "acquire", json.dumps({"resourceId": resource, "ttl": 600, "clientId": "c", **more})
    )


WAITS = acquire(HELD, blocking=True, timeout=600)
JUNK = b"junk\r\n\r\n"
CHUNKED = post("acquire", "1\r\n{\r\n", "Transfer-Encoding: chunked")
CALLS: dict[str, Sequence[bytes]] = {
    "an acquire that is refused": [acquire(HELD)],
    "a wait that is left": [WAITS],
    "a get": [get(f"/api/v1/locks/{HELD}")],
    "a get of a free name": [get("/api/v1/locks/free")],
    "a wrong claim": [acquire(HELD, resourceId=None, claims=[{}])],
    "a watch that is left": [get(f"/api/v1/watch?resource={HELD}")],
    "the audit": [get(f"/api/v1/audit?resource={HELD}")],
    "metrics": [get("/metrics")],
    "the status": [get("/statusz")],
    "the description": [get("/api/v1/openapi.json")],
    "no such path": [get("/health")],
    "no path at all": [get("*", method="OPTIONS")],
    "no such method": [get("/metrics", method="PUT")],
    "an unknown expectation": [get("/metrics", "Expect: more")],
    "an unknown expectation of no path": [get("/health", "Expect: more")],
    "no JSON": [post("acquire", "{")],
    "too large a body": [post("acquire", "x" * 300_000)],
    "half a body": [acquire(HELD)[:-3]],
    "no chunk": [CHUNKED, JUNK],
    "no HTTP": [JUNK],
    "no HTTP behind a wait": [WAITS, JUNK, JUNK],
    "no HTTP behind an upgrade": [
        get("/healthz", "Connection: upgrade", "Upgrade: websocket") + JUNK
    ],
}


def start(arguments: Sequence[str], *, log: BinaryIO, environment: Mapping[str, str]) -> Process:
    """Start a node that tells of its cycles."""
    command = [sys.executable, "-m", "tests.e2e.cycles", *arguments]
    return subprocess.Popen(command, stdout=log, stderr=log, env=environment)


@pytest.fixture(scope="module")
def telling(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes that tell of their cycles, and a lock that is held."""
    cluster = Cluster(tmp_path_factory.mktemp("cycles"))
    cluster.starter = start
    try:
        cluster.start_all()
        asyncio.run(cluster.leader())
        with Client(cluster.endpoints) as client:
            client.acquire(HELD, ttl=600)
            yield cluster
    finally:
        cluster.stop_all()


def cycles(cluster: Cluster, node_id: int) -> object:
    """Return what has become garbage in cycles on a node since it was last asked, by type."""
    told = len(events(log_of(cluster, node_id), "cycles"))
    cluster.signal(node_id, signal.SIGUSR1)
    wait_until(lambda: len(events(log_of(cluster, node_id), "cycles")) > told)
    return events(log_of(cluster, node_id), "cycles")[-1]["found"]


def left_by(cluster: Cluster, node_id: int, deed: Callable[[], None]) -> object:
    """Return the cycles that something leaves, but for its first time: that may load a module."""
    deed()
    cycles(cluster, node_id)
    # What is still held of the first is let go by the second at the latest.
    deed()
    deed()
    return cycles(cluster, node_id)


def call(cluster: Cluster, address: str, parts: Sequence[bytes]) -> None:
    """Send node 1 some bytes, part by part, and hang up."""
    with socket.create_connection(("127.0.0.1", int(address.rpartition(":")[2]))) as sock:
        for part in parts:
            with contextlib.suppress(ConnectionError):
                sock.sendall(part)
            # Whoever is answered after it has seen the node's loop go round.
            cluster.status(1)
    cluster.status(1)


@pytest.mark.parametrize("what", CALLS)
def test_http_leaves_no_cycle(telling: Cluster, what: str) -> None:
    """Each would keep its request, headers and all, for as long as the node runs: anybody could fill its memory."""
    assert left_by(telling, 1, lambda: call(telling, telling.http(1), CALLS[what])) == {}


@pytest.mark.parametrize("port", [Cluster.endpoint, Cluster.peer])
@pytest.mark.parametrize("sent", [b"", b"\0\0\0\1\xc1", b"\x7f\0\0\0"])
def test_a_stranger_leaves_no_cycle(
    telling: Cluster, port: Callable[[Cluster, int], str], sent: bytes
) -> None:
    """One that says nothing, one with what is no frame, and one that announces too much."""
    assert left_by(telling, 1, lambda: call(telling, port(telling, 1), [sent])) == {}


@pytest.mark.parametrize(
    "path",
    ["/", "/web/page.js"]
    + [
        f"/web/view?{query}"
        for query in ("", "view=locks", "view=sign-in", f"lock={HELD}", "lock=")
    ],
)
def test_the_web_page_leaves_no_cycle(telling: Cluster, path: str) -> None:
    """An open page is rendered every two seconds, perhaps for weeks."""

    def refresh() -> None:
        with contextlib.closing(HTTPConnection(telling.http(1).removeprefix("http://"))) as http:
            http.request("GET", path, headers={"X-Raftlock-Page": "1"})
            assert http.getresponse().status == (400 if path.endswith("=") else 200)

    assert left_by(telling, 1, refresh) == {}


def test_a_client_leaves_no_cycle(telling: Cluster) -> None:
    """With a session and a lock."""

    def work() -> None:
        with Client([telling.endpoint(1)]) as client, client.lock("a", ttl=10):
            client.get("a")

    assert left_by(telling, 1, work) == {}


@pytest.mark.slow
def test_a_member_that_is_down_leaves_no_cycle(telling: Cluster) -> None:
    """It is called five times a second, perhaps for weeks."""

    def restart() -> None:
        telling.kill(3)
        telling.start(3)
        wait_until(lambda: (status := telling.status(3)) is not None and status.healthy)

    assert left_by(telling, 1, restart) == {}
