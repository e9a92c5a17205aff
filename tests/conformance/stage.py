"""What a scenario works with: the client under test, its proxy, and a rival that bypasses the proxy."""

import asyncio
import contextlib
import time
import uuid
from collections.abc import Callable
from urllib.parse import quote

from raftlock.client import Client
from tests.conformance.driver import PATIENCE_S, Driver
from tests.conformance.proxy import Exchange, Proxy
from tests.e2e.conftest import Cluster

LONG_S = 300
"""A TTL or a wait that no scenario outlasts."""
TRIALS_MAX = 10


class Inconclusive(Exception):
    """The machine was too slow for this trial to tell a right client from a wrong one."""


def conclusive_if(condition: object, otherwise: str) -> None:
    """Start the scenario again unless the condition holds. A failed assertion is never repeated."""
    if not condition:
        raise Inconclusive(otherwise)


def until(condition: Callable[[], object], what: str):
    """Wait until the condition is true, and return its value."""
    limit = time.monotonic() + PATIENCE_S
    while not (value := condition()):
        assert time.monotonic() < limit, f"waited in vain until {what}"
        time.sleep(0.02)
    return value


def sleep_until(moment: float) -> None:
    """Sleep until `time.monotonic` has passed the moment."""
    time.sleep(max(0, moment - time.monotonic()))


class Call:
    """A command that was sent. For an acquire or a campaign, it is also the lock."""

    def __init__(self, driver: Driver, op: str, **fields) -> None:
        self._driver, self._op = driver, op
        self._answer: dict | None = None
        self.is_released = False
        self.id = driver.send(op, **fields)

    def wait(self) -> dict:
        """Wait for the answer."""
        self._answer = self._answer or self._driver.answer(self.id)
        return self._answer

    answer = property(wait)

    @property
    def is_answered(self) -> bool:
        return bool(self._answer) or self._driver.has_answer(self.id)

    @property
    def error(self) -> str | None:
        return self.answer.get("error")

    @property
    def token(self) -> int | None:
        return self.result().get("token")

    def result(self) -> dict:
        """Wait for the answer, which must not be an error."""
        assert not self.error, f"{self._op} failed: {self.answer}"
        return self.answer

    def event(self, *fields: str) -> tuple:
        """Wait for the next event, and return its kind and these fields."""
        event = self._driver.event(self.id)
        return event["event"], *map(event.get, fields)

    @property
    def is_reported_lost(self) -> bool:
        return self._driver.has_event(self.id)

    def ask(self, op: str, **fields) -> Call:
        """Send a command about this lock."""
        self.is_released |= op == "release"
        return Call(self._driver, op, lock=self.id, **fields)

    def held(self) -> bool:
        return self.ask("held").result()["held"]

    def release(self) -> None:
        self.ask("release").result()

    def cancel(self) -> None:
        Call(self._driver, "cancel", call=self.id).result()


class Program:
    """A client in a driver. Durations are in seconds."""

    def __init__(self, driver: Driver, endpoints: list[str], owner: str, timeout: float) -> None:
        self._driver = driver
        self._calls: list[Call] = []
        self._id = Call(
            driver, "connect", endpoints=endpoints, owner=owner, timeout_ms=int(timeout * 1_000)
        ).result()["id"]

    def send(self, op: str, **fields) -> Call:
        """Send a command to this client."""
        call = Call(self._driver, op, client=self._id, **fields)
        if op in ("acquire", "try", "campaign"):
            self._calls.append(call)
        return call

    def close(self) -> None:
        """Release all locks first, since a client may wait for its callers to finish with them."""
        for call in self._calls:
            if not call.is_answered:
                call.cancel()
        locks = [call for call in self._calls if call.answer.get("token") and not call.is_released]
        # Neither has to succeed: the scenario may have left a lock lost.
        for release in [lock.ask("release") for lock in locks]:
            release.wait()
        self.send("close").wait()

    def begin(self, *names: str, op="acquire", ttl=LONG_S, wait=0.0, **kind) -> Call:
        """Start to acquire."""
        claims = [{"name": name, **kind} for name in names]
        return self.send(op, claims=claims, ttl_ms=int(ttl * 1_000), wait_ms=int(wait * 1_000))

    def acquire(self, *names: str, **options) -> Call:
        """Acquire, which must succeed."""
        lock = self.begin(*names, **options)
        assert lock.token
        return lock

    def check(self, name: str, token: int) -> bool:
        return self.send("check", name=name, token=token).result()["held"]


class Stage(contextlib.ExitStack):
    """One trial of one scenario, with names that no other uses."""

    def __init__(self, cluster: Cluster, rival: Client, driver: Driver, trial: int = 0) -> None:
        super().__init__()
        self.cluster, self.rival, self.driver, self.trial = cluster, rival, driver, trial
        self.prefix = f"{uuid.uuid4().hex[:8]}/"
        self.x, self.y = f"{self.prefix}x", f"{self.prefix}y"
        self.proxy = Proxy(cluster, driver.protocol)
        self.callback(self.proxy.close)

    def connect(self, owner: str = "ann", timeout: float = PATIENCE_S - 10) -> Program:
        """Return a new client, which is closed with the stage."""
        program = Program(self.driver, self.proxy.endpoints, owner, timeout)
        self.callback(program.close)
        self.callback(self.proxy.heal)
        return program

    def holders(self, name: str) -> list[int]:
        """Return the tokens that hold a name."""
        return [holder.token for holder in self.rival.describe(name).holders]

    def sees_holder(self, node: int, name: str) -> bool:
        """Return whether a node has applied a grant of the name."""
        return self.cluster.get(node, f"/api/v1/locks/{quote(name, safe='')}?stale=true")[0] == 200

    def until_waiters(self, name: str, count: int) -> None:
        until(lambda: self.rival.describe(name).waiters == count, f"{count} wait for {name}")

    def withheld(self, kind: str) -> Exchange:
        """Wait until the proxy has withheld an answer."""
        found = until(
            lambda: [e for e in self.proxy.seen(kind) if e.withheld], f"a {kind} is answered"
        )
        return found[0]

    @contextlib.contextmanager
    def leader_killed(self):
        """Kill the leader, and start it again after the block."""
        leader = asyncio.run(self.cluster.leader())
        self.cluster.kill(leader)
        try:
            yield
        finally:
            self.cluster.start(leader)
            until(lambda: self._is_ready(leader), "the node is back")

    def _is_ready(self, node: int) -> bool:
        with contextlib.suppress(OSError):
            return self.cluster.get(node, "/readyz")[0] == 200
        return False


def play(scenario, cluster: Cluster, rival: Client, driver: Driver) -> None:
    """Run a scenario until a trial is conclusive."""
    reasons = []
    for trial in range(TRIALS_MAX):
        try:
            with Stage(cluster, rival, driver, trial) as stage:
                return scenario(stage)
        except Inconclusive as reason:
            reasons.append(str(reason))
    raise AssertionError(f"no trial was conclusive: {reasons}")
