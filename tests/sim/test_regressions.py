"""Regression tests for bugs that the simulator found, in the server and in its own checks.

Each builds its situation by hand. A seed gives a different run after any change to the server, so it guards nothing.
"""

import random
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, patch

import pytest

from raftlock.client.core.acquire import Acquire
from raftlock.client.core.core import ClientSession
from raftlock.locks import LockTable
from raftlock.raft import Raft, RaftConfig
from raftlock.replica.apply import deferred_free
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.jobs.disk import WriteDone, WriteJob
from raftlock.replica.leases import inherited
from raftlock.replica.replica import Replica
from raftlock_wire.entry import HardState
from raftlock_wire.ids import NodeId, Term
from raftlock_wire.limits import PROTOCOL_VERSION
from raftlock_wire.membership import Member, Membership
from raftlock_wire.messages import Op
from raftlock_wire.reading import read_answer
from raftlock_wire.status import Status
from tests.unit.locks.kit import Log
from tests.unit.replica.kit import LATE_MS, MS, with_lock
from tests.verification.checks.audit import check_audit
from tests.verification.checks.invariants import Violation
from tests.verification.checks.leases import LOOK_EVERY, LeaseChecks
from tests.verification.sim.members import MemberChanges
from tests.verification.sim.profiles import draw
from tests.verification.sim.run import TTL_US_MAX, _expect_end, _settled
from tests.verification.sim.world.cluster import SimCluster
from tests.verification.sim.world.network import Network, NetworkFaults
from tests.verification.sim.world.node import AUDIT_RULE
from tests.verification.sim.world.world import World

TOKEN, REV = 77, 5
STEP_US = 2_000 * MS
"""Enough for an election, or for a change of members."""


class Server:
    """Answers one ClientSession by hand, at times that the test says."""

    def __init__(self) -> None:
        self.client = ClientSession(
            rng=random.Random(0), nonces=lambda: bytes(16), session_ttl_ms=60_000
        )
        hello = (1, int(Status.OK), True, PROTOCOL_VERSION, "cluster", 1, [(1, "node1:7401")], {})
        self.client.connected(read_answer(Op.HELLO, hello), 0)

    def asked(self, op: Op) -> tuple[Any, ...]:
        """Take the newest request of a kind out of what the client sent."""
        outbox = self.client.calls.outbox
        request = next(r for r in reversed(outbox) if r[0] == op)
        outbox.clear()
        return request

    def answers(self, request: tuple[Any, ...], *fields: Any, at_us: int) -> None:
        """Answer a request."""
        self.client.received(1, [(request[1], *fields)], at_us)


def alone() -> Replica:
    """Return a node that is the only member of its cluster."""
    first = Membership((Member(NodeId(1), "0" * 32, "node1:7411", "node1:7401"),))
    raft = Raft(
        config=RaftConfig(node_id=NodeId(1)),
        hard_state=HardState(Term(0), NodeId(0)),
        membership=first,
        snapshot=None,
        entries=(),
        rng=random.Random(0),
        now_us=0,
    )
    config = ReplicaConfig(
        node_id=NodeId(1), cluster_id="c", logged_renewal_ttl_ms=60_000, election_min_us=150_000
    )
    return Replica(config=config, raft=raft, table=LockTable(), applied=None, membership=first)


def test_offer_renewal_answered_after_lease_expiry_makes_no_handle() -> None:
    """If the renewal that accepts an offer is answered after the lease may have expired, the client asks again.

    Otherwise it reports holding a lock that the server has already granted to the next waiter.
    """
    results: list[Any] = []
    server = Server()
    wanted = Acquire(
        resource="r", owner="o", ttl_ms=300, wait_ms=5_000, metadata=None, limit_us=10_000_000, on_done=results.append,
    )  # fmt: skip
    server.client.acquire(wanted, 0)
    server.answers(server.asked(Op.OPEN_SESSION), int(Status.OK), True, 1, 60_000, 0, at_us=1_000)
    server.answers(server.asked(Op.ACQUIRE), int(Status.OFFERED), True, 0, TOKEN, REV, at_us=2_000)
    late = [(int(Status.OK), None, REV, 300, 300)]
    server.answers(server.asked(Op.RENEW), int(Status.OK), True, late, at_us=342_000)
    told_early = list(results)
    server.client.tick(400_000)
    gone = [(int(Status.NOT_HELD), TOKEN + 1)]
    server.answers(server.asked(Op.RENEW), int(Status.OK), True, gone, at_us=401_000)

    assert (told_early, [r.status for r in results]) == ([], [Status.NOT_HELD])


