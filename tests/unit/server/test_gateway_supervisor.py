"""The node's side of its gateway, with other programs in place of the worker."""

import asyncio
import contextlib
import os
import socket
import sys
from pathlib import Path

import msgspec
import pytest

from raftlock.gateways import order
from raftlock.server.config.load import ServerConfig
from raftlock.server.gateway import pool, supervisor
from raftlock.server.gateway.supervisor import GatewaySupervisor
from raftlock_wire.membership import Member, membership
from tests.unit.server.audit.test_shipper_process import soon

SERVE = "print('noise'); print('serving', flush=True); time.sleep(1000)"


class Greeter(asyncio.Protocol):
    """Stands for the node."""

    def connection_made(self, transport):
        transport.write(b"hello")
        transport.close()


@contextlib.contextmanager
def supervised(monkeypatch, program, **settings):
    """Run a program as the worker, without ports. Yield its supervisor and its order."""
    orders = []

    def command(given):
        orders.append(given)
        return [sys.executable, "-c", f"import signal, sys, time\n{program}"]

    monkeypatch.setattr(pool, "worker_command", command)
    monkeypatch.setattr(supervisor, "bind", lambda *_: [])
    config = ServerConfig(node_id=1, data_dir=Path("unused"), etcd_address="n1:2379", **settings)
    with contextlib.closing(GatewaySupervisor(config, incoming=Greeter, report=str.upper)) as made:
        made.start()
        yield made, orders[0]


async def test_a_burst_of_connections_reaches_the_node(monkeypatch):
    """More arrive at once than the socket can queue, so some wait for the node."""

    async def link():
        reader = asyncio.StreamReader()
        await seen.connect(order.LINK, lambda: asyncio.StreamReaderProtocol(reader))
        answer = await reader.read()
        reader._transport.close()
        return answer

    monkeypatch.setattr(order, "TIMEOUT_S", 60)
    with supervised(monkeypatch, SERVE) as (_, given):
        seen = order.Supervision(os.dup(given.supervisor_fd), order.State())
        with seen._socket as shared:
            shared.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)
            name = shared.getsockname(), shared.getpeername()
            answers = await asyncio.gather(*(link() for _ in range(50)))
            report = await seen.report(order.STATUS, str)

    assert (answers, report, name) == ([b"hello"] * 50, "STATUS", ("", ""))


async def test_connecting_to_a_node_that_takes_nothing_times_out(monkeypatch):
    monkeypatch.setattr(order, "TIMEOUT_S", 0.01)
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    seen = order.Supervision(theirs.detach(), order.State())
    with ours, seen._socket as shared:
        with contextlib.suppress(BlockingIOError):
            while True:
                shared.send(b"x")

        with pytest.raises(TimeoutError):
            await seen.connect(order.LINK, asyncio.Protocol)


async def test_restart_delays_grow_only_while_the_worker_keeps_dying(monkeypatch):
    with supervised(monkeypatch, SERVE) as (gateway, _):
        delays = [gateway.workers[0].delay_s(ran_s) for ran_s in (*[1] * 7, pool.STEADY_S, 1)]

    assert delays == [0, 0.1, 0.5, 1, 2, 5, 5, 0, 0.1]


async def test_the_gateway_is_told_only_of_members_that_have_one(monkeypatch, tmp_path):
    """Node 3 has none, node 4 has not answered yet, and node 5 is no member."""
    members = membership(
        Member(i, str(i) * 32, f"n{i}:7411", f"n{i}:7401", learner=i == 2) for i in (1, 2, 3, 4)
    )
    heard = tmp_path / "heard"
    heard.touch()
    program = f"for line in sys.stdin: open({str(heard)!r}, 'w').write(line)"
    tls = {"tls_cert": "c", "tls_key": "k", "tls_ca": "a"}

    with supervised(monkeypatch, program, **tls) as (gateway, _):
        gateway.list_members(members, {2: "[fd00::2]:2379", 3: "", 5: "n5:2379"})
        soon(lambda: "n1" in heard.read_text())

    assert msgspec.json.decode(heard.read_text(), type=order.State).members == (
        order.GatewayMember(1, "https://n1:7411", "https://n1:2379", learner=False),
        order.GatewayMember(2, "https://n2:7411", "https://[fd00::2]:2379", learner=True),
    )


async def test_a_gateway_serves_only_once_it_has_said_so(monkeypatch):
    program = "while 'n1' not in input(): pass\n" + SERVE
    with supervised(monkeypatch, program) as (gateway, _):
        soon(lambda: gateway.workers[0].pid)
        before = gateway.serving
        gateway.update(cluster_id="n1")
        soon(lambda: gateway.serving)

    assert (before, gateway.serving) == (False, False)


async def test_a_gateway_that_ignores_sigterm_is_killed(monkeypatch):
    monkeypatch.setattr(pool, "STOP_TIMEOUT_S", 0.05)
    program = "signal.signal(signal.SIGTERM, signal.SIG_IGN)\n" + SERVE
    with supervised(monkeypatch, program) as (gateway, _):
        soon(lambda: gateway.serving)
        pid = gateway.workers[0].pid

        await gateway.withdraw()

        assert not Path(f"/proc/{pid}").exists()
