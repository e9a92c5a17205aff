"""A snapshot of exactly the state at one index, written in slices while commands go on.

The stream observes the stores. Before a resource or a session that it has not written yet changes
for the first time, it keeps the old value. Everything else is read from the live table.
"""

import copy
from collections.abc import Generator, Iterable, Iterator, MutableMapping
from itertools import chain
from typing import Any

from raftlock.locks.model import ClaimGrant
from raftlock.locks.snapshot import chunks
from raftlock.locks.snapshot.dirty import Changes, FullSnapshot, item_count, start_tracking
from raftlock.locks.state import State
from raftlock.locks.store.encoding import Stored
from raftlock.locks.store.grants import number_of
from raftlock.locks.store.ledger import Change
from raftlock.locks.store.overlay import Overlay
from raftlock.locks.store.session import Session
from raftlock.locks.store.sessions import SESSION_BUCKETS
from raftlock.locks.store.wait_queue import WaitQueue
from raftlock_wire.own import pack_own

COPIED_MAX = 20_000
"""Items of sessions' dicts that one snapshot copies. Further dicts get an overlay, which is made
at once but is slower to use."""
FEW = 32
"""A dict of up to this many items is always copied, and not counted."""

# Work, in the unit of `chunks.STEP_WORK`. Plain grants do not count: the size of a part bounds them.
_BUCKET_WORK = 4
_LOOKUPS_PER_UNIT = 4
_CLAIMED_PER_UNIT = 4
_KEY_BYTES_PER_UNIT = 200
_KEYED_PAGE_WORK = 10
_FREED_PER_UNIT = 32


