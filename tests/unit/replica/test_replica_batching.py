"""What waits a moment so that more is done at once: a follower's apply after a large entry, and rounds for keep-alives."""

import pytest

from raftlock.replica.apply import applier
from raftlock.replica.leader.proposer import KEEP_ALIVE_ROUNDS_US, TURN_EVERY_US
from raftlock.replica.replica import PUT_OFF_SIZE
from raftlock_wire.codec import pack
from raftlock_wire.limits import FRAME_KEPT_SIZE
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import MS, RELEASE, Nodes, fail_over, keep_alive, with_lock

GATHER_MS = applier.GATHER_US // MS

# a follower's apply


def follow(nodes: Nodes, conn: int) -> None:
    """Let the followers apply an entry, and learn that the next one is committed, which frees `r`."""
    nodes.send(conn, (RELEASE, 10, "other", 1))
    nodes.until(lambda: nodes.took(conn))
    nodes.until(lambda: len({replica.applied_index for replica in nodes.replicas.values()}) == 1)
    grant = nodes.table().lookup("r")
    assert grant is not None
    for request in ((RELEASE, 4, "r", grant.token), (RELEASE, 5, "other", 1)):
        nodes.ask(conn, request, ms=5)


@pytest.mark.parametrize(
    ("asked", "waits"),
    [
        ((int(Op.NODE_STATUS), 7), True),
        ((int(Op.GET), 7, "r", True), False),
        ((int(Op.WATCH), 7, 1, False, "r", None), False),
    ],
)
def test_follower_batches_apply_unless_its_table_is_read_or_watched(asked, waits: bool) -> None:
    """The leader answers meanwhile, for the followers write as before. They catch up by themselves."""
    nodes, _, conn, _ = with_lock(ttl_ms=60_000)
    nodes.run(40)
    assert nodes.ask(nodes.connect(nodes.follower()), asked)[1] == Status.OK
    follow(nodes, conn)
    table = nodes.table(nodes.follower())

    before = table.lock_count
    nodes.run(GATHER_MS)

    assert (before, table.lock_count) == (int(waits), 0)


def test_apply_batching_is_bounded_by_size(monkeypatch: pytest.MonkeyPatch) -> None:
    """A follower with much to apply would let others lead first (`election.has_apply_backlog`)."""
    monkeypatch.setattr(applier, "GATHER_SIZE", 10)
    nodes, _, conn, _ = with_lock(ttl_ms=60_000)
    follow(nodes, conn)

    assert nodes.table(nodes.follower()).lock_count == 0


