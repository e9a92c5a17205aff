"""A table out of the chunks of a snapshot, and of the increments that follow it (decision 14).

It owns the table until that is complete. It must not know files.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from raftlock.locks.model import Grant, Outcome, PlainGrant, Session, Settings, Waiter
from raftlock.locks.snapshot.dirty import Whole, item_count, new_changes
from raftlock.locks.snapshot.writer import (
    CHANGED,
    END,
    FORMATS,
    HEAD,
    INCREMENT,
    LOCKS,
    NO_SESSION,
    ORDER,
    PACKED,
    QUEUE,
    SESSION,
)
from raftlock.locks.store.packing import packed
from raftlock.locks.store.size import measure, session_size
from raftlock.locks.versions import SIZE_SINCE
from raftlock.locks.wait_queue import WaitQueue
from raftlock_wire.codec import unpack
from raftlock_wire.errors import BadFrame
from raftlock_wire.invariant import check
from raftlock_wire.messages import GrantState
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.locks.state_machine import LockTable

_ARRAY_MAX = 1 << 24
_MALFORMED = (AttributeError, LookupError, TypeError, ValueError)


class SnapshotLoader:
    """Builds a table of a snapshot's chunks, fed in order."""

    def __init__(self, table: LockTable) -> None:
        self._table = table
        self._begun = False
        self._ended = False
        self._size = 0
        self._whole: Whole | None = None
        """Known at the first end: all that follows is increments."""

    def feed(self, chunk: bytes) -> None:
        """Take the next chunk. Raise InvariantViolation or BadFrame for one that is none, and UnknownVersion."""
        try:
            kind, *fields = unpack(chunk, array_count_max=_ARRAY_MAX)
            if self._ended:
                self._begin_increment(kind, fields)
                return
            self._size += len(chunk)
            # What a lock counts as depends on the settings in the head.
            check((kind == HEAD) is not self._begun, "a snapshot begins with its head, and has one")
            self._begun = True
            self._take(kind, fields)
        except _MALFORMED as error:
            raise BadFrame(f"invalid snapshot chunk: {error}") from error

    def _begin_increment(self, kind: int, fields: list[Any]) -> None:
        fits = (kind, *fields) == (INCREMENT, self._table.applied_index)
        check(fits, "nothing follows the end of a snapshot but an increment to it")
        self._begun = self._ended = False

    def _take(self, kind: int, fields: list[Any]) -> None:
        if kind == HEAD:
            self._take_head(fields)
        elif kind == LOCKS:
            (grants,) = fields
            self._take_locks(grants)
        elif kind == PACKED:
            names, stored = fields
            self._take_packed(names, stored)
        elif kind == CHANGED:
            names, stored = fields
            self._take_changed(names, stored)
        elif kind == QUEUE:
            name, waiters = fields
            queue = self._table.queues[name] = WaitQueue(map(Waiter._make, waiters))
            self._table.waiter_count += len(queue)
        elif kind == SESSION:
            self._take_session(fields)
        elif kind == NO_SESSION:
            (session_id,) = fields
            self._drop_session(session_id)
        elif kind == ORDER:
            handing_on, ending = fields
            self._table.handing_on = dict.fromkeys(handing_on)
            self._table.ending = dict.fromkeys(ending)
        else:
            check(kind == END and not fields, "a chunk of a snapshot is of a known kind")
            self._ended = True
            self._whole = self._whole or Whole(self._size, item_count(self._table))

    def finish(self) -> LockTable:
        """Return the table. Raise InvariantViolation if the snapshot is incomplete, and BadFrame for a malformed grant."""
        check(self._ended, "a snapshot is complete")
        self._table.extra_token = self._table.token
        if self._table.version < SIZE_SINCE:
            try:
                self._table.size = measure(self._table)
            except _MALFORMED as error:
                raise BadFrame(f"invalid snapshot record: {error}") from error
        changes = self._table.changes = new_changes(self._table)
        if changes is not None and self._whole is not None:
            changes.whole = self._whole
        return self._table

    def _take_head(self, fields: list[Any]) -> None:
        table = self._table
        format_, *values, settings = fields
        # The version first, which stands here in every format: a later format comes with one, and the error about it says
        # what to do.
        table.applied_index, version = values[0], values[3]
        table.set_version(version)
        check(format_ in FORMATS, "a snapshot has a known format")
        if format_ >= 3:
            table.size = values.pop()
        if format_ >= 2:
            table.logged_count = values.pop()
        (
            table.applied_index,
            table.stamp_us,
            table.wall_us,
            _,
            table.initialised,
            table.token,
            table.session_counter,
            table.refuse_until_us,
        ) = values
        table.settings = Settings(**settings)

    def _take_locks(self, grants: Sequence[tuple[Any, ...]]) -> None:
        table = self._table
        logged_ttl_ms = table.settings.logged_renewal_ttl_ms
        for values in grants:
            resource, ttl_ms, cut = values[0], values[8], values[16]
            table.bucket(resource)[resource] = packed(values)
            if ttl_ms >= logged_ttl_ms and ttl_ms and not cut:
                table.logged_count += 1
        table.lock_count += len(grants)

    def _take_packed(self, names: list[str], stored: list[bytes]) -> None:
        # They stay as they are: ten million grants that are decoded and packed again take a quarter of a minute.
        _check_locks(names, stored)
        table = self._table
        table.bucket(names[0]).update(zip(names, stored, strict=True))
        table.lock_count += len(names)

    def _take_changed(self, names: list[str], stored: list[bytes]) -> None:
        _check_locks(names, stored)
        table = self._table
        for name, bucket, kept in zip(names, map(table.bucket, names), stored, strict=True):
            count = len(bucket)
            if kept:
                bucket[name] = kept
            else:
                bucket.pop(name, None)
            table.lock_count += len(bucket) - count
        # Those that have a queue still get it from a later chunk.
        for name in filter(table.queues.__contains__, names):
            table.waiter_count -= len(table.queues.pop(name))

    def _drop_session(self, session_id: int) -> None:
        table = self._table
        session = table.sessions[session_id & 255].pop(session_id, None)
        if session is not None and not session.ended:
            table.session_count -= 1
            # Its nonce may have opened another session since, which came earlier in this increment.
            if table.nonces[session.nonce] == session_id:
                del table.nonces[session.nonce]

    def _take_session(self, fields: list[Any]) -> None:
        (
            session_id,
            nonce,
            ttl_ms,
            rev,
            principal,
            address,
            count,
            ended,
            slots,
            locks,
            cut,
            waiting,
            *closed,
        ) = fields
        session = Session(
            session_id=session_id,
            nonce=nonce,
            ttl_ms=ttl_ms,
            rev=rev,
            principal=principal,
            address=address,
        )
        session.count, session.ended = count, ended
        for slot, *outcome in slots:
            session.slots[slot] = self._outcome(outcome)
        session.size = session_size(session)
        if closed:
            (session.slots_max,) = closed
        session.locks, session.cut, session.waiting = dict(locks), dict(cut), dict(waiting)
        if self._whole is not None:
            self._drop_session(session_id)
        table = self._table
        table.sessions[session_id & 255][session_id] = session
        if not ended:
            table.nonces[nonce] = session_id
            table.session_count += 1

    def _outcome(self, values: list[Any]) -> Outcome | PlainGrant:
        n, status, kind, of, detail = values
        if kind == 1:
            grant = _grant(of)
            of = grant if status else tuple(grant)
            if self._table.grant(grant.resource) == grant:
                # Share the grant with the table again: the slot keeps it anyway.
                self._table.bucket(grant.resource)[grant.resource] = of
            if not status:
                return of
        elif kind == 2:
            of = Waiter(*of)
        return Outcome(n, Status(status), of, detail)


def _check_locks(names: list[str], stored: list[bytes]) -> None:
    if {*map(type, names)} != {str} or {*map(type, stored)} != {bytes}:
        raise TypeError("expected lock names with packed grants")


def _grant(values: tuple[Any, ...]) -> Grant:
    grant = Grant(*values)
    return grant._replace(state=GrantState(grant.state))
