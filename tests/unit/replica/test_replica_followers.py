"""Clients of a node that does not lead: what it forwards, and what they hear when the leader goes (R6, R7)."""

import pytest

from raftlock_wire import limits
from raftlock_wire.limits import LEADERLESS_MS
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import ACQUIRE, MS, RELEASE, Nodes, keep_alive

# followers (R6, R7)


def test_follower_forwards_a_request_once() -> None:
    """It sends it to the leader, and gives the answer back under the client's own id (R7)."""
    nodes = Nodes()
    leader = nodes.lead()
    follower = nodes.follower()
    conn = nodes.connect(follower)
    session = nodes.open(conn)
    nodes.forwarded.clear()
    answer = nodes.acquire(conn, session)
    nodes.run(200)

    grant = nodes.table().lookup("r")
    assert grant is not None
    assert (answer[1], nodes.forwarded, grant.address) == (
        Status.OK,
        [(follower, leader)],
        f"c{conn}",
    )


@pytest.mark.parametrize("told", [True, False])
def test_a_follower_that_loses_the_leader_says_unknown(told: bool) -> None:
    """Never NO_QUORUM or OVERLOADED for what it sent on: it may have had its effect (R7)."""
    nodes = Nodes()
    leader = nodes.lead()
    follower = nodes.follower()
    conn = nodes.connect(follower)
    session = nodes.open(conn)
    nodes.run(5)
    nodes.cut |= {(leader, follower)}
    nodes.send(conn, (ACQUIRE, 5, session, 0, 1, "r", "ann", 9_000, 0, None))
    nodes.run(3)
    silent = nodes.took(conn)
    if told:
        nodes.link_lost(follower, leader)
    nodes.until(lambda: any(m[0] == 5 for m in nodes.received(conn)))
    found = nodes.took(conn)

    assert (silent, [m for m in found if m[0] == 5], nodes.table(leader).lock_count) == (
        [],
        [(5, Status.UNKNOWN, False)],
        1,
    )
    assert (0, Event.ROUTES_LOST) in found


def answered_unknown() -> tuple[Nodes, int, int]:
    """Return nodes, a follower's connection and its session: its acquire of `r`, with the id 5, is on its way to slow disks."""
    nodes = Nodes()
    leader = nodes.lead()
    follower = nodes.follower()
    conn = nodes.connect(follower)
    session = nodes.open(conn)
    nodes.slow_disks = set(nodes.replicas)
    nodes.send(conn, (ACQUIRE, 5, session, 0, 1, "r", "ann", 9_000, 0, None))
    nodes.run(5)
    nodes.link_lost(follower, leader)
    nodes.step()
    return nodes, conn, session


def test_late_result_after_an_unknown_answer_is_dropped() -> None:
    """A request has one answer (R7)."""
    nodes, conn, _ = answered_unknown()
    first = [m for m in nodes.took(conn) if m[0] == 5]
    for i in nodes.replicas:
        nodes.disk_goes_on(i)
    nodes.run(20)

    assert (first, [m for m in nodes.took(conn) if m[0] == 5]) == ([(5, Status.UNKNOWN, False)], [])


def test_a_late_result_is_no_answer_to_a_later_request_of_the_same_id() -> None:
    """An id is free again when it was answered, with UNKNOWN too. The client would hold `q` by the token of `r`."""
    nodes, conn, session = answered_unknown()
    nodes.send(conn, (ACQUIRE, 5, session, 1, 1, "q", "ann", 9_000, 0, None))
    nodes.run(5)
    for i in nodes.replicas:
        nodes.disk_goes_on(i)
    nodes.run(20)

    answers = [m for m in nodes.took(conn) if m[0] == 5]
    grant = nodes.table().lookup("q")
    assert grant is not None
    assert [(m[1], m[4:5]) for m in answers] == [(Status.UNKNOWN, ()), (Status.OK, (grant.token,))]
    # The leader was lost for this node alone, and knows the connection once all the same.
    assert len(nodes.replicas[nodes.leader()].clients.remote) == 1


def test_a_follower_never_answers_for_the_liveness_of_a_session() -> None:
    """A keep-alive is answered by the leader or not at all: here the session ends in spite of it (R6)."""
    nodes = Nodes()
    leader = nodes.lead()
    follower = nodes.follower()
    conn = nodes.connect(follower)
    session = nodes.open(conn, ttl_ms=1_000)
    nodes.cut |= {(follower, leader)}
    answers = []
    for _ in range(12):
        nodes.send(conn, keep_alive(5, session))
        nodes.run(100)
        answers += [m for m in nodes.took(conn) if m[0] == 5]

    assert [a for a in answers if a[1] == Status.OK] == []


