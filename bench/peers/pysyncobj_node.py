"""One PySyncObj node with its ReplLockManager, and the loads that run inside it. It is asked over its standard input.

Its calls are made as a user makes them: tryAcquire and release, with callbacks.
"""

import asyncio
import importlib
import json
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any

import uvloop

from bench import latency
from bench.contest import on_one_lock
from bench.open_loop import OpenTally
from bench.peers import many_leases
from bench.peers.base import LEASE_MS, WARM_UP_S, PeerTally, Slot, Waiter, result_of
from bench.peers.calls import Refused, open_loop_of_calls
from bench.peers.pysyncobj_leases import ManagerLeases

TTL_S = LEASE_MS / 1_000
PACE_S = 0.001
RETRY_AFTER_S = 0.01
ATTEMPT_TIMEOUT_S = 0.2
ASK_AGAIN_S = 0.1
"""As redis-py's Lock does."""


class ManagerSlot(Slot):
    """A lock of the ReplLockManager."""

    def __init__(self, locks: Any, name: str, tally: PeerTally) -> None:
        super().__init__(tally)
        self._locks = locks
        self._name = name

    def send(self) -> None:
        """See Slot."""
        call = self._locks.release if self.held else self._locks.tryAcquire
        call(self._name, callback=self._done)

    def _done(self, result: Any, error: Any) -> None:
        if error or (not self.held and not result):
            self.held = False
            self.answered(f"error {error}")
        else:
            self.answered(None)


def load(locks: Any, slots: int, seconds: float, run: int) -> dict[str, Any]:
    """Run the load in this process, which leads."""
    tally = PeerTally()
    all_slots = [ManagerSlot(locks, f"bench:{run}:{i}", tally) for i in range(slots)]
    for slot in all_slots:
        slot.next()
    time.sleep(WARM_UP_S)
    tally.operations = 0
    del tally.latencies[:]
    began = time.perf_counter()
    time.sleep(seconds)
    result = result_of(tally, time.perf_counter() - began)
    for slot in all_slots:
        slot.running = False
    return result


class Client(threading.Thread):
    """One client inside a node: it takes locks one after the other, and notes when it got one."""

    def __init__(self, locks: Any, name: str) -> None:
        super().__init__(daemon=True)
        self._locks = locks
        self._prefix = name
        self.granted_at: list[float] = []

    def run(self) -> None:
        """Go on for as long as the process lives."""
        taken = 0
        while True:
            taken += 1
            try:
                name = f"{self._prefix}:{taken}"
                if self._locks.tryAcquire(name, sync=True, timeout=ATTEMPT_TIMEOUT_S):
                    self.granted_at.append(time.monotonic())
                    self._locks.release(name, sync=True, timeout=ATTEMPT_TIMEOUT_S)
                else:
                    time.sleep(RETRY_AFTER_S)
            except Exception:  # noqa: BLE001 - its SyncObjException and what else it raises while nobody leads
                time.sleep(RETRY_AFTER_S)
            time.sleep(PACE_S)

    def fetched(self) -> list[float]:
        """Return the times since the last call."""
        times, self.granted_at = self.granted_at, []
        return times


async def _called(call: Callable[..., None], *arguments: Any) -> Any:
    """Return the result of a replicated call, whose callback comes on the library's thread. Raise Refused if it failed."""
    answer: Future[tuple[Any, Any]] = Future()
    answer.set_running_or_notify_cancel()
    call(*arguments, callback=lambda result, error: answer.set_result((result, error)))
    result, error = await asyncio.wrap_future(answer)
    if error:
        raise Refused(f"error {error}")
    return result


class Asker:
    """A client that wants one lock, and asks again until it has it (`Waiter`).

    A manager is one client, and its locks are re-entrant. So this calls the manager's table with an id of its own.
    """

    def __init__(self, table: Any, name: str, client: str) -> None:
        self._table = table
        self._name = name
        self._client = client

    async def lock(self) -> None:
        """See Waiter."""
        while True:
            if await _called(self._table.acquire, self._name, self._client, time.time()):
                return
            await asyncio.sleep(ASK_AGAIN_S)

    async def unlock(self) -> None:
        """See Waiter."""
        await _called(self._table.release, self._name, self._client)

    async def close(self) -> None:
        """See Waiter: there is no connection."""


