"""Counts requests that were refused before reaching the log, so that the audit log can include them.

Each node keeps a bounded set of counts by status, reason, principal and host, and periodically
reports them to the leader, which logs them. A report that is lost with a link, a leader or a node
is not resent. Nothing is counted twice, and the logged counts are lower bounds.
"""

from collections.abc import Sequence

from raftlock.raft import Raft, Role
from raftlock.replica import peer_messages
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.peer_messages import Refused
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock.telemetry.counters import Counters
from raftlock.telemetry.metrics import CLIENT_REASONS
from raftlock_wire import limits
from raftlock_wire.answers import Answer, BadRequest, Forbidden, Overloaded, QuotaExceeded
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.link import Sender
from raftlock_wire.requests import Refusals, ReportRefusal
from raftlock_wire.status import Status

EVERY_US = limits.REFUSALS_EVERY_MS * 1_000
RETRY_US = 1_000_000
"""The delay before retrying a report when there is no leader or the disk is full.

Counting continues.
"""
OTHERS = "other"
"""The placeholder for all hosts and principals beyond those reported by name."""

_Key = tuple[int, str, str, str]


class RefusalCounts:
    """One node's refusal counts and, on the leader, its followers' reports."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        node_id: NodeId,
        raft: Raft,
        leadership: Leadership,
        log_writer: LogWriter,
        clock: LeaseClock,
        outbox: Outbox,
        effects: Effects,
        counters: Counters | None,
    ) -> None:
        self._node_id = node_id
        self._raft = raft
        self._leadership = leadership
        self._log_writer = log_writer
        self._clock = clock
        self._outbox = outbox
        self._effects = effects
        self._counters = counters
        self._counts: dict[_Key, int] = {}
        """Counts by (status, reason, principal, host)."""
        self._since_us = 0
        """The wall-clock time of the turn in which the first of them was refused."""
        self._due_us: int | None = None
        """The monotonic time at which a report is due, or None if there is nothing to report."""
        self._reports: list[tuple[NodeId, int, Sequence[Refused]]] = []
        """Followers' reports that have not been logged yet."""
        self._task = scheduler.task(self._run, Stage.COMMANDS)
        leadership.count_refusal = lambda origin, answer: self.refused(origin, [answer])

    # Counting

    def refuse(self, origin: ClientConnection, answers: Sequence[Answer]) -> None:
        """Send admission's refusals, and count them."""
        if self._counters is not None:
            self._counters.refused(answers)
        self.refused(origin, answers)
        self._outbox.answers(origin, answers)

    def refused(self, origin: ClientConnection, answers: Sequence[Answer]) -> None:
        """Count requests that this node answered without logging them.

        NO_QUORUM is not counted: it reports that the cluster is unavailable, not a refusal.
        """
        for answer in answers:
            match answer:
                case (
                    Overloaded(reason=reason)
                    | BadRequest(field=reason)
                    | Forbidden(why=reason)
                    | QuotaExceeded(quota=reason)
                ):
                    self.count(origin.sender_of(answer.id), answer.status, reason)

    def refused_at_gateway(self, sender: Sender, report: ReportRefusal) -> None:
        """Count and log a credential that a gateway has refused, as if this node had."""
        # The reason labels a metric, and a newer gateway may know more of them.
        reason = report.reason if report.reason in CLIENT_REASONS else "gateway"
        self.count(sender, int(Status.UNAUTHENTICATED), reason)
        self._effects.notice(
            "client_refused", address=sender.address, reason=reason, why=report.why
        )

    def count(self, sender: Sender, status: int, reason: str) -> None:
        """Count one refusal. `reason` must come from a small set."""
        host = sender.address.rpartition(":")[0] or sender.address
        length_max = limits.REFUSAL_NAME_MAX
        key = (status, reason[:length_max], sender.principal[:length_max], host[:length_max])
        counts = self._counts
        if not counts:
            self._task.wake()
        if key not in counts and len(counts) >= limits.REFUSALS_COUNTED_MAX:
            key = (status, key[1], "", OTHERS)
        counts[key] = counts.get(key, 0) + 1

    def reported(
        self, peer: NodeId, reports: Sequence[tuple[int, Sequence[Refused]]], _now_us: int
    ) -> None:
        """Queue a follower's reports."""
        room = limits.MEMBERS_MAX - len(self._reports)
        self._reports += [(peer, since_us, items) for since_us, items in reports[:room]]
        self._task.wake()

    # Reporting

    def _run(self, now_us: int) -> None:
        """Log the reports that are due, or send this node's report to the leader."""
        leads = self._raft.role is Role.LEADER
        may_log = self._leadership.serving and self._log_writer.room
        if self._reports and (may_log or not leads):
            # A former leader drops the reports: it cannot tell whether the new leader has them.
            reports, self._reports = self._reports, []
            for node, since_us, items in reports if may_log else ():
                self._log(node, since_us, items)
        if self._reports:
            self._task.retry()
        if self._counts and self._due_us is None:
            self._since_us, self._due_us = self._clock.wall_us, now_us + EVERY_US
        if self._due_us is not None and now_us >= self._due_us:
            self._report(now_us, leads=leads, may_log=may_log)
        if self._due_us is not None:
            self._task.wake_at(self._due_us)

    def _report(self, now_us: int, *, leads: bool, may_log: bool) -> None:
        leader = self._raft.leader_id
        if may_log:
            self._log(self._node_id, self._since_us, self._take())
        elif not leads and leader != NO_NODE:
            frame = peer_messages.encode_refusals(self._since_us, self._take())
            self._effects.peer_frames.append(PeerFrame(leader, frame))
        else:
            self._due_us = now_us + RETRY_US

    def _log(self, node: NodeId, since_us: int, items: Sequence[Refused]) -> None:
        self._leadership.batcher.command(Refusals(0, node, since_us, items))

    def _take(self) -> list[Refused]:
        """Return the largest counts, with the rest summed per status and reason, and reset them."""
        counts, self._counts, self._due_us = self._counts, {}, None
        # Break ties by key, so that the report does not depend on arrival order.
        largest = sorted(counts.items(), key=lambda item: (-item[1], item[0]))
        named = dict(largest[: limits.REFUSALS_NAMED_MAX])
        for (status, reason, _, _), count in largest[limits.REFUSALS_NAMED_MAX :]:
            rest = (status, reason, "", OTHERS)
            named[rest] = named.get(rest, 0) + count
        return [(*key, count) for key, count in named.items()][: limits.REFUSALS_REPORTED_MAX]
