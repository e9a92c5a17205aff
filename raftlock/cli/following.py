"""What the commands that run until Ctrl-C share: a watch that also reports on itself."""

import asyncio
import errno
import io
import select
import sys
from collections.abc import AsyncIterator

from raftlock.cli.output import warn
from raftlock.client import Change, Watch

IDLE_CHECK_S = 1.0


async def follow(watch: Watch) -> AsyncIterator[Change]:
    """Yield a watch's changes. While there are none, check its node and the reader of stdout."""
    served = warned = False
    while True:
        try:
            async with asyncio.timeout(IDLE_CHECK_S):
                change = await anext(watch)
        except StopAsyncIteration:
            return
        except TimeoutError:
            change = None
            check_stdout()
        if warned and watch.connected:
            warn("the watch has resumed")
        elif served and not warned and not watch.connected and change is None:
            warn("no node can serve the watch, so what it shows may be out of date; still trying")
        warned = served and not watch.connected and (warned or change is None)
        served |= watch.connected
        if change is not None:
            yield change


def check_stdout() -> None:
    """Raise BrokenPipeError if stdout has no reader, so that `| head` need not wait for a change."""
    if sys.stdout is None or not hasattr(select, "poll"):
        return
    poller = select.poll()
    try:
        poller.register(sys.stdout.fileno(), 0)
    except io.UnsupportedOperation:
        return
    if any(events & (select.POLLERR | select.POLLHUP) for _, events in poller.poll(0)):
        raise BrokenPipeError(errno.EPIPE, "stdout was closed")
