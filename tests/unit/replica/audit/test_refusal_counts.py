"""What a node refuses before the log is counted, and the counts come into the log as records: some, never too many."""

from typing import Any

import pytest

from raftlock.replica import peer_messages
from raftlock.replica.admission.refusal_counts import EVERY_US, OTHERS
from raftlock_wire import limits
from raftlock_wire.codec import pack, unpack
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NodeId
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import ACQUIRE, MS, WALL_US, Nodes, fail_over

INTERVAL_MS = EVERY_US // MS
ATTACH, REFUSALS = int(Op.ATTACH), int(Op.REFUSALS)
BAD_REQUEST, OVERLOADED = int(Status.BAD_REQUEST), int(Status.OVERLOADED)
NOT_ATTACHED = (ACQUIRE, 9, 77, 0, 1, "r", "ann", 1_000, 0, None)


def logged(nodes: Nodes, node: int = 0) -> list[tuple[Any, ...]]:
    """Return the refusals that a node's log holds, each (node, since, items)."""
    log = nodes.replicas[node or nodes.leader()].raft.state.log
    groups = [
        group for entry in log.all_entries() if entry.kind == 1 for group in unpack(entry.data)
    ]
    return [request[2:] for group in groups for request in group[2:] if request[0] == REFUSALS]


def refuse(nodes: Nodes, conn: int, count: int) -> None:
    """Let a node refuse acquires of a session that is not attached."""
    for _ in range(count):
        assert nodes.ask(conn, NOT_ATTACHED)[1] == BAD_REQUEST


@pytest.mark.parametrize("leads", [True, False])
def test_refusals_of_an_interval_are_logged_as_one_command(leads: bool) -> None:
    """What any node refused is in every node's log when the interval is over: once, with how often, whom and since when."""
    nodes = Nodes()
    node = nodes.lead() if leads else (nodes.lead(), nodes.follower())[1]
    conn = nodes.connect(node)
    since_us = nodes.now_us
    refuse(nodes, conn, 3)
    nodes.run(INTERVAL_MS - 100)
    before = logged(nodes)
    nodes.run(200)

    assert before == []
    for other in nodes.replicas:
        [(of, at_us, items)] = logged(nodes, other)
        assert (of, items) == (node, ((BAD_REQUEST, "session", "", f"c{conn}", 3),))
        assert WALL_US + since_us < at_us <= WALL_US + since_us + 5 * MS
    nodes.run(2 * INTERVAL_MS)
    assert len(logged(nodes)) == 1


def test_refusal_report_does_not_change_the_table() -> None:
    """The command changes nothing but the index that is applied."""
    nodes = Nodes(1)
    conn = nodes.connect(nodes.lead())
    session = nodes.open(conn, ttl_ms=60_000)
    nodes.acquire(conn, session, ttl_ms=60_000)
    refuse(nodes, conn, 1)
    table = nodes.table()
    table.applied_index, index = 0, table.applied_index
    before = table.lookup("r"), table.session_count, table.token, table.version
    table.applied_index = index
    nodes.run(INTERVAL_MS + 100)

    assert len(logged(nodes)) == 1
    assert (table.lookup("r"), table.session_count, table.token, table.version) == before


def test_forwarded_refusal_is_attributed_to_the_client() -> None:
    """A leader's OVERLOADED to a request that a follower sent on names the client's address, and is the leader's."""
    nodes = Nodes()
    leader = nodes.lead()
    conn = nodes.connect(nodes.follower())
    session = nodes.open(conn, ttl_ms=60_000)
    nodes.replicas[leader].leadership.sheddable = limits.ORDINARY_REQUESTS_MAX
    assert nodes.acquire(conn, session)[1] == OVERLOADED
    nodes.run(INTERVAL_MS + 100)

    [(node, _, items)] = logged(nodes)
    assert (node, items) == (leader, ((OVERLOADED, "queue", "", f"c{conn}", 1),))


def test_a_wrong_nonce_is_counted() -> None:
    """FORBIDDEN without an entry: who attaches to another's session is on record."""
    nodes = Nodes(1)
    conn = nodes.connect(nodes.lead())
    session = nodes.open(conn, ttl_ms=60_000)
    assert nodes.ask(conn, (ATTACH, 5, session, b"x" * 16))[1] == Status.FORBIDDEN
    nodes.run(INTERVAL_MS + 100)

    [(_, _, items)] = logged(nodes)
    why = "the nonce is not this session's"
    assert items == ((int(Status.FORBIDDEN), why, "", f"c{conn}", 1),)


def test_a_refused_hello_and_bad_bytes_are_counted() -> None:
    """A connection that ends for what it sent is one count."""
    nodes = Nodes(1)
    nodes.lead()
    hello, garbage = nodes.connect(1, greet=False), nodes.connect(1)
    nodes.send(hello, (int(Op.HELLO), 1, 7, 9, None, None, "test"))
    nodes.send_bytes(garbage, b"\xc1")
    nodes.run(INTERVAL_MS + 100)

    [(_, _, items)] = logged(nodes)
    assert sorted(items) == [
        (BAD_REQUEST, "bad_frame", "", f"c{garbage}", 1),
        (int(Status.UNSUPPORTED_VERSION), "version", "", f"c{hello}", 1),
    ]


