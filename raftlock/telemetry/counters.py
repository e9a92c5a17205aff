"""The replica's counters: plain integers that the server reads when metrics are scraped.

They read no clock, so the simulator runs them as production does. The hot path updates them once
per log entry.
"""

from collections import deque
from collections.abc import Mapping, Sequence

from raftlock.telemetry.histogram import COUNT, DURATION_US, LOCK_US, SIZE, Histogram
from raftlock_wire import quotas
from raftlock_wire.answers import Answer, Overloaded, Period, QuotaExceeded
from raftlock_wire.keys import KeyWatchEnd
from raftlock_wire.limits import ACTIVITY_PERIODS_MAX
from raftlock_wire.messages import Event, Op, Transition
from raftlock_wire.requests import Request
from raftlock_wire.status import Status
from raftlock_wire.watching import Reset, WatchEnd

_COUNTED_AS = {int(Op.ACQUIRE_KEYED): int(Op.ACQUIRE), int(Op.CANCEL_KEYED): int(Op.CANCEL)}
OPERATIONS = {
    int(op): op.name.lower()
    for op in Op
    if op != Op.HELLO and op not in _COUNTED_AS and not Op.EXPIRE_LOCK <= op < Op.WRITE_KEYS
}
STATUSES = tuple(status.name.lower() for status in Status)
EVENTS = {int(event): event.name.lower() for event in Event}
REFUSALS = (
    "bad_request",
    "forbidden",
    "queue",
    "disk",
    "audit",
    "no_leader",
    "sessions",
    "bad_frame",
    "version",
    "behind",
    *quotas.NAMES,
)
"""The reasons for which a node refuses a request without appending it to the log."""
HOLD_ENDS = {end: end.name.lower() for end in Transition if end.is_end}
WAIT_ENDS = {
    Status.OK: "granted",
    Status.TIMEOUT: "timeout",
    Status.CANCELLED: "cancelled",
    Status.DEADLOCK: "deadlock",
    Status.SESSION_EXPIRED: "session_ended",
}
SAMPLES_MAX = 1_024
"""The most batches to time in one turn. Any more are not sampled."""

_WIDTH = len(STATUSES)
_ACQUIRE, _RELEASE = int(Op.ACQUIRE), int(Op.RELEASE)


