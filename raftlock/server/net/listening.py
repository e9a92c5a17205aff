"""The ports of a node: one that cannot be had is named by its field."""

import asyncio
import os
import ssl
from collections.abc import Callable
from typing import Protocol

from raftlock.server.runtime.rlimit import file_limit, handshakes_max
from raftlock.transport.tls_port import TlsPort

LISTEN_BACKLOG = 4_096


class Listener(Protocol):
    """A port that is open."""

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
) -> Listener:
    """Listen. Raise OSError that names the configuration's field, the address and the reason.

    `refused` is told the address of who comes through no TLS handshake, and why.
    """
    try:
        if tls() is not None:
            tls_port = TlsPort(tls, incoming, refused, handshakes_max=handshakes_max(file_limit()))
            await tls_port.listen(host, port, backlog=LISTEN_BACKLOG)
            return tls_port
        loop = asyncio.get_running_loop()
        return await loop.create_server(incoming, host, port, backlog=LISTEN_BACKLOG)
    except OSError as error:
        # The number alone is meant for programs, and the text of a failed bind repeats it.
        said = error.strerror or str(error)
        why = os.strerror(error.errno) if error.errno and error.errno > 0 else said
        raise OSError(f"{field}: cannot listen on {host}:{port}: {why}") from error
