"""Server processes of any system, started one by one so that each can be killed and restarted."""

import asyncio
import contextlib
import signal
import socket
import subprocess
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.harness.process import DIE_WITH_PARENT

START_TIMEOUT_S = 30.0
STOP_TIMEOUT_S = 10.0


class Refused(Exception):
    """A server failed a request. Errors are counted by this message."""


@dataclass(frozen=True, slots=True)
class Place:
    """Where a node runs: its address, and a command prefix that enters its network namespace."""

    host: str = "127.0.0.1"
    prefix: tuple[str, ...] = ()


LOOPBACK = (Place(),) * 3


class Servers:
    """The processes of one system, each logging to a file in `folder`."""

    def __init__(self, commands: Sequence[Sequence[str]], folder: Path) -> None:
        self._commands = commands
        self.folder = folder
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self) -> None:
        for number in range(len(self._commands)):
            self.processes.append(self._popen(number))

    def _popen(self, number: int) -> subprocess.Popen[bytes]:
        command = [*DIE_WITH_PARENT, *self._commands[number]]
        with (self.folder / f"server-{number}.log").open("ab") as log:
            return subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.folder
            )

    def restart(self, number: int) -> None:
        self.processes[number].kill()
        self.processes[number].wait()
        self.processes[number] = self._popen(number)

    def end(self, by: signal.Signals = signal.SIGTERM) -> None:
        for process in self.processes:
            # A stopped process handles SIGTERM only after it is resumed.
            process.send_signal(signal.SIGCONT)
            process.send_signal(by)
        for process in self.processes:
            try:
                process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


@dataclass(slots=True)
class Running:
    """A running system: each node's client address and process, in the same order."""

    addresses: list[str]
    servers: Servers
    http: Sequence[str] = ()
    """The addresses of raftlock's HTTP API."""
    redis: Sequence[str] = ()


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        for sock in sockets:
            sock.bind(("127.0.0.1", 0))
        return [sock.getsockname()[1] for sock in sockets]


@contextlib.contextmanager
def servers(
    commands: Sequence[Sequence[str]], folder: Path, *, end_by: signal.Signals = signal.SIGTERM
) -> Iterator[Servers]:
    """Run the commands for the duration of the block."""
    running = Servers(commands, folder)
    try:
        running.start()
        yield running
    finally:
        running.end(end_by)


async def until_ready(probe: Callable[[], Awaitable[None]], what: str) -> None:
    """Repeat a probe until it succeeds. Raise RuntimeError if the system does not start."""
    until = time.monotonic() + START_TIMEOUT_S
    while True:
        try:
            return await probe()
        except (OSError, Refused) as error:
            if time.monotonic() > until:
                raise RuntimeError(f"{what} did not start: {error}") from error
        await asyncio.sleep(0.1)
