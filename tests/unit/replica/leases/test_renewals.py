"""Leases that are renewed together fare as they would alone, whatever else happens to them meanwhile."""

from typing import Any
from unittest.mock import PropertyMock, patch

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftlock.locks.queries import own_leases
from raftlock.replica.leader import bundles
from raftlock.replica.leader import renewals as renewing
from raftlock.replica.leases.renewal_groups import LockTimers
from raftlock_wire import limits
from raftlock_wire.codec import pack
from raftlock_wire.link import Sender, wrap
from raftlock_wire.messages import Op
from raftlock_wire.requests import Renew
from raftlock_wire.status import Status
from tests.unit.replica.kit import RELEASE, Nodes, renew

TTLS_MS = (150, 150, 400, 5_000, 0, 60_000, 400)
"""Of the locks: own leases, one in its session, one of the logged class."""
EVERY = tuple(range(len(TTLS_MS)))
ALIKE = (2, 6)
"""Of one ttl, and of two entries."""
NEVER_TOGETHER = 10_000

type Step = tuple[str, Any]
locks = st.sampled_from(EVERY)
steps = st.one_of(
    st.tuples(
        st.sampled_from(["renew", "renew", "renew as a stranger", "renew by other tokens"]),
        st.lists(locks, min_size=1, max_size=8) | st.just(ALIKE),
    ),
    st.tuples(st.sampled_from(["release", "shorten", "make logged", "let run out"]), locks),
    st.tuples(st.just("wait"), st.sampled_from([1, 2, 3, 60, 130])),
    st.tuples(st.sampled_from(["slow disks", "cut off"]), st.booleans()),
)


class Story:
    """A leader with a lock of each kind, and what its clients are told."""

    def __init__(self) -> None:
        self.nodes = nodes = Nodes()
        self.leader = nodes.lead()
        self.conn, self.stranger = nodes.connect(self.leader), nodes.connect(self.leader)
        nodes.replicas[self.leader].clients.local[self.stranger].name("eve")
        session = nodes.open(self.conn, ttl_ms=60_000)
        self.grants: list[Any] = [
            (f"r{n}", *nodes.acquire(self.conn, session, f"r{n}", slot=n, ttl_ms=ttl_ms)[4:])
            for n, ttl_ms in enumerate(TTLS_MS)
        ]

    def do(self, number: int, what: str, value: Any) -> None:
        """Take a step; a request has `number` as its id."""
        nodes = self.nodes
        if what == "wait":
            for _ in range(value):
                nodes.step()
        elif what == "slow disks":
            nodes.slow_disks = set(nodes.replicas) if value else set()
        elif what == "cut off":
            nodes.cut = {(other, self.leader) for other in nodes.replicas if value}
        elif what.startswith("renew"):
            asked = [(f"r{n}", self.grants[n][1] + what.endswith("tokens")) for n in value]
            self.renew(number, asked, is_stranger=what.endswith("stranger"))
        else:
            name, token, rev = self.grants[value]
            code, *rest = {
                "release": (RELEASE,),
                "shorten": (int(Op.CHANGE_TTL), 100, rev),
                "make logged": (int(Op.CHANGE_TTL), 70_000, rev),
                "let run out": (int(Op.FORCE_RELEASE), "why", False),
            }[what]
            nodes.send(self.conn, (code, number, name, token, *rest))

    def renew(self, number: int, asked: list[tuple[str, int]], *, is_stranger: bool) -> None:
        """Send a renew request."""
        self.nodes.send(self.stranger if is_stranger else self.conn, renew(number, *asked))

    def seen(self) -> tuple[Any, ...]:
        """Return the answers since the last call, and what the leader remembers."""
        leadership = self.nodes.replicas[self.leader].leadership
        answers = self.nodes.took(self.conn) + self.nodes.took(self.stranger)
        leases = leadership.leases
        return (
            {answer[0]: answer for answer in answers if answer[0]},
            dict(leases.locks.items()),
            dict(leases.renewals),
            leadership.requests,
        )


class LinkStory(Story):
    """Renewals come through a gateway, each in a frame with those of two other callers."""

    def __init__(self) -> None:
        super().__init__()
        self.stranger = self.link = self.nodes.connect(self.leader, greet=False, gateway=True)
        self.nodes.ask(self.link, (int(Op.LINK), 1, 1, 1, None, None, "", True))

    def renew(self, number: int, asked: list[tuple[str, int]], *, is_stranger: bool) -> None:
        """Send it between a stranger's and the holder's request for one lock."""
        holder, eve, lock = Sender("", "a:1"), Sender("eve", "a:2"), self.grants[3][:2]
        frame = pack([renew(number + 100, lock), renew(number, *asked), renew(number + 200, lock)])
        self.nodes.send_bytes(self.link, wrap([eve, eve if is_stranger else holder, holder], frame))


