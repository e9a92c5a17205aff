"""The chunks of a snapshot. Each is one msgpack array that begins with its kind.

An encoder that may take long is a generator. It yields b"" whenever it has done a turn's work.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from io import BytesIO
from itertools import chain, islice
from typing import Any

from raftlock.locks.keys.ring import event_size
from raftlock.locks.keys.space import key_size
from raftlock.locks.model import (
    ClaimContent,
    ClaimGrant,
    ClaimWaiter,
    Content,
    Grant,
    Outcome,
    Waiter,
)
from raftlock.locks.state import State
from raftlock.locks.store.encoding import Stored, decode_all
from raftlock.locks.store.runs import run_size
from raftlock.locks.store.session import Session
from raftlock.locks.store.size import LOCK_SIZE
from raftlock.locks.store.wait_queue import WaitQueue
from raftlock.locks.versions import (
    CLAIMS_SINCE,
    INCREMENTS_SINCE,
    KEY_SHARES_SINCE,
    KEYS_SINCE,
    RUNS_SINCE,
    SIZE_SINCE,
)
from raftlock_wire.codec import array_header
from raftlock_wire.keys import KeyValue
from raftlock_wire.limits import SLOTS_MAX
from raftlock_wire.own import pack_own

HEAD, LOCKS, QUEUE, SESSION, ORDER, END, PACKED, INCREMENT, CHANGED, NO_SESSION = range(10)
CLAIMED, FORCINGS, KEY_SPACE, KEY_LEASES, KEYS, KEY_EVENTS, PLACEMENT = range(10, 17)
KEYED_FIRST, KEYED_PAGE, CALENDAR, RUNS = range(17, 21)
FORMATS = 1, 2, 3, 4, 5, 6
"""1 has LOCKS chunks. 2 has PACKED chunks, and counts the logged leases. 3 adds the table's size.
4 adds claims, in CLAIMED chunks, queues and slots, and the FORCINGS chunk. 5 adds the key space,
and a shard has a PLACEMENT chunk. 6 adds the writers of keys."""
_FORMATS_SINCE = 1, INCREMENTS_SINCE, SIZE_SINCE, CLAIMS_SINCE, KEYS_SINCE, KEY_SHARES_SINCE
OUTCOME_TYPES = (type(None), Grant, Waiter, Content, ClaimGrant, ClaimWaiter, ClaimContent)
"""What a slot's outcome may be of. The chunk holds the position in this tuple."""
STEP_WORK = 500
"""Waiters, sessions or slots that one turn encodes, in a few milliseconds."""
LOCKS_PER_SLOT = 8
"""So many of a session's locks take as long as one of its slots."""
KEY_CHUNK_SIZE = 256 << 10
"""A chunk of the key space ends once its records count this much."""


def head(state: State) -> bytes:
    """Return the first chunk."""
    packed, sized = state.version >= INCREMENTS_SINCE, state.version >= SIZE_SINCE
    return pack_own(
        (
            HEAD,
            sum(state.version >= since for since in _FORMATS_SINCE),
            state.applied_index,
            state.stamp_us,
            state.wall_us,
            state.version,
            state.initialised,
            state.token,
            state.session_counter,
            state.refuse_until_us,
            *((state.grants.logged_count,) if packed else ()),
            *((state.size,) if sized else ()),
            state.settings.by_name,
        )
    )


def grants(bucket: Mapping[str, Stored], version: int) -> bytes:
    """Return the chunk of one bucket. It is not sorted, which would take longer than all the rest."""
    names, stored = list(bucket), list(bucket.values())
    if version < INCREMENTS_SINCE:
        return pack_own((LOCKS, decode_all(names, stored)))
    return pack_own((PACKED, names, stored))


def claimed(number: int, page: Mapping[int, ClaimGrant]) -> bytes:
    """Return the chunk of one page of claimed grants. In an increment it may be empty."""
    return pack_own((CLAIMED, number, [page[token] for token in sorted(page)]))


def forcings(state: State) -> list[bytes]:
    """Return the chunk of the remembered forcings, if there are any."""
    kept = [(resource, forcing) for (resource, _, _), forcing in state.forcings.kept.items()]
    return [pack_own((FORCINGS, kept))] if kept else []


def placement(state: State) -> list[bytes]:
    """Return the chunk of the cluster's place in its set, if it is a shard."""
    return [] if state.placement is None else [pack_own((PLACEMENT, state.placement))]


def keyed(state: State, since: int = 0) -> Iterator[bytes]:
    """Return the chunks of the keyed outcomes from a page on, as they are now, whenever they are taken."""
    if not (state.keyed.first or state.keyed.pages):
        return iter(())
    pages = (
        pack_own((KEYED_PAGE, page.number, page.opened_us, [*page.stored], [*page.stored.values()]))
        for page in state.keyed.copy_pages(since)
    )
    return chain([pack_own((KEYED_FIRST, state.keyed.first))], pages)


