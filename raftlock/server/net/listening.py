"""Opens a listening port, with or without TLS."""

import asyncio
import os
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
    """Listen, or raise an OSError that names the setting, the address and the reason.

    `refused` is called with the remote address and the reason when a TLS handshake fails, and
    `bad_header` likewise when one of the trusted `proxies` sends an invalid PROXY protocol header.
    """
    try:
        if tls() is not None or proxies:
            paced_port = PacedPort(
                tls,
                incoming,
                refused,
                handshakes_max=handshakes_max(file_limit()),
                proxies=proxies,
                bad_header=bad_header,
            )
            await paced_port.listen(host, port, backlog=LISTEN_BACKLOG)
            return paced_port
        loop = asyncio.get_running_loop()
        return await loop.create_server(incoming, host, port, backlog=LISTEN_BACKLOG)
    except OSError as error:
        # asyncio's message for a failed bind repeats the errno and the address.
        message = error.strerror or str(error)
        why = os.strerror(error.errno) if error.errno and error.errno > 0 else message
        raise OSError(f"{field}: cannot listen on {host}:{port}: {why}") from error


async def check_free(field: str, host: str, port: int) -> None:
    """Raise an OSError like `listen` unless another process could listen at this address."""
    listener = await listen(
        field, host, port, asyncio.Protocol, tls=lambda: None, refused=lambda _address, _why: None
    )
    listener.close()
