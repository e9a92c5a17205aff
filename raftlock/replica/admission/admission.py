"""The side of a node that clients see: every frame of theirs, and which way each request in it goes.

It owns the frames that came and are not looked at yet, those that a new leader holds back until it serves, and the
decision what is answered here, refused, let in or sent on to the leader (R7). It must not know the log or the disk,
but for whether this node leads and whether there is room.

A turn looks at so much and no more, and each connection has its share of that: one that asks without end waits for
itself, and the others hardly for it.
"""

from collections import Counter
from collections.abc import Callable
from itertools import chain
from typing import Any

from raftlock.locks import LockTable
from raftlock.raft import Raft, Role
from raftlock.replica import peer_messages
from raftlock.replica.admission import classify
from raftlock.replica.admission.concealing import ids_to_conceal
from raftlock.replica.admission.connection import Origin
from raftlock.replica.admission.connections import Clients, goodbye, refused_hello
from raftlock.replica.admission.fair_queue import FairQueue
from raftlock.replica.admission.forwarding import Forwarder
from raftlock.replica.admission.leaderless import PendingForLeader
from raftlock.replica.admission.outbox import Outbox
from raftlock.replica.admission.tracing import way_of
from raftlock.replica.apply import Applier
from raftlock.replica.audit.queries import AuditQueries
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.audit.refusal_counts import RefusalCounts
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.effects import CloseClient, Effects
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.read_index import read_answer
from raftlock.telemetry.counters import Counters
from raftlock_wire import limits
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

type Answer = tuple[Any, ...]
type Frame = tuple[bytes, int]
"""A payload, and the stamp of the turn before it came."""

REQUESTS_MAX = limits.ORDINARY_REQUESTS_MAX + limits.RESERVED_REQUESTS_MAX
_RENEW = int(Op.RENEW)


