"""Lock table invariants, checked on the first node to apply each index.

Other nodes are compared by digest.

The checks keep their own simple record of grants and queues, so that they do not trust the table.
"""

from collections import Counter
from collections.abc import Callable, Sequence

from raftlock.locks import Applied, Grant, LockTable, Result, SnapshotStream
from raftlock.locks.context import Context
from raftlock.locks.model import Waiter
from raftlock.locks.operations import Handler
from raftlock.locks.state import State
from raftlock.locks.state_machine import Group, Spill
from raftlock.locks.store.encoding import decode
from raftlock_wire.answers import DeadlockEvent, Granted, Held
from raftlock_wire.messages import Transition
from raftlock_wire.requests import (
    Acquire,
    AcquireClaims,
    AcquireKeyed,
    AnyAcquire,
    ChangeTtl,
    Refusals,
    RenewalCounts,
    Request,
    SetVersion,
)
from raftlock_wire.status import Status
from tests.verification.checks import deadlocks
from tests.verification.checks.claims import Asked, Holdings, Key
from tests.verification.checks.invariants import Violation
from tests.verification.checks.runs import RunChecks
from tests.verification.sim import claim_situations, key_situations, table_situations
from tests.verification.sim.world.world import World

ACQUIRES = (Acquire, AcquireClaims)
_BEGINNINGS = (Transition.GRANTED, Transition.OFFERED)
DIGEST_EVERY = 16
_CHECKED = ("dequeued", "events", "queued", "sessions_ended", "transitions")
"""The lists of `Applied` that are checked after each command."""


