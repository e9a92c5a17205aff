"""Where and how long an AsyncClient can be used: in one process, on one loop, until it is closed."""

import asyncio
import os

from raftlock.client.errors import ClientClosed


class Lifetime:
    """It is shared by a client and the results of its `shard`."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        self.loop: asyncio.AbstractEventLoop | None = None
        """The loop that the client was started on."""
        self.closing: asyncio.Task[None] | None = None
        self.lingering: asyncio.Task[None] | None = None
        """The rest of the closing, which waits for running blocks."""

    def check(self) -> None:
        """Raise unless the client is open, started, and belongs to this process and event loop."""
        if os.getpid() != self.pid:
            raise RuntimeError(
                "this client belongs to the process that created it: create a new one after a fork"
            )
        self.check_open()
        if self.loop is None:
            raise RuntimeError("the client is not started: use `async with`, or call start()")
        self.check_loop()

    def check_loop(self) -> None:
        """Raise on another loop, where a call would hang: nothing there reads responses or runs timers."""
        if self.loop is not None and asyncio.get_running_loop() is not self.loop:
            raise RuntimeError(
                "this client belongs to the event loop that started it: create one for each loop"
            )

    def check_open(self) -> None:
        """Raise ClientClosed if the client is closed."""
        if self.closing is not None:
            raise ClientClosed("the client is closed")
