"""Routing to another shard, against scripted nodes: lost links, the bounds, and the merge of audit pages."""

import asyncio
from types import SimpleNamespace

import msgspec
import pytest
from raftlock.gateways.cluster.model import AuditPage
from raftlock.gateways.shards import audit, inbound, link
from raftlock.gateways.shards.connection import RoutedConnection

from raftlock.gateways.cluster.budget import Priority
from raftlock.gateways.cluster.shard import ShardClient
from raftlock.gateways.core.errors import NotServed, Overloaded
from raftlock.gateways.http.server import HttpServer
from raftlock.server.config.load import config_from
from raftlock_wire.status import Status
from tests.unit.gateways.local_requests import CALLER, GRANTED, NO_QUORUM, order, until_asked
from tests.unit.gateways.test_http_server import BrokenNode
from tests.unit.replica.simulated import SESSION, TOKEN, ScriptedCore, run

ATTACHED = (Status.OK, True, SESSION, 60_000, 0)


def routed(core):
    clock = asyncio.get_running_loop().time
    return ShardClient(
        lambda caller: RoutedConnection(
            core, caller, clock=clock, jitter=lambda: 0.5, label="shard 1: ", cluster_id="c"
        ),
        name="test",
        key_namespace=b"test",
        admit=lambda _caller, _priority: None,
        cluster_id=lambda: "c",
        clock=clock,
        nonces=lambda: b"n" * 16,
    )


def test_an_acquire_is_repeated_only_once_its_session_is_attached_again():
    async def main():
        core = ScriptedCore(acquire=[None, GRANTED], attach=[NO_QUORUM, ATTACHED])
        task = asyncio.create_task(routed(core).acquire(order(), key=None, caller=CALLER))
        await until_asked(core, "acquire")

        core.ports[0].lose("gone")

        assert (await task).lease.token == TOKEN
        assert core.names == ["open_session", "acquire", "hello", "attach", "attach", "acquire"]
        assert core.asked[2][2:] == core.asked[-1][2:]

    run(main)


@pytest.mark.parametrize("was_sent", [False, True])
def test_the_outcome_is_unknown_only_if_the_acquire_was_sent_and_then_it_is_withdrawn(was_sent):
    async def main():
        core = ScriptedCore(acquire=[None], attach=[ATTACHED])
        core.refuse = "" if was_sent else "down"
        client = routed(core)
        task = asyncio.create_task(client.acquire(order(), key=None, caller=CALLER))
        if was_sent:
            await until_asked(core, "acquire")
            core.refuse = "down"
            core.ports[0].lose("gone")

        with pytest.raises(NotServed, match="shard 1: down") as caught:
            await task
        core.refuse = ""
        await asyncio.sleep(1)

        assert (caught.value.unknown, "cancel" in core.names) == (was_sent, was_sent)
        assert (client.withdrawals, len(core.gone)) == (0, 1)

    run(main)


async def test_one_shard_cannot_take_all_of_a_nodes_requests():
    settings = {"shard": 0, "shard_peers": "127.0.0.1:1;127.0.0.1:2"}
    node = BrokenNode(config_from({"node_id": 1, "data_dir": "unused", **settings}))
    server = HttpServer(node)
    node.descriptors.http_requests = node.descriptors.http_requests_max(Priority.WAIT) // 2

    server._admit(1, CALLER, Priority.WAIT)
    server._admit(0, CALLER, Priority.HOLDER)
    with pytest.raises(Overloaded, match="requests for shard 0 are in progress"):
        server._admit(0, CALLER, Priority.WAIT)


async def test_a_channel_beyond_its_bounds_is_closed_and_the_others_go_on():
    ports, frames, sent = [], [], []
    node = SimpleNamespace(
        attach=lambda port: ports.append(port) or "",
        client_frame=lambda port, payload: frames.append(port.address),
        client_disconnected=ports.remove,
        descriptors=SimpleNamespace(channels_max=2),
        complain=lambda *_: None,
    )
    connection = SimpleNamespace(send=lambda payload: sent.extend(link.decode(payload)))
    served = inbound.InboundLink(inbound.InboundLinks(node), connection)

    def receive(*messages):
        served.received(connection, msgspec.msgpack.encode(messages))
        served.batcher.flush()

    receive(*(link.Open(number, f"caller-{number}", "") for number in (1, 2, 3)))
    ports[0].want_input(False)
    receive(*[link.Data(1, b"x")] * 100, link.Data(2, b"x"), link.Data(3, b"x"))

    assert frames == ["caller-1"] * inbound.FRAMES_WHILE_PAUSED_MAX + ["caller-2"]
    assert [one.channel for one in sent if type(one) is link.Close] == [3, 1]
    assert [port.address for port in ports] == ["caller-2"]


def test_audit_records_wait_for_a_shard_that_may_have_older_ones():
    def page(*times, complete):
        records = [{"index": time, "position": 1, "time": str(time)} for time in times]
        return AuditPage(9, [(1, 8)], 9, 0, complete, records)

    records, parts = audit.merge(
        {0: page(1, 4, 6, complete=True), 1: page(2, 5, complete=False)}, 9
    )

    assert [(shard, one["index"]) for shard, one in records] == [(0, 1), (1, 2), (0, 4), (1, 5)]
    assert [part[1:5] for part in parts.values()] == [
        ([(1, 6)], 6, 1, False),
        ([(1, 8)], 9, 0, False),
    ]
