"""A listener for TLS or proxied connections. It accepts few in each loop iteration, so a burst causes no stall."""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import Callable, Coroutine
from functools import partial

from raftlock.transport.connections import LINGER_S
from raftlock.transport.hosts import NOBODY, Networks
from raftlock.transport.proxies import BadHeader, Header, Proxied, read_header
from raftlock.transport.tls import why_of
from raftlock_wire import limits

ACCEPT_RETRY_S = 0.1
"""The delay after a failed accept, such as when file descriptors run out."""


class PacedPort:
    """Listens, and passes on each connection whose handshake succeeds.

    A handshake takes a millisecond or more of CPU time. `asyncio.Server` would serve all pending
    ones before anything else, so a leader whose clients reconnect together would miss its
    heartbeats. It also does not report failed handshakes.
    """

    def __init__(
        self,
        context: Callable[[], ssl.SSLContext | None],
        incoming: Callable[[], asyncio.BaseProtocol],
        refused: Callable[[str, str], None],
        *,
        handshakes_max: int,
        accepts_max: int = 1,
        proxies: Networks = NOBODY,
        bad_header: Callable[[str, str], None] | None = None,
    ) -> None:
        """`refused` is called with the address and the reason of each failed handshake.

        At most `handshakes_max` run at once, and `accepts_max` begin in one iteration. Other connections
        wait in the listen backlog. Those from `proxies` may begin with a PROXY protocol header, and
        `bad_header` is told of invalid ones.
        """
        self._accepts_max = accepts_max
        self._proxies = proxies
        self._bad_header = bad_header or refused
        self._context = context
        self._incoming = incoming
        self._refused = refused
        self._tasks: set[asyncio.Task[None]] = set()
        self._handshake_slots = asyncio.Semaphore(handshakes_max)

    def listen(self, sockets: list[socket.socket], *, backlog: int) -> None:
        """Start listening on sockets that are bound, and close them in the end."""
        for listener in sockets:
            listener.listen(backlog)
            listener.setblocking(False)
            self._begin(self._accept(listener))

    def close(self) -> None:
        """Stop listening and abandon the handshakes in progress, on the next loop iteration."""
        for task in self._tasks:
            task.cancel()

    def _begin(self, work: Coroutine[None, None, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _accept(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        with listener:
            while True:
                pause_s = 0.0
                for accepted in range(self._accepts_max):
                    await self._handshake_slots.acquire()
                    try:
                        # uvloop's `sock_accept` always waits for the next iteration.
                        caller, _ = (
                            listener.accept() if accepted else await loop.sock_accept(listener)
                        )
                    except OSError as error:
                        self._handshake_slots.release()
                        pause_s = 0 if isinstance(error, BlockingIOError) else ACCEPT_RETRY_S
                        break
                    caller.setblocking(False)
                    self._begin(self._handshake(caller))
                await asyncio.sleep(pause_s)

    async def _handshake(self, caller: socket.socket) -> None:
        address = "unknown"
        try:
            host, port, *_ = caller.getpeername()
            address = f"{host}:{port}"
            header = await self._header(caller, address) if host in self._proxies else Header(0)
            if header is None:
                caller.close()
                return
            address = header.address or address
            await self._connect(caller, partial(self._protocol, header.address))
        except OSError as error:
            self._refused(address, why_of(error))
            with contextlib.suppress(OSError):
                caller.close()
        finally:
            self._handshake_slots.release()

    async def _header(self, caller: socket.socket, address: str) -> Header | None:
        """Return None if the connection is to be closed."""
        try:
            async with asyncio.timeout(limits.HELLO_TIMEOUT_MS / 1_000):
                return await read_header(caller)
        except BadHeader as error:
            self._bad_header(address, f"invalid PROXY protocol header: {error}")
        except TimeoutError:
            why = f"no PROXY protocol header or request within {limits.HELLO_TIMEOUT_MS} ms"
            self._bad_header(address, why)
        except ConnectionError:
            # This is how a TCP health check ends.
            pass
        return None

    async def _connect(
        self, caller: socket.socket, protocol: Callable[[], asyncio.BaseProtocol]
    ) -> None:
        loop, context = asyncio.get_running_loop(), self._context()
        if context is None:
            await loop.connect_accepted_socket(protocol, caller)
        else:
            await loop.connect_accepted_socket(
                protocol,
                caller,
                ssl=context,
                ssl_handshake_timeout=limits.HELLO_TIMEOUT_MS / 1_000,
                ssl_shutdown_timeout=LINGER_S,
            )

    def _protocol(self, stated_address: str) -> asyncio.BaseProtocol:
        protocol = self._incoming()
        if isinstance(protocol, Proxied):
            protocol.stated_address = stated_address
        return protocol
