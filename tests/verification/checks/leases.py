"""Lease invariants: compares clients' deadlines with the leader's timers and the replicas' tables.

Unlike any real participant, these checks can read all clocks at once.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Protocol

from raftlock.client.core.handles import Handle
from raftlock.locks import Grant, LockTable
from raftlock.replica.leases import inherited
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.replica import Replica
from raftlock_wire import limits
from raftlock_wire.messages import GrantState
from raftlock_wire.requests import Claim
from tests.verification.checks.claims import fit
from tests.verification.checks.invariants import Violation
from tests.verification.checks.table import all_grants
from tests.verification.sim.profiles import NAMES_MAX
from tests.verification.sim.world.node import SimNode
from tests.verification.sim.world.world import World

ROUNDING_US = 10
"""The tolerance for rounding when clocks of different rates are compared."""
LATE_US = 250_000
"""How late a healthy leader may expire a lease (guarantee 4)."""
LOOK_EVERY = 48
SLOW_WRITE_US = 100_000
"""A log write that takes this long excuses the delay that it caused, even after it completes."""


class Holder(Protocol):
    """A native client, or a caller of gateways."""

    number: int

    @property
    def handles(self) -> list[Handle]:
        """Return its locks."""

    def relies_us(self, handle: Handle) -> int:
        """Return the true time until a handle's deadline."""

    def believes(self, handle: Handle) -> bool:
        """Return whether it still relies on a handle."""


