"""The table's state, and apply: the loop over an entry's commands, with the two that are nearly all of the load.

It owns locks, queues and sessions. Everything else is in `short_ways`, `commands`, `expiry`, `handover` and `snapshot`, which work on it.
"""

import copy
import hashlib
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from operator import setitem
from typing import Any
from zlib import crc32

from raftlock.locks import handover, queries
from raftlock.locks.applied import NO_GRANT, NOT_BRIEF, Answer, Applied, count_after
from raftlock.locks.commands.expiry import expire_all, expires_from
from raftlock.locks.commands.short_ways import leave_session, refuse
from raftlock.locks.model import Grant, Outcome, PlainGrant, Session, Settings
from raftlock.locks.queries import RenewalClass
from raftlock.locks.snapshot.dirty import Changes
from raftlock.locks.snapshot.reader import SnapshotLoader
from raftlock.locks.snapshot.writer import IncrementStream, SnapshotStream, encode_state
from raftlock.locks.store import packing
from raftlock.locks.store.name_filter import NameFilter
from raftlock.locks.store.name_index import NameIndex
from raftlock.locks.store.nursery import Tenuring
from raftlock.locks.store.packing import (
    Stored,
    Young,
    fields_of,
    fields_of_all,
    grant_of,
    grants_in,
)
from raftlock.locks.store.size import (
    LOCK_SIZE,
    SLOT_SIZE,
    TEXT_INCLUDED,
    extra_size,
    lock_size,
    slot_size,
)
from raftlock.locks.versions import OWNERS_SINCE, VERSIONS, UnknownCommand, Versions, known
from raftlock.locks.wait_queue import WaitQueue
from raftlock_wire.invariant import check
from raftlock_wire.limits import NUMBER_MAX
from raftlock_wire.messages import GrantState, Op
from raftlock_wire.status import Status

EXTRAS_MAX = 16_384
"""Cached extra sizes beyond which the cache is emptied."""
BUCKETS = 4_096
_MASK = BUCKETS - 1
SESSION_BUCKETS = 256

_ACQUIRE = int(Op.ACQUIRE)
_RELEASE = int(Op.RELEASE)
_EXPIRE_LOCK = int(Op.EXPIRE_LOCK)
_HELD = int(GrantState.HELD)
_OK = int(Status.OK)
_QUEUED = int(Status.QUEUED)

_EXPIRED = (0, _OK, True)


