"""The real HAProxy, run on the files in deploy/ with only their addresses replaced."""

import json
import re
import shutil
import socket
import ssl
import subprocess
from http.client import HTTPSConnection
from pathlib import Path

from bench.harness.process import DIE_WITH_PARENT, program
from raftlock.transport.tls import calling
from tests.e2e.conftest import Cluster, free_ports
from tests.e2e.node import wait_until
from tests.pem import Signer
from tests.tools import unavailable

SHIPPED = (Path(__file__).parents[2] / "deploy" / "haproxy.cfg").read_text()
FOR_GATEWAYS = (Path(__file__).parents[2] / "deploy" / "haproxy-gateways.cfg").read_text()
_MANUAL = (Path(__file__).parents[2] / "docs" / "load-balancers.md").read_text()
(_ENDING,) = re.findall(r"^```text\n(    server .*?)^```", _MANUAL, re.M | re.S)
SHARDED = SHIPPED[: SHIPPED.index("    server ")] + _ENDING
"""For two shards, as the manual says."""
HOST = "127.0.0.1"
"""The address that HAProxy connects from. Callers use other loopback addresses."""


class Http:
    """A persistent HTTPS connection, which retries nothing."""

    def __init__(self, port: int, tls: ssl.SSLContext, source: str = "127.0.0.7") -> None:
        self.connection = HTTPSConnection(
            HOST, port, context=tls, source_address=(source, 0), timeout=60
        )

    def send(self, operation: str, headers=None, **body) -> None:
        headers = {"Content-Type": "application/json", **(headers or {})}
        self.connection.request("POST", f"/api/v1/locks/{operation}", json.dumps(body), headers)
        # A long poll is silent for as long as it was asked to wait.
        self.connection.sock.settimeout(self.connection.timeout + body.get("timeout", 0))

    def receive(self):
        response = self.connection.getresponse()
        text = response.read()
        return response.status, json.loads(text) if text.startswith(b"{") else text

    def post(self, operation: str, headers=None, **body):
        self.send(operation, headers, **body)
        return self.receive()

    def close(self) -> None:
        self.connection.close()


class Balancer:
    """One HAProxy. As a context manager, it runs the haproxy.cfg in its folder for the block."""

    def __init__(self, parent: Path, signer: Signer) -> None:
        (self.http_port,) = free_ports(1)
        self.tls = calling(signer.ca)
        self._folder = parent / f"haproxy-{self.http_port}"
        self._folder.mkdir()
        pems = signer.sign("haproxy", HOST)
        (self._folder / "haproxy.pem").write_text("".join(Path(pem).read_text() for pem in pems))

    def __enter__(self):
        haproxy = program("haproxy") or unavailable("haproxy is not installed")
        with (self._folder / "log").open("wb") as log:
            command = [*DIE_WITH_PARENT, haproxy, "-db", "-f", str(self._folder / "haproxy.cfg")]
            self._process = subprocess.Popen(command, stdout=log, stderr=log)
        wait_until(self._listens)
        return self

    def __exit__(self, *_) -> None:
        self._process.kill()
        self._process.wait()

    def _listens(self) -> bool:
        assert self._process.poll() is None, self.log()
        with socket.socket() as sock:
            return sock.connect_ex((HOST, self.http_port)) == 0

    def log(self) -> str:
        return (self._folder / "log").read_text()

    def lists(self, server: str) -> bool:
        """Return whether a server is in rotation."""
        return re.findall(rf"http/{server} is (UP|DOWN)", self.log())[-1:] != ["DOWN"]

    def http(self, source: str = "127.0.0.7") -> Http:
        return Http(self.http_port, self.tls, source)


class HaProxy(Balancer):
    """In front of a cluster, and of any other shards."""

    def __init__(self, cluster: Cluster, signer: Signer, config: str = SHIPPED, others=()) -> None:
        super().__init__(cluster.folder, signer)
        client_ports = free_ports(1 + len(others))
        self.client_port = client_ports[0]
        self.endpoints = [f"{HOST}:{port}" for port in client_ports]
        self.endpoint = self.endpoints[0]
        shutil.copy(signer.root, self._folder / "root-ca.pem")
        addresses = {" :7421": f" {HOST}:{self.http_port}"}
        for n, shard in enumerate((cluster, *others)):
            addresses[f" :{7401 + n}"] = f" {self.endpoints[n]}"
            for i in shard.ids:
                addresses[f" 10.0.0.{i}:{7401 + n}"] = f" {shard.endpoint(i)}"
                addresses[f" 10.0.0.{i}:{7421 + n}"] = f" {shard.http(i).removeprefix('http://')}"
        for absent in {1, 2, 3} - set(cluster.ids):
            config = re.sub(rf"    server \w+ 10\.0\.0\.{absent}:.*\n", "", config)
        config = re.sub(r" [0-9.]*:74\d\d\b", lambda found: addresses[found[0]], config)
        (self._folder / "haproxy.cfg").write_text(config)

    def is_up(self, node_id: int, shard: int | None = None) -> bool:
        """Return whether a node is in rotation."""
        name = f"node{node_id}" if shard is None else f"s{shard}n{node_id}"
        return self.lists(name)


class GatewayProxy(Balancer):
    """In front of three gateways."""

    def __init__(self, parent: Path, signer: Signer, ports: list[int], gateway_ca: Path) -> None:
        super().__init__(parent, signer)
        shutil.copy(gateway_ca, self._folder / "gateway-ca.pem")
        config = FOR_GATEWAYS.replace(" :7420", f" {HOST}:{self.http_port}")
        # A second thread could take a request before the first has counted the previous one as answered.
        config = config.replace("\nglobal\n", "\nglobal\n    nbthread 1\n")
        config = re.sub(r"10\.0\.1\.(\d):7420", lambda n: f"{HOST}:{ports[int(n[1]) - 1]}", config)
        (self._folder / "haproxy.cfg").write_text(config)
