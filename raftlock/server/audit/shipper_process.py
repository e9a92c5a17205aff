"""Supervises the audit shipper: a child process that is restarted when it dies and ships while this node leads.

A thread manages the child. The event loop only sets the leadership flag and reads counters, so neither a crash of the
shipper nor a slow store can delay it.
"""

import contextlib
import json
import logging
import os
import random
import selectors
import subprocess
import sys
import threading
import time
from contextlib import suppress
from typing import Any

from raftlock.audit import AUDIT_DIRECTORY
from raftlock.audit.shipping.backoff import Backoff
from raftlock.audit.shipping.worker import FAILURES, LEAD, STAND_BY, Order
from raftlock.audit.stores.whole_file import whole_file
from raftlock.server.config.load import ServerConfig
from raftlock.telemetry import logs

log = logging.getLogger("raftlock.shipping")

STEADY_S = 60.0
"""A shipper that ran for this long resets the restart backoff."""
LINE_SIZE_MAX = 64 << 10
READ_SIZE = 64 << 10
LOG_EVERY_S = 60.0
"""Each kind of failure is logged at most this often. The metrics count every one."""
SHIPPED = "shipped.json"

type Spans = tuple[tuple[int, int], ...]
"""Ranges of log indexes, as (first, last)."""


class ShippedFile:
    """Remembers across restarts which ranges have been shipped. Not thread-safe.

    Without it, a node that starts while the store is unreachable would take all its segments for unshipped, and drop
    them or refuse acquires.
    """

    def __init__(self, config: ServerConfig) -> None:
        self._path = config.data_dir / AUDIT_DIRECTORY / SHIPPED
        self._place = {"tier": config.audit_tier, "endpoint": config.audit_endpoint}

    def read(self) -> Spans | None:
        """Return the saved ranges, or None if the file is unreadable or describes another store."""
        try:
            report = json.loads(self._path.read_bytes())
            spans = tuple((int(first), int(last)) for first, last in report.pop("spans"))
        except OSError, ValueError, LookupError, TypeError, AttributeError:
            return None
        return spans if report == self._place else None

    def write(self, spans: Spans) -> None:
        """Save the ranges. If that fails, the old ones remain, and are still true."""
        # No fsync: losing the file in a power failure only means that nothing is known.
        with suppress(OSError), whole_file(self._path) as file:
            file.write(json.dumps({**self._place, "spans": spans}).encode())


def shipper_command(config: ServerConfig) -> list[str]:
    """Return the command line of this node's shipper."""
    order = Order(
        directory=str(config.data_dir / AUDIT_DIRECTORY),
        url=config.audit_tier,
        endpoint=config.audit_endpoint,
        region=config.audit_region,
        every_s=config.audit_every_s,
        put=config.put_options,
    )
    return [sys.executable, "-m", "raftlock.audit.shipping.worker", order.encode()]


