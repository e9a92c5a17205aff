"""The work of etcd's clients: lock users, a writer, a reader and watchers.

`checks.answers` and `checks.key_watches` verify what they are sent.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from raftlock.gateways.etcd.link.watch import KeyWatch
from raftlock.gateways.etcd.rpc import Call
from raftlock_wire.keys import (
    NO_END,
    Compare,
    CompareResult,
    CompareTarget,
    Delete,
    KeyOperation,
    KeyWatchEnd,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from raftlock_wire.requests import (
    CompactKeys,
    GrantLease,
    KeepLease,
    KeyRequest,
    ListLeases,
    ReadKeys,
    ReadLease,
    RevokeLease,
    WriteKeys,
)
from tests.verification.checks.monitor import Monitor
from tests.verification.model.key_space import Keys
from tests.verification.sim.profiles import FAULTS_US
from tests.verification.sim.world.etcd_client import TTLS_MS, EtcdClient, Failed, Session, prefix_of
from tests.verification.sim.world.gateway import SimGateway, Worker
from tests.verification.sim.world.world import World

PRINCIPALS = ("alice", "alice", "bob")
MUTEX, ONE_KEY = b"mutex", b"one"
DATA = (b"data/a", b"data/b", b"data/c", b"data/d")
"""The only keys that the writer changes, so that it breaks no lock."""
WRITER_LEASE = 7
"""The writer uses this id again and again, and nobody relies on it."""
EVERYTHING = (b"\0", NO_END)
SPANS = (EVERYTHING, EVERYTHING, prefix_of(b"data"), prefix_of(MUTEX), (ONE_KEY, b""), (DATA[0], b""))  # fmt: skip


@dataclass(slots=True)
class Position:
    """What a watcher watches, and the revision from which it has not been told yet."""

    key: bytes
    range_end: bytes
    start: int


class KeyWorkload:
    """Three clients, and what each of them does. Create it in the clients' running loop."""

    def __init__(
        self, world: World, gateways: Sequence[SimGateway], monitor: Monitor, first_number: int
    ) -> None:
        self._world = world
        self._monitor = monitor
        self._rng = world.stream("keys")
        self._is_stopping = False
        self._positions: list[Position] = []
        one, two, three = (
            EtcdClient(world, gateways, number, principal)
            for number, principal in enumerate(PRINCIPALS, first_number)
        )
        works = (
            *map(self._lock, (one, two, three)),
            self._repeat(one, self._write, 0.7),
            self._repeat(three, self._read, 0.4),
            *map(self._watch, (two, two)),
        )
        self._tasks = list(map(asyncio.create_task, works))

    def stop(self) -> None:
        """Let the clients finish. The watchers go on."""
        self._is_stopping = True

    @property
    def late(self) -> list[str]:
        """Describe the watches that have not been given everything."""
        between = self._monitor.key_watches.between
        return [str(p) for p in self._positions if between(p.key, p.range_end, p.start, None)]

    @property
    def _keys(self) -> Keys:
        return self._monitor.models.model.state.keys

    async def _lock(self, client: EtcdClient) -> None:
        rng = self._rng
        while not self._is_stopping:
            await asyncio.sleep(rng.uniform(0.05, 0.6))
            session = Session(client, self._monitor.keys)
            # One recipe for each lease: a Mutex would adopt a key that a cancelled Lock is about to delete.
            queue = rng.choice((session.use_mutex, session.use_lock_service, session.use_election))
            with suppress(Failed):
                await session.open()
                while not self._is_stopping and rng.random() < 0.85:
                    is_queued = rng.random() < 0.7
                    await (queue(MUTEX) if is_queued else session.use_one_key_lock(ONE_KEY))
                    await asyncio.sleep(rng.uniform(0.001, 0.6))
            await session.close()

    async def _repeat(
        self, client: EtcdClient, draw: Callable[[], KeyRequest], pause_s_max: float
    ) -> None:
        while not self._is_stopping:
            await asyncio.sleep(self._rng.uniform(0.001, pause_s_max))
            with suppress(Failed):
                await client.ask(draw())

    # Writes

    def _write(self) -> KeyRequest:
        rng = self._rng
        choice = rng.random()
        if choice < 0.06:
            return CompactKeys(0, self._keys.revision - rng.choice((0, 0, 30, -1_000)))
        if choice < 0.1:
            return RevokeLease(0, WRITER_LEASE)
        if choice < 0.35 and WRITER_LEASE not in self._keys.leases:
            return GrantLease(0, WRITER_LEASE, rng.choice(TTLS_MS))
        return WriteKeys(0, self._change(rng.choice(DATA)) if choice < 0.55 else self._txn())

    def _change(self, key: bytes) -> KeyOperation:
        rng = self._rng
        if rng.random() < 0.2:
            return Delete(*rng.choice(((key, b""), prefix_of(b"data"))), prev_kv=True)
        lease = rng.choice((0, 0, 0, WRITER_LEASE, WRITER_LEASE, self._any_lease()))
        value = rng.randbytes(rng.choice((0, 2, 2, 300)))
        return Put(key, value, lease, prev_kv=rng.random() < 0.5)

    def _txn(self) -> Txn:
        """Return a write, and a nested transaction that examines the same key and writes others."""
        rng = self._rng
        first, second, third = rng.sample(DATA, 3)
        mod_revision = self._keys.pairs[first].mod if first in self._keys.pairs else 0
        is_unchanged = Compare(first, b"", CompareTarget.MOD, CompareResult.EQUAL, mod_revision)
        nested = Txn((is_unchanged,), (self._change(second), self._range()), (self._range(),))
        is_new = Compare(third, b"", CompareTarget.VERSION, CompareResult.LESS, 4)
        return Txn((is_new,), (Put(first, b"txn"), nested, Put(third)), (Delete(third),))

    # Reads

    def _any_lease(self) -> int:
        return self._rng.choice([WRITER_LEASE, *self._keys.leases])

    def _range(self) -> Range:
        rng = self._rng
        order, target = rng.choice(list(SortOrder)), rng.choice(list(SortTarget))
        return Range(*rng.choice(SPANS), rng.choice((0, 0, 2)), 0, order, target)

    def _read(self) -> KeyRequest:
        requests: tuple[KeyRequest, ...] = (
            *[ReadKeys(0, self._range(), stale=False)] * 4,
            *[ReadKeys(0, self._range(), stale=True)] * 2,
            ReadLease(0, self._any_lease(), with_keys=True),
            KeepLease(0, self._any_lease()),
            ListLeases(0),
        )
        return self._rng.choice(requests)

    # Watches

    async def _watch(self, client: EtcdClient) -> None:
        """Follow a range from the past, the present or the future, and sometimes begin anew."""
        rng, position = self._rng, Position(*EVERYTHING, 1)
        self._positions.append(position)
        while True:
            is_early = self._world.now_us < FAULTS_US
            await asyncio.sleep(rng.choice((0.001, 0.02, 0.3, 2.0)) if is_early else 0.05)
            if is_early and rng.random() < 0.3:
                position.key, position.range_end = rng.choice(SPANS)
                position.start = max(0, self._keys.revision + rng.choice((-60, -5, 0, 1, 9, -1 << 60)))  # fmt: skip
            with suppress(Failed):
                await client.call(partial(self._stream, client, position), timeout_s=None)

    async def _stream(
        self, client: EtcdClient, position: Position, worker: Worker, call: Call
    ) -> None:
        """Follow a few batches, in the gateway's process. The client has each of them at once."""
        key, range_end, prev_kv = position.key, position.range_end, self._rng.random() < 0.5

        def flush() -> None:
            # Later, a flush would hide a watch that its change has not woken.
            if self._world.now_us < FAULTS_US:
                watch.flush()

        with KeyWatch(worker.keys, call, key, range_end, position.start, prev_kv=prev_kv) as watch:
            revision = await watch.open()
            position.start = position.start or revision + 1
            watch.rewind(position.start)
            for _ in range(self._rng.randint(1, 4)):
                timer = worker.loop.call_later(1.0, flush)
                event = await watch.next()
                timer.cancel()
                client.note(f"sees {len(event.events)} events up to {event.revision} {event.end}")
                if event.end is KeyWatchEnd.COMPACTED:
                    position.start = event.floor
                    return
                self._monitor.key_watches.relayed(key, range_end, position.start, event)
                position.start = event.next_start