class SnapshotStream:
    """The state at the index where the stream was made, whatever changes meanwhile."""

    def __init__(self, state: State, keyed_from: int = 0) -> None:
        # The stores, not the state: a recovery replaces them.
        self._observers = state.ledger.observers
        self._grants, self._sessions = state.grants, state.sessions.buckets
        self._queues = state.queues.by_resource
        self._queued_names = state.queues.names_by_bucket
        self._version = state.version
        self._head, self._order = chunks.head(state), chunks.order(state)
        self._forcings = chunks.forcings(state)
        self._placement = chunks.placement(state)
        self._in_full = chain(chunks.key_space(state), chunks.runs(state))
        self._keyed = chunks.keyed(state, keyed_from)
        self._old_grants: list[dict[str, Stored | None]] = [{} for _ in state.grants.buckets]
        """By bucket: what the resources that have changed had at the index."""
        self._old_queues: dict[int, dict[str, WaitQueue]] = {}
        """By bucket: the queues of those among them that had one."""
        self._old_sessions: list[dict[int, Session | None]] = [{} for _ in self._sessions]
        """By bucket: the sessions that have changed, as they were. None: it did not exist."""
        self._buckets_done = self._session_buckets_done = 0
        self._copied_count = 0
        self._pages = self._pages_to_write(state)
        """The pages of claimed grants that are not written yet: the live ones until they change."""
        self._work = 0
        self._size, self._item_count = 0, item_count(state)
        self._next_changes = start_tracking(state)
        self._observers.append(self)
        self._parts = self._stream()

    def _pages_to_write(self, state: State) -> dict[int, dict[int, ClaimGrant]]:
        return state.grants.claimed.pages.copy()

    def next_chunk(self) -> bytes | None:
        """Return the next chunk, or None when the snapshot is complete."""
        while (chunk := self.next_step()) == b"":
            pass
        return chunk

    def next_step(self) -> bytes | None:
        """Return the next chunk, b"" when a turn has done enough, or None at the end."""
        if self._work >= chunks.STEP_WORK:
            self._work = 0
            return b""
        chunk = next(self._parts, None)
        self._size += len(chunk or b"")
        return chunk

    def close(self) -> list[Any]:
        """Abandon the snapshot along with its table. Return the copies, to be freed in slices."""
        # The generator and the observers refer to this stream: cycles that would never be freed.
        self._parts.close()
        self._observers.remove(self)
        queues = [queue for kept in self._old_queues.values() for queue in kept.values()]
        return [*self._old_sessions, *self._old_grants, *queues, self._pages]

    # Observing

    def before_resource(self, resource: str, _change: Change, /) -> None:
        number = number_of(resource)
        kept = self._old_grants[number]
        if number >= self._buckets_done and resource not in kept:
            kept[resource] = self._grants.buckets[number].get(resource)
            if resource in self._queues:
                self._old_queues.setdefault(number, {})[resource] = self._queues[resource].copy()

    def before_page(self, number: int, /) -> None:
        page = self._pages.get(number)
        if page is not None and page is self._grants.claimed.pages.get(number):
            self._pages[number] = page.copy()

    def before_session(self, session_id: int, session: Session | None) -> None:
        number = session_id % SESSION_BUCKETS
        kept = self._old_sessions[number]
        if number >= self._session_buckets_done and session_id not in kept:
            kept[session_id] = copy.copy(session)
            if session is not None:
                # The copy keeps the original dicts, because the stream may be iterating over them.
                session.replace_mappings(self._copy_or_overlay)

    def _copy_or_overlay(self, original: dict[int, Any]) -> MutableMapping[int, Any]:
        if len(original) > FEW:
            if self._copied_count + len(original) > COPIED_MAX:
                return Overlay(original)
            self._copied_count += len(original)
        return original.copy()

    # Writing

    def _stream(self) -> Generator[bytes]:
        yield self._head
        yield from self._stream_resources()
        yield from self._stream_claimed()
        yield from self._stream_sessions()
        yield from self._forcings
        yield from self._placement
        for chunk in self._in_full:
            self._work += len(chunk) // _KEY_BYTES_PER_UNIT
            yield chunk
        for chunk in self._keyed:
            self._work += _KEYED_PAGE_WORK
            yield chunk
        yield self._order
        yield pack_own((chunks.END,))
        if self._next_changes is not None:
            self._next_changes.base = self._base()
        self._observers.remove(self)

    def _base(self) -> FullSnapshot:
        return FullSnapshot(self._size, self._item_count)

    def _stream_resources(self) -> Iterator[bytes]:
        for number, bucket in enumerate(self._grants.buckets):
            if not (bucket or self._old_grants[number] or self._queued_names.get(number)):
                self._buckets_done = number + 1
                continue
            queues, grants = self._queues_of_bucket(number), self._grants_of_bucket(number)
            self._old_grants[number].clear()
            self._buckets_done = number + 1
            self._work += _BUCKET_WORK
            if grants:
                yield chunks.grants(grants, self._version)
            for resource, waiters in sorted(queues.items()):
                yield from self._stream_queue(resource, waiters)

    def _grants_of_bucket(self, number: int) -> dict[str, Stored]:
        grants = self._grants.buckets[number].copy()
        for resource, stored in self._old_grants[number].items():
            if stored is None:
                grants.pop(resource, None)
            else:
                grants[resource] = stored
        return grants

    def _queues_of_bucket(self, number: int) -> dict[str, WaitQueue]:
        queued = self._queued_names.get(number, ())
        unchanged = [name for name in queued if name not in self._old_grants[number]]
        queues = {name: self._queues[name].copy() for name in unchanged}
        return queues | self._old_queues.pop(number, {})

    def _stream_queue(self, resource: str, waiters: WaitQueue) -> Iterator[bytes]:
        self._work += 1 + len(waiters) % chunks.STEP_WORK
        yield from chunks.queue(resource, waiters)

    def _stream_claimed(self) -> Iterator[bytes]:
        # In token order, which is the order in which a resource's holders must be loaded.
        for number in sorted(self._pages):
            page = self._pages.pop(number)
            self._work += 1 + len(page) // _CLAIMED_PER_UNIT
            yield chunks.claimed(number, page)

    def _stream_sessions(self) -> Iterator[bytes]:
        for number, sessions in enumerate(self._sessions):
            kept = self._old_sessions[number]
            for session_id in sorted(self._session_ids(number)):
                # Looked up only now, since it may have changed after the previous chunk.
                session = kept.get(session_id, sessions.get(session_id))
                yield from self._stream_session(session_id, session)
            self._session_buckets_done = number + 1
            yield from self._merge_overlays(number)

    def _session_ids(self, number: int) -> Iterable[int]:
        return self._sessions[number].keys() | self._old_sessions[number].keys()

    def _stream_session(self, _session_id: int, session: Session | None, /) -> Iterator[bytes]:
        if session is not None:
            self._work += 1 + len(session.slots) % chunks.STEP_WORK
            yield from chunks.session(session)

    def _merge_overlays(self, number: int) -> Iterator[bytes]:
        """Give the sessions of a bucket that is written their plain dicts back."""
        kept = self._old_sessions[number]
        while kept:
            session_id, _ = kept.popitem()
            if session := self._sessions[number].get(session_id):
                session.replace_mappings(self._merged)
            if self._work >= chunks.STEP_WORK:
                self._work = 0
                yield b""

    def _merged(self, mapping: MutableMapping[int, Any]) -> MutableMapping[int, Any]:
        if not isinstance(mapping, Overlay):
            return mapping
        self._work += 1 + mapping.change_count // chunks.LOCKS_PER_SLOT
        return mapping.merged()


