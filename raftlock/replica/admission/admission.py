"""Admission: every client frame is decoded, checked, and then answered, logged or forwarded (R7)."""

from collections.abc import Sequence
from typing import Protocol

from raftlock.locks import Placement
from raftlock.raft import Raft, Role
from raftlock.replica.admission.budget import FRAME_WORK, work_of
from raftlock.replica.admission.checks import Checks
from raftlock.replica.admission.forwarding import Forwarder
from raftlock.replica.admission.inbox import Inbox
from raftlock.replica.admission.leaderless import PendingForLeader
from raftlock.replica.admission.local import LocalRequests, is_local
from raftlock.replica.admission.refusal_counts import RefusalCounts
from raftlock.replica.admission.tracing import trace_notice
from raftlock.replica.apply.applier import Applier
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.connections import Clients, goodbye, refused_hello
from raftlock.replica.clients.decode import Message, decode_frame
from raftlock.replica.clients.frames import Frame, overloaded
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.effects import CloseClient, Effects
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.members.transfers import Transfers
from raftlock.replica.scheduler import SLACK_US, Scheduler, Stage
from raftlock.telemetry.counters import Counters
from raftlock_wire import limits
from raftlock_wire.answers import NoQuorum
from raftlock_wire.errors import BadFrame
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.link import unwrap
from raftlock_wire.status import Status


class NodeView(Protocol):
    """What admission reads of its replica, to decide where a request goes."""

    config: ReplicaConfig
    counters: Counters | None
    raft: Raft
    clock: LeaseClock
    applier: Applier
    leadership: Leadership
    transfers: Transfers

    @property
    def placement(self) -> Placement | None:
        """Return the cluster's place in its set of shards."""


