"""HAProxy, two gateways and two shards of three nodes on loopback, with TLS and an access file."""

import asyncio
import contextlib
import os
import re
import signal
import ssl
import sys
import tempfile
import urllib.request
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from pathlib import Path

import trustme

from bench.harness.cluster import NODES, free_base_port
from bench.harness.logs import logged
from bench.harness.process import children, program
from bench.harness.servers import Refused, Servers, free_ports, servers, until_ready
from bench.http_load import tokens
from bench.report.results import BenchError
from raftlock.admin.bootstrap import BootstrapError, bootstrap
from raftlock.cli.commands.cluster.dev.layout import HOST as HOST
from raftlock.cli.commands.cluster.dev.layout import PEER_OFFSET, Layout, Node
from raftlock.replica.access.principals import digest_of
from raftlock.server.config.access_file import new_key
from raftlock.transport.tls import calling

SHARDS, GATEWAYS = 2, 2
NODE_TIERS = ("leaders", "followers")
RAFTLOCK = (sys.executable, "-m", "raftlock.cli.main")
SHIPPED = Path(__file__).parents[2] / "deploy" / "haproxy-gateways.cfg"
_ACCESS = f"""
[[jwt]]
name = "api"
issuer = "{tokens.ISSUER}"
audience = "{tokens.AUDIENCE}"
jwks = "jwks.json"

[[allow]]
who = ["{tokens.PRINCIPAL_PREFIX}*"]
may = ["lock"]

[[allow]]
who = ["gateway"]
may = ["gateway"]

[keys]
"""


@dataclass(frozen=True)
class Tiers:
    """The running servers. Callers connect to `port` on HOST, and `tls` also trusts the gateways."""

    port: int
    tls: ssl.SSLContext
    gateway_ports: list[int]
    layout: Layout
    balancer: Servers
    gateways: Servers
    shards: list[Servers]

    def pids(self) -> dict[str, list[int]]:
        """Return the living processes of each tier. The workers of gateways and nodes are their children."""
        leaders = [shard.processes[_leader_of(shard)] for shard in self.shards]
        nodes = [process for shard in self.shards for process in shard.processes]
        tiers = {
            "balancer": self.balancer.processes,
            "gateways": self.gateways.processes,
            "leaders": leaders,
            "followers": [process for process in nodes if process not in leaders],
        }
        return {
            tier: [one.pid for one in all_ if one.poll() is None] for tier, all_ in tiers.items()
        }

    @property
    def paths(self) -> dict[int, str]:
        """Return the pair of tiers whose connections each port accepts."""
        return {
            self.port: "callers - balancer",
            **dict.fromkeys(self.gateway_ports, "balancer - gateways"),
            **{node.port: "gateways - nodes" for node in self.layout.nodes},
            **{node.port + PEER_OFFSET: "nodes - nodes" for node in self.layout.nodes},
        }

    def elections(self) -> list[float]:
        """Return the Unix time of each election that was won."""
        events = [event for shard in self.shards for event in logged(shard.folder, {"elected"})]
        return sorted(datetime.fromisoformat(event["time"]).timestamp() for event in events)

    def kill(self, what: str) -> Callable[[], None]:
        """Kill a "gateway" or a "leader" with its workers, and return the function that restarts it."""
        shard = self.shards[0]
        tier, number = (self.gateways, 0) if what == "gateway" else (shard, _leader_of(shard))
        victim = tier.processes[number]
        workers = children(victim.pid)
        victim.kill()
        for pid in workers:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        victim.wait()
        return partial(tier.restart, number)


def _leader_of(shard: Servers) -> int:
    return int(logged(shard.folder, {"elected"})[-1]["node"]) - 1


