"""Admission: every client frame is decoded, checked, and then answered, logged or forwarded (R7).

Of the log and the disk it knows only whether this node leads, and whether there is room.
"""

from collections.abc import Callable, Sequence

from raftlock.locks import Placement
from raftlock.raft import Raft, Role
from raftlock.replica import peer_messages
from raftlock.replica.access.authorization import Rights, refusals_by_rights
from raftlock.replica.access.concealing import ids_to_conceal
from raftlock.replica.admission.budget import (
    FRAME_WORK,
    OVER_QUOTA_WORK,
    REQUEST_WORK,
    Budget,
    unlogged_work,
)
from raftlock.replica.admission.enforcement import Enforcement, Release
from raftlock.replica.admission.forwarding import Forwarder
from raftlock.replica.admission.identify import Identifications
from raftlock.replica.admission.inbox import Inbox
from raftlock.replica.admission.leaderless import PendingForLeader
from raftlock.replica.admission.local import LocalRequests, StatusReport
from raftlock.replica.admission.refusal_counts import RefusalCounts
from raftlock.replica.admission.table_checks import (
    ALL_LOGGED_SINCE,
    refusals_by_version,
    refusals_of_forcing,
    refusals_of_values,
)
from raftlock.replica.admission.tracing import trace_notice
from raftlock.replica.apply.applier import Applier
from raftlock.replica.audit.queries import AuditQueries
from raftlock.replica.audit.recorder import AuditRecorder
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.connections import Clients, goodbye, refused_hello
from raftlock.replica.clients.decode import Message, decode_frame
from raftlock.replica.clients.frames import ClassifiedFrame, classify, overloaded
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.effects import CloseClient, Effects
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.members.confirmation import Confirmation
from raftlock.replica.shards import placement_of, refusals_by_placement
from raftlock.replica.watches.keys.watches import KeyWatches
from raftlock.replica.watches.watches import Watches
from raftlock.telemetry.counters import Counters
from raftlock_wire import limits
from raftlock_wire.answers import Answer, NoQuorum
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.status import Status