class LeaseChecks:
    """Tracks clients' handles and leaders' deadlines over a run."""

    def __init__(
        self,
        world: World,
        nodes: Mapping[int, SimNode],
        current_leader: Callable[[], SimNode | None],
    ) -> None:
        """`current_leader` returns the leader of the newest term, if it is serving."""
        self._world = world
        self._nodes = nodes
        self._current_leader = current_leader
        self.handles: list[tuple[Holder, Handle, Sequence[Claim]]] = []
        self._highest: defaultdict[str, dict[Claim, int]] = defaultdict(dict)
        """By resource and claim: the largest token that a client was given."""
        self.forced: set[int] = set()
        """Tokens that were revoked immediately.

        Their holders may rely on them a little longer (guarantee 3).
        """
        self._applied: dict[int, tuple[int, int]] = {}
        self._checked_index = 0
        self._turns = 0
        self._serving_since_us: dict[tuple[int, int, int], int] = {}
        """By tenure (node, life, term): the lease clock when the leader was first seen serving."""
        self._slow_writes: dict[tuple[int, int, int], dict[int, tuple[int, int]]] = {}
        """By tenure and a write's start: the interval of the lease clock in which it was in flight."""
        self._applied_us: dict[tuple[tuple[int, int, int], int], int] = {}
        """By tenure and log index: the lease clock when the leader applied the entry."""
        self.looked_at = 0
        """The number of comparisons between a client's deadline and the leader's."""

    # Clients

    def counts_on(self, client: Holder) -> None:
        """Check that no client's deadline is later than the current leader's (guarantees 3 and 10).

        An early expiry needs another fault at just the wrong moment to become visible. This check
        detects the wrong deadline itself.
        """
        handles = client.handles
        if not handles:
            return
        leader = self._current_leader()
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
            believed_us = client.relies_us(handle)
            waited_us = leader.real_us_until_lease_clock(due_us)
            self.looked_at += 1
            if believed_us > waited_us + ROUNDING_US:
                raise Violation(
                    "deadline within the leader's",
                    f"c{client.number} relies on {handle.resource} {handle.token} for {believed_us} us, "
                    f"node {leader.node_id} expires it in {waited_us} us",
                )

    def holds(self, client: Holder, handle: Handle, claims: Sequence[Claim]) -> None:
        """Check a newly acquired handle, whose caller has asked for `claims`."""
        if not client.believes(handle):
            raise Violation(
                "held when told",
                f"c{client.number} was granted {handle.resource} {handle.token} after its deadline",
            )
        if handle.token in self.forced:
            # Revoked before the client learned of the grant. It may rely on the lock until it is
            # told (guarantee 3).
            return
        self.handles = [held for held in self.handles if held[0].believes(held[1])]
        self.handles.append((client, handle, claims))
        for claim in claims:
            self._check_fit(claim.resource)
            self._check_fenced(claim, handle.token)

    def _check_fit(self, resource: str) -> None:
        """Check that what clients believe they hold of one name fits together (P1)."""
        believed = {
            f"c{client.number} with {handle.token}": claim
            for client, handle, claims in self.handles
            for claim in claims
            if claim.resource == resource and handle.token not in self.forced
        }
        if not fit(believed.values()):
            raise Violation("one holder", f"{resource} has too many holders: {believed}")
        if len(believed) > 1:
            self._world.saw("several clients rely on one name")

    def _check_fenced(self, claim: Claim, token: int) -> None:
        """Check that a token is above those of all earlier holders that exclude it (P5).

        Holders that fit together may learn of their grants in any order.
        """
        highest = self._highest[claim.resource]
        for other, other_token in highest.items():
            if token <= other_token and not fit([claim, other]):
                text = f"token {token} for {claim} is not above {other_token} for {other}"
                raise Violation("tokens grow", text)
        highest[claim] = max(token, highest.get(claim, 0))

    # Nodes

    def after_turn(self, node: SimNode) -> None:
        """Check a node after a turn."""
        replica = node.replica
        if replica is None:
            return
        applied = (node.life, replica.table.applied_index)
        if self._applied.get(node.node_id) != applied:
            self._note_applied(node)
            self._applied[node.node_id] = applied
            # All nodes have the same state at an index, and the first one has it earliest.
            if applied[1] > self._checked_index:
                self._checked_index = applied[1]
                self._check_holders(node)
        self._note_slow_write(node)
        self._turns += 1
        if self._turns % LOOK_EVERY == 0 and replica.serving:
            self._check_deadlines(node)
            self._check_bounds(node)

    def _check_holders(self, node: SimNode) -> None:
        """Check that no lease has ended before its holder's own deadline (guarantees 3 and 10)."""
        assert node.replica is not None
        table = node.replica.table
        for client, handle, claims in self.handles:
            if handle.token in self.forced or table.applied_index < handle.rev:
                continue
            if not client.believes(handle):
                continue
            for claim in claims:
                current = table.lookup(claim.resource, handle.token)
                if current is None or current.token != handle.token:
                    raise Violation(
                        "never early",
                        f"node {node.node_id} at index {table.applied_index} ended {claim.resource} {handle.token} "
                        f"while c{client.number} still relies on it",
                    )

    def _note_applied(self, node: SimNode) -> None:
        assert node.replica is not None
        life, before = self._applied.get(node.node_id, (None, 0))
        if node.replica.serving and life == node.life:
            for index in range(before + 1, node.replica.table.applied_index + 1):
                self._applied_us[_tenure(node), index] = node.replica.clock.stamp_us

    def _rev_applied_us(self, node: SimNode, token: int) -> int:
        """Return when the leader applied a lease's rev.

        After a slow commit, that may be past its deadline.
        """
        assert node.replica is not None
        revs = {grant.token: grant.rev for grant in _leases(node.replica.table)}
        return self._applied_us.get((_tenure(node), revs.get(token, 0)), 0)

    def _note_slow_write(self, node: SimNode) -> None:
        assert node.replica is not None
        began_us, stamp_us = node.replica.log_writer.since_us, node.replica.clock.stamp_us
        if began_us is not None and (took_us := _writing_us(node.replica)) >= SLOW_WRITE_US:
            writes = self._slow_writes.setdefault(_tenure(node), {})
            writes[began_us] = (stamp_us - took_us, stamp_us)

    def _write_delay_us(self, node: SimNode, since_us: int) -> int:
        """Return the time since `since_us` spent in completed slow writes, whose backlog may fill
        the next entry.
        """
        assert node.replica is not None
        return sum(
            max(0, until_us - max(from_us, since_us))
            for began_us, (from_us, until_us) in self._slow_writes.get(_tenure(node), {}).items()
            if began_us != node.replica.log_writer.since_us
        )

    def _check_deadlines(self, node: SimNode) -> None:
        """Check that every lease has a timer or a pending expiry, and none is long overdue
        (guarantees 4 and 7).
        """
        assert node.replica is not None
        replica = node.replica
        table, leases, stamp_us = replica.table, replica.leadership.leases, replica.clock.stamp_us
        # An unproposed batch may contain expiries, so a full or slow disk or a leadership transfer
        # excuses lateness.
        transfers = replica.raft.transferring or replica.transfers.in_progress
        excused = bool(replica.leadership.batcher) or transfers or leases.wants_turn
        # Nothing is proposed during a log write, so the time of the current write does not count.
        latest_us = stamp_us - _writing_us(replica) - LATE_US
        # A new leader that needed time to apply its log may inherit leases that are already
        # overdue.
        tenure = _tenure(node)
        excused = (
            excused or stamp_us - self._serving_since_us.setdefault(tenure, stamp_us) < LATE_US
        )
        for timers, what in ((leases.locks, "lease"), (leases.sessions, "session")):
            for key, due_us in timers.items():
                since_us = due_us
                if since_us < latest_us and timers is leases.locks:
                    since_us = max(since_us, self._rev_applied_us(node, key))
                if since_us + self._write_delay_us(node, since_us) < latest_us and not excused:
                    raise Violation(
                        "bounded late",
                        f"node {node.node_id} has not ended {what} {key}, "
                        f"{stamp_us - since_us} us after its deadline",
                    )
        if leases.wants_turn or self._current_leader() is not node:
            return
        for orphan in without_timer(leases, table):
            raise Violation("no orphans", f"node {node.node_id} has no timer for {orphan}")

    def _check_bounds(self, node: SimNode) -> None:
        """Check that every queue, window and budget is within its limit."""
        assert node.replica is not None
        replica, leadership = node.replica, node.replica.leadership
        config = replica.raft.state.config
        bounds = [
            # An acquire is admitted while there is any room, and then counts for each of its names.
            ("sheddable names", leadership.sheddable, limits.ORDINARY_REQUESTS_MAX - 1 + NAMES_MAX),
            (
                "requests",
                leadership.requests,
                limits.ORDINARY_REQUESTS_MAX + limits.RESERVED_REQUESTS_MAX,
            ),
            ("waiting bytes", replica.admission.inbox.size, limits.WAITING_SIZE_MAX),
            (
                "waiters",
                max(map(len, replica.table.queues.by_resource.values()), default=0),
                limits.WAITERS_PER_RESOURCE_MAX,
            ),
        ]
        for peer, progress in replica.raft.state.progress.items():
            bounds.append(
                (f"messages to {peer}", len(progress.inflight), config.inflight_messages_max)
            )
            limit = config.inflight_bytes_max + config.append_bytes_max + limits.FRAME_SIZE_MAX
            bounds.append((f"bytes to {peer}", progress.inflight_bytes, limit))
        for what, value, limit in bounds:
            if not 0 <= value <= limit:
                raise Violation(
                    "bounded queues",
                    f"node {node.node_id} has {value} {what}, but the limit is {limit}",
                )

    # End of the run

    def check_budgets(self, node: SimNode) -> None:
        """Check that nothing is counted as in flight once all requests are answered."""
        assert node.replica is not None
        leadership = node.replica.leadership
        left = {
            "requests": leadership.requests,
            "sheddable": leadership.sheddable,
            "blocked": leadership.queue_lengths()["renewals_blocked"],
            "commands in flight": leadership.leases.commands_in_flight,
        }
        for origin in (*node.replica.clients.local.values(), *node.replica.clients.remote.values()):
            left["in flight"] = left.get("in flight", 0) + abs(origin.in_flight)
            tenant = origin.tenant
            if tenant.requests or tenant.logged or tenant.pages:
                left[f"of {origin.principal!r}"] = 1
        if any(left.values()):
            raise Violation("budgets return", f"node {node.node_id} still counts {left}")


