"""Cursors of watches (P7), at random places: a log index, and a position among that entry's changes."""

import random
from itertools import count

import pytest

from raftlock.locks import state_machine
from raftlock.replica.watches import history
from raftlock.replica.watches.journal import Journal
from raftlock_wire import limits
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from raftlock_wire.watching import Cursor
from tests.unit.replica.kit import CLUSTER_ID, Nodes
from tests.unit.replica.watch_kit import Locker, Observer, shared

NAMES = [f"{area}/{number}" for area in "abc" for number in range(4)]
WATCHED = [("", True), ("a/", True), ("b/", True), ("a/0", False), ("c/3", False)]
ids = count(1 << 20)


@pytest.fixture
def log(monkeypatch):
    """Return every change that is applied, as {(index, position): (resource, token)}."""
    changes, claims, take, applied = {}, [], Journal.take, Journal.applied

    def collect(journal, wall_us, transitions):
        claims.extend((claim.resource, one.token) for _, one in transitions for claim in one.claims)
        take(journal, wall_us, transitions)

    def note(journal, index, wall_us, transitions):
        applied(journal, index, wall_us, transitions)
        changes.update({(index, position): claim for position, claim in enumerate(claims, 1)})
        claims.clear()

    monkeypatch.setattr(Journal, "take", collect)
    monkeypatch.setattr(Journal, "applied", note)
    return changes


def churn(nodes, ann, rng):
    """Send one frame of acquires and releases, which becomes one entry."""
    held, requests = list(nodes.table().grants), []
    for _ in range(rng.randint(1, 6)):
        if held and rng.random() < 0.5:
            grant = held.pop(rng.randrange(len(held)))
            requests.append((int(Op.RELEASE), next(ids), grant.resource, grant.token))
        else:
            names = rng.sample(NAMES, rng.choice((1, 1, 3)))
            requests.append(
                ann.request(*[name if name[-1] < "3" else shared(name) for name in names])
            )
    nodes.send(ann.conn, *requests)


class Checked(Observer):
    """A watch from a place in the log."""

    def __init__(self, nodes, log, start, name, prefix):
        super().__init__(nodes, name, prefix=prefix, cursor=Cursor(CLUSTER_ID, *start))
        self.log, self.start = log, start

    def check(self):
        """It has been told the changes between its first cursor and its present one, and no others."""
        self.read()
        cursor = (self.reader.cursor.log_index, self.reader.cursor.position)
        found = [((one.log_index, one.position), (one.resource, one.token)) for one in self.seen]
        assert found == [
            (place, claim)
            for place, claim in self.log.items()
            if self.start < place <= cursor
            if (claim[0].startswith(self.name) if self.prefix else claim[0] == self.name)
        ]
        return cursor


@pytest.mark.parametrize("seed", range(6))
def test_a_watch_gets_exactly_what_follows_its_cursor(log, monkeypatch, seed):
    """Watches begin inside entries, move between nodes, and come to a node that is behind them."""
    monkeypatch.setattr(limits, "WATCH_CHANGES_MAX", (1, 2, 1_000)[seed % 3])
    monkeypatch.setattr(history, "REPLAY_WORK_MAX", (3, 500)[seed % 2])
    monkeypatch.setattr(state_machine, "SPILL_FROM", (1, 2, 16)[seed // 2])
    rng, nodes, watches = random.Random(seed), Nodes(), []
    nodes.lead()
    nodes.run(60)
    ann, lagging = Locker(nodes), (nodes.leader(), nodes.follower())
    for step in range(60):
        if step % 6 == 0:
            nodes.cut ^= {lagging}
        churn(nodes, ann, rng)
        nodes.run(5)
        if log and rng.random() < 0.6:
            places = list(log)
            start = rng.choice(places[-rng.choice((5, 5, 50)) :])
            watches = [*watches[-5:], Checked(nodes, log, start, *rng.choice(WATCHED))]
        for watch in watches:
            if not watch.conn or rng.random() < 0.1:
                assert watch.open(rng.choice((1, 2, 3)))[1] == Status.OK
            if rng.random() < 0.7:
                watch.check()

    nodes.cut.clear()
    nodes.run(500)
    for watch in watches:
        while watch.read():
            nodes.run(5)
        # Its cursor may stay before changes of other names until the next progress event.
        watch.reader.cursor = Cursor(CLUSTER_ID, *max(log))
        watch.check()
    assert max(position for _, position in log) > 5
