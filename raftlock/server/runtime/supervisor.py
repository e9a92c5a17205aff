"""Keeps a child process running, and exchanges lines with it over its stdin and stdout.

A thread manages the child. The event loop only sets what the child is told and reads counters, so neither a crash nor a
hang of the child can delay it. A child must exit when its stdin closes, which also happens when the node is killed.
"""

import contextlib
import os
import random
import selectors
import subprocess
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence

from raftlock.audit.shipping.backoff import Backoff

STEADY_S = 60.0
"""A child that ran for this long resets the restart backoff."""
EXIT_POLL_S, EXIT_TIMEOUT_S = 0.005, 0.1
LINE_SIZE_MAX = 64 << 10
READ_SIZE = 64 << 10


class Supervisor(ABC):
    """Restarts a child with backoff. The event loop calls `start`, `tell` and `stop`; the thread calls the rest."""

    def __init__(
        self, command: Sequence[str], *, name: str, state: bytes, pass_fds: Sequence[int] = ()
    ) -> None:
        """`state` is the line that the child is told until `tell` replaces it."""
        self._command = command
        self._pass_fds = pass_fds
        self._state = state
        self._backoff = Backoff(random.Random())
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._wake_read, self._wake_write = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self._stopping = False
        self._grace_s = 0.0
        self.pid = 0
        """0 while no child is running."""
        self.restarts = 0

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def tell(self, state: bytes) -> None:
        """Set the line that this child and later ones are told. Only the latest is certain to arrive."""
        if state != self._state:
            self._state = state
            self._wake()

    def stop(self, *, grace_s: float = 0.0) -> None:
        """Kill the child and stop the thread. With `grace_s`, the child first gets SIGTERM and that long to exit."""
        self.stop_soon(grace_s=grace_s)
        if self.is_running:
            self._thread.join()

    def stop_soon(self, *, grace_s: float) -> None:
        """Begin to `stop`. No child is started from now on, and a later call can shorten the grace period."""
        self._grace_s = grace_s
        self._stopping = True
        self._wake()

    @property
    def is_running(self) -> bool:
        """Return whether the thread has started and not yet stopped."""
        return self._thread.is_alive()

    def _wake(self) -> None:
        # If the pipe is full, the thread will wake anyway.
        with contextlib.suppress(BlockingIOError):
            os.write(self._wake_write, b"w")

    # On the supervisor thread

    @abstractmethod
    def started(self, pid: int) -> None:
        """Note that a child is running."""

    @abstractmethod
    def start_failed(self, error: OSError) -> None:
        """Note that a child could not be created."""

    def told(self, state: bytes) -> None:  # noqa: B027 - optional
        """Note that a line was written to the child."""

    @abstractmethod
    def heard(self, line: bytes) -> bool:
        """Handle a line of the child's output. Return False to have the child restarted."""

    @abstractmethod
    def ended(self, code: int, again_in_s: float) -> None:
        """Note that a child has exited without being stopped. `code` is negative for a signal."""

    def delay_s(self, ran_s: float) -> float:
        """Return how long to wait before the next start."""
        if ran_s >= STEADY_S:
            self._backoff.reset()
        return self._backoff.next_s()

    def _run(self) -> None:
        while not self._stopping:
            began_s = time.monotonic()
            code = self._run_child()
            if self._stopping:
                break
            wait_s = self.delay_s(time.monotonic() - began_s)
            self.ended(code, round(wait_s, 1))
            until_s = time.monotonic() + wait_s
            while not self._stopping and (left_s := until_s - time.monotonic()) > 0:
                _readable([self._wake_read], left_s)
                self._drain()
            self.restarts += 1

    def _run_child(self) -> int:
        """Run one child until it exits. Return its exit code, or the negated signal number."""
        try:
            # Without preexec_fn this uses vfork, so a large node is neither copied nor paused for longer than an exec.
            # A separate process group keeps Ctrl-C from the child: the node stops it.
            process = subprocess.Popen(
                self._command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                pass_fds=self._pass_fds,
                process_group=0,
            )
        except OSError as error:
            self.start_failed(error)
            return -1
        with process:
            self.pid = process.pid
            self.started(process.pid)
            try:
                self._follow(process)
                if self._grace_s:
                    process.terminate()
                    began_s = time.monotonic()
                    while process.poll() is None and time.monotonic() - began_s < self._grace_s:
                        time.sleep(EXIT_POLL_S)
                elif not self._stopping:
                    # A child closes its output just before it exits, and a kill would hide its exit code.
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        process.wait(EXIT_TIMEOUT_S)
            finally:
                process.kill()
                self.pid = 0
        return process.returncode

    def _follow(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        os.set_blocking(process.stdin.fileno(), False)
        output, rest, sent = process.stdout.fileno(), b"", None
        while not self._stopping:
            if (state := self._state) != sent:
                sent = state
                if not _write_line(process.stdin.fileno(), state):
                    return
                self.told(state)
            ready = _readable([output, self._wake_read])
            if self._wake_read in ready:
                self._drain()
            if output in ready:
                data = os.read(output, READ_SIZE)
                *lines, rest = (rest + data).split(b"\n")
                if not all(map(self.heard, lines)) or not data or len(rest) > LINE_SIZE_MAX:
                    return

    def _drain(self) -> None:
        with contextlib.suppress(BlockingIOError):
            os.read(self._wake_read, READ_SIZE)


def _write_line(descriptor: int, line: bytes) -> bool:
    """Write a line to a child. Return False if the pipe is full, which means that the child is hung."""
    try:
        return os.write(descriptor, line + b"\n") > len(line)
    except BlockingIOError:
        return False
    except BrokenPipeError:
        # The child has exited. Its last output is still to be read.
        return True


def _readable(descriptors: list[int], timeout_s: float | None = None) -> list[int]:
    """Return the readable descriptors. select(2) would fail on descriptors above 1,023, which a busy node has."""
    with selectors.DefaultSelector() as selector:
        for descriptor in descriptors:
            selector.register(descriptor, selectors.EVENT_READ)
        return [key.fd for key, _ in selector.select(timeout_s)]
