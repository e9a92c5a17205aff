"""Blocking connections, for threads and commands that ask one thing at a time."""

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
        # No name can be written so: an empty part between two dots, or one of more than 63 bytes.
        raise OSError(f"{host} cannot be resolved: {error}") from error


def connect(
    endpoint: str, *, timeout_s: float, tls: ssl.SSLContext | None = None, at: str | None = None
) -> socket.socket:
    """Connect to host:port; `timeout_s` holds for each later read and write, too. Raise OSError.

    `at` chooses one of the host's addresses. The certificate is still checked against the host.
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
    """End a connection that another thread uses: its reads and writes fail. Raise OSError where there is none."""
    # Not `sock.shutdown`: with TLS that takes the keys away, and the other thread would read what is enciphered.
    socket.socket.shutdown(sock, socket.SHUT_RDWR)


def receive(sock: socket.socket, count: int) -> bytes:
    """Read exactly so many bytes. Raise OSError, also when the other side closes before."""
    data = bytearray()
    while len(data) < count:
        part = sock.recv(count - len(data))
        if not part:
            raise ConnectionResetError("the connection was closed")
        data += part
    return bytes(data)
