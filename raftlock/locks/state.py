"""The replicated state that commands work on."""

from collections.abc import Iterator
from itertools import filterfalse, takewhile

from raftlock.locks.keys.space import KeySpace
from raftlock.locks.model import Grant, KeyLease, Queued, Settings, Waiter
from raftlock.locks.placement import Placement
from raftlock.locks.store.forcings import Forcings
from raftlock.locks.store.grants import Grants
from raftlock.locks.store.holder_set import HolderSet
from raftlock.locks.store.keyed import KeyedOutcomes
from raftlock.locks.store.ledger import Ledger
from raftlock.locks.store.name_index import NameIndex
from raftlock.locks.store.queues import Queues
from raftlock.locks.store.runs import Runs
from raftlock.locks.store.session import Session
from raftlock.locks.store.sessions import Sessions


class State:
    """All grants, queues, sessions, keys and settings of the cluster, as of `applied_index`."""

    def __init__(self) -> None:
        self.applied_index = 0
        self.stamp_us = 0
        """The lease clock of that entry (L7)."""
        self.wall_us = 0
        self.wall_behind_us = 0
        """For how long `wall_us` has stood still, because the leader's clock is behind the log."""
        self.version = 1
        self.next_version = 1
        """The version from the next entry on."""
        self.initialised = False
        self.token = 0
        """The last fencing token issued."""
        self.session_counter = 0
        self.refuse_until_us = 0
        """After a recovery, acquires are refused until this time on the lease clock (T2)."""
        self.settings = Settings()
        self.placement: Placement | None = None
        """None unless the cluster is one of several shards."""
        self.clear()

    def clear(self) -> None:
        """Drop all grants, waiters, sessions, outcomes, runs and keys, and any snapshot of them."""
        self.ledger = Ledger()
        self.grants = Grants(self.ledger)
        self.queues = Queues(self.ledger)
        self.sessions = Sessions(self.ledger)
        self.keyed = KeyedOutcomes(self.ledger)
        self.runs = Runs(self.ledger)
        self.forcings = Forcings()
        self.keys = KeySpace()
        self.index = NameIndex(self.grants)
        self.configure(self.settings)

    def configure(self, settings: Settings) -> None:
        """Put settings in force."""
        self.settings = settings
        self.size_limit = settings.size_limit
        self.grants.logged_ttl_ms = settings.logged_renewal_ttl_ms

    def lookup(self, resource: str, token: int = 0) -> Grant | None:
        """Return the current grant or offer of a resource that has this token, or else its oldest."""
        grant = self.grants.get(resource, token)
        if self.sessions.ending and grant is not None and self.is_orphan(grant):
            return next(self.holders(resource), None)
        return grant

    def holders(self, resource: str) -> Iterator[Grant]:
        """Iterate over the current grants and offers of a resource, oldest first."""
        return filterfalse(
            self.is_orphan, self.grants.holders(resource, self.orphans_until(resource))
        )

    def orphans_until(self, resource: str) -> int:
        """Return a token up to which a resource has only orphans, and after which few come first."""
        if not self.sessions.ending or (holder_set := self._holder_set(resource)) is None:
            return 0
        later = self.grants.holders(resource, holder_set.orphans_until)
        for orphan in takewhile(self.is_orphan, later):
            holder_set.orphans_until = orphan.token
        return holder_set.orphans_until

    def has_orphans(self, resource: str) -> bool:
        """Return whether one of a resource's holders has ended with its session."""
        if (holder_set := self._holder_set(resource)) is not None:
            return holder_set.has_orphans(self.sessions)
        return any(map(self.is_orphan, self.grants.holders(resource)))

    def _holder_set(self, resource: str) -> HolderSet | None:
        holders = self.grants.claimed.holders(resource) if self.grants.claimed.count else None
        return holders.holder_set if holders else None

    def key_lease(self, lease: int) -> KeyLease | None:
        """Return the lease of the key space that has this id."""
        return self.grants.key_leases.get(self.keys.lease_tokens.get(lease, 0))

    def waiter(self, queued: Queued) -> Waiter:
        """Return the waiter that an element of a queue stands for."""
        session = self.sessions.get(queued.session)
        assert session is not None, "a session is kept as long as it has waiters"
        return session.waiter(queued.slot)

    def waiters(self, resource: str) -> Iterator[Waiter]:
        """Iterate over the queue of a resource, which includes the waiters of ended sessions."""
        return map(self.waiter, self.queues.by_resource.get(resource, ()))

    def waiting(self, session_id: int, slot: int, n: int) -> Waiter | None:
        """Return the acquire with this key if it is waiting, and its session has not ended."""
        session = self.sessions.get(session_id)
        if session is None or session.ended or slot not in session.waiting:
            return None
        return waiter if (waiter := session.waiter(slot)).n == n else None

    def is_orphan(self, grant: Grant) -> bool:
        """Return whether a grant has ended with its session, and only awaits its sweep."""
        return not grant.ttl_ms and grant.session in self.sessions.ending

    def session(self, session_id: int) -> Session | None:
        """Return a session for reading. An ended one stays until it is swept."""
        return self.sessions.get(session_id)

    @property
    def calendar_us(self) -> int:
        """Return the time that periods follow (P8).

        The log's wall clock never goes back, so one leader that was years ahead stops it for years.
        The lease clock carries this one on meanwhile.
        """
        return self.wall_us + self.wall_behind_us

    @property
    def lock_count(self) -> int:
        return self.grants.count + self.grants.claimed.count

    @property
    def waiter_count(self) -> int:
        return self.queues.waiter_count

    @property
    def session_count(self) -> int:
        """Return how many sessions have not ended."""
        return len(self.sessions.by_nonce)

    @property
    def size(self) -> int:
        """Return the table's size in bytes, by the formula of `store/size.py`."""
        return self.ledger.size

    @property
    def is_full(self) -> bool:
        """Return whether new sessions and acquires are refused for the table's size."""
        return 0 < self.size_limit <= self.ledger.size

    @property
    def refuses_ms(self) -> int:
        """Return for how much longer acquires are refused after a recovery (T2), or 0."""
        return max(0, -((self.stamp_us - self.refuse_until_us) // 1_000))

    @property
    def needs_clock(self) -> bool:
        """Return whether the log must carry the lease clock forward even while idle (L7)."""
        is_recovering = self.stamp_us < self.refuse_until_us
        is_timed = self.keyed.pages or (self.wall_behind_us and self.runs.by_job)
        return self.grants.logged_count > 0 or is_recovering or bool(is_timed)
