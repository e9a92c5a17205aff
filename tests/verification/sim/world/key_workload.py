"""The clients of the simulated gateways: lock users, a writer, a reader and watchers.

`checks.answers` and `checks.key_watches` verify what they are sent.
"""

from contextlib import suppress
from dataclasses import dataclass

from raftlock_wire.keys import (
    NO_END,
    Compare,
    CompareResult,
    CompareTarget,
    Delete,
    KeyOperation,
    KeysWatched,
    KeyWatchEnd,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from raftlock_wire.requests import (
    CompactKeys,
    FlushKeyWatch,
    GrantLease,
    KeepLease,
    KeyRequest,
    ListLeases,
    ReadKeys,
    ReadLease,
    RevokeLease,
    WatchKeys,
    WriteKeys,
)
from raftlock_wire.status import Status
from tests.verification.checks.monitor import Monitor
from tests.verification.model.key_space import Keys
from tests.verification.sim.profiles import FAULTS_US
from tests.verification.sim.world.key_recipes import TTLS_MS, Failed, Session, prefix_of
from tests.verification.sim.world.old_gateway import SILENT, EventOf, Script, SimGateway
from tests.verification.sim.world.process import Servers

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
    """Three gateways, and the scripts that they run."""

    def __init__(self, cluster: Servers, monitor: Monitor, first_number: int) -> None:
        self._world = cluster.world
        self._monitor = monitor
        self._rng = self._world.stream("keys")
        self._is_stopping = False
        self._positions: list[Position] = []
        one, two, three = (
            SimGateway(cluster, number, principal)
            for number, principal in enumerate(PRINCIPALS, first_number)
        )
        for gateway in (one, two, three):
            gateway.run(self._lock(gateway))
        one.run(self._write())
        three.run(self._read())
        for gateway in (two, two):
            gateway.run(self._watch(gateway))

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

    def _lock(self, gateway: SimGateway) -> Script[None]:
        rng = self._rng
        while not self._is_stopping:
            yield rng.randint(50_000, 600_000)
            session = Session(gateway, self._monitor.keys)
            with suppress(Failed):
                yield from session.open()
                while not self._is_stopping and rng.random() < 0.85:
                    is_mutex = rng.random() < 0.6
                    yield from session.use_mutex(MUTEX) if is_mutex else session.use_one_key_lock(ONE_KEY)  # fmt: skip
                    yield rng.randint(1_000, 600_000)
            yield from session.close()

    # Writes

    def _write(self) -> Script[None]:
        rng = self._rng
        while not self._is_stopping:
            yield rng.randint(1_000, 700_000)
            choice = rng.random()
            if choice < 0.06:
                yield CompactKeys(0, self._keys.revision - rng.choice((0, 0, 30, -1_000)))
            elif choice < 0.1:
                yield RevokeLease(0, WRITER_LEASE)
            elif choice < 0.35 and WRITER_LEASE not in self._keys.leases:
                yield GrantLease(0, WRITER_LEASE, rng.choice(TTLS_MS))
            else:
                yield WriteKeys(0, self._change(rng.choice(DATA)) if choice < 0.55 else self._txn())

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

    def _read(self) -> Script[None]:
        rng = self._rng
        while not self._is_stopping:
            yield rng.randint(1_000, 400_000)
            requests: tuple[KeyRequest, ...] = (
                *[ReadKeys(0, self._range(), stale=False)] * 4,
                *[ReadKeys(0, self._range(), stale=True)] * 2,
                ReadLease(0, self._any_lease(), with_keys=True),
                KeepLease(0, self._any_lease()),
                ListLeases(0),
            )
            yield rng.choice(requests)

    # Watches

    def _watch(self, gateway: SimGateway) -> Script[None]:
        """Follow a range from the past, the present or the future, and sometimes begin anew."""
        rng, position = self._rng, Position(*EVERYTHING, 1)
        self._positions.append(position)
        while True:
            is_early = self._world.now_us < FAULTS_US
            yield rng.choice((1, 20_000, 300_000, 2_000_000)) if is_early else 50_000
            if is_early and rng.random() < 0.15:
                position.key, position.range_end = rng.choice(SPANS)
                position.start = max(0, self._keys.revision + rng.choice((-60, -5, 0, 1, 9, -1 << 60)))  # fmt: skip
            event = yield from self._next_event(gateway, position)
            if event is None:
                yield 100_000
            else:
                gateway.note(f"sees {len(event.events)} events up to {event.revision} {event.end}")
                is_compacted = event.end is KeyWatchEnd.COMPACTED
                position.start = event.floor if is_compacted else event.next_start

    def _next_event(self, gateway: SimGateway, position: Position) -> Script[KeysWatched | None]:
        watch, prev_kv = gateway.expect(), self._rng.random() < 0.5
        answer = yield WatchKeys(0, watch, position.key, position.range_end, position.start, prev_kv)  # fmt: skip
        if answer[0] == Status.OK:
            position.start = position.start or answer[2] + 1
            while (answer := (yield EventOf(watch, 1_000_000))) is SILENT:
                # Later, a flush would hide a watch that its change has not woken.
                if self._world.now_us < FAULTS_US:
                    yield FlushKeyWatch(0, watch)
        gateway.forget(watch)
        return answer[1] if isinstance(answer[1], KeysWatched) else None
