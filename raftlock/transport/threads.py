"""Real OS threads, even in a process where gevent has replaced `threading` with greenlets.

An asyncio loop cannot run in a greenlet. The running loop is per OS thread, so every other greenlet
would see it, and it could not renew locks while another greenlet holds the CPU. Nothing is looked
up at import time, because a preloading server patches later.
"""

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
