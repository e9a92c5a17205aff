"""The Redis port: its connections, the bounds on what they buffer, and its metrics."""

import asyncio
import contextlib
import logging
import time
from collections import Counter, defaultdict
from itertools import count

from raftlock.gateways.backend import Backend
from raftlock.gateways.net.guard import Guard, Guarded, Guards
from raftlock.gateways.net.memory import Memory
from raftlock.gateways.redis.replies import ReplyError
from raftlock.gateways.redis.resp import WORD_SIZE, BadInput, Parser, Response, encode
from raftlock.gateways.redis.scripts import ScriptCache, ScriptQueue
from raftlock.gateways.redis.session import KNOWN, Session
from raftlock.telemetry import logs
from raftlock.telemetry.histogram import DURATION_US, Histogram
from raftlock.telemetry.metrics import REDIS_REASONS
from raftlock.telemetry.samples import Samples
from raftlock.transport.connections import LINGER_S

log = logging.getLogger("raftlock.redis")

PIPELINE_SIZE_MAX = 1 << 20
"""A connection's unanswered input. Reading never pauses, because that would hide a hang-up from the commands that wait."""
MEMORY_SIZE_MAX = 64 << 20
"""The input and output of all connections."""
STALL_TIMEOUT_S = 10
"""For the rest of a command, and for a client that does not read its replies."""
STOP_TIMEOUT_S = 3.0
RESULTS = ("ok", "unknown", "tryagain", "unsupported", "locked", "quota", "noauth", "noperm", "wrongpass", "noscript")  # fmt: skip
"""The labels of commands, besides "err". A script can make up any other code."""


class RedisServer:
    """Serves a worker's Redis port."""

    def __init__(self, backend: Backend, connections_max: int) -> None:
        self._backend = backend
        self._cache, self._queue, self._numbers = ScriptCache(), ScriptQueue(), count(1)
        self._guards = Guards(self._connection, self.refused, connections_max, "Redis")
        self.incoming = self._guards.incoming
        self.memory = Memory(MEMORY_SIZE_MAX)
        self.running: set[asyncio.Task[None]] = set()
        self.is_stopping = False
        self._answered: Counter[tuple[str, ...]] = Counter()
        self._durations: dict[str, Histogram] = defaultdict(lambda: Histogram(DURATION_US))
        self._refusals = dict.fromkeys(REDIS_REASONS, 0)

    def _connection(self, guard: Guard) -> Connection:
        session = Session(self._backend, guard, self._cache, self._queue, next(self._numbers))
        return Connection(guard, self, session)

    def refused(self, address: str, reason: str, why: str) -> None:
        """Count and log a connection that was refused or dropped."""
        self._refusals[reason] += 1
        self._backend.warn("client_refused", address=address, reason=reason, why=why)

    async def stop(self) -> None:
        """Let the commands in progress finish, and close the connections, so that their clients move on."""
        self.is_stopping = True
        if self.running:
            await asyncio.wait(self.running, timeout=STOP_TIMEOUT_S)
        await self._guards.close()

    def count(self, name: bytes, reply: Response, took_s: float) -> None:
        """Record a command that was answered."""
        command = name.decode().lower() if name.upper() in KNOWN else "other"
        result = str(reply).partition(" ")[0].lower() if isinstance(reply, ReplyError) else "ok"
        self._answered[command, result if result in RESULTS else "err"] += 1
        self._durations[command].observe(int(took_s * 1e6))

    def samples(self) -> Samples:
        """Return the port's metrics."""
        return {
            "raftlock_redis_commands_total": dict(self._answered),
            "raftlock_redis_command_duration_seconds": {
                (command,): (histogram, 1e-6) for command, histogram in self._durations.items()
            },
            "raftlock_redis_connections": {(): len(self._guards)},
            "raftlock_redis_connections_refused_total": {
                (reason,): total for reason, total in self._refusals.items()
            },
        }


