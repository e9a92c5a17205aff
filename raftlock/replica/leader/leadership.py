"""What only a leader does: it lets requests in, keeps their leases, and sends results and events back.

It owns the batcher, the reads, the leases, their renewals and the push routes of one leadership, and whether it serves. It must not know
about the disk, the network or elections: the replica tells it when leadership begins and ends.
"""

from enum import Enum, auto
from functools import partial
from itertools import takewhile
from typing import Any

from raftlock.locks import Applied, LockTable
from raftlock.replica.admission.classify import ClassifiedFrame, no_quorum, unknown
from raftlock.replica.admission.connection import Origin
from raftlock.replica.admission.outbox import Outbox
from raftlock.replica.admission.singles import single
from raftlock.replica.leader.batcher import Batch, Batcher, Group
from raftlock.replica.leader.read_index import (
    ADMIN_COMMANDS,
    Read,
    Reads,
    Renewal,
    RenewItem,
    Waiting,
    admin_answer,
    admin_refusal,
    read_answer,
    session_answer,
)
from raftlock.replica.leader.routes import Routes
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.in_flight import can_affect_lease
from raftlock.replica.leases.renewals import Renewals
from raftlock.telemetry.counters import Counters
from raftlock_wire import limits
from raftlock_wire.codec import pack
from raftlock_wire.ids import Index
from raftlock_wire.limits import DUE_STEPS_PER_ENTRY_MAX, TIMEOUTS_PER_ENTRY_MIN
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status

type Request = tuple[Any, ...]

_ACQUIRE, _KEEP_ALIVE = int(Op.ACQUIRE), int(Op.KEEP_ALIVE)
OPENING = frozenset({int(Op.OPEN_SESSION), int(Op.ATTACH)})
_ON_LEASE = frozenset({int(Op.CHANGE_TTL), int(Op.FORCE_RELEASE)})
OF_MEMBERS = frozenset(
    {int(Op.MEMBERS), int(Op.ADD_MEMBER), int(Op.PROMOTE_MEMBER), int(Op.REMOVE_MEMBER)}
)
"""Requests that rest on consensus and not on the table."""
_OF_SESSIONS = frozenset({int(Op.KEEP_ALIVE), int(Op.ATTACH)})
_NOT_LEADING = "this node is no longer the leader"


class Hook(Enum):
    """Marks a command of the leader's own that something waits for."""

    EXPIRE = auto()
    """Renewals of its lease do (L3)."""
    TIMEOUT = auto()
    """The next WaitTimeouts do, where very many are due."""
    SWEEP = auto()
    """The next Sweeps do."""


