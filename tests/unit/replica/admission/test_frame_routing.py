"""Each request of a frame is logged, answered or refused by itself, and keeps its bytes."""

from itertools import product
from typing import Any

import pytest

from raftlock_wire import limits
from raftlock_wire.codec import array_count, array_header, pack
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import ACQUIRE, RELEASE, Message, Nodes, commands_of, keep_alive, renew

GET, CANCEL = int(Op.GET), int(Op.CANCEL)
EITHER_ROLE = pytest.mark.parametrize("on_follower", [False, True], ids=["leader", "follower"])


def connected(*, on_follower: bool = False) -> tuple[Nodes, int, int]:
    """Return a cluster, a connection, and its session."""
    nodes = Nodes()
    leader = nodes.lead()
    conn = nodes.connect(nodes.follower() if on_follower else leader)
    return nodes, conn, nodes.open(conn, ttl_ms=limits.SESSION_TTL_MS_MAX)


def acquire(request_id: int, session: int, slot: int = 0) -> Message:
    """Return an acquire of a resource that only this slot uses."""
    return (ACQUIRE, request_id, session, slot, 1, f"r{slot}", "ann", 0, 0, {"k": "v"})


def exchange(nodes: Nodes, conn: int, payload: bytes) -> tuple[list[Message], list[bytes]]:
    """Send a frame. Return the answers by id, and the data of the entries that it added."""
    nodes.jobs.clear()
    nodes.send_bytes(conn, payload)
    nodes.until(lambda: len(nodes.received(conn)) >= array_count(payload))
    nodes.run(5)
    return sorted(nodes.took(conn), key=lambda answer: answer[:2]), nodes.logged()


def logged(entries: list[bytes]) -> list[Message]:
    """Return the clients' requests in entries, without the leader's own commands."""
    return [c for data in entries for c in commands_of(data) if c[0] < Op.EXPIRE_LOCK]


@EITHER_ROLE
@pytest.mark.parametrize("count", [1, 15, 16, 300])
@pytest.mark.parametrize(
    "beside", [(), ((GET, 999, "q", True),), ((99, 999),)], ids=["alone", "a read", "a bad one"]
)
def test_the_log_holds_the_clients_own_bytes(
    count: int, beside: tuple[Message, ...], on_follower: bool
) -> None:
    """Whatever the size of the array's header, and whatever else the frame holds."""
    nodes, conn, _ = connected(on_follower=on_follower)
    # The ids are wider than they need be, so a node that encoded them again would be noticed.
    releases = b"".join(b"\x94\x0a\xce" + n.to_bytes(4) + b"\xa1r\x01" for n in range(1, count + 1))
    payload = array_header(count + len(beside)) + b"".join(map(pack, beside)) + releases

    answers, (entry,) = exchange(nodes, conn, payload)

    assert entry.endswith(releases)
    assert (len(logged([entry])), len(answers)) == (count, count + len(beside))


@EITHER_ROLE
def test_every_small_mixed_frame_is_answered_and_logged_request_by_request(
    on_follower: bool,
) -> None:
    """What happens to a request does not depend on the others in its frame."""
    nodes, conn, session = connected(on_follower=on_follower)
    kinds: list[tuple[Message, Status, bool]] = [
        (acquire(0, session), Status.OK, True),
        (acquire(0, session + 1), Status.BAD_REQUEST, False),
        ((RELEASE, 0, "q", 9), Status.NOT_HELD, True),
        ((CANCEL, 0, session, 1, 1), Status.CANCELLED, True),
        (renew(0, ("q", 9)), Status.OK, False),
        (keep_alive(0, session), Status.OK, False),
        ((GET, 0, "q", True), Status.OK, False),
        ((99, 0), Status.BAD_REQUEST, False),
    ]

    for frame in product(kinds, repeat=3):
        sent = [
            ((code, request_id, *fields), status, is_logged)
            for request_id, ((code, _, *fields), status, is_logged) in enumerate(frame, 1)
        ]
        answers, entries = exchange(nodes, conn, pack([request for request, _, _ in sent]))

        assert [a[:2] for a in answers] == [(request[1], status) for request, status, _ in sent]
        assert logged(entries) == [request for request, _, is_logged in sent if is_logged]


def test_beyond_the_budget_only_ordinary_requests_are_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Releases and renewals have a reserved budget."""
    nodes, conn, session = connected()
    monkeypatch.setattr(limits, "ORDINARY_REQUESTS_MAX", 1)
    requests = (
        acquire(1, session),
        acquire(2, session, 1),
        (RELEASE, 3, "q", 9),
        renew(4, ("q", 9)),
        (GET, 5, "q", False),
    )

    answers, entries = exchange(nodes, conn, pack(requests))

    assert [answer for answer in answers if not answer[2]] == [
        (2, Status.OVERLOADED, False, 50, "queue"),
        (5, Status.OVERLOADED, False, 50, "queue"),
    ]
    assert [answer[0] for answer in answers if answer[2]] == [1, 3, 4]
    assert logged(entries) == [requests[0], requests[2]]


@EITHER_ROLE
def test_a_session_may_only_be_named_where_it_is_attached(on_follower: bool) -> None:
    """The node that the client is connected to checks that, not the leader (R7)."""
    nodes, conn, session = connected(on_follower=on_follower)
    stranger = nodes.connect(nodes.follower() if on_follower else nodes.leader())
    nodes.open(stranger)
    payload = pack(
        [
            acquire(1, session),
            keep_alive(2, session),
            (CANCEL, 3, session, 1, 1),
            (int(Op.CLOSE_SESSION), 4, session),
        ]
    )

    refused, entries = exchange(nodes, stranger, payload)
    accepted, _ = exchange(nodes, conn, payload)

    assert [a[:4] for a in refused] == [
        (n, Status.BAD_REQUEST, False, "session") for n in (1, 2, 3, 4)
    ]
    assert entries == []
    assert [(a[0], a[2]) for a in accepted if a[0]] == [(n, True) for n in (1, 2, 3, 4)]


@pytest.mark.parametrize(
    ("request_", "request_id", "field"),
    [
        ((RELEASE, 7, "r"), 7, "request"),
        ((RELEASE, 7, "r", 0), 7, "token"),
        ((99, 7), 7, "code"),
        ((RELEASE, 0, "r", 1), 0, "request_id"),
        ((RELEASE, "7", "r", 1), 0, "request_id"),
        (7, 0, "request"),
        ((), 0, "request"),
        (None, 0, "request"),
    ],
)
def test_a_refusal_names_the_field_and_the_request_if_it_can(
    request_: Any, request_id: int, field: str
) -> None:
    """A bad request does not close the connection. Without a valid id it is answered under 0."""
    nodes, conn, _ = connected()

    (answer,), entries = exchange(nodes, conn, pack([request_]))

    assert answer[:4] == (request_id, Status.BAD_REQUEST, False, field)
    assert (entries, nodes.closed) == ([], [])


@EITHER_ROLE
def test_every_request_with_a_repeated_id_is_answered(on_follower: bool) -> None:
    """A follower matches the leader's answers by id, so it forwards only the first."""
    nodes, conn, _ = connected(on_follower=on_follower)
    requests = ((GET, 5, "r", True), (RELEASE, 5, "r", 9), (RELEASE, 5, "q", 9))

    answers, entries = exchange(nodes, conn, pack(requests))

    second = Status.BAD_REQUEST if on_follower else Status.NOT_HELD
    assert [a[:2] for a in answers] == [(5, Status.OK), (5, Status.NOT_HELD), (5, second)]
    assert logged(entries) == list(requests[1:2] if on_follower else requests[1:])
