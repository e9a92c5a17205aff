"""An event that is set on the client's loop: whatever happens to those who wait for it, the loop goes on."""

import sys
import threading
from types import FrameType
from typing import Any

from raftlock.client.threads.latch import Latch

STEPS = 60
"""More than the lines and calls of a wait."""


class Interrupted(Exception):
    """What a signal handler raises."""


def wait_interrupted(event: threading.Event, step: int) -> None:
    """Wait for an event, and be interrupted at the step with this number."""
    left = step

    def trace(frame: FrameType, kind: str, value: Any) -> Any:
        nonlocal left
        left -= 1
        if left < 0:
            raise Interrupted
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        event.wait(0)
    except Interrupted:
        return
    finally:
        sys.settrace(before)


def test_an_interrupted_wait_holds_up_nobody() -> None:
    """`threading.Event` stays locked after a Ctrl-C at the wrong moment, and with it the loop that sets it."""
    stuck = []
    for step in range(STEPS):
        latch = Latch()
        wait_interrupted(latch, step)
        setting = threading.Thread(target=latch.set, daemon=True)
        setting.start()
        setting.join(10)
        if setting.is_alive():
            stuck.append(step)
            break

    assert stuck == []


def test_set_wakes_all_waiters() -> None:
    """Those who came before it was set, and those who come after; who has no time left hears that it is not set."""
    latch = Latch()
    waited: list[bool] = [latch.wait(0), latch.wait(-1), latch.wait(0.001)]
    threads = [threading.Thread(target=lambda: waited.append(latch.wait())) for _ in range(3)]
    for thread in threads:
        thread.start()
    while len(latch._waiting) < len(threads):
        threads[0].join(0.001)
    latch.set()
    latch.set()
    for thread in threads:
        thread.join(60)

    assert (waited, latch.wait(), latch.is_set()) == ([False] * 3 + [True] * 3, True, True)
