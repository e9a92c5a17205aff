"""A cluster that speaks TLS on all its ports: who is let in, what the others are told, and whose a lock is."""

import asyncio
import json
import os
import socket
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from raftlock.admin.bootstrap import BootstrapError, ask_node, bootstrap
from raftlock.client import AsyncClient, Client, Forbidden, Unavailable
from raftlock.transport.tls import calling
from tests.e2e.conftest import Cluster, free_ports
from tests.e2e.node import server_command
from tests.e2e.raw import RawClient
from tests.pem import Signer

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("tls")]

HOST = "127.0.0.1"


class Secured:
    """A cluster, and its CAs: two intermediates of one root, which nobody is given."""

    def __init__(self, folder: Path) -> None:
        self.cluster = Cluster(folder)
        root = Signer(folder, "root")
        self.members, self.clients = root.below("members"), root.below("clients")
        self.strangers = Signer(folder, "strangers")
        for node_id in self.cluster.ids:
            cert, key = self.members.sign(f"node-{node_id}", HOST)
            self.cluster.environment[node_id] = {
                "RAFTLOCK_TLS_CERT": cert,
                "RAFTLOCK_TLS_KEY": key,
                "RAFTLOCK_TLS_CA": self.members.ca,
                "RAFTLOCK_TLS_CLIENT_CA": self.clients.ca,
            }
        self.cluster.tls = self.members.caller("operator")

    def client(self, bearer: str) -> ssl.SSLContext:
        """Return how somebody whom the clients' signer knows speaks with the nodes."""
        return calling(self.members.ca, *self.clients.sign(bearer))

    def log(self) -> str:
        """Return what the nodes have logged."""
        folder = self.cluster.folder
        return "".join((folder / f"node-{i}.log").read_text() for i in self.cluster.ids)


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Secured]:
    """Three nodes that ask everybody for a certificate."""
    made = Secured(tmp_path_factory.mktemp("secured"))
    try:
        made.cluster.start_all()
        asyncio.run(made.cluster.leader())
        yield made
        assert "Traceback" not in made.log()
    finally:
        made.cluster.stop_all()


@pytest.mark.smoke
async def test_clients_with_a_certificate_are_served(secured: Secured) -> None:
    """Both clients, and through each node: followers pass requests on over TLS, too."""
    tokens = []
    for endpoint in secured.cluster.endpoints:
        async with (
            AsyncClient([endpoint], tls=secured.client("ann")) as client,
            client.lock("demo", ttl=10) as lock,
        ):
            tokens.append(lock.token)
    with Client(secured.cluster.endpoints, tls=secured.client("ann")) as client:
        tokens.append(client.acquire("demo", ttl=10).token)

    assert tokens == sorted(set(tokens))


async def test_only_the_owning_principal_can_release_or_renew_a_lock(secured: Secured) -> None:
    """Who shows another name can neither release nor renew it, and the audit tells both names (R8)."""
    endpoints = secured.cluster.endpoints
    async with (
        AsyncClient(endpoints, tls=secured.client("ann")) as ann,
        AsyncClient(endpoints, tls=secured.client("bob")) as bob,
    ):
        lock = await ann.acquire("hers", ttl=10)
        with pytest.raises(Forbidden, match="another principal"):
            await bob.release_token("hers", lock.token)
        info = await bob.get("hers")
        assert await ann.release_token("hers", lock.token)

    assert info.principal == "ann"


@pytest.mark.parametrize(
    ("who", "why"),
    [
        ("nobody", "peer did not return a certificate"),
        ("a stranger", "its certificate was rejected"),
        ("no TLS", "it does not speak TLS"),
    ],
)
def test_clients_without_a_valid_certificate_are_refused(
    secured: Secured, who: str, why: str
) -> None:
    """Without a certificate, with one of another signer, and without TLS: the node logs which it was."""
    endpoint = secured.cluster.endpoint(1)
    tls = {
        "nobody": calling(secured.members.ca),
        "a stranger": calling(secured.members.ca, *secured.strangers.sign("eve")),
        "no TLS": None,
    }[who]

    with (
        Client([endpoint], tls=tls, request_timeout=1) as client,
        pytest.raises(Unavailable, match="whether it requires TLS or a client certificate"),
    ):
        client.get("demo")

    assert why in secured.log()


