"""Leadership transfers on request, by preference and before a stop."""

import pytest

from raftlock.replica import peer_messages
from raftlock.replica.members import successors
from raftlock.replica.members.transfers import CHOICE_LASTS_US
from raftlock_wire.codec import pack, unpack
from raftlock_wire.errors import BadFrame
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import (
    ACQUIRE,
    MS,
    Nodes,
    commands_of,
    held,
    make_replica,
    renew,
    with_lock,
)

STEADY_MS = 1_000
BACKOFF_MS = 4_000


@pytest.fixture(autouse=True)
def short_times(monkeypatch):
    monkeypatch.setattr(successors, "STEADY_US", STEADY_MS * MS)
    monkeypatch.setattr(successors, "BACKOFF_MIN_US", BACKOFF_MS * MS)


def transfer(to, leader=0):
    return (int(Op.TRANSFER_LEADER), 9, to, leader, "kernel update")


def others(nodes):
    return [i for i in nodes.replicas if i != nodes.leader()]


def transfers(nodes):
    return [notice.fields["why"] for _, notice in nodes.notices if notice.event == "transferring"]


def records(nodes):
    commands = [command for data in nodes.logged() for command in commands_of(data)]
    return [(c[3], c[4], c[-1]) for c in commands if c[0] == Op.MEMBER_CHANGE]


def with_preferences(*, leader="neutral", second="neutral", third="neutral"):
    """Return a cluster, and the IDs of its first leader and of the other two nodes."""
    probe = Nodes()
    ids = [probe.lead(), *others(probe)]
    nodes = Nodes()
    for i, preference in zip(ids, (leader, second, third), strict=True):
        nodes.replicas[i] = make_replica(
            i, 3, logged_renewal_ttl_ms=60_000, leader_preference=preference
        )
    assert nodes.lead() == ids[0]
    return nodes, *ids


def test_follower_ends_a_pause_if_the_end_message_is_lost():
    """Otherwise it would hold its clients' renewals for seconds, while their leases ran out."""
    nodes = Nodes()
    leader, follower = nodes.lead(), nodes.follower()
    conn = nodes.connect(follower)
    pause = peer_messages.encode_transfer_state(peer_messages.TransferState(pause=1))
    nodes.replicas[follower].peer_frame(leader, pause)
    nodes.step()

    nodes.send(conn, (int(Op.GET), 7, "r", False))
    nodes.run(200)
    early = nodes.took(conn)
    nodes.run(250)

    assert (early, [answer[:2] for answer in nodes.took(conn)]) == ([], [(7, Status.OK)])


def test_no_request_through_any_node_is_refused_or_left_unknown():
    nodes = Nodes()
    old, target = nodes.lead(), nodes.follower()
    sessions = {conn: nodes.open(conn) for conn in map(nodes.connect, nodes.replicas)}
    admin = nodes.connect(max(others(nodes)))

    for n in range(80):
        if n == 10:
            nodes.send(admin, transfer(target))
        for conn, session in sessions.items():
            nodes.send(
                conn, (ACQUIRE, 100 + n, session, n, 1, f"{conn}/{n}", "ann", 9_000, 0, None)
            )
        nodes.step()
    nodes.run(50)

    assert nodes.leader() == target != old
    assert nodes.took(admin) == [(9, Status.OK, True, target)]
    for conn in sessions:
        assert [m[:2] for m in nodes.took(conn) if m[0]] == [
            (100 + n, Status.OK) for n in range(80)
        ]
    assert records(nodes) == [(target, Status.OK, "transfer-leader: kernel update")]


def test_confirmation_of_the_previous_leaders_pause_does_not_count():
    nodes = Nodes()
    nodes.lead()
    second, third = others(nodes)
    nodes.run(10)
    nodes.replicas[nodes.leader()].transfers.begin(second, "requested")
    nodes.until(lambda: nodes.replicas[second].transfers.states.of(third).drained_pause)
    stale = nodes.replicas[second].transfers.states.of(third)
    nodes.until(lambda: nodes.leader() == second)
    nodes.run(10)

    nodes.frozen.add(third)
    nodes.replicas[second].peer_frame(third, peer_messages.encode_transfer_state(stale))
    nodes.replicas[second].transfers.begin(nodes.replicas[second].transfers.successor(), "again")
    nodes.run(50)

    assert nodes.leader() == second


def test_transfer_waits_for_a_follower_that_has_not_answered_in_this_term():
    """Its answers wait for its disk, but the requests that it forwards do not."""
    nodes = Nodes()
    first = nodes.lead()
    second, third = others(nodes)
    conn = nodes.connect(third)
    nodes.slow_disks.add(third)
    nodes.replicas[first].transfers.begin(second, "requested")
    nodes.until(lambda: nodes.leader() == second)
    nodes.run(10)

    nodes.frozen.add(third)
    nodes.replicas[second].transfers.begin(first, "requested")
    nodes.run(50)
    waited = nodes.leader() == second
    nodes.frozen.clear()
    answer = nodes.ask(conn, (int(Op.GET), 7, "r", False))

    assert (waited, answer[1], nodes.leader()) == (True, Status.OK, first)


