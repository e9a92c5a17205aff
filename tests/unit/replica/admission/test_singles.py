"""The short way of a frame with one request lets in nothing but what the door does, and with the same effect."""

from typing import Any

import pytest

from raftlock.replica.admission import classify, singles
from raftlock.replica.admission.authorization import Rights
from raftlock.replica.admission.connection import Origin
from raftlock.replica.admission.singles import single
from raftlock_wire import limits
from raftlock_wire.codec import pack
from raftlock_wire.ids import NO_NODE, NodeId
from tests.unit.replica.kit import ACQUIRE, RELEASE, Nodes, keep_alive

SESSION = 5
GOOD = [
    (ACQUIRE, 1, SESSION, 0, 1, "r€", "ann", 1_000, 0, None),
    (RELEASE, 300, "r€", 1 << 50),
    keep_alive(7, SESSION),
]
BOUNDS = (0, limits.TTL_MS_MIN, limits.SLOTS_MAX, limits.TTL_MS_MAX, limits.NUMBER_MAX, 1 << 63)
VALUES = [
    *(bound + step for bound in BOUNDS for step in (-1, 0, 1)),
    *(letter * count for letter in "x🔒" for count in (0, 64, 65, 128, 129, 513)),
    *(None, True, False, 1.0, b"r", (), {}, {"k": "v"}),
]


def client(node: NodeId = NO_NODE) -> Origin:
    """Return a connection that has said hello, and has its session."""
    origin = Origin(node=node, conn_id=1, principal="", address="c:1")
    origin.greeted, origin.attached = True, {SESSION}
    return origin


def neighbours(request: tuple[Any, ...]) -> list[bytes]:
    """Return its frame with each field at each bound, with each byte changed to each other, cut short, and too long."""
    frame = pack([request])
    fields = [(*request[:at], v, *request[at + 1 :]) for at in range(len(request)) for v in VALUES]
    places = range(len(frame) + 1)
    changed = [frame[:at] + bytes([b]) + frame[at + 1 :] for at in places for b in range(256)]
    return [*(pack([one]) for one in fields), *changed, *(frame[:at] for at in places)]


@pytest.mark.parametrize("origin", [client(), client(NodeId(2))], ids=["own", "forwarded"])
@pytest.mark.parametrize("good", GOOD, ids=["acquire", "release", "keep_alive"])
def test_a_single_is_what_the_door_makes_of_it(good: tuple[Any, ...], origin: Origin) -> None:
    """To the types: the leader applies this, and its followers what the door's decoder gives (decision 6)."""
    taken = {frame: request for frame in neighbours(good) if (request := single(origin, frame))}

    assert taken[pack([good])] == good
    for frame, request in taken.items():
        attached = origin.attached if origin.local else None
        sorted_ = classify._sort_slowly(frame, classify.decode_frame(frame), attached, 1, "queue")
        assert repr((*sorted_.logged, *sorted_.others)) == repr((request,))
        assert sorted_.body == (frame[1:] if request[0] in classify.LOGGED else b"")


@pytest.mark.parametrize("good", GOOD, ids=["acquire", "release", "keep_alive"])
def test_who_is_not_known_to_be_allowed_is_left_to_the_door(good: tuple[Any, ...]) -> None:
    """Before the hello, and with rights to some names only."""
    stranger, limited = client(), client()
    stranger.greeted = False
    limited.rights = Rights(lock=("jobs/",), read=(), force=(), members=False)

    assert [single(origin, pack([good])) for origin in (stranger, limited)] == [None, None]


def story() -> list[Any]:
    """Return a leader's answers, budgets and deadlines of sessions after each turn of some requests."""
    nodes = Nodes()
    leadership = nodes.drivers[nodes.lead()].leadership
    seen: list[Any] = []
    for conn in (nodes.connect(nodes.leader()), nodes.connect(nodes.follower())):
        session = nodes.open(conn)
        for request in (
            (ACQUIRE, 3, session, 0, 1, "r", "ann", 1_000, 0, None),
            (ACQUIRE, 4, session, 1, 1, "r", "ann", 0, 500, None),
            (RELEASE, 5, "r", nodes.table().token + 1),
            keep_alive(6, session),
        ):
            nodes.send(conn, request)
            for _ in range(40):
                nodes.step()
                seen += [
                    nodes.took(conn),
                    leadership.queue_lengths(),
                    *leadership.leases.sessions.items(),
                ]
                seen += [
                    one.in_flight for one in nodes.drivers[nodes.leader()].clients.local.values()
                ]
    return [*seen, nodes.table().digest()]


def test_it_does_not_matter_which_way_a_frame_took(monkeypatch: pytest.MonkeyPatch) -> None:
    """Of the leader's own client, and of a follower's."""
    short = story()
    monkeypatch.setattr(singles, "_DECODERS", {})

    assert story() == short
