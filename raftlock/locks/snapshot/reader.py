"""Builds a table from the chunks of a snapshot and of the increments that follow it."""

from collections.abc import Callable, Sequence
from typing import Any

from msgspec import convert

from raftlock.locks.keys.space import KeySpace
from raftlock.locks.model import ClaimGrant, Grant, KeyLease, Outcome, Place, Settings, Waiter
from raftlock.locks.placement import Placement
from raftlock.locks.snapshot import chunks
from raftlock.locks.snapshot.dirty import FullSnapshot, item_count, start_tracking
from raftlock.locks.state import State
from raftlock.locks.store.forcings import Forcings
from raftlock.locks.store.grants import grant_size, number_of
from raftlock.locks.store.keyed import page_size
from raftlock.locks.store.queues import waiter_size
from raftlock.locks.store.runs import Run, Runs, run_size
from raftlock.locks.store.session import Session
from raftlock.locks.store.sessions import SESSION_BUCKETS, outcome
from raftlock.locks.store.wait_queue import WaitQueue
from raftlock.locks.versions import SIZE_SINCE
from raftlock_wire.answers import Forcing
from raftlock_wire.codec import unpack
from raftlock_wire.errors import BadFrame
from raftlock_wire.invariant import check
from raftlock_wire.keys import KeyEvent, KeyValue
from raftlock_wire.status import Status

_ARRAY_MAX = 1 << 24
_KeyedPage = tuple[int, int, list[bytes], list[bytes]]
_MALFORMED = (AttributeError, LookupError, TypeError, ValueError)


class SnapshotLoader[Table: State]:
    """Takes the chunks in order."""

    def __init__(self, table: Table, *, set_version: Callable[[int], None]) -> None:
        self._table = table
        self._set_version = set_version
        self._begun = False
        self._ended = False
        self._size = 0
        self._base: FullSnapshot | None = None
        """Known at the first END chunk. Only increments follow that."""

    def feed(self, chunk: bytes) -> None:
        """Take the next chunk. Raise BadFrame, InvariantViolation or UnknownVersion."""
        try:
            kind, *fields = unpack(chunk, array_count_max=_ARRAY_MAX)
            if self._ended:
                fits = (kind, *fields) == (chunks.INCREMENT, self._table.applied_index)
                check(fits, "nothing follows the end of a snapshot but an increment to it")
                self._begun = self._ended = False
                return
            self._size += len(chunk)
            is_head = kind == chunks.HEAD
            check(is_head is not self._begun, "a snapshot begins with its head, and has one")
            self._begun = True
            self._take(kind, fields)
        except _MALFORMED as error:
            raise BadFrame(f"invalid snapshot chunk: {error}") from error

    def finish(self) -> Table:
        """Return the table. Raise InvariantViolation if chunks are missing, or BadFrame."""
        check(self._ended, "a snapshot is complete")
        if self._table.version < SIZE_SINCE:
            try:
                self._table.ledger.size = measure(self._table)
            except _MALFORMED as error:
                raise BadFrame(f"invalid snapshot record: {error}") from error
        changes = start_tracking(self._table)
        if changes is not None and self._base is not None:
            changes.base = self._base
        return self._table

    def _take(self, kind: int, fields: list[Any]) -> None:
        table = self._table
        match kind:
            case chunks.HEAD:
                self._take_head(fields)
            case chunks.LOCKS:
                (grants,) = fields
                for grant in convert(grants, list[Grant]):
                    table.grants.add(grant)
            case chunks.PACKED:
                self._take_bucket(*fields)
            case chunks.CHANGED:
                self._take_changed(*fields)
            case chunks.QUEUE:
                resource, waiters = fields
                table.queues.put(resource, WaitQueue(map(_queued, waiters)))
            case chunks.CLAIMED:
                number, grants = fields
                table.grants.claimed.load_page(number, convert(grants, list[ClaimGrant]))
            case chunks.FORCINGS:
                (forcings,) = fields
                table.forcings = Forcings()
                for resource, forcing in convert(forcings, list[tuple[str, Forcing]]):
                    table.forcings.add([resource], forcing)
            case chunks.PLACEMENT:
                (table.placement,) = convert(fields, tuple[Placement])
            case chunks.KEY_SPACE:
                table.keys, table.grants.key_leases = (
                    KeySpace(*convert(fields, tuple[int, int])),
                    {},
                )
            case chunks.KEY_LEASES | chunks.KEYS | chunks.KEY_EVENTS:
                self._take_key_records(kind, *fields)
            case chunks.KEYED_FIRST:
                table.keyed.load_first(*convert(fields, tuple[int]))
            case chunks.KEYED_PAGE:
                number, opened_us, nonces, stored = convert(fields, _KeyedPage)
                table.keyed.load_page(number, opened_us, zip(nonces, stored, strict=True))
            case chunks.CALENDAR:
                (table.wall_behind_us,) = convert(fields, tuple[int])
                table.runs = Runs(table.ledger)
            case chunks.RUNS:
                self._take_runs(*fields)
            case chunks.SESSION:
                self._take_session(_session(fields))
            case chunks.NO_SESSION:
                self._drop_session(*fields)
            case chunks.ORDER:
                table.queues.pending_handoff, table.sessions.ending = map(dict.fromkeys, fields)
            case _:
                check(kind == chunks.END and not fields, "a chunk of a snapshot is of a known kind")
                self._ended = True
                self._base = self._base or FullSnapshot(self._size, item_count(table))

    def _take_head(self, fields: list[Any]) -> None:
        table = self._table
        format_, table.applied_index, table.stamp_us, table.wall_us, version, *rest = fields
        # The version first: an unknown format comes with an unknown version, whose error says
        # what to do.
        self._set_version(version)
        check(format_ in chunks.FORMATS, "a snapshot has a known format")
        table.configure(Settings(**rest.pop()))
        if format_ >= 3:
            table.ledger.size = rest.pop()
        if format_ >= 2:
            table.grants.logged_count = rest.pop()
        table.initialised, table.token, table.session_counter, table.refuse_until_us = rest

    def _take_bucket(self, names: Sequence[str], stored: Sequence[bytes]) -> None:
        # The grants are not decoded, which would add many seconds to the start of a large node.
        _check_types(names, stored)
        grants = self._table.grants
        grants.buckets[number_of(names[0])].update(zip(names, stored, strict=True))
        grants.count += len(names)

    def _take_changed(self, names: Sequence[str], stored: Sequence[bytes]) -> None:
        _check_types(names, stored)
        grants, queues = self._table.grants, self._table.queues
        for name, grant in zip(names, stored, strict=True):
            bucket = grants.buckets[number_of(name)]
            grants.count += bool(grant) - (bucket.pop(name, None) is not None)
            if grant:
                bucket[name] = grant
        # A resource that still has a queue gets it from a later chunk.
        for name in filter(queues.by_resource.__contains__, names):
            queues.drop(name)

    def _take_key_records(self, kind: int, records: Any, writers: Any = None) -> None:
        space = self._table.keys
        if kind == chunks.KEY_LEASES:
            for lease in convert(records, list[KeyLease]):
                self._table.grants.key_leases[lease.token] = lease
                space.lease_tokens[lease.lease] = lease.token
                space.lease_counts.add(lease.principal, 1)
        elif kind == chunks.KEYS:
            kvs = convert(records, list[KeyValue])
            for kv, writer in zip(kvs, convert(writers or [""] * len(kvs), list[str]), strict=True):
                space.replace(kv.key, kv, writer)
        else:
            space.ring.add(convert(records, list[KeyEvent]))

    def _take_runs(self, runs: Any) -> None:
        table, stated = self._table, self._table.size
        for run in convert(runs, list[Run]):
            table.runs.put(run)
        table.ledger.size = stated

    def _take_session(self, session: Session) -> None:
        self._drop_session(session.session_id)
        sessions = self._table.sessions
        sessions.buckets[session.session_id % SESSION_BUCKETS][session.session_id] = session
        self._table.queues.waiter_count += len(session.waiting)
        if not session.ended:
            sessions.by_nonce[session.nonce] = session.session_id

    def _drop_session(self, session_id: int) -> None:
        sessions = self._table.sessions
        session = sessions.buckets[session_id % SESSION_BUCKETS].pop(session_id, None)
        if session is None:
            return
        self._table.queues.waiter_count -= len(session.waiting)
        # Its nonce may since have opened another session, which came earlier in this increment.
        if sessions.by_nonce.get(session.nonce) == session_id:
            del sessions.by_nonce[session.nonce]