class TableChecks:
    """Checks the effects of each command against an independent record of grants and waiters."""

    def __init__(
        self, world: World, applied_first: Callable[[LockTable, Sequence[Group], Applied], None]
    ) -> None:
        """`applied_first` is called with each entry's groups, after the first node has applied it."""
        self._world = world
        self._applied_first = applied_first
        self.highest = 0
        """The newest index that any node has applied."""
        self.digests: dict[int, bytes] = {}
        """Index to the digest of the table after it, for some indexes."""
        self.holdings = Holdings()
        self._runs = RunChecks(world)
        self.asked: dict[int, Asked] = {}
        """By token, for every grant of the run."""
        self.granted: dict[Key, int] = {}
        """Request key to the token that it was granted."""
        self.closed: dict[Key, str] = {}
        """Request keys that were reported to their clients as failed, with the status."""
        self._applier: LockTable | None = None
        """The table that is applying an entry which no node has applied before."""
        self._command_count = 0
        """How many commands of that entry were checked."""
        self.not_reported: Counter[tuple[int, int]] = Counter()
        """(node, status) to the number of refusals that are not yet counted in the log."""
        self.not_counted: Counter[int] = Counter()
        """Token to the number of successful unlogged renewals that are not yet counted in the log."""
        self.mixed: Callable[[LockTable], None] | None = None
        """Called with the table after each apply, in runs with mixed versions."""

    # Wrappers around apply

    def apply(
        self,
        inner: Callable[..., Applied],
        table: LockTable,
        index: int,
        stamp_us: int,
        wall_us: int,
        groups: Sequence[Group],
        spill: Spill | None = None,
    ) -> Applied:
        """Apply an entry, and check its effects if no node has applied it before."""
        if groups and table.stream is not None:
            self._world.saw("a snapshot is saved while commands change the table")
        first = index == self.highest + 1 and not (self.mixed and _exits_at(table, groups))
        if first:
            self.highest, self._applier, self._command_count = index, table, 0
        # The checks need all transitions, so only the other nodes spill theirs.
        applied = inner(table, index, stamp_us, wall_us, groups, None if first else spill)
        self._applier = None
        if self.mixed is not None:
            self.mixed(table)
        if first:
            commands = sum(map(len, applied.answers))
            assert self._command_count == commands, "the checks see every command"
            self._runs.entry(table)
            self._applied_first(table, groups, applied)
        if index % DIGEST_EVERY == 0:
            self.same_digest(table, index)
        return applied

    def command(self, handler: Handler, table: State, request: Request, context: Context) -> Result:
        """Run one command, and check its effects if no node has applied it before."""
        if table is not self._applier:
            return handler(table, request, context)
        self._command_count += 1
        for situation in table_situations.before_command(table, request):
            self._world.saw(situation)
        if type(request) is Refusals:
            self._reported(request)
        elif type(request) is RenewalCounts:
            self._renewals_counted(request)
        known = self._precondition(table, request)
        lengths = {name: len(getattr(context.applied, name)) for name in _CHECKED}
        answer = handler(table, request, context)
        self._runs.command(table, request, answer)
        if type(request) is AcquireKeyed:
            for situation in table_situations.of_keyed(answer):
                self._world.saw(situation)
            request = _with_key(table, request, answer)
        self._check_precondition(request, known, answer)
        added = Applied()
        for name, length in lengths.items():
            setattr(added, name, getattr(context.applied, name)[length:])
        self._check_effects(table, request, added)
        # A retry gets the recorded answer, which may be out of date.
        if isinstance(answer, Held) and isinstance(request, ACQUIRES) and request.n > known:
            self.holdings.check_refusal(self._asked(request), answer.token)
        for situation in (
            *table_situations.in_answer(request, answer),
            *key_situations.in_answer(answer),
        ):
            self._world.saw(situation)
        return answer

    def _check_effects(self, table: State, request: Request, added: Applied) -> None:
        """Check what one command has added to the entry's `Applied`."""
        holdings = self.holdings
        for event in added.events:
            if isinstance(event, DeadlockEvent):
                self._check_deadlock((event.session, event.slot, event.n))
        for situation in claim_situations.in_effects(request, added):
            self._world.saw(situation)
        holdings.ended_sessions.update(added.sessions_ended)
        changed = []
        if added.queued:
            assert isinstance(request, ACQUIRES)
            asked = self._asked(request)
            for situation in claim_situations.of_waiter(holdings, asked):
                self._world.saw(situation)
            holdings.waiters[asked.key] = asked
            changed.append(asked)
        served = {_key(g) for what, g in added.transitions if what in _BEGINNINGS}
        changed += [holdings.waiters.pop(key) for key in added.dequeued if key not in served]
        changed += [self._transition(request, what, grant) for what, grant in added.transitions]
        for resource in {resource: None for asked in changed for resource in asked.claims}:
            self._check_stored(table, resource)
        if changed:
            self._check_served(table)

    def _asked(self, request: AnyAcquire) -> Asked:
        named = request.holding if isinstance(request, AcquireClaims) else ()
        grants = self.holdings.grants
        return Asked(
            key=(request.session, request.slot, request.n),
            claims={claim.resource: claim for claim in request.claims},
            in_session=not request.ttl_ms,
            holding=tuple(t for name, t in named if t in grants and name in grants[t].claims),
        )

    # Preconditions of commands

    @staticmethod
    def _precondition(table: State, request: Request) -> int:
        """Return what a command is conditional on: the lease's rev, or the slot's last `n`."""
        if type(request) is ChangeTtl:
            grant = table.lookup(request.resource, request.token)
            return grant.rev if grant is not None else 0
        if type(request) is AcquireKeyed:
            session = table.session(table.sessions.by_nonce.get(request.nonce) or 0)
            return int(bool(session.slots) if session else request.nonce in table.keyed.by_nonce)
        if isinstance(request, ACQUIRES):
            session = table.session(request.session)
            outcome = session.slots.get(request.slot) if session is not None else None
            return outcome.n if outcome is not None else 0
        return 0

    def _check_precondition(self, request: Request, known: int, answer: Result) -> None:
        if type(request) is ChangeTtl and answer.status == Status.OK and request.rev != known:
            raise Violation(
                "compare and set",
                f"index {self.highest} changes {request.resource} {request.token} at rev {known}, "
                f"but the request names rev {request.rev}",
            )
        taken = (Status.OK, Status.QUEUED, Status.HELD)
        if isinstance(request, ACQUIRES) and request.n < known and answer.status in taken:
            key = (request.session, request.slot, request.n)
            raise Violation(
                "old keys are over",
                f"index {self.highest} accepts {key}, but its slot is already at {known}",
            )

    # Grants and queues

    def _transition(self, request: Request, what: Transition, grant: Grant) -> Asked:
        """Record what has happened to a grant, and return what its acquire asked for."""
        if what in _BEGINNINGS and self.holdings.is_waiting(_key(grant)):
            self._granted(grant.token, self.holdings.waiters[_key(grant)])
        elif what in _BEGINNINGS:
            asked = self._asked(request) if isinstance(request, ACQUIRES) else None
            if asked is None or asked.key != _key(grant) or grant.offer:
                raise Violation("first in first out", f"{grant} is served, but was not waiting")
            self._granted(grant.token, asked)
        elif what is Transition.ENDING:
            self.holdings.let_run_out(grant.token, detached=grant.detached)
        elif what.is_end:
            self.holdings.end(grant.token)
        return self.asked[grant.token]

    def _granted(self, token: int, asked: Asked) -> None:
        key = asked.key
        if key in self.granted:
            raise Violation(
                "same key same grant", f"{key} got token {self.granted[key]}, and now {token}"
            )
        if key in self.closed:
            raise Violation(
                "honest outcome", f"{key} was told {self.closed[key]}, but now gets token {token}"
            )
        self.holdings.grant(token, asked)
        self.granted[key], self.asked[token] = token, asked
        for situation in claim_situations.of_grant(self.holdings, token):
            self._world.saw(situation)

    def _check_stored(self, table: State, resource: str) -> None:
        """Check that each grant and waiter is under all of its names, and no longer under any (P3)."""
        stored = [grant.token for grant in table.grants.holders(resource)]
        recorded = self.holdings.holders(resource)
        if stored != recorded:
            text = f"index {self.highest}: {resource} is held by {stored}, not by {recorded}"
            raise Violation("all or nothing", text)
        queue = [_key(waiter) for waiter in table.waiters(resource)]
        due = [key for key, asked in self.holdings.waiters.items() if resource in asked.claims]
        if queue != due:
            violated = "first in first out" if set(queue) == set(due) else "all or nothing"
            text = f"index {self.highest}: the queue of {resource} is {queue}, not {due}"
            raise Violation(violated, text)

    def _check_served(self, table: State) -> None:
        """Check that a waiter that could be served is left only to a sweep (P4).

        `ExpiryChecks` checks that the sweep comes in time.
        """
        for asked in self.holdings.servable():
            if not any(resource in table.queues.pending_handoff for resource in asked.claims):
                raise Violation("queue served", f"index {self.highest} leaves {asked} waiting")
            self._world.saw("a waiter that fits is left to a sweep")

    def _check_deadlock(self, victim: Key) -> None:
        """Check that a waiter that is told DEADLOCK could never have been served (P6)."""
        if (
            victim not in deadlocks.stuck(self.holdings)
            or not self.holdings.waiters[victim].holding
        ):
            raise Violation(
                "real deadlock",
                f"index {self.highest} ends {victim}, with the grants {self.holdings.grants} "
                f"and the waiters {list(self.holdings.waiters.values())}",
            )

    def close(self, key: Key, how: str) -> None:
        """Record that a client was told that its acquire has definitely failed."""
        token = self.granted.get(key)
        if token is not None and self.holdings.is_held(token):
            raise Violation("honest outcome", f"{key} was told {how}, but holds token {token}")
        if self.holdings.is_waiting(key):
            raise Violation("honest outcome", f"{key} was told {how}, but is still waiting")
        self.closed[key] = how

    def _reported(self, request: Refusals) -> None:
        node = request.node
        for status, reason, _, address, count in request.counts:
            self.not_reported[node, status] -= count
            if count < 1 or self.not_reported[node, status] < 0:
                raise Violation(
                    "counted once",
                    f"n{node} reports {count} of {status} {reason} for {address}, more than it refused",
                )

    def _renewals_counted(self, request: RenewalCounts) -> None:
        for token, count in request.counts:
            self.not_counted[token] -= count
            if count < 1 or self.not_counted[token] < 0:
                text = f"{count} renewals of {token} are counted, more than were answered OK"
                raise Violation("counted once", text)

    # Digests and snapshots

    def same_digest(self, table: LockTable, index: int) -> None:
        """Check that all nodes that applied an index hold the same state."""
        digest = table.digest()
        if self.digests.setdefault(index, digest) != digest:
            raise Violation("same digest", f"nodes have different states at index {index}")

    def begin_snapshot(
        self, inner: Callable[..., SnapshotStream], table: LockTable, *, increment: bool = False
    ) -> SnapshotStream:
        """Record the digest that a snapshot which begins now must have."""
        if increment:
            self._world.saw("a snapshot is saved as an increment")
        self.same_digest(table, table.applied_index)
        return inner(table, increment=increment)

    def loaded(self, table: LockTable) -> None:
        """Check a table that was loaded from a snapshot."""
        if table.grants.claimed.count:
            self._world.saw("a snapshot with claims is loaded")
        if table.grants.key_leases and table.keys.by_key and table.keys.ring:
            self._world.saw("a snapshot with keys, their leases and their events is loaded")
        known = self.digests.get(table.applied_index)
        if known is not None and table.digest() != known:
            raise Violation(
                "snapshot is the state",
                f"a snapshot of index {table.applied_index} differs from the state at that index",
            )


