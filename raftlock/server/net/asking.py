"""Asks a node on its peer port who it is, without blocking the event loop."""

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator, Callable
from typing import cast

from raftlock.replica import handshake
from raftlock.replica.admission.identify import Identifications
from raftlock.replica.effects import IdentifyJob
from raftlock.server.config.addresses import split_advertised
from raftlock.transport.dialer import Dialer
from raftlock.transport.frames import frame
from raftlock.transport.tls import HUNG_UP, why_of
from raftlock_wire.errors import BadFrame
from raftlock_wire.limits import SHARD_FRAME_SIZE_MAX

ANSWER_TIMEOUT_S = 3.0
_NOT_A_PEER_PORT = "it is not the peer port of a node"


class NoAnswer(Exception):
    """A node could not be asked. The text says why."""


class Conversation:
    """One connection to a peer port, so that all answers come from the same process."""

    def __init__(self, transport: asyncio.WriteTransport, reader: asyncio.StreamReader) -> None:
        self._transport, self._reader = transport, reader

    async def ask[T](self, question: handshake.FirstFrame, expected: type[T]) -> T:
        """Send a handshake request, and return its answer."""
        self._transport.write(frame(handshake.encode(question)))
        size = int.from_bytes(await self._reader.readexactly(4), "big")
        if size > SHARD_FRAME_SIZE_MAX:
            raise NoAnswer(_NOT_A_PEER_PORT)
        answer = handshake.decode(await self._reader.readexactly(size))
        if not isinstance(answer, expected):
            raise NoAnswer(_NOT_A_PEER_PORT)
        return answer


@contextlib.asynccontextmanager
async def conversation(
    dialer: Dialer, address: str, tls: ssl.SSLContext | None
) -> AsyncIterator[Conversation]:
    """Connect to a peer port. Raise NoAnswer for any failure, or if the block outlasts `ANSWER_TIMEOUT_S`."""
    reader = asyncio.StreamReader()
    try:
        async with asyncio.timeout(ANSWER_TIMEOUT_S):
            transport = await dialer.connect(
                lambda: asyncio.StreamReaderProtocol(reader), address, tls
            )
            writer = cast("asyncio.WriteTransport", transport)
            try:
                yield Conversation(writer, reader)
            finally:
                writer.abort()
    except (asyncio.IncompleteReadError, ConnectionResetError) as error:
        hint = "is it a peer port, with the same TLS settings and release as this node?"
        # The reader keeps the error, whose traceback would keep the reader: a cycle, which a node never collects.
        raise NoAnswer(f"{HUNG_UP} ({hint})") from error.with_traceback(None)
    except OSError as error:
        raise NoAnswer(why_of(error)) from error.with_traceback(None)
    except BadFrame as error:
        raise NoAnswer(_NOT_A_PEER_PORT) from error


async def identify(address: str, tls: ssl.SSLContext | None) -> handshake.BootstrapTell | str:
    """Return the identity of the node at a peer address that a client named, or why there is none."""
    try:
        split_advertised(address)
    except ValueError as error:
        return f"it {error}"
    try:
        # A new dialer, because each remembers every host that it was given.
        async with conversation(Dialer(), address, tls) as node:
            return await node.ask(None, handshake.BootstrapTell)
    except NoAnswer as error:
        return str(error)


class Identifier:
    """Runs the replica's `IdentifyJob`s. The replica bounds their number."""

    def __init__(self, tls: Callable[[], ssl.SSLContext | None], wake: Callable[[], None]) -> None:
        self._tls, self._wake = tls, wake
        self._tasks: set[asyncio.Task[None]] = set()

    def submit(self, job: IdentifyJob, waiting: Identifications) -> None:
        """Start a job, which ends within `ANSWER_TIMEOUT_S`."""
        task = asyncio.create_task(self._run(job, waiting))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _run(self, job: IdentifyJob, waiting: Identifications) -> None:
        waiting.done(job, await identify(job.peer_address, self._tls()))
        self._wake()
