"""What this node refused before the log, counted for the audit: by kind, principal and address.

It owns the counts since the last report, with a bound, and a leader's reports on their way into the log. It must not
know why anything is refused. No count is ever reported twice: a report that is lost with its link, its leadership or its
node is not made again, so what the log says is a lower bound.
"""

from collections.abc import Sequence
from typing import Any

from raftlock.raft import Raft, Role
from raftlock.replica import peer_messages
from raftlock.replica.admission.connection import Origin
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.peer_messages import Refused
from raftlock_wire import limits
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

EVERY_US = limits.REFUSALS_EVERY_MS * 1_000
RETRY_US = 1_000_000
"""Nobody leads, or there is no room for more than must be: a report waits so long, and goes on counting."""
OTHERS = "other"
"""Stands for the addresses, and so for the principals, beyond those that are named."""

_OVERLOADED, _QUOTA_EXCEEDED = int(Status.OVERLOADED), int(Status.QUOTA_EXCEEDED)
_NO_QUORUM = int(Status.NO_QUORUM)
_Key = tuple[int, str, str, str]


class RefusalCounts:
    """The counts of one node."""

    def __init__(
        self,
        *,
        node_id: NodeId,
        raft: Raft,
        leadership: Leadership,
        log_writer: LogWriter,
        effects: Effects,
    ) -> None:
        self._node_id = node_id
        self._raft = raft
        self._leadership = leadership
        self._log_writer = log_writer
        self._effects = effects
        self._counts: dict[_Key, int] = {}
        """(status, reason, principal, host) to how often."""
        self._since_us = 0
        """Wall time of the turn in which the first of them was refused."""
        self.wake_us: int | None = None
        """When a report of them is due, on the node's own clock; None: there is nothing to report."""
        self._came: list[tuple[NodeId, int, Sequence[Refused]]] = []
        """What followers reported, until the turn."""

    # counting

    def refused(self, origin: Origin, answers: Sequence[tuple[Any, ...]]) -> None:
        """Count attempts that were answered by this node and left no entry.

        NO_QUORUM is not counted: it refuses nobody, it says that nobody could take the attempt.
        """
        for answer in answers:
            status = answer[1]
            if status != _NO_QUORUM:
                # An OVERLOADED says its reason behind the time to wait; others begin with theirs: a field, a quota.
                self.count(origin, status, str(answer[4 if status == _OVERLOADED else 3]))

    def count(self, origin: Origin, status: int, reason: str) -> None:
        """Count one. `reason` is one of few."""
        host = origin.address.rpartition(":")[0] or origin.address
        most = limits.REFUSAL_NAME_MAX
        key = (status, reason[:most], origin.principal[:most], host[:most])
        counts = self._counts
        if key not in counts and len(counts) >= limits.REFUSALS_COUNTED_MAX:
            key = (status, key[1], "", OTHERS)
        counts[key] = counts.get(key, 0) + 1

    def reported(self, peer: NodeId, since_us: int, items: Sequence[Refused]) -> None:
        """Take what a follower refused."""
        if len(self._came) < limits.MEMBERS_MAX:
            self._came.append((peer, since_us, items))

    # the turn

    def turn(self, now_us: int, wall_us: int) -> None:
        """Report what is due: into the log, or to the leader."""
        forbidden = self._leadership.forbidden
        if not (self._counts or self._came or forbidden):
            return
        for origin, answer in forbidden:
            self.refused(origin, [answer])
        forbidden.clear()
        leads = self._raft.role is Role.LEADER
        may_log = self._leadership.serving and self._log_writer.room
        if self._came and (may_log or not leads):
            # A node that does not lead any more lets them go: it cannot say whether the one that does has them.
            came, self._came = self._came, []
            for node, since_us, items in came if may_log else ():
                self._log(node, since_us, items)
        if not self._counts:
            return
        if self.wake_us is None:
            self._since_us, self.wake_us = wall_us, now_us + EVERY_US
        if now_us < self.wake_us:
            return
        leader = self._raft.leader_id
        if may_log:
            self._log(self._node_id, self._since_us, self._take())
        elif not leads and leader != NO_NODE:
            frame = peer_messages.encode_refusals(self._since_us, self._take())
            self._effects.peer_frames.append(PeerFrame(leader, frame))
        else:
            self.wake_us = now_us + RETRY_US

    def _log(self, node: NodeId, since_us: int, items: Sequence[Refused]) -> None:
        self._leadership.batcher.command((int(Op.REFUSALS), 0, int(node), since_us, items))

    def _take(self) -> list[Refused]:
        """Return the largest counts, the rest of each kind as one, and begin anew."""
        counts, self._counts, self.wake_us = self._counts, {}, None
        # Equal counts in the order of their names: what a run reports does not hang on who came first.
        largest = sorted(counts.items(), key=lambda item: (-item[1], item[0]))
        named = dict(largest[: limits.REFUSALS_NAMED_MAX])
        for (status, reason, _, _), count in largest[limits.REFUSALS_NAMED_MAX :]:
            rest = (status, reason, "", OTHERS)
            named[rest] = named.get(rest, 0) + count
        return [(*key, count) for key, count in named.items()][: limits.REFUSALS_REPORTED_MAX]
