"""Supervises the audit shipper: a child process that ships while this node leads, and reports its progress."""

import json
import logging
import sys
import time
from contextlib import suppress
from typing import Any

from raftlock.audit import AUDIT_DIRECTORY
from raftlock.audit.shipping.worker import FAILURES, LEAD, STAND_BY, WorkerConfig
from raftlock.audit.stores.whole_file import whole_file
from raftlock.server.config.load import ServerConfig
from raftlock.server.runtime.supervisor import Supervisor
from raftlock.telemetry import logs

log = logging.getLogger("raftlock.shipping")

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
    order = WorkerConfig(
        directory=str(config.data_dir / AUDIT_DIRECTORY),
        url=config.audit_tier,
        endpoint=config.audit_endpoint,
        region=config.audit_region,
        every_s=config.audit_every_s,
        put=config.put_options,
    )
    return [sys.executable, "-m", "raftlock.audit.shipping.worker", order.encode()]


class ShipperSupervisor(Supervisor):
    """Keeps the shipper running. Killing it is safe at any moment."""

    def __init__(self, command: list[str], file: ShippedFile) -> None:
        super().__init__(command, name="raftlock-shipping", state=STAND_BY.encode())
        self._file = file
        self._logged_at: dict[str, float] = {}
        self.leads = False
        """Whether this node leads, which makes its shipper the active one."""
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

    def lead(self, *, leads: bool) -> None:
        """Record whether this node is the leader."""
        if leads != self.leads:
            self.leads = leads
            self.tell((LEAD if leads else STAND_BY).encode())

    # On the supervisor thread

    def started(self, pid: int) -> None:
        """Log the new process."""
        logs.event(log, "shipper_started", pid=pid)

    def start_failed(self, error: OSError) -> None:
        """Log why there is no process."""
        logs.event(log, "ship_failed", level=logging.WARNING, kind="start", why=str(error))

    def told(self, state: bytes) -> None:
        """Log the shipper's role."""
        logs.event(log, "ships" if state.decode() == LEAD else "ships_not")

    def ended(self, code: int, again_in_s: float) -> None:
        """Log the exit."""
        logs.event(log, "shipper_ended", level=logging.WARNING, code=code, again_in_s=again_in_s)

    def heard(self, line: bytes) -> bool:
        """Handle a line of output. Return False if it is a malformed report."""
        if not line.startswith(b'{"event"'):
            # A library printed it.
            return True
        try:
            self._handle_report(line)
        except (ValueError, LookupError, TypeError) as error:
            why = f"unexpected output from the shipper, {line[:200]!r}: {error!r}"
            logs.event(log, "ship_failed", level=logging.WARNING, kind="output", why=why)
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