def all_grants(table: State) -> list[Grant]:
    """Return every grant in a table. Nearly all buckets are empty, so they are filtered out first."""
    buckets = filter(None, table.grants.buckets)
    plain = [decode(resource, stored) for bucket in buckets for resource, stored in bucket.items()]
    return plain + [
        grant for page in table.grants.claimed.pages.values() for grant in page.values()
    ]


def _key(of: Grant | Waiter) -> Key:
    if isinstance(of, Grant) and not of.session:
        return 0, 0, of.token
    return of.session, of.slot, of.n


def _with_key(table: State, request: AcquireKeyed, answer: Result) -> AcquireClaims:
    """Return the ordinary acquire that a keyed one was. A grant without a session has its token as `n`."""
    session = table.sessions.by_nonce.get(request.nonce) or 0
    n = answer.token if isinstance(answer, Granted) and not session else 1
    terms = request.claims, request.owner, request.ttl_ms, request.wait_ms, request.metadata
    return AcquireClaims(request.id, session, 0, n, *terms, ())


def _exits_at(table: LockTable, groups: Sequence[Group]) -> bool:
    """Return whether this node will exit at this entry, so that another must be first to apply it."""
    return any(
        type(request) is SetVersion and request.version not in table.versions
        for _, _, *requests in groups
        for request in requests
    )