def told(
    story: list[Step], *, together_min: int, kind: type[Story] = Story
) -> list[tuple[Any, ...]]:
    """Return what is seen after each step, and when all is well again."""
    end: list[Step] = [("slow disks", False), ("cut off", False), ("wait", 80)]
    with (
        patch.object(renewing, "TOGETHER_MIN", together_min),
        patch.object(renewing, "ENCODED_MIN", 2),
    ):
        world, seen = kind(), []
        for number, step in enumerate([*story, *end], 10):
            world.do(number, *step)
            seen.append(world.seen())
    return seen


@given(story=st.lists(steps, max_size=10))
@example([("slow disks", True), ("shorten", 3), ("renew", EVERY[:4]), ("wait", 60)])
@example([("renew", EVERY), ("release", 3)])
@example([("cut off", True), ("renew", EVERY), ("wait", 400)])
@example([("renew as a stranger", EVERY), ("renew by other tokens", EVERY)])
@example([("let run out", 3), ("wait", 10), ("renew", EVERY)])
@example([("renew", EVERY), ("wait", 10), ("let run out", 3), ("wait", 10), ("renew", EVERY)])
@example([("renew", EVERY), ("wait", 10), ("shorten", 3), ("wait", 10), ("renew", EVERY)])
@example([("renew", EVERY), ("renew as a stranger", EVERY), ("renew by other tokens", EVERY)])
@example([("renew", ALIKE), ("wait", 130), ("renew", ALIKE), ("wait", 500)])
@example([("renew", ALIKE), ("wait", 10), ("renew as a stranger", ALIKE)])
@example([("renew", ALIKE), ("wait", 10), ("renew", ALIKE), ("release", 6), ("renew", ALIKE)])
@example([("renew", ALIKE), ("wait", 10), ("let run out", 6), ("wait", 10), ("renew", ALIKE)])
@example([("renew", ALIKE), ("slow disks", True), ("shorten", 6), ("renew", ALIKE), ("wait", 60)])
@example([("renew", ALIKE), ("wait", 60), ("renew", (6,)), ("wait", 60), ("renew", ALIKE)])
@pytest.mark.slow
def test_grouped_renewals_behave_like_single_ones(story: list[Step]) -> None:
    """The same answers at the same time, the same deadlines, and the same counts for the audit (L3, L4, L6, R8)."""
    together = told(story, together_min=1)

    assert together == told(story, together_min=NEVER_TOGETHER)


@given(story=st.lists(steps, max_size=10))
@example([("renew", ALIKE), ("wait", 130), ("renew", EVERY[:4]), ("wait", 500)])
@example([("renew", EVERY), ("renew as a stranger", ALIKE), ("renew by other tokens", ALIKE)])
@example([("slow disks", True), ("shorten", 6), ("renew", ALIKE), ("wait", 60)])
@example([("renew", ALIKE), ("release", 6), ("let run out", 3)])
@example([("cut off", True), ("renew", ALIKE), ("wait", 400)])
@example([("let run out", 6), ("make logged", 3), ("wait", 10), ("renew", ALIKE)])
@pytest.mark.slow
def test_bundled_renewals_behave_like_single_ones(story: list[Step]) -> None:
    """The same for the requests of a link's frame."""
    bundled = told(story, together_min=1, kind=LinkStory)

    with patch.object(renewing, "own_grants", lambda _, asked, __: [None] * len(asked)):
        assert bundled == told(story, together_min=1, kind=LinkStory)


def test_a_links_frame_has_one_waiter_and_leaves_nothing_cached() -> None:
    """Its requests would take the places of those that clients repeat."""
    world = LinkStory()
    leadership = world.nodes.replicas[world.leader].leadership
    asked = [world.grants[n][:2] for n in ALIKE * 3]
    frame = pack([renew(number, *asked) for number in range(10, 60)])
    world.nodes.send_bytes(world.link, wrap([Sender("", "a:1")] * 50, frame))

    world.nodes.step()
    waiters = len(leadership.reads)
    world.do(0, "wait", 10)

    statuses = [item[0] for answer in world.seen()[0].values() for item in answer[3]]
    assert (waiters, statuses) == (1, [Status.OK] * 300)
    locks = leadership.leases.locks
    assert (locks.requests, locks.known([token for _, token in asked])) == ({}, [None] * 6)


