"""Followers that lose their leader together agree on the next one without waiting for a timeout."""

from collections import deque

from hypothesis import example, given
from hypothesis import strategies as st

from raftlock.raft import Message, Raft, RequestVote, Role
from raftlock.raft.election import LATE_BYTES
from raftlock.raft.state import LINK_LOST_PAUSE_US
from raftlock_wire.ids import Index, NodeId
from tests.unit.raft.kit import append, entry, node, settle

OTHER = {1: 3, 3: 1}
STEPS = ("notices", "waits", "hears", "writes")
OVERTAKEN = [
    *[(1, "notices"), (1, "waits"), (3, "notices"), (3, "hears"), (3, "notices"), (3, "waits")],
    *[(1, "hears"), (1, "writes"), (3, "hears"), (3, "writes"), (1, "hears")],
]
"""Node 3 grants a pre-vote, and its own pause ends before that answer has left."""


class Survivors:
    """Nodes 1 and 3 after the death of leader 2. Each notices it, waits out its pause, reads and writes in its own time."""

    def __init__(self, lengths: tuple[int, int], late: int | None) -> None:
        """`late`: the one that has much of its log still to apply."""
        log = [entry(1, 1, bytes(LATE_BYTES + 1)), entry(2, 1)]
        self.nodes: dict[int, Raft] = {}
        for i, length in zip(OTHER, lengths, strict=True):
            self.nodes[i] = node(i, log=log[:length])
            self.nodes[i].step(NodeId(2), append(prev=(length, 1), commit=1), 0)
            self.nodes[i].applied(Index(0 if i == late else 1))
        self._inbox: dict[int, deque[Message]] = {i: deque() for i in OTHER}
        self._held: dict[int, list[Message]] = {i: [] for i in OTHER}
        """What waits for the disk: everything but a request for pre-votes, which so can overtake an answer."""
        self._now_us: dict[int, int] = {}
        """Of those that have noticed."""

    def step(self, i: int, what: str) -> None:
        """Let a node take one turn."""
        raft = self.nodes[i]
        if what == "notices":
            # More than once: there is a link in each direction.
            raft.link_lost(NodeId(2), self._now_us.setdefault(i, 0))
        elif what == "waits" and i in self._now_us:
            self._now_us[i] = LINK_LOST_PAUSE_US
        elif what == "hears" and self._inbox[i]:
            raft.step(NodeId(OTHER[i]), self._inbox[i].popleft(), self._now_us.get(i, 0))
        elif what == "writes":
            self._inbox[OTHER[i]] += self._held[i]
            self._held[i].clear()
        raft.tick(self._now_us.get(i, 0))
        for message in [m.message for m in settle(raft).messages if m.to == OTHER[i]]:
            at_once = isinstance(message, RequestVote) and message.pre_vote
            (self._inbox[OTHER[i]] if at_once else self._held[i]).append(message)


@given(
    lengths=st.tuples(st.integers(1, 2), st.integers(1, 2)),
    late=st.sampled_from([None, *OTHER]),
    order=st.permutations([(i, what) for i in OTHER for what in STEPS] * 3),
)
@example(lengths=(2, 2), late=None, order=OVERTAKEN)
def test_one_of_two_survivors_leads_the_next_term(
    lengths: tuple[int, int], late: int | None, order: list[tuple[int, str]]
) -> None:
    """Whoever notices first, whoever has the longer log or would serve late, and also if their pre-votes cross."""
    survivors = Survivors(lengths, late)

    for i, what in order + [(i, what) for i in OTHER for what in STEPS] * 10:
        survivors.step(i, what)

    assert [raft.term for raft in survivors.nodes.values() if raft.role is Role.LEADER] == [2]