class Connection(Guarded):
    """Serves one command at a time. A hang-up cancels it, and discards those that follow."""

    expects_headers = False

    def __init__(self, guard: Guard, server: RedisServer, session: Session) -> None:
        super().__init__(guard)
        self._server = server
        self._session = session
        self._parser = Parser()
        self._task: asyncio.Task[None] | None = None
        self._writable = asyncio.Event()
        self._writable.set()
        self._is_over = False
        self._held_size = 0
        """The memory of the command in progress and of the transaction."""

    def data_received(self, data: bytes) -> None:
        """See asyncio.Protocol."""
        if self._is_over:
            return
        self._parser.unparsed += data
        if self._parser.size > PIPELINE_SIZE_MAX:
            why = f"more than {PIPELINE_SIZE_MAX} bytes of commands are unanswered; send fewer at a time"
            self._fail("pipeline", why)
        elif self._task is None:
            self._task = asyncio.create_task(self._serve())
            self._server.running.add(self._task)
            self._task.add_done_callback(self._server.running.discard)
        self._report()

    async def _serve(self) -> None:
        guard, server = self.guard, self._server
        try:
            while not server.is_stopping and (command := self._parser.next()) is not None:
                guard.on_deadline = None
                if command:
                    await self._answer(command)
                if self._session.has_quit:
                    self._end()
                if not self._writable.is_set():
                    self._drop_later("unread", "it does not read its replies")
                    await self._writable.wait()
                    guard.on_deadline = None
                elif self._parser.unparsed:
                    await asyncio.sleep(0)
        except BadInput as error:
            self._fail("bad_resp", str(error))
        except Exception:  # noqa: BLE001
            logs.event(log, "redis_failed", level=logging.ERROR, exc_info=True)
            self._send(ReplyError("UNKNOWN this is a bug in raftlock; see redis_failed in its log"))
            self._end()
        self._task = None
        if server.is_stopping:
            self._end()
        elif self._parser.size and guard.on_deadline is None:
            self._drop_later("slow", f"a command took more than {STALL_TIMEOUT_S} s to arrive")

    async def _answer(self, command: list[bytes]) -> None:
        self.guard.protect()
        began_s = time.monotonic()
        self._held_size += sum(map(len, command)) + WORD_SIZE * len(command)
        reply = await self._session.answer(command)
        # No `await` may come between a grant and its reply, or a hang-up would leave the lock held.
        self._send(reply)
        self._server.count(command[0], reply, time.monotonic() - began_s)
        self.guard.may_evict()
        self._held_size = self._session.size
        self._report()

    def _send(self, reply: Response) -> None:
        if not (self._is_over or self.transport.is_closing()):
            self.transport.write(encode(reply, is_resp3=self._session.is_resp3))

    def _report(self) -> None:
        size = self._parser.size + self._held_size + self.transport.get_write_buffer_size()
        self._server.memory.report(self, size)

    def _drop_later(self, reason: str, why: str) -> None:
        self.guard.set_deadline(STALL_TIMEOUT_S, lambda: self.drop(reason, why))

    def drop(self, reason: str, why: str) -> None:
        """Close the connection at once, and log why."""
        self._server.refused(self.guard.address, reason, why)
        self._hang_up()
        self.transport.abort()

    def _fail(self, reason: str, why: str) -> None:
        self._server.refused(self.guard.address, reason, why)
        # The client may take this for the reply to a command in progress.
        self._send(ReplyError(f"PROTOCOL {why}"))
        self._end()

    def _end(self) -> None:
        """Take no more commands. Closing with unread input would reset the connection, and might lose the last reply."""
        if self._is_over:
            return
        self._hang_up()
        self.guard.may_evict()
        self.guard.set_deadline(LINGER_S, self.close)
        if not self.transport.is_closing() and self.transport.can_write_eof():
            with contextlib.suppress(OSError):
                self.transport.write_eof()

    def _hang_up(self) -> None:
        self._is_over, self._parser = True, Parser()
        if self._task is not None:
            self._task.cancel()

    def pause_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        self._writable.clear()

    def resume_writing(self) -> None:
        """See asyncio.BaseProtocol."""
        self._writable.set()
        self._report()

    def eof_received(self) -> None:
        """Take a half-close for a hang-up, since the two cannot be told apart."""
        self.close()

    def close(self) -> None:
        """See Guarded."""
        self._hang_up()
        super().close()

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002
        """See asyncio.BaseProtocol."""
        self._hang_up()
        self._server.memory.report(self, 0)
