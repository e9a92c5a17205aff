"""The part of the model's state that clients can observe, and the answers to reads (PROTOCOL.md, Requests).

Where the protocol leaves a field unspecified, such as a message or an estimate, the expected answer
holds `ANY`.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple
from unittest.mock import ANY

from raftlock_wire import limits
from raftlock_wire.messages import GrantState, ListBy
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
    """An acquire that is waiting (token 0) or was granted."""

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
    stamp_us: int
    """The log time at which its wait or lease started."""
    token: int = 0
    rev: int = 0
    offer: bool = False
    ending: bool = False
    cut: bool = False

    @property
    def state(self) -> GrantState:
        """Return the state that GET and LIST report."""
        if not self.token:
            return GrantState.WAITING
        if self.ending:
            return GrantState.ENDING
        return GrantState.OFFERED if self.offer else GrantState.HELD


class Timer(NamedTuple):
    """Something that the leader must end when its time is up."""

    kind: Literal["lease", "logged lease", "session", "wait", "handover"]
    key: Any
    """A token, a session id, an acquire's key, or the resource to hand over."""
    rev: int
    stamp_us: int
    length_ms: int


@dataclass(slots=True)
class State:
    """Sessions, grants and queues at one index of the log."""

    sessions: dict[int, Session] = field(default_factory=dict)
    grants: dict[str, Claim] = field(default_factory=dict)
    """Includes the grants of ended sessions until they are swept."""
    waiters: list[Claim] = field(default_factory=list)
    """The waiters of all resources, in log order.

    Includes those of ended sessions until they are swept.
    """
    settings: dict[str, Any] = field(
        default_factory=lambda: {
            "logged_renewal_ttl_ms": limits.LOGGED_RENEWAL_TTL_MS_DEFAULT,
            "waiters_per_resource_max": limits.WAITERS_PER_RESOURCE_MAX,
            "sessions_max": limits.SESSIONS_MAX,
            "slots_max": limits.SLOTS_MAX,
        }
    )

    def copy(self) -> State:
        """Return a copy that later commands do not affect."""
        return State(
            dict(self.sessions), dict(self.grants), list(self.waiters), dict(self.settings)
        )

    def holder(self, resource: str) -> Claim | None:
        """Return the current grant or offer. A lock bound to an ended session counts as free."""
        grant = self.grants.get(resource)
        alive = grant is not None and (grant.ttl_ms or grant.session in self.sessions)
        return grant if alive else None

    def holder_token(self, resource: str) -> int:
        """Return the token of the current grant or offer, or 0."""
        grant = self.holder(resource)
        return 0 if grant is None else grant.token

    def held(self, resource: str, token: int) -> Claim | None:
        """Return the current grant or offer if it has this token."""
        grant = self.holder(resource)
        return grant if grant is not None and grant.token == token else None

    def queue(self, resource: str) -> list[Claim]:
        """Return the waiters of a resource, oldest first."""
        return [waiter for waiter in self.waiters if waiter.resource == resource]

    def is_logged(self, grant: Claim) -> bool:
        """Return whether a lease is long enough for its renewals to be logged."""
        long = grant.ttl_ms >= self.settings["logged_renewal_ttl_ms"]
        return bool(grant.ttl_ms and long and not grant.cut)

    # Reads

    def check(self, resource: str, token: int) -> Answer:
        """Return the answer to a CHECK."""
        grant = self.held(resource, token)
        if grant is None:
            return (Status.NOT_HELD, True, self.holder_token(resource))
        return (Status.OFFERED if grant.offer else Status.OK, True, grant.rev)

    def get(self, resource: str) -> Answer | None:
        """Return the info that a GET shows."""
        grant = self.holder(resource)
        return None if grant is None else self._info(grant)

    def listing(self, by: int, what: Any) -> list[Answer]:
        """Return the infos of all pages of a LIST."""
        grants = [grant for grant in self.grants.values() if self.holder(grant.resource)]
        if by == ListBy.PREFIX:
            claims = [grant for grant in grants if grant.resource.startswith(what)]
        elif by == ListBy.OWNER:
            claims = [grant for grant in grants if grant.owner == what]
        else:
            claims = [grant for grant in grants if grant.cut or not grant.ttl_ms] + self.waiters
            claims = [claim for claim in claims if claim.session == what and what in self.sessions]
        return sorted(map(self._info, claims), key=lambda info: list_position(by, info))

    def _info(self, claim: Claim) -> Answer:
        waiters = len(self.queue(claim.resource)) if claim.token else 0
        return (
            claim.resource, claim.state, claim.token, claim.rev, claim.owner, claim.session, claim.slot, claim.n,
            claim.ttl_ms, claim.wall_us, claim.principal, claim.address, claim.metadata, waiters, ANY,
        )  # fmt: skip

    def keep_alive(self, session_id: int) -> Answer:
        """Return the answer to a KEEP_ALIVE."""
        session = self.sessions.get(session_id)
        if session is None:
            return (Status.SESSION_EXPIRED, True)
        return (Status.OK, True, session.events)

    def attach(self, session_id: int, nonce: bytes, principal: str) -> Answer:
        """Return the answer to an ATTACH."""
        session = self.sessions.get(session_id)
        if session is None:
            return (Status.SESSION_EXPIRED, True)
        if (session.nonce, session.principal) != (nonce, principal):
            return (Status.FORBIDDEN, True, ANY)
        return (Status.OK, True, session_id, session.ttl_ms, session.events)

    def renewal(self, resource: str, token: int) -> Answer:
        """Return the item that describes a lease in the answer to a RENEW."""
        grant = self.held(resource, token)
        if grant is None:
            return (Status.NOT_HELD, self.holder_token(resource))
        count = None
        if grant.cut or not grant.ttl_ms:
            session = self.sessions.get(grant.session)
            count = ANY if session is None else session.events
        return (Status.ENDING if grant.ending else Status.OK, count, grant.rev, grant.ttl_ms, ANY)

    # Timers

    def lease_timer(self, grant: Claim) -> Timer | None:
        """Return the timer of a current grant or offer.

        A held lock that is bound to its session has none.
        """
        if grant.offer:
            length_ms = min(
                grant.ttl_ms or self.sessions[grant.session].ttl_ms, limits.OFFER_MS_MAX
            )
            return Timer("lease", grant.token, grant.rev, grant.stamp_us, length_ms)
        if self.is_logged(grant):
            return Timer("logged lease", grant.token, grant.rev, grant.stamp_us, grant.ttl_ms)
        if grant.ttl_ms:
            return Timer("lease", grant.token, grant.rev, grant.stamp_us, grant.ttl_ms)
        return None

    def session_timer(self, session_id: int) -> Timer:
        """Return the timer of a session."""
        session = self.sessions[session_id]
        return Timer("session", session_id, session.rev, session.stamp_us, session.ttl_ms)

    @staticmethod
    def wait_timer(waiter: Claim) -> Timer:
        """Return the timer of a waiting acquire."""
        return Timer("wait", waiter[:3], 0, waiter.stamp_us, waiter.wait_ms)

    def timers(self) -> Iterator[Timer]:
        """Yield every running timer, and a handover for each free resource that has waiters."""
        yield from map(self.session_timer, self.sessions)
        for grant in self.grants.values():
            if self.holder(grant.resource) and (timer := self.lease_timer(grant)):
                yield timer
        for waiter in self.waiters:
            if waiter.session in self.sessions:
                yield self.wait_timer(waiter)
                if self.holder(waiter.resource) is None:
                    yield Timer("handover", waiter.resource, 0, 0, 0)


def list_position(by: int, info: Answer) -> tuple[Any, ...]:
    """Return LIST's sort key: the name or, within a session, grants by token and then waiters by slot."""
    if by != ListBy.SESSION:
        return (info[0].encode(),)
    return (1, info[6]) if info[1] == GrantState.WAITING else (0, info[2])
