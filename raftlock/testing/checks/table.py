"""The invariants of the lock table, checked on whichever node applies an index first; the others by their digests.

It keeps its own, simple account of grants and queues. It must not ask the table what it should be.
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
    """One account of what was granted, in the order of the log."""

    def __init__(
        self, world: World, applied_first: Callable[[LockTable, Sequence[Any], Applied], None]
    ) -> None:
        """`applied_first` is called with each entry's groups, when the first node has applied it."""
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
        """Key to the token that it was granted."""
        self._owner_of: dict[int, tuple[str, Key]] = {}
        self.closed: dict[Key, str] = {}
        """Keys whose clients were told that they failed, and how."""
        self._holders: dict[str, int] = {}
        """Resource to the token of its current grant or offer."""
        self._looked_at = (0, 0)
        """How many of the entry's grants made at once, and of its others, were looked at."""
        self._ends_noted = 0
        """The same of its ends."""
        self._applier: LockTable | None = None
        """The table that applies the newest entry, for the first time."""
        self.not_reported: Counter[tuple[int, int]] = Counter()
        """(node, status) to how many attempts it has refused and no entry says so."""
        self.sees_renewals = True
        self.not_counted: Counter[int] = Counter()
        """Token to how many renewals of it were answered OK without the log, and no entry says so."""
        self.mixed: Callable[[LockTable], None] | None = None
        """Looks at tables whose versions may differ, in a run with nodes of two builds."""

    # around apply

    def apply(
        self, inner: Callable[..., Applied], table: LockTable, index: int, *rest: Any
    ) -> Applied:
        """Apply an entry, and check what it did if it is the first time."""
        first = index == self.highest + 1 and not (self.mixed and _stops(table, rest[2]))
        if first:
            self.highest = index
            self._looked_at, self._ends_noted = (0, 0), 0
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
        """Carry out one command that is not on the hot path, and check what it did if it is the first time."""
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
        known = self._known(table, request)
        answer = inner(table, request, *rest)
        self._check_known(request, known, answer)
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

    # what a command may do to what it names

    @staticmethod
    def _known(table: LockTable, request: tuple[Any, ...]) -> int:
        """Return what a command is measured by: the rev of the lease that it changes, the last n of its slot."""
        if request[0] == Op.CHANGE_TTL:
            grant = table.lookup(request[2])
            return grant.rev if grant is not None else 0
        if request[0] == Op.ACQUIRE:
            session = table.session(request[2])
            outcome = session.outcome(request[3]) if session is not None else None
            return outcome.n if outcome is not None else 0
        return 0

    def _check_known(self, request: tuple[Any, ...], known: int, answer: tuple[Any, ...]) -> None:
        if request[0] == Op.CHANGE_TTL and answer[1] == Status.OK and request[5] != known:
            raise Violation(
                "compare and set",
                f"index {self.highest} changes {request[2]} {request[3]} of rev {known}, for a client that knows {request[5]}",
            )
        taken = (Status.OK, Status.QUEUED, Status.HELD)
        if request[0] == Op.ACQUIRE and request[4] < known and answer[1] in taken:
            raise Violation(
                "old keys are over",
                f"index {self.highest} takes {request[2:5]}, and its slot has had {known}",
            )

    # queues

    def _offered(self, event: tuple[Any, ...]) -> None:
        _, _, session, _, slot, n, resource, _, _ = event
        key = (session, slot, n)
        order = self._orders.get(resource, {})
        first = next((k for k in order if k[0] not in self._ended_sessions), None)
        if first != key:
            raise Violation(
                "first in first out",
                f"index {self.highest} offers {resource} to {key}, and {first} has waited longer",
            )
        order.pop(key, None)

    def _unqueued(self, key: Key) -> None:
        for resource, order in list(self._orders.items()):
            order.pop(key, None)
            if not order:
                del self._orders[resource]

    # grants

    def _granted_since(self, table: LockTable, applied: Applied) -> None:
        """Check the grants that came since the last look: made in line, or by the command before."""
        made, granted = self._looked_at
        self._looked_at = (len(applied.made), len(applied.granted))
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
                    f"{key} was told {self.closed[key]}, and now gets token {grant.token}",
                )
            waiting = [
                k for k in self._orders.get(grant.resource, ()) if k[0] not in self._ended_sessions
            ]
            if grant.state is GrantState.HELD and not grant.offer and waiting:
                raise Violation(
                    "first in first out",
                    f"index {self.highest} grants {grant.resource} to {key}, and {waiting[0]} waits",
                )
            before = self._holders.get(grant.resource)
            if before and before not in applied.ended:
                raise Violation(
                    "one grant",
                    f"index {self.highest} gives {grant.resource} to {key}, and {before} has not ended",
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
        """From the end of its session on, a lock in it is nobody's, swept or not (decision 9)."""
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
        """Learn that a client was told for good that its acquire gave it nothing."""
        token = self.granted.get(key)
        if token is not None and self._is_current(token):
            raise Violation("honest outcome", f"{key} was told {how}, and holds token {token}")
        if (
            any(key in order for order in self._orders.values())
            and key[0] not in self._ended_sessions
        ):
            raise Violation("honest outcome", f"{key} was told {how}, and still waits")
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

    # digests and snapshots

    def same_digest(self, table: LockTable, index: int) -> None:
        """Check that all nodes that applied an index hold the same state."""
        digest = table.digest()
        if self.digests.setdefault(index, digest) != digest:
            raise Violation("same digest", f"another state at index {index}")

    def begin_snapshot(
        self, inner: Callable[..., SnapshotStream], table: LockTable, *, increment: bool = False
    ) -> SnapshotStream:
        """Remember what a snapshot that begins now must hold."""
        if increment:
            self._world.saw("a snapshot is saved as an increment")
        stream = inner(table, increment=increment)
        # Only now: a digest empties the nursery, which the snapshot is to meet.
        self.same_digest(table, table.applied_index)
        return stream

    def loaded(self, table: LockTable) -> None:
        """Check a table that was loaded of a snapshot."""
        known = self.digests.get(table.applied_index)
        if known is not None and table.digest() != known:
            raise Violation(
                "snapshot is the state",
                f"a snapshot of index {table.applied_index} holds another state",
            )


def all_grants(table: LockTable) -> list[Grant]:
    """Return every grant of a table. Nearly all of a run's 4,096 buckets are empty, and a call for each takes a while."""
    homes = filter(None, table.buckets)
    return grants_in(table.nursery) + [grant for bucket in homes for grant in grants_in(bucket)]


def _stops(table: LockTable, groups: Sequence[tuple[Any, ...]]) -> bool:
    """Return whether a node ends at this entry: then another one is the first that applies it."""
    raises = (request for group in groups for request in group[2:] if request[0] == Op.SET_VERSION)
    return any(request[2] not in table.versions for request in raises)
