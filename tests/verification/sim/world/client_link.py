"""The production client's `Link` on a simulated socket, clock and timer.

`Link` runs unchanged, so the order in which it reads the clock and writes is tested too. Connecting
needs a real event loop, so `SimProcess` does that instead.
"""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, Protocol

from raftlock.client.core.core import ClientSession
from raftlock.client.net import reconnect
from raftlock.client.net.suspect import Suspect


class Process(Protocol):
    """The simulated process that a link runs in: its core, clock, socket and timer."""

    @property
    def core(self) -> ClientSession:
        """Return the process's core."""

    def now_us(self) -> int:
        """Return the process's clock."""

    def send(self, messages: list[tuple[object, ...]]) -> None:
        """Write a frame to the connection."""

    def drop(self) -> None:
        """Close the connection."""

    def tick_after(self, delay_us: int) -> None:
        """Set the timer."""

    def stall_perhaps(self) -> int:
        """Randomly freeze the process, and return for how long."""


class SimLink(reconnect.Link):
    """The link of one client process."""

    def __init__(self, client: Process) -> None:
        self._client = client
        self._core = client.core
        self._soon = self._idle = self.wire = None
        self._suspect = Suspect()
        self._stalled_us = 0
        alarm: Any = SimpleNamespace(ring_within=self._ring_within)
        self._alarm = alarm
        self._ports = {"client_now_us": lambda: client.now_us() + self._stalled_us}

    def connect(self) -> None:
        """Attach the link to the client's current connection."""
        wire: Any = SimpleNamespace(send=self._send, abort=self._client.drop)
        self.wire = wire

    def run(self, step: Callable[..., None], *arguments: Any) -> None:
        """Call a method of `Link` with this client's clock in place of the real one."""
        names = vars(reconnect)
        real = {name: names[name] for name in self._ports}
        names.update(self._ports)
        try:
            step(*arguments)
        finally:
            names.update(real)
            self._stalled_us = 0

    def _send(self, requests: list[tuple[Any, ...]]) -> None:
        self._client.send(requests)
        self._stalled_us += self._client.stall_perhaps()

    def _ring_within(self, delay_s: float) -> None:
        self._client.tick_after(round(delay_s * 1e6))
