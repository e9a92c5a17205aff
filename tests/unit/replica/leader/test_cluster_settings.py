"""Settings of the cluster, from a client to the table of every node: who may change what, and when that is too early."""

from typing import Any

import pytest

from raftlock.locks import SETTINGS_SINCE, SIZE_SINCE, VERSIONS
from raftlock.locks.versions import KEY_SHARES_SINCE
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import Nodes, fail_over

OLD = {number: commands for number, commands in VERSIONS.items() if number < SETTINGS_SINCE}


def cluster() -> Nodes:
    """Return nodes with a leader."""
    nodes = Nodes()
    nodes.lead()
    return nodes


def change(request_id: int, name: str, value: str) -> tuple[Any, ...]:
    """Return a request to change a setting."""
    return (int(Op.CHANGE_SETTING), request_id, name, value, "because")


def settings_of(nodes: Nodes, conn: int) -> dict[str, Any]:
    """Return what a client is told of the settings."""
    answer = nodes.ask(conn, (int(Op.SETTINGS), 9))
    found: dict[str, Any] = answer[3]
    return found


def test_a_change_holds_on_all_nodes_and_for_the_next_leader() -> None:
    """It is asked of a follower, and is in the log: who leads next answers by it."""
    nodes = cluster()
    leader = nodes.leader()
    follower = nodes.follower()
    nodes.until(lambda: nodes.replicas[follower].ready)
    conn = nodes.connect(follower)

    answers = [nodes.ask(conn, change(5, "sessions_max", "7"))]
    answers.append(nodes.ask(conn, change(6, "audit_full", "refuse_acquires")))
    fail_over(nodes)
    nodes.until(lambda: nodes.replicas[follower].ready)

    found = settings_of(nodes, conn)
    assert answers == [(5, Status.OK, True), (6, Status.OK, True)]
    assert (leader != nodes.leader(), found["sessions_max"], found["audit_full"]) == (
        True,
        7,
        "refuse_acquires",
    )


def test_setting_is_not_changed_while_a_member_lacks_support() -> None:
    """The log would hold a command that ends that member. The settings can be read all the same."""
    nodes = Nodes(versions=OLD)
    conn = nodes.connect(nodes.lead())
    before = settings_of(nodes, conn)
    index = nodes.table().applied_index

    refused = nodes.ask(conn, change(5, "sessions_max", "7"))

    assert refused[:4] == (5, Status.REFUSED, True, "version")
    assert (settings_of(nodes, conn), nodes.table().applied_index) == (before, index)


def test_a_change_under_way_when_leadership_ends_is_unknown() -> None:
    """It is in the log, and may yet take effect (R4); one that waits for the log was not taken."""
    nodes = cluster()
    leader = nodes.leader()
    conn = nodes.connect(leader)
    nodes.run(100)
    nodes.isolate(leader)
    nodes.slow_disks.add(leader)
    nodes.send(conn, change(5, "sessions_max", "7"))
    nodes.run(2)
    nodes.send(conn, change(6, "sessions_max", "8"))
    nodes.until(lambda: not nodes.replicas[leader].is_leader)
    nodes.step()

    answers = {m[0]: m[1:3] for m in nodes.took(conn) if m[0]}
    assert answers == {5: (Status.UNKNOWN, False), 6: (Status.NO_QUORUM, False)}
    assert nodes.replicas[leader].leadership.requests == 0


@pytest.mark.parametrize(
    ("name", "value", "field"),
    [("locks_max", "7", "setting"), ("sessions_max", "0", "value"), ("audit_full", "no", "value")],
)
def test_unknown_setting_is_not_logged(name: str, value: str, field: str) -> None:
    """The client is told which field is wrong, and the log does not grow."""
    nodes = cluster()
    conn = nodes.connect(nodes.leader())
    nodes.run(100)
    index = nodes.table().applied_index

    refused = nodes.ask(conn, change(5, name, value))

    assert (refused[:4], nodes.table().applied_index) == (
        (5, Status.BAD_REQUEST, True, field),
        index,
    )


def test_waiter_limit_of_zero_refuses_the_first_waiter() -> None:
    """Of no waiters that are allowed not even the first is let in."""
    nodes = cluster()
    conn = nodes.connect(nodes.leader())
    session = nodes.open(conn)
    nodes.acquire(conn, session, ttl_ms=60_000)
    nodes.ask(conn, change(5, "waiters_per_resource_max", "0"))

    refused = nodes.acquire(conn, session, slot=1, wait_ms=1_000)

    assert refused == (3, Status.QUOTA_EXCEEDED, True, "waiters", 0)


@pytest.mark.parametrize(
    "asked", [change(5, "table_size_max", "auto"), (int(Op.SHORTEN_RECOVERY_WAIT), 5, 0, "because")]
)
def test_the_commands_of_the_size_limit_wait_for_all_members(asked: tuple[Any, ...]) -> None:
    """A member of the build before would stop at the entry, although it knows how to change other settings."""
    nodes = Nodes(versions={n: version for n, version in VERSIONS.items() if n < SIZE_SINCE})
    conn = nodes.connect(nodes.lead())
    other = nodes.ask(conn, change(4, "sessions_max", "7"))
    index = nodes.table().applied_index

    refused = nodes.ask(conn, asked)

    assert (other[1], refused[:4]) == (Status.OK, (5, Status.REFUSED, True, "version"))
    assert nodes.table().applied_index == index


@pytest.mark.parametrize("name", ["key_space_size_max", "key_value_size_max"])
def test_the_sizes_of_the_key_space_wait_for_all_members(name):
    nodes = Nodes(versions={n: version for n, version in VERSIONS.items() if n < KEY_SHARES_SINCE})
    value = "1048576" if name == "key_space_size_max" else "500000"

    refused = nodes.ask(nodes.connect(nodes.lead()), change(5, name, value))

    assert refused[:4] == (5, Status.REFUSED, True, "version")
