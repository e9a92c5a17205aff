"""What waits for the next leader: its order, and what it costs to forget it."""

from raftlock.replica.admission.leaderless import PendingForLeader
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.frames import Frame
from raftlock_wire.ids import NO_NODE
from tests.unit.instructions import counted


def frame(size: int) -> Frame:
    """Return a frame of so many bytes."""
    return Frame(bytes(size), ())


def origins(count: int) -> list[ClientConnection]:
    """Return connections of this node."""
    return [
        ClientConnection(node=NO_NODE, conn_id=i, principal="", address="") for i in range(count)
    ]


def test_pending_requests_keep_their_order_and_skip_closed_clients() -> None:
    """Frames of several connections among each other; the sizes of what is forgotten are told."""
    waiting = PendingForLeader()
    first, second, third = origins(3)
    frames = [(o, frame(n)) for n, o in enumerate((first, second, first, third, second), 1)]
    for one in frames:
        waiting.keep(*one)

    dropped = [waiting.drop(second), waiting.drop(second)]
    kept = len(waiting)

    assert (dropped, kept) == ([7, 0], 3)
    assert [waiting.take() for _ in range(kept)] == [frames[0], frames[2], frames[3]]
    assert (len(waiting), first in waiting.origins, waiting.drop(first)) == (0, False, 0)


def test_disconnect_cost_is_independent_of_pending_requests() -> None:
    """A node that stops, or a host that goes down, ends thousands at the same time."""
    costs = []
    for count in (10, 1_000):
        waiting = PendingForLeader()
        all_of_them = origins(count)
        for origin in all_of_them:
            waiting.keep(origin, frame(1))
        with counted() as instructions:
            waiting.drop(all_of_them[count // 2])
        costs.append(instructions.count)

    assert costs[0] == costs[1] > 0
