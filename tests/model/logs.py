"""Logs of random commands for the lock table, over so few names that they conflict."""

import random
from collections.abc import Sequence

from raftlock.locks import VERSIONS, Applied, LockTable
from raftlock.locks.state_machine import Group
from raftlock_wire import requests as r

type Entry = tuple[int, int, int, Sequence[Group]]
"""(index, stamp_us, wall_us, groups)"""

FIRST_TOKEN = 1_000
NAMES = ("a", "b", "c" * 100)


def genesis(*, logged_renewal_ttl_ms: int = 60_000) -> Entry:
    """Return the first entry of a cluster."""
    return (1, 0, 0, (("", "", r.Genesis(0, FIRST_TOKEN, logged_renewal_ttl_ms)),))


def apply(table: LockTable, entry: Entry) -> Applied:
    """Apply one entry."""
    return table.apply(*entry)


def fresh(log: Sequence[Entry] = (), *, version: int = max(VERSIONS)) -> LockTable:
    """Return a table that has applied a whole log."""
    table = LockTable()
    table.set_version(version)
    for entry in log:
        apply(table, entry)
    return table


def random_log(seed: int, length: int, *, sizes: bool = True) -> list[Entry]:
    """Return a log of every kind of command. It is built against a table, so most tokens are current.

    Without `sizes`, names are short and the table's size is never limited. The audit's tests depend on where that log
    is cut into blocks and segments.
    """
    rng = random.Random(seed)
    table = fresh() if sizes else LockTable()
    log = [genesis(logged_renewal_ttl_ms=5_000)]
    apply(table, log[0])
    sessions: list[int] = []
    next_n: dict[tuple[int, int], int] = {}
    while len(log) < length:
        index, stamp, wall = len(log) + 1, len(log) * 1_000, len(log) * 2_000
        if sizes:
            # The wall clock jumps, so that some waits end in grants and others in offers.
            wall += len(log) // 8 * 2_000_000
        groups = []
        for group in range(rng.randint(1, 2)):
            requests = [
                random_command(rng, table, sessions, next_n, sizes=sizes)
                for _ in range(rng.randint(1, 4))
            ]
            groups.append((rng.choice(("", "", "p")), f"host-{group}", *requests))
        entry = (index, stamp, wall, tuple(groups))
        applied = apply(table, entry)
        sessions += [session for session, _ in applied.sessions_opened]
        log.append(entry)
    return log


def random_command(
    rng: random.Random,
    table: LockTable,
    sessions: list[int],
    next_n: dict[tuple[int, int], int],
    *,
    sizes: bool = True,
) -> r.Request:
    """Return a command for a table. `next_n` holds the last n of each (session, slot)."""
    name = rng.choice(NAMES if sizes else [name[0] for name in NAMES])
    session = rng.choice(sessions[-5:] or [1])
    waiters = [(w.session, w.slot, w.n) for w in table.iter_waiters()]
    waiting = rng.choice(waiters or [(session, 0, 1)])
    slot = rng.randrange(3)
    request_id = rng.randrange(1, 1_000)
    grant = table.lookup(name)
    token = grant.token if grant is not None and rng.random() < 0.8 else FIRST_TOKEN + 1
    rev = grant.rev if grant is not None and rng.random() < 0.8 else 1
    kind = rng.random()
    if kind < 0.12 or len(sessions) < 2:
        return r.OpenSession(request_id, bytes([rng.randrange(40)]) * 16, 10_000)
    if kind < 0.55:
        n = next_n.get((session, slot), 0) + rng.choice((0, 1, 1, 1))
        next_n[session, slot] = n = max(n, 1)
        ttl, wait = rng.choice((0, 300, 5_000)), rng.choice((0, 0, 9_000))
        metadata = rng.choice((None, None, {"k": "v"}))
        return r.Acquire(
            request_id,
            session,
            slot,
            n,
            name,
            f"o{session}" if session % 3 or not sizes else "ö" * 20,
            ttl,
            wait,
            metadata,
        )
    if kind < 0.72:
        return r.Release(request_id, name, token)
    others: tuple[r.Request, ...] = (
        r.Cancel(request_id, session, slot, next_n.get((session, slot), 0) + rng.randrange(2) or 1),
        r.LoggedRenew(0, name, token),
        r.LoggedRenew(0, name, token),
        r.ChangeTtl(request_id, name, token, 700, rev),
        r.ForceRelease(request_id, name, token, "why", rng.random() < 0.5),
        r.ExpireLock(0, name, token, rev),
        r.WaitTimeout(0, *waiting),
        r.CloseSession(request_id, session),
        r.ExpireSession(0, session, _rev(table, session)),
        r.SweepSession(0, session),
        r.SweepResource(0, name),
        r.SetSettings(request_id, {"slots_max": rng.choice((2, 4_096))}),
    )
    if sizes:
        size_max = rng.choice((0, 0, 0, 0, 0, table.size))
        others += (r.SetSettings(request_id, {"table_size_max": size_max}),)
    return rng.choice(others)


def _rev(table: LockTable, session: int) -> int:
    found = table.session(session)
    return found.rev if found is not None else 1