@patch.object(bundles, "LEASES_MAX", 4)
@patch.object(limits, "TURN_RENEWALS_MAX", 1)
def test_bundles_wait_for_their_turn_and_end_with_the_leadership() -> None:
    """No lease stays counted, whether its bundle was started or not."""
    world = LinkStory()
    leadership = world.nodes.replicas[world.leader].leadership
    frame = pack([renew(number, *[world.grants[3][:2]] * 2) for number in range(10, 2_010)])
    world.do(0, "cut off", True)
    world.nodes.send_bytes(world.link, wrap([Sender("", "a:1")] * 2_000, frame))

    world.do(0, "wait", 3)
    _, deferred, _ = leadership.renewals.queue_lengths()
    world.do(0, "wait", 600)

    statuses = [item[0] for answer in world.seen()[0].values() for item in answer[3]]
    assert (deferred, statuses) == (997, [Status.NO_QUORUM] * 4_000)
    assert world.nodes.replicas[world.leader].clients.local[world.link].leases_in_flight == 0


def test_each_lease_of_a_large_request_has_its_own_answer() -> None:
    """Those that go together and those that go alone stand in the order of the request."""
    story: list[Step] = [("release", 1), ("let run out", 2), ("wait", 10), ("renew", EVERY)]

    answers = told(story, together_min=1)[-1][0]

    assert [item[0] for item in answers[13][3]] == [
        Status.OK,
        Status.NOT_HELD,
        Status.ENDING,
        *[Status.OK] * 4,
    ]


@patch.object(renewing, "TOGETHER_MIN", 1)
def test_a_lease_is_read_in_the_table_once_and_forgotten_at_its_end() -> None:
    """However often it is renewed: a large table is in no cache."""
    world = Story()
    world.do(10, "renew", EVERY[:4])
    world.do(11, "wait", 10)
    locks = world.nodes.replicas[world.leader].leadership.leases.locks
    tokens = [token for _, token, _ in world.grants]
    with patch.object(renewing, "own_leases", side_effect=AssertionError):
        world.do(12, "renew", EVERY[3::-1])
        world.do(13, "wait", 10)
    renewed = [item[0] for item in world.seen()[0][12][3]], sum(map(bool, locks.known(tokens)))
    world.do(14, "wait", 500)

    assert (renewed, sum(map(bool, locks.known(tokens)))) == (([Status.OK] * 4, 4), 1)


def test_repeated_request_touches_no_individual_lease() -> None:
    """None of its leases is decoded or validated, and its group stays as it is."""
    world, many = Story(), ALIKE * 40
    world.do(10, "renew", many)
    world.do(11, "wait", 10)
    with (
        patch.object(Renew, "leases", PropertyMock(side_effect=AssertionError)),
        patch.object(LockTimers, "gather", side_effect=AssertionError),
    ):
        world.do(12, "renew", many)
        world.do(13, "wait", 10)

    assert [item[0] for item in world.seen()[0][12][3]] == [Status.OK] * 80


def test_small_groups_count_towards_the_work_limit() -> None:
    """Each few leases of a request may have another ttl. Too few of one go alone."""
    with (
        patch.object(renewing, "TOGETHER_MIN", 2),
        patch.object(limits, "TURN_RENEWALS_MAX", 2 * renewing.GROUP_WORK),
    ):
        world = Story()
        leases = world.nodes.replicas[world.leader].leadership.leases
        world.do(10, "renew", (0, 1, 3, *ALIKE))
        world.do(11, "renew", (3, 3))
        world.do(12, "wait", 1)

    tokens = [grant[1] for grant in world.grants]
    assert [n for n, known in enumerate(leases.locks.known(tokens)) if known] == [0, 1, *ALIKE]


def test_a_renewal_that_was_overtaken_moves_no_deadline_back() -> None:
    """It waited for its turn while a later one of the same lease went first (L3)."""
    world = Story()
    leases = world.nodes.replicas[world.leader].leadership.leases
    asked = [world.grants[n][:2] for n in ALIKE]
    own = own_leases(world.nodes.replicas[world.leader].table, asked)
    late_us = world.nodes.replicas[world.leader].clock.stamp_us + 1_000
    leases.renew_all(dict(own), 400, late_us)

    leases.renew_all(dict(own), 400, late_us - 1)

    assert [leases.locks.get(token) for _, token in asked] == [late_us + 400_000] * 2