class Admission:
    """What stands between the clients of this node and its leadership, or its leader."""

    def __init__(
        self,
        *,
        node_id: NodeId,
        raft: Raft,
        log_writer: LogWriter,
        leadership: Leadership,
        clients: Clients,
        outbox: Outbox,
        effects: Effects,
        counters: Counters | None,
        refusals: RefusalCounts,
        recorder: AuditRecorder,
        status: Callable[[], dict[str, int | str | bool]],
        applier: Applier,
        trace: bool,
    ) -> None:
        """Answer NODE_STATUS with `status`. `trace`: note which way each frame goes."""
        self._node_id = node_id
        self._raft = raft
        self._log_writer = log_writer
        self._leadership = leadership
        self._clients = clients
        self._outbox = outbox
        self._effects = effects
        self._counters = counters
        self._refusals = refusals
        self._recorder = recorder
        self._status = status
        self._trace = trace
        self.records = AuditQueries(
            clients=clients, outbox=outbox, effects=effects, counters=counters
        )
        self._applier = applier
        self._came: list[tuple[Origin, Frame]] = []
        """Frames since the last turn, each with that turn's stamp."""
        self._waiting: FairQueue[Origin, Frame] = FairQueue()
        """Frames that did not fit into the turns before, or came together with too many others."""
        self.waiting_size = 0
        """Bytes of all frames that wait or are held back."""
        self._ended: set[Origin] = set()
        """Connections that were closed in this turn for what they sent."""
        self._excess: list[tuple[Origin, bytes]] = []
        self._turned_us = 0
        self.unserved: list[tuple[Origin, Frame]] = []
        """Frames that are held back until this leader serves."""
        self.leaderless = PendingForLeader()
        self._releases = False
        """Whether some of that may go on, and waits for its turn."""
        self._elected_us = 0
        self._forwarder = Forwarder(node_id=node_id, leadership=leadership, effects=effects)
        self._takes_singles = False
        self._pages_left = 0
        self._pages_of: Counter[Origin] = Counter()
        """Pages of lists that this turn answers, by connection."""
        self._status_now: dict[str, int | str | bool] | None = None

    # input: kept until the turn

    def closed(self, conn_id: int) -> None:
        """Learn that a client connection is gone. What it sent before is handled yet."""
        self._forwarder.closed(self._clients.closed(conn_id))

    def frame(self, conn_id: int, payload: bytes) -> bool:
        """Take a client's frame. Return whether more of the connection is welcome."""
        origin = self._clients.local.get(conn_id)
        if origin is None:
            return True
        self._wait(origin, payload)
        wanted = origin.wants_input
        if not wanted:
            self._clients.paused[conn_id] = origin
        return wanted

    def _wait(self, origin: Origin, payload: bytes) -> None:
        size = len(payload) + limits.FRAME_KEPT_SIZE
        if self.waiting_size + size > limits.WAITING_SIZE_MAX:
            self._excess.append((origin, payload))
            return
        self.waiting_size += size
        origin.waiting_size += size
        self._came.append((origin, (payload, self._turned_us)))

    def forwarded(self, peer: NodeId, message: peer_messages.Forwarded) -> None:
        """Take what a follower sent on, or what the leader sends back (R7)."""
        code, items = message
        if code == peer_messages.FORWARD:
            for conn_id, principal, address, payload in items:
                self._wait(self._clients.behind(peer, conn_id, principal, address), payload)
        elif code == peer_messages.FORWARD_RESULT:
            for conn_id, messages in items:
                self._clients.result(conn_id, messages)
        elif code == peer_messages.FORWARD_CLOSED:
            for conn_id in items:
                self._forwarder.closed(self._clients.closed_behind(peer, conn_id))
        elif code == peer_messages.REFUSALS:
            for since_us, refused in items:
                self._refusals.reported(peer, since_us, refused)

    def peer_lost(self, peer: NodeId) -> None:
        """Forget the connections behind a peer; what was sent on to it as the leader is UNKNOWN."""
        for origin in self._clients.node_lost(peer):
            self._drop(origin)
            self._leadership.routes.forget(origin)
        if peer == self._raft.leader_id:
            self._clients.leader_lost()

    def elected(self, stamp_us: int) -> None:
        """Begin a leadership: what waits came before all of its deadlines, whatever the lease clock was until now (L7)."""
        self._go_on_with_unserved()
        self._came = [(origin, (payload, stamp_us)) for origin, (payload, _) in self._came]
        self._turned_us = self._elected_us = stamp_us

    def stepped_down(self) -> None:
        """Let what was held back go on to the next leader."""
        # Followers tell their next leader of connections that close: here nobody would ever forget them.
        self._clients.remote.clear()
        self._go_on_with_unserved()

    def _go_on_with_unserved(self) -> None:
        """Let what was held back go before what came after it."""
        later = [self._waiting.take(limits.TURN_SHARE) for _ in range(len(self._waiting))]
        self._came[:0] = [*self.unserved, *later]
        self.unserved = []

    # the turn

    def turn(self, table: LockTable, receipt_us: int, now_us: int) -> None:
        """Handle the frames that came, each connection in its turn, up to the bound of a turn.

        `receipt_us` lies on the lease clock, `now_us` on the node's own.
        """
        self.leaderless.look(now_us, leader_known=self._clients.leader_id != NO_NODE)
        self._releases = False
        if self.waiting_size or self._excess:
            self._take_frames(table, receipt_us, now_us)
        self._ended.clear()
        self._turned_us = receipt_us
        self.records.turn(table.applied_index)
        self._forwarder.turn(self._clients.leader_id, self._clients.numbers_over)

    def _take_frames(self, table: LockTable, receipt_us: int, now_us: int) -> None:
        # Those of earlier turns that wait for a majority are answered together, perhaps in this turn.
        self._pages_left = max(0, limits.PAGES_PER_TURN_MAX - self._leadership.pages)
        self._pages_of.clear()
        self._status_now = None
        if self._leadership.serving and self.unserved:
            self._go_on_with_unserved()
        excess, self._excess = self._excess, []
        for origin, payload in excess:
            self._refuse_whole(origin, payload)
        if self.leaderless and not (self.leaderless.hopes or self._holds_back):
            self._release(table, receipt_us)
        is_open = self._leadership.serving and self._log_writer.room and not self._recorder.full
        self._takes_singles = is_open and not (self._trace or self.leaderless)
        came, self._came = self._came, []
        if not self._waiting.count and self._is_few(came):
            # Nearly always: together they are less than a turn's work, so it does not matter whose turn it is.
            self._take_in_order(table, came, receipt_us, now_us)
        else:
            self._take_turns(table, came, receipt_us, now_us)

    def _is_few(self, came: list[tuple[Origin, Frame]]) -> bool:
        """Return whether all that came is about the work of one turn, and nobody has much more of it than others."""
        count = len(came)
        if count > limits.TURN_FRAMES_FEW or self.waiting_size > limits.TURN_SIZE_FEW:
            return False
        if count <= limits.TURN_FRAMES_OF_ANYONE:
            return True
        return 2 * len({origin for origin, _ in came}) > count

    def _release(self, table: LockTable, receipt_us: int) -> None:
        """Let what has waited for a leader go on: there is one, or it has waited for long enough."""
        left = 4 * limits.TURN_WORK_MAX
        while len(self.leaderless) and left > 0:
            origin, sorted_ = self.leaderless.take()
            left -= classify.work(sorted_.logged, sorted_.others)
            self._count_waiting(origin, -len(sorted_.passed))
            if self._leadership.serving:
                # Each was sorted out as if it had all the room that there is.
                sorted_ = classify.sort_again(sorted_, origin.attached, *self._room(origin))
                sorted_ = self._without_pages(origin, sorted_)
                if sorted_.refused:
                    self._refuse(origin, sorted_.refused)
            self._let_in(table, origin, sorted_, receipt_us)
        self._releases = len(self.leaderless) > 0

    def _count_waiting(self, origin: Origin, size: int) -> None:
        self.waiting_size += size
        origin.waiting_size += size

    def _take_in_order(
        self, table: LockTable, came: list[tuple[Origin, Frame]], receipt_us: int, now_us: int
    ) -> None:
        """Handle all frames that came."""
        holds_back = self._holds_back
        for origin, item in came:
            # A line for each frame and one more call cost 10 % with one request a frame (bench: closed_1000).
            if holds_back or self._ended:
                self._take(table, origin, item, receipt_us, now_us)
                continue
            payload = item[0]
            size = len(payload) + limits.FRAME_KEPT_SIZE
            self.waiting_size -= size
            origin.waiting_size -= size
            self._frame(table, origin, payload, receipt_us, now_us)

    def _take_turns(
        self, table: LockTable, came: list[tuple[Origin, Frame]], receipt_us: int, now_us: int
    ) -> None:
        """Handle as many frames as a turn takes on, each connection in its turn."""
        waiting, left = self._waiting, limits.TURN_WORK_MAX
        for origin, item in came:
            waiting.add(origin, item, limits.TURN_SHARE)
        while waiting and left > 0:
            origin, item = waiting.take(limits.TURN_SHARE)
            work = self._take(table, origin, item, receipt_us, now_us)
            waiting.charge(origin, work)
            left -= work

    def _take(
        self, table: LockTable, origin: Origin, item: Frame, receipt_us: int, now_us: int
    ) -> int:
        """Handle a frame, or hold it back. Return how much work it was."""
        if self._holds_back and (origin.greeted or not origin.local):
            # Nothing that rests on the table is answered before an entry of the own term is applied (L5).
            self.unserved.append((origin, item))
            return 0
        payload = item[0]
        self._count_waiting(origin, -len(payload) - limits.FRAME_KEPT_SIZE)
        if origin in self._ended:
            return 0
        return self._frame(table, origin, payload, receipt_us, now_us)

    @property
    def _holds_back(self) -> bool:
        """Return whether this leader does not serve yet."""
        return self._raft.role is Role.LEADER and not self._leadership.serving

    @property
    def wants_turn(self) -> bool:
        """Return whether frames wait that this turn had no room for."""
        return self._waiting.count > 0 or self._releases

    def handled_until_us(self, stamp_us: int) -> int:
        """Return until when all that came is handled: what ends by the clock ends only up to there (L3)."""
        waiting = self._waiting
        handled_us = min(seen_us for _, seen_us in waiting.heads()) if waiting.count else stamp_us
        return min(handled_us, self._elected_us) if self._releases else handled_us

    def _frame(
        self, table: LockTable, origin: Origin, payload: bytes, receipt_us: int, now_us: int
    ) -> int:
        """Handle a frame. Return how much work it was."""
        if self._takes_singles and self._leadership.admit_single(
            table, origin, payload, receipt_us
        ):
            return classify.FRAME_WORK + classify.REQUEST_WORK
        try:
            requests = classify.decode_frame(payload, self._leadership.leases.locks.requests)
        except BadFrame as error:
            if self._counters is not None:
                self._counters.refusals["bad_frame"] += 1
            self._close_bad(origin, error)
            return classify.work((), [])
        if origin.local and not origin.greeted:
            self._greet(origin, requests)
            return classify.work(requests, [])
        origin.in_flight += len(requests)
        if self._exceeds_share(origin, 0):
            self._refuse(origin, [classify.overloaded(r, "queue") for r in requests])
            return classify.work(requests, [])
        room, reason = self._room(origin)
        attached = origin.attached if origin.local else None
        work = classify.FRAME_WORK + classify.REQUEST_WORK * len(requests)
        sorted_ = classify.sort_out(payload, requests, attached, room, reason)
        if origin.rights is not None:
            named = bool(origin.principal)
            sorted_ = classify.without_denied(sorted_, origin.rights, origin.attached, named=named)
            requested = chain(sorted_.logged, sorted_.others)
            origin.concealed.update(ids_to_conceal(requested, origin.rights))
        if sorted_.others:
            work = classify.work(requests, sorted_.others)
            sorted_ = self._without_pages(origin, sorted_)
            sorted_ = self._without_excess_renewals(origin, sorted_)
        if origin.local and not sorted_.plain:
            sorted_ = self._without_excess(table, origin, sorted_)
        if sorted_.refused:
            self._refuse(origin, sorted_.refused)
        if sorted_.others and origin.local:
            sorted_ = self._answer_here(table, origin, sorted_, now_us)
        if sorted_.logged or sorted_.others:
            if self._trace:
                goes = (
                    "log" if self._leadership.serving else f"node-{self._raft.leader_id or 'none'}"
                )
                self._effects.notices.append(way_of(origin, requests, goes=goes))
            if origin in self.leaderless:
                self._count_waiting(origin, self.leaderless.keep(origin, sorted_))
            else:
                self._let_in(table, origin, sorted_, receipt_us)
        return work

    def _exceeds_share(self, origin: Origin, leases: int) -> bool:
        """Return whether a connection would hold more of the leader's budget than is free, with `leases` more to renew.

        So one that floods gets half of it, and n of them leave a share of 1 / (n + 1) to the others (dynamic thresholds:
        Choudhury and Hahne, 1998).
        """
        return (
            origin.in_flight + origin.renewing + leases > REQUESTS_MAX - self._leadership.requests
        )

    def _room(self, origin: Origin) -> tuple[int, str]:
        """Return how many ordinary requests are let in, and why no more: the last quarter is for who asks for little."""
        if (serving := self._leadership.serving) and not self._log_writer.room:
            return 0, "disk"
        most = limits.ORDINARY_REQUESTS_MAX
        if origin.in_flight > limits.LIGHT_REQUESTS_MAX:
            most -= most // 4
        full = serving and self._recorder.full
        return most - self._leadership.ordinary, classify.AUDIT_FULL if full else "queue"

    def _refuse_whole(self, origin: Origin, payload: bytes) -> None:
        """Refuse what came while too much waits already; it was not looked at."""
        try:
            requests = classify.decode_frame(payload)
        except BadFrame as error:
            self._close_bad(origin, error)
            return
        origin.in_flight += len(requests)
        self._refuse(origin, [classify.overloaded(request, "queue") for request in requests])

    def _let_in(
        self, table: LockTable, origin: Origin, sorted_: classify.ClassifiedFrame, receipt_us: int
    ) -> None:
        """Let this node's leadership take the requests, or the leader, or say that nobody can."""
        if self._leadership.serving:
            self._leadership.admit(table, origin, sorted_, receipt_us)
        elif origin.local and self._clients.leader_id not in (NO_NODE, self._node_id):
            self._clients.forwarded(origin, sorted_)
            if self._counters is not None:
                self._counters.forwarded += len(sorted_.logged) + len(sorted_.others)
            self._forwarder.frame(origin, sorted_.passed)
        elif origin.local and self.leaderless.hopes:
            self._count_waiting(origin, self.leaderless.keep(origin, sorted_))
        else:
            why = "no leader is known" if origin.local else "this node is not the leader"
            refused = [classify.no_quorum(r, why) for r in (*sorted_.logged, *sorted_.others)]
            self._refuse(origin, refused)

    # what is refused

    def _refuse(self, origin: Origin, answers: list[Answer]) -> None:
        if self._counters is not None:
            self._counters.refused(answers)
        self._refusals.refused(origin, answers)
        self._outbox.answers(origin, answers)

    def _without_excess(
        self, table: LockTable, origin: Origin, sorted_: classify.ClassifiedFrame
    ) -> classify.ClassifiedFrame:
        """Refuse to open more sessions than a connection may carry."""
        requests = (*sorted_.logged, *sorted_.others)
        refused = self._clients.note_opening(origin, requests, lambda: origin.forget_ended(table))
        return classify.without(sorted_, {a[0] for a in refused}, refused) if refused else sorted_

    def _without_excess_renewals(
        self, origin: Origin, sorted_: classify.ClassifiedFrame
    ) -> classify.ClassifiedFrame:
        """Refuse a frame's renewals if their leases are more than the connection's share: one request names a thousand."""
        renewals = [request for request in sorted_.others if request[0] == _RENEW]
        if not renewals or not self._exceeds_share(origin, sum([len(r[2]) for r in renewals])):
            return sorted_
        refused = [classify.overloaded(request, "queue") for request in renewals]
        return classify.without(sorted_, {answer[0] for answer in refused}, refused)

    def _without_pages(
        self, origin: Origin, sorted_: classify.ClassifiedFrame
    ) -> classify.ClassifiedFrame:
        """Refuse pages beyond what one turn may answer: 20 bytes ask for a megabyte."""
        most = min(self._pages_left, limits.PAGES_PER_CONNECTION_MAX - self._pages_of[origin])
        sorted_, left = classify.without_pages(sorted_, most)
        self._pages_left -= most - left
        self._pages_of[origin] += most - left
        return sorted_

    # what any node answers by itself

    def _answer_here(
        self, table: LockTable, origin: Origin, sorted_: classify.ClassifiedFrame, now_us: int
    ) -> classify.ClassifiedFrame:
        """Answer a second hello, the node's status, stale reads; records are read later. Return the rest."""
        answers: list[Answer] = []
        later: set[int] = set()
        for request in sorted_.others:
            code = request[0]
            if code == Op.HELLO:
                why = "HELLO was answered already"
                answers.append((request[1], int(Status.BAD_REQUEST), False, "request", why))
                self._refusals.refused(origin, answers[-1:])
            elif code == Op.NODE_STATUS:
                if self._status_now is None:
                    self._status_now = self._status()
                answers.append((request[1], int(Status.OK), True, self._status_now))
            elif (code == Op.GET and request[3]) or (code == Op.LIST and request[6]):
                serving = self._leadership.serving
                age_ms = 0 if serving else max(0, (now_us - self._applier.fresh_us) // 1_000)
                answers.append(
                    read_answer(table, request, age_ms=age_ms, leases=None, now_us=now_us)
                )
            elif code == Op.AUDIT_READ:
                refused = self.records.ask(origin, request)
                if refused is None:
                    later.add(request[1])
                else:
                    answers.append(refused)
                    self._refusals.refused(origin, [refused])
        if not answers and not later:
            return sorted_
        if self._counters is not None:
            codes = {request[1]: request[0] for request in sorted_.others}
            for answer in answers:
                if codes[answer[0]] != Op.HELLO:
                    self._counters.operation(codes[answer[0]], answer[1])
        if answers:
            self._outbox.answers(origin, answers)
        if not sorted_.logged and len(answers) + len(later) == len(sorted_.others):
            return classify.nothing([])
        return classify.without(sorted_, {answer[0] for answer in answers} | later, [])

    def _greet(self, origin: Origin, requests: tuple[Any, ...]) -> None:
        answer = self._clients.hello(origin, requests, self._raft.membership)
        origin.in_flight += 1
        self._outbox.answers(origin, [answer])
        if not origin.greeted:
            reason, text = refused_hello(answer)
            self._refusals.count(origin, answer[1], reason)
            self.close(origin, "hello", text, reason)

    def _close_bad(self, origin: Origin, error: BadFrame) -> None:
        """End a connection whose bytes are no frame. A follower's looked at them, and counts what it ends itself."""
        if origin.local:
            self._refusals.count(origin, int(Status.BAD_REQUEST), "bad_frame")
        self.close(origin, "bad_frame", str(error))

    def close(self, origin: Origin, code: str, text: str, reason: str = "") -> None:
        """End a connection of this node, and say why. One behind a follower is that follower's.

        `reason` is what is counted, where the code of the goodbye says too little.
        """
        if origin.local:
            self._outbox.flush(self._raft.leader_id, self._effects)
            self._effects.client_frames.append((origin.conn_id, goodbye(code, text)))
            self._effects.client_closes.append(CloseClient(origin.conn_id))
            if code != "stopping":
                reason = reason or code
                self._effects.notice(
                    "client_refused", address=origin.address, reason=reason, why=text
                )
            self._drop(origin)
            self.closed(origin.conn_id)

    def _drop(self, origin: Origin) -> None:
        """Forget what waits of a connection that nobody answers any more."""
        self._ended.add(origin)
        dropped = self._waiting.drop(origin)
        size = sum(len(payload) + limits.FRAME_KEPT_SIZE for payload, _ in dropped)
        size += self.leaderless.drop(origin)
        self._count_waiting(origin, -size)

    # looking

    def queue_lengths(self) -> dict[str, int]:
        """Return how much waits where: frames, those that are held back included, and pages of the audit."""
        waiting = len(self._waiting) + len(self.unserved) + len(self.leaderless)
        return {"waiting_frames": waiting, "audit_pages": len(self.records)}
