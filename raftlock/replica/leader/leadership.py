"""The leader's side of the lock table: it accepts requests, and sends back answers and events.

It knows nothing of the disk, the network or elections. The replica tells it when a leadership
begins and ends.
"""

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from typing import Any

from raftlock.locks import Applied, LockTable, queries
from raftlock.locks.keys.reads import KeyReads
from raftlock.locks.operations import OPERATIONS, Route, kinds_where
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.frames import Frame, bad_request, overloaded, page_rows
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.leader.backups import Backups
from raftlock.replica.leader.batcher import BATCH_SHARE, Batch, Batcher, Group
from raftlock.replica.leader.bundles import Bundle, bundles
from raftlock.replica.leader.due_commands import DueCommands
from raftlock.replica.leader.queries import (
    admin_refusal,
    read_answer,
    session_answer,
    settings_of,
)
from raftlock.replica.leader.read_index import Read, Reads, Renewal, RenewItem, Waiting
from raftlock.replica.leader.renewals import Renewals
from raftlock.replica.leader.routes import Routes
from raftlock.replica.leader.weights import hidden_names, split
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.in_flight import can_affect_lease
from raftlock.replica.scheduler import Scheduler, Stage, wake_nobody
from raftlock.telemetry.counters import Counters
from raftlock_wire import limits
from raftlock_wire.answers import (
    Answer,
    DeadlockEvent,
    Forbidden,
    KeyedQueued,
    NamedValues,
    NoQuorum,
    SessionEndedEvent,
    SessionEvent,
    SessionOpened,
    Unknown,
)
from raftlock_wire.ids import Index
from raftlock_wire.own import pack_own
from raftlock_wire.requests import (
    AcquireKeyed,
    Attach,
    CancelKeyed,
    Check,
    Describe,
    Get,
    GetSettings,
    KeepAlive,
    KeepLease,
    KeyedRequest,
    LeaseRequest,
    List,
    ListLeases,
    ReadBackup,
    ReadKeys,
    ReadLease,
    Renew,
    Request,
    Top,
)
from raftlock_wire.status import Status

FORGET_EVERY_US = 1_000_000
_HOLD_RENEWALS = kinds_where(lambda op: op.holds_renewals)


