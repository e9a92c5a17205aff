"""The watch algorithm, against a scripted node in simulated time."""

import random

import pytest

from raftlock.client.core.changes import Leader, LeaderTracker, change_of
from raftlock.client.core.retry import ATTEMPT_TIMEOUT_US
from raftlock.client.core.watch import (
    BACKLOG_MAX,
    LEAVE_AFTER_US,
    SILENCE_US,
    Subscription,
    WatchSession,
)
from raftlock.client.errors import Forbidden, QuotaExceeded, Unavailable
from raftlock_wire.messages import Event, Op
from raftlock_wire.reading import read_answer
from raftlock_wire.status import Status
from raftlock_wire.watching import Change

START_BY_US = 10_000_000


def granted(index):
    return Change("granted", "a", index, "me", log_index=index, position=1)


class Node:
    """One watch of a session, and the node that it is connected to."""

    def __init__(self):
        self.now_us = 0
        self.session = WatchSession(random.Random(1))
        self.watch = Subscription("a", prefix=False)
        self.session.watch(self.watch, 0, START_BY_US)
        self.connect()

    def connect(self, cluster_id="c"):
        self.session.disconnected(self.now_us)
        self.session.connected(
            read_answer(Op.HELLO, (1, 0, True, 1, cluster_id, 1, (), {})), self.now_us
        )

    def sent(self):
        """Return the requests since the last call, and answer the acknowledgements."""
        requests = list(self.session.calls.outbox)
        self.session.calls.outbox.clear()
        for request in requests:
            if request[0] == Op.WATCH_ACK:
                self.say(request[1], Status.OK, True)
        return requests

    def acks(self):
        return [request[2:] for request in self.sent() if request[0] == Op.WATCH_ACK]

    def say(self, *message):
        self.session.received(1, [message], self.now_us)

    def answer(self, status=Status.OK, *details):
        """Answer the one WATCH that was sent, and return its cursor."""
        ((_, request_id, self.number, _, _, after),) = self.sent()
        self.say(request_id, status, status is Status.OK, *details)
        return after

    def event(self, *changes, index=0, reset=""):
        self.say(0, Event.WATCHED, self.number, reset, index > 0, index, 1, changes)

    def wait(self, span_us):
        """Let time pass, as a driver does. Return whether the session wants another node."""
        end_us = self.now_us + span_us
        while (due_us := self.session.next_deadline_us()) is not None and due_us <= end_us:
            self.now_us = max(self.now_us, due_us)
            self.session.tick(self.now_us)
        self.now_us = end_us
        return self.session.calls.silent

    def taken(self):
        changes = list(iter(self.watch.take, None))
        self.session.advance(self.watch, self.now_us)
        return [(change.kind, change.token or change.cause) for change in changes]


@pytest.fixture
def node():
    """A watch that is synced at entry 5."""
    node = Node()
    node.answer()
    node.event(index=5, reset="start")
    assert node.taken() == [("reset", "start"), ("synced", "")]
    return node


def test_watch_resumes_after_received_but_unconsumed_changes(node):
    node.event(granted(6), granted(7), index=7)
    first = node.watch.take()
    old_number = node.number
    node.connect()

    assert (first.cursor, node.watch.cursor, node.watch.is_open) == ("c:6:1", "c:6:1", False)
    assert node.answer() == ("c", 7, 1)
    assert node.number != old_number
    node.event(granted(8), index=8)
    assert node.taken() == [("granted", 7), ("granted", 8)]


def test_an_idle_watch_advances_its_cursor(node):
    node.event(index=90)
    idle = node.watch.cursor
    node.event(granted(91), index=91)

    assert (idle, node.watch.cursor) == ("c:90:1", "c:90:1")


def test_holders_that_were_cut_short_are_not_shown_and_give_no_cursor(node):
    node.event(Change("holder", "a", 1), reset="slow")
    assert (node.taken(), node.acks()) == ([], [(node.number, True)])
    node.connect("restored")
    assert node.answer() == ("c", 5, 1)
    node.event(Change("holder", "a", 2), index=3, reset="unknown")

    cursors = [(change.kind, node.watch.cursor) for change in iter(node.watch.take, None)]
    assert cursors == [("reset", None), ("holder", None), ("synced", "restored:3:1")]


