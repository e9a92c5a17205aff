"""Logs of random commands with claims, metadata changes, forcings and deadlocks.

They are built against the model, so that most tokens are current and many cycles are real.
"""

import random

from raftlock.locks import VERSIONS
from raftlock_wire import limits
from raftlock_wire.messages import Event, Op
from raftlock_wire.requests import from_fields
from tests.model.logs import FIRST_TOKEN
from tests.verification.model import Model

NAMES = ("a", "a/b", "b", "c" * 100, "ü")
OWNERS = ("o", "p", "ö" * 20)
EXCLUSIVE, SHARED = (1, 1), (1, 0)
MIXES = (
    (EXCLUSIVE, SHARED, SHARED, (1, 2), (1, 3), (2, 3), (3, 5)),
    (EXCLUSIVE, *[SHARED] * 6),
    (EXCLUSIVE, EXCLUSIVE, EXCLUSIVE, SHARED),
    ((1, 2), (1, 4), (2, 4), (1, 9), (4, 9)),
)
"""The (weight, limit) that a log draws from: everything, many readers, many writers, semaphores."""
METADATA = (None, None, {}, {"k": "v"}, {"k": "é" * 40, "l": ""})
CALLERS = [("", "host")] * 8 + [("", "elsewhere"), ("bob", "host")]
SLOTS = 5


def claim_log(seed, length, *, upgrade_at=2):
    """Return a log that moves from version 7 to the newest with the entry `upgrade_at`."""
    author = Author(random.Random(seed))
    log = [author.entry(1, (Op.GENESIS, FIRST_TOKEN, 5_000), (Op.SET_VERSION, 7))]
    for index in range(2, length + 1):
        fixed = [(Op.SET_VERSION, max(VERSIONS))] if index == upgrade_at else []
        log.append(author.entry(index, *fixed))
    return log


