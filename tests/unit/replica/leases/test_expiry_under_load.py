"""Under a flood, the leader ends things as fast as clients begin them (guarantee 4).

The bounds are a fiftieth of the real ones, and time is simulated.
"""

import itertools

import pytest
from msgspec.msgpack import encode

from raftlock_wire import requests as r
from raftlock_wire.limits import SLOTS_MAX
from raftlock_wire.status import Status
from tests.unit.replica.kit import LATE_MS, MS
from tests.unit.replica.work_kit import HOUR_MS, Node

BOUNDS = {
    "raftlock.replica.leader.batcher.BATCH_COMMANDS_MAX": 20,
    "raftlock.replica.leader.batcher.HEAVY_COMMANDS_MAX": 10,
    "raftlock.replica.leader.batcher.BATCH_SHARE": 5,
    "raftlock.replica.leader.batcher.LIGHT_REQUESTS_MAX": 5,
    "raftlock.replica.leader.due_commands.DUE_STEPS_PER_ENTRY_MAX": 10,
    "raftlock.replica.leader.due_commands.TIMEOUTS_PER_ENTRY_MIN": 2,
    "raftlock.replica.leases.expiry.EXPIRIES_PER_ENTRY_MAX": 20,
    "raftlock.replica.leases.expiry.DUE_STEPS_PER_ENTRY_MAX": 10,
    "raftlock.replica.leases.due_window.WINDOW_EXPIRES": 30,
    "raftlock.replica.leases.due_window.PROMISED_EXPIRES": 400,
    "raftlock.locks.commands.sweeps.SWEEP_STEPS_AT_ONCE": 10,
    "raftlock_wire.limits.STEPS_PER_COMMAND_MAX": 10,
}
FLOODS = {"one heavy client": (1, 80), "many light clients": (16, 5)}
"""(connections, requests in each frame)"""


@pytest.fixture
def node(monkeypatch):
    for name, value in BOUNDS.items():
        monkeypatch.setattr(name, value)
    node = Node()
    (node.session,) = node.sessions(1)
    node.do([node.claim(node.session, ["taken"])])
    return node


class Flooder:
    """A connection that sends its next frame as soon as the last one is answered."""

    def __init__(self, node, kind, size) -> None:
        self.node, self.size, self.frame = node, size, getattr(self, kind)
        self.conn = node.nodes.connect(1, gateway=True)
        self.session = node.nodes.open(self.conn, ttl_ms=300_000)
        self.slots = itertools.cycle(range(SLOTS_MAX))
        self.unanswered = self.answered = 0

    def go_on(self) -> None:
        for answer in self.node.nodes.took(self.conn):
            if answer[0]:
                assert answer[1] in (Status.OK, Status.QUEUED), answer
                self.unanswered, self.answered = self.unanswered - 1, self.answered + 1
            if answer[0] == 1:
                self.session = answer[3]
        if not self.unanswered:
            requests = self.frame()
            self.unanswered = len(requests)
            self.node.nodes.send_bytes(self.conn, encode(requests))

    def _acquires(self, count, name="", **terms):
        node, slots = self.node, itertools.islice(self.slots, count)
        return [
            node.claim(self.session, [name or f"{next(node.numbers)}"], slot=slot, **terms)
            for slot in slots
        ]

    def long_leases(self):
        return self._acquires(self.size, ttl_ms=HOUR_MS)

    def leases(self):
        return self._acquires(self.size, ttl_ms=100)

    def waits(self):
        return self._acquires(self.size, "taken", wait_ms=100)

    def key_leases(self):
        return [self.node.new(r.GrantLease, 0, 100) for _ in range(self.size)]

    def sessions(self):
        numbers = itertools.islice(self.node.numbers, self.size)
        return [self.node.new(r.OpenSession, number.to_bytes(16), 1_000) for number in numbers]

    def sweeps(self):
        reopen = r.OpenSession(1, next(self.node.numbers).to_bytes(16), 300_000)
        return [*self._acquires(self.size - 2), self.node.new(r.CloseSession, self.session), reopen]


def flood(node, flooders, *, steps, step_ms=5):
    """Yield after each step of a flood how many things the table has."""
    table = node.table
    for _ in range(steps):
        for flooder in flooders:
            flooder.go_on()
        node.nodes.step(step_ms * MS)
        leases = table.lock_count + len(table.grants.key_leases)
        yield leases + table.waiter_count + table.session_count


@pytest.mark.parametrize("who", FLOODS)
@pytest.mark.parametrize("kind", ["leases", "key_leases", "waits", "sessions", "sweeps"])
def test_a_flood_leaves_no_growing_backlog(node, kind, who):
    count, size = FLOODS[who]
    flooders = [Flooder(node, kind, size) for _ in range(count)]

    found = list(flood(node, flooders, steps=400, step_ms=40 if kind == "sessions" else 5))

    # One session's waits cannot outnumber its slots, so they would level off there anyway.
    assert max(found[200:]) < min(1.3 * max(found[:200]), SLOTS_MAX * 3 // 4)
    assert min(flooder.answered for flooder in flooders) > 5 * size


@pytest.mark.parametrize("who", FLOODS)
def test_a_bystander_is_granted_and_expires_on_time_in_a_flood_of_short_leases(node, who):
    count, size = FLOODS[who]
    steps = flood(node, [Flooder(node, "leases", size) for _ in range(count)], steps=1_000)
    list(itertools.islice(steps, 200))
    began_us = node.nodes.now_us

    node.ask([node.claim(node.session, ["bystander"], ttl_ms=500)], lambda: next(steps))
    granted_us = node.nodes.now_us
    while node.table.lookup("bystander"):
        next(steps)

    assert granted_us - began_us <= 100 * MS
    assert node.nodes.now_us - granted_us <= (500 + LATE_MS) * MS


def test_clients_are_not_held_back_while_expiries_keep_up(node):
    def answered(beside):
        flooders = Flooder(node, "long_leases", 80), Flooder(node, beside, 5)
        list(flood(node, flooders, steps=100))
        return flooders[0].answered

    assert answered("long_leases") <= answered("leases")


def test_a_large_sweep_holds_up_no_small_one(node):
    large, small = node.sessions(2)
    node.do([node.claim(large, [f"{number}"]) for number in range(500)])
    node.do([node.claim(small, ["wanted"]), node.claim(node.session, ["wanted"], wait_ms=HOUR_MS)])

    node.do([node.new(r.CloseSession, large), node.new(r.CloseSession, small)])
    node.nodes.until(lambda: node.table.lookup("wanted"))

    assert node.table.lock_count > 400
    node.nodes.until(lambda: not node.table.sessions.ending)
