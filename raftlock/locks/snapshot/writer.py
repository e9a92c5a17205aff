"""A snapshot of exactly the state at one index, as a stream of chunks that does not stall the loop (decision 14).

What a resource had at the index is noted before its first change after it, and a session's dicts are kept; the rest is read in
slices as the stream goes. A chunk is one msgpack array that begins with its kind. An increment is such a stream of only
what has changed since the snapshot before it. storage/FORMAT.md lists the chunks.
"""

from collections.abc import Generator, Iterable, Iterator, Mapping, MutableMapping
from io import BytesIO
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple
from zlib import crc32

from raftlock.locks.model import Grant, Outcome, PlainGrant, Session, Waiter
from raftlock.locks.snapshot.dirty import Changes, Whole, item_count, new_changes
from raftlock.locks.snapshot.overlay import Overlay
from raftlock.locks.store.packing import Stored, encode_whole, packed_all
from raftlock.locks.versions import PACKED_SINCE, SIZE_SINCE
from raftlock.locks.wait_queue import WaitQueue
from raftlock_wire.codec import array_header
from raftlock_wire.invariant import check
from raftlock_wire.limits import SLOTS_MAX
from raftlock_wire.own import pack_own
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.locks.state_machine import LockTable

FORMATS = 1, 2, 3
"""1 has grants as arrays with their resources. 2, from PACKED_SINCE on, has them packed. 3, from SIZE_SINCE on, adds the size."""
HEAD, LOCKS, QUEUE, SESSION, ORDER, END, PACKED, INCREMENT, CHANGED, NO_SESSION = range(10)
_LOCKS_HEAD = array_header(2) + pack_own(LOCKS)
_PACKED_HEAD = array_header(3) + pack_own(PACKED)
_QUEUE_HEAD = array_header(3) + pack_own(QUEUE)
_OK = int(Status.OK)
STEP_WORK = 500
"""Waiters, sessions and their slots that are encoded before a turn has done enough: a few milliseconds."""
COPIED_MAX = 20_000
"""Items of sessions' dicts that one snapshot copies. Other dicts get an overlay, which is made at once, but slower in use."""
FEW = 32
"""A dict of so many items is always copied, and not counted."""
_LOCKS_TO_A_SLOT = 8
"""Locks of a session that take as long as one of its slots."""
_NAMES_TO_A_SLOT, _FREED_TO_A_SLOT = 4, 32
"""And names that an increment looks up, and notes that it frees."""
_BUCKET_WORK = 4
"""Of a bucket, however little it holds: with a few locks in each, 256 KiB of them took 20 ms."""


class Bucket(NamedTuple):
    """The content of one bucket at one moment."""

    grants: dict[str, Stored]
    queues: dict[str, WaitQueue]


