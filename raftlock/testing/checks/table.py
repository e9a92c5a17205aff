"""Lock table invariants, checked on the first node to apply each index.

Other nodes are compared by digest.

The checks keep their own simple record of grants and queues, so that they do not trust the table.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from operator import attrgetter

from raftlock.locks import Applied, Grant, LockTable, Result, SnapshotStream
from raftlock.locks.context import Context
from raftlock.locks.operations import Handler
from raftlock.locks.state import State
from raftlock.locks.state_machine import Group
from raftlock.locks.store.encoding import decode
from raftlock.testing.checks.invariants import Violation
from raftlock.testing.sim import table_situations
from raftlock.testing.sim.world.world import World
from raftlock_wire.answers import OfferedEvent
from raftlock_wire.messages import GrantState
from raftlock_wire.requests import Acquire, ChangeTtl, Refusals, RenewalCounts, Request, SetVersion
from raftlock_wire.status import Status

type Key = tuple[int, int, int]
"""(session, slot, n)"""

DIGEST_EVERY = 16
_CHECKED = (
    "dequeued", "ended", "events", "new_grants", "queued", "sessions_ended", "updated_grants",
)  # fmt: skip
"""The lists of `Applied` that are checked after each command."""


class TableChecks:
    """An independent record of grants and waiters, in log order."""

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
        self.token = 0
        self._orders: dict[str, dict[Key, None]] = {}
        self._ended_sessions: set[int] = set()
        self.granted: dict[Key, int] = {}
        """Request key to the token that it was granted."""
        self._owner_of: dict[int, tuple[str, Key]] = {}
        self.closed: dict[Key, str] = {}
        """Request keys that were reported to their clients as failed, with the status."""
        self._holders: dict[str, int] = {}
        """Resource to the token of its current grant or offer."""
        self._applier: LockTable | None = None
        """The table that is applying an entry which no node has applied before."""
        self._command_count = 0
        """How many commands of that entry were checked."""
        self.not_reported: Counter[tuple[int, int]] = Counter()
        """(node, status) to the number of refusals that are not yet counted in the log."""
        self.sees_renewals = True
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
    ) -> Applied:
        """Apply an entry, and check its effects if no node has applied it before."""
        if groups and table.stream is not None:
            self._world.saw("a snapshot is saved while commands change the table")
        first = index == self.highest + 1 and not (self.mixed and _exits_at(table, groups))
        if first:
            self.highest, self._applier, self._command_count = index, table, 0
        applied = inner(table, index, stamp_us, wall_us, groups)
        self._applier = None
        if self.mixed is not None:
            self.mixed(table)
        if first:
            commands = sum(map(len, applied.answers))
            assert self._command_count == commands, "the checks see every command"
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
        self._check_precondition(request, known, answer)
        added = Applied()
        for name, length in lengths.items():
            setattr(added, name, getattr(context.applied, name)[length:])
        self._check_effects(table, request, added)
        for situation in table_situations.in_answer(request, answer):
            self._world.saw(situation)
        return answer

    def _check_effects(self, table: State, request: Request, added: Applied) -> None:
        """Check what one command has added to the entry's `Applied`."""
        for session_id, slot, n, _ in added.queued:
            assert type(request) is Acquire
            self._orders.setdefault(request.resource, {})[session_id, slot, n] = None
        self._ended_sessions.update(added.sessions_ended)
        for event in added.events:
            if type(event) is OfferedEvent:
                self._offered(event)
        for key in added.dequeued:
            self._dequeued(key)
        offers = [g for g in added.updated_grants if self._owner_of.get(g.token) != _owner(g)]
        for grant in sorted([*added.new_grants, *offers], key=attrgetter("token")):
            self._granted(grant, added.ended)
        for session_id in added.sessions_ended:
            # Its locks count as free even before they are swept.
            session = table.session(session_id)
            for token in session.locks if session is not None else ():
                self._end(token)
        for token in added.ended:
            self._end(token)

    # Preconditions of commands

    @staticmethod
    def _precondition(table: State, request: Request) -> int:
        """Return what a command is conditional on: the lease's rev, or the slot's last `n`."""
        if type(request) is ChangeTtl:
            grant = table.lookup(request.resource)
            return grant.rev if grant is not None else 0
        if type(request) is Acquire:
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
        if type(request) is Acquire and request.n < known and answer.status in taken:
            key = (request.session, request.slot, request.n)
            raise Violation(
                "old keys are over",
                f"index {self.highest} accepts {key}, but its slot is already at {known}",
            )

    # Queues

    def _offered(self, event: OfferedEvent) -> None:
        key, resource = (event.session, event.slot, event.n), event.resource
        order = self._orders.get(resource, {})
        first = next((k for k in order if k[0] not in self._ended_sessions), None)
        if first != key:
            raise Violation(
                "first in first out",
                f"index {self.highest} offers {resource} to {key}, but {first} has waited longer",
            )
        order.pop(key, None)

    def _dequeued(self, key: Key) -> None:
        for resource, order in list(self._orders.items()):
            order.pop(key, None)
            if not order:
                del self._orders[resource]

    # Grants

    def _granted(self, grant: Grant, ended: Sequence[int]) -> None:
        """Check a new grant or offer, given the tokens that the same command ended."""
        _, key = _owner(grant)
        if grant.token <= self.token:
            raise Violation("tokens grow", f"token {grant.token} comes after {self.token}")
        self.token = grant.token
        if key in self.granted:
            raise Violation(
                "same key same grant",
                f"{key} got token {self.granted[key]}, and now {grant.token}",
            )
        if key in self.closed:
            raise Violation(
                "honest outcome",
                f"{key} was told {self.closed[key]}, but now gets token {grant.token}",
            )
        waiting = [
            k for k in self._orders.get(grant.resource, ()) if k[0] not in self._ended_sessions
        ]
        if grant.state is GrantState.HELD and not grant.offer and waiting:
            raise Violation(
                "first in first out",
                f"index {self.highest} grants {grant.resource} to {key}, but {waiting[0]} is waiting",
            )
        before = self._holders.get(grant.resource)
        if before and before not in ended:
            raise Violation(
                "one grant",
                f"index {self.highest} gives {grant.resource} to {key}, but {before} has not ended",
            )
        self.granted[key] = grant.token
        self._owner_of[grant.token] = (grant.resource, key)
        self._holders[grant.resource] = grant.token

    def _end(self, token: int) -> None:
        if self._is_current(token):
            del self._holders[self._owner_of[token][0]]

    def _is_current(self, token: int) -> bool:
        return token in self._owner_of and self._holders.get(self._owner_of[token][0]) == token

    def close(self, key: Key, how: str) -> None:
        """Record that a client was told that its acquire has definitely failed."""
        token = self.granted.get(key)
        if token is not None and self._is_current(token):
            raise Violation("honest outcome", f"{key} was told {how}, but holds token {token}")
        if (
            any(key in order for order in self._orders.values())
            and key[0] not in self._ended_sessions
        ):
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
            if count < 1 or (self.sees_renewals and self.not_counted[token] < 0):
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
        known = self.digests.get(table.applied_index)
        if known is not None and table.digest() != known:
            raise Violation(
                "snapshot is the state",
                f"a snapshot of index {table.applied_index} differs from the state at that index",
            )


def all_grants(table: State) -> list[Grant]:
    """Return every grant in a table. Nearly all buckets are empty, so they are filtered out first."""
    buckets = filter(None, table.grants.buckets)
    return [decode(resource, stored) for bucket in buckets for resource, stored in bucket.items()]


def _owner(grant: Grant) -> tuple[str, Key]:
    return grant.resource, (grant.session, grant.slot, grant.n)


def _exits_at(table: LockTable, groups: Sequence[Group]) -> bool:
    """Return whether this node will exit at this entry, so that another must be first to apply it."""
    return any(
        type(request) is SetVersion and request.version not in table.versions
        for _, _, *requests in groups
        for request in requests
    )
