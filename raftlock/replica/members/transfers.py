"""Planned leadership transfers, which leave no request with an unknown outcome.

A change of leader answers UNKNOWN to whatever is in flight, and an etcd write cannot be retried
after that. So the leader first announces a *pause*: every node holds its clients' new requests, and
confirms once its earlier ones are answered. Only then does Raft's transfer begin. The held requests
go to the next leader, or to this one if the transfer fails.
"""

from collections.abc import Callable
from dataclasses import dataclass

from raftlock.raft import Raft, Role
from raftlock.replica.clients.connections import Clients
from raftlock.replica.config import ReplicaConfig
from raftlock.replica.effects import Effects
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leases.clock import LeaseClock
from raftlock.replica.members import successors
from raftlock.replica.members.transfer_states import TransferStates
from raftlock.replica.peer_messages import TransferState
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock_wire.ids import NO_NODE, NodeId
from raftlock_wire.limits import LEADER_PREFERENCES, NODE_ID_MAX

REVIEW_EVERY_US = 100_000
"""How often a node checks whether it could lead, and a leader whether another should."""
POLL_US = 5_000
"""How often a pause is checked for its end, unless input brings turns."""
CHOICE_LASTS_US = 600_000_000
"""How long an administrator's choice of leader overrides the preferences."""


@dataclass(slots=True)
class _Attempt:
    target: NodeId
    term: int
    pause: int
    """Identifies the pause among those of all leaders, so that a late confirmation of an earlier one
    does not count."""
    began_us: int
    """On the lease clock."""
    pause_until_us: int = 0
    transferring: bool = False