class IncrementStream(SnapshotStream):
    """A snapshot of only the resources and sessions that changed since the previous one began."""

    def __init__(self, state: State, changes: Changes) -> None:
        self._changes = changes
        super().__init__(state, changes.keyed_from)

    def _pages_to_write(self, state: State) -> dict[int, dict[int, ClaimGrant]]:
        pages = state.grants.claimed.pages
        return {number: pages.get(number, {}) for number in self._changes.claimed_pages}

    def _stream(self) -> Generator[bytes]:
        yield pack_own((chunks.INCREMENT, self._changes.index))
        yield from super()._stream()

    def _base(self) -> FullSnapshot:
        return self._changes.base

    def _stream_resources(self) -> Iterator[bytes]:
        queued: set[str] = set()
        for page in self._changes.pages():
            # A contended lock may be on every page, and its queue may be long.
            names = [name for name in page if name not in queued]
            if not names:
                continue
            numbers = list(map(number_of, names))
            self._work += len(names) // _LOOKUPS_PER_UNIT
            yield pack_own(
                (chunks.CHANGED, names, list(map(self._grant_then, numbers, names, strict=True)))
            )
            if not (self._queues or self._old_queues):
                continue
            for number, name in zip(numbers, names, strict=True):
                if waiters := self._queue_then(number, name):
                    queued.add(name)
                    yield from self._stream_queue(name, waiters)
        yield from self._free_old_grants()

    def _grant_then(self, number: int, resource: str) -> Stored:
        """Return the grant that a resource had at the index, or b""."""
        kept = self._old_grants[number]
        return (kept if resource in kept else self._grants.buckets[number]).get(resource) or b""

    def _queue_then(self, number: int, resource: str) -> WaitQueue | None:
        if resource in self._queues and resource not in self._old_grants[number]:
            return self._queues[resource].copy()
        return self._old_queues.get(number, {}).get(resource)

    def _free_old_grants(self) -> Iterator[bytes]:
        self._buckets_done, freed = len(self._old_grants), 0
        for kept in filter(None, self._old_grants):
            freed += len(kept)
            kept.clear()
            if freed >= chunks.STEP_WORK * _FREED_PER_UNIT:
                freed = 0
                yield b""

    def _session_ids(self, number: int) -> Iterable[int]:
        return self._changes.sessions.pop(number, ())

    def _stream_session(self, session_id: int, session: Session | None, /) -> Iterator[bytes]:
        if session is None:
            self._work += 1
            yield pack_own((chunks.NO_SESSION, session_id))
        yield from super()._stream_session(session_id, session)