def test_a_node_does_not_spin_while_its_disk_is_slow() -> None:
    """A seal is due 20 ms after the last finished write, but must not wake the node while another write is in progress.

    Otherwise the event loop spins on a whole CPU core until the disk is done.
    """
    node = alone()
    write = node.turn(300_000, 0).jobs[-1]
    node.job_done(write, WriteDone(write.writes[-1].number, is_prepared=True))
    second = [job for job in node.turn(301_000, 0).jobs if isinstance(job, WriteJob)]
    later_us = 301_000 + 100_000

    effects = node.turn(later_us, 0)

    assert (len(second), effects.wake_us > later_us) == (1, True)


def test_an_idle_leader_arms_its_leases_without_a_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    """A new leader with nothing else to do arms its lease timers without sleeping between slices.

    An idle leader wakes every 30 ms. At one slice per wake-up, the locks of dead holders would outlive a failover by
    minutes in a table of ten million.
    """
    monkeypatch.setattr(inherited, "ARM_SLICE", 100)
    node = alone()
    now_us = 300_000
    effects = node.turn(now_us, 0)
    while not node.serving or node.leadership.leases.wants_turn:
        for job in effects.jobs:
            if isinstance(job, WriteJob):
                node.job_done(job, WriteDone(job.writes[-1].number, is_prepared=True))
                effects.wake_us = now_us
        now_us = max(now_us, effects.wake_us)
        effects = node.turn(now_us, 0)

    assert now_us == 300_000


def test_a_replaced_table_with_a_long_queue_is_freed(monkeypatch: pytest.MonkeyPatch) -> None:
    """A follower that installs a snapshot frees its old table in slices, and one may end inside a queue."""
    monkeypatch.setattr(deferred_free, "FREE_SLICE", 2)
    log, freeing = Log(), deferred_free.DeferredFree()
    session = log.open()
    log.acquire(session, "r")
    for slot in range(1, 6):
        log.queue(session, "r", slot=slot)
    freeing.add(log.table.give_up())

    for _ in range(20):
        freeing.free()

    assert len(freeing) == 0


def quiet_cluster() -> tuple[SimCluster, MemberChanges]:
    """Return three nodes that have a leader, a spare and who changes the members. There is no client and no fault."""
    world = World(0)
    drawn = draw("default", world.stream("setup"))
    setup = replace(drawn, nodes=3, spares=1, node_rates=(1.0,) * 4, client_rates=(), watchers=0)
    cluster = SimCluster(world, setup)
    world.run(STEP_US)
    return cluster, MemberChanges(cluster)


def test_a_learner_that_was_added_by_a_replaced_leader_is_heard() -> None:
    """Simulated links, like real ones, let a node answer a leader that is not in the membership it knows.

    Otherwise a learner that knows only the first members hears its leader but never replies.
    """
    cluster, changes = quiet_cluster()
    replaced, learner = cluster.nodes[1], cluster.nodes[4]

    def lead() -> None:
        leader: Any = cluster.leader()
        leader.replica.raft.transfer(replaced.node_id, leader.now_us())
        leader.wake()

    add, promote = partial(changes.add_learner, 0), partial(changes.promote, 0)
    for step in (partial(changes.remove, replaced), add, promote, lead, add, promote):
        step()
        cluster.world.run(cluster.world.now_us + STEP_US)

    assert (cluster.leader(), learner.node_id in cluster.members().voters) == (replaced, True)


def test_an_outage_may_leave_one_audit_segment_open() -> None:
    """The audit check expects a finished segment only if the applied entries span more than one segment's time.

    After an outage the leader's wall clock can be behind the log's, and the segment rightly stays open.
    """
    cluster, _ = quiet_cluster()
    check_audit(cluster.nodes)
    leader: Any = cluster.leader()
    log = leader.replica.raft.state.log
    first, *_ = log.all_entries()
    later = first._replace(wall_us=first.wall_us + AUDIT_RULE.span_us)

    with (
        patch.object(type(log), "all_entries", return_value=[first, later]),
        pytest.raises(Violation, match="no node has finished an audit segment"),
    ):
        check_audit(cluster.nodes)


def looker(leader: int, replica: Replica) -> Callable[[], None]:
    """Return what lets one LeaseChecks look at a leader's deadlines."""
    checks: Any = LeaseChecks(World(0), {}, lambda: None)

    def look() -> None:
        for _ in range(LOOK_EVERY):
            checks.after_turn(SimpleNamespace(node_id=leader, life=1, replica=replica))

    return look