class Transfers:
    """A node's part in planned transfers, as leader or as follower."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        config: ReplicaConfig,
        raft: Raft,
        leadership: Leadership,
        clients: Clients,
        effects: Effects,
        could_lead: Callable[[], bool],
        clock: LeaseClock,
    ) -> None:
        self._raft = raft
        self._leadership = leadership
        self._clients = clients
        self._effects = effects
        self._could_lead = could_lead
        self._clock = clock
        self._pause_max_us = config.election_min_us
        self._rank = LEADER_PREFERENCES.index(config.leader_preference)
        self.states = TransferStates(config.node_id, effects)
        self._preference = successors.Preference(raft, self.states)
        self._attempt: _Attempt | None = None
        self._last_pause: int = config.node_id
        self._lingers_until_us = 0
        """Until when a former leader still announces its pause. A follower that has not heard of the
        new term would otherwise forward requests to it, and then answer them UNKNOWN."""
        self._review_us = 0
        self._available = True
        self._chosen_term = self._chosen_until_us = 0
        self._now_us = 0
        self.draining = False
        """Whether the node is about to stop, and so should not become the leader."""
        self.closing = False
        """Whether the node holds all new requests, so that those in flight can finish."""
        self._task = scheduler.task(self._run, Stage.BACKGROUND, every_us=REVIEW_EVERY_US)
        self.wake = self._task.wake

    def received(self, peer: NodeId, state: TransferState, now_us: int) -> None:
        """Handle a member's state."""
        self.states.received(peer, state, now_us)
        self._task.wake()

    def forget(self, peer: NodeId) -> None:
        """Handle the loss of a link."""
        self.states.forget(peer)
        self._task.wake()

    def drain(self) -> None:
        """Tell the members that this node is about to stop."""
        self.draining = True
        self._task.wake()

    @property
    def in_progress(self) -> bool:
        """Return whether this leader is pausing or transferring."""
        return self._attempt is not None

    @property
    def began_us(self) -> int:
        """Return when the transfer in progress began, on the lease clock, or 0."""
        attempt = self._attempt
        # Expiries must join the first entry after a timeout, which comes before this task runs.
        return 0 if attempt is None or self._has_timed_out(attempt) else attempt.began_us

    def _has_timed_out(self, attempt: _Attempt) -> bool:
        return attempt.transferring and not self._raft.transferring

    @property
    def pauses(self) -> bool:
        """Return whether this node must hold its clients' new requests."""
        if self.states.heard and self.states.of(self._raft.leader_id).pause:
            return True
        return self.closing or (self._attempt is not None and self._attempt.pause != 0)

    @property
    def is_drained(self) -> bool:
        """Return whether every request that this node has accepted or forwarded is answered."""
        return not (self._leadership.requests or self._clients.awaits_leader)

    def successor(self) -> NodeId:
        """Return the best voter that can take over now, or NO_NODE."""
        return successors.best(self._raft, self.states, self._raft.peer_views())

    def begin(self, target: NodeId, why: str) -> None:
        """Start a transfer to another voter."""
        self._last_pause += NODE_ID_MAX
        self._attempt = _Attempt(target, self._raft.term, self._last_pause, self._clock.stamp_us)
        if why == "requested":
            self._chosen_term = self._raft.term + 1
            self._chosen_until_us = self._now_us + CHOICE_LASTS_US
        self._effects.notice("transferring", to=target, why=why)
        self._task.wake()

    def leave(self) -> bool:
        """Start a transfer because this node stops. Return False if it has nothing to transfer."""
        if self._raft.role is Role.LEADER and self._attempt is None:
            # Even a voter that lags is better than an election.
            target = self.successor() or self._raft.transfer_target()
            if target != NO_NODE:
                self.begin(target, "stopping")
        return self.in_progress

    def _run(self, now_us: int) -> None:
        """Advance a transfer, review the preferences, and announce this node's state."""
        self._now_us = now_us
        # No leader pauses for longer: one part to drain, and half a part to transfer.
        self.states.end_pauses(now_us - self._pause_max_us * 3 // 2)
        if now_us >= self._review_us:
            self._review(now_us)
        if self._attempt is not None:
            self._advance(self._attempt, now_us)
        lingers = now_us < self._lingers_until_us and self._raft.role is not Role.LEADER
        own = TransferState(
            preference=self._rank,
            available=self._available and not self.draining,
            pause=self._attempt.pause if self._attempt else self._last_pause if lingers else 0,
            drained_pause=self.states.of(self._raft.leader_id).pause if self.is_drained else 0,
            chosen_term=self._chosen_term,
        )
        self.states.announce(own, self._raft.membership, now_us)
        if self._attempt is not None or lingers or self.pauses:
            self._task.wake_at(now_us, POLL_US)

    def _review(self, now_us: int) -> None:
        self._review_us = now_us + REVIEW_EVERY_US
        self._available = self._could_lead()
        if now_us >= self._chosen_until_us:
            self._chosen_term = 0
        if self._leadership.serving and self._raft.role is Role.LEADER:
            is_busy = self.in_progress or self._raft.transferring
            if not is_busy and (target := self._preference.successor(now_us)):
                self.begin(target, "preference")

    def _advance(self, attempt: _Attempt, now_us: int) -> None:
        raft = self._raft
        attempt.pause_until_us = attempt.pause_until_us or now_us + self._pause_max_us
        is_over = now_us >= attempt.pause_until_us
        if raft.role is not Role.LEADER or raft.term != attempt.term:
            self._attempt, self._lingers_until_us = None, attempt.pause_until_us
            self._task.wake()
        elif self._has_timed_out(attempt) or attempt.target not in raft.membership.voters:
            self._effects.notice("transfer_failed", to=attempt.target)
            self._attempt, self._chosen_term = None, 0
            self._task.wake()
        elif attempt.transferring:
            if is_over:
                # The target is slow to take over, and renewals must not wait for it.
                attempt.pause = 0
        elif is_over or self._all_are_drained(attempt.pause):
            raft.transfer(attempt.target, now_us)
            attempt.transferring = True
            attempt.pause_until_us = now_us + self._pause_max_us // 2

    def _all_are_drained(self, pause: int) -> bool:
        # Also a member that has not answered in this term: it may forward while its disk is slow.
        peers = self._raft.live_peers()
        return self.is_drained and all(
            self.states.of(peer).drained_pause == pause for peer in peers
        )