def without_timer(leases: Deadlines, table: LockTable) -> Iterator[str]:
    """Describe each lease and session that has neither a timer nor a command in flight."""
    for grant in _leases(table):
        ends = grant.ttl_ms or grant.state is not GrantState.HELD
        known = grant.token in leases.locks or leases.in_flight(grant.token)
        known = known or is_looked_at_again(leases, table, grant)
        if ends and not known and not table.is_orphan(grant):
            yield f"{grant.resource} {grant.token}"
    for session in table.sessions:
        key = session.session_id
        if not session.ended and key not in leases.sessions and not leases.in_flight(-key):
            yield f"session {key}"


def is_looked_at_again(leases: Deadlines, table: LockTable, grant: Grant) -> bool:
    """Return whether an inherited lease has no timer yet, but will get one before it is due."""
    end_us = leases.inherited.deferred_end_us(table, grant)
    return end_us is not None and end_us >= leases.inherited.next_scan_us + inherited.AHEAD_US


def _leases(table: LockTable) -> list[Grant]:
    return [*all_grants(table), *table.grants.key_leases.values()]


def _tenure(node: SimNode) -> tuple[int, int, int]:
    assert node.replica is not None
    return int(node.node_id), node.life, int(node.replica.raft.term)


def _writing_us(replica: Replica) -> int:
    """Return the duration so far of the log write in flight, or 0."""
    began_us, read_us = replica.log_writer.since_us, replica.clock.read_us
    return 0 if began_us is None or read_us is None else read_us - began_us
