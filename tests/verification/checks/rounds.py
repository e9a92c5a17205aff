"""Checks that a leader confirms a ReadIndex round only after a majority received it (thesis 6.4).

Each leader numbers its own rounds. A read is safe only because a majority still followed that
leader after the round began.
"""

from collections import defaultdict
from collections.abc import Callable

from raftlock.raft import AppendEntries, InstallSnapshot
from raftlock.raft.quorum import majority
from raftlock.raft.state import RaftState
from tests.verification.checks.invariants import Violation

type Tenure = tuple[int, int]
"""(leader, term)"""


class RoundChecks:
    """For each leader and term, the newest round that each node has received."""

    def __init__(self) -> None:
        self._heard: dict[Tenure, dict[int, int]] = defaultdict(dict)
        self._checked: tuple[object, ...] = ()

    def hears(
        self,
        inner: Callable[..., None],
        state: RaftState,
        sender: int,
        message: AppendEntries | InstallSnapshot,
        now_us: int,
    ) -> None:
        """Record that a follower is handling a message from the leader of its term."""
        heard = self._heard[int(sender), int(message.term)]
        node = int(state.config.node_id)
        heard[node] = max(message.round, heard.get(node, 0))
        inner(state, sender, message, now_us)

    def confirmed(self, inner: Callable[..., int], state: RaftState) -> int:
        """Check that a majority has received the round that a leader considers confirmed."""
        newest = inner(state)
        own = state.config.node_id
        checked, self._checked = self._checked, (newest, own, state.current_term, state.voters)
        if checked == self._checked:
            return newest
        heard = self._heard[int(own), int(state.current_term)]
        count = sum(voter == own or heard.get(voter, 0) >= newest for voter in state.voters)
        if newest and count < majority(state.voters):
            text = f"node {own} confirms round {newest} of term {state.current_term}, which only {count} voters have received"
            raise Violation("rounds have a majority", text)
        return newest
