"""A new leader that arms leases when they are near, beside one that arms all at once: both end the same ones (L5, L6)."""

import random
from typing import Any
from unittest.mock import patch

import pytest

from raftlock.locks import LockTable, RenewalClass
from raftlock.locks.queries import renewal_class
from raftlock.replica.leases import inherited as module
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.expiry import Expire
from raftlock_wire.messages import Op
from tests.unit.locks.kit import ADDRESS, typed
from tests.unit.replica.lease_kit import take_in

MS, S = 1_000, 1_000_000
SESSION_TTL_MS = 300_000
ALL_AT_ONCE = 1 << 60
LEASES_MS = (0, 300, 5_000, 90_000, 600_000, 3_600_000, 86_400_000)
PAUSES_US = (MS, 100 * MS, S, 20 * S, 100 * S, 3_600 * S, 36_000 * S)


class Leader:
    """A table and its leader's deadlines, whose entries are applied at once."""

    def __init__(self, *, ahead_us: int, logged_ms: int) -> None:
        self._ahead_us = ahead_us
        self.now_us = S
        self.table = LockTable()
        self.leases = Deadlines()
        self.ended: set[int] = set()
        self.apply((int(Op.GENESIS), 0, 1_000, logged_ms))
        for nonce in range(3):
            self.apply((int(Op.OPEN_SESSION), 1, bytes([nonce]) * 16, SESSION_TTL_MS))
        self.elect()

    def apply(self, *commands: Any, due: tuple[Expire, ...] = ()) -> None:
        """Apply one entry, and keep the deadlines as it says."""
        index = self.table.applied_index + 1
        applied = self.table.apply(
            index, self.now_us, self.now_us, typed([("", ADDRESS, *commands)])
        )
        take_in(self.leases, self.table, applied, self.now_us)
        self.leases.expires_applied(self.table, due, applied.ended, self.now_us)
        self.ended.update(applied.ended)

    def renew(self, resource: str) -> None:
        """Renew a lease without the log, if it is there."""
        grant = self.table.lookup(resource)
        if grant is not None:
            self.leases.renew(grant, self.now_us)

    def elect(self) -> None:
        """Begin a leadership that knows only what the table holds."""
        self.leases.begin(self.now_us)
        self.leases.start_arming(self.table)

    def go_on(self, now_us: int) -> int:
        """End what is due. Return when there is more to do."""
        self.now_us = now_us
        for session in range(1, 4):
            self.leases.keep_alive(session, SESSION_TTL_MS, now_us)
        with patch.object(module, "AHEAD_US", self._ahead_us):
            while self.leases.arm_slice(self.table, now_us):
                pass
            while True:
                due = tuple(self.leases.due(self.table, now_us))
                waits = self.leases.waits_due(now_us, 100)
                if not due and not waits and not self.leases.behind:
                    return self.leases.next_us() or ALL_AT_ONCE
                self.apply(*due, *waits, due=due)


def command(rng: random.Random, table: LockTable, n: int) -> tuple[Any, ...]:
    """Return something that may happen to a lease."""
    name, ttl_ms = rng.choice("abcdefgh"), rng.choice(LEASES_MS)
    grant = table.lookup(name)
    kind = rng.random()
    if grant is None or kind < 0.3:
        wait_ms = rng.choice((0, 0, 5_000, 600_000))
        return (int(Op.ACQUIRE), 1, rng.randint(1, 3), rng.randrange(6), n, name, "me", ttl_ms, wait_ms, None)  # fmt: skip
    if kind < 0.7:
        own = renewal_class(table, grant, grant.token) is RenewalClass.OWN
        return (int(Op.RENEW if own else Op.LOGGED_RENEW), 0, name, grant.token)
    if kind < 0.8:
        return (int(Op.CHANGE_TTL), 1, name, grant.token, ttl_ms or 1_000, grant.rev)
    if kind < 0.9:
        return (int(Op.FORCE_RELEASE), 1, name, grant.token, "why", rng.random() < 0.2)
    return (int(Op.RELEASE), 1, name, grant.token)


@pytest.mark.parametrize("seed", range(24))
def test_lazily_armed_leases_expire_at_the_same_time(seed: int) -> None:
    """Renewed, changed, forced, cut, offered or left alone between two looks at the table, over several elections."""
    rng = random.Random(seed)
    ahead_us, logged_ms = rng.choice((0, S, 60 * S)), rng.choice((0, 60_000, 3_600_000))
    late = Leader(ahead_us=ahead_us, logged_ms=logged_ms)
    full = Leader(ahead_us=ALL_AT_ONCE, logged_ms=logged_ms)
    ended = []
    for n in range(1, 100):
        now_us, until_us = late.now_us, late.now_us + rng.choice(PAUSES_US)
        while now_us < until_us:
            next_us = min(leader.go_on(now_us) for leader in (late, full))
            now_us = min(max(next_us, now_us + MS), until_us)
        happens = command(rng, full.table, n)
        fails_over = rng.random() < 0.1
        for leader in (late, full):
            leader.go_on(until_us)
            if fails_over:
                leader.elect()
            elif happens[0] == Op.RENEW:
                leader.renew(happens[2])
            else:
                leader.apply(happens)
        ended.append((late.ended.copy(), full.ended.copy()))

    assert [n for n, (some, others) in enumerate(ended) if some != others] == []
