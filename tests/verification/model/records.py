"""The model's records, and what each adds to the table's size (PROTOCOL.md, The size of the table)."""

from typing import Any, Literal, NamedTuple

from raftlock.locks.store import size
from raftlock_wire.codec import pack
from raftlock_wire.messages import GrantState
from raftlock_wire.status import Status

type Request = tuple[Any, ...]
type Answer = tuple[Any, ...]
"""An answer without its request id, (status, final, *fields), or an item of a renewal's answer."""


class Session(NamedTuple):
    """A session that has not ended."""

    nonce: bytes
    ttl_ms: int
    rev: int
    principal: str
    stamp_us: int
    events: int = 0
    """The protocol's `count`."""


class Claim(NamedTuple):
    """What an acquire asks of one resource."""

    resource: str
    weight: int
    limit: int
    """0: none."""


class Acquire(NamedTuple):
    """An acquire that is waiting (token 0) or was granted."""

    session: int
    slot: int
    n: int
    claims: tuple[Claim, ...]
    owner: str
    ttl_ms: int
    wait_ms: int
    metadata: dict[str, str] | None
    principal: str
    address: str
    wall_us: int
    stamp_us: int
    """The log time at which its wait or lease started."""
    token: int = 0
    rev: int = 0
    offer: bool = False
    ending: bool = False
    cut: bool = False
    holding: tuple[tuple[str, int], ...] = ()
    """Of a waiter: the (resource, token) that it named, and that counted when it was queued."""
    serial: int = 0
    """Of the last change of its metadata."""

    @property
    def key(self) -> tuple[int, int, int]:
        return (self.session, self.slot, self.n)

    @property
    def content(self) -> tuple[Any, ...]:
        """Return what a retry must repeat (R2)."""
        return (self.claims, self.owner, self.ttl_ms, self.wait_ms, self.metadata)

    @property
    def names(self) -> list[str]:
        return [claim.resource for claim in self.claims]

    @property
    def resource(self) -> str:
        """Return the first name, by which its session knows it."""
        return self.claims[0].resource

    def claim(self, resource: str) -> Claim:
        """Return its claim on one of its names."""
        return self.claims[self.names.index(resource)]

    @property
    def is_plain(self) -> bool:
        """Return whether it is one exclusive lock, with nothing that version 7 could not store."""
        return self.claims == ((self.resource, 1, 1),) and not self.holding and not self.serial

    @property
    def state(self) -> GrantState:
        """Return the state that GET and LIST report."""
        if not self.token:
            return GrantState.WAITING
        if self.ending:
            return GrantState.ENDING
        return GrantState.OFFERED if self.offer else GrantState.HELD

    @property
    def size(self) -> int:
        """Return what it adds to the table's size while it waits or holds."""
        named = sum(size.REMEMBERED_SIZE + size.text_size(name) for name, _ in self.holding)
        fixed = size.LOCK_SIZE if self.token else size.WAITER_SIZE
        return fixed + self.variable_size(size.CLAIM_SIZE) + named

    def variable_size(self, per_claim: int) -> int:
        """Return the size of its texts and, unless it is plain, of its claims."""
        claims = sum(per_claim + size.text_size(name) for name in self.names if not self.is_plain)
        return size.extra_size(self.resource, self.owner, self.metadata) + claims


class Slot(NamedTuple):
    """A slot's record of its last acquire."""

    n: int
    acquire: Acquire | None
    """None if only its CANCEL has arrived."""
    status: Status
    detail: tuple[Any, ...] = ()
    """The fields of a refusal, or the steps of a deadlock's cycle."""

    @property
    def size(self) -> int:
        """Return what it adds to the table's size."""
        total = size.SLOT_SIZE
        if self.acquire is not None:
            total += self.acquire.variable_size(size.REMEMBERED_SIZE)
        if self.status is Status.HELD:
            total += size.text_size(self.detail[0])
        if self.status is Status.DEADLOCK:
            total += sum(size.REMEMBERED_SIZE + size.text_size("".join(s[:3])) for s in self.detail)
        return total


class Keyed(NamedTuple):
    """The outcome of a keyed acquire that has no session."""

    acquire: Acquire
    status: Status
    detail: tuple[Any, ...]
    """The token, or the fields of a refusal."""
    page: int
    """Keys of one page are forgotten together."""

    @property
    def size(self) -> int:
        """Return what it adds to the table's size."""
        names_first = self.status is Status.HELD and self.detail[-1] == self.acquire.resource
        detail = self.detail[:-1] if names_first else self.detail
        return size.KEYED_SIZE + len(pack((self.acquire.principal, bytes(8), self.status, detail)))


class Run(NamedTuple):
    """The latest run of a job that runs once in a period."""

    principal: str
    token: int
    number: int
    """Of its period."""
    succeeded: bool
    kept_until_us: int


class Forcing(NamedTuple):
    """Who force-released a grant, and why."""

    token: int
    owner: str
    principal: str
    address: str
    reason: str
    wall_us: int


class Timer(NamedTuple):
    """Something that the leader must end when its time is up."""

    kind: Literal["lease", "logged lease", "session", "wait", "handover"]
    key: Any
    """A token, a session id, an acquire's key, or the resource to hand over."""
    rev: int
    stamp_us: int
    length_ms: int