def test_a_change_of_leader_is_told_to_attached_clients_of_every_node() -> None:
    """routes_lost, so that they send a keep-alive and see what they missed (R6)."""
    nodes = Nodes()
    old = nodes.lead()
    conns = {i: nodes.connect(i) for i in nodes.replicas}
    for conn in conns.values():
        nodes.open(conn, ttl_ms=60_000)
    without = nodes.connect(nodes.follower())
    nodes.run(10)
    for conn in conns.values():
        nodes.took(conn)
    nodes.isolate(old)
    nodes.until(lambda: nodes.leader() not in (0, old) and not nodes.replicas[old].is_leader)
    nodes.run(5)

    told = {i: (0, Event.ROUTES_LOST) in nodes.took(conn) for i, conn in conns.items()}
    assert (told, nodes.took(without)) == ({1: True, 2: True, 3: True}, [])


def test_clients_of_a_follower_hear_that_the_same_node_leads_again() -> None:
    """It forgot all routes when it stepped down, also where the follower reads of both in one turn (R6)."""
    nodes = Nodes()
    leader, follower = nodes.lead(), nodes.follower()
    conn = nodes.connect(follower)
    nodes.open(conn, ttl_ms=60_000)
    nodes.run(10)
    nodes.took(conn)
    term = nodes.replicas[leader].raft.term
    nodes.frozen = {i for i in nodes.replicas if i != leader}
    nodes.until(lambda: not nodes.replicas[leader].is_leader)
    nodes.frozen = {follower}
    nodes.step()
    (third,) = nodes.replicas.keys() - {leader, follower}
    nodes.replicas[third].raft.state.election_deadline_us += 10_000_000
    again = nodes.lead()
    nodes.run(3)
    nodes.frozen = set()
    nodes.step()

    raft = nodes.replicas[follower].raft
    assert (again, raft.leader_id, raft.term > term) == (leader, leader, True)
    assert nodes.took(conn) == [(0, Event.ROUTES_LOST)]


def test_an_event_reaches_a_client_behind_a_follower() -> None:
    """The offer is pushed through the node that serves the connection (R6, guarantee 5)."""
    nodes = Nodes()
    leader = nodes.lead()
    holder, waiter = nodes.connect(leader), nodes.connect(nodes.follower())
    token = nodes.acquire(holder, nodes.open(holder), ttl_ms=9_000)[4]
    session = nodes.open(waiter)
    nodes.acquire(waiter, session, wait_ms=9_000)
    nodes.ask(holder, (RELEASE, 5, "r", token))
    nodes.run(5)

    assert [m[:4] for m in nodes.took(waiter)] == [(0, Event.OFFERED, session, 1)]


def test_requests_between_leaders_wait_for_the_next_one() -> None:
    """Its client need not ask again: an election takes less time than most pauses between attempts."""
    nodes = Nodes()
    old = nodes.lead()
    conn = nodes.connect(nodes.follower())
    session = nodes.open(conn)
    nodes.frozen = {old}
    for i in nodes.replicas:
        nodes.link_lost(i, old)
    nodes.until(lambda: not any(d.raft.leader_id for i, d in nodes.replicas.items() if i != old))
    answer = nodes.acquire(conn, session)

    assert (answer[1], nodes.leader() != old) == (Status.OK, True)


def clients_of_followers() -> tuple[Nodes, int, list[int], list[int], list[int]]:
    """Return nodes, their leader, the followers, and a client of each of these with its session."""
    nodes = Nodes()
    leader = nodes.lead()
    followers = [i for i in nodes.replicas if i != leader]
    conns = [nodes.connect(i) for i in followers]
    return nodes, leader, followers, conns, [nodes.open(conn) for conn in conns]


