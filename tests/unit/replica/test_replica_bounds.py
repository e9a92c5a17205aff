"""What a leader keeps by itself is bounded, and nobody waits behind all of it: expiries, routes, closed connections."""

import errno

import pytest

from raftlock.replica import peer_messages
from raftlock.replica.admission.inbox import Inbox
from raftlock.replica.apply import maintenance
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.jobs.disk import InstallJob, JobRunner, SaveSnapshotJob, StoreChunkJob
from raftlock.replica.leases import timers
from raftlock_wire import limits
from raftlock_wire.entry import SnapshotMeta
from raftlock_wire.ids import NO_NODE, Index, NodeId, Term
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import (
    ACQUIRE,
    MS,
    RELEASE,
    Nodes,
    commands_of,
    keep_alive,
    make_replica,
    members_of,
)
from tests.unit.storage.kit import run_on, sim_disk

OWN = {int(Op.EXPIRE_LOCK), int(Op.EXPIRE_SESSION), int(Op.WAIT_TIMEOUT)}

# expiries


def entry_sizes(nodes: Nodes) -> list[tuple[int, int]]:
    """Return (expiries, other commands) of each entry that the leader has written."""
    entries = [[command[0] in OWN for command in commands_of(data)] for data in nodes.logged()]
    return [(own.count(True), own.count(False)) for own in entries]


