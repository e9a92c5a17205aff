"""A node that is full of long polls or idle connections still serves holders, probes and other clients."""

import asyncio
import contextlib
import json
import resource
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest

from raftlock.admin.bootstrap import bootstrap
from tests.e2e.conftest import Cluster
from tests.e2e.node import events, log_of, wait_until
from tests.e2e.raw import RawClient
from tests.e2e.scrape import becomes
from tests.e2e.strangers import SERVED, serves

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("long_polls"), pytest.mark.slow]

LOCKS = "/api/v1/locks"
HOT = {"resourceId": "hot", "clientId": "me", "ttl": 600}
WAIT = {**HOT, "blocking": True, "timeout": 600}


@contextlib.contextmanager
def node_with(files: int, folder: Path) -> Iterator[Cluster]:
    """Run a cluster of one node that may open so many files."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < files:
        pytest.skip(f"the hard limit of open files is {hard}, and this needs {files}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, files), hard))
    limited = ["sh", "-c", f'ulimit -n {files} && exec "$@"', "sh"]
    cluster = Cluster(folder)
    cluster.ids = (1,)
    cluster.environment[1]["RAFTLOCK_HTTP_CONNECTIONS_MAX"] = "4096"
    cluster.starter = lambda arguments, *, log, environment: subprocess.Popen(
        [*limited, sys.executable, "-m", "raftlock.cli.main", *arguments],
        stderr=log,
        env=environment,
    )
    try:
        cluster.start(1)
        bootstrap({1: cluster.peer(1)}, wait_s=60)
        asyncio.run(cluster.leader())
        yield cluster
    finally:
        cluster.stop_all()
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def connect(cluster: Cluster) -> socket.socket:
    url = httpx.URL(cluster.http(1))
    return socket.create_connection((url.host, url.port), timeout=60)


def refusals(cluster: Cluster, event: str) -> set[object]:
    return {line["reason"] for line in events(log_of(cluster, 1), event)}


@pytest.mark.parametrize(("files", "polls"), [(700, 286), (4_500, 2_048)])
def test_long_polls_leave_room_for_everybody_else(tmp_path: Path, files: int, polls: int) -> None:
    """At the limit, be it that of requests or of descriptors, only one more long poll is refused, and that is logged."""
    body = json.dumps(WAIT)
    poll = f"POST {LOCKS}/acquire HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    with (
        node_with(files, tmp_path) as cluster,
        httpx.Client(base_url=cluster.http(1), timeout=60, trust_env=False) as http,
        contextlib.ExitStack() as sockets,
    ):
        token = http.post(f"{LOCKS}/acquire", json=HOT).json()["lockToken"]
        grant = {"resourceId": "hot", "lockToken": token}
        for count in range(1, polls + 1):
            sockets.enter_context(connect(cluster)).sendall(poll.encode())
            if count % 256 == 0 or count == polls:
                becomes(cluster.http(1), "raftlock_waiters", count)

        refused = http.post(f"{LOCKS}/acquire", json=WAIT)
        served = serves(cluster.endpoint(1))
        answers = [
            *map(http.get, ("/healthz", "/readyz", "/metrics", f"{LOCKS}/hot")),
            http.post(f"{LOCKS}/acquire", json={**HOT, "resourceId": "other"}),
            http.post(f"{LOCKS}/renew", json=grant),
            http.post(f"{LOCKS}/check", json=grant),
            http.post(f"{LOCKS}/force-release", json={"resourceId": "other", "reason": "test"}),
            http.post(f"{LOCKS}/release", json=grant),
        ]

        assert (refused.status_code, refused.headers["Connection"]) == (503, "close")
        assert (served, [answer.status_code for answer in answers]) == (SERVED, [200] * 9)
        assert refusals(cluster, "http_refused") == {"overloaded"}
        refused_series = f'raftlock_http_requests_total{{code="503", route="{LOCKS}/acquire"}}'
        becomes(cluster.http(1), refused_series, 1)


def test_idle_http_connections_make_way_and_cost_the_client_port_nothing(tmp_path: Path) -> None:
    """They hold every descriptor that HTTP may have. A probe gets in, and so do native clients."""
    with node_with(700, tmp_path) as cluster, contextlib.ExitStack() as sockets:
        for _ in range(600):
            sockets.enter_context(connect(cluster))
        wait_until(lambda: "limit" in refusals(cluster, "client_refused"))
        for _ in range(150):
            sockets.enter_context(RawClient(cluster.endpoint(1)))

        becomes(cluster.http(1), "raftlock_client_connections_open", 150)
        assert serves(cluster.endpoint(1)) == SERVED