@contextlib.contextmanager
def running_tiers(settings: Mapping[str, str] | None = None) -> Iterator[Tiers]:
    """Run the tiers for the block. `settings` are environment variables of nodes and gateways."""
    haproxy = program("haproxy")
    if haproxy is None or program("ss") is None:
        raise BenchError("haproxy and ss are needed: apt-get install haproxy iproute2")
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftlock-bench-")))

        def start(name: str, commands: list[list[str]]) -> Servers:
            (folder / name).mkdir()
            return stack.enter_context(servers(commands, folder / name))

        _write_credentials(folder)
        layout = Layout(folder, NODES, free_base_port(SHARDS), SHARDS)
        port, *gateway_ports = free_ports(1 + GATEWAYS)
        raftlock = ["env", *map("=".join, (settings or {}).items()), *RAFTLOCK]
        shards = [
            start(f"shard-{number}", [[*raftlock, *_node_flags(layout, node)] for node in nodes])
            for number, nodes in enumerate(layout.shards)
        ]
        for nodes in layout.shards:
            _wait_for("a shard", partial(_bootstrap, nodes, folder), folder)
        flags = [_gateway_flags(layout, one) for one in gateway_ports]
        gateways = start("gateways", [[*raftlock, *one] for one in flags])
        tls = ssl.create_default_context(cafile=folder / "gateway-ca.pem")
        for one in gateway_ports:
            _wait_for("a gateway", partial(_serves, one, tls), folder)
        _wait_for("a preferred leader", partial(_preferred_nodes_lead, shards), folder)
        (folder / "haproxy.cfg").write_text(balancer_config(port, gateway_ports))
        balancer = start("balancer", [[haproxy, "-db", "-f", str(folder / "haproxy.cfg")]])
        _wait_for("HAProxy", partial(_serves, port, tls), folder)
        yield Tiers(port, tls, gateway_ports, layout, balancer, gateways, shards)


def _wait_for(what: str, probe: Callable[[], Awaitable[None]], folder: Path) -> None:
    """Raise BenchError with the end of each log, which is about to be deleted."""
    try:
        asyncio.run(until_ready(probe, what))
    except RuntimeError as error:
        ends = [log.read_text()[-300:] for log in sorted(folder.glob("*/*.log"))]
        raise BenchError("\n".join([str(error), *ends])) from error


def balancer_config(port: int, gateway_ports: list[int]) -> str:
    """Return the shipped configuration, with only its addresses replaced."""
    config = re.sub(r"(?m)^    server .*\n", "", SHIPPED.read_text())
    listed = [f"    server gateway{n} {HOST}:{one}\n" for n, one in enumerate(gateway_ports, 1)]
    return config.replace(" :7420", f" {HOST}:{port}") + "".join(listed)


def _write_credentials(folder: Path) -> None:
    for name in "node", "gateway":
        authority = trustme.CA()
        authority.cert_pem.write_to_path(folder / f"{name}-ca.pem")
        pem = authority.issue_cert(HOST, common_name=name).private_key_and_cert_chain_pem
        pem.write_to_path(folder / f"{name}.pem")
    (folder / "gateway.pem").copy(folder / "haproxy.pem")
    (folder / "gateway.apikey").write_text(key := new_key())
    (folder / "jwks.json").write_text(tokens.jwks())
    (folder / "access.toml").write_text(f'{_ACCESS}gateway = "sha256:{digest_of(key)}"\n')


def _files(folder: Path, files: Mapping[str, str]) -> list[str]:
    shared = {"--access": "access.toml", "--tls-ca": "node-ca.pem"}
    return [f"{flag}={folder / name}" for flag, name in {**shared, **files}.items()]


def _node_flags(layout: Layout, node: Node) -> list[str]:
    files = _files(layout.data, {"--tls-cert": "node.pem", "--tls-key": "node.pem"})
    return ["server", *layout.server_flags(node), *files]


def _gateway_flags(layout: Layout, port: int) -> list[str]:
    own = {"--server-cert": "gateway.pem", "--server-key": "gateway.pem"}
    return [
        *("gateway", "--http", f"{HOST}:{port}", "--trusted-proxies", HOST, "--drain-ms", "0"),
        *("--endpoints", ",".join(node.client for node in layout.nodes)),
        *_files(layout.data, own | {"--access-key-file": "gateway.apikey"}),
    ]


async def _bootstrap(nodes: list[Node], folder: Path) -> None:
    pem = str(folder / "node.pem")
    tls = calling(str(folder / "node-ca.pem"), pem, pem)
    try:
        await asyncio.to_thread(bootstrap, {node.id: node.peer for node in nodes}, tls=tls)
    except BootstrapError as error:
        raise Refused(str(error)) from error


async def _preferred_nodes_lead(shards: list[Servers]) -> None:
    """Raise Refused while a shard has yet to hand over, which would be an election during the run."""
    if any(_leader_of(shard) != number for number, shard in enumerate(shards)):
        raise Refused("another node leads")


async def _serves(port: int, tls: ssl.SSLContext) -> None:
    """Raise OSError unless a caller can list the locks, which needs every shard's leader."""
    headers = {"Authorization": f"Bearer {tokens.signed(1)[0].decode()}"}
    request = urllib.request.Request(f"https://{HOST}:{port}/api/v1/locks", headers=headers)
    (await asyncio.to_thread(urllib.request.urlopen, request, timeout=10, context=tls)).close()
