"""The server's small parts: rounds that answers wait for, the outbox, and connections."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.connections import Clients
from raftlock.replica.clients.frames import Frame
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.effects import Effects
from raftlock.replica.leader.read_index import Read, Reads, Renewal
from raftlock.replica.peer_messages import FORWARD_RESULT, decode
from raftlock.replica.scheduler import Scheduler
from raftlock_wire.answers import Answer, LeaseAnswer, LeaseNotHeld, LeaseState, Renewed, RoutesLost
from raftlock_wire.codec import pack, unpack
from raftlock_wire.ids import NodeId
from raftlock_wire.limits import FRAME_MESSAGES_MAX, NUMBER_MAX
from raftlock_wire.messages import Event, Op
from raftlock_wire.requests import Check, from_fields
from raftlock_wire.status import Status


def origin(conn_id: int = 1, *, node: int = 0) -> ClientConnection:
    """Return a connection, of this node or behind another."""
    return ClientConnection(node=NodeId(node), conn_id=conn_id, principal="", address="host:1")


def parts(*, leader: int) -> tuple[Outbox, Clients, Effects]:
    """Return the client side of a node that knows this leader."""
    scheduler, effects = Scheduler(), Effects()
    outbox = Outbox(scheduler, effects, leader=lambda: NodeId(leader))
    clients = Clients(scheduler, node_id=NodeId(1), cluster_id="c", outbox=outbox, effects=effects)
    return outbox, clients, effects


def read(number: int) -> Read:
    """Return a request that waits."""
    return Read(origin(), Check(number, "r", 1), 0)


# reads (L4)


def test_read_after_a_round_began_waits_for_the_next_round() -> None:
    """Its confirmation says nothing of who led when this arrived: the answer needs a round sent after it (L4)."""
    reads = Reads()
    reads.add(read(1))
    reads.round_begins(7)
    reads.add(read(2))

    confirmed = [[r.request.id for r in reads.confirmed(7) if isinstance(r, Read)]]
    reads.round_begins(8)
    confirmed += [[r.request.id for r in reads.confirmed(n) if isinstance(r, Read)] for n in (7, 9)]

    assert confirmed == [[1], [], [2]]


def test_one_round_is_under_way_at_a_time() -> None:
    """The next begins when it is confirmed, for all that arrived meanwhile."""
    reads = Reads()
    wants = [reads.wants_round]
    reads.add(read(1))
    wants.append(reads.wants_round)
    reads.round_begins(1)
    reads.add(read(2))
    wants.append(reads.wants_round)
    reads.confirmed(1)
    wants.append(reads.wants_round)

    assert wants == [False, True, False, True]


def test_a_round_confirms_those_before_it_too() -> None:
    """Rounds are numbered: a majority that answered the third answered for the second (thesis 6.4)."""
    reads = Reads()
    for number in (1, 2, 3):
        reads.add(read(number))
        reads.round_begins(number)

    assert [r.request.id for r in reads.confirmed(2) if isinstance(r, Read)] == [1, 2]


def test_drain_returns_both_sent_and_unsent_reads() -> None:
    """When leadership is lost each gets an answer (R4)."""
    reads = Reads()
    reads.add(read(1))
    reads.round_begins(1)
    reads.add(read(2))

    drained = reads.drain()

    assert ([r.request.id for r in drained if isinstance(r, Read)], reads.drain()) == ([1, 2], [])


@pytest.mark.parametrize(
    ("second", "final"),
    [
        (LeaseState(status=Status.OK, count=None, rev=1, ttl_ms=1), True),
        (LeaseNotHeld(token=0), True),
        (LeaseAnswer(status=Status.UNKNOWN), False),
        (LeaseAnswer(status=Status.NO_QUORUM), False),
    ],
)
def test_a_renewal_of_several_leases_is_final_when_each_is(
    second: LeaseAnswer, final: bool
) -> None:
    """It is answered when the last is, in the order of the request (guarantee 9)."""
    renewal = Renewal(origin(), from_fields((Op.RENEW, 5, (("r", 1), ("s", 2)))))
    first = LeaseState(status=Status.OK, count=None, rev=2, ttl_ms=2)

    last = [renewal.answer(1, second), renewal.answer(0, first)]

    assert (last, renewal.result()) == (
        [False, True],
        Renewed(id=5, final=final, items=[first, second]),
    )


def test_an_item_remembers_the_rev_at_its_receipt() -> None:
    """So that a change between receipt and answer is seen (L3)."""
    item = Renewal(origin(), from_fields((Op.RENEW, 5, (("q", 2), ("r", 1))))).lease(1, 99, rev=7)

    assert (item.resource, item.token, item.receipt_us, item.rev) == ("r", 1, 99, 7)


# the outbox


def test_a_connection_gets_one_frame_a_turn() -> None:
    """Answers and events in their order, behind the id of who leads."""
    outbox, _, effects = parts(leader=9)
    of = origin(3)
    outbox.answers(of, [Answer(id=1)])
    outbox.event(of, RoutesLost())
    outbox.answers(of, [Answer(id=2)])
    outbox.flush()
    outbox.flush()

    assert [(conn_id, unpack(payload)) for conn_id, payload in effects.client_frames] == [
        (3, (9, (1, 0, True), (0, Event.ROUTES_LOST), (2, 0, True)))
    ]


def test_connections_behind_a_follower_share_one_frame() -> None:
    """It goes to the follower, which hands each its own."""
    outbox, _, effects = parts(leader=1)
    for conn_id in (4, 5):
        outbox.answers(origin(conn_id, node=2), [Answer(id=1)])
    outbox.answers(origin(4, node=3), [Answer(id=1)])
    outbox.flush()

    messages = ((1, 0, True),)
    assert [(f.peer, decode(f.payload)) for f in effects.peer_frames] == [
        (2, (FORWARD_RESULT, ((4, messages), (5, messages)))),
        (3, (FORWARD_RESULT, ((4, messages),))),
    ]


@pytest.mark.parametrize("count", [FRAME_MESSAGES_MAX, FRAME_MESSAGES_MAX + 1])
def test_frames_to_a_client_are_bounded(count: int) -> None:
    """More messages than a frame may hold go in several, in order."""
    outbox, _, effects = parts(leader=0)
    outbox.answers(origin(), [Answer(id=i) for i in range(count)])
    outbox.flush()

    frames = [unpack(f, array_count_max=1 << 20)[1:] for _, f in effects.client_frames]
    assert [m[0] for frame in frames for m in frame] == list(range(count))
    assert max(map(len, frames)) <= FRAME_MESSAGES_MAX


@given(lengths=st.lists(st.integers(0, FRAME_MESSAGES_MAX + 1), max_size=5))
def test_queued_messages_are_framed_in_order(lengths: list[int]) -> None:
    """However the answers were added: all of them, in order, in bounded frames."""
    outbox, _, effects = parts(leader=3)
    of = origin()
    first = 0
    for length in lengths:
        outbox.answers(of, [Answer(id=i) for i in range(first, first + length)])
        first += length
    outbox.flush()

    frames = [unpack(f, array_count_max=1 << 20) for _, f in effects.client_frames]
    assert [leader for leader, *_ in frames] == [3] * len(frames)
    assert [m[0] for _, *messages in frames for m in messages] == list(range(first))
    assert all(1 <= len(frame) - 1 <= FRAME_MESSAGES_MAX for frame in frames)


def test_a_page_goes_in_a_frame_of_its_own() -> None:
    """It is encoded by the thread that read it, and ends its request like any answer."""
    outbox, _, effects = parts(leader=9)
    of = origin(3)
    of.in_flight = 1

    outbox.page(of, 5, pack([(5, 0, True, ["row"])]))
    outbox.flush()

    assert [(c, unpack(f)) for c, f in effects.client_frames] == [(3, (9, (5, 0, True, ("row",))))]
    assert of.in_flight == 0


# connections


def test_a_result_for_a_connection_that_is_gone_is_dropped() -> None:
    """The client went away while the leader answered."""
    outbox, clients, effects = parts(leader=0)

    clients.results(NodeId(2), [(7, ((1, 0, True),))], 0)
    outbox.flush()

    assert effects.client_frames == []


def test_an_id_is_answered_once_however_often_the_leader_does() -> None:
    """What is not outstanding any more was answered: UNKNOWN, or by the first result (R7)."""
    outbox, clients, effects = parts(leader=0)
    clients.opened(7, "host:1", "")
    clients.local[7].outstanding[5] = Check

    for _ in range(2):
        clients.results(NodeId(2), [(7, ((5, 0, True), (6, 0, True)))], 0)
    outbox.flush()

    assert [unpack(f) for _, f in effects.client_frames] == [(0, (5, 0, True))]


def test_restarted_process_reuses_no_connection_number() -> None:
    """What its leader answers late goes to the node that was started again, whose connections have other ids."""
    numbers = []
    for first in (7, 1 << 49):
        _, clients, _ = parts(leader=0)
        clients.opened(first, "host:1", "")
        clients.forwarding(clients.local[first], Frame(b"", []))
        clients.leader_lost()
        numbers.append(clients.local[first].number)

    assert len({7, 1 << 49, *numbers}) == 4
    assert max(numbers) <= NUMBER_MAX