class ShipperSupervisor:
    """Keeps the shipper running. The event loop calls only `start`, `lead` and `stop`."""

    def __init__(self, command: list[str], file: ShippedFile) -> None:
        self._command = command
        self._file = file
        self._backoff = Backoff(random.Random())
        self._thread = threading.Thread(target=self._run, name="raftlock-shipping", daemon=True)
        self._wake_read, self._wake_write = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self._stopping = False
        self._role_sent: bool | None = None
        self._logged_at: dict[str, float] = {}
        self.leads = False
        """Whether this node leads, which makes its shipper the active one."""
        self.pid = 0
        """0 while no shipper is running."""
        self.restarts = 0
        self.shipped = 0
        self.failures = dict.fromkeys(FAILURES, 0)
        self.passed_s = 0.0
        """When the last complete pass ended, or 0."""
        self.backlog: dict[str, int] | None = None
        """The shipper's last report of what remains to be shipped, or None before the first."""
        self.spans: Spans | None = None
        """The ranges that this node need not keep for the store, or None while they are unknown."""
        self.missing = 0
        """Entries that neither the store nor this node has. They keep their day from being closed."""

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def lead(self, *, leads: bool) -> None:
        """Record whether this node is the leader."""
        if leads != self.leads:
            self.leads = leads
            self._wake()

    def stop(self) -> None:
        """Kill the shipper, which is safe at any moment, and stop the thread."""
        self._stopping = True
        if self._thread.is_alive():
            self._wake()
            self._thread.join()

    def _wake(self) -> None:
        # If the pipe is full, the thread will wake anyway.
        with contextlib.suppress(BlockingIOError):
            os.write(self._wake_write, b"w")

    # On the supervisor thread

    def _run(self) -> None:
        while not self._stopping:
            began_s = time.monotonic()
            code = self._run_shipper()
            if self._stopping:
                break
            if time.monotonic() - began_s >= STEADY_S:
                self._backoff.reset()
            wait_s = self._backoff.next_s()
            logs.event(
                log, "shipper_ended", level=logging.WARNING, code=code, again_in_s=round(wait_s, 1)
            )
            until_s = time.monotonic() + wait_s
            while not self._stopping and (left_s := until_s - time.monotonic()) > 0:
                _readable([self._wake_read], left_s)
                self._drain()
            self.restarts += 1

    def _run_shipper(self) -> int:
        """Run one shipper until it exits. Return its exit code, or the negated signal number."""
        try:
            # Without preexec_fn this uses vfork, so a large node is neither copied nor paused for longer than an exec.
            # A separate process group keeps Ctrl-C from the shipper: the node stops it.
            process = subprocess.Popen(
                self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0
            )
        except OSError as error:
            logs.event(log, "ship_failed", level=logging.WARNING, kind="start", why=str(error))
            return -1
        with process:
            assert process.stdin is not None
            os.set_blocking(process.stdin.fileno(), False)
            self._role_sent, self.pid = None, process.pid
            logs.event(log, "shipper_started", pid=process.pid)
            try:
                self._follow(process)
            finally:
                process.kill()
                self.pid = 0
        return process.returncode

    def _follow(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdout is not None
        output, rest = process.stdout.fileno(), b""
        while not self._stopping:
            self._send_role(process)
            ready = _readable([output, self._wake_read])
            if self._wake_read in ready:
                self._drain()
            if output in ready:
                data = os.read(output, READ_SIZE)
                *lines, rest = (rest + data).split(b"\n")
                for line in lines:
                    # Ignore anything that a library prints.
                    if line.startswith(b'{"event"') and not self._handle_line(line):
                        return
                if not data or len(rest) > LINE_SIZE_MAX:
                    return

    def _send_role(self, process: subprocess.Popen[bytes]) -> None:
        leads = self.leads
        if leads == self._role_sent:
            return
        self._role_sent = leads
        assert process.stdin is not None
        line = (LEAD if leads else STAND_BY) + "\n"
        try:
            os.write(process.stdin.fileno(), line.encode())
        except BlockingIOError:
            # Thousands of lines are unread, so the shipper is hung.
            process.kill()
        except BrokenPipeError:
            # The shipper has exited, and its output will reach EOF next.
            return
        logs.event(log, "ships" if leads else "ships_not")

    def _drain(self) -> None:
        with contextlib.suppress(BlockingIOError):
            os.read(self._wake_read, READ_SIZE)

    def _handle_line(self, line: bytes) -> bool:
        """Handle a line of output. Return False if it is malformed, in which case the shipper is restarted."""
        try:
            self._handle_report(line)
        except (ValueError, LookupError, TypeError) as error:
            why = f"unexpected output from the shipper, {line[:200]!r}: {error!r}"
            logs.event(log, "ship_failed", level=logging.WARNING, kind="said", why=why)
            return False
        return True

    def _handle_report(self, line: bytes) -> None:
        report: dict[str, Any] = json.loads(line)
        match report["event"]:
            case "shipped":
                self.shipped += 1
                logs.event(log, "shipped", key=report["key"])
            case "failed":
                self._failed(report["kind"], report["why"])
            case "stands":
                self.backlog = {n: report[n] for n in ("segments", "size", "since_us", "there")}
                self._update_spans(report["shipped"])
                self.missing = report.get("missing", self.missing)
                if report["passed"]:
                    self.passed_s = time.time()

    def _update_spans(self, report: list[tuple[int, int]] | None) -> None:
        if report is not None:
            spans = tuple((first, last) for first, last in report)
            if spans != self.spans:
                self._file.write(spans)
            self.spans = spans
        elif self.spans is None:
            # No shipper has reached the store since the node started, but what was shipped earlier is still there.
            self.spans = self._file.read()

    def _failed(self, kind: str, why: str) -> None:
        self.failures[kind] += 1
        now_s = time.monotonic()
        if now_s - self._logged_at.get(kind, -LOG_EVERY_S) >= LOG_EVERY_S:
            self._logged_at[kind] = now_s
            logs.event(log, "ship_failed", level=logging.WARNING, kind=kind, why=why)


def _readable(descriptors: list[int], timeout_s: float | None = None) -> list[int]:
    """Return the readable descriptors. select(2) would fail on descriptors above 1,023, which a busy node has."""
    with selectors.DefaultSelector() as selector:
        for descriptor in descriptors:
            selector.register(descriptor, selectors.EVENT_READ)
        return [key.fd for key, _ in selector.select(timeout_s)]
