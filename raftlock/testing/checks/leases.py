"""The invariants of leases: what clients believe, what leaders wait for, and what replicas have ended.

It sees all clocks at once, which nobody in the system does.
"""

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from raftlock.client.core.handles import Handle
from raftlock.locks import Grant, LockTable
from raftlock.replica.leases import deadlines as server_leases
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.replica import Replica
from raftlock.testing.checks.invariants import Violation
from raftlock.testing.checks.table import all_grants
from raftlock.testing.sim.world.node import SimNode
from raftlock.testing.sim.world.world import World
from raftlock_wire import limits
from raftlock_wire.messages import GrantState

if TYPE_CHECKING:
    from raftlock.testing.sim.world.client import SimClient

ROUNDING_US = 10
"""Clocks of different rates are compared in whole microseconds."""
LATE_US = 250_000
"""Guarantee 4."""
LOOK_EVERY = 48
SLOW_WRITE_US = 100_000
"""A write of the log that took so long still excuses what it held up when it is over."""


class LeaseChecks:
    """Beliefs and deadlines of the whole run."""

    def __init__(
        self, world: World, nodes: Mapping[int, SimNode], in_office: Callable[[], SimNode | None]
    ) -> None:
        """`in_office` returns the leader of the newest term, if it serves."""
        self._world = world
        self._nodes = nodes
        self._in_office = in_office
        self.handles: list[tuple[SimClient, Handle]] = []
        self._highest: dict[str, int] = {}
        self.forced: set[int] = set()
        """Tokens that an administrator ended at once: their holders may believe them a little longer (guarantee 3)."""
        self._applied: dict[int, tuple[int, int]] = {}
        self._turns = 0
        self._serves: dict[tuple[int, int, int], int] = {}
        """By node, life and term: since when on its lease clock a leader was seen to serve."""
        self._put_back: dict[tuple[tuple[int, int, int], int], int] = {}
        """By that office and key: since when a lease was seen to be first in line for the next entry."""
        self._slow_writes: dict[tuple[int, int, int], dict[int, tuple[int, int]]] = {}
        """By that office and a write's begin: from when to when on the lease clock it was seen to last."""
        self._applied_us: dict[tuple[tuple[int, int, int], int], int] = {}
        """By that office and an entry's index: when on the lease clock the leader applied it."""
        self._tellers: dict[int, tuple[int, int]] = {}
        self.looked_at = 0
        """How often a client's deadline was compared with the leader's."""

    # the clients' side

    def counts_on(self, client: SimClient) -> None:
        """Check that no handle is believed for longer than the leader in office waits (guarantees 3 and 10).

        A lease that is ended under its holder is seen only when it ends, which takes another fault at that very
        moment. This sees the wrong deadline itself.
        """
        handles = client.core.handles
        if not handles:
            return
        leader = self._in_office()
        if leader is None or leader.replica is None:
            return
        leases = leader.replica.leadership.leases
        for handle in handles:
            if handle.token in self.forced or not client.believes(handle):
                continue
            timers = leases.sessions if handle.in_session and not handle.frozen else leases.locks
            key = handle.session if timers is leases.sessions else handle.token
            due_us = timers.get(key)
            if due_us is None:
                continue
            believed_us = client.real_us_until(client.core.deadline_us(handle))
            waited_us = leader.real_us_until_lease_clock(due_us)
            self.looked_at += 1
            if believed_us > waited_us + ROUNDING_US:
                raise Violation(
                    "deadline within the leader's",
                    f"c{client.number} counts on {handle.resource} {handle.token} for {believed_us} us, "
                    f"node {leader.node_id} ends it in {waited_us} us",
                )

    def holds(self, client: SimClient, handle: Handle) -> None:
        """Check a handle that was just made."""
        if not client.believes(handle):
            raise Violation(
                "held when told",
                f"c{client.number} is told of {handle.resource} {handle.token} past its deadline",
            )
        if handle.token in self.forced:
            # Ended at once before its client knew that it had it: it believes until it hears (guarantee 3).
            return
        for other, known in self.handles:
            same = known.resource == handle.resource and known.token not in self.forced
            if same and other.believes(known):
                raise Violation(
                    "one holder",
                    f"of {handle.resource} there are two: c{other.number} with {known.token} "
                    f"and c{client.number} with {handle.token}",
                )
        highest = self._highest.get(handle.resource, 0)
        if handle.token <= highest:
            raise Violation(
                "tokens grow", f"token {handle.token} of {handle.resource} is not above {highest}"
            )
        self._highest[handle.resource] = handle.token
        self.handles = [(c, h) for c, h in self.handles if c.believes(h)]
        self.handles.append((client, handle))

    # the nodes' side

    def after_turn(self, node: SimNode) -> None:
        """Check a node that has just taken a turn."""
        replica = node.replica
        if replica is None:
            return
        applied = (node.life, replica.table.applied_index)
        if self._applied.get(node.node_id) != applied:
            self._note_applied(node)
            self._applied[node.node_id] = applied
            self._check_holders(node)
        self._note_slow_write(node)
        self._turns += 1
        if self._turns % LOOK_EVERY == 0 and replica.serving:
            self._check_deadlines(node)
            self._check_bounds(node)

    def _check_holders(self, node: SimNode) -> None:
        """No end of a lease takes effect before its holder's own deadline (guarantees 3 and 10)."""
        assert node.replica is not None
        table = node.replica.table
        for client, handle in self.handles:
            if handle.token in self.forced or table.applied_index < handle.rev:
                continue
            if not client.believes(handle):
                continue
            current = table.lookup(handle.resource)
            if current is None or current.token != handle.token:
                raise Violation(
                    "never early",
                    f"node {node.node_id} at index {table.applied_index} ended {handle.resource} {handle.token} "
                    f"while c{client.number} still counts on it",
                )

    def _note_applied(self, node: SimNode) -> None:
        assert node.replica is not None
        life, before = self._applied.get(node.node_id, (None, 0))
        if node.replica.serving and life == node.life:
            for index in range(before + 1, node.replica.table.applied_index + 1):
                self._applied_us[_office(node), index] = node.replica.clock.stamp_us

    def _known_us(self, node: SimNode, token: int) -> int:
        """Return when the leader applied a lease's rev. After a slow commit that may be past its deadline (seed 6103)."""
        assert node.replica is not None
        revs = {grant.token: grant.rev for grant in all_grants(node.replica.table)}
        return self._applied_us.get((_office(node), revs.get(token, 0)), 0)

    def _note_slow_write(self, node: SimNode) -> None:
        assert node.replica is not None
        began_us, stamp_us = node.replica.log_writer.since_us, node.replica.clock.stamp_us
        if began_us is not None and (took_us := _writing_us(node.replica)) >= SLOW_WRITE_US:
            writes = self._slow_writes.setdefault(_office(node), {})
            writes[began_us] = (stamp_us - took_us, stamp_us)

    def _held_up_us(self, node: SimNode, since_us: int) -> int:
        """Return how much of the time since then went to slow writes that are over: the next entry may be full (seed 436)."""
        assert node.replica is not None
        return sum(
            max(0, until_us - max(from_us, since_us))
            for began_us, (from_us, until_us) in self._slow_writes.get(_office(node), {}).items()
            if began_us != node.replica.log_writer.since_us
        )

    def _check_deadlines(self, node: SimNode) -> None:
        """Every lease has a deadline or its end is on its way, and none is long overdue (guarantees 4 and 7)."""
        assert node.replica is not None
        replica = node.replica
        table, leases, stamp_us = replica.table, replica.leadership.leases, replica.clock.stamp_us
        # A batch that waits to be proposed holds Expires too: a full or slow disk, or a hand-over, excuses lateness.
        waits = (
            bool(replica.leadership.batcher)
            or replica.raft.transferring
            or leases._arming is not None
        )
        # Nothing is proposed while the log is being written, and a slow disk takes its time: what came due meanwhile is
        # not late by that (seed 2815).
        latest_us = stamp_us - _writing_us(replica) - LATE_US
        # A new leader that applied its log for a while finds leases that are over, and ends them from then on (seed 47).
        office = _office(node)
        waits = waits or stamp_us - self._serves.setdefault(office, stamp_us) < LATE_US
        for timers, what in ((leases.locks, "lease"), (leases.sessions, "session")):
            for key, due_us in timers.items():
                # What was due and did not fit into an entry is armed again at 0, which is no deadline (seed 161).
                if due_us:
                    self._put_back.pop((office, key), None)
                since_us = due_us or self._put_back.setdefault((office, key), stamp_us)
                if since_us < latest_us and timers is leases.locks:
                    since_us = max(since_us, self._known_us(node, key))
                if since_us + self._held_up_us(node, since_us) < latest_us and not waits:
                    raise Violation(
                        "bounded late",
                        f"node {node.node_id} has not ended {what} {key}, "
                        f"{stamp_us - since_us} us after its deadline",
                    )
        if leases._arming is not None or self._in_office() is not node:
            return
        for grant in all_grants(table):
            ends = grant.ttl_ms or grant.state is not GrantState.HELD
            known = grant.token in leases.locks or leases.in_flight(grant.token)
            known = known or is_looked_at_again(leases, table, grant)
            if ends and not known and table.lookup(grant.resource) is not None:
                raise Violation(
                    "no orphans",
                    f"node {node.node_id} waits for no end of {grant.resource} {grant.token}",
                )
        for session, _ in table.iter_sessions():
            if session not in leases.sessions and not leases.in_flight(-session):
                raise Violation(
                    "no orphans", f"node {node.node_id} waits for no end of session {session}"
                )

    def _check_bounds(self, node: SimNode) -> None:
        """Every queue, window and budget is within its limit (decision 16)."""
        assert node.replica is not None
        replica, leadership = node.replica, node.replica.leadership
        config = replica.raft.state.config
        bounds = [
            ("ordinary requests", leadership.ordinary, limits.ORDINARY_REQUESTS_MAX),
            (
                "requests",
                leadership.requests,
                limits.ORDINARY_REQUESTS_MAX + limits.RESERVED_REQUESTS_MAX,
            ),
            ("waiting bytes", replica.admission.waiting_size, limits.WAITING_SIZE_MAX),
            (
                "waiters",
                max(map(len, replica.table.queues.values()), default=0),
                limits.WAITERS_PER_RESOURCE_MAX,
            ),
        ]
        for peer, progress in replica.raft.state.progress.items():
            bounds.append(
                (f"messages to {peer}", len(progress.inflight), config.inflight_messages_max)
            )
            most = config.inflight_bytes_max + config.append_bytes_max + limits.FRAME_SIZE_MAX
            bounds.append((f"bytes to {peer}", progress.inflight_bytes, most))
        for what, value, most in bounds:
            if not 0 <= value <= most:
                raise Violation(
                    "bounded queues", f"node {node.node_id} has {value} {what}, of {most}"
                )

    # the end

    def check_budgets(self, node: SimNode) -> None:
        """When all is answered, nothing is counted as under way (decision 16)."""
        assert node.replica is not None
        leadership = node.replica.leadership
        left = {
            "requests": leadership.requests,
            "ordinary": leadership.ordinary,
            "blocked": leadership.queue_lengths()["renewals_blocked"],
            "commands in flight": len(leadership.leases._in_flight),
        }
        for origin in (*node.replica.clients.local.values(), *node.replica.clients.remote.values()):
            left["in flight"] = left.get("in flight", 0) + abs(origin.in_flight)
        if any(left.values()):
            raise Violation("budgets return", f"node {node.node_id} still counts {left}")


def is_looked_at_again(leases: Deadlines, table: LockTable, grant: Grant) -> bool:
    """Return whether a lease that a new leader found is not armed yet, and will be before it is due."""
    deadline_us = leases._found_us(table, grant) if grant.token <= leases._token_found else 0
    return deadline_us >= leases._look_us + server_leases.AHEAD_US


def _office(node: SimNode) -> tuple[int, int, int]:
    assert node.replica is not None
    return int(node.node_id), node.life, int(node.replica.raft.term)


def _writing_us(replica: Replica) -> int:
    """Return for how long the write of the log has lasted that is under way, if any."""
    began_us, read_us = replica.log_writer.since_us, replica.clock.read_us
    return 0 if began_us is None or read_us is None else read_us - began_us