class Admission:
    """Stands between this node's clients and the leader, which may be this node."""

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
        status: Callable[[], StatusReport],
        applier: Applier,
        watches: Watches,
        key_watches: KeyWatches,
        placement: Placement | None,
        confirmation: Confirmation,
        trace: bool,
    ) -> None:
        """`status` answers NODE_STATUS. With `trace`, the route of each frame is logged."""
        self._node_id = node_id
        self._raft = raft
        self._leadership = leadership
        self._clients = clients
        self._outbox = outbox
        self._effects = effects
        self._counters = counters
        self._refusals = refusals
        self._applier = applier
        self._watches = watches
        self._key_watches = key_watches
        self._configured = placement
        self._confirmation = confirmation
        self._trace = trace
        self.inbox = Inbox()
        self.quotas = Enforcement(applier)
        self.leaderless = PendingForLeader()
        self.records = AuditQueries(
            clients=clients, outbox=outbox, effects=effects, counters=counters
        )
        self.identifications = Identifications(outbox=outbox, effects=effects, counters=counters)
        self._budget = Budget(leadership=leadership, log_writer=log_writer, recorder=recorder)
        self._forwarder = Forwarder(node_id=node_id, leadership=leadership, effects=effects)
        self._local = LocalRequests(
            applier=applier,
            leadership=leadership,
            audit_queries=self.records,
            identifications=self.identifications,
            watches=watches,
            key_watches=key_watches,
            status=status,
            outbox=outbox,
            refusals=refusals,
            counters=counters,
        )
        self._releasing = False
        """Whether frames that waited for a leader are ready, and did not fit into this turn."""
        self._elected_us = 0
        self._receipt_us = 0
        """The lease clock of this turn."""
        self._now_us = 0

    # Input, buffered until the turn

    def closed(self, conn_id: int) -> None:
        """Handle the closing of a connection. What it sent before is still processed."""
        self._forwarder.closed(self._clients.closed(conn_id))
        self._watches.connection_closed(conn_id)
        self._key_watches.connection_closed(conn_id)

    def frame(self, conn_id: int, payload: bytes) -> bool:
        """Queue a client's frame. Return False if the caller must pause reading the connection."""
        origin = self._clients.local.get(conn_id)
        if origin is None:
            return True
        self.inbox.add(origin, payload)
        wanted = origin.wants_input
        if not wanted:
            self._clients.paused[conn_id] = origin
        return wanted

    def forwarded(self, peer: NodeId, message: peer_messages.Forwarded) -> None:
        """Handle what a follower forwards, or what the leader sends back (R7)."""
        code, items = message
        if code == peer_messages.FORWARD:
            for conn_id, principal, address, payload in items:
                self.inbox.add(self._clients.behind(peer, conn_id, principal, address), payload)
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
        """Forget the connections behind a peer. If it led, answer UNKNOWN to what it was sent."""
        for origin in self._clients.node_lost(peer):
            if origin.waiting_size:
                self._drop(origin)
            self._forwarder.closed(origin)
        if peer == self._raft.leader_id:
            self._clients.leader_lost()

    def elected(self, stamp_us: int) -> None:
        """Start a leadership at this time on the lease clock."""
        self.inbox.elected(stamp_us)
        self._elected_us = stamp_us

    def stepped_down(self) -> None:
        """Let the frames that were held back go to the next leader."""
        # Followers report closed connections to the next leader, so these would stay here forever.
        self._applier.deferred_free.add([self._clients.all_lost()])
        self.inbox.release_held_back()

    # The turn

    def turn(self, receipt_us: int, now_us: int) -> None:
        """Handle one turn's worth of frames. `receipt_us` is the lease clock, `now_us` monotonic."""
        self.leaderless.update(now_us, leader_known=self._clients.leader_id != NO_NODE)
        self._releasing = False
        if self.inbox.size or self.inbox.overflow:
            self._receipt_us, self._now_us = receipt_us, now_us
            self._budget.begin_turn()
            self._local.begin_turn(now_us)
            self._drain()
        self.inbox.end_turn(receipt_us)
        if self._clients.untold:
            self._clients.tell_routes_lost()
        self.records.turn(self._applier.table.applied_index)
        self._forwarder.turn(self._clients.leader_id, self._clients.retired_numbers)

    def tick(self, now_us: int) -> None:
        """Forget idle tenants, and continue counting what each principal has."""
        self.inbox.tenants.sweep(now_us)
        self.quotas.tick(now_us)

    def _drain(self) -> None:
        inbox, serving = self.inbox, self._leadership.serving
        if serving and inbox.held_back:
            inbox.release_held_back()
        overflow, inbox.overflow = inbox.overflow, []
        for origin, payload in overflow:
            self._shed_frame(origin, payload)
        # A new leader answers nothing from its table until it has applied an entry of its term (L5).
        holds_back = not serving and self._raft.role is Role.LEADER
        if self.leaderless.origins and not (self.leaderless.expects_leader or holds_back):
            self._release_pending()
        inbox.drain(self._handle, holds_back=holds_back)

    def _release_pending(self) -> None:
        """Dispatch the frames that waited for a leader: there is one now, or they have timed out."""
        budget, work_left = self._budget, 4 * limits.TURN_WORK_MAX
        while self.leaderless.origins and work_left > 0:
            origin, frame = self.leaderless.take()
            work_left -= FRAME_WORK + REQUEST_WORK * (len(frame.logged) + frame.extra_weight)
            work_left -= unlogged_work(frame.unlogged)
            self.inbox.charge(origin, -len(frame.payload))
            if self._leadership.serving:
                # Each frame was classified as if all the room were its own.
                room = budget.room(origin)
                frame, refused = classify(
                    frame.payload, frame.requests, origin.attached, room, budget.shortage
                )
                self._refuse(origin, refused)
                refused = budget.shed_pages(origin, frame.unlogged, self._applier.table)
                frame = self._without(origin, frame, refused)
            self._dispatch(origin, frame)
        self._releasing = bool(self.leaderless.origins)

    @property
    def wants_turn(self) -> bool:
        """Return whether work waits that did not fit into this turn."""
        if self.inbox.backlog.count or self._releasing:
            return True
        return bool(self._clients.untold) or self._forwarder.is_behind

    def handled_until_us(self, stamp_us: int) -> int:
        """Return the time up to which all input is handled. Leases expire only up to it (L3)."""
        handled_us = self.inbox.handled_until_us(stamp_us)
        return min(handled_us, self._elected_us) if self._releasing else handled_us

    # One frame

    def _handle(self, origin: ClientConnection, payload: bytes) -> int:
        """Handle a frame, and return the work that it took."""
        try:
            messages = self._decode(origin, payload)
        except BadFrame as error:
            if self._counters is not None:
                self._counters.refusals["bad_frame"] += 1
            self._close_bad(origin, error)
            return FRAME_WORK
        work = FRAME_WORK + REQUEST_WORK * len(messages)
        if origin.local and not origin.greeted:
            self._greet(origin, messages)
            return work
        origin.in_flight += len(messages)
        budget = self._budget
        if budget.exceeds_share(origin):
            self._refuse(origin, [overloaded(message.id) for message in messages])
            return work
        attached = origin.attached if origin.local else None
        frame, refused = classify(payload, messages, attached, budget.room(origin), budget.shortage)
        if refused:
            self._refuse(origin, refused)
        work += REQUEST_WORK * frame.extra_weight
        if origin.rights is not None and not (frame.plain and origin.rights.locks_all):
            frame = self._authorize(origin, frame, origin.rights)
        if not frame.plain:
            unlogged = frame.unlogged
            frame = self._screen(origin, frame)
            work += unlogged_work(unlogged)
        if frame.requests:
            if self._trace:
                leader_id, serving = self._raft.leader_id, self._leadership.serving
                self._effects.notices.append(trace_notice(origin, messages, leader_id, serving))
            if origin in self.leaderless.origins:
                self._keep_for_leader(origin, frame)
            else:
                work += self._dispatch(origin, frame)
        return work

    def _decode(self, origin: ClientConnection, payload: bytes) -> Sequence[Message]:
        # A follower forwards key requests only from its gateway.
        keys = origin.gateway or not origin.local
        return decode_frame(payload, self._leadership.leases.locks.requests, keys=keys)

    def _authorize(
        self, origin: ClientConnection, frame: ClassifiedFrame, rights: Rights
    ) -> ClassifiedFrame:
        """Refuse what the access file does not allow, and note which answers to conceal."""
        named = bool(origin.principal)
        denied = refusals_by_rights(frame.requests, rights, origin.attached, named=named)
        frame = self._without(origin, frame, denied)
        if not frame.plain:
            denied = refusals_of_forcing(frame.logged, rights, self._applier.table, named=named)
            frame = self._without(origin, frame, denied)
        origin.concealed.update(ids_to_conceal(frame.requests, rights))
        return frame

    def _screen(self, origin: ClientConnection, frame: ClassifiedFrame) -> ClassifiedFrame:
        """Apply the limits on pages, leases and sessions, and answer what needs no leader."""
        if origin.local and frame.unlogged:
            frame = self._own_names(origin, frame)
        size_max = self._applier.table.settings.key_value_limit
        if origin.gateway and len(frame.payload) > size_max:
            frame = self._without(origin, frame, refusals_of_values(frame.requests, size_max))
        refused = self._budget.shed_pages(origin, frame.unlogged, self._applier.table)
        refused += self._budget.shed_renewals(origin, frame.unlogged)
        if origin.local:
            refused += origin.reserve_sessions(frame.requests, self._applier.table)
        frame = self._without(origin, frame, refused)
        if origin.local and self.quotas.rules is not None:
            refused = self.quotas.check_local(origin, frame.requests, self._now_us)
            frame = self._without(origin, frame, refused)
        if origin.local and (handled := self._local.handle(origin, frame.unlogged)):
            return frame.without(handled)
        return frame

    def _own_names(self, origin: ClientConnection, frame: ClassifiedFrame) -> ClassifiedFrame:
        """Refuse the requests for names that this shard does not serve."""
        table, is_confirmed = self._applier.table, self._confirmation.is_given
        placement = placement_of(table, self._configured)
        if placement is None:
            return frame
        refused = refusals_by_placement(frame.requests, placement, table, is_confirmed=is_confirmed)
        return self._without(origin, frame, refused)

    def _dispatch(self, origin: ClientConnection, frame: ClassifiedFrame) -> int:
        """Pass requests to the leader, keep them for the next one, or answer NO_QUORUM.

        Return the work that refusals for a quota took.
        """
        over_quota: Sequence[Answer] = ()
        if self.leaderless.expects_leader and origin.local:
            self._keep_for_leader(origin, frame)
        elif self._leadership.serving:
            table = self._applier.table
            frame = self._own_names(origin, frame)
            if table.version < ALL_LOGGED_SINCE:
                refused = refusals_by_version(frame.logged, table.version)
                frame = self._without(origin, frame, refused)
            reserved: Sequence[Release] = ()
            if self.quotas.rules is not None:
                over_quota, reserved = self.quotas.check(origin, frame.requests, self._now_us)
                frame = self._without(origin, frame, over_quota)
            self._leadership.admit(table, origin, frame, self._receipt_us, reserved)
        elif origin.local and self._clients.leader_id not in (NO_NODE, self._node_id):
            self._clients.forwarded(origin, frame.requests)
            if self._counters is not None:
                self._counters.forwarded += len(frame.requests)
            self._forwarder.frame(origin, frame.payload)
        else:
            why = "no leader is known" if origin.local else "this node is not the leader"
            self._refuse(origin, [NoQuorum(id=request.id, why=why) for request in frame.requests])
        return OVER_QUOTA_WORK * len(over_quota)

    def _keep_for_leader(self, origin: ClientConnection, frame: ClassifiedFrame) -> None:
        self.leaderless.keep(origin, frame)
        self.inbox.charge(origin, len(frame.payload))

    # Refusals

    def _refuse(self, origin: ClientConnection, answers: Sequence[Answer]) -> None:
        if self._counters is not None:
            self._counters.refused(answers)
        self._refusals.refused(origin, answers)
        self._outbox.answers(origin, answers)

    def _without(
        self, origin: ClientConnection, frame: ClassifiedFrame, refused: Sequence[Answer]
    ) -> ClassifiedFrame:
        """Send these refusals, and return the rest of the frame."""
        if not refused:
            return frame
        self._refuse(origin, refused)
        return frame.without({answer.id for answer in refused})

    def _shed_frame(self, origin: ClientConnection, payload: bytes) -> None:
        """Refuse every request of a frame that arrived while the inbox was full."""
        try:
            messages = self._decode(origin, payload)
        except BadFrame as error:
            self._close_bad(origin, error)
            return
        origin.in_flight += len(messages)
        self._refuse(origin, [overloaded(message.id) for message in messages])

    # Opening and closing connections

    def _greet(self, origin: ClientConnection, messages: Sequence[Message]) -> None:
        placement = placement_of(self._applier.table, self._configured)
        answer = self._clients.hello(origin, messages, self._raft.membership, placement)
        origin.in_flight += 1
        self._outbox.answers(origin, [answer])
        if not origin.greeted:
            reason, text = refused_hello(origin, answer)
            self._refusals.count(origin, answer.status, reason)
            self.close(origin, "hello", text, reason)

    def _close_bad(self, origin: ClientConnection, error: BadFrame) -> None:
        """Close a connection for a malformed frame. A follower counts those of its own clients."""
        if origin.local:
            self._refusals.count(origin, int(Status.BAD_REQUEST), "bad_frame")
        self.close(origin, "bad_frame", str(error))

    def close(self, origin: ClientConnection, code: str, text: str, reason: str = "") -> None:
        """Say goodbye and close a connection, unless a follower serves it.

        `reason` is logged in place of `code`, if it is more specific.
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

    def _drop(self, origin: ClientConnection) -> None:
        """Discard what waits of a connection that can no longer be answered."""
        self.inbox.drop(origin)
        self.inbox.charge(origin, -self.leaderless.drop(origin))

    def queue_lengths(self) -> dict[str, int]:
        """Return the length of each queue, by name."""
        waiting = len(self.inbox.backlog) + len(self.inbox.held_back) + len(self.leaderless)
        return {"waiting_frames": waiting, "audit_pages": len(self.records)}
