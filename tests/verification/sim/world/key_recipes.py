"""What etcd's lock clients send: a session on a lease, the Mutex of its Go client, and one-key locks."""

from typing import Any

from msgspec import convert

from raftlock_wire.keys import (
    Compare,
    CompareResult,
    CompareTarget,
    Delete,
    KeyOperation,
    KeyResult,
    KeysWatched,
    Put,
    Range,
    SortOrder,
    SortTarget,
    Txn,
)
from raftlock_wire.requests import (
    CancelKeyWatch,
    GrantLease,
    KeepLease,
    ReadKeys,
    RevokeLease,
    WatchKeys,
    WriteKeys,
)
from raftlock_wire.status import Status
from tests.verification.checks.keys import KeyChecks, Reliance
from tests.verification.sim.world.old_gateway import NOT_SENT, SILENT, EventOf, Script, SimGateway

TTLS_MS = (600, 1_000, 1_500, 2_000, 3_000)
"""In half of the runs, those from 2 s on are renewed through the log."""
WAIT_US = 1_500_000
LATE_CHANCE = 0.15
"""The probability that a keep-alive is sent at about the time when its lease ends."""


class Failed(Exception):
    """A request failed or has an unknown outcome. It may yet take effect, so its lease is given up."""


def prefix_of(name: bytes) -> tuple[bytes, bytes]:
    """Return the range of the keys below a name."""
    return name + b"/", name + b"0"


def _is_absent(key: bytes) -> tuple[Compare]:
    return (Compare(key, b"", CompareTarget.CREATE, CompareResult.EQUAL),)


class Session:
    """One lease, the keep-alives for it, and the locks that are taken with it."""

    def __init__(self, gateway: SimGateway, checks: KeyChecks) -> None:
        self._gateway = gateway
        self._checks = checks
        self._world, self._rng = gateway.world, gateway.rng
        self._ttl_ms = self._rng.choice(TTLS_MS)
        self._reliance = Reliance(f"g{gateway.number}", self._ttl_ms)
        self.lease = 0
        self._is_open = False

    def open(self) -> Script[None]:
        """Get a lease, under an id of the cluster's or of the client's choice, and keep it alive."""
        chosen = -(self._gateway.number << 32 | next(self._gateway.ids))
        sent_us = self._world.now_us
        answer = yield GrantLease(0, self._rng.choice((0, chosen)), self._ttl_ms)
        if answer[0] != Status.OK:
            raise Failed
        self.lease, self._is_open = answer[3], True
        self._checks.relies(self.lease, self._reliance, sent_us)
        self._gateway.run(self._keep_alive(sent_us))

    def _keep_alive(self, since_us: int) -> Script[None]:
        rng, ttl_us = self._rng, self._ttl_ms * 1_000
        while True:
            is_late = rng.random() < LATE_CHANCE
            pause_us = ttl_us + rng.randint(-4_000, 14_000) if is_late else ttl_us // 2
            yield max(100_000, since_us + pause_us - self._world.now_us)
            if not self._is_open:
                return
            sent_us, answer = self._world.now_us, (yield KeepLease(0, self.lease))
            status = answer[2][0][0] if answer[0] == Status.OK else answer[0]
            if status == Status.NOT_HELD:
                self._world.saw("a keep-alive finds its key lease over")
                self._is_open = False
                return
            if status == Status.OK and self._is_open:
                since_us = sent_us
                self._checks.relies(self.lease, self._reliance, sent_us)

    def close(self) -> Script[None]:
        """Revoke the lease, or leave it to expire, as a client that dies does."""
        self._is_open = False
        if self.lease and self._rng.random() < 0.4:
            self._reliance.until_us = 0
            yield RevokeLease(0, self.lease)

    def _call(self, operation: KeyOperation) -> Script[tuple[int, Any]]:
        """Return the revision and the result of an operation. Raise Failed."""
        is_read, answer = isinstance(operation, Range), NOT_SENT
        while self._is_open and answer is NOT_SENT:
            answer = yield ReadKeys(0, operation, False) if is_read else WriteKeys(0, operation)
        if answer[0] != Status.OK:
            raise Failed
        return answer[2], convert(answer[3], KeyResult)

    def _wait_for_change(self, key: bytes, start_revision: int) -> Script[None]:
        """Return after an event of a key, or when it is time to look at the key again."""
        watch = self._gateway.expect()
        answer = yield WatchKeys(0, watch, key, b"", start_revision, False)
        if answer[0] == Status.OK:
            answer = yield EventOf(watch, WAIT_US)
        self._gateway.forget(watch)
        if answer is SILENT:
            yield CancelKeyWatch(0, watch)
        elif not isinstance(answer[1], KeysWatched) or answer[1].end:
            yield 200_000

    def _hold(self, name: bytes, token: int) -> Script[None]:
        """Hold a lock for a while. Sometimes the client dies with it."""
        self._gateway.note(f"holds {name!r} with {token} under lease {self.lease}")
        self._checks.holds(name, token, self._reliance)
        yield self._rng.randint(1_000, 700_000)
        if self._rng.random() < 0.15:
            raise Failed
        self._checks.releases(name, self._reliance)

    def use_mutex(self, name: bytes) -> Script[None]:
        """Queue with a key of this lease, wait until all older keys are gone, hold, and unlock."""
        prefix = prefix_of(name)
        key = prefix[0] + b"%x" % self.lease
        first = Range(*prefix, limit=1, sort_order=SortOrder.ASCEND, sort_target=SortTarget.CREATE)
        mine, txn = yield from self._call(
            Txn(_is_absent(key), (Put(key, lease=self.lease), first), (Range(key), first))
        )
        if not txn.succeeded:
            mine = txn.results[0].kvs[0].create_revision
        if txn.results[1].kvs[0].create_revision != mine:
            last = Range(*prefix, 1, 0, SortOrder.DESCEND, SortTarget.CREATE, max_create_revision=mine - 1)  # fmt: skip
            while (found := (yield from self._call(last)))[1].kvs:
                yield from self._wait_for_change(found[1].kvs[0].key, found[0])
            _, own = yield from self._call(Range(key))
            if not own.kvs:
                raise Failed
            self._world.saw("a Mutex is handed to a waiter")
        yield from self._hold(name, mine)
        yield from self._call(Delete(key))

    def use_one_key_lock(self, key: bytes) -> Script[None]:
        """Create a key, waiting from its holder's revision on while it exists, hold, and delete it."""
        value = b"%d/%d" % (self._gateway.number, next(self._gateway.ids))
        create = Txn(_is_absent(key), (Put(key, value, self.lease),), (Range(key),))
        while not (found := (yield from self._call(create)))[1].succeeded:
            self._world.saw("a one-key lock is found taken")
            yield from self._wait_for_change(key, found[1].results[0].kvs[0].mod_revision + 1)
        yield from self._hold(key, found[0])
        is_mine = Compare(key, b"", CompareTarget.VALUE, CompareResult.EQUAL, value=value)
        yield from self._call(Txn((is_mine,), (Delete(key),)))