class SnapshotStream:
    """The state at the index where it was made, whatever changes meanwhile."""

    def __init__(self, table: LockTable) -> None:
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
        self._queues_before: dict[int, dict[str, WaitQueue]] = {}
        """By bucket: the queues of those among them that had one."""
        self._done_buckets = 0
        """Buckets before this one are in the stream: what changes there needs no note."""
        self._session_copies: list[dict[int, Session | None]] = [{} for _ in table.sessions]
        """By bucket: sessions as they were before they changed, None for one that was not there."""
        self._done_sessions = 0
        self._copied_count = 0
        self._handing_on: dict[int, list[str]] = {}
        for name in table.handing_on:
            self._handing_on.setdefault(self._number(name), []).append(name)
        self._work = 0
        """Done since a turn had enough. Locks do not count: they are quick, and the bytes of a part bound them."""
        self._changed = table.changes or Changes(0)
        """Before the index."""
        self._changes = table.changes = new_changes(table)
        """After the index, for the next snapshot."""
        self._size, self._item_count = 0, item_count(table)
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
        chunk = next(self._parts, None)
        self._size += len(chunk or b"")
        return chunk

    def close(self) -> list[Any]:
        """End before the snapshot is complete, with the table. Return the copies, to be freed part by part."""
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
                self._queues_before.setdefault(number, {})[resource] = queue.copy()

    def before_session(self, session: Session) -> None:
        """Copy a session that is about to change, unless it has been streamed or copied."""
        number = session.session_id & 255
        copies = self._session_copies[number]
        if number >= self._done_sessions and session.session_id not in copies:
            # The dicts stay the snapshot's: this may be between two steps of reading them.
            copies[session.session_id] = session.copy()
            session.replace_mappings(self._stand_in)

    def _stand_in(self, kept: dict[int, Any]) -> MutableMapping[int, Any]:
        if len(kept) > FEW:
            if self._copied_count + len(kept) > COPIED_MAX:
                return Overlay(kept)
            self._copied_count += len(kept)
        # Not `dict(...)`: once a key has gone, that inserts all others anew, and takes three times as long.
        return kept.copy()

    def before_new_session(self, session_id: int) -> None:
        """Keep a session that is made after the index out of the snapshot."""
        if session_id & 255 >= self._done_sessions:
            self._session_copies[session_id & 255][session_id] = None

    def _number(self, name: str) -> int:
        return crc32(name.encode()) % len(self._buckets)

    def _bucket(self, number: int) -> Bucket:
        held, noted = self._buckets[number], self._before[number]
        # Who waits, waits for a grant or until the resource is handed on: no look at every queue there is.
        waited_for = {*(self._all_queues.keys() & held.keys()), *self._handing_on.get(number, ())}
        queues = {
            name: self._all_queues[name].copy()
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
            self._before[self._number(resource)][resource] = grant
            self._changed.note(resource)
            if self._changes is not None:
                # It may be released from there, and the hot path would tell nobody.
                self._changes.note(resource)
            if self._nursery and not len(self._nursery) % (STEP_WORK * _LOCKS_TO_A_SLOT):
                yield b""

    def _stream(self) -> Generator[bytes]:
        yield self._head
        yield from self._note_nursery()
        yield from self._stream_resources()
        yield from self._stream_sessions()
        yield pack_own((ORDER, *self._order))
        yield pack_own((END,))
        if self._changes is not None:
            self._changes.whole = self._whole()
        if self._table.stream is self:
            self._table.stream = None

    def _whole(self) -> Whole:
        return Whole(self._size, self._item_count)

    def _stream_resources(self) -> Iterator[bytes]:
        for number, held in enumerate(self._buckets):
            if not (held or self._before[number] or number in self._handing_on):
                self._done_buckets = number + 1
                continue
            bucket = self._bucket(number)
            self._done_buckets = number + 1
            self._work += _BUCKET_WORK
            if bucket.grants:
                yield _encode_grants(bucket.grants, self._version)
            yield from self._stream_queues(bucket.queues)

    def _stream_queues(self, queues: Mapping[str, WaitQueue]) -> Iterator[bytes]:
        for name, waiters in sorted(queues.items()):
            self._work += 1 + len(waiters) % STEP_WORK
            yield from _encode_queue(name, waiters)

    def _stream_sessions(self) -> Iterator[bytes]:
        for number, sessions in enumerate(self._sessions):
            copies = self._session_copies[number]
            for session_id in sorted(self._session_ids(number)):
                # Looked up now: it may have changed, or gone, since the chunk before this one.
                session = copies.get(session_id, sessions.get(session_id))
                yield from self._stream_session(session_id, session)
            self._done_sessions = number + 1
            self._changed.sessions.pop(number, None)
            yield from self._merge_overlays(number)

    def _merge_overlays(self, number: int) -> Iterator[bytes]:
        """Give the sessions of a streamed bucket their dicts back, and yield b"" when a turn has done enough."""
        copies = self._session_copies[number]
        while copies:
            session = self._sessions[number].get(copies.popitem()[0])
            if session is not None:
                session.replace_mappings(self._merged)
            if self._work >= STEP_WORK:
                self._work = 0
                yield b""

    def _merged(self, mapping: MutableMapping[int, Any]) -> MutableMapping[int, Any]:
        if not isinstance(mapping, Overlay):
            return mapping
        self._work += 1 + mapping.change_count // _LOCKS_TO_A_SLOT
        return mapping.merged()

    def _session_ids(self, number: int) -> Iterable[int]:
        return self._sessions[number].keys() | self._session_copies[number].keys()

    def _stream_session(self, session_id: int, session: Session | None) -> Iterator[bytes]:
        del session_id
        if session is not None:
            self._work += 1 + len(session.slots) % STEP_WORK
            yield from _encode_session(session)


class IncrementStream(SnapshotStream):
    """Of the state at its index, the resources and sessions that changed since the table's last snapshot began."""

    def __init__(self, table: LockTable) -> None:
        check(table.changes is not None, "an increment is of changes that were noted")
        super().__init__(table)
        self._filter = table.filter

    def _stream(self) -> Generator[bytes]:
        yield pack_own((INCREMENT, self._changed.index))
        yield from super()._stream()

    def _whole(self) -> Whole:
        return self._changed.whole

    def _stream_resources(self) -> Iterator[bytes]:
        queued: set[str] = set()
        for page in self._changed.pages():
            # A lock that is waited for may stand on every page, and its queue may be long.
            names = [name for name in page if name not in queued]
            if not names:
                continue
            numbers = [crc % len(self._buckets) for crc in map(crc32, map(str.encode, names))]
            self._work += len(names) // _NAMES_TO_A_SLOT
            yield pack_own((CHANGED, names, packed_all(self._grants_then(numbers, names))))
            if not (self._all_queues or self._queues_before):
                continue
            for number, name in zip(numbers, names, strict=True):
                if waiters := self._queue_then(number, name):
                    queued.add(name)
                    yield from self._stream_queues({name: waiters})
        yield from self._free_notes()

    def _grants_then(self, numbers: list[int], resources: list[str]) -> list[Stored]:
        """Return the grant that each resource had at the index, b"" for none. `numbers` are of their buckets."""
        before, buckets, may_be_held = self._before, self._buckets, self._filter.names
        grants: list[Stored] = []
        for number, resource in zip(numbers, resources, strict=True):
            if resource in before[number]:
                grants.append(before[number][resource] or b"")
            elif may_be_held is None or resource in may_be_held:
                grants.append(buckets[number].get(resource, b""))
            else:
                grants.append(b"")
        return grants

    def _queue_then(self, number: int, resource: str) -> WaitQueue | None:
        if resource in self._all_queues and resource not in self._before[number]:
            return self._all_queues[resource].copy()
        return self._queues_before.get(number, {}).get(resource)

    def _free_notes(self) -> Iterator[bytes]:
        """Forget what the resources had that changed meanwhile, and yield b"" after each step."""
        self._done_buckets, freed = len(self._buckets), 0
        for noted in filter(None, self._before):
            freed += len(noted)
            noted.clear()
            if freed >= STEP_WORK * _FREED_TO_A_SLOT:
                freed = 0
                yield b""

    def _session_ids(self, number: int) -> Iterable[int]:
        return self._changed.sessions.get(number, ())

    def _stream_session(self, session_id: int, session: Session | None) -> Iterator[bytes]:
        if session is None:
            self._work += 1
            yield pack_own((NO_SESSION, session_id))
        yield from super()._stream_session(session_id, session)


def encode_state(table: LockTable) -> Iterator[bytes]:
    """Encode the whole state in an order that does not depend on how it came about, but where order is meaning."""
    table.empty_nursery()
    yield _head(table)
    for bucket in table.buckets:
        if bucket:
            yield _encode_grants(dict(sorted(bucket.items())), table.version)
    for name in sorted(table.queues):
        yield pack_own((QUEUE, name, [tuple(waiter) for waiter in table.queues[name]]))
    for sessions in filter(None, table.sessions):
        for session_id in sorted(sessions):
            yield b"".join(_encode_session(sessions[session_id], in_order=True))
    yield pack_own((ORDER, list(table.handing_on), list(table.ending)))


def _head(table: LockTable) -> bytes:
    packs, sized = table.version >= PACKED_SINCE, table.version >= SIZE_SINCE
    return pack_own(
        (
            HEAD,
            FORMATS[packs + sized],
            table.applied_index,
            table.stamp_us,
            table.wall_us,
            table.version,
            table.initialised,
            table.token,
            table.session_counter,
            table.refuse_until_us,
            *((table.logged_count,) if packs else ()),
            *((table.size,) if sized else ()),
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


def _encode_queue(name: str, waiters: WaitQueue) -> Iterator[bytes]:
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
    closed = (session.slots_max,) if session.slots_max < SLOTS_MAX else ()
    after = (list(session.cut.items()), order(session.waiting.items()), *closed)
    if max(len(slots), len(locks) // _LOCKS_TO_A_SLOT) < STEP_WORK:
        # One call for all of it: there may be a million sessions, and nearly all are small.
        yield pack_own((*before, list(map(_encode_slot, order(slots))), list(locks), *after))
        return
    # What may change before the next step is encoded, or listed, in the first one; the locks are kept as they are.
    chunk, tail = BytesIO(), pack_own(after)[1:]
    chunk.write(array_header(len(before) + 2 + len(after)) + pack_own(before)[1:])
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