class Inside:
    """The manager of this process, as what the loads of other systems ask for (`Queued`, `Locker`)."""

    recipe = f"it has no queue: tryAcquire, again every {ASK_AGAIN_S * 1e3:g} ms, inside the leader"

    def __init__(self, locks: Any) -> None:
        self._locks = locks

    async def waiters(self, leader: str, name: str, count: int) -> list[Waiter]:  # noqa: ARG002
        """See Queued."""
        return [Asker(self._locks._consumer(), name, f"asker-{n}") for n in range(count)]

    async def acquire(self, name: str) -> int:
        """See Locker."""
        if not await _called(self._locks.tryAcquire, name):
            raise Refused("not acquired")
        return 1

    async def release(self, name: str, grant: int) -> None:  # noqa: ARG002 - it has no token
        """See Locker."""
        await _called(self._locks.release, name)


class Loads:
    """The workloads of `bench.singles_on_peers`. The leases have a manager of their own, so that they can be counted."""

    def __init__(self, locks: Any, leases: Any) -> None:
        self._inside = Inside(locks)
        self._leases: list[many_leases.Leases] = [
            ManagerLeases(leases, TTL_S)
        ] * many_leases.AT_ONCE

    def run(self, name: str, terms: dict[str, Any]) -> dict[str, Any]:
        """Return the result of the method of that name, or under `refused` why it has none."""
        try:
            return dict(uvloop.run(getattr(self, name)(**terms)))
        except Refused as why:
            return {"refused": str(why)}

    async def _open_loop(
        self, rate: float, connections: int, seconds: float, tally: OpenTally
    ) -> None:
        await open_loop_of_calls(
            [self._inside] * connections, rate=rate, seconds=seconds, tally=tally
        )

    async def open_loop(self, *, rate: float, connections: int, seconds: float) -> dict[str, Any]:
        """Return what `bench latency` returns, with as many calls under way as so many connections would have."""
        tally = OpenTally()
        await self._open_loop(rate, connections, latency.WARM_UP_S + seconds, tally)
        return latency.figures(tally, rate=rate, connections=connections, seconds=seconds)

    async def renew(self, *, most: int, fill_s: float, seconds: float) -> dict[str, Any]:
        """See `many_leases.renew`. The generator's cores are the leader's too."""
        return await many_leases.renew(self._leases, most=most, fill_s=fill_s, seconds=seconds)

    async def expiry(self, *, most: int, fill_s: float) -> dict[str, Any]:
        """See `many_leases.expiry`."""
        others = partial(self._open_loop, many_leases.OTHERS_RATE, many_leases.OTHERS_CONNECTIONS)
        return await many_leases.expiry(self._leases, others, most=most, fill_s=fill_s)


def main(own: str, others: list[str]) -> None:
    """Be one node, and do what the lines of standard input ask."""
    manager = importlib.import_module("pysyncobj.batteries").ReplLockManager
    locks, leases = manager(autoUnlockTime=TTL_S), manager(autoUnlockTime=TTL_S)
    library = importlib.import_module("pysyncobj")
    # By default a command waits for the next round of append entries, 100 ms: ten operations a second of one caller.
    conf = library.SyncObjConf(autoTickPeriod=0.001, appendEntriesPeriod=0.002)
    node = library.SyncObj(own, others, conf, consumers=[locks, leases])
    clients: list[Client] = []
    for number, line in enumerate(sys.stdin):
        question = json.loads(line)
        answer: Any
        if "leads" in question:
            leader = node._getLeader()
            answer = None if leader is None or not node.isReady() else str(leader) == own
        elif "acquire" in question:
            names = (f"{own}:{number}:{client}" for client in range(question["acquire"]))
            clients = [Client(locks, name) for name in names]
            for client in clients:
                client.start()
            answer = True
        elif "granted" in question:
            answer = [client.fetched() for client in clients]
        elif "one_lock" in question:
            answer = uvloop.run(on_one_lock(Inside(locks), own, question["one_lock"]))
        elif "settings" in question:
            vars(conf).update(question["settings"])
            answer = True
        elif "load" in question:
            answer = Loads(locks, leases).run(question["load"], question["terms"])
        else:
            answer = load(locks, question["slots"], question["seconds"], number)
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2:])