class Admission:
    """Stands between this node's clients and the leader, which may be this node."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        view: NodeView,
        inbox: Inbox,
        clients: Clients,
        checks: Checks,
        local: LocalRequests,
        forwarder: Forwarder,
        refusals: RefusalCounts,
        outbox: Outbox,
        effects: Effects,
    ) -> None:
        self._view = view
        self._leadership = view.leadership
        self._clients = clients
        self._checks = checks
        self._local = local
        self._forwarder = forwarder
        self._refusals = refusals
        self._outbox = outbox
        self._effects = effects
        self.inbox = inbox
        self.leaderless = PendingForLeader()
        self._releasing = False
        """Whether frames that waited for a leader are ready, and did not fit into this turn."""
        self._elected_us = 0
        self._leader_id = NO_NODE
        """The leader, if it is reachable in this turn."""
        self._task = scheduler.task(self._run, Stage.REQUESTS)
        self._sweeping = scheduler.task(self._sweep_tenants, Stage.BACKGROUND)

    # Input, buffered until the turn

    def frame(self, conn_id: int, payload: bytes) -> bool:
        """Queue a client's frame. Return False if the caller must pause reading the connection."""
        origin = self._clients.local.get(conn_id)
        if origin is None:
            return True
        self.inbox.add(origin, payload, self._view.clock.stamp_us)
        self._task.wake()
        wanted = origin.wants_input
        if not wanted:
            self._clients.pause(origin)
        return wanted

    def closed(self, conn_id: int) -> None:
        """Handle the closing of a connection. What it sent before is still processed."""
        self._forwarder.closed(self._clients.closed(conn_id))
        self._local.closed(conn_id)

    def forwarded(
        self,
        peer: NodeId,
        frames: Sequence[tuple[int, str, str, bytes]],
        _now_us: int,
        *,
        of_links: bool = False,
    ) -> None:
        """Queue the frames that a follower has forwarded since the previous turn (R7)."""
        for conn_id, principal, address, payload in frames:
            origin = self._clients.behind(peer, conn_id, principal, address, is_link=of_links)
            self.inbox.add(origin, payload, self._view.clock.previous_us)
        self._task.wake()

    def closed_behind(self, peer: NodeId, conn_ids: Sequence[int], _now_us: int) -> None:
        """Handle the closing of connections that a follower served."""
        for conn_id in conn_ids:
            self._forwarder.closed(self._clients.closed_behind(peer, conn_id))

    def peer_lost(self, peer: NodeId) -> None:
        """Forget the connections behind a peer. If it led, answer UNKNOWN to what it was sent."""
        for origin in self._clients.node_lost(peer):
            if origin.waiting_size:
                self._drop(origin)
            self._forwarder.closed(origin)
        if peer == self._view.raft.leader_id:
            self.leader_lost()

    def leader_lost(self) -> None:
        """Handle a change of the term or the leader, or the loss of a link to it."""
        self._forwarder.leader_lost()
        self._task.wake()

    def elected(self, stamp_us: int) -> None:
        """Start a leadership at this time on the lease clock."""
        self.inbox.elected(stamp_us)
        self._elected_us = stamp_us

    def stepped_down(self) -> object:
        """Let the frames that were held back go to the next leader. Return what is to be freed."""
        self.inbox.release_held_back()
        # Followers report closed connections to the next leader, so these would stay here forever.
        return self._clients.all_lost()

    # The turn

    def _run(self, now_us: int) -> None:
        """Handle one turn's worth of frames."""
        inbox, leaderless = self.inbox, self.leaderless
        self._leader_id, paused = self._forwarder.leader(), self._view.transfers.pauses
        leaderless.update(now_us, leader_known=self._leader_id != NO_NODE, paused=paused)
        self._releasing = False
        if inbox.size or inbox.overflow:
            self._checks.budget.begin_turn()
            self._local.begin_turn(now_us)
            self._drain()
        inbox.end_turn()
        if inbox.backlog.count or self._releasing:
            self._task.wake()
        elif inbox.size or self._leader_id == NO_NODE:
            self._task.retry()
            if leaderless.expects_leader and (timeout_us := leaderless.wake_us) is not None:
                self._task.wake_at(timeout_us)

    def _sweep_tenants(self, now_us: int) -> None:
        self._sweeping.wake_at(now_us + self.inbox.tenants.sweep(), SLACK_US)

    def _drain(self) -> None:
        inbox, serving = self.inbox, self._leadership.serving
        if serving and inbox.held_back:
            inbox.release_held_back()
        overflow, inbox.overflow = inbox.overflow, []
        for origin, payload in overflow:
            _, messages = self._decode(origin, payload)
            origin.in_flight += len(messages)
            if messages:
                self._refusals.refuse(origin, [overloaded(message.id) for message in messages])
        # A new leader answers nothing from its table until it has applied an entry of its term (L5).
        holds_back = not serving and self._view.raft.role is Role.LEADER
        if self.leaderless.origins and not (self.leaderless.expects_leader or holds_back):
            self._release_pending()
        inbox.drain(self._handle, holds_back=holds_back)

    def _release_pending(self) -> None:
        """Dispatch the frames that waited for a leader: there is one now, or they have timed out."""
        work_left = 4 * limits.TURN_WORK_MAX
        while self.leaderless.origins and work_left > 0:
            origin, frame = self.leaderless.take()
            self.inbox.charge(origin, -len(frame.payload))
            work_left -= work_of(frame)
            self._dispatch(origin, frame)
            work_left -= frame.extra_work
        self._releasing = bool(self.leaderless.origins)

    def handled_until_us(self, stamp_us: int) -> int:
        """Return the time up to which all input is handled. Leases expire only up to it (L3)."""
        handled_us = self.inbox.handled_until_us(stamp_us)
        return min(handled_us, self._elected_us) if self._releasing else handled_us

    # One frame

    def _handle(self, origin: ClientConnection, payload: bytes) -> int:
        """Handle a frame, and return the work that it took."""
        payload, messages = self._decode(origin, payload)
        if not messages:
            return FRAME_WORK
        frame, checks = Frame(payload, messages), self._checks
        work = work_of(frame)
        if origin.local and not origin.greeted:
            self._greet(origin, messages)
            return work
        origin.in_flight += len(messages)
        checks.run(checks.of_client if origin.local else checks.on_arrival, origin, frame)
        if origin.local and frame.unlogged:
            self._answer_locally(origin, frame)
        if frame.requests:
            if self._view.config.trace:
                leader_id, serving = self._view.raft.leader_id, self._leadership.serving
                self._effects.notices.append(trace_notice(origin, messages, leader_id, serving))
            if origin in self.leaderless.origins:
                self._keep_for_leader(origin, frame)
            else:
                self._dispatch(origin, frame)
        return work + frame.extra_work

    def _decode(self, origin: ClientConnection, payload: bytes) -> tuple[bytes, Sequence[Message]]:
        """Return a frame without a link's senders, and its messages.

        If it is malformed, close the connection and return none.
        """
        # A follower forwards key requests only from its gateway.
        keys = origin.gateway or not origin.local
        try:
            senders, payload = unwrap(payload) if origin.is_link else ((), payload)
            known = () if origin.is_link else self._leadership.leases.locks.requests
            messages = decode_frame(payload, known, keys=keys)
            if origin.is_link:
                origin.stated(messages, senders)
        except BadFrame as error:
            if self._view.counters is not None:
                self._view.counters.refusals["bad_frame"] += 1
            # A follower counts those of its own clients.
            if origin.local:
                self._refusals.count(origin.sender, int(Status.BAD_REQUEST), "bad_frame")
            self.close(origin, "bad_frame", str(error))
            return payload, ()
        return payload, messages

    def _answer_locally(self, origin: ClientConnection, frame: Frame) -> None:
        """Take the requests that need no leader out of a frame, and answer them."""
        if requests := list(filter(is_local, frame.requests)):
            frame.drop(requests)
            local = Frame(b"", requests)
            self._checks.run(self._checks.before_answer, origin, local)
            frame.extra_work += local.extra_work
            for release in local.reservations:
                release()
            self._local.handle(origin, local.requests)

    def _dispatch(self, origin: ClientConnection, frame: Frame) -> None:
        """Pass requests to the leader, keep them for the next one, or answer NO_QUORUM."""
        view, checks = self._view, self._checks
        if self.leaderless.expects_leader and origin.local:
            self._keep_for_leader(origin, frame)
        elif self._leadership.serving:
            checks.run(checks.before_answer, origin, frame)
            frame.repack()
            # The clock was read after the last input of this turn (L4).
            self._leadership.admit(view.applier.table, origin, frame, view.clock.stamp_us)
        elif origin.local and self._leader_id not in (NO_NODE, view.config.node_id):
            checks.run(checks.before_forwarding, origin, frame)
            frame.repack()
            if frame.requests:
                self._forwarder.frame(origin, frame)
        else:
            why = "no leader is known" if origin.local else "this node is not the leader"
            self._refusals.refuse(origin, [NoQuorum(id=one.id, why=why) for one in frame.requests])

    def _keep_for_leader(self, origin: ClientConnection, frame: Frame) -> None:
        frame.repack()
        self.leaderless.keep(origin, frame)
        self.inbox.charge(origin, len(frame.payload))

    # Opening and closing connections

    def _greet(self, origin: ClientConnection, messages: Sequence[Message]) -> None:
        view = self._view
        answer = self._clients.hello(origin, messages, view.raft.membership, view.placement)
        origin.in_flight += 1
        self._outbox.answers(origin, [answer])
        if not origin.greeted:
            reason, text = refused_hello(origin, answer)
            self._refusals.count(origin.sender, answer.status, reason)
            self.close(origin, "hello", text, reason)

    def close(self, origin: ClientConnection, code: str, text: str, reason: str = "") -> None:
        """Say goodbye and close a connection, unless a follower serves it.

        `reason` is logged in place of `code`, if it is more specific.
        """
        if origin.local:
            self._outbox.flush()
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
        self._task.wake()

    def queue_lengths(self) -> dict[str, int]:
        """Return the length of each queue, by name."""
        waiting = len(self.inbox.backlog) + len(self.inbox.held_back) + len(self.leaderless)
        return {"waiting_frames": waiting}
