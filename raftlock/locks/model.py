"""What the table keeps: grants, waiters, sessions with their slots, and replicated settings.

A grant that an acquire got at once is a plain tuple of a Grant's fields, until somebody looks at it by name: a tuple of
a class of its own takes four times as long to make, and the garbage collector never stops looking at it. Nor would it
with a member of an enum in it: the state is a number there.
"""

from collections.abc import Callable, MutableMapping
from typing import Any, NamedTuple

from raftlock.locks.store.token_index import TokenIndex
from raftlock_wire import limits
from raftlock_wire.messages import GrantState
from raftlock_wire.status import Status

_new = tuple.__new__
STATES = {int(state): state for state in GrantState}

type Content = tuple[str, str, int, int, dict[str, str] | None]
"""What an acquire asks for: (resource, owner, ttl_ms, wait_ms, metadata)."""


class Grant(NamedTuple):
    """One grant of a resource. `ttl_ms` 0: it lives and dies with its session."""

    resource: str
    token: int
    rev: int
    """Index of the last command that granted, changed or (in the log) renewed the lease (L1)."""
    state: GrantState
    owner: str
    session: int
    slot: int
    n: int
    ttl_ms: int
    wait_ms: int
    metadata: dict[str, str] | None
    principal: str
    address: str
    granted_wall_us: int
    stamp_us: int
    """Lease clock of the last logged grant, change or renewal (L6)."""
    offer: bool
    """Granted out of the queue and not taken up yet (L10)."""
    cut: bool
    """Cut out of its session by an administrator (L9); `ttl_ms` is then the session's."""

    @property
    def content(self) -> Content:
        """Return what the acquire asked for. A later change of the ttl is in the grant that replaces this one."""
        return (self.resource, self.owner, self.ttl_ms, self.wait_ms, self.metadata)


type PlainGrant = tuple[Any, ...]
"""The fields of a Grant, in order. Its state may be a number."""


def as_grant(plain: PlainGrant) -> Grant:
    """Return a grant by the names of its fields."""
    fields = list(plain)
    fields[3] = STATES[fields[3]]
    return _new(Grant, fields)


class Waiter(NamedTuple):
    """An acquire in a queue."""

    session: int
    slot: int
    n: int
    resource: str
    owner: str
    ttl_ms: int
    wait_ms: int
    metadata: dict[str, str] | None
    principal: str
    address: str
    wall_us: int

    @property
    def content(self) -> Content:
        """Return what the acquire asked for."""
        return (self.resource, self.owner, self.ttl_ms, self.wait_ms, self.metadata)


class Outcome(NamedTuple):
    """What a slot remembers of its last acquire (R2).

    The content is kept itself, not as a hash of it: it is exact, and while the lock lives it is the grant's own.
    """

    n: int
    status: Status
    of: Grant | Waiter | Content | None
    """The grant (OK, OFFERED) as it was made; the waiter (QUEUED, TIMEOUT); else the content, None if unknown."""
    detail: tuple[Any, ...] = ()
    """For HELD: (owner, token, since_wall_us) of the holder then."""

    def same_content(self, content: Content) -> bool:
        """Return whether a repeated acquire asks for what the first one did."""
        of = self.of
        if of is None:
            return True
        return (of.content if isinstance(of, Grant | Waiter) else of) == content


class Session:
    """A client process's registration."""

    __slots__ = (
        "address",
        "count",
        "cut",
        "ended",
        "index",
        "locks",
        "nonce",
        "principal",
        "rev",
        "session_id",
        "size",
        "slots",
        "slots_max",
        "ttl_ms",
        "waiting",
    )

    def __init__(
        self, *, session_id: int, nonce: bytes, ttl_ms: int, rev: int, principal: str, address: str
    ) -> None:
        self.session_id = session_id
        self.nonce = nonce
        self.ttl_ms = ttl_ms
        self.rev = rev
        self.principal = principal
        self.address = address
        self.count = 0
        """What others did to it (L9)."""
        self.ended = False
        self.slots: MutableMapping[int, Outcome | PlainGrant] = {}
        """What each slot remembers; a plain grant stands for the outcome OK of its acquire."""
        self.slots_max = limits.SLOTS_MAX
        """Slots from this one on are closed to this session, whatever the setting becomes: see `commands.cancel_bounded`."""
        self.size = 0
        """What it and its slots count in the table's size, so that forgetting it takes one step."""
        self.locks: MutableMapping[int, str] = {}
        """Token to resource of the locks and offers that live with the session, in order of their tokens."""
        self.cut: MutableMapping[int, str] = {}
        """Those that were cut out of it and are not over yet, in the order of the cuts."""
        self.waiting: MutableMapping[int, str] = {}
        """Slot to resource of its acquires in queues."""
        self.index: TokenIndex | None = None
        """Made by the first list of this session."""

    def outcome(self, slot: int) -> Outcome | None:
        """Return what a slot remembers of its last acquire; None: it never had one."""
        known = self.slots.get(slot)
        if type(known) is tuple:
            grant = as_grant(known)
            return Outcome(grant.n, Status.OK, grant)
        return known  # type: ignore[return-value]  # mypy does not narrow by `type(...) is`, the faster test

    def waiter(self, slot: int) -> Waiter:
        """Return the acquire of a slot that is `waiting`."""
        waiter = self.slots[slot][2]
        assert isinstance(waiter, Waiter)
        return waiter

    def copy(self) -> Session:
        """Return a shallow copy: it shares the mappings, whose values are immutable."""
        copied = Session(
            session_id=self.session_id,
            nonce=self.nonce,
            ttl_ms=self.ttl_ms,
            rev=self.rev,
            principal=self.principal,
            address=self.address,
        )
        copied.count, copied.ended = self.count, self.ended
        copied.slots_max, copied.size = self.slots_max, self.size
        copied.slots, copied.locks = self.slots, self.locks
        copied.cut, copied.waiting = self.cut, self.waiting
        return copied

    def replace_mappings(self, by: Callable[[Any], MutableMapping[int, Any]]) -> None:
        """Go on with what `by` makes of each mapping. They are dicts, but for overlays while a snapshot reads those."""
        self.slots, self.locks = by(self.slots), by(self.locks)
        self.cut, self.waiting = by(self.cut), by(self.waiting)


class Settings(NamedTuple):
    """Limits that apply needs: replicated, changed by logged commands only (decision 6)."""

    logged_renewal_ttl_ms: int = limits.LOGGED_RENEWAL_TTL_MS_DEFAULT
    waiters_per_resource_max: int = limits.WAITERS_PER_RESOURCE_MAX
    sessions_max: int = limits.SESSIONS_MAX
    slots_max: int = limits.SLOTS_MAX
    audit_full: str = ""
    """What happens at the audit's size limit. Apply does not need it. Empty: what was chosen at the bootstrap."""
    table_size_max: int = 0
    """An operator's limit on the table's size in bytes. 0: `table_size_max_auto` applies."""
    table_size_max_auto: int = 0
    """The limit that a leader derived from the smallest member's memory. 0: none has yet."""

    @property
    def size_limit(self) -> int:
        """Return the limit on the table's size that is in force, or 0 if there is none."""
        return self.table_size_max or self.table_size_max_auto

    @property
    def by_name(self) -> dict[str, int | str]:
        """Return them by name, for a snapshot. Those of later versions are left out until set, so older builds can read it."""
        return {k: v for k, v in self._asdict().items() if v or k not in _ADDED_LATER}


_ADDED_LATER = frozenset({"audit_full", "table_size_max", "table_size_max_auto"})