class Leadership:
    """The state that a node has only while it leads."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        config: ReplicaConfig,
        table: Callable[[], LockTable],
        clock: LeaseClock,
        outbox: Outbox,
        counters: Counters | None,
    ) -> None:
        self._table = table
        self._clock = clock
        self._outbox = outbox
        self._counters = counters
        self._audit_full = config.audit_full
        self.batcher = Batcher()
        self.reads = Reads()
        self.leases = Deadlines()
        self.routes = Routes()
        self.backups = Backups(cluster_id=config.cluster_id, audit_full=config.audit_full)
        self.serves_from: Index | None = None
        """The first entry of this leader's term, or None if this node does not lead."""
        self.serving = False
        """Whether that entry is applied, so that the table is known to be current (L5)."""
        self.sheddable = 0
        """Unanswered sheddable requests that are logged."""
        self.requests = 0
        """All unanswered requests. Each lease of a renew counts as one."""
        self.pages = 0
        """The rows of the pages that await a ReadIndex round. One turn answers all of them."""
        self.member_requests: list[Read] = []
        """Confirmed requests about the members, for `Members` to answer."""
        self.wake_members = self.wake_maintenance = wake_nobody
        self.answer_top: Callable[[Top, str, int], Answer] = lambda top, *_: overloaded(top.id)
        self.count_refusal: Callable[[ClientConnection, Answer], None] = lambda _, __: None
        """Told of unlogged FORBIDDEN answers, for the audit."""
        self.renewals = Renewals(
            leases=self.leases,
            reads=self.reads,
            batcher=self.batcher,
            counters=counters,
            forbidden=self._forbidden,
            done=self._renewal_done,
            bundle_done=self._bundle_done,
        )
        self.due = DueCommands(
            leases=self.leases, renewals=self.renewals, batcher=self.batcher, counters=counters
        )
        self._blocked: dict[int, list[Read]] = {}
        """Keep-alives that wait for an expiry of their session, by its negated id."""
        self._confirmed: deque[Read] = deque()
        """Confirmed reads that no turn has had room to answer yet."""
        self._answers_left = 0
        self._key_reads = KeyReads()
        self._task = scheduler.task(self._resume, Stage.LEFTOVERS)
        scheduler.task(self._forget_backups, Stage.BACKGROUND, every_us=FORGET_EVERY_US)

    def _resume(self, _now_us: int) -> None:
        """Renew the budgets of a turn, and continue with what did not fit into earlier ones."""
        table, stamp_us, has_leftovers = self._table(), self._clock.stamp_us, self.wants_turn
        self._answers_left = limits.TURN_RENEWALS_MAX
        self._key_reads.begin_turn()
        self.backups.begin_turn()
        self.renewals.resume(table, stamp_us)
        if has_leftovers:
            self._answer_confirmed(table, stamp_us)
            self._spent()

    def _spent(self) -> None:
        """Have the budgets renewed in the next turn, which follows at once if work is left."""
        if self.wants_turn:
            self._task.wake()
        else:
            self._task.retry()

    def _forget_backups(self, _now_us: int) -> None:
        self.backups.forget_idle(self._clock.stamp_us)

    @property
    def wants_turn(self) -> bool:
        """Return whether work waits that did not fit into this turn."""
        return bool(self._confirmed) or self.renewals.wants_turn

    # Accepting requests

    def admit(
        self, table: LockTable, origin: ClientConnection, frame: Frame, receipt_us: int
    ) -> None:
        """Accept a frame. `receipt_us` was read after the last input of the turn (L4)."""
        self.requests += len(frame.requests)
        origin.tenant.requests += len(frame.requests)
        if frame.logged:
            if self._counters is not None:
                self._counters.request_arrived()
            parts = split(table, frame, BATCH_SHARE)
            holds = not _HOLD_RENEWALS.isdisjoint(frame.kinds)
            for part, names in parts:
                self.batcher.add(
                    origin,
                    part.logged,
                    part.encode_logged(),
                    sheddable=part.sheddable,
                    hidden_names=names,
                    hooks=self._hold_renewals(table, origin, part, receipt_us) if holds else (),
                    reservations=frame.reservations if part is parts[-1][0] else (),
                )
            self.sheddable += frame.sheddable
            for session_id in frame.sessions:
                self._touch(table, origin, session_id, receipt_us)
            if AcquireKeyed in frame.kinds or CancelKeyed in frame.kinds:
                self._touch_keyed(table, origin, frame, receipt_us)
        else:
            for release in frame.reservations:
                release()
        unlogged = frame.unlogged
        if origin.is_link and Renew in frame.kinds:
            renews = [request for request in unlogged if type(request) is Renew]
            unlogged = [request for request in unlogged if type(request) is not Renew]
            for bundle in bundles(origin, renews, receipt_us):
                self._count_leases(origin, bundle.size, len(bundle.requests))
                self.renewals.admit(table, bundle, receipt_us)
        for request in unlogged:
            self._admit_unlogged(table, origin, request, receipt_us)
        if frame.unlogged:
            self._spent()

    def _hold_renewals(
        self, table: LockTable, origin: ClientConnection, frame: Frame, receipt_us: int
    ) -> tuple[tuple[int, int], ...]:
        """Record the commands that later renewals wait for (L3). Return (token, receipt) of each."""
        holds = []
        for request in frame.logged:
            if OPERATIONS[type(request)].holds_renewals:
                assert isinstance(request, LeaseRequest)
                if can_affect_lease(table, origin.sender_of(request.id).principal, request):
                    self.leases.command_begins(request.token, receipt_us)
                    holds.append((request.token, receipt_us))
        return tuple(holds)

    def _touch(
        self, table: LockTable, origin: ClientConnection, session_id: int, receipt_us: int
    ) -> None:
        """Keep a session alive from `receipt_us` (L4), and route its events to this connection."""
        session = table.session(session_id)
        if session is not None and not session.ended:
            self.routes.lead(session_id, origin)
            self.leases.keep_alive(session_id, session.ttl_ms, receipt_us)

    def _touch_keyed(
        self, table: LockTable, origin: ClientConnection, frame: Frame, receipt_us: int
    ) -> None:
        """Do the same for the sender's sessions that keyed requests name by their nonces."""
        for request in frame.logged:
            if isinstance(request, KeyedRequest) and (
                found := table.sessions.by_nonce.get(request.nonce)
            ):
                session = table.session(found)
                if (
                    session is not None
                    and session.principal == origin.sender_of(request.id).principal
                ):
                    self._touch(table, origin, found, receipt_us)

    def _admit_unlogged(
        self, table: LockTable, origin: ClientConnection, request: Request, receipt_us: int
    ) -> None:
        if type(request) is KeepLease:
            request = Renew.of(request.id, [("", table.keys.lease_tokens.get(request.lease, 0))])
        if type(request) is Renew:
            self._count_leases(origin, request.lease_count, 1)
            self.renewals.admit(table, Renewal(origin, request), receipt_us)
        elif type(request) is KeepAlive:
            self._keep_alive(table, Read(origin, request, receipt_us), request.session)
        elif OPERATIONS[type(request)].route is Route.ADMIN and not admin_refusal(table, request):
            self.batcher.add(origin, (request,), pack_own(request), sheddable=0)
        else:
            # The refusal of an admin command rests on the table, so it too waits for a round.
            self.pages += page_rows(request)
            origin.tenant.pages += page_rows(request)
            self.reads.add(Read(origin, request, receipt_us))

    def _count_leases(self, origin: ClientConnection, leases: int, requests: int = 0) -> None:
        """Count leases as unanswered, or as answered if negative. They replace so many `requests`."""
        self.requests += leases - requests
        origin.tenant.requests += leases - requests
        origin.leases_in_flight += leases

    def _keep_alive(self, table: LockTable, read: Read, session_id: int) -> None:
        # While an expiry of the session is in flight, the keep-alive waits for its outcome (L3).
        if self.leases.in_flight(-session_id):
            self._blocked.setdefault(-session_id, []).append(read)
            return
        self._touch(table, read.origin, session_id, read.receipt_us)
        self.reads.add(read, urgent=False)

    def take_batch(self, table: LockTable) -> Batch:
        """Return the next entry's commands, with the renewal counts of the leases they affect."""
        return self.batcher.take(
            self.leases.renewals, partial(can_affect_lease, table), partial(hidden_names, table)
        )

    # Answering after a ReadIndex round

    def confirmed(self, table: LockTable, number: int, now_us: int) -> None:
        """Answer what waited for the rounds up to `number`, from the current state (L4)."""
        if self._counters is not None:
            self._counters.round_confirmed(number)
        for waiting in self.reads.confirmed(number):
            if isinstance(waiting, Read):
                self._confirmed.append(waiting)
            else:
                self.renewals.confirmed(waiting)
        self.renewals.answer_confirmed(table, now_us)
        self._answer_confirmed(table, now_us)
        self._spent()

    def _answer_confirmed(self, table: LockTable, now_us: int) -> None:
        """Answer as much as a turn may. Any state later than the round's is just as linearizable."""
        count = min(self._answers_left, len(self._confirmed))
        self._answers_left -= count
        for _ in range(count):
            read = self._confirmed.popleft()
            if OPERATIONS[type(read.request)].route is Route.MEMBERS:
                self.member_requests.append(read)
                self.wake_members()
            else:
                self.finish(read, self._answer(table, read, now_us))

    def _answer(self, table: LockTable, read: Read, now_us: int) -> Answer:
        request = read.request
        principal = read.origin.sender_of(request.id).principal
        match request:
            case KeepAlive() | Attach():
                answer = session_answer(table, request, principal)
                if type(answer) is Forbidden:
                    self._forbidden(read.origin, answer)
                elif type(answer) is SessionOpened:
                    # Only a client that knows the nonce gets the session's events.
                    self.routes.lead(answer.session, read.origin)
                return answer
            case Check():
                return queries.check(table, request)
            case Get() | Describe() | List():
                self.pages -= page_rows(request)
                if isinstance(request, List):
                    # It may need an index that is not built yet.
                    self.wake_maintenance()
                return read_answer(table, request, age_ms=0, leases=self.leases, now_us=now_us)
            case Top():
                self.pages -= page_rows(request)
                return self.answer_top(request, principal, self._clock.read_us or 0)
            case ReadKeys():
                return self._key_reads.keys(table, request)
            case ReadLease():
                left_ms = partial(self.leases.shown_ms, table, "", now_us=now_us)
                return self._key_reads.lease(table, request, principal, left_ms)
            case ListLeases():
                return self._key_reads.leases(table, request, principal)
            case GetSettings():
                values = settings_of(table, audit_full=self._audit_full)
                return NamedValues(id=request.id, values=values)
            case ReadBackup():
                return self.backups.page(table, request, now_us, self._clock.wall_us)
        if OPERATIONS[type(request)].route is Route.LOCAL:
            problem = "it is answered by the node that receives it, and cannot be forwarded"
            return bad_request(request.id, "request", problem)
        # If the version was raised since the command was refused, a retry will succeed.
        return admin_refusal(table, request) or overloaded(request.id)

    def _forbidden(self, origin: ClientConnection, answer: Answer) -> None:
        self.count_refusal(origin, answer)

    def finish(self, read: Read, answer: Answer) -> None:
        """Send the answer to an unlogged request."""
        if self._counters is not None:
            self._counters.operation(read.request.code, answer.status)
        self.requests -= 1
        read.origin.tenant.requests -= 1
        read.origin.tenant.pages -= page_rows(read.request)
        self._outbox.answers(read.origin, (answer,))

    def _renewal_done(self, renewal: Renewal, encoded: bytes | None) -> None:
        self._count_leases(renewal.origin, -len(renewal.items))
        if encoded is None:
            self._outbox.answers(renewal.origin, [renewal.result()])
        else:
            self._outbox.page(renewal.origin, renewal.request.id, encoded)

    def _bundle_done(self, bundle: Bundle, answers: Sequence[Answer]) -> None:
        self._count_leases(bundle.origin, -bundle.size)
        self._outbox.answers(bundle.origin, answers)

    # Answering after apply

    def applied(self, table: LockTable, batch: Batch | None, applied: Applied, now_us: int) -> None:
        """Send the answers and events of an entry, and update deadlines and routes."""
        leases = self.leases
        if applied.new_grants:
            leases.made(table, applied.new_grants)
        if applied.updated_grants:
            leases.granted(table, applied.updated_grants, now_us)
        if applied.ended:
            leases.ended(applied.ended)
        if applied.queued or applied.dequeued:
            leases.waits_changed(applied.queued, applied.dequeued, now_us)
        for session_id, slot, n in applied.suspects:
            leases.suspects.add(session_id, slot, n, now_us)
        for session_id, ttl_ms in applied.sessions_opened:
            leases.keep_alive(session_id, ttl_ms, now_us)
        for session_id in applied.sessions_ended:
            leases.sessions.disarm(session_id)
        if self._counters is not None and (applied.holds or applied.waits):
            self._counters.ended(table.wall_us, applied.holds, applied.waits)
        if batch is not None:
            self._batch_applied(table, batch, applied, now_us)
        for event in applied.events:
            self._push(event)
        for session_id in applied.sessions_ended:
            self._push(SessionEndedEvent(session=session_id))
            self.routes.end(session_id)

    def _batch_applied(self, table: LockTable, batch: Batch, applied: Applied, now_us: int) -> None:
        acquires = requests = 0
        # Only the leader's own group can have results that are not answers.
        results: Sequence[Any] = applied.answers
        end = 0
        for group in batch.groups:
            start, end = end, end + len(group.contents)
            answers = results[start] if end == start + 1 else [*chain(*results[start:end])]
            if group.origin is None:
                if keys := self.due.applied(table, group, answers, applied.ended, now_us):
                    self._unblock(table, keys)
                continue
            if None in applied.compact[start:end]:
                self._group_applied(table, group.origin, group, answers)
            else:
                # Successful acquires and releases need no follow-up, and are counted in bulk.
                acquires += group.sheddable
                requests += len(answers)
            self.sheddable -= group.sheddable
            self.requests -= len(answers)
            group.settle()
            self._outbox.answers(group.origin, answers)
        if self._counters is not None:
            self._counters.answered_ok(acquires=acquires, releases=requests - acquires)

    def _group_applied(
        self, table: LockTable, origin: ClientConnection, group: Group, answers: Sequence[Answer]
    ) -> None:
        if self._counters is not None:
            self._counters.group(group.requests, answers)
        for answer in answers:
            if type(answer) is SessionOpened or type(answer) is KeyedQueued:
                self.routes.lead(answer.session, origin)
        for token, receipt_us in group.hooks:
            self.renewals.command_ended(table, token, receipt_us)

    def _unblock(self, table: LockTable, keys: list[int]) -> None:
        """Resume the renewals and keep-alives that waited, each from its own receipt (L3)."""
        self.renewals.unblock(table, keys)
        for key in filter(self._blocked.__contains__, keys):
            for read in self._blocked.pop(key):
                self._keep_alive(table, read, -key)

    def _push(self, event: SessionEvent) -> None:
        if self._counters is not None and type(event) is DeadlockEvent:
            self._counters.deadlocks += 1
        origin = self.routes.of(event.session)
        if origin is not None:
            if self._counters is not None:
                self._counters.events[event.code] += 1
            self._outbox.event(origin, event)

    # The beginning and end of a leadership

    def begin(self, elected_us: int) -> None:
        """Start a leadership, with no timer armed and nothing in flight."""
        self.leases.begin(elected_us)
        self.renewals.begin(elected_us)

    def serve(self, table: LockTable) -> None:
        """Start answering, now that the first entry of this term is applied (L5)."""
        self.serving = True
        self.leases.start_arming(table)
        self.wake_maintenance()

    def end(self, appended: list[Batch]) -> None:
        """Answer all open requests: UNKNOWN if they were appended, otherwise NO_QUORUM (R4)."""
        if self._counters is not None:
            self._counters.gave_up()
        for batch in appended:
            for group in batch.groups:
                self._give_up(group, Status.UNKNOWN)
        for group in self.batcher.drain():
            self._give_up(group, Status.NO_QUORUM)
        for waiting in (*self.member_requests, *self._confirmed, *self.reads.drain()):
            self._give_up_waiting(waiting, Status.NO_QUORUM)
        self.renewals.end()
        for blocked in self._blocked.values():
            for read in blocked:
                self._give_up_waiting(read, Status.UNKNOWN)
        self._blocked.clear()
        self._confirmed.clear()
        self.member_requests.clear()
        self.routes.clear()
        self.backups.end()
        self.leases.end()
        self.due.end()
        self.sheddable = self.requests = self.pages = 0
        self.serving = False
        self.serves_from = None

    def _give_up(self, group: Group, status: Status) -> None:
        if group.origin is None:
            for hook in group.hooks:
                if isinstance(hook, RenewItem):
                    self.renewals.give_up(hook, status)
            return
        group.settle()
        answers = [_undecided(request, status) for request in group.requests]
        if self._counters is not None:
            self._counters.group(group.requests, answers)
        self._outbox.answers(group.origin, answers)

    def _give_up_waiting(self, waiting: Waiting, status: Status) -> None:
        if isinstance(waiting, Read):
            self.finish(waiting, _undecided(waiting.request, status))
        else:
            self.renewals.give_up(waiting, status)

    def queue_lengths(self) -> dict[str, int]:
        """Return the length of each queue, by name."""
        confirmed, later, blocked = self.renewals.queue_lengths()
        return {
            "groups_to_propose": len(self.batcher),
            "reads": len(self.reads) + len(self.member_requests) + len(self._confirmed) + confirmed,
            "renewals_later": later,
            "renewals_blocked": blocked + sum(map(len, self._blocked.values())),
            "requests_unanswered": self.requests,
            "ordinary_in_log": self.sheddable,
        }


def _undecided(request: Request, status: Status) -> Answer:
    if status is Status.UNKNOWN:
        return Unknown(id=request.id)
    return NoQuorum(id=request.id, why="this node is no longer the leader")