@pytest.mark.parametrize(
    ("full", "in_the_log", "statuses"),
    [(False, 2, {Status.OK, Status.OVERLOADED}), (True, 0, {Status.OVERLOADED})],
    ids=["many", "the audit is full"],
)
def test_requests_waiting_for_a_leader_are_bounded(
    monkeypatch: pytest.MonkeyPatch, full: bool, in_the_log: int, statuses: set[Status]
) -> None:
    """Requests that queued up during an election count against the new leader's admission limit.

    Admitting each frame as if it had the whole allowance would put any number of requests into the log at once.
    """
    nodes, old, others, conns, sessions = clients_of_followers()
    monkeypatch.setattr(limits, "ORDINARY_REQUESTS_MAX", 2)
    nodes.frozen = {old}
    nodes.cut = {(a, b) for a in nodes.replicas for b in nodes.replicas}
    for i in others:
        nodes.link_lost(i, old)
    nodes.until(lambda: not any(nodes.replicas[i].raft.leader_id for i in others))
    for conn, session in zip(conns, sessions, strict=True):
        for slot in range(5):
            name = f"{conn} {slot}"
            nodes.send(conn, (ACQUIRE, 5 + slot, session, slot, 1, name, "ann", 9_000, 0, None))
    nodes.run(5)
    assert [len(nodes.replicas[i].admission.leaderless) for i in others] == [5, 5]
    for i in others:
        nodes.replicas[i].recorder.full = full
    nodes.cut = set()
    most = 0
    for _ in range(LEADERLESS_MS):
        nodes.run(1)
        most = max(most, *(nodes.replicas[i].leadership.sheddable for i in others))

    answers = [m[1] for conn in conns for m in nodes.took(conn) if m[0] >= 5]
    assert (most, len(answers), set(answers)) == (in_the_log, 10, statuses)