def test_refusals_are_grouped_by_host_without_port() -> None:
    """Connections of one host are one address."""
    nodes = Nodes(1)
    nodes.lead()
    for conn, address in ((1, "10.0.0.1:4000"), (2, "10.0.0.1:4001"), (3, "[::1]:9")):
        nodes.replicas[1].client_opened(conn, address)
        origin = nodes.replicas[1].clients.local[conn]
        nodes.replicas[1].refusals.count(origin.sender, OVERLOADED, "queue")
    nodes.run(INTERVAL_MS + 100)

    [(_, _, items)] = logged(nodes)
    assert items == (
        (OVERLOADED, "queue", "", "10.0.0.1", 2),
        (OVERLOADED, "queue", "", "[::1]", 1),
    )


@pytest.mark.parametrize("hosts", [limits.REFUSALS_NAMED_MAX + 5, limits.REFUSALS_COUNTED_MAX + 70])
def test_largest_counts_are_listed_and_the_rest_grouped_as_other(hosts: int) -> None:
    """However many addresses there are: a report is bounded, no count is lost, and the most frequent has its name."""
    nodes = Nodes(1)
    nodes.lead()
    replica = nodes.replicas[1]
    for number in range(hosts):
        replica.client_opened(number, f"10.0.0.{number}:1")
        for _ in range(4 if number == 30 else 1):
            replica.refusals.count(replica.clients.local[number].sender, OVERLOADED, "queue")
    nodes.run(INTERVAL_MS + 100)

    [(_, _, items)] = logged(nodes)
    counts = {address: count for _, _, _, address, count in items}
    assert len(items) <= limits.REFUSALS_NAMED_MAX + 1
    assert sum(counts.values()) == hosts + 3
    assert counts["10.0.0.30"] == 4
    assert counts[OTHERS] >= hosts - limits.REFUSALS_NAMED_MAX


def test_without_a_leader_a_node_goes_on_counting() -> None:
    """A report waits for a leader and is none until then; NO_QUORUM refuses nobody and is not in it."""
    nodes = Nodes()
    leader = nodes.lead()
    node = nodes.follower()
    conn = nodes.connect(node)
    for other in nodes.replicas:
        nodes.isolate(other)
    nodes.run(2_000)
    refuse(nodes, conn, 2)
    assert nodes.ask(conn, (int(Op.OPEN_SESSION), 4, b"n" * 16, 1_000))[1] == Status.NO_QUORUM
    nodes.run(2 * INTERVAL_MS)
    refuse(nodes, conn, 1)
    nodes.cut.clear()
    nodes.run(4_000)

    [(of, _, items)] = logged(nodes)
    assert (leader != 0, of, items) == (True, node, ((BAD_REQUEST, "session", "", f"c{conn}", 3),))


def test_a_full_disk_has_no_room_for_reports() -> None:
    """While there is no room for the next segment, what is left is for what must be logged: the report waits."""
    nodes = Nodes(1)
    conn = nodes.connect(nodes.lead())
    nodes.no_room.add(1)
    session = nodes.open(conn, ttl_ms=60_000)
    nodes.until(lambda: not nodes.replicas[1].log_writer.room)
    assert nodes.acquire(conn, session)[1] == OVERLOADED
    reported = (OVERLOADED, "queue", "", "h", 1)
    nodes.replicas[1].refusals.reported(NodeId(2), [(WALL_US, [reported])], 0)
    nodes.run(INTERVAL_MS + 3_000)
    during = logged(nodes)
    nodes.no_room.clear()
    nodes.run(4_000)

    own = (OVERLOADED, "disk", "", f"c{conn}", 1)
    assert during == []
    assert [(node, items) for node, _, items in logged(nodes)] == [(2, (reported,)), (1, (own,))]


def test_report_is_dropped_without_a_leader() -> None:
    """It is sent once: a node that stepped down meanwhile does not hand it on, so no count is there twice."""
    nodes = Nodes()
    old = nodes.lead()
    fail_over(nodes)
    frame = peer_messages.encode_refusals(WALL_US, [(OVERLOADED, "queue", "", "h", 1)])
    nodes.frozen.clear()
    nodes.until(lambda: not nodes.replicas[old].is_leader)
    nodes.replicas[old].peer_frame(nodes.replicas[nodes.leader()].config.node_id, frame)
    nodes.run(INTERVAL_MS)

    # Nor does it keep it for a time when it leads again.
    assert (logged(nodes), len(nodes.replicas[old].leadership.batcher)) == ([], 0)


@pytest.mark.parametrize(
    "items",
    [
        ((99, "queue", "", "h", 1),),
        ((OVERLOADED, "queue", "", "h", -1),),
        ((OVERLOADED, "queue", "", "h" * (limits.REFUSAL_NAME_MAX + 1), 1),),
        ((OVERLOADED, "queue", "", 5, 1),),
        ((OVERLOADED, "queue", "", "h"),),
        5,
        ((OVERLOADED, "queue", "", "h", 1),) * (limits.REFUSALS_REPORTED_MAX + 1),
    ],
)
def test_malformed_report_closes_the_link(items: Any) -> None:
    """What no reader could name, or what is too much, does not get into the log."""
    with pytest.raises(BadFrame):
        peer_messages.decode(pack((peer_messages.REFUSALS, ((WALL_US, items),))))


def test_report_round_trips() -> None:
    """What a follower encodes the leader decodes."""
    items = [(OVERLOADED, "queue", "p", "h", 3)]

    decoded = peer_messages.decode(peer_messages.encode_refusals(WALL_US, items))

    assert decoded == (peer_messages.REFUSALS, ((WALL_US, tuple(items)),))
