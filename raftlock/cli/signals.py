"""Portable signal handlers for asyncio, and an acquire that a signal cancels cleanly."""

import asyncio
import signal
from collections.abc import Callable, Coroutine
from typing import Any

from raftlock.client import Lock


class Stopped(Exception):
    """A signal arrived before the acquire completed."""

    def __init__(self, number: int) -> None:
        super().__init__(signal.Signals(number).name)
        self.number = number


def on_signal(number: int, function: Callable[[], object]) -> None:
    """Call a function on the running loop at a signal, unless that is ignored, as under nohup."""
    if signal.getsignal(number) is signal.SIG_IGN:
        return
    loop = asyncio.get_running_loop()
    try:
        loop.add_signal_handler(number, function)
    except NotImplementedError:
        signal.signal(number, lambda *_: loop.call_soon_threadsafe(function))


async def unless_stopped[Value](acquire: Coroutine[Any, Any, Value]) -> Value:
    """Run an acquire. At a terminating signal, cancel it or release its lock, and raise Stopped."""
    received: list[int] = []
    acquiring = asyncio.create_task(acquire)
    for number in (signal.SIGINT, signal.SIGTERM, getattr(signal, "SIGHUP", signal.SIGTERM)):

        def stop(number: int = number) -> None:
            received.append(number)
            acquiring.cancel()

        on_signal(number, stop)
    try:
        result = await acquiring
    except asyncio.CancelledError:
        if received:
            raise Stopped(received[0]) from None
        raise
    if received:
        if isinstance(result, Lock):
            await result.release()
        raise Stopped(received[0])
    return result