def test_requests_waiting_for_a_leader_are_released_gradually(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A new leader has thousands of frames of its own clients, and lets nobody wait for all of them; in their order."""
    nodes, old, others, conns, sessions = clients_of_followers()
    nodes.frozen = {old}
    for i in others:
        nodes.link_lost(i, old)
    nodes.until(lambda: not any(nodes.replicas[i].raft.leader_id for i in others))
    asked = [
        (conn, (ACQUIRE, 5 + slot, session, slot, 1, f"{conn} {slot}", "ann", 9_000, 0, None))
        for slot in range(20)
        for conn, session in zip(conns, sessions, strict=True)
    ]
    monkeypatch.setattr(limits, "TURN_WORK_MAX", 10)
    for conn, request in asked[:-2]:
        nodes.send(conn, request)
    left = []
    while not left or left[-1]:
        nodes.run(1)
        left.append(max(len(nodes.replicas[i].admission.leaderless) for i in others))
        if left[-1] < 19 and asked:
            # What comes now does not overtake what was kept of its connection.
            for conn, request in asked[-2:]:
                nodes.send(conn, request)
            asked.clear()
    nodes.run(50)

    answered = {conn: [m[0] for m in nodes.took(conn) if m[0] >= 5] for conn in conns}
    assert list(answered.values()) == [list(range(5, 25))] * 2
    assert len(set(left)) > 5


def test_a_client_that_leaves_between_two_leaders_is_forgotten() -> None:
    """What it asked before is done, and nothing of it goes on waiting."""
    nodes = Nodes()
    old = nodes.lead()
    follower = nodes.follower()
    conn = nodes.connect(follower)
    session = nodes.open(conn)
    nodes.frozen = {old}
    nodes.link_lost(follower, old)
    nodes.until(lambda: not nodes.replicas[follower].raft.leader_id)
    nodes.send(conn, (ACQUIRE, 5, session, 0, 1, "r", "ann", 9_000, 0, None))
    nodes.run(1)
    nodes.disconnect(conn)
    admission = nodes.replicas[follower].admission
    waited = admission.inbox.size
    nodes.until(lambda: nodes.leader() not in (0, old))
    nodes.run(20)

    assert (waited > 0, admission.inbox.size, admission.queue_lengths()["waiting_frames"]) == (
        True,
        0,
        0,
    )
    assert nodes.table().lock_count == 1


def test_a_node_without_a_majority_says_so_in_bounded_time() -> None:
    """It keeps a request for a while after it lost its leader, and none later."""
    nodes = Nodes()
    leader = nodes.lead()
    alone = nodes.follower()
    conn = nodes.connect(alone)
    nodes.isolate(alone)
    nodes.link_lost(alone, leader)
    nodes.until(lambda: not nodes.replicas[alone].raft.leader_id)
    first = nodes.ask(conn, (RELEASE, 5, "q", 1), ms=LEADERLESS_MS + 2)
    second = nodes.ask(conn, (RELEASE, 5, "q", 1), ms=2)

    assert (first[1], second[1]) == (Status.NO_QUORUM, Status.NO_QUORUM)


def test_without_a_leader_nothing_is_taken() -> None:
    """NO_QUORUM, not final: this attempt had no effect (R4)."""
    nodes = Nodes()
    nodes.lead()
    conn = nodes.connect(nodes.follower())
    nodes.cut = {(a, b) for a in nodes.replicas for b in nodes.replicas}
    nodes.run(700)
    nodes.took(conn)

    assert nodes.ask(conn, (RELEASE, 5, "q", 1))[:3] == (5, Status.NO_QUORUM, False)


def test_a_connection_that_closes_behind_a_follower_is_forgotten_by_the_leader() -> None:
    """Its routes are gone; its session and its locks are not (guarantee 7)."""
    nodes = Nodes()
    leader = nodes.lead()
    conn = nodes.connect(nodes.follower())
    session = nodes.open(conn)
    nodes.acquire(conn, session, ttl_ms=0)
    before = len(nodes.replicas[leader].clients.remote)
    nodes.disconnect(conn)
    nodes.run(5)

    assert (before, nodes.replicas[leader].clients.remote, nodes.table().lock_count) == (1, {}, 1)


def test_connections_behind_a_node_that_is_gone_are_forgotten() -> None:
    """All of them at once, when the link is lost."""
    nodes = Nodes()
    leader = nodes.lead()
    follower = nodes.follower()
    for _ in range(3):
        nodes.open(nodes.connect(follower))
    before = len(nodes.replicas[leader].clients.remote)
    nodes.link_lost(leader, follower)
    nodes.run(5)

    assert (before, nodes.replicas[leader].clients.remote) == (3, {})


@pytest.mark.parametrize(
    ("ttl_ms", "status"), [(1_000, Status.OK), (60_000, Status.QUOTA_EXCEEDED)]
)
def test_silently_expired_session_frees_its_connection_slot(
    monkeypatch: pytest.MonkeyPatch, ttl_ms: int, status: Status
) -> None:
    """Its connection was told of no end, since the leader had lost the way to it: only the living count."""
    monkeypatch.setattr(limits, "SESSIONS_PER_CONNECTION_MAX", 3)
    nodes = Nodes()
    leader, follower = nodes.lead(), nodes.follower()
    conn = nodes.connect(follower)
    for _ in range(3):
        nodes.open(conn, ttl_ms=ttl_ms)
    nodes.link_lost(leader, follower)
    nodes.run(1_500)
    attached = len(nodes.replicas[follower].clients.local[conn].attached)

    answer = nodes.ask(conn, (int(Op.OPEN_SESSION), 5, b"n" * 16, ttl_ms))
    assert (attached, answer[1]) == (3, status)


def test_a_leader_that_steps_down_forgets_connections_behind_followers() -> None:
    """They close by the new leader's knowledge only: nothing would ever forget them here."""
    nodes = Nodes()
    old = nodes.lead()
    follower = nodes.follower()
    nodes.open(nodes.connect(follower), ttl_ms=60_000)
    nodes.isolate(old)
    nodes.until(lambda: not nodes.replicas[old].is_leader)

    assert nodes.replicas[old].clients.remote == {}


def test_leader_reachable_only_one_way_gives_no_quorum() -> None:
    """Its call to this node stands, and this node's to it does not: a client is told so, and goes to another node."""
    nodes = Nodes()
    leader = nodes.lead()
    follower = nodes.follower()
    conn = nodes.connect(follower)
    session = nodes.open(conn, ttl_ms=60_000)
    replica = nodes.replicas[follower]
    replica.reaches = lambda _: False
    nodes.cut |= {(follower, leader)}
    nodes.link_lost(follower, leader)
    nodes.run(60)
    refused = nodes.ask(conn, (ACQUIRE, 5, session, 0, 1, "r", "ann", 9_000, 0, None), ms=600)
    heard, ready = replica.raft.leader_id == leader, replica.ready
    replica.reaches = lambda _: True
    nodes.cut.clear()

    assert (refused[1], heard, ready) == (Status.NO_QUORUM, True, False)
    assert nodes.acquire(conn, session)[1] == Status.OK


def test_a_stale_read_says_how_old_it_is() -> None:
    """A follower that hears the leader and lacks entries knows that it is behind."""
    nodes = Nodes()
    leader, follower = nodes.lead(), nodes.follower()
    conn, other = nodes.connect(leader), nodes.connect(follower)
    session = nodes.open(conn)
    nodes.run(60)
    nodes.cut = {(leader, follower)}
    nodes.acquire(conn, session)
    granted_us = nodes.now_us
    nodes.run(50)
    nodes.cut = set()
    found = []
    for _ in range(400):
        _, _, _, age_ms, info = nodes.ask(other, (int(Op.GET), 5, "r", True))
        found.append((info is not None, nodes.now_us - age_ms * MS >= granted_us))

    # An answer without the lock is older than the lock. The last one has it, and is new.
    assert (False, True) not in found
    assert (found[0], found[-1]) == ((False, False), (True, True))
