"""Event streams on a socket, from a scripted node: the holders in slices, slow readers and bounds."""

import asyncio
import json
import socket

import pytest

from raftlock_wire import limits
from raftlock_wire.messages import Event
from raftlock_wire.status import Status
from tests.unit.gateways.test_http_server import BrokenNode, Server
from tests.unit.replica.simulated import ScriptedCore

OK = (Status.OK, True)


class ScriptedNode(BrokenNode):
    def __init__(self, config):
        super().__init__(config)
        self.core = core = ScriptedCore(watch=[OK], watch_ack=[OK])
        self.attach, self.client_frame = core.attach, core.client_frame
        self.client_disconnected = core.client_disconnected


@pytest.fixture
async def server():
    found = Server(ScriptedNode)
    await found.http.start()
    yield found
    await found.http.stop()


async def watch(server):
    """Open a stream that is not chunked, and read up to its first event."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server._port)
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
    writer.write(b"GET /api/v1/watch?prefix= HTTP/1.0\r\nhost: x\r\n\r\n")
    await reader.readuntil(b"retry: 1000\n\n")
    return reader, writer


def change(kind, token, *, owner="me", index=0):
    return (kind, "r", token, owner, "", None, 1, 1, 0, False, 1_000, index, 1)


def push(core, *changes, reset="", index=0):
    core.push(core.ports[-1], (0, int(Event.WATCHED), 1, reset, index > 0, index, 0, changes))


async def until(condition):
    async with asyncio.timeout(20):
        while not condition():
            await asyncio.sleep(0.005)


async def test_a_reader_can_resume_only_where_it_has_all_holders(server):
    core = server.node.core
    reader, writer = await watch(server)
    forged = "x\n\nevent: ended\r\nid: 1\u2028"

    push(core, change("holder", 1), change("holder", 2), reset="too_old")
    push(core)
    push(core, change("ended", 1, index=7), change("granted", 3, index=8), index=9)
    push(core, change("granted", 4, owner=forged, index=10), index=11)
    push(core, index=12)
    core.push(core.ports[0], (0, int(Event.WATCH_ENDED), 1, "cut_off", "no leader"))
    lines = (await reader.read()).decode().splitlines()
    writer.close()

    assert [line for line in lines if line and not line.startswith("data: ")] == [
        "event: reset", "id: start", "event: holder", "event: holder", ": alive",
        "event: gone", "event: holder", "event: synced", "id: c:9:0",
        "event: granted", "id: c:10:1", ": alive", "id: c:12:0", "event: closed",
    ]  # fmt: skip
    *_, granted, closed = (json.loads(line[6:]) for line in lines if line.startswith("data: "))
    assert (granted["clientId"], closed["cause"]) == (forged, "cut_off")
    assert (core.names.count("watch_ack"), core.gone) == (3, core.ports)


async def test_a_reader_that_stops_reading_is_dropped_and_gets_no_more(server, monkeypatch):
    monkeypatch.setattr(limits, "UNREAD_MS", 100)
    core = server.node.core
    _, writer = await watch(server)

    sent = 0
    while not core.gone:
        push(core, *[change("granted", 1, owner="\1" * 256, index=5)] * 1_000, index=6)
        sent += 1
        await until(lambda sent=sent: core.gone or core.names.count("watch_ack") == sent)
        assert sent < 50
    writer.close()

    assert core.names.count("watch_ack") == sent - 1


async def test_a_lost_event_ends_the_stream(server):
    reader, writer = await watch(server)

    for index in range(1, 100):
        push(server.node.core, index=index)
    text = await reader.read()
    writer.close()

    assert text.startswith(b"event: closed\n")


async def test_streams_are_counted_until_their_readers_hang_up(server):
    server.node.descriptors.http_watches_max = 1
    core = server.node.core
    _, writer = await watch(server)

    status, _, problem = await server.ask("GET", "/api/v1/watch?prefix=")
    assert (status, problem["type"]) == (503, "urn:raftlock:problem:overloaded")

    writer.close()
    await until(lambda: core.gone)
    _, writer = await watch(server)
    writer.close()


async def test_a_refused_watch_is_a_problem_and_leaves_no_connection(server):
    core = server.node.core
    core.scripts["watch"] = [(Status.FORBIDDEN, False, "not for you")]

    status, _, problem = await server.ask("GET", "/api/v1/watch?resource=r")

    assert (status, problem["detail"], core.gone) == (403, "not for you", core.ports)
