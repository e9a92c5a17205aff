"""The client of each language competes for the same locks and their counters, through its conformance driver.

The library renews and fails closed by itself. This process only asks it whether it still holds a lock, and a yes counts
for the time before the question.

`python -m chaos.languages --drivers DIR --endpoints A,B,C --http A,B,C --folder DIR --seed S --seconds T`
"""

import argparse
import asyncio
import contextlib
import json
import time
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest

from chaos.beliefs import grants
from chaos.calls import Calls, believed_ns
from chaos.checks import Check
from chaos.history import Recorder
from chaos.workloads import exclusive
from chaos.workloads.base import Actor, Records, Setting
from raftlock.client import LockLost
from tests.conformance import languages
from tests.conformance.driver import Driver

NAME = "languages take turns"
OWN = tuple(f"turns:{number}" for number in range(3))
NAMES = (*OWN, exclusive.NAMES[0])
"""The last is also force-released. Sharing more would starve the other workloads in a short run."""
CLIENTS = 2
"""Of each language."""
GRANTS_MIN = 3
TTLS_MS = (2_000, 3_000)
REQUEST_MS = 2_000
_FAILURES = {"refused": "TIMEOUT", "unavailable": "NO_QUORUM"}
"""A driver does not name the holder, so the history shows each refusal as a timeout."""


def build(folder: Path) -> None:
    """Build the drivers whose tools this machine has, and name the others."""
    commands = {}
    for name in languages.NAMES:
        (folder / name).mkdir()
        try:
            commands[name] = languages.build(name, folder / name)
        except pytest.skip.Exception as missing:
            print(f"left out: the {name} client: {missing.msg}", flush=True)
    (folder / "commands.json").write_text(json.dumps(commands))


def built(folder: Path) -> dict[str, list[str]]:
    """Return the command of each driver that was built."""
    commands: dict[str, list[str]] = json.loads((folder / "commands.json").read_text())
    return commands


@dataclass(slots=True)
class DrivenLock:
    """A lock that a driver's client has acquired."""

    driver: Driver
    call: int
    resource: str
    token: int

    @property
    def held(self) -> bool:
        """Return what the library says."""
        return bool(self.driver.answer(self.driver.send("held", lock=self.call))["held"])

    def raise_if_lost(self) -> None:
        """Raise LockLost unless it is held."""
        if not self.held:
            raise LockLost(self.resource, self.token, "its client says so")


class Contender(Actor):
    """Adds one to the counter of a lock that it holds. It blocks, so it needs a thread of its own."""

    def __init__(self, process: str, setting: Setting, driver: Driver) -> None:
        super().__init__(process, setting)
        self._calls, self._driver = Calls(process, setting.history), driver

    async def run(self, seconds: float) -> None:
        """Work until the time is up, now and then with a new client."""
        driver = self._driver
        self.stop_after(seconds)
        while self.left_s:
            endpoints = self.rng.sample(self.endpoints, len(self.endpoints))
            client = driver.send(
                "connect", endpoints=endpoints, owner=self.process, timeout_ms=REQUEST_MS
            )
            if "error" in driver.answer(client):
                await asyncio.sleep(self.pause_s)
                continue
            async for _ in self.rounds():
                ttl_ms = self.rng.choice(TTLS_MS)
                if lock := self._acquire(client, self.rng.choice(NAMES), ttl_ms):
                    await self._hold(lock, ttl_ms / 1_000)
            driver.answer(driver.send("close", client=client))

    def _acquire(self, client: int, resource: str, ttl_ms: int) -> DrivenLock | None:
        terms = {"ttl_ms": ttl_ms, "wait_ms": self.rng.choice([0, 500, 2_000, 2_000])}
        self._calls.begin("acquire", {"resource": resource, "owner": self.process, **terms})
        began = time.monotonic()
        call = self._driver.send("acquire", client=client, claims=[{"name": resource}], **terms)
        if self.rng.random() < 0.1:
            time.sleep(self.rng.random() * 0.05)
            self._driver.send("cancel", call=call)
        told = self._driver.answer(call)
        # It loses no key sooner than a grant or an offer runs out.
        keys = 1 + int((time.monotonic() - began) * 1_000 / min(TTLS_MS))
        if token := told.get("token"):
            self._calls.end("acquire", "ok", {"status": "OK", "token": token, "keys": keys})
            return DrivenLock(self._driver, call, resource, token)
        status = _FAILURES.get(told["error"])
        value = {"status": status or "UNKNOWN", "why": told["message"], "keys": keys}
        self._calls.end("acquire", "fail" if status else "info", value)
        return None

    async def _hold(self, lock: DrivenLock, ttl_s: float) -> None:
        """Now and then keep the lock beyond its TTL, or freeze the client for that long."""
        choice, held_until_ns = self.rng.random(), believed_ns(lock)
        if choice < 0.03:
            with self._driver.paused():
                await asyncio.sleep(ttl_s * 1.2)
        until = time.monotonic() + (choice > 0.92) * ttl_s * 1.5
        with contextlib.suppress(LockLost):
            held_until_ns = await self.increment(lock)
            while time.monotonic() < until:
                held_until_ns = await self.increment(lock)
        value = {"resource": lock.resource, "token": lock.token, "held_until_ns": held_until_ns}
        self._calls.begin("release", value)
        self._driver.answer(self._driver.send("release", lock=lock.call))
        # A driver does not say whether this request ended the grant.
        self._calls.end("release", "info", {"status": "UNKNOWN"})


def check(records: Records, names: Iterable[str]) -> Check:
    """Check that each language got grants, that no update was lost, and that no holder met a later one."""
    counts = Counter(str(op.process).partition(".")[0] for op in grants(records.ops))
    said = {name: f"{name} {counts[name]}" for name in names}
    few = [f"only {said[name]}, of at least {GRANTS_MIN}" for name in said if counts[name] < GRANTS_MIN]  # fmt: skip
    says = f"grants to {', '.join(said.values())}; {records.writes(OWN)} register writes"
    return Check(NAME, says, [*records.lost_updates(OWN), *records.refused_holders(OWN), *few])


def _contend(process: str, driver: Driver, options: argparse.Namespace) -> None:
    endpoints = options.http if driver.protocol == "http" else options.endpoints
    with contextlib.closing(Recorder(options.folder / f"history-{process}.jsonl")) as history:
        # It makes no notes.
        setting = Setting(endpoints.split(","), options.folder, options.seed, history, history)
        asyncio.run(Contender(process, setting, driver).run(options.seconds))


def main() -> None:
    """Read the command line and work."""
    parser = argparse.ArgumentParser(prog="python -m chaos.languages", description=__doc__)
    for name in ("endpoints", "http", "seed"):
        parser.add_argument(f"--{name}", required=True)
    for name in ("drivers", "folder"):
        parser.add_argument(f"--{name}", type=Path, required=True)
    parser.add_argument("--seconds", type=float, required=True)
    options = parser.parse_args()
    commands = built(options.drivers)

    def drive(name: str) -> None:
        driver = Driver(commands[name])
        try:
            processes = [f"{name}.{number}" for number in range(CLIENTS)]
            list(threads.map(lambda process: _contend(process, driver, options), processes))
        finally:
            driver.stop()

    with ThreadPoolExecutor(len(commands) * (1 + CLIENTS)) as threads:
        list(threads.map(drive, commands))


if __name__ == "__main__":
    main()