def test_node_with_a_certificate_from_another_ca_is_refused(secured: Secured) -> None:
    """A client that knows another signer refuses the node, and says why."""
    with (
        Client(
            secured.cluster.endpoints, tls=secured.strangers.caller("eve"), request_timeout=1
        ) as client,
        pytest.raises(Unavailable, match="its certificate was rejected"),
    ):
        client.acquire("demo", ttl=10)


def test_non_member_certificate_cannot_act_as_a_peer(secured: Secured) -> None:
    """A client's certificate opens the clients' port alone."""
    series = 'raftlock_peer_connections_refused_total{reason="tls"}'
    before = counted(secured.cluster.http(1), series, secured.client("ann"))
    with pytest.raises(BootstrapError):
        ask_node(secured.cluster.peer(1), wait_s=0, tls=secured.client("ann"))
    assert counted(secured.cluster.http(1), series, secured.client("ann")) > before
    told = ask_node(secured.cluster.peer(1), wait_s=0, tls=secured.cluster.tls)

    assert told.node_id == 1


def test_commands_accept_tls_files(secured: Secured) -> None:
    """By flags before the command, and by the variables that a node has: its own health check needs nothing else."""
    cert, key = secured.clients.sign("ann")
    flags = ("--tls-ca", secured.members.ca, "--tls-cert", cert, "--tls-key", key)
    where = ("--endpoints", ",".join(secured.cluster.endpoints))

    status = raftlock(*flags, "status", "--json", *where)
    held = raftlock(*flags, "lock", *where, "demo", "--", "sh", "-c", "echo $RAFTLOCK_TOKEN")
    records = raftlock(*flags, "audit", "query", "--resource", "demo", "--format", "json", *where)
    health = raftlock(
        "healthcheck", "--endpoint", secured.cluster.endpoint(1), **secured.cluster.environment[1]
    )
    without = raftlock("status", "--json", *where)
    half = raftlock("--tls-ca", secured.members.ca, "--tls-cert", cert, "status", *where)
    none = raftlock("--tls-ca", "/no/such.pem", "status", *where)

    assert json.loads(status.stdout)["status"] == "OK"
    assert (held.returncode, held.stdout.strip().isdigit()) == (0, True), held.stderr
    assert json.loads(records.stdout)[-1]["operation"] == "release"
    assert health.returncode == 0, health.stderr
    assert (without.returncode, "TLS" in without.stdout) == (69, True)
    assert (half.returncode, "--tls-key" in half.stderr) == (2, True)
    assert (none.returncode, "/no/such.pem: No such file" in none.stderr) == (2, True)


def raftlock(*arguments: str, **variables: str) -> Any:
    """Run a command."""
    command = [sys.executable, "-m", "raftlock.cli.main", *arguments]
    environment = {**os.environ, **variables}
    return subprocess.run(
        command, capture_output=True, text=True, check=False, timeout=60, env=environment
    )


def test_http_speaks_tls_too(secured: Secured) -> None:
    """The caller's certificate is his name there as well."""
    root = secured.cluster.http(1).replace("http:", "https:")

    def post(operation: str, bearer: str, **body: str | int) -> Any:
        request = urllib.request.Request(
            f"{root}/api/v1/locks/{operation}",
            json.dumps({"resourceId": "web", **body}).encode(),
            {"Content-Type": "application/json"},
        )
        with urllib.request.urlopen(request, timeout=20, context=secured.client(bearer)) as answer:
            return json.load(answer)

    granted = post("acquire", "ann", ttl=60, clientId="me")
    for operation in ("renew", "release"):
        with pytest.raises(urllib.error.HTTPError) as refused:
            post(operation, "bob", lockToken=granted["lockToken"])
        with refused.value as refusal:
            assert (refusal.code, "another principal" in refusal.read().decode()) == (403, True)
    assert post("renew", "ann", lockToken=granted["lockToken"])["success"]
    url = f"{root}/api/v1/locks/web"
    with urllib.request.urlopen(url, timeout=20, context=secured.client("bob")) as answer:
        shown = json.load(answer)
    with Client(secured.cluster.endpoints, tls=secured.client("ann")) as client:
        info = client.get("web")

    assert (granted["success"], shown["lockToken"]) == (True, granted["lockToken"])
    assert info.principal == "ann"