@pytest.mark.parametrize("ends", [True, False])
def test_batched_apply_yields_to_a_write(ends: bool) -> None:
    """It is applied when the write is done, or has taken too long: a slow disk must not keep the table back."""
    nodes, _, conn, _ = with_lock(ttl_ms=60_000)
    follow(nodes, conn)
    follower = nodes.follower()
    nodes.slow_disks = {follower}
    nodes.send(conn, (RELEASE, 6, "other", 1))
    nodes.run(GATHER_MS)
    waited = (nodes.table(follower).lock_count, nodes.wakes[follower] > nodes.now_us)

    if ends:
        nodes.disk_goes_on(follower)
    nodes.run(1 if ends else applier.YIELD_US // MS)

    assert (waited, nodes.table(follower).lock_count) == ((1, True), 0)


def test_a_follower_that_comes_to_lead_does_not_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """It serves with all that had gathered, long before the time for that is over."""
    nodes, _, conn, _ = with_lock(ttl_ms=60_000)
    nodes.run(2 * GATHER_MS)
    monkeypatch.setattr(applier, "GATHER_US", 60_000 * MS)
    follow(nodes, conn)

    assert nodes.table(fail_over(nodes)).lock_count == 0


# keep-alives


def just_kept_alive() -> tuple[Nodes, int, int]:
    """Return nodes, a connection to the leader, and its session, whose first keep-alive was answered at once."""
    nodes = Nodes()
    conn = nodes.connect(nodes.lead())
    # A new leader asks for turns until it has looked through its table.
    nodes.until(lambda: not nodes.replicas[nodes.leader()].leadership.leases.wants_turn)
    session = nodes.open(conn)
    # Right after a heartbeat, so that the next one is far.
    nodes.run((nodes.replicas[nodes.leader()].raft.next_deadline_us - nodes.now_us) // MS + 1)
    nodes.ask(conn, keep_alive(3, session), ms=5)
    return nodes, conn, session


def test_keep_alives_are_confirmed_with_heartbeats() -> None:
    """One a millisecond for ten heartbeats: a round with each and no other, and all are answered with no more input."""
    nodes, conn, session = just_kept_alive()
    state = nodes.replicas[nodes.leader()].raft.state
    seen = set()

    for request_id in range(10, 310):
        nodes.send(conn, keep_alive(request_id, session))
        nodes.step()
        seen.add((state.round, state.heartbeat_due_us))
    nodes.run(35)

    assert (len(seen), len(dict(seen))) == (11, 11)
    assert [answer[1] for answer in nodes.took(conn)] == [Status.OK] * 300


def test_a_keep_alive_does_not_wait_for_a_heartbeat_that_is_far_away() -> None:
    """An operator may have set one of seconds."""
    nodes, conn, session = just_kept_alive()
    nodes.replicas[nodes.leader()].raft.state.heartbeat_due_us += 2_000 * MS

    nodes.send(conn, keep_alive(4, session))
    nodes.run((KEEP_ALIVE_ROUNDS_US + TURN_EVERY_US) // MS)

    assert [answer[:2] for answer in nodes.took(conn)] == [(4, Status.OK)]


def test_a_leader_that_is_deposed_as_its_heartbeat_is_due_begins_no_round() -> None:
    """Within that turn it still counts as serving. The keep-alive that waited was not taken."""
    nodes, conn, session = just_kept_alive()
    replica = nodes.replicas[nodes.leader()]
    nodes.send(conn, keep_alive(4, session))
    nodes.step()
    for progress in replica.raft.state.progress.values():
        progress.heard_us -= 1_000 * MS

    nodes.step(replica.raft.next_deadline_us - nodes.now_us)

    assert nodes.took(conn)[0][:2] == (4, Status.NO_QUORUM)


def test_only_a_deferrable_keep_alive_skips_the_wakeup() -> None:
    """Not one that has other requests beside it, that a follower passes on, or that would get a round at once."""
    nodes, _, session = just_kept_alive()
    leader, follower = (nodes.replicas[node] for node in (nodes.leader(), nodes.follower()))
    alone, release = keep_alive(4, session), (RELEASE, 5, "r", 1)
    worth = [leader.needs_turn(pack(frame)) for frame in ([alone], [alone, release], [release])]

    nodes.run(KEEP_ALIVE_ROUNDS_US // MS)

    worth += [one.needs_turn(pack([alone])) for one in (leader, follower)]
    assert worth == [False, True, True, True, True]


def test_keep_alives_do_not_pile_up_without_a_turn() -> None:
    """A flood of them would use up the room of all frames that wait."""
    nodes, conn, session = just_kept_alive()
    replica, frame = nodes.replicas[nodes.leader()], pack([keep_alive(4, session)])

    for _ in range(PUT_OFF_SIZE // FRAME_KEPT_SIZE):
        replica.client_frame(conn, frame)

    assert replica.needs_turn(frame)


@pytest.mark.parametrize("other", [(int(Op.CHECK), 5, "r", 1), (RELEASE, 5, "r", 1)])
def test_a_keep_alive_goes_with_the_next_read_or_entry(other: tuple[object, ...]) -> None:
    """It waits without asking for turns, and what comes after it does not wait at all."""
    nodes, conn, session = just_kept_alive()
    nodes.send(conn, keep_alive(4, session))
    nodes.run(5)
    waited = (nodes.took(conn), nodes.wakes[nodes.leader()] > nodes.now_us)

    nodes.send(conn, other)
    nodes.run(5)

    assert (waited, sorted(answer[0] for answer in nodes.took(conn))) == (([], True), [4, 5])


def test_the_pause_between_rounds_ends_with_the_leadership() -> None:
    """The next one has another lease clock, on which that time may be far away."""
    nodes, conn, session = just_kept_alive()
    nodes.replicas[nodes.leader()].proposer.end()

    nodes.send(conn, keep_alive(4, session))
    nodes.run(5)

    assert [answer[:2] for answer in nodes.took(conn)] == [(4, Status.OK)]
