"""Keeps a gateway's workers running on its ports, takes their connections, and tells them the state."""

import asyncio
import logging
import socket
import sys
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Any, cast

import msgspec

from raftlock.gateways.order import SERVING, Order, State, accept
from raftlock.server.runtime.supervisor import Supervisor
from raftlock.telemetry import logs

log = logging.getLogger("raftlock.gateway")

STOP_TIMEOUT_S = 5.0
"""How long a stopping worker may take to withdraw the waits of its clients."""
STOP_POLL_S = 0.005
RESTART_DELAYS_S = (0.0, 0.1, 0.5, 1.0, 2.0, 5.0)
"""By the number of earlier exits in a row. Connections wait meanwhile, and so do a node's health checks."""
STEADY_S = 10.0
"""A worker that ran for this long is restarted without delay."""

type Ports = dict[str, list[socket.socket]]
"""The sockets of one worker, for `http`, `etcd` and `redis`."""


def worker_command(order: Order) -> list[str]:
    """Return the command line of a worker."""
    return [sys.executable, "-m", "raftlock.server.gateway", msgspec.json.encode(order).decode()]


class WorkerProcess(Supervisor):
    """One worker, and its successors."""

    def __init__(self, pool: WorkerPool, order: Order) -> None:
        super().__init__(
            worker_command(order),
            name="raftlock-gateway",
            state=msgspec.json.encode(pool.state),
            pass_fds=[order.supervisor_fd, *order.http_fds, *order.etcd_fds, *order.redis_fds],
        )
        self._pool = pool
        self._loop = asyncio.get_running_loop()
        self.number = order.worker
        self._which: dict[str, Any] = {"worker": order.worker} if order.is_separate else {}
        self._has_reported = False
        self._exits = 0

    @property
    def serving(self) -> bool:
        """Return whether it is running and has opened its ports."""
        return self._has_reported and self.pid != 0

    def samples(self) -> dict[str, dict[tuple[str, ...], Any]]:
        """Return the metrics that the worker cannot report itself."""
        return {
            "raftlock_gateway_up": {(): int(self.serving)},
            "raftlock_gateway_restarts_total": {(): self.restarts},
        }

    # On the supervisor thread

    def started(self, pid: int) -> None:
        """Log the new process."""
        logs.event(log, "gateway_started", **self._which, pid=pid)

    def start_failed(self, error: OSError) -> None:
        """Log why there is no process."""
        logs.event(log, "gateway_failed", level=logging.ERROR, **self._which, why=str(error))

    def heard(self, line: bytes) -> bool:
        """Note that the ports are open, and pass the line on."""
        if line == SERVING:
            self._has_reported = True
            logs.event(log, "gateway_serving", **self._which, address=self._pool.address)
        self._loop.call_soon_threadsafe(self._pool.heard, self, line)
        return True

    def delay_s(self, ran_s: float) -> float:
        """Return how long to wait before the next start."""
        self._exits = 0 if ran_s >= STEADY_S else self._exits
        self._exits += 1
        return RESTART_DELAYS_S[min(self._exits, len(RESTART_DELAYS_S)) - 1]

    def ended(self, code: int, again_in_s: float) -> None:
        """Log the exit."""
        self._has_reported = False
        fields = {**self._which, "code": code, "again_in_s": again_in_s}
        logs.event(log, "gateway_ended", level=logging.WARNING, **fields)
        self._loop.call_soon_threadsafe(self._pool.ended, self, code)


class WorkerPool(ABC):
    """A gateway, as its supervisor sees it. Create it inside the event loop."""

    def __init__(self, order: Order, ports: Sequence[Ports], *, address: str) -> None:
        """Prepare a worker for each item of `ports`, whose sockets the pool then owns."""
        self.address = address
        self.state = State()
        self._loop = asyncio.get_running_loop()
        self._sockets = [one for each in ports for sockets in each.values() for one in sockets]
        self._ours, self._theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._ours.setblocking(False)
        self._tasks: set[asyncio.Task[object]] = set()
        self.workers = [
            WorkerProcess(self, self._order_of(order, number, each))
            for number, each in enumerate(ports)
        ]

    def _order_of(self, order: Order, number: int, ports: Ports) -> Order:
        fds = {f"{name}_fds": [one.fileno() for one in each] for name, each in ports.items()}
        own_fd = self._theirs.fileno()
        return msgspec.structs.replace(order, worker=number, supervisor_fd=own_fd, **fds)

    @property
    def serving(self) -> bool:
        """Return whether every worker is running and has opened its ports."""
        return all(worker.serving for worker in self.workers)

    def start(self) -> None:
        """Start the workers, and take their connections."""
        self._loop.add_reader(self._ours, self._accept)
        for worker in self.workers:
            worker.start()

    def update(self, **changes: Any) -> None:
        """Tell the workers these fields of their `State`."""
        self.state = msgspec.structs.replace(self.state, **changes)
        for worker in self.workers:
            worker.tell(msgspec.json.encode(self.state))

    async def withdraw(self) -> None:
        """Stop the workers while they are still served, so that their clients' waits are withdrawn."""
        # The ports then close with the workers, and no successor may be started on their numbers.
        for worker in self.workers:
            worker.stop_soon(grace_s=STOP_TIMEOUT_S)
        self._close_ports()
        while any(worker.is_running for worker in self.workers):  # noqa: ASYNC110 - threads
            await asyncio.sleep(STOP_POLL_S)

    def close(self) -> None:
        """Kill the workers that are still running, and take no more connections."""
        for worker in self.workers:
            worker.stop()
        self._close_ports()
        self._loop.remove_reader(self._ours)
        self._ours.close()
        self._theirs.close()

    def _close_ports(self) -> None:
        for one in self._sockets:
            one.close()

    def _accept(self) -> None:
        if passed := accept(self._ours):
            task = self._loop.create_task(self.take(*passed))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def send(self, report: object, connection: socket.socket) -> None:
        """Send a report, and close its connection."""
        data = msgspec.msgpack.encode(report)
        await self._loop.connect_accepted_socket(lambda: _Report(data), connection)

    @abstractmethod
    async def take(self, purpose: str, connection: socket.socket) -> None:
        """Serve a connection that a worker has opened."""

    def heard(self, worker: WorkerProcess, line: bytes) -> None:  # noqa: B027 - optional
        """Handle a line of a worker's output, which a library may have printed."""

    def ended(self, worker: WorkerProcess, code: int) -> None:  # noqa: B027 - optional
        """Note that a worker has exited, and will be restarted."""


class _Report(asyncio.Protocol):
    def __init__(self, data: bytes) -> None:
        self._data = data

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        cast("asyncio.Transport", transport).write(self._data)
        transport.close()
