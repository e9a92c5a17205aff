"""A snapshot of exactly the state at one index, as a stream of chunks that does not stall the loop (decision 14).

What a resource had at the index is noted before its first change after it, and a session is copied; the rest is read in
slices as the stream goes. A chunk is one msgpack array that begins with its kind.
"""

from collections import OrderedDict
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from io import BytesIO
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple
from zlib import crc32

from raftlock.locks.packing import Stored, encode_whole, packed, packed_all
from raftlock.locks.records import Grant, Outcome, PlainGrant, Session, Settings, Waiter
from raftlock.locks.versions import PACKED_SINCE
from raftlock_wire.codec import array_header, unpack
from raftlock_wire.errors import BadFrame
from raftlock_wire.invariant import check
from raftlock_wire.messages import GrantState
from raftlock_wire.own import pack_own
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.locks.table import LockTable

FORMATS = 1, 2
"""The first one has grants as arrays with their resources; versions of the state machine before PACKED_SINCE write it."""
HEAD, LOCKS, QUEUE, SESSION, ORDER, END, PACKED = range(7)
_ARRAY_MAX = 1 << 24
_LOCKS_HEAD = array_header(2) + pack_own(LOCKS)
_PACKED_HEAD = array_header(3) + pack_own(PACKED)
_QUEUE_HEAD = array_header(3) + pack_own(QUEUE)
_SESSION_HEAD = array_header(13)
_OK = int(Status.OK)
STEP_WORK = 500
"""Waiters, sessions and their slots that are encoded before a turn has done enough: a few milliseconds."""
_LOCKS_TO_A_SLOT = 8
"""Locks of a session that take as long as one of its slots."""
_BUCKET_WORK = 4
"""Of a bucket, however little it holds: with a few locks in each, 256 KiB of them took 20 ms."""


class Bucket(NamedTuple):
    """The content of one bucket at one moment."""

    grants: dict[str, Stored]
    queues: dict[str, list[Waiter]]


class SnapshotStream:
    """The state at the index where it was made, whatever changes meanwhile."""

    def __init__(self, table: "LockTable") -> None:
        self._table = table
        self._head = _head(table)
        self._version = table.version
        self._order = (list(table.handing_on), list(table.ending))
        self._buckets = table.buckets
        self._nursery = table.nursery.copy()
        self._sessions = table.sessions
        self._all_queues = table.queues
        self._before: list[dict[str, Stored | None]] = [{} for _ in table.buckets]
        """By bucket: what the resources that have changed since had at the index, None for nothing."""
        self._queues_before: dict[int, dict[str, list[Waiter]]] = {}
        """By bucket: the queues of those among them that had one."""
        self._done_buckets = 0
        """Buckets before this one are in the stream: what changes there needs no note."""
        self._session_copies: list[dict[int, Session | None]] = [{} for _ in table.sessions]
        """By bucket: sessions as they were before they changed, None for one that was not there."""
        self._done_sessions = 0
        self._handing_on: dict[int, list[str]] = {}
        for name in table.handing_on:
            self._handing_on.setdefault(_number(name), []).append(name)
        self._work = 0
        """Done since a turn had enough. Locks do not count: they are quick, and the bytes of a part bound them."""
        self._parts = self._stream()

    def next_chunk(self) -> bytes | None:
        """Return the next chunk, or None when the snapshot is complete."""
        while (chunk := self.next_step()) == b"":
            pass
        return chunk

    def next_step(self) -> bytes | None:
        """Return the next chunk, or b"" when a turn has done enough, also in the middle of one; None at the end."""
        if self._work >= STEP_WORK:
            self._work = 0
            return b""
        return next(self._parts, None)

    def close(self) -> list[Any]:
        """End before the snapshot is complete. Return the copies, to be freed part by part."""
        # What makes the chunks refers to this stream, and so to the table: a cycle that is old when the collector looks.
        self._parts.close()
        queues = [queue for noted in self._queues_before.values() for queue in noted.values()]
        return [self._nursery, *self._session_copies, *self._before, *queues]

    def before_resource(self, number: int, resource: str) -> None:
        """Note what a resource of this bucket has, as it is about to change."""
        noted = self._before[number]
        if number >= self._done_buckets and resource not in noted:
            noted[resource] = self._buckets[number].get(resource)
            queue = self._all_queues.get(resource)
            if queue:
                self._queues_before.setdefault(number, {})[resource] = list(queue.values())

    def before_session(self, session: Session) -> None:
        """Copy a session that is about to change, unless it has been streamed or copied."""
        number = session.session_id & 255
        copies = self._session_copies[number]
        if number >= self._done_sessions and session.session_id not in copies:
            copied = copies[session.session_id] = session.copy()
            # This may be between two steps of its locks: what those are read from is the snapshot's own from now on.
            copied.locks, session.locks = session.locks, copied.locks

    def before_new_session(self, session_id: int) -> None:
        """Keep a session that is made after the index out of the snapshot."""
        if session_id & 255 >= self._done_sessions:
            self._session_copies[session_id & 255][session_id] = None

    def _bucket(self, number: int) -> Bucket:
        held, noted = self._buckets[number], self._before[number]
        # Who waits, waits for a grant or until the resource is handed on: no look at every queue there is.
        waited_for = {*(self._all_queues.keys() & held.keys()), *self._handing_on.get(number, ())}
        queues = {
            name: list(self._all_queues[name].values())
            for name in waited_for - noted.keys()
            if name in self._all_queues
        }
        queues.update(self._queues_before.pop(number, {}))
        grants: dict[str, Any] = held | noted
        for name, kept in noted.items():
            if kept is None:
                del grants[name]
        noted.clear()
        return Bucket(grants, queues)

    def _note_nursery(self) -> Iterator[bytes]:
        """Note what the nursery had under its buckets, and yield b"" after each step but the last."""
        while self._nursery:
            resource, grant = self._nursery.popitem()
            # Over what was noted if it has moved since: then its bucket had nothing.
            self._before[_number(resource)][resource] = grant
            if self._nursery and not len(self._nursery) % (STEP_WORK * _LOCKS_TO_A_SLOT):
                yield b""

    def _stream(self) -> Generator[bytes, None, None]:
        yield self._head
        yield from self._note_nursery()
        for number, held in enumerate(self._buckets):
            if not (held or self._before[number] or number in self._handing_on):
                self._done_buckets = number + 1
                continue
            bucket = self._bucket(number)
            self._done_buckets = number + 1
            self._work += _BUCKET_WORK
            if bucket.grants:
                yield _encode_grants(bucket.grants, self._version)
            for name, waiters in sorted(bucket.queues.items()):
                self._work += 1 + len(waiters) % STEP_WORK
                yield from _encode_queue(name, waiters)
        for number, sessions in enumerate(self._sessions):
            copies = self._session_copies[number]
            for session_id in sorted(sessions.keys() | copies.keys()):
                # Looked up now: it may have changed, or gone, since the chunk before this one.
                session = copies[session_id] if session_id in copies else sessions[session_id]
                if session is None:
                    continue
                self._work += 1 + len(session.slots) % STEP_WORK
                yield from _encode_session(session)
            self._done_sessions = number + 1
            copies.clear()
        yield pack_own((ORDER, *self._order))
        yield pack_own((END,))
        if self._table.stream is self:
            self._table.stream = None