def key_space(state: State) -> Iterator[bytes]:
    """Return the chunks of the key space as it is now, whenever they are taken.

    Its quotas keep it small enough to be listed at once, and to be written in full in an increment.
    """
    if state.version < KEYS_SINCE:
        return iter(())
    space = state.keys
    writers = space.writers.copy() if state.version >= KEY_SHARES_SINCE else None

    def key_fields(kvs: list[KeyValue]) -> tuple[Any, ...]:
        return (kvs,) if writers is None else (kvs, [writers[kv.key] for kv in kvs])

    return chain(
        [pack_own((KEY_SPACE, space.revision, space.ring.floor))],
        _in_parts(KEY_LEASES, list(state.grants.key_leases.values()), lambda _: LOCK_SIZE),
        _in_parts(KEYS, list(map(space.by_key.__getitem__, space.by_key)), key_size, key_fields),
        _in_parts(KEY_EVENTS, space.ring.copy(), event_size),
    )


def runs(state: State, *, in_order: bool = False) -> Iterator[bytes]:
    """Return the chunks of the runs as they are now, whenever they are taken. An increment has all."""
    if state.version < RUNS_SINCE:
        return iter(())
    kept = state.runs.copy()
    if in_order:
        kept.sort(key=lambda run: (run.resource, run.period_ms))
    return chain([pack_own((CALENDAR, state.wall_behind_us))], _in_parts(RUNS, kept, run_size))


def _in_parts[T](
    kind: int,
    records: list[T],
    size_of: Callable[[T], int],
    fields: Callable[[list[T]], tuple[Any, ...]] = lambda part: (part,),
) -> Iterator[bytes]:
    start = size = 0
    for end, record in enumerate(records, 1):
        size += size_of(record)
        if size >= KEY_CHUNK_SIZE or end == len(records):
            yield pack_own((kind, *fields(records[start:end])))
            start, size = end, 0


def queue(resource: str, waiters: WaitQueue) -> Iterator[bytes]:
    """Yield the chunk of a queue."""
    chunk = BytesIO()
    chunk.write(array_header(3) + pack_own(QUEUE) + pack_own(resource))
    yield from _write_array(chunk, waiters, len(waiters), STEP_WORK)
    yield chunk.getvalue()


def session(one: Session, *, in_order: bool = False) -> Iterator[bytes]:
    """Yield the chunk of a session. `in_order` sorts what has no meaningful order."""
    order = sorted if in_order else list
    slots, locks = one.slots.items(), one.locks.items()
    before = (
        SESSION,
        one.session_id,
        one.nonce,
        one.ttl_ms,
        one.rev,
        one.principal,
        one.address,
        one.event_count,
        one.ended,
    )
    closed = (one.slots_max,) if one.slots_max < SLOTS_MAX else ()
    after = (list(one.detached.items()), order(one.waiting.items()), *closed)
    if max(len(slots), len(locks) // LOCKS_PER_SLOT) < STEP_WORK:
        yield pack_own((*before, list(map(_slot, order(slots))), list(locks), *after))
        return
    # The session may change between steps. Only its mappings are then kept as they are, so all
    # else is encoded in the first step.
    chunk, tail = BytesIO(), pack_own(after)[1:]
    chunk.write(array_header(len(before) + 2 + len(after)) + pack_own(before)[1:])
    yield from _write_array(chunk, map(_slot, order(slots)), len(slots), STEP_WORK)
    yield from _write_array(chunk, locks, len(locks), STEP_WORK * LOCKS_PER_SLOT)
    chunk.write(tail)
    yield chunk.getvalue()


def order(state: State) -> bytes:
    """Return the chunk that lists what sweeps have yet to do."""
    return pack_own((ORDER, list(state.queues.pending_handoff), list(state.sessions.ending)))


def canonical(state: State) -> Iterator[bytes]:
    """Yield the whole state at once, in an order that does not depend on how it came about."""
    yield head(state)
    for bucket in filter(None, state.grants.buckets):
        yield grants(dict(sorted(bucket.items())), state.version)
    for number, page in sorted(state.grants.claimed.pages.items()):
        yield claimed(number, page)
    for resource, waiters in sorted(state.queues.by_resource.items()):
        yield from queue(resource, waiters)
    for sessions in filter(None, state.sessions.buckets):
        for session_id in sorted(sessions):
            yield from session(sessions[session_id], in_order=True)
    yield from forcings(state)
    yield from placement(state)
    yield from key_space(state)
    yield from keyed(state)
    yield from runs(state, in_order=True)
    yield order(state)


def _slot(item: tuple[int, Outcome]) -> tuple[Any, ...]:
    slot, outcome = item
    kind = OUTCOME_TYPES.index(type(outcome.of))
    return (slot, outcome.n, outcome.status, kind, outcome.of, outcome.detail)


def _write_array(chunk: BytesIO, items: Iterable[Any], count: int, step: int) -> Iterator[bytes]:
    """Append an array to a chunk, `step` items a turn."""
    chunk.write(array_header(count))
    left = iter(items)
    for start in range(0, count, step):
        if start:
            yield b""
        part = list(islice(left, step))
        chunk.write(pack_own(part)[len(array_header(len(part))) :])