class Author:
    """Draws one command after another, and applies each to its own model."""

    def __init__(self, rng):
        self.rng = rng
        self.model = Model(steps_max=limits.STEPS_PER_COMMAND_MAX)
        self.names = rng.sample(NAMES, rng.randint(2, len(NAMES)))
        self.mix = rng.choice(MIXES)
        self.waits_ms = rng.choice(((0, 9_000, 9_000), (0, 9_000, 9_000), (0,) * 9 + (9_000,)))
        self.acquires = []
        self.cycles = []
        self.ended_waits = []
        self.n = 0
        self.weights = {
            self.acquire: rng.choice((15, 35)),
            self.nested_acquire: rng.choice((1, 10, 10)),
            self.acquire_among_orphans: 6,
            self.retry: 9,
            self.cancel: 5,
            self.release: rng.choice((6, 14)),
            self.renew: 6,
            self.change_ttl: 2,
            self.change_metadata: 6,
            self.force_release: 5,
            self.expire: 3,
            self.time_out: 3,
            self.end_deadlock: 10,
            self.open_session: 2,
            self.close_session: rng.choice((1, 5)),
            self.sweep: rng.choice((8, 30)),
            self.set_limit: 1,
        }

    @property
    def state(self):
        return self.model.state

    def times(self, index):
        return index * 1_000, index * 2_000 + index // 8 * 2_000_000

    def entry(self, index, *fixed):
        rng, times = self.rng, self.times(index)
        self.model.begin_entry(index, *times)
        if fixed:
            return (index, *times, [("", "", *[self.logged(one, "", "") for one in fixed])])
        groups = []
        for caller in rng.choices(CALLERS, k=rng.randint(1, 2)):
            requests = [self.logged(self.command(), *caller) for _ in range(rng.randint(1, 2))]
            groups.append((*caller, *requests))
        return (index, *times, groups)

    def logged(self, command, principal, address):
        request = (int(command[0]), 7, *command[1:])
        self.model.command(request, principal, address)
        for _, event, session, _, *fields in self.model.events[-1:]:
            if event in (Event.TIMEOUT, Event.DEADLOCK):
                self.ended_waits.append((session, *fields[:2]))
        return from_fields(request)

    def command(self):
        if len(self.state.sessions) < 3:
            return self.open_session()
        if self.state.settings.get("table_size_max", "auto") != "auto" and self.rng.random() < 0.1:
            return (Op.SET_SETTINGS, {"table_size_max": 0})
        while True:
            (make,) = self.rng.choices(list(self.weights), list(self.weights.values()))
            command = make()
            is_new = command[0] in (Op.ACQUIRE_CLAIMS, Op.CHANGE_METADATA, Op.END_DEADLOCK)
            if not is_new or self.model.version > 7:
                return command

    def session(self):
        return self.rng.choice([*self.state.sessions] * 9 + [1])

    def grant(self):
        """Return (name, token, rev), usually of a current grant under any of its names."""
        rng, grants = self.rng, list(self.state.grants.values())
        if not grants or rng.random() < 0.1:
            return rng.choice(self.names), max(FIRST_TOKEN, self.model.token - rng.randrange(9)), 1
        grant = rng.choice(grants)
        name = rng.choice(grant.names if rng.random() < 0.9 else self.names)
        return name, grant.token, grant.rev if rng.random() < 0.9 else 1

    def key(self):
        """Return the key of a waiter, of a grant, or of any recent acquire."""
        rng, state = self.rng, self.state
        recent = [acquire[1:4] for acquire in self.acquires[-20:]] or [(1, 0, 1)]
        current = [one.key for one in rng.choice((state.waiters, state.grants.values(), ()))]
        return rng.choice(current or recent)

    def acquire(self, session=None, holding=()):
        rng = self.rng
        self.n += 1
        names = rng.sample(self.names, min(len(self.names), rng.choice((1, 1, 1, 2, 2, 3))))
        claims = tuple((name, *rng.choice(self.mix)) for name in names)
        wait_ms = 9_000 if holding else rng.choice(self.waits_ms)
        key = (session or self.session(), rng.randrange(SLOTS), self.n)
        terms = (rng.choice(OWNERS), rng.choice((0, 0, 300, 5_000)), wait_ms, rng.choice(METADATA))
        self.acquires.append((Op.ACQUIRE_CLAIMS, *key, claims, *terms, holding))
        return self.either_code(self.acquires[-1])

    def either_code(self, acquire):
        _, *key, claims, owner, ttl_ms, wait_ms, metadata, holding = acquire
        is_plain = len(claims) == 1 and claims[0][1:] == EXCLUSIVE and not holding
        if self.model.version <= 7 or (is_plain and self.rng.random() < 0.5):
            return (Op.ACQUIRE, *key, claims[0][0], owner, ttl_ms, wait_ms, metadata)
        return acquire

    def nested_acquire(self):
        rng, grants = self.rng, self.state.grants.values()
        session = rng.choice([self.session(), *(grant.session for grant in grants)])
        own = [grant for grant in grants if grant.session == session]
        holding = [(rng.choice(grant.names), grant.token) for grant in own if rng.random() < 0.9]
        if rng.random() < 0.3:
            holding.append(self.grant()[:2])
        return self.acquire(session, tuple(holding))

    def acquire_among_orphans(self):
        """Try an exclusive lock on the names that ended sessions still hold."""
        orphans = list(filter(self.state.is_orphan, self.state.grants.values()))
        if not orphans or self.model.version <= 7:
            return self.acquire()
        self.n += 1
        claims = tuple({(name, *EXCLUSIVE): None for one in orphans for name in one.names})
        return (Op.ACQUIRE_CLAIMS, self.session(), 0, self.n, claims, "o", 0, 0, None, ())

    def retry(self):
        """Repeat an acquire: as it was, without its `holding`, or with other claims."""
        cut = [grant.key for grant in self.state.grants.values() if grant.cut]
        key = self.rng.choice([self.key(), self.key(), *self.ended_waits[-2:], *cut[-1:]])
        found = [acquire for acquire in self.acquires if acquire[1:4] == key]
        if not found:
            return self.acquire()
        again = list(found[0])
        match self.rng.randrange(8):
            case 0:
                again[4] = again[4][::-1]
            case 1:
                again[4] = tuple((name, *self.rng.choice(self.mix)) for name, _, _ in again[4])
            case 2 | 3:
                again[-1] = ()
        return self.either_code(tuple(again))

    def cancel(self):
        session, slot, n = self.key()
        return (Op.CANCEL, session, slot, n + (self.rng.random() < 0.15))

    def release(self):
        return (Op.RELEASE, *self.grant()[:2])

    def renew(self):
        return (Op.LOGGED_RENEW, *self.grant()[:2])

    def change_ttl(self):
        name, token, rev = self.grant()
        return (Op.CHANGE_TTL, name, token, self.rng.choice((700, 7_000)), rev)

    def change_metadata(self):
        rng, (name, token, _) = self.rng, self.grant()
        grant = self.state.grants.get(token)
        serial = max(1, (grant.serial if grant else 0) + rng.choice((-1, 0, 0, 1, 1, 5)))
        return (Op.CHANGE_METADATA, name, token, serial, rng.choice(METADATA))

    def force_release(self):
        reason = self.rng.choice(("stuck", "ä" * 30))
        return (Op.FORCE_RELEASE, *self.grant()[:2], reason, self.rng.random() < 0.5)

    def expire(self):
        return (Op.EXPIRE_LOCK, *self.grant())

    def time_out(self):
        return (Op.WAIT_TIMEOUT, *self.key())

    def end_deadlock(self):
        """Propose a cycle of plausible edges, some of them false, or one that was found earlier."""
        rng = self.rng
        for _ in range(10):
            if cycle := self.walk():
                self.cycles.append(cycle)
                break
        if not self.cycles:
            return (Op.END_DEADLOCK, ((*self.key(), *self.grant()[:2]),))
        return (Op.END_DEADLOCK, rng.choice([self.cycles[-1]] * 9 + self.cycles[-5:]))

    def walk(self):
        rng, state = self.rng, self.state
        path, edges = rng.sample(state.waiters, min(1, len(state.waiters))), []
        while path:
            waiter = path[-1]
            name = rng.choice(waiter.names)
            queue = state.queue(name)
            ahead = queue if rng.random() < 0.1 else queue[: queue.index(waiter)]
            steps = [(0, other) for other in ahead] + [
                (grant.token, other)
                for grant in state.grants.values()
                for other in state.waiters
                if name in grant.names and other.session == grant.session
                if other.holding or rng.random() < 0.1
            ]
            if not steps:
                break
            token, other = rng.choice(steps)
            edges.append((*waiter.key, name, token))
            if other in path:
                cycle = edges[path.index(other) :]
                first = rng.randrange(len(cycle))
                return (*cycle[first:], *cycle[:first])
            path.append(other)
        return ()

    def open_session(self):
        return (Op.OPEN_SESSION, self.rng.randbytes(16), 10_000)

    def close_session(self):
        return (Op.CLOSE_SESSION, self.session())

    def sweep(self):
        records = (*self.state.grants.values(), *self.state.waiters)
        ended = [one.session for one in records if one.session not in self.state.sessions]
        due = [timer.key for timer in self.state.timers() if timer.kind == "handover"]
        if self.rng.random() < 0.3:
            return (Op.SWEEP_SESSION, self.rng.choice(ended or [self.session()]))
        return (Op.SWEEP_RESOURCE, self.rng.choice([*due, self.rng.choice(self.names)]))

    def set_limit(self):
        size_max = self.rng.choice((0, self.model.size))
        waiters_max = self.rng.choice((3, 1_000, 1_000))
        changes = {"table_size_max": size_max, "waiters_per_resource_max": waiters_max}
        return (Op.SET_SETTINGS, changes)