def encode_state(table: "LockTable") -> Iterator[bytes]:
    """Encode the whole state in an order that does not depend on how it came about, but where order is meaning."""
    table.empty_nursery()
    yield _head(table)
    for bucket in table.buckets:
        if bucket:
            yield _encode_grants(dict(sorted(bucket.items())), table.version)
    for name in sorted(table.queues):
        yield pack_own((QUEUE, name, [tuple(waiter) for waiter in table.queues[name].values()]))
    for sessions in filter(None, table.sessions):
        for session_id in sorted(sessions):
            yield b"".join(_encode_session(sessions[session_id], in_order=True))
    yield pack_own((ORDER, list(table.handing_on), list(table.ending)))


def _number(name: str) -> int:
    return crc32(name.encode()) & 4_095


def _head(table: "LockTable") -> bytes:
    packs = table.version >= PACKED_SINCE
    return pack_own(
        (
            HEAD,
            FORMATS[packs],
            table.applied_index,
            table.stamp_us,
            table.wall_us,
            table.version,
            table.initialised,
            table.token,
            table.session_counter,
            table.refuse_until_us,
            *((table.logged_count,) if packs else ()),
            table.settings.by_name,
        )
    )


def _encode_grants(held: Mapping[str, Stored], version: int) -> bytes:
    """Return the chunk of one bucket: its names, and for each what is packed of its grant."""
    # As they lie, which differs from node to node: to sort them took more than all the rest of a snapshot's turns.
    names, stored = list(held), packed_all(held.values())
    if version < PACKED_SINCE:
        return _LOCKS_HEAD + encode_whole(names, stored)
    return _PACKED_HEAD + pack_own(names) + pack_own(stored)


def _encode_queue(name: str, waiters: Sequence[Waiter]) -> Iterator[bytes]:
    """Yield a queue's one chunk, after b"" for each step but the last."""
    chunk = BytesIO()
    chunk.write(_QUEUE_HEAD + pack_own(name))
    yield from _write_array(chunk, map(tuple, waiters), len(waiters), STEP_WORK)
    yield chunk.getvalue()


