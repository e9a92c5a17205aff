"""The lock table as Raft's state machine: it decodes entries, applies them, and takes snapshots."""

import copy
import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import countOf
from typing import Annotated, Any, Union

from msgspec import DecodeError, Meta
from msgspec.msgpack import Decoder

from raftlock.locks.commands.runs import forget_runs
from raftlock.locks.context import Applied, Context, Result
from raftlock.locks.model import Grant, Waiter
from raftlock.locks.operations import OPERATIONS, Handler
from raftlock.locks.snapshot import chunks
from raftlock.locks.snapshot.dirty import Changes, tracked
from raftlock.locks.snapshot.reader import SnapshotLoader
from raftlock.locks.snapshot.writer import IncrementStream, SnapshotStream
from raftlock.locks.state import State
from raftlock.locks.versions import (
    FEW_SESSIONS_MAX,
    KNOWN,
    MANY_SESSIONS_SINCE,
    OWNERS_SINCE,
    RUNS_SINCE,
    UnknownCommand,
    UnknownVersion,
)
from raftlock_wire.answers import Granted, Released
from raftlock_wire.invariant import check
from raftlock_wire.limits import SESSIONS_MAX
from raftlock_wire.messages import Transition
from raftlock_wire.requests import Genesis, Request

type Group = Sequence[Any]
"""The commands of one sender within an entry: (principal, address, *requests)."""
type Spill = Callable[[int, Sequence[tuple[Transition, Grant]]], None]
"""Takes an entry's wall time, and its next transitions."""

SPILL_FROM = 16
"""Transitions that are spilled together. An ended grant is a dozen objects, whose memory the next
commands reuse while it is in the CPU cache, unless they are all kept until the entry's end."""

_FORGOTTEN_PER_NAME = 8
"""Forgetting so many keyed outcomes takes as long as granting one name."""
_ARRAY_MAX = Meta(max_length=1 << 24)


class Commands:
    """The commands of one version of the state machine."""

    def __init__(self, handlers: Mapping[type[Request], Handler]) -> None:
        self.handlers = handlers
        element: Any = Union[str, *handlers]
        group: Any = Annotated[tuple[element, ...], Meta(min_length=2), _ARRAY_MAX]
        self.decode = Decoder(Annotated[list[group], _ARRAY_MAX]).decode

    def __deepcopy__(self, memo: dict[int, Any]) -> Commands:
        return self


type Versions = Mapping[int, Commands]

VERSIONS: Versions = {
    version: Commands(
        {kind: op.handler for kind, op in OPERATIONS.items() if op.handler and op.since <= version}
    )
    for version in KNOWN
}