def test_follower_stays_paused_until_it_hears_of_the_new_term():
    """What it forwarded to the former leader would be answered UNKNOWN."""
    nodes = Nodes()
    first = nodes.lead()
    second, third = others(nodes)
    conn = nodes.connect(third)
    nodes.cut.add((second, third))
    nodes.replicas[first].transfers.begin(second, "requested")
    nodes.until(lambda: nodes.leader() == second)
    nodes.run(12)

    nodes.send(conn, (int(Op.GET), 7, "r", False))
    nodes.cut.clear()
    nodes.run(50)

    assert (third, first) not in nodes.forwarded
    assert [answer[:2] for answer in nodes.took(conn)] == [(7, Status.OK)]


def test_a_repeated_request_moves_leadership_once():
    nodes = Nodes()
    old = nodes.lead()
    conn = nodes.connect(old)
    nodes.run(10)
    chosen = nodes.ask(conn, transfer(0, old))[3]
    nodes.run(100)

    again = nodes.ask(conn, transfer(0, old))
    nodes.run(100)

    assert (again[3], nodes.leader(), transfers(nodes)) == (chosen, chosen, ["requested"])


@pytest.mark.parametrize("cause", ["absent", "learner", "behind", "unavailable", "no_successor"])
def test_a_node_that_cannot_lead_is_refused_and_recorded(cause):
    nodes = Nodes()
    leader, target = nodes.lead(), nodes.follower()
    conn = nodes.connect(leader)
    if cause == "learner":
        nodes.start(4)
        nodes.ask(conn, (int(Op.ADD_MEMBER), 7, 4, f"{4:032x}", "n4:1", "n4:2"))
    elif cause == "behind":
        nodes.frozen.add(target)
    else:
        for i in others(nodes):
            nodes.replicas[i].transfers.drain()
    nodes.run(400)
    target = {"absent": 4, "learner": 4, "no_successor": 0}.get(cause, target)

    answer = nodes.ask(conn, transfer(target, leader))
    nodes.run(100)

    assert (answer[1], answer[3], nodes.leader()) == (Status.REFUSED, cause, leader)
    assert records(nodes)[-1] == (
        target or leader,
        Status.REFUSED,
        "transfer-leader: kernel update",
    )


def test_a_failed_transfer_costs_no_lock_whose_renewal_it_held():
    nodes, leader, conn, token = with_lock(ttl_ms=1_000)
    target, third = others(nodes)
    holder = nodes.connect(third)
    nodes.run(930)
    nodes.frozen.add(target)
    nodes.ask(conn, transfer(target))
    nodes.run(10)

    answer = nodes.ask(holder, renew(5, ("r", token)), ms=300)
    nodes.run(600)

    assert (answer[3][0][0], held(nodes), nodes.leader()) == (Status.OK, True, leader)
    assert "transfer_failed" in [notice.event for _, notice in nodes.notices]


def test_a_stopping_leader_passes_over_a_node_that_is_stopping_too():
    nodes, leader, second, third = with_preferences(second="prefer", third="avoid")
    nodes.replicas[second].transfers.drain()
    nodes.run(100)

    assert nodes.replicas[leader].transfers.leave()
    nodes.run(100)

    assert nodes.leader() == third


@pytest.mark.parametrize(
    "preferences",
    [
        {"second": "prefer"},
        {"leader": "avoid", "third": "avoid"},
        {"leader": "avoid", "second": "prefer"},
    ],
)
def test_leadership_settles_on_the_most_preferred_node(preferences):
    nodes, first, second, _ = with_preferences(**preferences)
    nodes.run(STEADY_MS - 200)
    before = nodes.leader()
    nodes.run(2 * STEADY_MS)

    assert (before, nodes.leader(), transfers(nodes)) == (first, second, ["preference"])


def test_an_avoided_node_leads_if_no_other_can():
    nodes, leader, second, _ = with_preferences(leader="avoid", second="prefer", third="avoid")
    nodes.frozen.add(second)
    nodes.run(2 * STEADY_MS)
    conn = nodes.connect(leader)

    assert (nodes.acquire(conn, nodes.open(conn))[1], transfers(nodes)) == (Status.OK, [])


def test_a_preferred_node_that_keeps_losing_leadership_gets_it_ever_more_rarely():
    nodes, first, preferred, _ = with_preferences(second="prefer", third="avoid")
    for _ in range(3 * BACKOFF_MS // 500):
        nodes.run(500)
        if nodes.leader() == preferred:
            nodes.replicas[preferred].raft.transfer(first, nodes.now_us)

    assert transfers(nodes) == ["preference"] * 2


def test_an_administrators_choice_overrides_the_preferences_for_a_while():
    nodes, preferred, chosen, _ = with_preferences(leader="prefer")
    nodes.run(10)
    nodes.ask(nodes.connect(preferred), transfer(chosen))
    nodes.run(2 * STEADY_MS)
    meanwhile = nodes.leader()
    nodes.step(CHOICE_LASTS_US)
    nodes.run(STEADY_MS + 2_000)

    assert (meanwhile, nodes.leader()) == (chosen, preferred)


def test_transfer_state_is_encoded_as_an_event_for_connection_0():
    state = peer_messages.TransferState(preference=2, pause=7)
    payload = peer_messages.encode_transfer_state(state)
    code, [(conn_id, _)] = unpack(payload)

    assert (code, conn_id) == (peer_messages.FORWARD_RESULT, 0)
    assert peer_messages.decode(payload) == (peer_messages.TRANSFER_STATE, state)
    with pytest.raises(BadFrame):
        peer_messages.decode(
            pack((code, [(0, pack((0, (0, peer_messages.TRANSFER_STATE, 2, "yes"))))]))
        )
