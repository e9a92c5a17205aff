"""What all workloads have in common: a client's life, guarded access, and the records of a run."""

import abc
import asyncio
import contextlib
import random
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

from chaos.beliefs import forced_tokens
from chaos.calls import Calls, CountingClient, Held, believed_ns
from chaos.history import Recorder
from chaos.register import Register, StaleToken, lost_updates, refused_holders, register_path
from chaos.wiring import in_shards
from raftlock.client import Claim, Lock, LockLost
from raftlock_wire.shards import shard_of
from tests.verification.linearizability import Operation

MIXED = "mixed/"
"""The prefix of the names with several kinds of holder, so that one watch sees them all."""


class Setting(NamedTuple):
    """What the clients of one worker share."""

    endpoints: list[str]
    folder: Path
    seed: str
    history: Recorder
    notes: Recorder
    """For what is not an operation on a lock."""
    shards: int = 1


class Actor(abc.ABC):
    """One client of either API: its time, its notes, and the registers that its locks guard."""

    pause_s = 0.15
    """The longest pause between two rounds."""

    def __init__(self, process: str, setting: Setting) -> None:
        self.process, self.endpoints, self.folder = process, setting.endpoints, setting.folder
        self.rng = random.Random(f"{setting.seed}:{process}")
        self._notes = setting.notes
        self._until = 0.0
        self._rounds = 0

    @abc.abstractmethod
    async def run(self, seconds: float) -> None:
        """Work until the time is up."""

    def stop_after(self, seconds: float) -> None:
        """Set how long it has yet to work."""
        self._until = time.monotonic() + seconds

    async def rounds(self) -> AsyncIterator[None]:
        """Yield before each of the rounds of one connection, and pause after it."""
        for _ in range(self.rng.randint(20, 60)):
            if not self.left_s:
                return
            self._rounds += 1
            yield
            await asyncio.sleep(self.rng.random() * self.pause_s)

    @property
    def left_s(self) -> float:
        """Return how long it has yet to work."""
        return max(0.0, self._until - time.monotonic())

    @property
    def label(self) -> str:
        """Return an owner that no other round of any client has."""
        return f"{self.process}#{self._rounds}"

    def note(self, what: str, /, **value: Any) -> None:
        """Record something for the workload's check."""
        self._notes.event(self.process, "note", what, value, None)

    async def work(self) -> None:
        """Keep a lock for a moment."""
        await asyncio.sleep(self.rng.random() * 0.05)

    # guarded registers

    def register(self, name: str) -> Register:
        """Return the register that a name guards."""
        return Register(register_path(self.folder, name))

    @contextlib.contextmanager
    def fenced(self, lock: Held) -> Iterator[None]:
        """End the block if a register refuses the token. Raise LockLost if that was right, and record it if not."""
        try:
            yield
        except StaleToken:
            # Looked at after the refusal: a process that was frozen past its deadline is rightly fenced off.
            lock.raise_if_lost()
            self.register(lock.resource).note_refused_holder(lock.token)

    async def increment(self, lock: Held) -> int:
        """Add one to a lock's register. Return a time at which the lock was still held, or raise LockLost."""
        register, held_ns = self.register(lock.resource), believed_ns(lock)
        with self.fenced(lock):
            value = register.read(lock.token)
            await self.work()
            held_ns = time.monotonic_ns()
            lock.raise_if_lost()
            register.write(lock.token, value + 1)
        return held_ns


