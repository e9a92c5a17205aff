"""The node's side of the etcd gateway, without the gateway's process."""

import asyncio
import contextlib
import socket
import sys
from pathlib import Path

import msgspec
import pytest

from raftlock.gateways.etcd import order
from raftlock.gateways.order import Identity, Order
from raftlock.server.config.load import ServerConfig
from raftlock.server.gateway import supervisor
from raftlock.server.gateway.supervisor import GatewaySupervisor
from raftlock_wire.membership import Member, membership
from tests.unit.server.audit.test_shipper_process import soon

SERVE = "print('noise'); print('serving', flush=True); time.sleep(1000)"


class Announcer(asyncio.Protocol):
    """Stands for the node: tells a connection whom it belongs to."""

    def __init__(self, identity):
        self._identity = identity

    def connection_made(self, transport):
        transport.write(f"{self._identity.address} {self._identity.principal}".encode())
        transport.close()


@contextlib.contextmanager
def supervised(monkeypatch, program, **settings):
    """Run a program as the gateway. Yield its supervisor and its order."""
    orders = []
    real = supervisor.gateway_command

    def command(*args, **kwargs):
        orders.append(msgspec.json.decode(real(*args, **kwargs)[-1], type=Order))
        return [sys.executable, "-c", f"import signal, sys, time\n{program}"]

    monkeypatch.setattr(supervisor, "gateway_command", command)
    config = ServerConfig(node_id=1, data_dir=Path("unused"), etcd_address="n1:2379", **settings)
    with contextlib.closing(GatewaySupervisor(config, cluster_id="c", incoming=Announcer)) as made:
        made.start()
        yield made, orders[0]


async def test_a_burst_of_connections_keeps_each_identity(monkeypatch):
    """More arrive at once than the socket can queue, so some wait for the node."""

    async def ask(number):
        reader = asyncio.StreamReader()
        identity = Identity(f"10.0.0.1:{number}", f"näme {number}")
        transport, _ = await order.connect(
            given, identity, lambda: asyncio.StreamReaderProtocol(reader)
        )
        with contextlib.closing(transport):
            return (await reader.read()).decode()

    monkeypatch.setattr(order, "CONNECT_TIMEOUT_S", 60)
    with supervised(monkeypatch, SERVE) as (_, given):
        with socket.fromfd(given.node_fd, socket.AF_UNIX, socket.SOCK_SEQPACKET) as shared:
            shared.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
            name = shared.getsockname(), shared.getpeername()
        answers = await asyncio.gather(*map(ask, range(50)))

    assert answers == [f"10.0.0.1:{number} näme {number}" for number in range(50)]
    assert name == ("", "")


async def test_connecting_to_a_node_that_takes_nothing_times_out(monkeypatch):
    monkeypatch.setattr(order, "CONNECT_TIMEOUT_S", 0.01)
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, theirs:
        theirs.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            while True:
                theirs.send(b"x")
        given = Order(
            node_id=1, cluster_id="c", host="", port=0, node_fd=theirs.fileno(), connections_max=9
        )

        with pytest.raises(TimeoutError):
            await order.connect(given, Identity("h:1", ""), asyncio.Protocol)


async def test_the_gateway_is_told_only_of_members_that_have_one(monkeypatch, tmp_path):
    """Node 3 has none, node 4 has not answered yet, and node 5 is no member."""
    members = membership(
        Member(i, str(i) * 32, f"n{i}:7411", f"n{i}:7401", learner=i == 2) for i in (1, 2, 3, 4)
    )
    heard = tmp_path / "heard"
    heard.touch()
    program = f"for line in sys.stdin: open({str(heard)!r}, 'w').write(line)"
    tls = {"tls_cert": "c", "tls_key": "k", "tls_ca": "a"}

    with supervised(monkeypatch, program, listen_host="0.0.0.0", **tls) as (gateway, given):
        gateway.list_members(members, {2: "[fd00::2]:2379", 3: "", 5: "n5:2379"})
        soon(lambda: "n1" in heard.read_text())

    assert (given.host, given.port) == ("0.0.0.0", 2379)
    assert msgspec.json.decode(heard.read_text(), type=list[order.GatewayMember]) == [
        order.GatewayMember(1, "https://n1:7411", "https://n1:2379", learner=False),
        order.GatewayMember(2, "https://n2:7411", "https://[fd00::2]:2379", learner=True),
    ]


async def test_a_gateway_serves_only_once_it_has_said_so(monkeypatch):
    program = "while 'n1' not in input(): pass\n" + SERVE
    with supervised(monkeypatch, program) as (gateway, _):
        soon(lambda: gateway.pid)
        before = gateway.serving
        gateway.tell(b"n1")
        soon(lambda: gateway.serving)

    assert (before, gateway.serving) == (False, False)


async def test_a_gateway_that_ignores_sigterm_is_killed(monkeypatch):
    monkeypatch.setattr(supervisor, "STOP_TIMEOUT_S", 0.05)
    program = "signal.signal(signal.SIGTERM, signal.SIG_IGN)\n" + SERVE
    with supervised(monkeypatch, program) as (gateway, _):
        soon(lambda: gateway.serving)
        pid = gateway.pid

        await gateway.withdraw()

        assert not Path(f"/proc/{pid}").exists()
