"""Connections on real loopback sockets: who is silent, who does not read, and last words."""

import asyncio
import socket
import time
from functools import partial
from itertools import pairwise
from unittest.mock import Mock, patch

import pytest
import uvloop

from raftlock.transport import connections
from raftlock.transport.connections import CLOSED_A_TURN, Closer, Connection, Link
from raftlock_wire import limits
from raftlock_wire.errors import FrameTooLarge


class Recorder:
    """A handler that notes what it is told."""

    def __init__(self) -> None:
        self.made: asyncio.Future[Connection] = asyncio.get_running_loop().create_future()
        self.lost = asyncio.Event()
        self.events: list[str] = []

    def connected(self, connection: Connection) -> None:
        self.made.set_result(connection)

    def received(self, connection: Connection, payload: bytes) -> None:
        self.events.append(f"received {len(payload)}")

    def refused(self, connection: Connection, error: FrameTooLarge) -> None:
        self.events.append("refused")
        connection.send(b"too large")
        connection.close()

    def unread(self, connection: Connection) -> None:
        self.events.append("unread")

    def disconnected(self, connection: Connection) -> None:
        self.lost.set()


async def pair(
    recorder: Recorder, *, read_size_max: int = 0, closer: Closer | None = None
) -> tuple[Connection, socket.socket]:
    """Return a connection that came in, and the blocking socket at its other end."""
    loop = asyncio.get_running_loop()
    server = await loop.create_server(
        lambda: Connection(
            recorder,
            frame_size_max=100,
            close_backlog_size=64 << 20,
            silence_ms=3_000,
            read_size_max=read_size_max,
            closer=closer,
        ),
        "127.0.0.1",
        0,
    )
    other = socket.create_connection(server.sockets[0].getsockname(), timeout=20)
    connection = await recorder.made
    server.close()
    return connection, other


async def test_the_kernel_gives_a_silent_host_up_in_time() -> None:
    """A host that vanished closes nothing: probes and unacknowledged data end the connection after `silence_ms`."""
    recorder = Recorder()
    connection, other = await pair(recorder)
    sock = connection._transport.get_extra_info("socket")  # type: ignore[union-attr]
    tcp = socket.IPPROTO_TCP
    options = (
        socket.TCP_KEEPIDLE,
        socket.TCP_KEEPINTVL,
        socket.TCP_KEEPCNT,
        socket.TCP_USER_TIMEOUT,
    )
    values = [sock.getsockopt(tcp, option) for option in options]
    kept_alive = sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    connection.abort()
    other.close()

    assert (values, kept_alive) == ([1, 1, 3, 3_000], 1)


async def test_final_message_arrives_despite_unread_input() -> None:
    """One that goes on sending after its frame was refused still reads why, and then the end."""
    recorder = Recorder()
    _, other = await pair(recorder)

    def send_and_read() -> bytes:
        other.sendall((101).to_bytes(4, "big") + bytes(300_000))
        heard = b""
        while part := other.recv(100):
            heard += part
        return heard

    heard = await asyncio.to_thread(send_and_read)
    other.close()

    assert (recorder.events, heard) == (
        ["refused"],
        len(b"too large").to_bytes(4, "big") + b"too large",
    )


async def test_flooding_sender_does_not_starve_others() -> None:
    """Each read from a connection is bounded, and all its data still arrives in order.

    Otherwise a few clients that send without pause take all of the leader's time.
    """
    one = (5).to_bytes(4, "big") + b"count"
    greedy, modest = Recorder(), Recorder()
    first, sends_much = await pair(greedy, read_size_max=900)
    second, sends_little = await pair(modest, read_size_max=900)
    sends_much.sendall(one * 5_000)
    sends_little.sendall(one)
    while not modest.events:
        await asyncio.sleep(0)
    meanwhile = len(greedy.events)
    while len(greedy.events) < 5_000:
        await asyncio.sleep(0)
    first.abort()
    second.abort()
    sends_much.close()
    sends_little.close()

    assert (meanwhile <= 200, set(greedy.events)) == (True, {"received 5"})


@pytest.mark.parametrize(("size", "in_one_turn"), [(30, True), (100, False)])
async def test_a_frame_of_a_few_reads_comes_in_one_go(size: int, in_one_turn: bool) -> None:
    """A longer one lets the others have their turns in between."""
    recorder = Recorder()
    connection, other = await pair(recorder, read_size_max=10)
    with patch.object(connection, "_yield_turn", wraps=connection._yield_turn) as rest:
        other.sendall(size.to_bytes(4, "big") + bytes(size))
        while not recorder.events:
            await asyncio.sleep(0)
    connection.abort()
    other.close()

    assert (recorder.events, rest.call_count == 0) == ([f"received {size}"], in_one_turn)


async def test_answer_after_the_final_message_is_dropped() -> None:
    """A response to a connection that was just closed is dropped, without costing other clients their responses."""
    recorder = Recorder()
    connection, other = await pair(recorder)
    connection.send(b"goodbye")
    connection.close()
    connection.send(b"too late")
    connection.close()

    def read() -> bytes:
        heard = b""
        while part := other.recv(100):
            heard += part
        return heard

    heard = await asyncio.to_thread(read)
    connection.abort()
    other.close()

    assert heard == len(b"goodbye").to_bytes(4, "big") + b"goodbye"


