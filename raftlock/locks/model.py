"""The records of the lock table: grants, waiters, what a slot remembers, and settings.

Snapshots hold grants and waiters as arrays, so the order of their fields is part of the format.
A record is never changed in place, since slots and snapshots share it: use `structs.replace`.

Each record of an acquire has two forms. The plain one is for one exclusive lock, by far the most
common case, and stores no claims. Its subclass lists them, and `resource` is then the first name.
"""

from typing import Any, NamedTuple

from msgspec import Struct

from raftlock.locks.versions import FEW_SESSIONS_MAX
from raftlock_wire import limits
from raftlock_wire.messages import GrantState
from raftlock_wire.requests import Claim
from raftlock_wire.status import Status


class Grant(Struct, array_like=True, gc=False, forbid_unknown_fields=True):
    """One grant: a token and a lease, which cover all its claims (P3)."""

    resource: str
    token: int
    rev: int
    """The index of the last command that granted, changed or renewed the lease (L1)."""
    state: GrantState
    owner: str
    session: int
    slot: int
    n: int
    ttl_ms: int
    """0: the lock lives with its session."""
    wait_ms: int
    metadata: dict[str, str] | None
    principal: str
    address: str
    granted_wall_us: int
    stamp_us: int
    """The lease clock at `rev` (L6)."""
    offer: bool
    """It was granted after a long wait, and its holder has not renewed it yet (L10)."""
    detached: bool
    """An administrator has cut it out of its session (L9). `ttl_ms` is then the session's."""

    @property
    def claims(self) -> tuple[Claim, ...]:
        return (Claim(self.resource, 1, 1),)


class ClaimGrant(Grant):
    """A grant that is not just one exclusive lock, or whose metadata has been changed."""

    claims: tuple[Claim, ...]
    serial: int
    """Of the last change of its metadata, or 0."""


class KeyLease(Grant):
    """A lease of the key space. It claims nothing, and its resource is empty."""

    lease: int
    """The id by which etcd's clients know it."""

    @property
    def claims(self) -> tuple[Claim, ...]:
        return ()


class Waiter(Struct, array_like=True, gc=False, forbid_unknown_fields=True):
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
    def claims(self) -> tuple[Claim, ...]:
        return (Claim(self.resource, 1, 1),)


class ClaimWaiter(Waiter):
    """A waiter that is not just for one exclusive lock, or whose caller holds other grants."""

    claims: tuple[Claim, ...]
    holding: tuple[tuple[str, int], ...]
    """(resource, token) of those grants (P6)."""


class Place(Struct, array_like=True, gc=False, forbid_unknown_fields=True):
    """Stands for a ClaimWaiter in each of its queues, so that a snapshot holds its claims once."""

    session: int
    slot: int
    wall_us: int


type Queued = Waiter | Place


class Content(Struct, array_like=True, gc=False, forbid_unknown_fields=True):
    """What an acquire asks for. A repeated acquire must ask for the same (R2)."""

    resource: str
    owner: str
    ttl_ms: int
    wait_ms: int
    metadata: dict[str, str] | None


class ClaimContent(Content):
    claims: tuple[Claim, ...]


def is_exclusive(claims: tuple[Claim, ...]) -> bool:
    """Return whether these claims are just one exclusive lock."""
    return len(claims) == 1 and claims[0].limit == 1


def claim_on(resource: str, of: Grant | Waiter) -> Claim | None:
    """Return what a grant or a waiter claims of a resource."""
    return next((claim for claim in of.claims if claim.resource == resource), None)


class Outcome(Struct, gc=False):
    """What a slot remembers of its last acquire (R2)."""

    n: int
    status: Status
    of: Grant | Waiter | Content | None
    """OK, OFFERED: the grant as it was made. QUEUED, TIMEOUT: the waiter. Otherwise the content,
    or None if only the acquire's cancel has arrived."""
    detail: tuple[Any, ...]
    """HELD: the holder's (owner, token, wall time). QUOTA_EXCEEDED: (quota, limit).
    DEADLOCK: the cycle. The HELD of an ACQUIRE_CLAIMS ends in the resource."""
    size: int
    """Its share of the table's size."""


class Settings(NamedTuple):
    """Cluster-wide settings. Apply depends on them, so only logged commands change them."""

    logged_renewal_ttl_ms: int = limits.LOGGED_RENEWAL_TTL_MS_DEFAULT
    waiters_per_resource_max: int = limits.WAITERS_PER_RESOURCE_MAX
    sessions_max: int = FEW_SESSIONS_MAX
    slots_max: int = limits.SLOTS_MAX
    audit_full: str = ""
    """What happens at the audit's size limit. Empty: what was chosen at bootstrap."""
    table_size_max: int = 0
    """An operator's limit on the table's size in bytes. 0: `table_size_max_auto` applies."""
    table_size_max_auto: int = 0
    """The limit that a leader derived from the smallest member's memory. 0: none has yet."""
    key_space_size_max: int = 0
    """0: the default."""
    key_value_size_max: int = 0
    """0: the default."""

    @property
    def size_limit(self) -> int:
        """Return the limit on the table's size that is in force, or 0 if there is none."""
        return self.table_size_max or self.table_size_max_auto

    @property
    def key_space_limit(self) -> int:
        """Return the bytes of the key space that one principal may have if it is alone."""
        return self.key_space_size_max or limits.KEY_SPACE_SIZE_DEFAULT

    @property
    def key_value_limit(self) -> int:
        """Return the size of the largest value that may be written."""
        return self.key_value_size_max or limits.KEY_VALUE_SIZE_DEFAULT

    @property
    def by_name(self) -> dict[str, int | str]:
        """Return the settings by name. Newer ones are left out until set, for older builds' sake."""
        return {k: v for k, v in self._asdict().items() if v or k not in _ADDED_LATER}


_ADDED_LATER = frozenset(Settings._fields[Settings._fields.index("audit_full") :])
