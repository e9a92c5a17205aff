"""Members in other regions, which under load always have more than a window of entries on their way."""

from collections import deque

from raftlock_wire.ids import NodeId
from raftlock_wire.limits import PROMOTE_BEHIND_MAX
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import MS, Nodes

ONE_WAY_US = 10 * MS
STEP_US = 200


class Distant(Nodes):
    """Links take a while, and each step brings the leader a request, and thus an entry."""

    def __init__(self):
        self._on_the_way, self.writer, self._sent = deque(), 0, 1_000
        super().__init__(3)

    def _peer_frame(self, node, sender, payload):
        self._on_the_way.append((self.now_us + ONE_WAY_US, node, sender, payload))

    def step(self, us=STEP_US):
        while self._on_the_way and self._on_the_way[0][0] <= self.now_us:
            super()._peer_frame(*self._on_the_way.popleft()[1:])
        if self.writer:
            self._sent += 1
            self.send(self.writer, (int(Op.RELEASE), self._sent, "r", 1))
        super().step(us if self.writer else MS)


def under_load():
    nodes = Distant()
    nodes.writer = nodes.connect(nodes.lead())
    for _ in range(400):
        nodes.step()
    return nodes, nodes.replicas[nodes.leader()].raft


def test_leadership_can_move_to_a_distant_voter_under_load():
    nodes, raft = under_load()
    target = nodes.follower()
    lacks = raft.last_index - raft.state.progress[NodeId(target)].match_index

    request = (int(Op.TRANSFER_LEADER), 5, target, 0, "closer to the clients")
    answer = nodes.ask(nodes.connect(nodes.leader()), request, ms=2_000)
    assert (lacks > PROMOTE_BEHIND_MAX, answer[1]) == (True, Status.OK)
    nodes.until(lambda: nodes.replicas[target].serving)


def test_a_distant_voter_that_stops_answering_is_behind():
    nodes, raft = under_load()
    nodes.frozen.add(target := nodes.follower())
    for _ in range(250):
        nodes.step()

    (view,) = (one for one in raft.peer_views() if one.node_id == target)
    assert (view.keeps_up, view.behind > PROMOTE_BEHIND_MAX) == (True, True)
