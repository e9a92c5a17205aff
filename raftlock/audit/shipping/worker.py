"""The shipper as a node's child process: `python -m raftlock.audit.shipping.worker ORDER`.

The node writes a line to stdin whenever it gains or loses leadership, and the worker reports JSON
lines on stdout. It exits when stdin closes, so it never outlives its node. pyarrow and boto3 are
imported only at the first pass.
"""

import json
import os
import random
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from raftlock.audit.segments.reader import Directory
from raftlock.audit.shipping.backoff import Backoff
from raftlock.audit.stores.put_options import PutOptions
from raftlock.audit.stores.store import BadStoreLocation, StoreRefused, StoreUnavailable

if TYPE_CHECKING:
    from raftlock.audit.shipping.shipper import Lag, PassResult

NICE = 10
LEAD, STAND_BY = "lead", "stand by"
STANDBY_EVERY_S = 60.0
"""How often a follower's worker looks for gaps that it can fill."""
FAILURES = ("unavailable", "refused", "conflict", "damaged")
"""The kinds of failure that a pass can report."""

type Report = Callable[[dict[str, Any]], None]


class WorkerConfig(NamedTuple):
    """The worker's configuration: what to ship, where, how often and with which options."""

    directory: str
    url: str
    endpoint: str = ""
    region: str = ""
    every_s: float = 10.0
    put: PutOptions = PutOptions()

    def encode(self) -> str:
        """Encode it as the worker's command-line argument."""
        return json.dumps(self._asdict())


def decode_config(text: str) -> WorkerConfig:
    """Decode the result of `Order.encode`."""
    fields = json.loads(text)
    return WorkerConfig(**{**fields, "put": PutOptions(*fields["put"])})


class ShipperPort(Protocol):
    """What a worker needs of a shipper."""

    def run_once(
        self,
        *,
        holes_only: bool = False,
        should_continue: Callable[[], bool] = ...,
        on_shipped: Callable[[str], None] = ...,
    ) -> PassResult:
        """Do one pass."""

    def waiting(self) -> tuple[Lag, int]:
        """Return the last known lag and number of shipped segments."""

    def spans(self) -> list[tuple[int, int]] | None:
        """Return the ranges that the node need not keep for shipping, or None if unknown."""


class Leadership:
    """Whether the node is the leader, as it last reported. Thread-safe."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._leads: bool | None = None

    @property
    def leads(self) -> bool:
        """Return whether the node is the leader."""
        return bool(self._leads)

    def take(self, line: str) -> None:
        """Handle a line from the node."""
        with self._changed:
            self._leads = line.strip() == LEAD
            self._changed.notify_all()

    def wait(self, timeout_s: float, *, unless: bool) -> None:
        """Wait for the timeout, or until `leads` differs from `unless`."""
        with self._changed:
            self._changed.wait_for(lambda: self.leads != unless, timeout_s)

    def wait_for_first(self) -> None:
        """Wait for the node's first report."""
        with self._changed:
            self._changed.wait_for(lambda: self._leads is not None)


class Worker:
    """Runs a shipper's passes and reports their results to the node."""

    def __init__(
        self,
        make: Callable[[], ShipperPort],
        leadership: Leadership,
        report: Report,
        *,
        every_s: float,
        backoff: Backoff,
    ) -> None:
        """`make` opens the store. If it raises StoreRefused, the next pass calls it again."""
        self._make = make
        self._leadership = leadership
        self._report = report
        self._every_s = every_s
        self._backoff = backoff
        self._shipper: ShipperPort | None = None

    def run(self) -> None:
        """Run passes forever."""
        self._leadership.wait_for_first()
        if not self._leadership.leads:
            # Delay a follower's first pass, which loads a hundred megabytes of libraries.
            self._leadership.wait(STANDBY_EVERY_S, unless=False)
        while True:
            leads = self._leadership.leads
            self._leadership.wait(self.step(leads=leads), unless=leads)

    def step(self, *, leads: bool) -> float:
        """Do one pass and return how long to wait before the next."""
        kind, why, missing = self._pass(leads=leads)
        if kind:
            self._report({"event": "failed", "kind": kind, "why": why})
        else:
            self._backoff.reset()
        self._report_progress(passed=not kind, missing=missing)
        if kind and kind != "damaged":
            return self._backoff.next_s()
        return self._every_s if leads else max(self._every_s, STANDBY_EVERY_S)

    def _pass(self, *, leads: bool) -> tuple[str, str, int | None]:
        """Return the failure's kind and message, and the count of missing entries if known."""
        from raftlock.audit.shipping.shipper import AuditConflict

        def on_shipped(key: str) -> None:
            self._report({"event": "shipped", "key": key})
            self._report_progress(passed=False, missing=None)

        try:
            self._shipper = self._shipper or self._make()
            found = self._shipper.run_once(
                holes_only=not leads,
                should_continue=lambda: self._leadership.leads == leads,
                on_shipped=on_shipped,
            )
        except StoreUnavailable as error:
            return "unavailable", str(error), None
        except (StoreRefused, BadStoreLocation) as error:
            return "refused", str(error), None
        except AuditConflict as error:
            return "conflict", str(error), None
        missing = sum(one.last - one.first + 1 for one in found.missing)
        if found.damages:
            return "damaged", str(found.damages[0]), missing
        return "", "", missing

    def _report_progress(self, *, passed: bool, missing: int | None) -> None:
        if self._shipper is None:
            return
        lag, there = self._shipper.waiting()
        line = {"event": "stands", "passed": passed, "there": there, **lag._asdict()}
        line["shipped"] = self._shipper.spans()
        self._report(line if missing is None else {**line, "missing": missing})


def report(line: dict[str, Any]) -> None:
    """Send a report to the node."""
    sys.stdout.write(json.dumps(line) + "\n")
    sys.stdout.flush()


def listen(leadership: Leadership) -> None:
    """Read the node's messages, and exit the process when stdin closes."""
    for line in sys.stdin:
        leadership.take(line)
    os._exit(0)


def main() -> None:
    """Ship for the node that started this process."""
    config = decode_config(sys.argv[1])
    os.nice(NICE)
    leadership = Leadership()
    threading.Thread(target=listen, args=(leadership,), daemon=True).start()

    def make() -> ShipperPort:
        from raftlock.audit.shipping.shipper import Shipper
        from raftlock.audit.stores.s3 import open_tier

        tier = open_tier(
            config.url,
            endpoint=config.endpoint or None,
            region=config.region or None,
            put=config.put,
            # The worker retries by itself, so that it can report each failure.
            attempts_max=1,
        )
        return Shipper(Directory(Path(config.directory)), tier)

    rng = random.Random(time.monotonic_ns() ^ os.getpid())
    Worker(make, leadership, report, every_s=config.every_s, backoff=Backoff(rng)).run()


if __name__ == "__main__":
    main()
