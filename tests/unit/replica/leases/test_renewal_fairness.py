"""What other clients send never costs a holder its renewal, and never keeps a dead holder's lease alive (L3)."""

import pytest

from raftlock.replica.admission import budget
from raftlock_wire import limits
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import LATE_MS, Nodes, held, keep_alive, renew, with_lock

CHANGE_TTL, FORCE_RELEASE = int(Op.CHANGE_TTL), int(Op.FORCE_RELEASE)
RENEWAL_ID = 5


def connect_as(nodes: Nodes, principal: str) -> int:
    """Open a connection to the leader under a principal; the holder's is the empty one."""
    conn = nodes.connect(nodes.leader())
    nodes.replicas[nodes.leader()].clients.local[conn].name(principal)
    return conn


def rev_of(nodes: Nodes) -> int:
    """Return the rev of `r`."""
    grant = nodes.table().lookup("r")
    assert grant is not None
    return grant.rev


def renewal_statuses(nodes: Nodes, conn: int) -> list[int]:
    """Return the statuses of the renewals that were answered since the last call."""
    return [m[3][0][0] for m in nodes.took(conn) if m[0] == RENEWAL_ID]


def resume_disks(nodes: Nodes) -> None:
    """Finish the writes that were held back."""
    for node in nodes.replicas:
        nodes.disk_goes_on(node)


def stall_commits(nodes: Nodes) -> None:
    """Let the leader go on proposing and confirming reads while nothing commits."""
    nodes.run(30)
    nodes.slow_disks = set(nodes.replicas) - {nodes.leader()}


@pytest.mark.parametrize(
    ("principal", "code", "name", "rev_offset"),
    [
        pytest.param("", CHANGE_TTL, "other", 0, id="change under another name"),
        pytest.param("", CHANGE_TTL, "r", -1, id="change with an old rev"),
        pytest.param("eve", CHANGE_TTL, "r", 0, id="change by another principal"),
        pytest.param("eve", FORCE_RELEASE, "other", 0, id="force-release under another name"),
    ],
)
def test_a_command_that_cannot_affect_the_lease_holds_no_renewal_back(
    principal: str, code: int, name: str, rev_offset: int
) -> None:
    """The renewal is answered while that command still waits to be proposed."""
    nodes, leader, conn, token = with_lock()
    stranger = connect_as(nodes, principal)
    rest = (1_000, rev_of(nodes) + rev_offset) if code == CHANGE_TTL else ("why", True)
    nodes.slow_disks = {leader}
    nodes.ask(stranger, (int(Op.RELEASE), 3, "keeps the leader's disk busy", 1))

    nodes.send(stranger, (code, 4, name, token, *rest))
    nodes.run(2)
    nodes.send(conn, renew(RENEWAL_ID, ("r", token)))
    nodes.run(20)

    assert (renewal_statuses(nodes, conn), nodes.took(stranger)) == ([Status.OK], [])


@pytest.mark.parametrize("succeed", [False, True])
def test_commands_that_come_after_a_renewal_do_not_hold_it_back(*, succeed: bool) -> None:
    """A change of the lease is in flight at every moment, and the renewal waits only for the earlier ones."""
    nodes, _, conn, token = with_lock()
    other = connect_as(nodes, "")
    for number in range(60):
        rev = rev_of(nodes) if succeed else limits.NUMBER_MAX
        nodes.send(other, (CHANGE_TTL, 100 + number, "r", token, 1_000, rev))
        if number == 10:
            nodes.send(conn, renew(RENEWAL_ID, ("r", token)))
        nodes.step()

    assert renewal_statuses(nodes, conn) == [Status.OK]


def test_a_change_after_the_receipt_costs_a_renewal_no_second_round() -> None:
    """The change restarted the lease later than the renewal would have: the answer has its rev and ttl."""
    nodes, leader, conn, token = with_lock()
    replica = nodes.replicas[leader]
    nodes.run(5)
    rounds = replica.raft.state.round
    nodes.frozen = set(nodes.replicas) - {leader}
    nodes.send(conn, renew(RENEWAL_ID, ("r", token)))
    nodes.run(2)
    nodes.send(conn, (CHANGE_TTL, 4, "r", token, 2_000, rev_of(nodes)))
    nodes.run(5)
    # The leader hears of the round and of the change's commit in one turn.
    nodes.frozen = {leader}
    nodes.run(5)
    nodes.frozen = set()
    nodes.run(100)
    (item,) = next(m[3] for m in nodes.took(conn) if m[0] == RENEWAL_ID)

    assert item[:4] == (Status.OK, None, rev_of(nodes), 2_000)
    assert replica.raft.state.round == rounds + 1