class LockTable:
    """All locks, queues and sessions of the cluster, as of `applied_index`."""

    # With more than 30 attributes CPython would keep them in a dict, which the hot path reads more slowly.
    __slots__ = (
        "__weakref__",
        "_commands",
        "applied_index",
        "buckets",
        "changes",
        "command_at",
        "ending",
        "extra_token",
        "extras",
        "filter",
        "handing_on",
        "index",
        "initialised",
        "lock_count",
        "logged_count",
        "next_version",
        "nonces",
        "nursery",
        "queues",
        "refuse_until_us",
        "session_count",
        "session_counter",
        "sessions",
        "settings",
        "size",
        "stamp_us",
        "stream",
        "tenuring",
        "token",
        "version",
        "versions",
        "waiter_count",
        "wall_us",
        "young",
    )

    def __init__(self, versions: Versions = VERSIONS) -> None:
        """`versions`: what this build knows; another one is for tests of a change of version."""
        self.versions = versions
        self.applied_index = 0
        self.stamp_us = 0
        self.wall_us = 0
        self.version = 1
        """The state machine's version that interprets the next entry (decision 7)."""
        self.next_version = 1
        """Raised by a command, and in force from the entry after that one on."""
        self._commands = versions[1]
        self.initialised = False
        self.token = 0
        self.session_counter = 0
        self.refuse_until_us = 0
        self.settings = Settings()
        self.buckets: list[dict[str, Stored]] = [{} for _ in range(self.bucket_count)]
        self.nursery: dict[str, PlainGrant] = {}
        """The latest grants that the hot path made and nothing changed since, the oldest first. They are in no bucket."""
        self.tenuring = Tenuring(self.nursery)
        self.filter = NameFilter()
        """Who puts a name into a bucket must `add` it here: else it is granted a second time."""
        self.young = Young()
        self.queues: dict[str, WaitQueue] = {}
        self.handing_on: dict[str, None] = {}
        """Resources without a grant whose queue is still being looked through (decision 9)."""
        self.sessions: list[dict[int, Session]] = [{} for _ in range(SESSION_BUCKETS)]
        self.nonces: dict[bytes, int] = {}
        self.ending: dict[int, None] = {}
        """Ended sessions whose locks and waiters are not handed on yet."""
        self.lock_count = 0
        self.waiter_count = 0
        self.session_count = 0
        self.logged_count = 0
        """Leases of the logged class (L6), and acquires' refusals after a restore: what needs the lease clock to run."""
        self.size = 0
        """Bytes of locks, waiters, sessions and slots by the formula of `size.py`. It is kept under every version."""
        self.extra_token = 0
        """No grant with a greater token has an `extra_size`, so apply need not look at its texts. Not part of the state."""
        self.extras: dict[int, int] = {}
        """A cache of the `extra_size` of recent grants, by token. Not part of the state."""
        self.command_at = (0, 0)
        """Group and position of the command that is being applied, if it is not one of the hot path: for its effects."""
        self.index = NameIndex()
        self.stream: SnapshotStream | None = None
        self.changes: Changes | None = None

    # apply

    def apply(
        self, index: int, stamp_us: int, wall_us: int, groups: Sequence[tuple[Any, ...]]
    ) -> Applied:
        """Apply one entry's groups of (principal, address, *requests). Raise UnknownCommand or UnknownVersion."""
        check(index > self.applied_index, "entries are applied in order, each once")
        check(stamp_us >= self.stamp_us and wall_us >= self.wall_us, "log time does not go back")
        self.applied_index, self.stamp_us, self.wall_us = index, stamp_us, wall_us
        applied = Applied()
        self._apply_groups(groups, applied)
        self.tenuring.applied(applied, token=self.token, held=self.lock_count)
        self.young.applied(applied, held=self.lock_count)
        if self.version < OWNERS_SINCE:
            # All nodes record the same bytes, also one whose build knows no owners.
            applied.owners.clear()
        if self.next_version != self.version:
            self.set_version(self.next_version)
        return applied

    def set_version(self, version: int) -> None:
        """Put a version in force. Raise UnknownVersion."""
        self._commands = known(self.versions, version, index=self.applied_index)
        self.version = self.next_version = version

    def _apply_groups(self, groups: Sequence[tuple[Any, ...]], applied: Applied) -> None:
        # The hot loop: locals instead of attributes, and the two common cases in line, 1.1 us an acquire and 0.7 us a
        # release instead of 1.9 and 1.2 through methods (python -m bench micro).
        buckets, nursery, may_be_held = self.buckets, self.nursery, self.filter.names
        index, stamp_us, wall_us = self.applied_index, self.stamp_us, self.wall_us
        made, ended, owners = applied.made, applied.ended, applied.owners
        logged_ttl_ms = self.settings.logged_renewal_ttl_ms
        names, indexed = self.index.delta, self.index.exists
        queues, handing_on = self.queues, self.handing_on
        session: Session | None = None
        session_id = 0
        plain, slots_max = self._is_plain(), self.settings.slots_max
        size_limit = self.settings.size_limit or NUMBER_MAX
        extras = self.extras
        if len(extras) > EXTRAS_MAX:
            extras.clear()
        # A small table is all in the nursery, until a command takes the long way: no bucket need be looked into.
        no_buckets = self.lock_count == len(nursery)
        for group in groups:
            answers: list[Answer] = []
            requests = iter(group)
            principal, address = next(requests), next(requests)
            token_before, count = self.token, NO_GRANT
            for request in requests:
                code = request[0]
                if code == _RELEASE and plain:
                    _, request_id, resource, token = request
                    home: dict[str, Any] = nursery
                    held = nursery.get(resource)
                    if held is None:
                        home = self.bucket_to_change(resource)
                        held = fields_of(stored) if (stored := home.get(resource)) else None
                    if (
                        held is not None
                        and held[1] == token
                        and not held[16]
                        and held[11] == principal
                        and resource not in queues
                        and (held[8] or leave_session(self, held, address))
                    ):
                        del home[resource]
                        self.lock_count -= 1
                        self.size -= LOCK_SIZE
                        if token <= self.extra_token:
                            self.size -= extras.get(token) or extra_size(
                                resource, held[4], held[10]
                            )
                        if held[8] >= logged_ttl_ms and held[8]:
                            self.logged_count -= 1
                        ended.append(token)
                        owners.append(held[4])
                        answers.append((request_id, _OK, True))
                        continue
                elif code == _ACQUIRE and plain:
                    _, request_id, sid, slot, n, resource, owner, ttl_ms, wait_ms, metadata = (
                        request
                    )
                    if sid != session_id:
                        session, session_id = self.session_to_change(sid), sid
                    if session is not None and not session.ended:
                        known = session.slots.get(slot)
                        is_new = (
                            slot < slots_max
                            and slot < session.slots_max
                            and self.size < size_limit
                            and (
                                n > known[7]
                                if type(known) is tuple
                                else known is None or (n > known[0] and known[1] != _QUEUED)
                            )
                        )
                        if (
                            is_new
                            and resource not in nursery
                            and (
                                no_buckets
                                or (may_be_held is not None and resource not in may_be_held)
                                or resource not in buckets[crc32(resource.encode()) & _MASK]
                            )
                            and resource not in handing_on
                        ):
                            self.token = token = self.token + 1
                            grant = (
                                resource, token, index, _HELD, owner, sid, slot, n, ttl_ms, wait_ms, metadata,
                                principal, address, wall_us, stamp_us, False, False,
                            )  # fmt: skip
                            nursery[resource] = session.slots[slot] = grant
                            self.lock_count += 1
                            if (
                                type(known) is tuple
                                and known[1] > self.extra_token
                                and not metadata
                                and len(resource) + len(owner) <= TEXT_INCLUDED
                                and resource.isascii()
                                and owner.isascii()
                            ):
                                # Neither this grant nor the one that the slot forgets has an extra size.
                                self.size += LOCK_SIZE
                            else:
                                if extra := extra_size(resource, owner, metadata):
                                    self.extra_token, extras[token] = token, extra
                                if type(known) is tuple and (old := extras.pop(known[1], 0)):
                                    growth = extra - old
                                else:
                                    growth = SLOT_SIZE + extra - slot_size(known)
                                session.size += growth
                                self.size += LOCK_SIZE + extra + growth
                            if not ttl_ms:
                                session.locks[token] = resource
                            elif ttl_ms >= logged_ttl_ms:
                                self.logged_count += 1
                            if indexed:
                                names[resource] = None
                            made.append(grant)
                            told = session.count
                            if told != count:
                                count = told if count == NO_GRANT else NOT_BRIEF
                            answers.append((request_id, _OK, True, told, token, index))
                            continue
                        if is_new and (refusal := refuse(self, session, request)):
                            answers.append(refusal)
                            count = NOT_BRIEF
                            continue
                elif code == _EXPIRE_LOCK and plain:
                    run = [request]
                    run += islice(requests, expires_from(group, 3 + len(answers)))
                    expire_all(self, run, len(answers), applied)
                    answers += [_EXPIRED] * len(run)
                    count, no_buckets = NOT_BRIEF, False
                    continue
                session_id, no_buckets = 0, False
                self.command_at = (len(applied.answers), len(answers))
                token = self.token
                given = self.command(request, principal, address, applied)
                answers.append(given)
                count = count_after(count, code, given, self.token - token)
                plain, slots_max = self._is_plain(), self.settings.slots_max
                size_limit = self.settings.size_limit or NUMBER_MAX
                logged_ttl_ms = self.settings.logged_renewal_ttl_ms
            applied.answers.append(answers)
            count = 0 if count == NO_GRANT else count
            applied.brief.append(None if count == NOT_BRIEF else (token_before, count))
        self.index.bound()

    def _is_plain(self) -> bool:
        """Return whether the hot path may be taken: nothing is on that it does not look at."""
        return self.initialised and self.stamp_us >= self.refuse_until_us

    def command(
        self, request: tuple[Any, ...], principal: str, address: str, applied: Applied
    ) -> Answer:
        """Apply the command at `command_at` the long way, by its handler. Raise UnknownCommand."""
        handler = self._commands.get(request[0])
        if handler is None:
            raise UnknownCommand(
                f"command {request[0]} at index {self.applied_index} is not defined in state machine version {self.version}"
            )
        check(
            self.initialised or request[0] == Op.GENESIS,
            "the first command of a cluster is its genesis",
        )
        return handler(self, request, principal, address, applied)

    # the parts that several commands share

    def bucket(self, resource: str) -> dict[str, Stored]:
        """Return the bucket of a resource, by a fixed hash of its bytes (decision 6)."""
        return self.buckets[crc32(resource.encode()) & _MASK]

    def bucket_to_change(self, resource: str) -> dict[str, Stored]:
        """Return the bucket of a resource that is about to change, with its grant in it.

        A snapshot under way notes first what the bucket had. Of the nursery it has a copy.
        """
        number = crc32(resource.encode()) & _MASK
        if self.stream is not None:
            self.stream.before_resource(number, resource)
        if self.changes is not None:
            self.changes.note(resource)
        bucket = self.buckets[number]
        if resource in self.nursery:
            bucket[resource] = grant = self.nursery.pop(resource)
            self.filter.add((resource,))
            self.young.add(grant)
        return bucket

    def buckets_to_change(self, resources: list[str]) -> list[dict[str, Stored]]:
        """Return `bucket_to_change` of each resource: at once, if that has nothing to move or to copy."""
        if self.stream is not None or not self.nursery.keys().isdisjoint(resources):
            return list(map(self.bucket_to_change, resources))
        if self.changes is not None:
            self.changes.note_all(resources)
        buckets = self.buckets
        return [buckets[crc & _MASK] for crc in map(crc32, map(str.encode, resources))]

    def empty_nursery(self) -> None:
        """Put every grant into its bucket, before the buckets are gone through."""
        for resource in list(self.nursery):
            self.bucket_to_change(resource)

    def session_to_change(self, session_id: int) -> Session | None:
        """Return a session that is about to change, after a snapshot under way has its copy; None if there is none."""
        session = self.sessions[session_id & 255].get(session_id)
        if session is not None and self.stream is not None:
            self.stream.before_session(session)
        if session is not None and self.changes is not None:
            self.changes.sessions[session_id & 255][session_id] = None
        return session

    def live_session(self, session_id: int) -> Session | None:
        """Return a session that has not ended, about to be changed."""
        session = self.session_to_change(session_id)
        return None if session is None or session.ended else session

    def record(self, session: Session, slot: int, outcome: Outcome | PlainGrant) -> None:
        """Set what a slot remembers (R2)."""
        growth = slot_size(outcome) - slot_size(session.slots.get(slot))
        session.slots[slot] = outcome
        session.size += growth
        self.size += growth

    def put(self, grant: Grant) -> None:
        """Set a resource's grant, new or changed."""
        bucket = self.bucket_to_change(grant.resource)
        before = bucket.get(grant.resource)
        if before is None:
            self.lock_count += 1
            size = lock_size(grant)
            self.size += size
            if size > LOCK_SIZE:
                self.extra_token = grant.token
            self.filter.add((grant.resource,))
            self.index.touch(grant.resource)
        else:
            self.logged_count -= self.is_logged_class(grant_of(grant.resource, before))
        self.logged_count += self.is_logged_class(grant)
        bucket[grant.resource] = grant

    def remove(self, grant: Grant, applied: Applied) -> None:
        """Remove a resource's grant. The caller hands the resource on."""
        bucket = self.bucket_to_change(grant.resource)
        del bucket[grant.resource]
        self.lock_count -= 1
        self.size -= lock_size(grant)
        self.logged_count -= self.is_logged_class(grant)
        applied.ended.append(grant.token)
        if grant.cut or not grant.ttl_ms:
            session = self.session_to_change(grant.session)
            if session is not None:
                session.locks.pop(grant.token, None)
                session.cut.pop(grant.token, None)

    def is_logged_class(self, grant: Grant | packing.Lease) -> bool:
        """Return whether a lease is renewed through the log (L6). A lock cut out of its session never is (L9)."""
        return (
            bool(grant.ttl_ms)
            and not grant.cut
            and grant.ttl_ms >= self.settings.logged_renewal_ttl_ms
        )

    def settle(self) -> None:
        """Pack grants that have been held for a while, and go on with the filter and with the index that a list waits for: a slice a call."""
        if resources := self.tenuring.due(self.stamp_us):
            stored = packing.packed_all(map(self.nursery.pop, resources))
            buckets = self.buckets_to_change(resources)
            deque(map(setitem, buckets, resources, stored, strict=True), maxlen=0)
            self.filter.add(resources)
        self.filter.settle(self.buckets, held=self.lock_count)
        self.young.settle(self.buckets, _MASK)
        self.index.go_on(self)

    # reads

    def stored(self, resource: str) -> Stored | None:
        """Return the grant of a resource in the form in which it is kept."""
        return self.nursery.get(resource) or self.bucket(resource).get(resource)

    def grant(self, resource: str) -> Grant | None:
        """Return the grant of a resource, also if it died with its session."""
        stored = self.stored(resource)
        return None if stored is None else grant_of(resource, stored)

    def lookup(self, resource: str) -> Grant | None:
        """Return the current grant or offer of a resource: none if it died with its session."""
        grant = self.grant(resource)
        if grant is not None and not grant.ttl_ms and self.ending:
            session = self.sessions[grant.session & 255].get(grant.session)
            if session is None or session.ended:
                return None
        return grant

    def stored_all(self, resources: Iterable[str]) -> list[Stored | None]:
        """Return what is `stored` of many resources."""
        buckets, new = self.buckets, self.nursery.get
        return [new(name) or buckets[crc32(name.encode()) & _MASK].get(name) for name in resources]

    def revs_of(self, leases: Sequence[tuple[int, str]]) -> list[int]:
        """Return for each (token, resource) the rev of the current grant or offer; 0 unless that has this token."""
        found = fields_of_all(self.stored_all([resource for _, resource in leases]))
        return [
            held[2] if held and held[1] == token and (held[8] or self.lookup(resource)) else 0
            for (token, resource), held in zip(leases, found, strict=True)
        ]

    def session(self, session_id: int) -> Session | None:
        """Return a session, ended ones that are not swept yet included."""
        return self.sessions[session_id & 255].get(session_id)

    def renewal_class(self, grant: Grant | None, token: int) -> RenewalClass:
        """Return which way a renewal of this token goes. `grant`: as `lookup` returns it, which takes as long as the rest."""
        return queries.renewal_class(self, grant, token)

    def renewal_answer(self, grant: Grant | None, token: int) -> Answer:
        """Return the item that answers a renewal, `grant` being as `lookup` returns it; the leader fills expires_in_ms."""
        return queries.renewal_answer(self, grant, token)

    def check(self, request_id: int, resource: str, token: int) -> Answer:
        """Return the answer to a check."""
        return queries.check_answer(self, request_id, resource, token)

    def get_info(self, resource: str) -> Answer | None:
        """Return what a get shows; the leader fills expires_in_ms."""
        grant = self.lookup(resource)
        return None if grant is None else queries.info(self, grant)

    def list_page(self, by: int, what: Any, cursor: str, limit: int) -> tuple[list[Answer], str]:
        """Return one page of a list and the cursor of the next, "" at the end."""
        return queries.list_page(self, by, what, cursor, limit)

    def open_sweeps(self) -> list[tuple[Any, ...]]:
        """Return the Sweep commands that the state asks for (decision 9), the oldest first, a few at a time."""
        return handover.open_sweeps(self)

    @property
    def is_full(self) -> bool:
        """Return whether the size has reached its limit, so that new sessions and acquires are refused."""
        return 0 < self.settings.size_limit <= self.size

    @property
    def refuses_ms(self) -> int:
        """Return for how much longer acquires are refused after a recovery (T2), or 0."""
        return max(0, -((self.stamp_us - self.refuse_until_us) // 1_000))

    @property
    def needs_clock(self) -> bool:
        """Return whether stamps must go on without other commands (L7)."""
        return self.logged_count > 0 or self.stamp_us < self.refuse_until_us

    @property
    def bucket_count(self) -> int:
        """Return how many buckets `iter_grants` and `iter_leases` know."""
        return BUCKETS

    def iter_grants(self, bucket: int) -> list[Grant]:
        """Return the grants of one bucket."""
        self.empty_nursery()
        return grants_in(self.buckets[bucket])

    def iter_leases(self, bucket: int) -> list[tuple[str, packing.Lease]]:
        """Return (resource, lease) of each grant of one bucket, for a new leader to arm."""
        self.empty_nursery()
        return packing.leases_in(self.buckets[bucket])

    def iter_sessions(self) -> Iterator[tuple[int, int]]:
        """Iterate over (session, ttl_ms) of the living ones, bucket by bucket; changes in between are tolerated."""
        for bucket in self.sessions:
            for session in list(bucket.values()):
                if not session.ended:
                    yield session.session_id, session.ttl_ms

    def iter_waiters(self) -> Iterator[tuple[int, int, int, int]]:
        """Iterate over (session, slot, n, wait_ms) of waiting acquires, queue by queue."""
        for resource in list(self.queues):
            queue = self.queues.get(resource)
            if queue is not None:
                for waiter in queue.copy():
                    yield waiter.session, waiter.slot, waiter.n, waiter.wait_ms

    # snapshots and copies

    def begin_snapshot(self, *, increment: bool = False) -> SnapshotStream:
        """Begin a snapshot of the state now: one at a time. `increment`: of the `changes` since the last one alone."""
        check(self.stream is None, "one snapshot at a time")
        self.stream = IncrementStream(self) if increment else SnapshotStream(self)
        return self.stream

    def give_up(self) -> list[Any]:
        """End the use of this table, and a snapshot under way. Return what it is made of, to be freed part by part."""
        parts = [self.nonces, self.queues, *self.queues.values(), *self.sessions, *self.buckets]
        parts += [self.nursery, *self.index.parts()]
        if self.changes is not None:
            parts += self.changes.sessions.values()
        if self.stream is not None:
            parts += self.stream.close()
            self.stream = None
        return parts

    @staticmethod
    def loader(versions: Versions = VERSIONS) -> SnapshotLoader:
        """Return what builds a table of a snapshot's chunks."""
        return SnapshotLoader(LockTable(versions))

    def clone(self) -> LockTable:
        """Return an independent copy, without a snapshot under way."""
        stream, self.stream = self.stream, None
        try:
            return copy.deepcopy(self)
        finally:
            self.stream = stream

    def digest(self) -> bytes:
        """Return a hash of the whole replicated state: 16 bytes, the same on every node at the same index."""
        digest = hashlib.blake2b(digest_size=16)
        for chunk in encode_state(self):
            digest.update(chunk)
        return digest.digest()
