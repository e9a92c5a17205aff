"""Who has heard a quorum round, and whether a leader calls one confirmed that a majority has not (thesis 6.4).

Each leader counts its rounds by itself. What is answered by a confirmed round is right only because a majority still
followed that leader after it had begun.
"""

from collections import defaultdict
from collections.abc import Callable

from raftlock.raft import AppendEntries, InstallSnapshot
from raftlock.raft.quorum import majority
from raftlock.raft.state import RaftState
from raftlock.testing.checks.invariants import Violation

type Office = tuple[int, int]
"""(leader, term)"""


class RoundChecks:
    """For each leadership, the newest round that each node has heard of it."""

    def __init__(self) -> None:
        self._heard: dict[Office, dict[int, int]] = defaultdict(dict)

    def hears(
        self,
        inner: Callable[..., None],
        state: RaftState,
        sender: int,
        message: AppendEntries | InstallSnapshot,
        now_us: int,
    ) -> None:
        """Learn that a follower takes a message of the leader of its term."""
        heard = self._heard[int(sender), int(message.term)]
        node = int(state.config.node_id)
        heard[node] = max(message.round, heard.get(node, 0))
        inner(state, sender, message, now_us)

    def confirmed(self, inner: Callable[..., int], state: RaftState) -> int:
        """Hold a round that a leader calls confirmed against who has heard it."""
        newest = inner(state)
        own = state.config.node_id
        heard = self._heard[int(own), int(state.current_term)]
        count = sum(voter == own or heard.get(voter, 0) >= newest for voter in state.voters)
        if newest and count < majority(state.voters):
            text = f"node {own} confirms round {newest} of term {state.current_term}, which {count} voters have heard"
            raise Violation("rounds have a majority", text)
        return newest