def measure(state: State) -> int:
    """Return the table's size, counted from its records. Older snapshots do not state it."""
    size = sum(session.size for session in state.sessions) + sum(map(grant_size, state.grants))
    size += state.keys.size + sum(map(grant_size, state.grants.key_leases.values()))
    size += sum(map(page_size, state.keyed.pages)) + sum(map(run_size, state.runs.copy()))
    waiting = (session.slots[slot].of for session in state.sessions for slot in session.waiting)
    return size + sum(waiter_size(one) for one in waiting if isinstance(one, Waiter))


def _queued(fields: Sequence[Any]) -> Waiter | Place:
    is_place = len(fields) == len(Place.__struct_fields__)
    return convert(fields, Place) if is_place else convert(fields, Waiter)


def _session(fields: list[Any]) -> Session:
    session_id, nonce, ttl_ms, rev, principal, address, event_count, ended, *rest = fields
    slots, locks, detached, waiting, *closed = rest
    session = Session(
        session_id=session_id,
        nonce=nonce,
        ttl_ms=ttl_ms,
        rev=rev,
        principal=principal,
        address=address,
        event_count=event_count,
        ended=ended,
        slots={slot: _outcome(*values) for slot, *values in slots},
        locks=dict(locks),
        detached=dict(detached),
        waiting=dict(waiting),
    )
    session.size += sum(one.size for one in session.slots.values())
    if closed:
        (session.slots_max,) = closed
    return session


def _outcome(n: int, status: int, kind: int, of: Any, detail: tuple[Any, ...]) -> Outcome:
    return outcome(n, Status(status), convert(of, chunks.OUTCOME_TYPES[kind]), detail)


def _check_types(names: Sequence[str], stored: Sequence[bytes]) -> None:
    if {*map(type, names)} != {str} or {*map(type, stored)} != {bytes}:
        raise TypeError("expected lock names with packed grants")