class Workload(Actor):
    """One native client and its work, an operation at a time."""

    def __init__(self, process: str, setting: Setting) -> None:
        super().__init__(process, setting)
        self.calls = Calls(process, setting.history)
        self.shards = setting.shards

    @abc.abstractmethod
    async def once(self, client: CountingClient) -> None:
        """Do one round."""

    async def run(self, seconds: float) -> None:
        """Work until the time is up. Now and then the client is dropped, as if it had crashed, and a new one made."""
        self.stop_after(seconds)
        while self.left_s:
            # Given one shard's endpoints, it must find the others by itself.
            endpoints = self.rng.choice([self.endpoints, *in_shards(self.endpoints, self.shards)])
            client = CountingClient(
                endpoints, session_ttl=self.rng.choice([2, 4]), owner=self.process
            )
            client.start()
            async for _ in self.rounds():
                await self.once(client)
            # A dropped client closes nothing: its session and locks run out.
            await client.close(timeout=2.0 if self.rng.random() < 0.7 else 0.0)

    def any_ttl(self) -> float | None:
        """Draw a TTL, or None for a lock in the session."""
        return self.rng.choice([None, 1.0, 2.0, 3.0])

    def any_wait(self) -> float:
        """Draw a wait."""
        return self.rng.choice([0.0, 0.0, 0.5, 2.0])

    async def hold(self, client: CountingClient, claims: Sequence[Claim]) -> None:
        """Acquire some claims, `use` them and release them. Checks and releases use any of the names."""
        if self.rng.random() < 0.02:
            name = self.rng.choice(claims).resource
            await self.calls.force_release(client, name, now=self.rng.random() < 0.8)
        lock = await self.calls.acquire(client, claims, self.any_ttl(), self.any_wait())
        if lock is None:
            return
        held_until_ns = believed_ns(lock)
        with contextlib.suppress(LockLost):
            await self.use(lock)
        if self.rng.random() < 0.1:
            await self.calls.check(client, self.rng.choice(claims).resource, lock.token)
        if self.rng.random() < 0.1:
            await self.calls.get(client, self.rng.choice(claims).resource)
        name = self.rng.choice(claims).resource
        await self.calls.release(client, lock, name=name, held_until_ns=held_until_ns)

    async def use(self, lock: Lock) -> None:
        """Do what `hold` has acquired a lock for. It may raise LockLost."""
        del lock
        await self.work()


class Tried(NamedTuple):
    """How often something happened that a check depends on, and how often it must have."""

    what: str
    times: int
    least: int

    def __str__(self) -> str:
        return f"{self.times} {self.what}"


class Findings(NamedTuple):
    """The result of a workload's check."""

    problems: list[str]
    tried: list[Tried]


@dataclass(frozen=True, slots=True)
class Records:
    """What the workers left behind."""

    ops: Sequence[Operation]
    notes: Sequence[dict[str, Any]]
    folder: Path
    shards: int = 1

    def by_shard(self) -> list[Records]:
        """Return each shard's records. Only within one are tokens and sessions unique and ordered."""
        return [
            replace(
                self,
                ops=[op for op in self.ops if self._is_on(op.resource, number)],
                notes=[n for n in self.notes if self._is_on(n["value"].get("resource"), number)],
            )
            for number in range(self.shards)
        ]

    def _is_on(self, name: str | None, shard: int) -> bool:
        return name is None or shard_of(name, self.shards) == shard

    def on(self, names: Iterable[str]) -> list[Operation]:
        """Return the operations on a workload's names."""
        wanted = set(names)
        return [op for op in self.ops if op.resource in wanted]

    def noted(self, what: str) -> list[dict[str, Any]]:
        """Return the notes of one kind in the order of time, each with its `process` and `time_ns`."""
        return [
            {**note["value"], "process": note["process"], "time_ns": note["time_ns"]}
            for note in self.notes
            if note["f"] == what
        ]

    def values(self, name: str) -> list[int]:
        """Return each value that was written to a name's register."""
        lines = Register(register_path(self.folder, name)).lines()
        return [line["value"] for line in lines if "value" in line]

    def writes(self, names: Iterable[str]) -> int:
        """Return the number of writes to these names' registers."""
        return sum(len(self.values(name)) for name in names)

    def lost_updates(self, names: Iterable[str]) -> list[str]:
        """Return each write to these names' counters that did not add one."""
        return [found for name in names for found in lost_updates(register_path(self.folder, name))]

    def refused_holders(self, names: Iterable[str]) -> list[str]:
        """Return each holder of these names that met a later one at a register."""
        forced = [forced_tokens(shard.ops) for shard in self.by_shard()]
        return [
            found
            for name in names
            for found in refused_holders(
                register_path(self.folder, name), forced[shard_of(name, self.shards)]
            )
        ]