def test_lease_due_during_a_log_write_is_not_flagged_late() -> None:
    """The lease check allows for a slow log write, during which nothing is proposed. A lease that was late before it still is."""
    nodes, leader, conn, _ = with_lock(ttl_ms=1_000, count=1)
    nodes.run(900)
    nodes.slow_disks.add(leader)
    nodes.send(conn, (int(Op.OPEN_SESSION), 4, bytes(16), 60_000))
    nodes.run(100 + 2 * LATE_MS)
    replica = nodes.replicas[leader]
    look = looker(leader, replica)

    look()
    nodes.run(2 * LATE_MS)
    replica.leadership.leases.locks.arm(1, "other", replica.clock.stamp_us - 9 * LATE_MS * MS)
    with pytest.raises(Violation, match="has not ended lease 1, "):
        look()


def test_lease_is_not_flagged_late_right_after_a_slow_write() -> None:
    """The next entry may not fit every Expire, so the check subtracts the duration of the slow write, and no more."""
    nodes, leader, conn, token = with_lock(ttl_ms=60_000, count=1)
    replica = nodes.replicas[leader]
    check = looker(leader, replica)

    def look(due_us: int) -> None:
        replica.leadership.leases.locks.arm(token, "r", due_us)
        check()

    nodes.run(2 * LATE_MS)
    look(60_000 * MS)
    began_us = replica.clock.stamp_us
    nodes.slow_disks.add(leader)
    nodes.send(conn, (int(Op.OPEN_SESSION), 4, bytes(16), 60_000))
    nodes.run(4 * LATE_MS)
    look(60_000 * MS)
    nodes.disk_goes_on(leader)
    nodes.run(1)

    look(began_us - (LATE_MS - 10) * MS)
    with pytest.raises(Violation, match="has not ended lease"):
        look(began_us - (LATE_MS + 10) * MS)


def test_a_lease_is_not_late_before_its_entry_is_applied() -> None:
    """After a slow commit a lease can be over when the leader first learns of it. Lateness counts from then."""
    nodes, leader, conn, token = with_lock(ttl_ms=60_000, count=1)
    replica = nodes.replicas[leader]
    look = looker(leader, replica)

    look()
    nodes.run(4 * LATE_MS)
    nodes.send(conn, (int(Op.RENEW), 4, (("r", token),)))
    nodes.run(10)
    replica.leadership.leases.locks.arm(token, "r", replica.clock.stamp_us - 2 * LATE_MS * MS)
    look()
    replica.clock.stamp_us += (LATE_MS + 1) * MS
    with pytest.raises(Violation, match=f"has not ended lease {token}, 251000 us"):
        look()


@pytest.mark.parametrize("under_way_us", [0, 2_700_000])
def test_keep_alive_of_a_dead_client_may_still_be_in_flight(under_way_us: int) -> None:
    """A forwarded keep-alive can arrive seconds after its client died. The check counts the lease from its arrival."""
    world, held = World(0), Mock(resource="r", token=TOKEN)
    network = Network(world, NetworkFaults(delay_min_us=under_way_us, delay_max_us=under_way_us, tail=0))  # fmt: skip
    cluster = Mock(world=world, network=network)
    cluster.monitor.raft.leaders = {1: 1}
    cluster.leader().replica.table.lookup.return_value = held
    network.stream(2, 1, lambda: None)

    _expect_end(cluster, held, 1)

    world.run(under_way_us + TTL_US_MAX)
    with pytest.raises(Violation, match="a client that died long ago"):
        world.run(under_way_us + TTL_US_MAX + 400 * MS)


def test_an_answer_about_members_may_come_through_a_follower() -> None:
    """A former leader may forward the OK for a membership change before it learns of the commit itself."""
    cluster, changes = quiet_cluster()
    leader: Any = cluster.leader()
    follower = next(node for node in cluster.nodes.values() if node is not leader)
    member: Any = cluster.members().get(follower.node_id)
    removal = (int(Op.REMOVE_MEMBER), member.node_id, member.incarnation)

    changes._check_committed(follower, removal)

    with pytest.raises(Violation, match="committed when it is answered"):
        changes._check_committed(leader, removal)


@pytest.mark.parametrize(("voters", "settled"), [((1, 2), True), ((1, 2, 3), False)])
def test_higher_term_of_a_removed_node_counts_as_settled(
    voters: tuple[int, ...], settled: bool
) -> None:
    """A node that never learned of its removal may reach a higher term. Members ignore it, so the cluster counts as settled."""
    nodes = {number: Mock() for number in (1, 2, 3)}
    for number, term in ((1, 9), (2, 9), (3, 10)):
        nodes[number].replica.raft.term = term
    members = (Member(NodeId(i), str(i) * 32, f"n{i}:7411", f"n{i}:7401") for i in voters)
    nodes[1].replica.raft.membership = Membership(tuple(members))

    assert _settled(Mock(nodes=nodes, leader=lambda: nodes[1])) is settled
