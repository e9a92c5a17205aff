"""Event streams on a socket, from a scripted node: the holders in slices, slow readers and bounds."""

import asyncio
import json
import socket

import pytest

from raftlock.gateways.cluster.watch import EVENTS_MAX
from raftlock.replica.watches.cut_off import WHY_CUT_OFF
from raftlock_wire import limits
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.unit.gateways.rig import OK, until
from tests.unit.gateways.test_http_server import Server
from tests.unit.replica.kit import CLUSTER_ID


@pytest.fixture
async def server():
    """It has room for one watch."""
    async with Server(connections_max=7) as found:
        found.node.scripts["watch"] = [OK]
        yield found


def acks(node, *, more):
    return node.fields(Op.WATCH_ACK).count((1, more))


async def watch(server):
    """Open a stream that is not chunked, and read up to its first event."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
    writer.write(b"GET /api/v1/watch?prefix= HTTP/1.0\r\nhost: x\r\n\r\n")
    await reader.readuntil(b"retry: 1000\n\n")
    return reader, writer


def change(kind, token, *, owner="me", index=0):
    return (kind, "r", token, owner, "", None, 1, 1, 0, False, 1_000, index, 1)


def push(node, *changes, reset="", index=0):
    node.push((0, int(Event.WATCHED), 1, reset, index > 0, index, 0, changes))


async def test_a_reader_can_resume_only_where_it_has_all_holders(server):
    node = server.node
    reader, writer = await watch(server)
    forged = "x\n\nevent: ended\r\nid: 1\u2028"

    push(node, change("holder", 1), change("holder", 2), reset="too_old")
    push(node)
    push(node, change("ended", 1, index=7), change("granted", 3, index=8), index=9)
    push(node, change("granted", 4, owner=forged, index=10), index=11)
    push(node, index=12)
    node.push((0, int(Event.WATCH_ENDED), 1, "cut_off", "no leader"))
    lines = (await reader.read()).decode().replace(CLUSTER_ID, "c").splitlines()
    writer.close()

    assert [line for line in lines if line and not line.startswith("data: ")] == [
        "event: reset", "id: start", "event: holder", "event: holder", ": alive",
        "event: gone", "event: holder", "event: synced", "id: c:9:0",
        "event: granted", "id: c:10:1", ": alive", "id: c:12:0", "event: closed",
    ]  # fmt: skip
    *_, granted, closed = (json.loads(line[6:]) for line in lines if line.startswith("data: "))
    assert (granted["clientId"], closed["cause"]) == (forged, "cut_off")
    assert (acks(node, more=True), acks(node, more=False)) == (3, 1)


async def test_a_reader_that_stops_reading_is_dropped_and_gets_no_more(server, monkeypatch):
    monkeypatch.setattr(limits, "UNREAD_MS", 100)
    node = server.node
    _, writer = await watch(server)

    sent = 0
    while not acks(node, more=False):
        push(node, *[change("granted", 1, owner="\1" * 256, index=5)] * 1_000, index=6)
        sent += 1
        await until(lambda sent=sent: acks(node, more=False) or acks(node, more=True) == sent)
        assert sent < 50
    writer.close()

    assert acks(node, more=True) == sent - 1


async def test_a_lost_event_ends_the_stream(server):
    reader, writer = await watch(server)

    for index in range(1, 100):
        push(server.node, index=index)
    text = await reader.read()
    writer.close()

    assert text.count(b": alive") <= EVENTS_MAX
    assert b"event: closed\n" in text


async def test_streams_are_counted_until_their_readers_hang_up(server):
    node = server.node
    _, writer = await watch(server)

    status, _, problem = await server.ask("GET", "/api/v1/watch?prefix=")
    assert (status, problem["type"]) == (503, "urn:raftlock:problem:overloaded")

    writer.close()
    await until(lambda: acks(node, more=False))
    _, writer = await watch(server)
    writer.close()


async def test_a_refused_watch_is_a_problem_and_leaves_nothing(server):
    node = server.node
    node.scripts["watch"] = [(Status.FORBIDDEN, False, "not for you")]

    status, _, problem = await server.ask("GET", "/api/v1/watch?resource=r")

    assert (status, problem["detail"], server.gateway.core.watches) == (403, "not for you", {})


@pytest.mark.parametrize(("stops", "why"), [(True, "being stopped"), (False, "was closed")])
async def test_a_stream_ends_with_its_link(server, stops, why):
    reader, writer = await watch(server)
    if stops:
        await server.gateway.router.withdraw(within_s=20)

    server.gateway.link.disconnect()
    text = (await reader.read()).decode()
    writer.close()

    assert (text.startswith("event: closed\n"), why in text) == (True, True)


@pytest.mark.parametrize(("own", "node"), [(0, "this node"), (None, "the node")])
async def test_only_a_nodes_own_gateway_speaks_as_this_node(own, node):
    async with Server(own=own) as server:
        server.node.scripts["watch"] = [(Status.NO_QUORUM, False, WHY_CUT_OFF)]
        server.node.scripts["audit_read"] = [(Status.REFUSED, True, "no_audit", "this node is off")]

        *_, of_watch = await server.ask("GET", "/api/v1/watch?resource=r")
        *_, of_audit = await server.ask("GET", "/api/v1/audit")

    assert of_watch["detail"] == f"{node} is not up to date with a leader"
    assert of_audit["detail"] == f"{node} is off"