class Counters:
    """The counts of one replica since it started."""

    def __init__(self) -> None:
        self.now_us = 0
        """The monotonic time at which the current turn began. The replica sets it."""
        self.operations = [0] * (_WIDTH * (max(OPERATIONS) + 1))
        self.refusals = dict.fromkeys(REFUSALS, 0)
        self.events = [0] * (max(EVENTS) + 1)
        self.forwarded = 0
        self.expiries = {"lock": 0, "session": 0, "session_lock": 0, "wait": 0}
        self.sweeps = 0
        self.deadlocks = 0
        self.watch_changes = 0
        self.watch_resets = {cause.value: 0 for cause in Reset}
        self.watch_ends = {cause.value: 0 for cause in WatchEnd}
        self.key_watch_changes = 0
        self.key_watch_ends = {cause.value: 0 for cause in KeyWatchEnd}
        self.batch_requests = Histogram(COUNT)
        self.batch_bytes = Histogram(SIZE)
        self.log_requests = Histogram(DURATION_US)
        self.rounds = Histogram(DURATION_US)
        self.holds = {end: Histogram(LOCK_US) for end in HOLD_ENDS}
        self.waits = {end: Histogram(LOCK_US) for end in WAIT_ENDS}
        self.entries_applied = 0
        self.activity: deque[Period] = deque(maxlen=ACTIVITY_PERIODS_MAX)
        """The latest periods of this leadership. The replica's sampler fills it."""
        self.answered_since: list[int] = []
        """For each batch answered in this turn, when its first request arrived."""
        self._batch_since_us: int | None = None
        self._proposed: dict[int, int] = {}
        self._round: tuple[int, int] | None = None

    # Operations

    def operation(self, code: int, status: int, count: int = 1) -> None:
        """Count responses. A renewal counts once per lease."""
        self.operations[code * _WIDTH + status] += count

    def answered_ok(self, *, acquires: int, releases: int) -> None:
        """Count successful acquires and releases."""
        self.operations[_ACQUIRE * _WIDTH] += acquires
        self.operations[_RELEASE * _WIDTH] += releases

    def group(self, requests: Sequence[Request], answers: Sequence[Answer]) -> None:
        """Count the responses to these requests."""
        operations = self.operations
        for request, answer in zip(requests, answers, strict=True):
            code = _COUNTED_AS.get(request.code, request.code)
            operations[code * _WIDTH + answer.status] += 1

    def refused(self, answers: Sequence[Answer]) -> None:
        """Count the requests that admission refused, by reason."""
        for answer in answers:
            status = answer.status
            if isinstance(answer, Overloaded):
                reason = answer.reason
            elif isinstance(answer, QuotaExceeded) and answer.quota in quotas.NAMES:
                reason = answer.quota
            elif status == Status.NO_QUORUM:
                reason = "no_leader"
            elif status in (Status.FORBIDDEN, Status.UNAUTHENTICATED):
                reason = "forbidden"
            else:
                reason = "sessions" if status == Status.QUOTA_EXCEEDED else "bad_request"
            self.refusals[reason] = self.refusals.get(reason, 0) + 1

    def ended(
        self, wall_us: int, holds: Mapping[Transition, list[int]], waits: Mapping[Status, list[int]]
    ) -> None:
        """Time the holds and waits that an entry has ended, given when each began.

        Only the leader that wrote the entry calls this, so none counts twice. Both times are the
        log's, so a hold may begin under one leader and end under another.
        """
        for cause, starts_us in holds.items():
            self.holds[cause].observe_ages(starts_us, wall_us)
        for outcome, starts_us in waits.items():
            self.waits[outcome].observe_ages(starts_us, wall_us)

    def watched(self, changes: int, reset: str) -> None:
        """Count an event of a watch."""
        self.events[Event.WATCHED] += 1
        self.watch_changes += changes
        if reset:
            self.watch_resets[reset] += 1

    def watch_ended(self, cause: str) -> None:
        """Count a watch that this node has closed."""
        self.events[Event.WATCH_ENDED] += 1
        self.watch_ends[cause] += 1

    def keys_watched(self, changes: int, end: KeyWatchEnd | None) -> None:
        """Count the event of a watch of keys."""
        self.events[Event.KEYS_WATCHED] += 1
        self.key_watch_changes += changes
        if end is not None:
            self.key_watch_ends[end] += 1

    def by_operation(self) -> dict[tuple[str, ...], float]:
        """Return the nonzero response counts, by operation and status."""
        return {
            (name, STATUSES[status]): self.operations[code * _WIDTH + status]
            for code, name in OPERATIONS.items()
            for status in range(_WIDTH)
            if self.operations[code * _WIDTH + status]
        }

    # Latency. The replica reports the batches, and the server reports when the turn ends.

    def request_arrived(self) -> None:
        """Start timing the current batch, if this is its first request."""
        if self._batch_since_us is None:
            self._batch_since_us = self.now_us

    def proposed(self, index: int, requests: int, size: int) -> None:
        """Record that the current batch became a log entry."""
        self.batch_requests.observe(requests)
        self.batch_bytes.observe(size)
        if self._batch_since_us is not None:
            self._proposed[index] = self._batch_since_us
            self._batch_since_us = None

    def applied(self, index: int) -> None:
        """Record an applied entry. If this node proposed it, its batch is now answered."""
        self.entries_applied += 1
        since_us = self._proposed.pop(index, None)
        if since_us is not None and len(self.answered_since) < SAMPLES_MAX:
            self.answered_since.append(since_us)

    def gave_up(self) -> None:
        """Forget the batches and rounds in progress, after a loss of leadership."""
        self._proposed.clear()
        self._batch_since_us = None
        self._round = None

    def turn_ended(self, now_us: int) -> None:
        """Record the latency of the batches answered in this turn, including its socket writes."""
        for since_us in self.answered_since:
            self.log_requests.observe(now_us - since_us)
        self.answered_since.clear()

    def round_began(self, number: int) -> None:
        """Start timing a ReadIndex round."""
        self._round = (number, self.now_us)

    def round_confirmed(self, number: int) -> None:
        """Record that the rounds up to `number` are confirmed."""
        if self._round is not None and self._round[0] <= number:
            self.rounds.observe(self.now_us - self._round[1])
            self._round = None