def test_no_expire_is_proposed_while_a_renewal_waits() -> None:
    """It came in time, behind a change that is applied only after the deadline and is refused then."""
    nodes, _, conn, token = with_lock(ttl_ms=1_000)
    nodes.run(900)
    stall_commits(nodes)
    nodes.send(conn, (CHANGE_TTL, 4, "r", token, 1_000, limits.NUMBER_MAX))
    nodes.run(5)
    nodes.send(conn, renew(RENEWAL_ID, ("r", token)))
    nodes.run(110)
    resume_disks(nodes)
    nodes.run(20)

    assert (renewal_statuses(nodes, conn), held(nodes)) == ([Status.OK], True)
    assert 800 <= nodes.until(lambda: not held(nodes)) <= 1_000


def test_a_lease_ends_when_the_renewal_that_waited_is_refused() -> None:
    """Its Expire was put off for the renewal, and an administrator lets it run out meanwhile."""
    nodes, _, conn, token = with_lock(ttl_ms=1_000)
    nodes.run(900)
    stall_commits(nodes)
    nodes.send(conn, (FORCE_RELEASE, 4, "r", token, "why", False))
    nodes.run(5)
    nodes.send(conn, renew(RENEWAL_ID, ("r", token)))
    nodes.run(110)
    resume_disks(nodes)
    nodes.run(50)

    assert (renewal_statuses(nodes, conn), held(nodes)) == ([Status.ENDING], False)


@pytest.mark.parametrize(("principal", "name"), [("eve", "r"), ("", "other")])
def test_a_renewal_that_cannot_extend_the_lease_holds_no_expire_back(
    principal: str, name: str
) -> None:
    """The lease ends on time although such renewals and changes of it are in flight at every moment."""
    nodes, _, conn, token = with_lock(ttl_ms=200)
    stranger = connect_as(nodes, principal)
    for number in range(200 + LATE_MS):
        nodes.send(conn, (CHANGE_TTL, 100 + number, "r", token, 200, limits.NUMBER_MAX))
        nodes.send(stranger, renew(100 + number, (name, token)))
        nodes.step()

    assert not held(nodes)


def test_a_flood_of_renewals_leaves_room_for_other_connections(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """One connection asks for more leases than the leader has budget for: only its own requests are refused."""
    monkeypatch.setattr(budget, "REQUESTS_MAX", 1_000)
    monkeypatch.setattr(limits, "TURN_RENEWALS_MAX", 10)
    nodes, _, conn, token = with_lock()
    session = nodes.open(conn)
    stranger = connect_as(nodes, "eve")
    junk = [("other", 1 + number) for number in range(100)]
    for number in range(20):
        nodes.send(stranger, renew(100 + number, *junk))
    nodes.run(3)
    nodes.send(conn, renew(RENEWAL_ID, ("r", token)), keep_alive(6, session))
    nodes.run(200)
    flood = {message[1] for message in nodes.took(stranger)}

    assert {m[0]: m[1] for m in nodes.took(conn)} == {RENEWAL_ID: Status.OK, 6: Status.OK}
    assert flood == {Status.OK, Status.OVERLOADED}
    assert nodes.ask(stranger, renew(200, *junk))[1] == Status.OK


def test_a_flood_of_releases_leaves_room_for_other_connections(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """They wait for the log, and a connection may hold no more of the budget than is left for the others."""
    monkeypatch.setattr(budget, "REQUESTS_MAX", 100)
    nodes, _, conn, token = with_lock()
    stranger = connect_as(nodes, "eve")
    stall_commits(nodes)
    for first in range(100, 300, 2):
        nodes.send(stranger, *[(int(Op.RELEASE), first + n, "other", 1) for n in range(2)])
    nodes.run(5)

    assert nodes.ask(conn, renew(RENEWAL_ID, ("r", token)))[1] == Status.OK