class LockTable(State):
    """The state, and its transitions. Applying depends on nothing but the state and the entry."""

    def __init__(self, versions: Versions = VERSIONS) -> None:
        """`versions` are those that this build knows. Tests of upgrades pass others."""
        super().__init__()
        self.versions = versions

    def decode(self, data: bytes) -> Sequence[Group]:
        """Return the groups of the next entry. Raise UnknownCommand."""
        try:
            groups: Sequence[Group] = self.versions[self.version].decode(data)
        except DecodeError as error:
            raise self._unknown(f"a command after index {self.applied_index} ({error})") from error
        return groups

    def apply(
        self,
        index: int,
        stamp_us: int,
        wall_us: int,
        groups: Sequence[Group],
        spill: Spill | None = None,
    ) -> Applied:
        """Apply one entry. Raise UnknownCommand or UnknownVersion.

        `spill` is given the transitions as they accumulate, so that they need not all be kept.
        The result has the rest, which includes the last one.
        """
        check(index > self.applied_index, "entries are applied in order, each once")
        check(stamp_us >= self.stamp_us and wall_us >= self.wall_us, "log time does not go back")
        if wall_us > self.wall_us:
            self.wall_behind_us = 0
        elif self.version >= RUNS_SINCE:
            self.wall_behind_us += stamp_us - self.stamp_us
        self.applied_index, self.stamp_us, self.wall_us = index, stamp_us, wall_us
        applied = Applied()
        handlers, transitions = self.versions[self.version].handlers, applied.transitions
        for principal, address, *requests in groups:
            context, token_before = Context(principal, address, applied), self.token
            answers: list[Result] = []
            applied.answers.append(answers)
            if requests and not self.initialised:
                check(isinstance(requests[0], Genesis), "a cluster's first command is its genesis")
            for request in requests:
                handler = handlers.get(type(request))
                if handler is None:
                    # The decoder lets text through anywhere in a group.
                    code = request.code if isinstance(request, Request) else repr(request)
                    raise self._unknown(f"command {code} at index {index}")
                answers.append(handler(self, request, context))
                if len(transitions) > SPILL_FROM and spill is not None:
                    spill(wall_us, transitions[:-1])
                    del transitions[:-1]
            applied.compact.append(_compact(answers, token_before, self.token))
        if self.keyed.pages:
            applied.names += self.keyed.forget_overdue(stamp_us) // _FORGOTTEN_PER_NAME
        if self.runs.by_job:
            forget_runs(self, applied)
        if self.grants.new_names:
            self.index.bound()
        if self.version < OWNERS_SINCE:
            applied.owners.clear()
        if self.next_version != self.version:
            self._upgrade(self.next_version)
        return applied

    def _upgrade(self, version: int) -> None:
        """Move to a later version, and to its defaults."""
        lifts = self.version < MANY_SESSIONS_SINCE <= version
        self.set_version(version)
        if lifts and self.settings.sessions_max == FEW_SESSIONS_MAX:
            self.configure(self.settings._replace(sessions_max=SESSIONS_MAX))

    def _unknown(self, what: str) -> UnknownCommand:
        return UnknownCommand(f"{what} is not defined in state machine version {self.version}")

    def set_version(self, version: int) -> None:
        """Put a version in force. Raise UnknownVersion."""
        if version not in self.versions:
            known = sorted(self.versions)
            raise UnknownVersion(version=version, index=self.applied_index, known=known)
        self.version = self.next_version = version

    def iter_waiters(self) -> Iterator[Waiter]:
        """Iterate over the waiters, queue by queue. The queues may change in between."""
        queues = self.queues.by_resource
        for resource in list(queues):
            for queued in queues[resource].copy() if resource in queues else ():
                session = self.sessions.get(queued.session)
                # A waiter with several claims is listed in the queue of its first.
                if session is not None and session.waiting.get(queued.slot) == resource:
                    yield session.waiter(queued.slot)

    # Snapshots and copies

    @property
    def stream(self) -> SnapshotStream | None:
        """Return the snapshot that is being written."""
        return next((o for o in self.ledger.observers if isinstance(o, SnapshotStream)), None)

    @property
    def changes(self) -> Changes | None:
        """Return what has changed since the last snapshot began, if that is being tracked."""
        return tracked(self)

    def begin_snapshot(self, *, increment: bool = False) -> SnapshotStream:
        """Begin a snapshot of the current state: all of it, or only the `changes`."""
        check(self.stream is None, "one snapshot at a time")
        if not increment:
            return SnapshotStream(self)
        changes = self.changes
        assert changes is not None, "an increment needs tracked changes"
        return IncrementStream(self, changes)

    @staticmethod
    def loader(versions: Versions = VERSIONS) -> SnapshotLoader[LockTable]:
        """Return what builds a table from a snapshot's chunks."""
        table = LockTable(versions)
        return SnapshotLoader(table, set_version=table.set_version)

    def give_up(self) -> list[Any]:
        """End the use of this table. Return its large containers, to be freed a slice at a time."""
        queues, sessions = self.queues.by_resource, self.sessions
        parts: list[Any] = [*sessions.by_nonce.buckets, queues, *queues.values(), *sessions.buckets]
        parts += [*self.grants.buckets, *self.index.parts(), *self.keyed.parts()]
        claimed = self.grants.claimed
        parts += [claimed.pages, *claimed.buckets.values(), *self.queues.names_by_bucket.values()]
        parts += [claimed.page_numbers, self.grants.key_leases, self.keys.by_key, self.runs.by_job]
        if changes := self.changes:
            parts += changes.sessions.values()
        if stream := self.stream:
            parts += stream.close()
        return parts

    def clone(self) -> LockTable:
        """Return an independent copy, without the snapshot that is being written."""
        observers = self.ledger.observers
        self.ledger.observers = [one for one in observers if one is not self.stream]
        try:
            return copy.deepcopy(self)
        finally:
            self.ledger.observers = observers

    def digest(self) -> bytes:
        """Return a hash of the replicated state, which is equal on all nodes at the same index."""
        digest = hashlib.blake2b(digest_size=16)
        for chunk in chunks.canonical(self):
            digest.update(chunk)
        return digest.digest()


def _compact(answers: list[Result], token_before: int, token_after: int) -> tuple[int, int] | None:
    """Return the compact form of a group's answers, if they have one (`Applied.compact`)."""
    counts = [answer.count for answer in answers if type(answer) is Granted]
    count = counts[0] if counts else 0
    # A release that served a waiter has used up a token that no answer shows.
    if token_before + len(counts) != token_after or counts.count(count) != len(counts):
        return None
    is_plain = len(counts) + countOf(map(type, answers), Released) == len(answers)
    return (token_before, count) if is_plain else None
