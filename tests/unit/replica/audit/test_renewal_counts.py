"""Renewals that leave no entry are counted by the leader, and the next command on the lease carries the count."""

from typing import Any

import pytest

from raftlock.replica.leases import deadlines as module
from raftlock_wire.codec import unpack
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import RELEASE, Nodes, fail_over, renew, with_lock

RENEWALS, EXPIRE, CHANGE_TTL = int(Op.RENEWALS), int(Op.EXPIRE_LOCK), int(Op.CHANGE_TTL)


def counted(nodes: Nodes) -> list[tuple[int, int, tuple[int, ...]]]:
    """Return (token, count, codes of the commands behind it) of each entry with a count."""
    found = []
    for entry in nodes.replicas[nodes.leader()].raft.state.log.all_entries():
        requests = [r for group in unpack(entry.data) for r in group[2:]] if entry.kind == 1 else []
        if requests and requests[0][0] == RENEWALS:
            codes = tuple(request[0] for request in requests[1:])
            found += [(token, count, codes) for token, count in requests[0][2]]
    return found


def renew_ok(nodes: Nodes, conn: int, token: int, count: int) -> None:
    """Renew `r` some times, each answered OK."""
    for number in range(count):
        answer = nodes.ask(conn, renew(20 + number, ("r", token)))
        assert answer[3][0][0] == Status.OK


def release(nodes: Nodes, conn: int, token: int) -> Any:
    """Release `r` and return the status."""
    return nodes.ask(conn, (RELEASE, 9, "r", token))[1]


def test_release_carries_the_renewal_count() -> None:
    """In the same entry, before it; and the same on every node, since it is in the log."""
    nodes, _, conn, token = with_lock()
    renew_ok(nodes, conn, token, 3)
    assert release(nodes, conn, token) == Status.OK

    assert counted(nodes) == [(token, 3, (RELEASE,))]


@pytest.mark.parametrize(("principal", "name"), [("", "other"), ("eve", "r")])
def test_a_refused_command_takes_no_count_away(principal: str, name: str) -> None:
    """It names the token under another name or principal: the count stays for the holder's release."""
    nodes, leader, conn, token = with_lock()
    stranger = nodes.connect(leader)
    nodes.replicas[leader].clients.local[stranger].name(principal)
    renew_ok(nodes, conn, token, 3)
    nodes.ask(stranger, (CHANGE_TTL, 8, name, token, 2_000, 1))
    nodes.ask(stranger, (RELEASE, 9, name, token))
    release(nodes, conn, token)

    assert counted(nodes) == [(token, 3, (RELEASE,))]


def test_expire_carries_the_renewal_count() -> None:
    """The leader's own command too, and one that nobody renewed carries nothing."""
    nodes, leader, conn, token = with_lock(ttl_ms=500)
    renew_ok(nodes, conn, token, 2)
    session = nodes.open(conn, ttl_ms=60_000)
    nodes.acquire(conn, session, "other", ttl_ms=300)
    nodes.run(2_000)

    assert nodes.table().lookup("r") is None
    assert counted(nodes) == [(token, 2, (EXPIRE,))]
    assert nodes.replicas[leader].leadership.leases.renewals == {}


def test_ttl_change_and_release_each_carry_their_own_renewal_count() -> None:
    """No renewal is counted twice."""
    nodes, _, conn, token = with_lock()
    renew_ok(nodes, conn, token, 2)
    rev = nodes.table().lookup("r").rev  # type: ignore[union-attr]
    assert nodes.ask(conn, (CHANGE_TTL, 8, "r", token, 2_000, rev))[1] == Status.OK
    renew_ok(nodes, conn, token, 1)
    release(nodes, conn, token)

    assert counted(nodes) == [(token, 2, (CHANGE_TTL,)), (token, 1, (RELEASE,))]


def test_renewals_that_are_logged_are_not_counted() -> None:
    """Those of the logged class are records themselves."""
    nodes, _, conn, token = with_lock(logged_renewal_ttl_ms=500)
    renew_ok(nodes, conn, token, 2)
    release(nodes, conn, token)

    assert counted(nodes) == []


def test_locks_in_a_session_are_not_counted() -> None:
    """Renewing one is answered OK and does nothing (L9): there is nothing to count."""
    nodes, _, conn, token = with_lock(ttl_ms=0)
    renew_ok(nodes, conn, token, 2)
    release(nodes, conn, token)

    assert counted(nodes) == []


def test_new_leader_counts_only_its_own_renewals() -> None:
    """What the leader before it counted is lost: a lower bound, never too much."""
    nodes, _, conn, token = with_lock(ttl_ms=5_000)
    renew_ok(nodes, conn, token, 3)
    new = fail_over(nodes)
    conn = nodes.connect(new)
    renew_ok(nodes, conn, token, 1)
    release(nodes, conn, token)

    assert counted(nodes) == [(token, 1, (RELEASE,))]


def test_cancel_discards_the_renewal_count() -> None:
    """A cancel names no token and carries no count; nothing of it stays in memory."""
    nodes, leader, conn, token = with_lock()
    renew_ok(nodes, conn, token, 2)
    session = nodes.table().lookup("r").session  # type: ignore[union-attr]
    assert nodes.ask(conn, (int(Op.CANCEL), 8, session, 0, 1))[1] == Status.CANCELLED

    assert (counted(nodes), nodes.replicas[leader].leadership.leases.renewals) == ([], {})


def test_the_leases_that_are_counted_have_a_bound(monkeypatch: Any) -> None:
    """Beyond it a lease is not counted; one that is counted goes on."""
    monkeypatch.setattr(module, "RENEWALS_COUNTED_MAX", 2)
    leases = module.Deadlines()
    for token in (1, 2, 3, 1, 3):
        leases.renewed([token])

    assert leases.renewals == {1: 2, 2: 1}


def test_counts_end_with_their_leadership() -> None:
    """They are one leader's memory, as deadlines are (L1)."""
    leases = module.Deadlines()
    leases.renewed([1])
    leases.end()

    assert leases.renewals == {}
