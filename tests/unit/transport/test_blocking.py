"""Blocking connections: what a thread reads from one that another thread ends."""

import socket
import threading
from pathlib import Path

import pytest

from raftlock.transport.blocking import connect, interrupt, receive
from raftlock.transport.tls import called
from tests.pem import Signer

HOST = "127.0.0.1"


def test_interrupted_read_returns_no_ciphertext(tmp_path: Path) -> None:
    """What has come already is read as what it is, or not at all."""
    signer = Signer(tmp_path, "s")
    context = called(*signer.sign("node", HOST))
    read = threading.Event()

    def serve() -> None:
        with context.wrap_socket(listening.accept()[0], server_side=True) as caller:
            caller.sendall(b"1234")
            caller.sendall(b"5678")
            read.wait(60)

    with socket.create_server((HOST, 0)) as listening:
        server = threading.Thread(target=serve)
        server.start()
        endpoint = f"{HOST}:{listening.getsockname()[1]}"
        with connect(endpoint, timeout_s=20, tls=signer.caller("ann")) as sock:
            assert receive(sock, 5) == b"12345"
            interrupt(sock)
            assert receive(sock, 3) == b"678"
            # A broken pipe where OpenSSL tries to tell the other side of the sudden end.
            with pytest.raises((ConnectionResetError, BrokenPipeError)):
                receive(sock, 1)
        read.set()
        server.join()


@pytest.mark.parametrize("host", ["node1..example", "n" * 64])
def test_unencodable_host_name_is_a_resolution_error(host: str) -> None:
    """Python calls it a ValueError, which would end a thread that calls one member after the other."""
    with pytest.raises(OSError, match=f"{host} cannot be resolved: "):
        connect(f"{host}:7411", timeout_s=1)
