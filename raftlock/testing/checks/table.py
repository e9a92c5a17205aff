"""Lock table invariants, checked on the first node to apply each index.

Other nodes are compared by digest.

The checks keep their own simple record of grants and queues, so that they do not trust the table.
"""

from collections import Counter
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from raftlock.locks.model import as_grant
from raftlock.locks.store.packing import grants_in
from raftlock.testing.checks.invariants import Violation
from raftlock.testing.sim.table_situations import note_answer, note_command
from raftlock.testing.sim.world.world import World
from raftlock_wire.messages import Event, GrantState, Op
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from raftlock.locks import Applied, LockTable
    from raftlock.locks.model import Grant
    from raftlock.locks.snapshot.writer import SnapshotStream

type Key = tuple[int, int, int]
"""(session, slot, n)"""

DIGEST_EVERY = 16


class TableChecks:
    """An independent record of grants and waiters, in log order."""

    def __init__(
        self, world: World, applied_first: Callable[[LockTable, Sequence[Any], Applied], None]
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
        self._grants_checked = (0, 0)
        """How many of the entry's `made` and `granted` lists have been checked."""
        self._ends_noted = 0
        """How much of its `ended` list has been processed."""
        self._applier: LockTable | None = None
        """The table that is applying an entry which no node has applied before."""
        self.not_reported: Counter[tuple[int, int]] = Counter()
        """(node, status) to the number of refusals that are not yet counted in the log."""
        self.sees_renewals = True
        self.not_counted: Counter[int] = Counter()
        """Token to the number of successful unlogged renewals that are not yet counted in the log."""
        self.mixed: Callable[[LockTable], None] | None = None
        """Called with the table after each apply, in runs with mixed versions."""

    # Wrappers around apply

    def apply(
        self, inner: Callable[..., Applied], table: LockTable, index: int, *rest: Any
    ) -> Applied:
        """Apply an entry, and check its effects if no node has applied it before."""
        first = index == self.highest + 1 and not (self.mixed and _exits_at(table, rest[2]))
        if first:
            self.highest = index
            self._grants_checked, self._ends_noted = (0, 0), 0
            self._applier = table
        applied = inner(table, index, *rest)
        self._applier = None
        if self.mixed is not None:
            self.mixed(table)
        if first:
            self._granted_since(table, applied)
            self._sessions_ended(table, applied)
            self._note_ends(applied)
            groups: Sequence[tuple[Any, ...]] = rest[2]
            self._applied_first(table, groups, applied)
            for group, answers in zip(groups, applied.answers, strict=True):
                for request, answer in zip(group[2:], answers, strict=True):
                    note_answer(self._world, request, answer)
        if index % DIGEST_EVERY == 0:
            self.same_digest(table, index)
        return applied

    def command(
        self, inner: Callable[..., Any], table: LockTable, request: tuple[Any, ...], *rest: Any
    ) -> Any:
        """Run one general-path command, and check its effects if no node has applied it before."""
        if table.stream is not None:
            self._world.saw("a snapshot is saved while commands change the table")
        if table is not self._applier:
            return inner(table, request, *rest)
        applied: Applied = rest[2]
        self._granted_since(table, applied)
        self._note_ends(applied)
        before = (
            len(applied.queued),
            len(applied.unqueued),
            len(applied.events),
            len(applied.sessions_ended),
        )
        note_command(self._world, table, request)
        if request[0] == Op.REFUSALS:
            self._reported(request)
        elif request[0] == Op.RENEWALS:
            self._renewals_counted(request)
        known = self._precondition(table, request)
        answer = inner(table, request, *rest)
        self._check_precondition(request, known, answer)
        for session, slot, n, _ in applied.queued[before[0] :]:
            self._orders.setdefault(request[5], {})[session, slot, n] = None
        self._ended_sessions.update(applied.sessions_ended[before[3] :])
        for event in applied.events[before[2] :]:
            if event[1] == Event.OFFERED:
                self._offered(event)
        for gone in applied.unqueued[before[1] :]:
            self._unqueued(gone)
        self._granted_since(table, applied)
        self._sessions_ended(table, applied)
        self._note_ends(applied)
        return answer

    # Preconditions of commands

    @staticmethod
    def _precondition(table: LockTable, request: tuple[Any, ...]) -> int:
        """Return what a command is conditional on: the lease's rev, or the slot's last sequence number."""
        if request[0] == Op.CHANGE_TTL:
            grant = table.lookup(request[2])
            return grant.rev if grant is not None else 0
        if request[0] == Op.ACQUIRE:
            session = table.session(request[2])
            outcome = session.outcome(request[3]) if session is not None else None
            return outcome.n if outcome is not None else 0
        return 0

    def _check_precondition(
        self, request: tuple[Any, ...], known: int, answer: tuple[Any, ...]
    ) -> None:
        if request[0] == Op.CHANGE_TTL and answer[1] == Status.OK and request[5] != known:
            raise Violation(
                "compare and set",
                f"index {self.highest} changes {request[2]} {request[3]} at rev {known}, but the request names rev {request[5]}",
            )
        taken = (Status.OK, Status.QUEUED, Status.HELD)
        if request[0] == Op.ACQUIRE and request[4] < known and answer[1] in taken:
            raise Violation(
                "old keys are over",
                f"index {self.highest} accepts {request[2:5]}, but its slot is already at {known}",
            )

    # Queues

    def _offered(self, event: tuple[Any, ...]) -> None:
        _, _, session, _, slot, n, resource, _, _ = event
        key = (session, slot, n)
        order = self._orders.get(resource, {})
        first = next((k for k in order if k[0] not in self._ended_sessions), None)
        if first != key:
            raise Violation(
                "first in first out",
                f"index {self.highest} offers {resource} to {key}, but {first} has waited longer",
            )
        order.pop(key, None)

    def _unqueued(self, key: Key) -> None:
        for resource, order in list(self._orders.items()):
            order.pop(key, None)
            if not order:
                del self._orders[resource]

    # Grants

    def _granted_since(self, table: LockTable, applied: Applied) -> None:
        """Check the grants made since the last call, by the fast path or by the previous command."""
        made, granted = self._grants_checked
        self._grants_checked = (len(applied.made), len(applied.granted))
        new = [*map(as_grant, applied.made[made:]), *applied.granted[granted:]]
        for grant in sorted(new, key=attrgetter("token")):
            if grant.token in self._owner_of:
                continue
            key = (grant.session, grant.slot, grant.n)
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
            if before and before not in applied.ended:
                raise Violation(
                    "one grant",
                    f"index {self.highest} gives {grant.resource} to {key}, but {before} has not ended",
                )
            self.granted[key] = grant.token
            self._owner_of[grant.token] = (grant.resource, key)
            self._holders[grant.resource] = grant.token
        del table

    def _note_ends(self, applied: Applied) -> None:
        for token in applied.ended[self._ends_noted :]:
            self._end(token)
        self._ends_noted = len(applied.ended)

    def _sessions_ended(self, table: LockTable, applied: Applied) -> None:
        """End the locks of ended sessions: they count as free even before they are swept."""
        for session_id in applied.sessions_ended:
            session = table.session(session_id)
            for token in session.locks if session is not None else ():
                self._end(token)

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

    def _reported(self, request: tuple[Any, ...]) -> None:
        _, _, node, _, items = request
        for status, reason, _, address, count in items:
            self.not_reported[node, status] -= count
            if count < 1 or self.not_reported[node, status] < 0:
                raise Violation(
                    "counted once",
                    f"n{node} reports {count} of {status} {reason} for {address}, more than it refused",
                )

    def _renewals_counted(self, request: tuple[Any, ...]) -> None:
        for token, count in request[2]:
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
        stream = inner(table, increment=increment)
        # The digest comes second, because it empties the cache of new grants, which the snapshot
        # should have to handle.
        self.same_digest(table, table.applied_index)
        return stream

    def loaded(self, table: LockTable) -> None:
        """Check a table that was loaded from a snapshot."""
        known = self.digests.get(table.applied_index)
        if known is not None and table.digest() != known:
            raise Violation(
                "snapshot is the state",
                f"a snapshot of index {table.applied_index} differs from the state at that index",
            )


def all_grants(table: LockTable) -> list[Grant]:
    """Return every grant in a table.

    Skipping the empty buckets, which are nearly all, saves time.
    """
    buckets_in_use = filter(None, table.buckets)
    return grants_in(table.nursery) + [
        grant for bucket in buckets_in_use for grant in grants_in(bucket)
    ]


def _exits_at(table: LockTable, groups: Sequence[tuple[Any, ...]]) -> bool:
    """Return whether this node will exit at this entry, so that another must be the first to apply it."""
    raises = (request for group in groups for request in group[2:] if request[0] == Op.SET_VERSION)
    return any(request[2] not in table.versions for request in raises)
