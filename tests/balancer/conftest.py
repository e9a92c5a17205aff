"""A cluster with TLS that trusts a proxy on 127.0.0.1, and HAProxy in front of it."""

import asyncio
from contextlib import closing

import pytest

from raftlock.client import Client
from tests.balancer.haproxy import HOST, HaProxy, Http
from tests.e2e.conftest import Cluster
from tests.e2e.node import log_of, wait_until
from tests.pem import Signer


def settings(signer: Signer, node_id: int) -> dict[str, str]:
    cert, key = signer.sign(f"node-{node_id}", HOST)
    return {
        "RAFTLOCK_TLS_CERT": cert,
        "RAFTLOCK_TLS_KEY": key,
        "RAFTLOCK_TLS_CA": signer.ca,
        "RAFTLOCK_TRUSTED_PROXIES": HOST,
    }


def http_to(cluster: Cluster, node_id: int, source: str = "127.0.0.7") -> Http:
    """Connect to a node directly."""
    return Http(int(cluster.http(node_id).rpartition(":")[2]), cluster.tls, source)


def is_ready(cluster: Cluster, node_id: int) -> bool:
    with closing(http_to(cluster, node_id)) as http:
        try:
            http.connection.request("GET", "/readyz")
        except OSError:
            return False
        return http.receive()[0] == 200


@pytest.fixture(scope="package")
def signer(tmp_path_factory):
    return Signer(tmp_path_factory.mktemp("signer"), "members")


@pytest.fixture(scope="package")
def cluster(tmp_path_factory, signer):
    """Each test brings back what it has stopped."""
    running = Cluster(tmp_path_factory.mktemp("balanced"))
    for node_id in running.ids:
        running.environment[node_id] = settings(signer, node_id)
    running.tls = signer.caller("operator")
    try:
        running.start_all()
        asyncio.run(running.leader())
        wait_until(lambda: all(is_ready(running, i) for i in running.ids))
        yield running
        assert not [i for i in running.ids if "Traceback" in log_of(running, i)]
    finally:
        running.stop_all()


@pytest.fixture(scope="package")
def haproxy(cluster, signer):
    with HaProxy(cluster, signer) as running:
        yield running


@pytest.fixture
def client(cluster):
    """A client that connects to the nodes directly."""
    with Client(cluster.endpoints, tls=cluster.tls) as connected:
        yield connected
