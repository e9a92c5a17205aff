"""Idle clients that each have a connection and a session, as the client libraries do.

Each node's clients are in a process of their own, because a node may use as many descriptors as one
process can open.
"""

import asyncio
import contextlib
import gc
import multiprocessing
import socket
import ssl
from collections.abc import Iterator
from itertools import chain
from multiprocessing.connection import Connection
from typing import Any

import uvloop

from bench.clients.pacing import paced
from bench.loads.idle import SESSION_TTL_MS
from bench.report.results import BenchError
from bench.stats.rounds import shares
from raftlock.client.arguments import host_and_port
from raftlock.loadgen.connection import LeanConnection
from raftlock.server.runtime.rlimit import raise_file_limit
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status

OPENERS = 32
"""Connections that are made at one time, each from an address of its own. One address has ports for
28,000, and the kernel takes a millisecond to find each of the second half."""
_KEEP_ALIVE, _OK, _ROUTES_LOST = int(Op.KEEP_ALIVE), int(Status.OK), int(Event.ROUTES_LOST)


class Idlers:
    """The handle of a process with the clients of one node."""

    def __init__(self, pipe: Connection) -> None:
        self._pipe = pipe

    def keep_alive(self, every_s: float | None) -> int:
        """Set each client's keep-alive interval, or stop with None. Return the successful ones so far."""
        self._pipe.send(every_s)
        return _answer(self._pipe)


@contextlib.contextmanager
def idlers(
    endpoint: str, count: int, ca_file: str | None = None, access_key: str | None = None
) -> Iterator[Idlers]:
    """Connect `count` clients for the duration of the block. They send nothing until they are told to."""
    context = multiprocessing.get_context("spawn")
    ours, theirs = context.Pipe()
    arguments = (theirs, endpoint, count, ca_file, access_key)
    process = context.Process(target=_main, args=arguments, daemon=True)
    with ours:
        with theirs:
            process.start()
        try:
            _answer(ours)
            yield Idlers(ours)
        finally:
            process.kill()
            process.join()


def _answer(pipe: Connection) -> int:
    try:
        answer: int | str = pipe.recv()
    except EOFError:
        answer = "their process has ended"
    if isinstance(answer, str):
        raise BenchError(f"the idle clients failed: {answer}")
    return answer


class _Idler(LeanConnection):
    session_ttl_ms = SESSION_TTL_MS
    """The longest, because a node's clients are silent while another's are measured."""

    def __init__(self) -> None:
        super().__init__()
        self.successes = 0
        self._waiting = False

    def beat(self) -> None:
        if not self._waiting:
            self._waiting = True
            self.send([(_KEEP_ALIVE, 1, self.session)])

    def answered(self, messages: list[tuple[Any, ...]]) -> None:
        for message in messages:
            if message[0]:
                self._waiting = False
                self.successes += message[1] == _OK
                if not message[2]:
                    self._waiting = True
                    self.repeat((_KEEP_ALIVE, 1, self.session))
            elif message[1] == _ROUTES_LOST:
                self.beat()


def _main(
    pipe: Connection, endpoint: str, count: int, ca_file: str | None, key: str | None
) -> None:
    raise_file_limit(count, tls=False)
    gc.disable()
    tls = ssl.create_default_context(cafile=ca_file) if ca_file else None

    async def connect(source: str, number: int) -> list[_Idler]:
        loop, clients = asyncio.get_running_loop(), [_Idler() for _ in range(number)]
        host, port = host_and_port(endpoint)
        for client in clients:
            client.access_key = key
            sock = socket.socket()
            sock.setblocking(False)
            sock.setsockopt(socket.IPPROTO_IP, socket.IP_BIND_ADDRESS_NO_PORT, 1)
            sock.bind((source, 0))
            await loop.sock_connect(sock, (host, port))
            name = host if tls else None
            await loop.create_connection(lambda: client, sock=sock, ssl=tls, server_hostname=name)  # noqa: B023
        await asyncio.gather(*(client.opened for client in clients))
        return clients

    async def serve() -> None:
        parts = shares(count, min(count, OPENERS))
        opening = [connect(f"127.0.0.{2 + n}", part) for n, part in enumerate(parts)]
        clients = list(chain.from_iterable(await asyncio.gather(*opening)))
        pipe.send(0)
        every_s: float | None = None
        beating = None
        while True:
            earlier, every_s = every_s, await asyncio.to_thread(pipe.recv)
            if every_s != earlier:
                if beating is not None:
                    beating.cancel()
                beating = asyncio.create_task(beat(clients, every_s)) if every_s else None
            pipe.send(sum(client.successes for client in clients))

    async def beat(clients: list[_Idler], every_s: float) -> None:
        async for numbers in paced(count / every_s):
            for number in numbers:
                clients[number % count].beat()

    try:
        uvloop.run(serve())
    except EOFError:
        pass
    except OSError as error:
        pipe.send(f"{error!r}; --connections may exceed what the node accepts")
