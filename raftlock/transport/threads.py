"""Real OS threads, even in a process where gevent has replaced `threading` with greenlets.

An asyncio loop cannot run in a greenlet. The running loop is per OS thread, so every other greenlet
would see it, and it could not renew locks while another greenlet holds the CPU. Nothing is looked
up at import time, because a preloading server patches later.
"""

import asyncio
import contextlib
import sys
import threading
from collections.abc import Callable
from typing import Any


def gevent_patched() -> bool:
    """Return whether the program runs on greenlets, all of which a blocking call would stop."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and any(map(monkey.is_module_patched, ("threading", "socket")))


def unpatched(module: str, name: str) -> Any:
    """Return an attribute of an imported standard module as it was before gevent's patching."""
    monkey = sys.modules.get("gevent.monkey")
    return (
        getattr(sys.modules[module], name) if monkey is None else monkey.get_original(module, name)
    )


def start_thread(target: Callable[[], None], name: str) -> threading.Thread | None:
    """Run `target` in a daemon OS thread, or raise RuntimeError. Under gevent, return None."""
    if gevent_patched():
        unpatched("_thread", "start_new_thread")(target, ())
        return None
    thread = threading.Thread(target=target, name=name, daemon=True)
    thread.start()
    return thread


def in_thread[T](work: Callable[[], T], name: str) -> asyncio.Future[T]:
    """Run `work` in a daemon thread of its own, which delays neither other work nor the exit."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()

    def settle(setter: Callable[[Any], None], outcome: object) -> None:
        if not future.done():
            setter(outcome)

    def run() -> None:
        # The loop may have closed in the meantime.
        with contextlib.suppress(RuntimeError):
            try:
                result = work()
            except Exception as error:  # noqa: BLE001 - the future carries it
                # The traceback would form a reference cycle with this frame.
                error.__traceback__ = error.__context__ = None
                loop.call_soon_threadsafe(settle, future.set_exception, error)
            else:
                loop.call_soon_threadsafe(settle, future.set_result, result)

    try:
        start_thread(run, name)
    except RuntimeError as error:
        future.set_exception(error)
    return future
