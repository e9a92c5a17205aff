"""Runs each exchange in a task, and turns whatever ends it into a status."""

import asyncio
import logging
from typing import Protocol

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.net import limits
from raftlock.gateways.etcd.net.exchange import Exchange
from raftlock.gateways.etcd.rpc import Code, RpcError
from raftlock.telemetry import logs

log = logging.getLogger("raftlock.etcd")

STOPPED = (Code.UNAVAILABLE, "etcdserver: server stopped")


class Api[E: Exchange](Protocol):
    """gRPC or JSON."""

    async def serve(self, exchange: E) -> None:
        """Answer a request, or raise RpcError."""

    async def fail(self, exchange: E, error: RpcError) -> None:
        """End the response with an error."""


class Calls:
    """The calls in progress on all connections."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._running: set[Exchange] = set()
        self._stopping = False

    def __len__(self) -> int:
        return len(self._running)

    def start[E: Exchange](self, api: Api[E], exchange: E, *, crowded: bool = False) -> None:
        """Serve an exchange, or refuse it if its connection is `crowded`. Its `task` stays None if that took no wait."""
        task = asyncio.Task(self._run(api, exchange, crowded), loop=self._loop, eager_start=True)
        if not task.done():
            exchange.task = task

    async def stop(self) -> None:
        """Refuse new calls, let short ones finish, and cancel the rest, which may clean up and answer."""
        self._stopping = True
        await self._wait(limits.FINISH_TIMEOUT_S)
        for exchange in self._running:
            exchange.interrupt(*STOPPED)
        await self._wait(limits.STOP_TIMEOUT_S)

    async def _wait(self, timeout_s: float) -> None:
        if tasks := [exchange.task for exchange in self._running if exchange.task is not None]:
            await asyncio.wait(tasks, timeout=timeout_s)

    async def _run[E: Exchange](self, api: Api[E], exchange: E, crowded: bool) -> None:
        self._running.add(exchange)
        try:
            try:
                if self._stopping:
                    raise RpcError(*STOPPED)
                if crowded or len(self._running) > limits.CALLS_MAX:
                    raise Failure.TOO_MANY_REQUESTS.error()
                await api.serve(exchange)
                return
            except asyncio.CancelledError:
                # Without an interruption, the handler awaited something that was cancelled.
                error = exchange.interruption or RpcError(*STOPPED)
            except Exception as raised:  # noqa: BLE001
                error = _status_of(raised)
            await api.fail(exchange, error)
        finally:
            self._running.discard(exchange)
            exchange.end_call()


def _status_of(raised: Exception) -> RpcError:
    """Return the status for an exception that is being handled, without a traceback that would keep the request alive."""
    # A streaming handler may read and send in a task group.
    while isinstance(raised, ExceptionGroup) and raised.split(RpcError)[1] is None:
        raised = raised.exceptions[0]
    if isinstance(raised, RpcError):
        return RpcError(raised.code, raised.text)
    why = f"a call raised {type(raised).__name__}"
    logs.event(log, "gateway_failed", level=logging.ERROR, exc_info=True, why=why)
    return RpcError(
        Code.INTERNAL, "this is a bug in raftlock; see the gateway_failed event in the log"
    )
