"""Chooses a leader's successor, on request or because of `leader_preference`.

A preference never affects an election. It only makes an established leader transfer leadership, so
it cannot keep a cluster without a leader.
"""

from collections.abc import Iterable
from typing import NamedTuple

from raftlock.raft import PeerView, Raft
from raftlock.raft.election import LATE_ENTRIES
from raftlock.replica.members.transfer_states import TransferStates
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.limits import PROMOTE_BEHIND_MAX

STEADY_US = 5_000_000
"""How long a preferred voter must keep up without a break before it is given leadership."""
BACKOFF_MIN_US = 60_000_000
BACKOFF_MAX_US = 3_600_000_000
"""The time between a node's transfers by preference doubles up to this."""


class Refusal(NamedTuple):
    """Why a change is refused: a code for programs, and a text for people."""

    cause: str
    why: str


def objection(raft: Raft, states: TransferStates, node_id: NodeId) -> Refusal | None:
    """Return why another node cannot take over from this leader now, or None if it can."""
    member = raft.membership.get(node_id)
    if member is None:
        return Refusal("absent", f"node {node_id} is not a member")
    if member.learner:
        return Refusal("learner", f"node {node_id} is a learner, and cannot lead: promote it first")
    view = next(view for view in raft.peer_views() if view.node_id == node_id)
    if not view.keeps_up:
        why = f"node {node_id} is down or does not keep up with the leader: choose another node"
        return Refusal("behind", why)
    unapplied = raft.commit_index - view.applied_index
    if view.behind > PROMOTE_BEHIND_MAX or unapplied > LATE_ENTRIES:
        lag = max(view.behind, unapplied)
        return Refusal(
            "behind", f"node {node_id} is {lag} entries behind: wait until it catches up"
        )
    if not states.of(node_id).available:
        why = f"node {node_id} is stopping, is out of disk space, or cannot reach a quorum"
        return Refusal("unavailable", why)
    return None


def best(raft: Raft, states: TransferStates, views: Iterable[PeerView]) -> NodeId:
    """Return the most preferred of these peers that can take over, or NO_NODE."""
    able = [
        (states.of(view.node_id).preference, view.applied_index, -view.node_id)
        for view in views
        if objection(raft, states, view.node_id) is None
    ]
    return NodeId(-max(able)[2]) if able else NO_NODE


class Preference:
    """Decides when a leader yields to a voter with a higher preference.

    A preferred node may keep losing leadership, because it crashes or its disk stalls. The backoff
    turns what would be a transfer after each recovery into one an hour.
    """

    def __init__(self, raft: Raft, states: TransferStates) -> None:
        self._raft = raft
        self._states = states
        self._steady_since_us: dict[NodeId, int] = {}
        self._term = 0
        self._backoff_us = 0
        self._not_before_us = 0

    def successor(self, now_us: int) -> NodeId:
        """Return the voter to transfer leadership to now, or NO_NODE. Call it regularly on a leader."""
        raft, states = self._raft, self._states
        since_us = self._steady_since_us if raft.term == self._term else {}
        preferred = [view for view in raft.peer_views() if self._is_preferred(view)]
        since_us = {view.node_id: since_us.get(view.node_id, now_us) for view in preferred}
        self._steady_since_us, self._term = since_us, raft.term
        was_chosen = any(one.chosen_term == raft.term for one in states.heard.values())
        if was_chosen or now_us < self._not_before_us:
            return NO_NODE
        steady = [view for view in preferred if now_us - since_us[view.node_id] >= STEADY_US]
        if successor := best(raft, states, steady):
            self._back_off(now_us)
        return successor

    def _is_preferred(self, view: PeerView) -> bool:
        theirs = self._states.of(view.node_id)
        return (
            view.keeps_up and theirs.available and theirs.preference > self._states.own.preference
        )

    def _back_off(self, now_us: int) -> None:
        if now_us - self._not_before_us > BACKOFF_MAX_US:
            self._backoff_us = 0
        self._backoff_us = min(max(2 * self._backoff_us, BACKOFF_MIN_US), BACKOFF_MAX_US)
        self._not_before_us = now_us + self._backoff_us
