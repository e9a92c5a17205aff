"""Opens a listening port, with or without TLS."""

import asyncio
import contextlib
import errno
import socket
import ssl
from collections.abc import Callable
from typing import Protocol

from raftlock.server.runtime.rlimit import file_limit, handshakes_max
from raftlock.transport.hosts import NOBODY, Networks
from raftlock.transport.paced_port import PacedPort

LISTEN_BACKLOG = 4_096


class Listener(Protocol):
    """A listening port."""

    def close(self) -> None:
        """Stop listening."""


async def listen(
    field: str,
    host: str,
    port: int,
    incoming: Callable[[], asyncio.BaseProtocol],
    *,
    tls: Callable[[], ssl.SSLContext | None],
    refused: Callable[[str, str], None],
    proxies: Networks = NOBODY,
    bad_header: Callable[[str, str], None] | None = None,
) -> Listener:
    """Listen, or raise an OSError that names the setting, the address and the reason. See `serve_on`."""
    sockets = await asyncio.to_thread(bind, field, host, port)
    return await serve_on(
        sockets, incoming, tls=tls, refused=refused, proxies=proxies, bad_header=bad_header
    )


def bind(field: str, host: str, port: int) -> list[socket.socket]:
    """Return a socket for each of a host's addresses. Raise an OSError like `listen`."""
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        with contextlib.ExitStack() as stack:
            sockets = []
            for family, address in dict.fromkeys((one[0], one[4]) for one in found):
                try:
                    sockets.append(one := stack.enter_context(socket.socket(family)))
                except OSError as error:
                    # `localhost` resolves to ::1 even on a system without IPv6.
                    if error.errno != errno.EAFNOSUPPORT or len(found) == 1:
                        raise
                    continue
                one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                if family == socket.AF_INET6:
                    one.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
                # With port 0, all addresses get the one that the first was given.
                one.bind((address[0], port or sockets[0].getsockname()[1], *address[2:]))
            stack.pop_all()
    except OSError as error:
        raise _cannot_listen(field, host, port, error) from error
    return sockets


def _cannot_listen(field: str, host: str, port: int, error: OSError) -> OSError:
    return OSError(f"{field}: cannot listen on {host}:{port}: {error.strerror or error}")


def listen_shared(field: str, host: str, port: int, count: int) -> list[list[socket.socket]]:
    """Listen `count` times on one port, whose connections the kernel then spreads evenly. Raise like `listen`."""
    groups = [first := bind(field, host, port)]
    try:
        # The first sockets get SO_REUSEPORT only once they listen, so they never join another program's port.
        for one in first:
            one.listen(LISTEN_BACKLOG)
            one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, count > 1)
        for _ in range(count - 1):
            groups.append(
                [
                    socket.create_server(
                        one.getsockname(),
                        family=one.family,
                        backlog=LISTEN_BACKLOG,
                        reuse_port=True,
                    )
                    for one in first
                ]
            )
    except OSError as error:
        for group in groups:
            for one in group:
                one.close()
        raise _cannot_listen(field, host, port, error) from error
    return groups


class _Servers(list[asyncio.Server]):
    def close(self) -> None:
        for server in self:
            server.close()


async def serve_on(
    sockets: list[socket.socket],
    incoming: Callable[[], asyncio.BaseProtocol],
    *,
    tls: Callable[[], ssl.SSLContext | None],
    refused: Callable[[str, str], None],
    proxies: Networks = NOBODY,
    bad_header: Callable[[str, str], None] | None = None,
    accepts_max: int = 1,
) -> Listener:
    """Accept connections on sockets that are bound.

    `refused` is called with the remote address and the reason when a TLS handshake fails, and
    `bad_header` likewise when one of the trusted `proxies` sends an invalid PROXY protocol header.
    """
    if tls() is None and not proxies:
        serve = asyncio.get_running_loop().create_server
        return _Servers(
            [await serve(incoming, sock=one, backlog=LISTEN_BACKLOG) for one in sockets]
        )
    paced_port = PacedPort(
        tls,
        incoming,
        refused,
        handshakes_max=handshakes_max(file_limit()),
        accepts_max=accepts_max,
        proxies=proxies,
        bad_header=bad_header,
    )
    paced_port.listen(sockets, backlog=LISTEN_BACKLOG)
    return paced_port