def test_expiries_that_come_due_while_the_log_is_written_do_not_pile_up_before_clients(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """An entry has so many at most, and a client's release is in the next one."""
    monkeypatch.setattr("raftlock.replica.leases.expiry.EXPIRIES_PER_ENTRY_MAX", 10)
    monkeypatch.setattr("raftlock.replica.leader.due_commands.DUE_STEPS_PER_ENTRY_MAX", 10)
    nodes = Nodes(1)
    leader = nodes.lead()
    conn = nodes.connect(leader)
    session = nodes.open(conn, ttl_ms=60_000)
    acquires = [
        (ACQUIRE, 100 + i, session, i, 1, f"short-{i}", "ann", 1_000, 0, None) for i in range(100)
    ]
    nodes.send(conn, *acquires)
    token = nodes.acquire(conn, session, slot=200, ttl_ms=60_000)[4]
    nodes.run(990)
    nodes.jobs.clear()
    nodes.slow_disks = {leader}
    nodes.run(30)
    nodes.send(conn, (RELEASE, 5, "r", token))
    nodes.run(10)
    before = len(nodes.logged())
    nodes.disk_goes_on(leader)
    nodes.run(60)

    entries = entry_sizes(nodes)
    assert sum(own for own, _ in entries) == 100
    assert max(own for own, _ in entries) == 10
    assert entries[before] == (10, 1)
    assert (nodes.took(conn)[-1][:3], nodes.table().lookup("r")) == ((5, Status.OK, True), None)


def test_a_wait_times_out_in_a_mass_expiry(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its TIMEOUT is in the next entry, not behind all leases that are overdue (R5)."""
    monkeypatch.setattr("raftlock.replica.leases.expiry.EXPIRIES_PER_ENTRY_MAX", 2)
    monkeypatch.setattr("raftlock.replica.leader.due_commands.DUE_STEPS_PER_ENTRY_MAX", 2)
    nodes = Nodes(1)
    conn = nodes.connect(nodes.lead())
    session = nodes.open(conn, ttl_ms=60_000)
    nodes.acquire(conn, session, slot=200, ttl_ms=60_000)
    short = [(ACQUIRE, 9 + i, session, i, 1, f"s{i}", "ann", 1_000, 0, None) for i in range(200)]
    nodes.send(conn, *short)
    nodes.acquire(conn, session, slot=201, wait_ms=1_020)

    nodes.until(lambda: not nodes.table().waiter_count)

    assert 100 < nodes.table().lock_count < 200


@pytest.fixture
def narrow(monkeypatch: pytest.MonkeyPatch) -> Nodes:
    """Return nodes whose entries take ten Expires. Thirty may be in flight, once the promised fifty are exceeded."""
    monkeypatch.setattr("raftlock.replica.leases.expiry.EXPIRIES_PER_ENTRY_MAX", 10)
    monkeypatch.setattr("raftlock.replica.leases.due_window.WINDOW_EXPIRES", 30)
    monkeypatch.setattr("raftlock.replica.leases.due_window.PROMISED_EXPIRES", 50)
    return Nodes(3)


def expire_behind_slow_followers(nodes: Nodes, count: int) -> int:
    """Let so many leases be due at once in a second, when no follower writes. Return how many Expires are in flight then."""
    leader = nodes.lead()
    conn = nodes.connect(leader)
    session = nodes.open(conn, ttl_ms=60_000)
    short = [(ACQUIRE, 9 + i, session, i, 1, f"s{i}", "ann", 1_000, 0, None) for i in range(count)]
    nodes.send(conn, *short)
    nodes.run(990)
    nodes.slow_disks = set(nodes.replicas) - {leader}
    nodes.run(60)
    return nodes.replicas[leader].leadership.leases.commands_in_flight


def scan_at_most(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make each scan of the timers stop after this many."""
    monkeypatch.setattr(timers, "PAGE_BITS", 0)
    monkeypatch.setattr(timers, "DUE_SLICE", count * timers.VISIT_WORK)


def catch_up(nodes: Nodes) -> None:
    """Let the followers write, for less time than a leader may sleep."""
    for node in list(nodes.slow_disks):
        nodes.disk_goes_on(node)
    nodes.run(20)


def test_a_leader_does_not_run_ahead_of_its_followers_in_a_mass_expiry(narrow: Nodes) -> None:
    """A client's entry would wait behind all of it. The rest follows as they answer, and waits for no timer."""
    ahead = expire_behind_slow_followers(narrow, 150)

    catch_up(narrow)

    assert (ahead, narrow.table().lock_count) == (60, 0)


def test_leader_does_not_outrun_followers_in_a_mass_wait_timeout(
    narrow: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It sleeps meanwhile, also in the middle of a scan. A second later the same holds again."""
    scan_at_most(10, monkeypatch)
    leader = narrow.lead()
    conn = narrow.connect(leader)
    session = narrow.open(conn, ttl_ms=60_000)
    narrow.acquire(conn, session, slot=200, ttl_ms=60_000)
    for n in 1, 2:
        waits = [(ACQUIRE, 9 + i, session, i, n, "r", "bob", 900, 1_000, None) for i in range(150)]
        narrow.send(conn, *waits)
        narrow.run(990)
        narrow.slow_disks = set(narrow.replicas) - {leader}
        narrow.run(60)
        held_back = len(narrow.replicas[leader].leadership.leases.waits)
        sleeps = narrow.wakes[leader] > narrow.now_us
        catch_up(narrow)

        assert (held_back, sleeps, narrow.table().waiter_count) == (90, True, 0)


def test_slow_commits_hold_nothing_back_at_the_promised_rate(narrow: Nodes) -> None:
    """Not even if all of a second's leases are due at one moment, second after second (guarantee 4)."""
    for _ in range(3):
        assert expire_behind_slow_followers(narrow, 50) == 50
        catch_up(narrow)


def test_a_mass_expiry_is_forgotten_with_the_leadership(narrow: Nodes) -> None:
    """The next one has another lease clock, on which those Expires might pass for recent."""
    expire_behind_slow_followers(narrow, 150)
    leases = narrow.replicas[narrow.leader()].leadership.leases
    table = narrow.table()
    grants = [grant for i in range(150) if (grant := table.lookup(f"s{i}"))]

    leases.end()
    leases.granted(table, grants, 0)
    proposed = [len(leases.due(table, table.stamp_us + 1_100 * MS)) for _ in range(8)]

    assert proposed == [10] * 6 + [0] * 2


def test_a_leader_with_no_room_for_expires_sleeps(
    narrow: Nodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also if its timers stopped in the middle of a scan, and want the next turn at once."""
    scan_at_most(5, monkeypatch)
    expire_behind_slow_followers(narrow, 150)
    leader = narrow.leader()

    assert narrow.replicas[leader].leadership.leases.locks.behind
    assert narrow.wakes[leader] > narrow.now_us


def test_a_lease_that_is_due_while_the_log_is_written_can_be_renewed() -> None:
    """No Expire of it is in flight before the next entry takes it, so the renewal does not wait for one (L3)."""
    nodes = Nodes(3)
    leader = nodes.lead()
    conn = nodes.connect(leader)
    session = nodes.open(conn, ttl_ms=60_000)
    token = nodes.acquire(conn, session, ttl_ms=1_000)[4]
    nodes.run(960)
    nodes.slow_disks = {leader}
    nodes.send(conn, (ACQUIRE, 9, session, 1, 1, "other", "ann", 60_000, 0, None))
    nodes.run(60)
    leases = nodes.replicas[leader].leadership.leases

    assert (leases.in_flight(token), nodes.replicas[leader].proposer.allowed) == (False, False)


# routes


def test_routes_to_a_connection_behind_a_follower_end_with_it() -> None:
    """Else the leader kept a connection for each session that ever spoke through another node."""
    nodes = Nodes(3)
    leader = nodes.lead()
    conn = nodes.connect(nodes.follower())
    session = nodes.open(conn, ttl_ms=60_000)
    nodes.ask(conn, keep_alive(5, session))
    routes = nodes.replicas[leader].leadership.routes
    before = set(routes)
    nodes.disconnect(conn)
    nodes.run(10)

    assert (before, set(routes)) == ({session}, set())


def test_a_session_that_does_not_live_has_no_route() -> None:
    """No end of it would ever be told, which is what forgets a route."""
    nodes = Nodes(3)
    leader = nodes.lead()
    conn = nodes.connect(nodes.follower())
    session = nodes.open(conn, ttl_ms=1_000)
    nodes.until(lambda: nodes.table().session(session) is None, ms=5_000)
    nodes.run(50)
    nodes.replicas[nodes.follower()].clients.local[conn].attached.add(session)
    answer = nodes.ask(conn, keep_alive(5, session))
    routes = list(nodes.replicas[leader].leadership.routes)

    assert (answer[1], routes) == (Status.SESSION_EXPIRED, [])


def test_session_is_routed_to_its_most_recent_connection() -> None:
    nodes = Nodes(3)
    leader = nodes.lead()
    first, second = nodes.connect(leader), nodes.connect(leader)
    session = nodes.open(first, ttl_ms=60_000)
    nonce = nodes.table().session(session).nonce  # type: ignore[union-attr]
    nodes.ask(second, (int(Op.ATTACH), 4, session, nonce))
    local, routes = nodes.replicas[leader].clients.local, nodes.replicas[leader].leadership.routes

    assert (routes.forget(local[first]), routes.of(session)) == (0, local[second])


def test_a_leader_that_is_heard_again_learns_what_closed_meanwhile() -> None:
    """A follower that knew no leader for a moment tells it afterwards: the link between them stood all the time."""
    nodes = Nodes(3)
    leader = nodes.lead()
    node = nodes.follower()
    conn = nodes.connect(node)
    nodes.open(conn, ttl_ms=60_000)
    nodes.cut |= {(leader, node), (node, leader)}
    nodes.until(lambda: not nodes.replicas[node].raft.leader_id)
    nodes.disconnect(conn)
    nodes.run(5)
    known = (NodeId(node), conn) in nodes.replicas[leader].clients.remote
    nodes.cut.clear()
    nodes.run(500)

    assert (known, nodes.leader()) == (True, leader)
    assert nodes.replicas[leader].clients.remote == {}


def test_closed_connections_that_wait_for_a_leader_are_bounded(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The newest are told; a leader that is heard again after so many forgets the others when it leads no more."""
    monkeypatch.setattr(limits, "CLOSED_UNTOLD_MAX", 3)
    nodes = Nodes(3)
    leader = nodes.lead()
    node = nodes.follower()
    conns = [nodes.connect(node) for _ in range(5)]
    nodes.cut |= {(leader, node), (node, leader)}
    nodes.until(lambda: not nodes.replicas[node].raft.leader_id)
    for conn in conns:
        nodes.disconnect(conn)
    nodes.run(5)
    nodes.cut.clear()
    nodes.run(500)

    frames = [peer_messages.decode(payload) for _, to, payload in nodes.peer_frames if to == leader]
    closed = [f for f in frames if isinstance(f, tuple) and f[0] == peer_messages.FORWARD_CLOSED]
    assert [message[1] for message in closed] == [tuple(conns[2:])]


# the clock of an election


def test_input_queued_at_an_election_precedes_the_new_leaders_deadlines() -> None:
    """Its stamp was of the clock that the election replaced: it must neither hold expiry back nor be overtaken (L3, L7)."""
    inbox = Inbox()
    origin = ClientConnection(node=NO_NODE, conn_id=5, principal="", address="c")
    for _ in range(limits.TURN_FRAMES_FEW):
        inbox.add(origin, b"before the election", 7_000 * MS)
    inbox.elected(1_000 * MS)
    inbox.add(origin, b"after it", 1_000 * MS)
    handled_until = []
    for _ in range(limits.TURN_FRAMES_FEW + 1):
        inbox.drain(lambda *_: limits.TURN_WORK_MAX, holds_back=False)
        handled_until.append(inbox.handled_until_us(2_000 * MS))

    assert handled_until == [1_000 * MS] * limits.TURN_FRAMES_FEW + [2_000 * MS]


# a snapshot without room


def test_a_received_snapshot_without_room_is_begun_again_later() -> None:
    """The node goes on, its room is the log's again, and nothing is installed."""
    disk = sim_disk()
    run = run_on(disk)
    run.append(1)
    jobs = JobRunner(run.store)
    meta = SnapshotMeta(Index(9), Term(3), 0, 0, members_of(3).encode(), 8, b"h" * 32)
    first = jobs.run(StoreChunkJob(meta, 0, b"0123", False))
    disk.fail_once("pwrite", errno.ENOSPC)
    second = jobs.run(StoreChunkJob(meta, 4, b"4567", True))
    left = [name for name in disk.list() if "snapshot" in name]

    assert (first, second, left) == (True, False, [])
    assert jobs.run(StoreChunkJob(meta, 0, b"0123", False)) is True


def test_a_replica_without_room_for_a_snapshot_installs_nothing_and_says_so_once() -> None:
    replica = make_replica(1, 3, logged_renewal_ttl_ms=60_000)
    meta = SnapshotMeta(Index(9), Term(3), 0, 0, members_of(3).encode(), 8, b"h" * 32)
    said = []
    for now_us in (1_000, 2_000):
        replica.job_done(StoreChunkJob(meta, 0, b"01234567", True), False)
        effects = replica.turn(now_us, now_us)
        said += [notice.event for notice in effects.notices]
        assert not [job for job in effects.jobs if isinstance(job, InstallJob)]

    assert said == ["snapshot_no_room"]


def snapshots_begun(nodes: Nodes, node: int) -> int:
    """Return how many snapshots a node has begun to save."""
    return sum(isinstance(job, SaveSnapshotJob) and bool(job.first) for job in nodes.jobs[node])


def test_a_snapshot_without_room_is_tried_again_when_there_is_room() -> None:
    """The log that it would cut may be what fills the disk, and a full disk grows no log."""
    # The disks of these nodes answer None to a snapshot, as one without room does.
    nodes = Nodes(1, snapshot_log_size=2_000)
    leader = nodes.lead()
    conn = nodes.connect(leader)
    session = nodes.open(conn, ttl_ms=300_000)
    replica = nodes.replicas[leader]
    for slot in range(30):
        nodes.acquire(conn, session, f"{slot}", slot=slot, ttl_ms=0)
    nodes.no_room = {leader}
    nodes.acquire(conn, session, "last", slot=30, ttl_ms=0)
    nodes.until(lambda: not replica.log_writer.room)
    before = snapshots_begun(nodes, leader)
    nodes.no_room = set()
    nodes.until(lambda: replica.log_writer.room)
    nodes.run(maintenance.EVERY_US // MS)

    assert (before > 0, snapshots_begun(nodes, leader) > before) == (True, True)


def test_a_leader_keeps_its_log_until_a_late_member_has_it() -> None:
    """The member that is not late saves its snapshot meanwhile."""
    nodes = Nodes(snapshot_log_size=216_000)
    leader = nodes.lead()
    late, other = (node for node in nodes.replicas if node != leader)
    conn = nodes.connect(leader)
    session = nodes.open(conn, ttl_ms=300_000)
    nodes.frozen = {late}
    for slot in range(100):
        nodes.acquire(conn, session, f"{slot}", slot=slot, ttl_ms=0)
    nodes.run(100)
    began = [node for node in (leader, other) if snapshots_begun(nodes, node)]

    nodes.frozen = set()
    nodes.until(lambda: snapshots_begun(nodes, leader))

    assert began == [other]


# pages of lists


def pages_by_turn(nodes: Nodes, conns: list[int], *, ms: int) -> list[int]:
    """Ask for a frame full of pages on each connection and in each millisecond. Return how many arrived in each."""
    lists = [(int(Op.LIST), i, 0, "", "", 1_000, False) for i in range(limits.PAGES_PER_TURN_MAX)]
    found = []
    for _ in range(ms):
        for conn in conns:
            nodes.send(conn, *lists)
        nodes.step()
        found.append(sum(a[1] == Status.OK for conn in conns for a in nodes.took(conn)))
    return found


def test_pages_that_wait_for_a_majority_are_not_all_answered_at_once() -> None:
    """While the followers' answers are lost, no more pages are let in than one turn may answer."""
    nodes = Nodes(3)
    leader = nodes.lead()
    conn = nodes.connect(leader)
    nodes.cut = {(i, leader) for i in nodes.replicas if i != leader}
    lost = pages_by_turn(nodes, [conn], ms=40)
    nodes.cut = set()
    found = pages_by_turn(nodes, [conn], ms=100)

    assert (sum(lost), max(found), sum(found) > 100) == (0, limits.PAGES_PER_TURN_MAX, True)


def test_one_connection_gets_no_more_pages_at_once_than_it_may_leave_unread() -> None:
    """Each may take 2.5 MiB: all that a turn answers would cut off a client before it has read any."""
    nodes = Nodes(1)
    leader = nodes.lead()
    conns = [nodes.connect(leader) for _ in range(2)]
    stale = [(int(Op.LIST), i, 0, "", "", 1_000, True) for i in range(1, 9)]
    for conn in conns:
        nodes.send(conn, *stale[:6])
        nodes.send(conn, *stale[6:])
    nodes.step()

    found = [[a[0] for a in nodes.took(conn) if a[1] == Status.OK] for conn in conns]
    assert found == [[1, 2, 3, 4]] * 2


def test_pages_that_wait_for_a_leader_are_not_all_answered_at_once() -> None:
    """A node that becomes the leader lets in what it kept as if it had just arrived."""
    nodes = Nodes(3)
    lost = nodes.lead()
    conns = [nodes.connect(i) for i in nodes.replicas if i != lost for _ in range(4)]
    nodes.isolate(lost)
    nodes.frozen = {lost}
    for i in nodes.replicas:
        if i != lost:
            nodes.link_lost(i, lost)
    found = pages_by_turn(nodes, conns, ms=400)

    assert (max(found), nodes.leader() not in (0, lost)) == (limits.PAGES_PER_TURN_MAX, True)


@pytest.mark.parametrize("stale", [False, True])
def test_a_list_of_very_many_locks_goes_on_while_their_index_is_built(
    stale: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No page looks at all names: it is empty and has a cursor, while turns build the index without other input."""
    for name, value in (("LIST_MERGE_MAX", 10), ("SLICE_ADDED", 20)):
        monkeypatch.setattr(f"raftlock.locks.store.name_index.{name}", value)
    nodes = Nodes(3)
    leader = nodes.lead()
    conn = nodes.connect(leader)
    session = nodes.open(conn, ttl_ms=60_000)
    acquires = [
        (ACQUIRE, 100 + i, session, i, 1, f"r{i:02}", "ann", 0, 0, None) for i in range(100)
    ]
    nodes.send(conn, *acquires)
    nodes.run(100)
    asking = nodes.connect(nodes.follower() if stale else leader)

    first = nodes.ask(asking, (int(Op.LIST), 5, 0, "", "", 1_000, stale))
    nodes.run(20)
    answer = nodes.ask(asking, (int(Op.LIST), 6, 0, "", first[5], 1_000, stale))

    assert (first[1], first[4], bool(first[5]), answer[5]) == (Status.OK, (), True, "")
    assert [info[0] for info in answer[4]] == [f"r{i:02}" for i in range(100)]
