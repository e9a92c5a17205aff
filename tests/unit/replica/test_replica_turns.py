"""Each connection in its turn: what one asks without end is no burden to the others, and nothing that was sent is lost."""

from functools import partial
from itertools import pairwise
from typing import Any

import pytest

from raftlock.replica.apply import applier
from raftlock.replica.jobs.disk import WriteJob
from raftlock.replica.leases.timers import TICK_US
from raftlock_wire import limits
from raftlock_wire.codec import pack
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.instructions import counted
from tests.unit.replica.kit import (
    ACQUIRE,
    MS,
    RELEASE,
    Nodes,
    held,
    renew,
    with_lock,
)
from tests.unit.replica.test_replica_clients import one_node

NODE_STATUS = int(Op.NODE_STATUS)
WORK_OF_STATUS = 30
"""What a frame of one NODE_STATUS is counted as by admission."""


def statuses(count: int) -> list[bytes]:
    """Return frames of one NODE_STATUS each."""
    return [pack([(NODE_STATUS, number)]) for number in range(1, count + 1)]


@pytest.mark.parametrize("asked", [200, 2_000])
def test_flooding_connection_delays_only_itself(asked: int) -> None:
    """A turn takes on so much and no more, and who asks for one thing has it in the same turn."""
    nodes, flood = one_node()
    other = nodes.connect(1)
    for payload in statuses(asked):
        nodes.send_bytes(flood, payload)
    nodes.send(other, (NODE_STATUS, 7))
    nodes.step()
    first = len(nodes.took(flood)), [m[:2] for m in nodes.took(other)]
    goes_on = nodes.wakes[1] == nodes.now_us
    nodes.run(70)

    assert first == (limits.TURN_WORK_MAX // WORK_OF_STATUS, [(7, Status.OK)])
    assert (goes_on, first[0] + len(nodes.took(flood))) == (True, asked)


def test_requests_sent_before_a_close_are_executed() -> None:
    """A client releases and hangs up: the release is done, however much of it waits before."""
    nodes, conn = one_node()
    session = nodes.open(conn)
    token = nodes.ask(conn, (ACQUIRE, 3, session, 0, 1, "r", "ann", 60_000, 0, None))[4]
    for payload in statuses(2_000):
        nodes.send_bytes(conn, payload)
    nodes.send(conn, (RELEASE, 5, "r", token))
    nodes.disconnect(conn)
    nodes.step()
    before = nodes.table().lookup("r") is not None
    nodes.run(70)

    assert (before, nodes.table().lookup("r"), nodes.replicas[1].admission.inbox.size) == (
        True,
        None,
        0,
    )


def test_the_leader_is_told_of_an_end_after_the_last_request_before_it() -> None:
    """A late request of a closed connection would bring it back to life on the leader, for ever."""
    nodes = Nodes()
    leader = nodes.lead()
    nodes.until(lambda: nodes.replicas[nodes.follower()].ready)
    conn = nodes.connect(nodes.follower())
    for payload in statuses(2_000):
        nodes.send_bytes(conn, payload)
    nodes.send(conn, (int(Op.GET), 5, "r", False))
    nodes.disconnect(conn)
    nodes.run(70)

    assert (len(nodes.forwarded), nodes.replicas[leader].clients.remote) == (1, {})


def test_input_after_a_bad_frame_is_ignored() -> None:
    """It is closed: what waits behind the bad frame has no effect."""
    nodes, conn = one_node()
    session = nodes.open(conn)
    nodes.send_bytes(conn, b"\xc1")
    nodes.send(conn, (ACQUIRE, 3, session, 0, 1, "r", "ann", 60_000, 0, None))
    nodes.run(10)

    assert (nodes.closed, nodes.table().lookup("r"), nodes.replicas[1].admission.inbox.size) == (
        [conn],
        None,
        0,
    )


def test_client_with_a_large_backlog_is_paused() -> None:
    """Until its frames have had their turns; a connection that is gone is read to its end."""
    nodes, conn = one_node()
    replica = nodes.replicas[1]
    # Requests of four bytes: what it takes to keep and to handle each of them counts too.
    frames = statuses(limits.CLIENT_WAITING_SIZE_MAX // limits.FRAME_KEPT_SIZE)
    wanted = [replica.client_frame(conn, payload) for payload in frames]
    nodes.run(30)

    assert (wanted[0], wanted[-1], nodes.resumed) == (True, False, [conn])
    assert replica.client_frame(999, frames[0])


def test_a_client_is_read_from_again_before_its_large_frame_is_answered() -> None:
    """Else it would have one thousand renewals under way at a time, however many it must keep."""
    nodes, leader, conn, token = with_lock(ttl_ms=10_000)
    wanted = nodes.replicas[leader].client_frame(conn, pack([renew(5, *[("r" * 20, token)] * 999)]))
    nodes.step()

    assert (wanted, nodes.resumed, nodes.took(conn)) == (False, [conn], [])


def test_renewals_keep_up_beside_a_flood_of_acquires() -> None:
    """Holders must not lose their locks to newcomers: a turn does several renewals for each ordinary request."""
    nodes, leader, conn, token = with_lock(ttl_ms=10_000)
    floods = [nodes.connect(leader) for _ in range(2)]
    sessions = [nodes.open(flood) for flood in floods]
    for number in range(40):
        if number < 10:
            nodes.send(conn, renew(100 + number, *[("r", token)] * 1_000))
        for flood, sid in zip(floods, sessions, strict=True):
            slots = range(100 * number, 100 * number + 100)
            nodes.send(flood, *((ACQUIRE, 1 + n, sid, n, 1, f"{sid}:{n}", "bo", 9_000, 0, None) for n in slots))  # fmt: skip
    answers: list[Any] = []
    nodes.until(lambda: answers.extend(nodes.took(conn)) or len(answers) == 10)

    assert {item[0] for answer in answers for item in answer[3]} == {Status.OK}
    assert 0 < sum(len(nodes.took(flood)) for flood in floods) < 10_000 // 3


def test_last_quarter_of_the_budget_is_reserved_for_light_clients(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A flood does not let others be told OVERLOADED."""
    monkeypatch.setattr(limits, "ORDINARY_REQUESTS_MAX", 400)
    nodes, flood = one_node()
    other = nodes.connect(1)
    sessions = nodes.open(flood), nodes.open(other)
    nodes.slow_disks = {1}
    acquires = [
        (ACQUIRE, 10 + n, sessions[0], n, 1, f"f{n}", "bob", 60_000, 0, None) for n in range(400)
    ]
    nodes.send(flood, *acquires)
    nodes.send(other, (ACQUIRE, 5, sessions[1], 0, 1, "r", "ann", 60_000, 0, None))
    nodes.run(3)
    refused = [m[1] for m in nodes.took(flood)]
    nodes.disk_goes_on(1)
    nodes.run(10)

    assert refused == [Status.OVERLOADED] * 100
    assert [m[:2] for m in nodes.took(other)] == [(5, Status.OK)]


def test_a_lease_that_ends_wakes_its_leader() -> None:
    """No heartbeat and no request need to come: the leader never plans to sleep beyond a lease's end."""
    nodes, conn = one_node()
    session = nodes.open(conn)
    nodes.ask(conn, (ACQUIRE, 3, session, 0, 1, "r", "ann", 100, 0, None))
    deadline_us = nodes.now_us + 100 * MS
    latest_us = 0
    while nodes.now_us < deadline_us - MS:
        nodes.step()
        latest_us = max(latest_us, nodes.wakes[1])

    assert latest_us <= deadline_us + TICK_US


def wanted_turn(nodes: Nodes, node: int, kind: type) -> list[bool]:
    """Return whether a node asked for a turn, for each of its inputs of one type."""
    return [wants for i, what, wants in nodes.wanted_turn if i == node and isinstance(what, kind)]


def test_heartbeat_replies_cause_no_needless_wakeup() -> None:
    """Followers answer every heartbeat. Only a read that waits for its round makes that worth a turn of its own."""
    nodes = Nodes()
    leader = nodes.lead()
    nodes.run(100)
    nodes.wanted_turn.clear()
    nodes.run(100)
    idle = set(wanted_turn(nodes, leader, bytes))
    conn = nodes.connect(leader)
    nodes.ask(conn, (int(Op.GET), 5, "r", False))

    assert (idle, True in wanted_turn(nodes, leader, bytes)) == ({False}, True)


def test_disk_completion_wakes_the_leader_only_for_pending_work() -> None:
    """Its own disk is one voice. It is waited for where one member alone has answered before it."""
    nodes = Nodes()
    leader = nodes.lead()
    conn = nodes.connect(leader)
    session = nodes.open(conn)
    nodes.run(100)
    nodes.wanted_turn.clear()
    token = nodes.ask(conn, (ACQUIRE, 3, session, 0, 1, "r", "ann", 60_000, 0, None))[4]
    nodes.isolate(nodes.follower())
    nodes.slow_disks.add(leader)
    nodes.send(conn, (RELEASE, 4, "r", token))
    nodes.run(10)
    nodes.disk_goes_on(leader)
    nodes.run(10)

    assert wanted_turn(nodes, leader, WriteJob) == [False, True]


def test_a_leaders_disk_wakes_it_for_the_locks_of_a_session_that_ended() -> None:
    """The others had its end on their disks first. What hands its locks on is proposed as soon as the log is written."""
    nodes = Nodes()
    leader = nodes.lead()
    conn, other = nodes.connect(leader), nodes.connect(leader)
    session, waiting = nodes.open(conn), nodes.open(other)
    nodes.acquire(conn, session, ttl_ms=0)
    nodes.acquire(other, waiting, wait_ms=60_000)
    nodes.run(100)
    nodes.slow_disks.add(leader)
    nodes.send(conn, (int(Op.CLOSE_SESSION), 4, session))
    nodes.run(10)
    nodes.wanted_turn.clear()
    nodes.disk_goes_on(leader)
    nodes.step()

    assert nodes.took(conn)[0][:2] == (4, Status.OK)
    assert wanted_turn(nodes, leader, WriteJob)[:1] == [True]


def test_unblocked_renewal_starts_a_quorum_check_at_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It waited for a logged change of its lease, and the turn that applies that begins its round."""
    monkeypatch.setattr(applier, "APPLY_COMMANDS_MAX", 1)
    nodes, leader, conn, token = with_lock(ttl_ms=60_000)
    grant = nodes.table().lookup("r")
    assert grant is not None
    nodes.frozen |= {i for i in nodes.replicas if i != leader}
    for request in (
        (RELEASE, 3, "other", 1),
        (int(Op.CHANGE_TTL), 4, "r", token, 50_000, grant.rev),
        renew(5, ("r", token)),
    ):
        nodes.send(conn, request)
        nodes.run(3)
    nodes.frozen.clear()
    state = nodes.replicas[leader].raft.state
    before = state.round
    nodes.until(lambda: nodes.table().lookup("r") != grant)

    assert state.round == before + 1


def test_renewals_of_one_lease_serialize_in_linear_time() -> None:
    """Each goes through the log after the one before, and the work does not grow quadratically."""
    instructions = []
    for count in (50, 200):
        nodes, _, conn, token = with_lock(ttl_ms=60_000, count=1)
        nodes.send(conn, renew(5, *[("r", token)] * count))
        with counted() as work:
            nodes.until(partial(nodes.received, conn))
        instructions.append(work.count)

        ((_, _, _, items),) = nodes.took(conn)
        assert [item[0] for item in items] == [Status.OK] * count
    assert instructions[1] < 4.2 * instructions[0]


@pytest.mark.parametrize("together_min", [6, 5], ids=["one by one", "in groups"])
def test_a_frame_of_renewals_is_the_work_of_many_turns(
    monkeypatch: pytest.MonkeyPatch, together_min: int
) -> None:
    """One frame may hold 70,000 leases. They are neither all extended in one turn, nor answered."""
    monkeypatch.setattr(limits, "TURN_RENEWALS_MAX", 10)
    monkeypatch.setattr("raftlock.replica.leader.renewals.TOGETHER_MIN", together_min)
    monkeypatch.setattr("raftlock.replica.leader.renewals.TOGETHER_SHARE", 1)
    nodes, leader, conn, token = with_lock(ttl_ms=10_000)
    renewals = nodes.replicas[leader].leadership.renewals
    nodes.send(conn, *(renew(number, *[("r", token)] * 5) for number in range(100, 140)))
    # Followers that are silent for a while confirm nearly all of it at once.
    nodes.frozen = {i for i in nodes.replicas if i != leader}
    waiting, answered = [40], [0]
    for step in range(80):
        if step == 40:
            nodes.frozen = set()
        nodes.step()
        _, not_started, _ = renewals.queue_lengths()
        waiting.append(not_started)
        answered.append(len(nodes.received(conn)))

    assert [(a[0], {item[0] for item in a[3]}) for a in nodes.took(conn)] == [
        (number, {Status.OK}) for number in range(100, 140)
    ]
    assert max(before - after for before, after in pairwise(waiting)) == 2
    assert max(after - before for before, after in pairwise(answered)) <= 4


def test_a_renewal_that_waits_behind_others_is_not_overtaken(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It arrived before its lease was due, and is handled after that: no Expire is proposed meanwhile (L3)."""
    nodes, leader, conn, token = with_lock(ttl_ms=1_000)
    index = nodes.replicas[leader].raft.last_index
    nodes.run(900)
    monkeypatch.setattr(limits, "TURN_RENEWALS_MAX", 1)
    nodes.send(conn, *(renew(100 + n, ("q", 1)) for n in range(200)), renew(5, ("r", token)))
    nodes.run(150)
    early = [m for m in nodes.took(conn) if m[0] == 5]
    nodes.run(100)

    answers = [m[3][0][0] for m in nodes.took(conn) if m[0] == 5]
    assert (early, answers, nodes.replicas[leader].raft.last_index) == ([], [Status.OK], index)


def test_leases_end_while_others_renew_without_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """Some renewals wait for a later turn, always: what is due meanwhile waits for those before it, and not for all."""
    nodes, _, conn, _ = with_lock(ttl_ms=1_000)
    monkeypatch.setattr(limits, "TURN_RENEWALS_MAX", 10)
    nodes.send(conn, *(renew(number, ("q", 1)) for number in range(100, 200)))
    for number in range(1_200):
        nodes.send(conn, *(renew(1_000 + 10 * number + n, ("q", 1)) for n in range(10)))
        nodes.step()

    assert not held(nodes)


def test_renewals_that_wait_when_a_leader_steps_down_are_answered(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """They were not taken: the client asks the next leader (R4)."""
    nodes, leader, conn, token = with_lock(ttl_ms=10_000)
    monkeypatch.setattr(limits, "TURN_RENEWALS_MAX", 1)
    nodes.isolate(leader)
    nodes.send(conn, *(renew(number, ("r", token)) for number in range(100, 1_100)))
    replica = nodes.replicas[leader]
    nodes.until(lambda: not replica.is_leader)
    nodes.step()

    answers = [m[3][0][0] for m in nodes.took(conn) if m[0]]
    assert (answers, replica.leadership.requests) == ([Status.NO_QUORUM] * 1_000, 0)


def test_leases_that_are_overdue_together_end_in_the_order_of_their_deadlines(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """However many entries that takes, and in whichever order they were granted."""
    monkeypatch.setattr("raftlock.replica.leases.expiry.EXPIRIES_PER_ENTRY_MAX", 1)
    nodes = Nodes()
    conn = nodes.connect(nodes.lead())
    session = nodes.open(conn)
    ttls_ms = [140, 100, 180, 120, 160]
    nodes.send(conn, *((ACQUIRE, 9 + n, session, n, 1, str(ttl), "bo", ttl, 0, None) for n, ttl in enumerate(ttls_ms)))  # fmt: skip
    nodes.run(90)
    # Nothing is proposed while a write is under way.
    nodes.slow_disks = {nodes.leader()}
    nodes.acquire(conn, session, "other", slot=7, ttl_ms=0)
    nodes.run(120)
    overdue = nodes.table().lock_count - 1
    nodes.disk_goes_on(nodes.leader())
    ended: dict[int, None] = {}
    for _ in range(50):
        nodes.step()
        ended |= dict.fromkeys(ttl for ttl in ttls_ms if not nodes.table().lookup(str(ttl)))

    assert (overdue, list(ended)) == (5, sorted(ttls_ms))
