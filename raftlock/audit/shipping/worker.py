"""The shipper as a node runs it: `python -m raftlock.audit.shipping.worker ORDER`, told by lines on stdin whether the node leads.

It says what it does by lines of JSON on stdout. It ends when stdin does, so never outlives its node, and may be killed
at any moment. What reads Parquet and S3 is imported at its first pass.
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
from raftlock.audit.stores.store import BadTier, TierRefused, TierUnavailable

if TYPE_CHECKING:
    from raftlock.audit.shipping.shipper import Found, Lag

NICE = 10
LEAD, STAND_BY = "lead", "stand by"
STANDBY_EVERY_S = 60.0
"""How often a node that does not lead looks for holes that it can fill."""
FAILURES = ("unavailable", "refused", "conflict", "damaged")
"""Why a pass does not end well."""

type Say = Callable[[dict[str, Any]], None]


class Order(NamedTuple):
    """What to ship, where to, how often, and how it is written."""

    directory: str
    url: str
    endpoint: str = ""
    region: str = ""
    every_s: float = 10.0
    put: PutOptions = PutOptions()

    def encode(self) -> str:
        """Return it as an argument of this program."""
        return json.dumps(self._asdict())


def decode_order(text: str) -> Order:
    """Return what `encode` made."""
    said = json.loads(text)
    return Order(**{**said, "put": PutOptions(*said["put"])})


class Ships(Protocol):
    """What a worker needs of a shipper."""

    def run_once(
        self,
        *,
        holes_only: bool = False,
        goes_on: Callable[[], bool] = ...,
        told: Callable[[str], None] = ...,
    ) -> Found:
        """Do one pass."""

    def waiting(self) -> tuple[Lag, int]:
        """Return what the store lacks and how many segments it has, as far as is known."""

    def spans(self) -> list[tuple[int, int]] | None:
        """Return first and last indexes of what this node need not keep for the store; None: it was not seen yet."""


class Orders:
    """What the node said last."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._leads: bool | None = None

    @property
    def leads(self) -> bool:
        """Return whether this node's shipper is the one that ships."""
        return bool(self._leads)

    def take(self, line: str) -> None:
        """Take a line."""
        with self._changed:
            self._leads = line.strip() == LEAD
            self._changed.notify_all()

    def wait(self, timeout_s: float, *, unless: bool) -> None:
        """Wait so long, or until the node leads if it did not (`unless` is what was so), or the other way round."""
        with self._changed:
            self._changed.wait_for(lambda: self.leads != unless, timeout_s)

    def wait_for_first(self) -> None:
        """Wait until the node has said something."""
        with self._changed:
            self._changed.wait_for(lambda: self._leads is not None)


class Worker:
    """One shipper and its passes."""

    def __init__(
        self,
        make: Callable[[], Ships],
        orders: Orders,
        say: Say,
        *,
        every_s: float,
        backoff: Backoff,
    ) -> None:
        """`make` opens the store: it may raise TierRefused, and is called again then."""
        self._make = make
        self._orders = orders
        self._say = say
        self._every_s = every_s
        self._backoff = backoff
        self._shipper: Ships | None = None

    def run(self) -> None:
        """Pass for ever."""
        self._orders.wait_for_first()
        if not self._orders.leads:
            # The libraries are a hundred megabytes: they are not needed yet.
            self._orders.wait(STANDBY_EVERY_S, unless=False)
        while True:
            leads = self._orders.leads
            self._orders.wait(self.step(leads=leads), unless=leads)

    def step(self, *, leads: bool) -> float:
        """Do one pass and return how long to wait before the next."""
        kind, why, missing = self._pass(leads=leads)
        if kind:
            self._say({"event": "failed", "kind": kind, "why": why})
        else:
            self._backoff.reset()
        self._say_where(passed=not kind, missing=missing)
        if kind and kind != "damaged":
            return self._backoff.next_s()
        return self._every_s if leads else max(self._every_s, STANDBY_EVERY_S)

    def _pass(self, *, leads: bool) -> tuple[str, str, int | None]:
        """Return the kind of a failure, why, and how many entries keep days open; None: this pass has not seen it."""
        from raftlock.audit.shipping.shipper import AuditConflict

        def told(key: str) -> None:
            self._say({"event": "shipped", "key": key})
            self._say_where(passed=False, missing=None)

        try:
            self._shipper = self._shipper or self._make()
            found = self._shipper.run_once(
                holes_only=not leads, goes_on=lambda: self._orders.leads == leads, told=told
            )
        except TierUnavailable as error:
            return "unavailable", str(error), None
        except (TierRefused, BadTier) as error:
            return "refused", str(error), None
        except AuditConflict as error:
            return "conflict", str(error), None
        missing = sum(one.last - one.first + 1 for one in found.missing)
        if found.damages:
            return "damaged", str(found.damages[0]), missing
        return "", "", missing

    def _say_where(self, *, passed: bool, missing: int | None) -> None:
        if self._shipper is None:
            return
        lag, there = self._shipper.waiting()
        line = {"event": "stands", "passed": passed, "there": there, **lag._asdict()}
        line["shipped"] = self._shipper.spans()
        self._say(line if missing is None else {**line, "missing": missing})


def say(line: dict[str, Any]) -> None:
    """Tell the node."""
    sys.stdout.write(json.dumps(line) + "\n")
    sys.stdout.flush()


def listen(orders: Orders) -> None:
    """Take what the node says, and end this process when the node has."""
    for line in sys.stdin:
        orders.take(line)
    os._exit(0)


def main() -> None:
    """Ship for the node that started this process."""
    order = decode_order(sys.argv[1])
    os.nice(NICE)
    orders = Orders()
    threading.Thread(target=listen, args=(orders,), daemon=True).start()

    def make() -> Ships:
        from raftlock.audit.shipping.shipper import Shipper
        from raftlock.audit.stores.s3 import open_tier

        tier = open_tier(
            order.url,
            endpoint=order.endpoint or None,
            region=order.region or None,
            put=order.put,
            # The shipper tries again by itself, so that it can say so.
            attempts_max=1,
        )
        return Shipper(Directory(Path(order.directory)), tier)

    rng = random.Random(time.monotonic_ns() ^ os.getpid())
    Worker(make, orders, say, every_s=order.every_s, backoff=Backoff(rng)).run()


if __name__ == "__main__":
    main()