def _encode_session(session: Session, *, in_order: bool = False) -> Iterator[bytes]:
    """Yield a session's one chunk, after b"" for each step but the last."""
    order = sorted if in_order else list
    slots, locks = session.slots.items(), session.locks.items()
    before = (
        SESSION,
        session.session_id,
        session.nonce,
        session.ttl_ms,
        session.rev,
        session.principal,
        session.address,
        session.count,
        session.ended,
    )
    after = (list(session.cut.items()), order(session.waiting.items()))
    if max(len(slots), len(locks) // _LOCKS_TO_A_SLOT) < STEP_WORK:
        # One call for all of it: there may be a million sessions, and nearly all are small.
        yield pack_own((*before, list(map(_encode_slot, order(slots))), list(locks), *after))
        return
    # What may change before the next step is encoded, or listed, in the first one; the locks are kept as they are.
    chunk, tail = BytesIO(), pack_own(after)[1:]
    chunk.write(_SESSION_HEAD + pack_own(before)[1:])
    yield from _write_array(chunk, map(_encode_slot, order(slots)), len(slots), STEP_WORK)
    yield from _write_array(chunk, locks, len(locks), STEP_WORK * _LOCKS_TO_A_SLOT)
    chunk.write(tail)
    yield chunk.getvalue()


def _write_array(chunk: BytesIO, items: Iterable[Any], count: int, step: int) -> Iterator[bytes]:
    """Add the encoding of an array to a chunk, and yield b"" after each step but the last."""
    # Written step by step, as one join at the end took 30 ms for a million locks.
    chunk.write(array_header(count))
    left = iter(items)
    for start in range(0, count, step):
        if start:
            yield b""
        part = list(islice(left, step))
        chunk.write(pack_own(part)[len(array_header(len(part))) :])


def _encode_slot(item: tuple[int, Outcome | PlainGrant]) -> tuple[Any, ...]:
    slot, known = item
    if not isinstance(known, Outcome):
        return (slot, known[7], _OK, 1, known, ())
    of = known.of
    kind = (
        1 if isinstance(of, Grant) else 2 if isinstance(of, Waiter) else 3 if of is not None else 0
    )
    return (
        slot,
        known.n,
        int(known.status),
        kind,
        tuple(of) if of is not None else None,
        known.detail,
    )


class SnapshotLoader:
    """Builds a table of a snapshot's chunks, fed in order."""

    def __init__(self, table: "LockTable") -> None:
        self._table = table
        self._begun = False
        self._ended = False

    def feed(self, chunk: bytes) -> None:
        """Take the next chunk. Raise InvariantViolation or BadFrame for one that is none, and UnknownVersion."""
        check(not self._ended, "nothing follows the end of a snapshot")
        try:
            kind, *fields = unpack(chunk, array_count_max=_ARRAY_MAX)
            # What a lock counts as depends on the settings in the head.
            check((kind == HEAD) is not self._begun, "a snapshot begins with its head, and has one")
            self._begun = True
            self._take(kind, fields)
        except (TypeError, ValueError, LookupError) as error:
            raise BadFrame(f"not a chunk of a snapshot: {error}") from error

    def _take(self, kind: int, fields: list[Any]) -> None:
        if kind == HEAD:
            self._take_head(fields)
        elif kind == LOCKS:
            (grants,) = fields
            self._take_locks(grants)
        elif kind == PACKED:
            names, stored = fields
            self._take_packed(names, stored)
        elif kind == QUEUE:
            name, waiters = fields
            queue = OrderedDict(((v[0], v[1]), Waiter(*v)) for v in waiters)
            self._table.queues[name] = queue
            self._table.waiter_count += len(queue)
        elif kind == SESSION:
            self._take_session(fields)
        elif kind == ORDER:
            handing_on, ending = fields
            self._table.handing_on = dict.fromkeys(handing_on)
            self._table.ending = dict.fromkeys(ending)
        else:
            check(kind == END and not fields, "a chunk of a snapshot is of a known kind")
            self._ended = True

    def finish(self) -> "LockTable":
        """Return the table. Raise InvariantViolation when the snapshot was not complete."""
        check(self._ended, "a snapshot is complete")
        return self._table

    def _take_head(self, fields: list[Any]) -> None:
        table = self._table
        format_, *values, settings = fields
        # The version first, which stands here in every format: a later format comes with one, and the error about it says
        # what to do.
        table.applied_index, version = values[0], values[3]
        table.set_version(version)
        check(format_ in FORMATS, "a snapshot has a known format")
        if format_ == 2:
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
        if {*map(type, names)} != {str} or {*map(type, stored)} != {bytes}:
            raise TypeError("locks are names and what is packed of their grants")
        table = self._table
        table.bucket(names[0]).update(zip(names, stored, strict=True))
        table.lock_count += len(names)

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
        session.locks, session.cut, session.waiting = dict(locks), dict(cut), dict(waiting)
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


def _grant(values: tuple[Any, ...]) -> Grant:
    grant = Grant(*values)
    return grant._replace(state=GrantState(grant.state))
