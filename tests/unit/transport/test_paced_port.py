"""A port that speaks TLS: who comes through, whose name is known, and who is told nothing."""

import asyncio
import errno
import hashlib
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import uvloop

from raftlock.transport import paced_port
from raftlock.transport.connections import Connection
from raftlock.transport.paced_port import PacedPort
from raftlock.transport.tls import called, shown_name, why_of
from raftlock_wire import limits
from tests.pem import Signer
from tests.unit.transport.test_connections import Recorder

HOST = "127.0.0.1"


class Opened:
    """A port on loopback, and what it was told."""

    def __init__(self, folder: Path) -> None:
        self.signer = Signer(folder, "s")
        self.recorder = Recorder()
        self.refused: asyncio.Queue[str] = asyncio.Queue()
        self.number = self.read_size_max = 0

    def incoming(self) -> Connection:
        """Make the protocol of a caller."""
        return Connection(
            self.recorder,
            frame_size_max=100,
            close_backlog_size=4 << 20,
            silence_ms=30_000,
            read_size_max=self.read_size_max,
            send_buffer_size=limits.CLIENT_SEND_BUFFER_SIZE,
        )

    async def call(
        self, tls: ssl.SSLContext | None
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect."""
        return await asyncio.open_connection(HOST, self.number, ssl=tls)

    def call_blocking(self) -> ssl.SSLSocket:
        """Connect as ann, who reads when she is told to."""
        sock = socket.create_connection((HOST, self.number))
        return self.signer.caller("ann").wrap_socket(sock, server_hostname=HOST)


@asynccontextmanager
async def opened(folder: Path, *, handshakes_max: int = 100) -> AsyncIterator[Opened]:
    """Listen on a free port, for callers with a certificate."""
    made = Opened(folder)
    context = called(*made.signer.sign("node", HOST), callers=[made.signer.ca])
    port = PacedPort(
        lambda: context,
        made.incoming,
        lambda _, why: made.refused.put_nowait(why),
        handshakes_max=handshakes_max,
    )
    listener = socket.create_server((HOST, 0))
    made.number = listener.getsockname()[1]
    port.listen([listener], backlog=100)
    try:
        yield made
    finally:
        port.close()
        await asyncio.sleep(0)


@pytest.mark.parametrize("accepts_max", [1, 4])
def test_an_iteration_accepts_a_bounded_number_of_connections(accepts_max: int) -> None:
    accepted: list[int] = []

    def context() -> None:
        accepted[-1] += 1
        raise OSError("no handshake is needed")

    async def main() -> None:
        port = PacedPort(
            context, asyncio.Protocol, lambda *_: None, handshakes_max=99, accepts_max=accepts_max
        )
        port.listen([listener], backlog=100)
        while sum(accepted) < 10:
            accepted.append(0)
            await asyncio.sleep(0)
        port.close()

    with ExitStack() as stack:
        listener = socket.create_server((HOST, 0))
        for _ in range(10):
            stack.enter_context(socket.create_connection(listener.getsockname()))
        uvloop.run(main())

    assert max(accepted) == accepts_max


async def test_final_message_arrives_despite_unread_input(tmp_path: Path) -> None:
    """As without TLS: who goes on sending after its frame was refused still reads why, and then the end."""
    async with opened(tmp_path) as port:
        reader, writer = await port.call(port.signer.caller("ann"))
        writer.write((101).to_bytes(4, "big") + bytes(300_000))
        heard = await reader.read()
        writer.close()
        await port.recorder.lost.wait()

    assert heard == len(b"too large").to_bytes(4, "big") + b"too large"
    assert (await port.recorder.made).principal == "ann"


async def test_silent_handshake_delays_others_only_briefly(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With every place taken by a silent caller the next one is let in when that is given up."""
    monkeypatch.setattr(limits, "HELLO_TIMEOUT_MS", 200)
    async with opened(tmp_path, handshakes_max=1) as port:
        _, silent = await port.call(None)
        _, writer = await port.call(port.signer.caller("ann"))
        why = await port.refused.get()
        for one in (writer, silent):
            one.close()
        await port.recorder.lost.wait()

    assert "handshake" in why


async def test_only_a_client_that_never_reads_is_disconnected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What lies in the buffer behind TLS goes down with each read, although what is counted before it does not."""
    monkeypatch.setattr(limits, "UNREAD_MS", 3_600_000)
    async with opened(tmp_path) as port:
        caller = await asyncio.to_thread(port.call_blocking)
        connection = await port.recorder.made
        for _ in range(3):
            connection.send(bytes(1 << 20))
        drained = connection._drained()
        with caller:
            # TCP reopens a closed window only after several reads. Half a frame is enough.
            for _ in range(32):
                await asyncio.to_thread(caller.recv, 16 << 10)
            assert connection._drained() > drained
            monkeypatch.setattr(limits, "UNREAD_MS", 200)
            connection.pause_writing()
            async with asyncio.timeout(60):
                await port.recorder.lost.wait()

    assert port.recorder.events == ["unread"]


async def test_paused_connection_buffers_no_more_input(tmp_path: Path) -> None:
    """Where reading is paused the system keeps what comes, and then the caller has to."""
    async with opened(tmp_path) as port:
        port.read_size_max = limits.CLIENT_READ_SIZE_MAX
        _, writer = await port.call(port.signer.caller("ann"))
        connection = await port.recorder.made
        connection.want_input(False)
        transport: Any = connection._transport
        while transport.get_read_buffer_size() < limits.CLIENT_READ_SIZE_MAX:
            writer.write(bytes(1_000))
            await asyncio.sleep(0.001)
        kept = transport.get_read_buffer_size()
        writer.write(bytes(100_000))
        await asyncio.sleep(0.1)
        kept_later = transport.get_read_buffer_size()
        writer.transport.abort()
        connection.abort()

    assert kept_later == kept


async def test_hang_up_frees_the_descriptor_without_waiting_for_the_peer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its last words arrive, and its descriptor is free although it never says goodbye: others may need it."""
    monkeypatch.setattr(paced_port, "LINGER_S", 3_600)
    async with opened(tmp_path) as port:
        caller = await asyncio.to_thread(port.call_blocking)
        connection = await port.recorder.made
        connection.send(b"full")
        connection.hang_up()
        with caller:
            heard = await asyncio.to_thread(caller.recv, 8)
            async with asyncio.timeout(60):
                await port.recorder.lost.wait()

    assert heard == len(b"full").to_bytes(4, "big") + b"full"


class Shown:
    """The transport of somebody who has shown a certificate."""

    def __init__(self, certificate: dict[str, Any] | None) -> None:
        ssl_object = SimpleNamespace(
            getpeercert=lambda binary_form: b"der" if binary_form else None
        )
        self._extra = {"peercert": certificate, "ssl_object": ssl_object}

    def get_extra_info(self, name: str) -> Any:
        """See asyncio.BaseTransport."""
        return self._extra[name]


@pytest.mark.parametrize(
    ("certificate", "name"),
    [
        (None, ""),
        ({"subject": ((("organizationName", "o"),), (("commonName", "ann"),))}, "ann"),
        (
            {
                "subject": ((("organizationName", "o"),),),
                "subjectAltName": (("DirName", ()), ("URI", "spiffe://here/billing")),
            },
            "spiffe://here/billing",
        ),
        (
            {"subjectAltName": (("othername", "<unsupported>"), ("email", "ann@here"))},
            "ann@here",
        ),
        ({"subjectAltName": (("URI", "x" * 257),)}, f"sha256:{hashlib.sha256(b'der').hexdigest()}"),
    ],
)
def test_certificate_gives_the_principal(certificate: dict[str, Any] | None, name: str) -> None:
    """By its common name, by an alternative one, and where neither fits by itself: never two bearers alike."""
    assert shown_name(Shown(certificate)) == name  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("error", "why"),
    [
        (ConnectionResetError(), "it closed the connection"),
        (ssl.SSLZeroReturnError(6, "TLS/SSL connection has been closed (EOF)"), "it closed the connection"),
        (TimeoutError("_ssl.c:975: The handshake operation timed out"), "it did not answer in time"),
        (TimeoutError(errno.ETIMEDOUT, "x"), "Connection timed out"),
        (socket.gaierror(8, "Name or service not known"), "Name or service not known"),
        (ConnectionRefusedError(errno.ECONNREFUSED, "Connect call failed ('::1', 1)"), "Connection refused"),
    ],
)  # fmt: skip
def test_tls_failure_has_a_readable_reason(error: OSError, why: str) -> None:
    """Without numbers, and never as nothing: a caller that only connects and leaves stands in the log, too."""
    assert why_of(error) == why
