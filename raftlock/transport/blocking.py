"""Blocking connections, for threads and commands that make one request at a time."""

import contextlib
import socket
import ssl
from collections.abc import Iterator

from raftlock.transport.resolver import system_lookup


def addresses_of(host: str) -> list[str]:
    """Return the addresses of a host. Raise OSError."""
    with _resolving(host):
        return system_lookup(host)


@contextlib.contextmanager
def _resolving(host: str) -> Iterator[None]:
    try:
        yield
    except UnicodeError as error:
        # IDNA encoding failed: the name has an empty label, or one of more than 63 bytes.
        raise OSError(f"{host} cannot be resolved: {error}") from error


def connect(
    endpoint: str, *, timeout_s: float, tls: ssl.SSLContext | None = None, at: str | None = None
) -> socket.socket:
    """Connect to host:port, or raise OSError. `timeout_s` also applies to later reads and writes.

    `at` selects one of the host's addresses. The certificate is still verified against the host.
    """
    host, _, port = endpoint.rpartition(":")
    host = host.strip("[]")
    with _resolving(host):
        sock = socket.create_connection((at or host, int(port)), timeout=timeout_s)
    if tls is None:
        return sock
    try:
        return tls.wrap_socket(sock, server_hostname=host)
    except BaseException:
        sock.close()
        raise


def interrupt(sock: socket.socket) -> None:
    """Make another thread's reads and writes on a socket fail. Raise OSError if not connected."""
    # Not `sock.shutdown`: on an SSLSocket it drops the TLS state, and the other thread would then
    # read ciphertext.
    socket.socket.shutdown(sock, socket.SHUT_RDWR)


def receive(sock: socket.socket, count: int) -> bytes:
    """Read exactly `count` bytes. Raise OSError, also if the connection closes first."""
    data = bytearray()
    while len(data) < count:
        part = sock.recv(count - len(data))
        if not part:
            raise ConnectionResetError("the connection was closed")
        data += part
    return bytes(data)