def test_a_full_backlog_asks_for_nothing_until_it_is_taken(node):
    node.event(*map(granted, range(6, 6 + BACKLOG_MAX)), index=5 + BACKLOG_MAX)
    assert node.sent() == []
    assert len(node.taken()) == BACKLOG_MAX
    assert node.acks() == [(node.number, True)]

    node.event(*map(granted, range(2_000, 2_000 + BACKLOG_MAX)), index=9_000)
    node.connect()
    assert node.sent() == []
    node.taken()
    assert node.answer() == ("c", 9_000, 1)


def test_watch_leaves_a_dead_node_but_not_an_idle_one(node):
    assert not node.wait(SILENCE_US - 1)
    node.event(index=6)
    assert not node.wait(SILENCE_US - 1)
    assert node.wait(1)


def test_a_node_that_is_cut_off_is_left_and_the_watch_never_gives_up(node):
    node.say(0, Event.WATCH_ENDED, node.number, "cut_off", "no leader")
    assert node.wait(0)
    for _ in range(100):
        node.connect()
        node.answer(Status.NO_QUORUM, "no leader")
        assert not node.wait(LEAVE_AFTER_US // 3)
        assert node.wait(2 * LEAVE_AFTER_US)
    node.connect()

    assert (node.now_us > START_BY_US, node.answer(), node.watch.over) == (True, ("c", 5, 1), False)


def test_an_attempt_that_timed_out_is_closed_when_it_turns_out_to_be_open():
    node = Node()
    ((_, _, late, *_),) = node.sent()
    node.wait(ATTEMPT_TIMEOUT_US)
    node.answer()
    node.say(0, Event.WATCHED, late, "start", True, 5, 0, ())

    assert (node.taken(), node.acks()) == ([], [(late, False)])


def test_closing_tells_the_node(node):
    node.session.unwatch(node.watch, 0)

    assert (node.acks(), node.session.subscriptions) == ([(node.number, False)], {})


def test_a_lost_right_ends_the_watch_after_its_backlog(node):
    node.event(granted(6), index=6)
    node.say(0, Event.WATCH_ENDED, node.number, "forbidden", "not yours")

    assert (node.taken(), type(node.watch.error)) == ([("granted", 6)], Forbidden)


@pytest.mark.parametrize(
    ("refusal", "error", "words", "tries_others"),
    [
        ((Status.FORBIDDEN, "not yours"), Forbidden, "not yours", False),
        ((Status.QUOTA_EXCEEDED, "watches_per_connection", 1_024), QuotaExceeded, "1024", False),
        ((Status.QUOTA_EXCEEDED, "watches", 50_000), Unavailable, "50000 watches", True),
        ((Status.NO_QUORUM, "no leader"), Unavailable, "no leader", True),
    ],
)
def test_a_watch_that_cannot_start_says_why(refusal, error, words, tries_others):
    node = Node()
    node.answer(*refusal)
    assert node.watch.over != tries_others
    assert node.wait(START_BY_US) == tries_others

    assert type(node.watch.error) is error
    assert words in str(node.watch.error)


def leaders(*changes):
    tracker = LeaderTracker()
    return [tracker.leader for each in changes if tracker.update(change_of(each, "c"))]


def term(kind, token, value="v", **fields):
    return Change(kind, "e", token, "me", metadata={"value": value}, **{"limit": 1} | fields)


RESET, SYNCED = Change("reset"), Change("synced")


def test_an_offer_is_no_leader_until_it_is_taken_up():
    seen = leaders(
        RESET, term("holder", 1, offer=True), SYNCED,
        term("ending", 1, offer=True), term("ended", 1, offer=True),
        term("offered", 2, offer=True), term("taken_up", 2), term("metadata", 2, "w"),
        term("ending", 2, "w"), term("ended", 2, "w"), term("granted", 3, limit=0),
    )  # fmt: skip

    first, second = (Leader(value=value, owner="me", token=2) for value in "vw")
    assert seen == [None, first, second, None]


def test_reset_is_reported_only_if_the_leader_changed():
    again = (RESET, term("holder", 1), SYNCED)

    assert leaders(*again, *again, RESET, SYNCED) == [Leader(value="v", owner="me", token=1), None]