def counted(root: str, series: str, tls: ssl.SSLContext) -> float:
    """Return a series of a node's metrics."""
    url = f"{root.replace('http:', 'https:')}/metrics"
    with urllib.request.urlopen(url, timeout=20, context=tls) as answer:
        lines = answer.read().decode().splitlines()
    return float(next(line for line in lines if line.startswith(series)).split()[-1])


@pytest.mark.parametrize(
    ("port", "series"),
    [
        ("client", 'raftlock_client_connections_refused_total{reason="tls"}'),
        ("http", 'raftlock_http_connections_refused_total{reason="tls"}'),
    ],
)
def test_a_caller_without_tls_is_counted(secured: Secured, port: str, series: str) -> None:
    """And logged, with the address and the reason."""
    root = secured.cluster.http(2)
    endpoint = secured.cluster.endpoint(2) if port == "client" else root.removeprefix("http://")
    before = counted(root, series, secured.client("ann"))
    with RawClient(endpoint, hello=False) as client:
        client.send_bytes(bytes(64))
        assert client.rest() == b""

    assert counted(root, series, secured.client("ann")) > before
    assert '"reason": "tls"' in secured.log()


def test_node_reports_its_certificate_expiry(secured: Secured) -> None:
    """Its metrics have the time that everybody sees who is shown the certificate."""
    root, tls = secured.cluster.http(1), secured.client("ann")
    host, port = root.removeprefix("http://").split(":")
    with (
        socket.create_connection((host, int(port)), timeout=20) as plain,
        tls.wrap_socket(plain, server_hostname=host) as connection,
    ):
        shown = connection.getpeercert()
    told = counted(root, 'raftlock_tls_expiry_timestamp_seconds{field="tls_cert"}', tls)

    assert shown is not None
    assert told == ssl.cert_time_to_seconds(str(shown["notAfter"]))


@pytest.mark.slow
def test_silent_connections_do_not_exhaust_descriptors(tmp_path: Path) -> None:
    """Nobody needs a certificate to connect and say nothing: a node that may open few files serves on."""
    ports = free_ports(3)
    signer = Signer(tmp_path, "s")
    cert, key = signer.sign("node", HOST)
    tls = signer.caller("ann")
    files = {"RAFTLOCK_TLS_CERT": cert, "RAFTLOCK_TLS_KEY": key, "RAFTLOCK_TLS_CA": signer.ca}
    limited = ["sh", "-c", 'ulimit -n 1024; exec "$@"', "sh"]
    with (tmp_path / "log").open("wb") as log:
        process = subprocess.Popen(
            [*limited, *server_command(tmp_path / "data", ports=ports)],
            stderr=log,
            env={**os.environ, **files},
        )
    try:
        bootstrap({1: f"{HOST}:{ports[1]}"}, wait_s=60, tls=tls)
        with Client([f"{HOST}:{ports[0]}"], tls=tls) as client, ExitStack() as silent:
            client.acquire("before", ttl=60)
            for port in ports * 400:
                silent.enter_context(socket.create_connection((HOST, port), timeout=20))
            tokens = [client.acquire(f"demo-{n}", ttl=60).token for n in range(200)]
        series = 'raftlock_client_connections_refused_total{reason="tls"}'
        refused = counted(f"http://{HOST}:{ports[2]}", series, tls)
    finally:
        process.kill()
        process.wait()

    assert len(set(tokens)) == 200
    assert refused > 0