@pytest.mark.parametrize("reads", [False, True])
async def test_client_that_never_reads_is_disconnected(
    monkeypatch: pytest.MonkeyPatch, reads: bool
) -> None:
    """A backlog that does not shrink ends the connection; who reads slowly is waited for."""
    monkeypatch.setattr(limits, "UNREAD_MS", 20_000 if reads else 200)
    recorder = Recorder()
    connection, other = await pair(recorder)
    size = 0
    while connection._writable:
        connection.send(bytes(256 << 10))
        size += (256 << 10) + 4

    def read_all() -> int:
        left = size
        while left:
            left -= len(other.recv(min(left, 1 << 20)))
        return left

    if reads:
        assert await asyncio.to_thread(read_all) == 0
        connection.abort()
    async with asyncio.timeout(30):
        await recorder.lost.wait()
    other.close()

    assert recorder.events == ([] if reads else ["unread"])


class BusyRecorder(Recorder):
    """Its loop stands still when the first connection has come about, for longer than the attempt may take."""

    def connected(self, connection: Connection) -> None:
        if not self.events:
            time.sleep(0.2)
        self.events.append("connected")
        if len(self.events) == 3:
            self.lost.set()

    def disconnected(self, connection: Connection) -> None:
        self.events.append("disconnected")


def test_link_closed_while_connecting_is_reported_lost(monkeypatch: pytest.MonkeyPatch) -> None:
    """A link that is closed while it is being established is reported as lost.

    uvloop closes such a connection without a callback. A node that kept sending on it would fail in every iteration of
    its loop.
    """
    monkeypatch.setattr(connections, "CONNECT_TIMEOUT_S", 0.1)

    async def run() -> list[str]:
        recorder = BusyRecorder()
        server = await asyncio.get_running_loop().create_server(asyncio.Protocol, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        link = Link(lambda: f"127.0.0.1:{port}", recorder, tag=1, jitter=lambda: 0.0)
        link.start()
        await recorder.lost.wait()
        await link.stop()
        server.close()
        return recorder.events[:3]

    assert uvloop.run(run()) == ["connected", "disconnected", "connected"]


def test_a_link_leaves_a_frozen_address_of_a_name_for_the_next(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A stale DNS record may lead to a frozen process, which accepts the connection and never answers."""
    monkeypatch.setattr(connections, "ANSWER_TIMEOUT_S", 0.05)
    found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (f"127.0.0.{n}", 0)) for n in (2, 1)]

    async def run() -> None:
        reached = asyncio.Event()

        def accept(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            reached.set()
            writer.close()

        async with await asyncio.start_server(accept, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            with socket.create_server(("127.0.0.2", port)):
                monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
                link = Link(lambda: f"peer.test:{port}", Mock(), tag=1, jitter=lambda: 0.0)
                link.start()
                try:
                    await asyncio.wait_for(reached.wait(), 20)
                finally:
                    await link.stop()

    uvloop.run(run())


def test_unreachable_peer_is_reported() -> None:
    """Each attempt says why it came to nothing: for an operator a member that is down is the first thing to know."""

    async def run() -> type[OSError]:
        failed: asyncio.Future[OSError] = asyncio.get_running_loop().create_future()

        def fail(error: OSError) -> None:
            if not failed.done():
                failed.set_result(error)

        # Nothing listens on the port of a socket that is only bound.
        with socket.socket() as sock:
            sock.bind(("127.0.0.1", 0))
            port = sock.getsockname()[1]
            link = Link(
                lambda: f"127.0.0.1:{port}", Recorder(), tag=1, jitter=lambda: 0.0, failed=fail
            )
            link.start()
            error = await failed
            await link.stop()
        return type(error)

    assert uvloop.run(run()) is ConnectionRefusedError


def test_disconnect_is_reported_once() -> None:
    """It is closed in its turn; what the node still wants of it meanwhile does no harm."""

    async def run() -> list[str]:
        recorder, closed = Recorder(), Mock(wraps=Closer())
        connection, other = await pair(recorder, closer=closed)
        connection.want_input(False)
        other.close()
        connection.want_input(True)
        async with asyncio.timeout(20):
            while not closed.close.called:
                await asyncio.sleep(0)
            connection.want_input(False)
            connection.want_input(True)
            connection.send(b"late")
            await recorder.lost.wait()
        assert closed.close.call_count == 1
        return recorder.events

    assert uvloop.run(run()) == []


def test_mass_disconnect_does_not_starve_other_clients() -> None:
    """Of a thousand connections whose other side is gone, a few are closed in each turn of the loop, and all in the end."""
    closed: list[int] = []
    transports = [Mock(close=partial(closed.append, number)) for number in range(1_000)]

    async def run() -> list[int]:
        closer, seen = Closer(), [0]
        for transport in transports:
            closer.close(transport)
        while len(closed) < len(transports):
            await asyncio.sleep(0)
            seen.append(len(closed))
        return seen

    seen = asyncio.run(run())

    assert closed == [*range(1_000)]
    assert max(after - before for before, after in pairwise(seen)) <= CLOSED_A_TURN