class Leadership:
    """The leader's side of the lock table."""

    def __init__(self, outbox: Outbox, counters: Counters | None, *, audit_full: str) -> None:
        """`audit_full`: what was chosen at the bootstrap, for those who ask for the settings."""
        self._outbox = outbox
        self._counters = counters
        self._audit_full = audit_full
        self.batcher = Batcher()
        self.reads = Reads()
        self.leases = Deadlines()
        self.serves_from: Index | None = None
        """The first entry of the own term; None: this node does not lead."""
        self.serving = False
        """Whether that entry is applied, so that the table may be spoken for (L5)."""
        self.routes = Routes()
        self.ordinary = 0
        """Requests of the ordinary budget in the log without an answer (decision 16)."""
        self.requests = 0
        """All requests without an answer, each item of a renew counted."""
        self.pages = 0
        """Pages of lists that wait for a round: one turn answers all of them."""
        self.of_members: list[Read] = []
        """Confirmed requests about the members: the replica hands them on."""
        self.forbidden: list[tuple[Origin, tuple[Any, ...]]] = []
        """Answers of this turn that forbid something and are in no log: they are counted (`Refusals`)."""
        self.renewing = Renewals(
            leases=self.leases,
            reads=self.reads,
            batcher=self.batcher,
            counters=counters,
            forbidden=self.forbidden,
            done=self._renewal_done,
        )
        self._blocked: dict[int, list[Read]] = {}
        """Keep-alives that wait for an Expire of their session, by minus its id."""
        self._sweeps_in_flight = 0
        self._confirmed: list[Read] = []
        """What a majority has confirmed, and no turn had room to answer yet."""
        self._answers_left = 0

    # requests

    def go_on(self, table: LockTable, now_us: int) -> None:
        """Go on with what the turns before had no room for, and give this turn its own room."""
        self._answers_left = limits.TURN_RENEWALS_MAX
        self.renewing.go_on(table, now_us)
        if self._confirmed:
            self._answer_confirmed(table, now_us)

    @property
    def wants_turn(self) -> bool:
        """Return whether something waits that this turn had no room for."""
        waits = bool(self._confirmed or self.of_members)
        return waits or self.renewing.wants_turn or self.leases.wants_turn

    def admit(
        self, table: LockTable, origin: Origin, sorted_: ClassifiedFrame, receipt_us: int
    ) -> None:
        """Take in what the door let through. `receipt_us` was read after the last input of the turn (L4)."""
        self.requests += len(sorted_.logged) + len(sorted_.others)
        if sorted_.logged:
            if self._counters is not None:
                self._counters.request_came()
            self.batcher.add(
                origin,
                sorted_.logged,
                sorted_.body,
                ordinary=sorted_.ordinary,
                plain=sorted_.plain,
                hooks=() if sorted_.plain else self._note(table, origin, sorted_, receipt_us),
            )
            self.ordinary += sorted_.ordinary
            if sorted_.session > 0:
                self._touch(table, origin, sorted_.session, receipt_us)
            elif sorted_.session < 0:
                for session in {r[2]: None for r in sorted_.logged if r[0] == Op.ACQUIRE}:
                    self._touch(table, origin, session, receipt_us)
        for request in sorted_.others:
            self._other(table, origin, request, receipt_us)

    def _note(
        self, table: LockTable, origin: Origin, sorted_: ClassifiedFrame, receipt_us: int
    ) -> tuple[tuple[int, int], ...]:
        """Note the commands that later renewals must wait for (L3). Return the token and receipt of each."""
        noted = []
        for request in sorted_.logged:
            if request[0] in _ON_LEASE and can_affect_lease(table, origin.principal, request):
                self.leases.command_begins(request[3], receipt_us)
                noted.append((request[3], receipt_us))
        return tuple(noted)

    def admit_single(
        self, table: LockTable, origin: Origin, payload: bytes, receipt_us: int
    ) -> bool:
        """Take in a frame of one acquire, release or keep-alive. Return whether it is one, and both budgets are far from used up."""
        far = limits.ORDINARY_REQUESTS_MAX // 2
        request = single(origin, payload) if self.requests + self.ordinary < far else None
        if request is None:
            return False
        origin.in_flight += 1
        self.requests += 1
        if request[0] == _KEEP_ALIVE:
            self._keep_alive(table, Read(origin, request, receipt_us))
            return True
        if self._counters is not None:
            self._counters.request_came()
        ordinary = 1 if request[0] == _ACQUIRE else 0
        self.batcher.add(origin, (request,), payload[1:], ordinary=ordinary, plain=True)
        if ordinary:
            self.ordinary += 1
            self._touch(table, origin, request[2], receipt_us)
        return True

    def _touch(self, table: LockTable, origin: Origin, session: int, receipt_us: int) -> None:
        """Let a logged request of a session keep it alive, from its receipt (L4)."""
        view = table.session(session)
        if view is not None and not view.ended:
            self.routes.lead(session, origin)
            self.leases.keep_alive(session, view.ttl_ms, receipt_us)

    def _other(self, table: LockTable, origin: Origin, request: Request, receipt_us: int) -> None:
        code = request[0]
        if code == Op.RENEW:
            self.requests += len(request[2]) - 1
            origin.renewing += len(request[2])
            self.renewing.admit(table, Renewal(origin, request), receipt_us)
        elif code == Op.KEEP_ALIVE:
            self._keep_alive(table, Read(origin, request, receipt_us))
        elif code in ADMIN_COMMANDS and admin_refusal(table, request) is None:
            self.batcher.add(origin, (request,), pack(request), ordinary=0, plain=False)
        else:
            self.pages += code == Op.LIST
            self.reads.add(Read(origin, request, receipt_us))

    def _keep_alive(self, table: LockTable, read: Read) -> None:
        session = read.request[2]
        # An Expire of the session is in flight: the keep-alive goes on by the state after it (L3).
        if self.leases.in_flight(-session):
            self._blocked.setdefault(-session, []).append(read)
            return
        view = table.session(session)
        if view is not None and not view.ended:
            self.routes.lead(session, read.origin)
            self.leases.keep_alive(session, view.ttl_ms, read.receipt_us)
        self.reads.add(read, pressing=False)

    # answers by the state, after a confirmed round

    def confirmed(self, table: LockTable, number: int, now_us: int) -> None:
        """Answer what waited for rounds up to `number`, by the state now (L4); what is too much for a turn, in the next ones."""
        counters = self._counters
        if counters is not None:
            counters.round_confirmed(number)
        for waiting in self.reads.confirmed(number):
            if isinstance(waiting, Read):
                self._confirmed.append(waiting)
            else:
                self.renewing.confirmed(waiting)
        self.renewing.answer_confirmed(table, now_us)
        self._answer_confirmed(table, now_us)

    def _answer_confirmed(self, table: LockTable, now_us: int) -> None:
        """Answer as much as a turn may. A later state is as good as that of the round: it holds all that came before."""
        counters = self._counters
        answers: dict[Origin, list[Any]] = {}
        most = self._answers_left
        reads, self._confirmed = self._confirmed[:most], self._confirmed[most:]
        self._answers_left -= len(reads)
        for read in reads:
            if read.request[0] in OF_MEMBERS:
                self.of_members.append(read)
                continue
            answer = self._answer(table, read, now_us)
            if counters is not None:
                counters.operation(read.request[0], answer[1])
            answers.setdefault(read.origin, []).append(answer)
        for origin, batch in answers.items():
            self._send(origin, batch)

    def _renewal_done(self, renewal: Renewal, encoded: bytes | None) -> None:
        self.requests -= len(renewal.items)
        renewal.origin.renewing -= len(renewal.items)
        if encoded is None:
            self._outbox.answers(renewal.origin, [renewal.result()])
        else:
            self._outbox.page(renewal.origin, encoded)

    def _send(self, origin: Origin, answers: list[Any]) -> None:
        self.requests -= len(answers)
        self._outbox.answers(origin, answers)

    def finish(self, read: Read, answer: tuple[Any, ...]) -> None:
        """Send the answer to a request that was handed on."""
        if self._counters is not None:
            self._counters.operation(read.request[0], answer[1])
        self._send(read.origin, [answer])

    def _answer(self, table: LockTable, read: Read, now_us: int) -> tuple[Any, ...]:
        request = read.request
        code, request_id = request[0], request[1]
        if code in _OF_SESSIONS:
            answer = session_answer(table, read)
            if answer[1] == Status.FORBIDDEN:
                self.forbidden.append((read.origin, answer))
            elif code == Op.ATTACH and answer[1] == Status.OK:
                # Only who knows the nonce gets the session's events.
                self.routes.lead(request[2], read.origin)
            return answer
        if code == Op.SETTINGS or code in ADMIN_COMMANDS:
            return admin_answer(table, request, audit_full=self._audit_full)
        if code == Op.CHECK:
            return table.check(request_id, request[2], request[3])
        if code == Op.LIST:
            self.pages -= 1
        return read_answer(table, request, age_ms=0, leases=self.leases, now_us=now_us)

    # what apply did

    def applied(self, table: LockTable, batch: Batch | None, applied: Applied, now_us: int) -> None:
        """Send back the results of an entry, and keep deadlines and routes as it says."""
        leases = self.leases
        if applied.made:
            leases.made(applied.made)
        if applied.granted:
            leases.granted(table, applied.granted, now_us)
        if applied.ended:
            leases.ended(applied.ended)
        if applied.queued or applied.unqueued:
            leases.waits_changed(applied.queued, applied.unqueued, now_us)
        for session, ttl_ms in applied.opened:
            leases.keep_alive(session, ttl_ms, now_us)
        for session in applied.sessions_ended:
            leases.sessions.disarm(session)
        if batch is not None:
            self._batch_applied(table, batch, applied, now_us)
        for event in applied.events:
            self._push(event)
        for session in applied.sessions_ended:
            self._push((0, int(Event.SESSION_ENDED), session, 0))
            self.routes.end(session)

    def _batch_applied(self, table: LockTable, batch: Batch, applied: Applied, now_us: int) -> None:
        acquires = requests = 0
        for group, answers, brief in zip(batch.groups, applied.answers, applied.brief, strict=True):
            if group.origin is None:
                self._own_applied(table, group, answers, applied.ended, now_us)
            elif brief is None:
                self._group_applied(table, group.origin, group, answers)
            else:
                # Acquires and releases that are all OK: they are counted without a look at any.
                acquires += group.ordinary
                requests += len(answers)
                self._outbox.answers(group.origin, answers)
        self.ordinary -= acquires
        self.requests -= requests
        if self._counters is not None:
            self._counters.answered_ok(acquires=acquires, releases=requests - acquires)

    def _group_applied(
        self, table: LockTable, origin: Origin, group: Group, answers: list[Any]
    ) -> None:
        self.ordinary -= group.ordinary
        if self._counters is not None:
            self._counters.group(group.requests, answers)
        if not group.plain:
            for request, answer in zip(group.requests[2:], answers, strict=True):
                if request[0] == Op.OPEN_SESSION and answer[1] == Status.OK:
                    self.routes.lead(answer[3], origin)
            for token, receipt_us in group.hooks:
                self.renewing.command_ended(table, token, receipt_us)
        self.requests -= len(answers)
        self._outbox.answers(origin, answers)

    def _own_applied(
        self, table: LockTable, group: Group, answers: list[Any], ended: list[int], now_us: int
    ) -> None:
        expires, expire = [], Hook.EXPIRE
        for command, hook, answer in zip(group.requests[2:], group.hooks, answers, strict=True):
            if hook is expire:
                expires.append(command)
            elif hook is Hook.TIMEOUT:
                self.leases.timeouts_in_flight -= 1
            elif isinstance(hook, RenewItem):
                self.renewing.logged(table, hook, answer, now_us)
            elif hook is Hook.SWEEP:
                self._sweeps_in_flight -= 1
        if expires:
            self._unblock(table, self.leases.expires_applied(table, expires, ended, now_us))

    def _unblock(self, table: LockTable, keys: list[int]) -> None:
        """Let waiting renewals and keep-alives go on, by the new state, each with its own receipt (L3)."""
        self.renewing.unblock(table, keys)
        for key in filter(self._blocked.__contains__, keys):
            for read in self._blocked.pop(key):
                self._keep_alive(table, read)

    def _push(self, event: tuple[Any, ...]) -> None:
        origin = self.routes.of(event[2])
        if origin is not None:
            if self._counters is not None:
                self._counters.events[event[1]] += 1
            self._outbox.event(origin, event)

    def take_batch(self, table: LockTable) -> Batch:
        """Return the next entry's commands. A lease's count of renewals leaves with the first that can affect it."""
        return self.batcher.take(self.leases.renewals, partial(can_affect_lease, table))

    # the leader's own commands

    def propose_due(self, table: LockTable, now_us: int, handled_until_us: int) -> None:
        """Add Expire, WaitTimeout and Sweep for what is due, after the input before it was handled (L3).

        `handled_until_us`: what came up to this time is handled. A renewal that came before its lease was due and still
        waits for its turn is not overtaken by the Expire.
        """
        handled_until_us = self.renewing.handled_until_us(handled_until_us)
        due = self.leases.due(table, min(now_us, handled_until_us), self.renewing.blocked_tokens)
        room = max(DUE_STEPS_PER_ENTRY_MAX - len(due), TIMEOUTS_PER_ENTRY_MIN)
        waits = self.leases.waits_due(now_us, room)
        if due:
            self.batcher.commands(due, Hook.EXPIRE)
        if waits:
            self.batcher.commands(waits, Hook.TIMEOUT)
        if self._counters is not None and (due or waits):
            sessions = len(list(takewhile(lambda command: command[0] == Op.EXPIRE_SESSION, due)))
            self._counters.expiries["session"] += sessions
            self._counters.expiries["lock"] += len(due) - sessions
            self._counters.expiries["wait"] += len(waits)
        if (table.ending or table.handing_on) and not self._sweeps_in_flight:
            for command in table.open_sweeps():
                self._sweeps_in_flight += 1
                if self._counters is not None:
                    self._counters.sweeps += 1
                self.batcher.command(command, Hook.SWEEP)

    # the ends of leadership and of connections

    def begin(self, elected_us: int) -> None:
        """Start a leadership: nothing is armed, nothing is in flight."""
        self.leases.begin(elected_us)
        self.renewing.begin(elected_us)
        self._sweeps_in_flight = 0

    def serve(self, table: LockTable) -> None:
        """Begin to answer: the first entry of the own term is applied (L5)."""
        self.serving = True
        self.leases.start_arming(table)

    def end(self, appended: list[Batch]) -> None:
        """Answer everything that is open: UNKNOWN for what was appended, "not taken" for the rest (R4)."""
        if self._counters is not None:
            self._counters.gave_up()
        for batch in appended:
            for group in batch.groups:
                self._give_up(group, appended=True)
        for group in self.batcher.drain():
            self._give_up(group, appended=False)
        for waiting in (*self.of_members, *self._confirmed, *self.reads.drain()):
            self._give_up_waiting(waiting, Status.NO_QUORUM)
        self.renewing.end()
        for blocked in self._blocked.values():
            for read in blocked:
                self._give_up_waiting(read, Status.UNKNOWN)
        self._blocked.clear()
        self._confirmed.clear()
        self.of_members.clear()
        self.routes.clear()
        self.leases.end()
        self.ordinary = self.requests = self.pages = self._sweeps_in_flight = 0
        self.serving = False
        self.serves_from = None

    def _give_up(self, group: Group, *, appended: bool) -> None:
        status = Status.UNKNOWN if appended else Status.NO_QUORUM
        if group.origin is None:
            for hook in group.hooks:
                if isinstance(hook, RenewItem):
                    self.renewing.give_up(hook, status)
            return
        requests = group.requests[2:]
        answers: list[Any] = [
            unknown(r[1]) if appended else no_quorum(r, _NOT_LEADING) for r in requests
        ]
        if self._counters is not None:
            self._counters.group(group.requests, answers)
        self._send(group.origin, answers)

    def _give_up_waiting(self, waiting: Waiting, status: Status) -> None:
        if not isinstance(waiting, Read):
            self.renewing.give_up(waiting, status)
        elif status is Status.UNKNOWN:
            self.finish(waiting, unknown(waiting.request[1]))
        else:
            self.finish(waiting, no_quorum(waiting.request, _NOT_LEADING))

    def queue_lengths(self) -> dict[str, int]:
        """Return how much waits where."""
        confirmed, later, blocked = self.renewing.queue_lengths()
        return {
            "groups_to_propose": len(self.batcher),
            "reads": len(self.reads) + len(self.of_members) + len(self._confirmed) + confirmed,
            "renewals_later": later,
            "renewals_blocked": blocked + sum(map(len, self._blocked.values())),
            "requests_unanswered": self.requests,
            "ordinary_in_log": self.ordinary,
        }
