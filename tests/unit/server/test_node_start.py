"""A node that is told of its cluster while it starts."""

import asyncio
import gc
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftlock.admin.bootstrap import BootstrapError, ask_node
from raftlock.audit import AuditDamaged
from raftlock.replica.effects import Effects
from raftlock.replica.handshake import BootstrapSet
from raftlock.server import main as run
from raftlock.server import node as node_module
from raftlock.server.config.load import config_from
from raftlock.server.data_dir import open_store
from raftlock.server.node import Node
from raftlock.storage import DiskFailed, StorageError
from raftlock.storage.disk_os import OsDisk
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.membership import Member, cluster_id_of, membership
from tests.e2e.conftest import free_ports


@pytest.fixture
def _collector() -> Iterator[None]:
    """Give the process its garbage collector back: a node takes it over."""
    yield
    gc.unfreeze()
    gc.enable()


def a_node(folder: Path) -> tuple[Node, BootstrapSet]:
    """Return a node that has no cluster, and what bootstraps it alone."""
    store = open_store(OsDisk(folder), node_id=NodeId(1), segment_size=1 << 20, open_audit=None)
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    names = ("client_address", "peer_address", "http_address")
    config = config_from(
        {
            "node_id": 1,
            "data_dir": str(folder),
            "audit": "off",
            "http": "off",
            **dict(zip(names, addresses, strict=True)),
        }
    )
    first = membership([Member(NodeId(1), store.incarnation, "127.0.0.1:1", "127.0.0.1:2")])
    return Node(config, store), BootstrapSet(cluster_id_of(first), first.encode(), 60_000)


def while_starting(monkeypatch, step):
    """Run a step when the peer port is open, and the client port is about to."""
    listen = node_module.listen

    async def listen_late(field, *arguments, **options):
        if field == "client_address":
            await step()
        return await listen(field, *arguments, **options)

    monkeypatch.setattr(node_module, "listen", listen_late)


@pytest.mark.usefixtures("_collector")
async def test_a_bootstrap_before_the_node_listens_everywhere_starts_one_core(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The peer port opens first, so a bootstrap can arrive during startup. It must not start a second core on the same disk."""
    node, command = a_node(tmp_path)
    cores = []

    async def bootstrapped() -> None:
        assert node.bootstrap(command) == ""
        cores.append(node.replica)
        await node.stop()

    while_starting(monkeypatch, bootstrapped)
    await node.run()

    assert [node.replica] == cores
    assert "raftlock-disk" not in [thread.name for thread in threading.enumerate()]


@pytest.mark.usefixtures("_collector")
async def test_a_node_that_fails_while_it_stops_ends_all_the_same(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It has said goodbye to some, and lets nobody in: only kill -9 would end it, since it is stopped once."""
    node, command = a_node(tmp_path)

    async def bootstrapped() -> None:
        assert node.bootstrap(command) == ""
        monkeypatch.setattr(node.replica, "stop", Mock(side_effect=RuntimeError("a bug")))
        with pytest.raises(RuntimeError, match="a bug"):
            await node.stop()

    while_starting(monkeypatch, bootstrapped)
    await node.run()

    assert "raftlock-disk" not in [thread.name for thread in threading.enumerate()]


@pytest.mark.usefixtures("_collector")
@pytest.mark.parametrize("error", [DiskFailed("no space left"), RuntimeError("no new thread")])
async def test_a_bootstrap_that_fails_halfway_ends_the_node(
    error: Exception, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A node that cannot store its new cluster exits, so `raftlock bootstrap` does not report success."""
    node, command = a_node(tmp_path)
    monkeypatch.setattr(node, "start_replica", Mock(side_effect=error))
    said = []

    async def bootstrapped() -> None:
        said.extend(node.bootstrap(command) for _ in range(2))

    while_starting(monkeypatch, bootstrapped)
    with pytest.raises(type(error)):
        await node.run()

    assert said == [f"the node failed and is shutting down: {error}", "the node is shutting down"]


@pytest.mark.usefixtures("_collector")
async def test_a_node_warns_once_of_addresses_that_it_does_not_listen_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """A node on a copied directory has the membership of the original, and would send clients there."""
    node, command = a_node(tmp_path)

    async def bootstrapped() -> None:
        assert node.bootstrap(command) == ""
        await asyncio.sleep(0)
        await node.stop()

    while_starting(monkeypatch, bootstrapped)
    await node.run()

    logged = [vars(record) for record in caplog.records]
    assert [line["fields"] for line in logged if line["event"] == "address_differs"] == [
        {"port": "client", "advertised": "127.0.0.1:2", "listening": node.config.client_address},
        {"port": "peer", "advertised": "127.0.0.1:1", "listening": node.config.peer_address},
    ]


@pytest.mark.usefixtures("_collector")
def test_a_damaged_audit_is_one_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What keeps a node from starting names the directory, as for the log."""
    damaged = AuditDamaged(file="audit/1.seg", offset=3, problem="torn")
    monkeypatch.setattr(run, "_open", Mock(side_effect=damaged))
    config = config_from({"node_id": 1, "data_dir": str(tmp_path)})

    with pytest.raises(StorageError, match=f"^data_dir {tmp_path}: .*torn"):
        run.serve(config)


def test_a_node_at_an_ipv6_address_can_be_asked() -> None:
    """Brackets belong to the text of an address with a port, and not to the host."""
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as there:
        port = there.getsockname()[1]

        def hang_up() -> None:
            there.accept()[0].close()

        threading.Thread(target=hang_up, daemon=True).start()
        with pytest.raises(BootstrapError, match=r"closed|reset"):
            ask_node(f"[::1]:{port}", wait_s=0)


@pytest.mark.usefixtures("_collector")
async def test_unintelligible_peer_does_not_flood_the_log(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """It calls again at once, for as long as its build is another: the same line is written once a minute."""
    node, _ = a_node(tmp_path)
    node._replica = Mock(peer_frame=Mock(side_effect=BadFrame("no message of a member")))
    link = Mock()

    for _ in range(100):
        node.peer_frame(link, NodeId(2), b"?")

    events = [record.event for record in caplog.records]  # type: ignore[attr-defined]
    assert (events, link.abort.call_count) == (["bad_peer_frame"], 100)
    node.store.close()


@pytest.mark.usefixtures("_collector")
async def test_disk_thread_runs_between_back_to_back_turns(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A new leader arms leases in short turns. Its first writes took up to 38 ms, and its clients waited for them."""
    node, _ = a_node(tmp_path)
    steps: list[str] = []
    wakes_us = [0, 0, 1 << 60]

    def turn(*_: int) -> Effects:
        steps.append("turn")
        return Effects().take(wakes_us.pop(0))

    node._replica = Mock(turn=turn, raft=Mock(contradicted_by=NO_NODE), counters=None)
    node._disk = Mock(yield_gil=lambda: steps.append("yield"))
    for part in ("audit_threads", "_peers", "_timer"):
        monkeypatch.setattr(node, part, Mock())

    node.wake()
    for _ in range(10):
        await asyncio.sleep(0)

    assert steps == ["turn", "yield", "turn", "yield", "turn"]
    node.store.close()
