"""The part of the model's state that clients can observe, and the answers to reads (PROTOCOL.md, Requests).

Where the protocol leaves a field unspecified, such as a message or an estimate, the expected answer
holds `ANY`.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any
from unittest.mock import ANY

from raftlock.locks.store.sessions import SESSION_BUCKETS
from raftlock_wire import limits
from raftlock_wire.messages import ListBy
from raftlock_wire.status import Status
from tests.verification.model.key_space import Keys, Lease
from tests.verification.model.records import (
    Acquire,
    Answer,
    Claim,
    Forcing,
    Keyed,
    Run,
    Session,
    Timer,
)

type Position = tuple[Any, ...]
"""A sort key for the infos of one LIST."""

_WITH_CLAIMS = [by for by in ListBy if by >= ListBy.HOLDERS_BY_PREFIX]


def within_limits(claim: Claim, holders: Iterable[Acquire]) -> bool:
    """Return whether a claim and these holders together weigh no more than any of them allows."""
    claims = [claim, *(holder.claim(claim.resource) for holder in holders)]
    weight = sum(one.weight for one in claims)
    return all(weight <= one.limit for one in claims if one.limit)


def fits(claim: Claim, holders: list[Acquire]) -> bool:
    """Return whether a claim fits beside these holders of its resource (P1)."""
    return len(holders) < limits.HOLDERS_PER_RESOURCE_MAX and within_limits(claim, holders)


@dataclass(slots=True)
class State:
    """Sessions, grants, queues and keys at one index of the log."""

    sessions: dict[int, Session] = field(default_factory=dict)
    grants: dict[int, Acquire] = field(default_factory=dict)
    """By token, oldest first. Includes the grants of ended sessions until they are swept."""
    waiters: list[Acquire] = field(default_factory=list)
    """The waiters of all resources, in log order.

    Includes those of ended sessions until they are swept.
    """
    settings: dict[str, Any] = field(
        default_factory=lambda: {
            "logged_renewal_ttl_ms": limits.LOGGED_RENEWAL_TTL_MS_DEFAULT,
            "waiters_per_resource_max": limits.WAITERS_PER_RESOURCE_MAX,
            "sessions_max": 1_000_000,
            "slots_max": limits.SLOTS_MAX,
        }
    )
    forcings: tuple[tuple[str, Forcing], ...] = ()
    """Under each name of the grant, oldest first."""
    keys: Keys = field(default_factory=Keys)
    keyed: dict[bytes, Keyed] = field(default_factory=dict)
    """By nonce."""
    runs: dict[tuple[str, int], Run] = field(default_factory=dict)
    """By resource and period."""

    def copy(self) -> State:
        """Return a copy that later commands do not affect."""
        parts = dict(self.sessions), dict(self.grants), list(self.waiters), dict(self.settings)
        return State(*parts, self.forcings, self.keys, dict(self.keyed), dict(self.runs))

    def is_orphan(self, grant: Acquire) -> bool:
        """Return whether a grant is bound to a session that has ended. Reads do not show it."""
        return not grant.ttl_ms and grant.session not in self.sessions

    def granted(self, resource: str) -> list[Acquire]:
        """Return the grants and offers of a resource, oldest first, with orphans."""
        return [grant for grant in self.grants.values() if resource in grant.names]

    def holders(self, resource: str) -> list[Acquire]:
        """Return the current grants and offers of a resource, oldest first."""
        return [grant for grant in self.granted(resource) if not self.is_orphan(grant)]

    def holder(self, resource: str) -> Acquire | None:
        """Return the oldest current grant or offer."""
        return next(iter(self.holders(resource)), None)

    def holder_token(self, resource: str) -> int:
        """Return the token of the oldest current grant or offer, or 0."""
        grant = self.holder(resource)
        return 0 if grant is None else grant.token

    def held(self, resource: str, token: int) -> Acquire | None:
        """Return the current grant or offer that has this token and this name (P3)."""
        grant = self.grants.get(token)
        return grant if grant and resource in grant.names and not self.is_orphan(grant) else None

    def queue(self, resource: str) -> list[Acquire]:
        """Return the waiters of a resource, oldest first."""
        return [waiter for waiter in self.waiters if resource in waiter.names]

    def may_grant(self, acquire: Acquire) -> bool:
        """Return whether all claims fit, and no earlier acquire waits for any of the names (P2)."""
        return all(
            self.queue(claim.resource)[:1] in ([], [acquire])
            and fits(claim, self.granted(claim.resource))
            for claim in acquire.claims
        )

    def waiter(self, *key: int) -> Acquire | None:
        """Return the waiter with a key, (session, slot, n), unless its session has ended."""
        found = (one for one in self.waiters if one.key == key and one.session in self.sessions)
        return next(found, None)

    def keeps(self, session_id: int, resource: str, token: int) -> bool:
        """Return whether a grant that a session's waiter names counts for deadlocks (P6)."""
        grant = self.held(resource, token)
        return grant is not None and grant.session == session_id and not grant.ending

    def waits_for(self, waiter: Acquire, other: Acquire, resource: str, token: int) -> bool:
        """Return whether an edge of a cycle is certain (P6). Token 0: `other` is ahead in the queue."""
        if resource not in waiter.names:
            return False
        if not token:
            queue = self.queue(resource)
            return other in queue[: queue.index(waiter)]
        grant = self.held(resource, token)
        named = [name for name, its_token in other.holding if its_token == token]
        if grant is None or not any(self.keeps(other.session, name, token) for name in named):
            return False
        return not within_limits(waiter.claim(resource), [grant])

    def forcing(self, resource: str, token: int) -> tuple[Forcing, ...]:
        """Return what answers about a token end in: its latest forcing that is remembered, or nothing."""
        found = [one for name, one in self.forcings if (name, one.token) == (resource, token)]
        return tuple(found[-1:])

    def is_logged(self, grant: Acquire) -> bool:
        """Return whether a lease is long enough for its renewals to be logged."""
        long = grant.ttl_ms >= self.settings["logged_renewal_ttl_ms"]
        return bool(grant.ttl_ms and long and not grant.cut)

    # Reads

    def not_held(self, resource: str, token: int) -> Answer:
        """Return the answer to a request that names a token which is not current."""
        return (Status.NOT_HELD, True, self.holder_token(resource), *self.forcing(resource, token))

    def check(self, resource: str, token: int) -> Answer:
        """Return the answer to a CHECK."""
        grant = self.held(resource, token)
        if grant is None:
            return self.not_held(resource, token)
        return (Status.OFFERED if grant.offer else Status.OK, True, grant.rev)

    def get(self, resource: str) -> Answer | None:
        """Return the info that a GET shows."""
        grant = self.holder(resource)
        return None if grant is None else self._info(grant, resource)

    def describe(self, resource: str) -> tuple[Any, ...]:
        """Return a DESCRIBE's (holders, weight, limit, waiters, infos of all pages, forcings)."""
        claims = [grant.claim(resource) for grant in self.granted(resource)]
        queue = self.queue(resource)
        shown = self.holders(resource) + [one for one in queue if one.session in self.sessions]
        forcings = [one for name, one in reversed(self.forcings) if name == resource]
        return (
            len(claims),
            sum(claim.weight for claim in claims),
            min((claim.limit for claim in claims if claim.limit), default=0),
            len(queue),
            [self._info(one, resource, with_claim=True) for one in shown],
            tuple(forcings[: limits.FORCINGS_SHOWN_MAX]),
        )

    def listing(self, by: int, what: Any) -> list[Answer]:
        """Return the infos of all pages of a LIST."""
        return list(self.positions(by, what).values())

    def positions(self, by: int, what: Any) -> dict[Position, Answer]:
        """Return the same infos, in order, each under a key that sorts it among those of any state."""
        grants = [grant for grant in self.grants.values() if not self.is_orphan(grant)]
        waiters = [waiter for waiter in self.waiters if waiter.session in self.sessions]
        found = {
            position: self._info(one, name, with_claim=by in _WITH_CLAIMS)
            for one in grants + waiters
            for name in one.names
            if (position := self._position(by, what, one, name))
        }
        return dict(sorted(found.items()))

    def _position(self, by: int, what: Any, one: Acquire, name: str) -> Position | None:
        """Return where a LIST shows a grant or a waiter under one of its names, if it does."""
        nth = one.names.index(name)
        whose = one.principal if ListBy(by).name.endswith("PRINCIPAL") else one.owner
        match by:
            case ListBy.PREFIX if name.startswith(what) and one is self.holder(name):
                return (name.encode(),)
            case ListBy.HOLDERS_BY_PREFIX if one.token and name.startswith(what):
                return (name.encode(), one.token)
            case ListBy.OWNER | ListBy.HOLDERS_BY_OWNER | ListBy.HOLDERS_BY_PRINCIPAL if (
                one.token and whose == what
            ):
                return (0, name.encode()) if one.is_plain else (1, one.token, nth)
            case ListBy.WAITERS_BY_OWNER | ListBy.WAITERS_BY_PRINCIPAL if (
                not one.token and whose == what
            ):
                return (one.session % SESSION_BUCKETS, one.session, one.slot, nth)
            case ListBy.SESSION if one.session == what and what in self.sessions and not nth:
                if not one.token:
                    return (1, one.slot)
                return (0, one.token) if one.cut or not one.ttl_ms else None
        return None

    def _info(self, one: Acquire, resource: str, *, with_claim: bool = False) -> Answer:
        waiters = len(self.queue(resource)) if one.token else 0
        claim = (*one.claim(resource)[1:], len(one.claims), one.offer) if with_claim else ()
        return (
            resource, one.state, one.token, one.rev, one.owner, *one.key, one.ttl_ms, one.wall_us,
            one.principal, one.address, one.metadata, waiters, ANY, *claim,
        )  # fmt: skip

    def keep_alive(self, session_id: int) -> Answer:
        """Return the answer to a KEEP_ALIVE."""
        session = self.sessions.get(session_id)
        if session is None:
            return (Status.SESSION_EXPIRED, True)
        return (Status.OK, True, session.events)

    def session_of(self, nonce: bytes) -> int:
        """Return the id of the session with this nonce, or 0."""
        return next((number for number, one in self.sessions.items() if one.nonce == nonce), 0)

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
        grant, forcing = self.held(resource, token), self.forcing(resource, token)
        if grant is None:
            return (Status.NOT_HELD, self.holder_token(resource), *forcing)
        count = None
        if grant.cut or not grant.ttl_ms:
            session = self.sessions.get(grant.session)
            count = ANY if session is None else session.events
        status = Status.ENDING if grant.ending else Status.OK
        return (status, count, grant.rev, grant.ttl_ms, ANY, *forcing)

    def key_renewal(self, lease_id: int) -> Answer:
        """Return the item that describes a lease of the key space in the answer to a KEEP_LEASE."""
        lease = self.keys.leases.get(lease_id)
        return (Status.OK, None, lease.rev, lease.ttl_ms, ANY) if lease else (Status.NOT_HELD, 0)

    # Timers

    def key_lease_timer(self, lease: Lease) -> Timer:
        """Return the timer of a lease of the key space."""
        is_logged = lease.ttl_ms >= self.settings["logged_renewal_ttl_ms"]
        times = (lease.rev, lease.stamp_us, lease.ttl_ms)
        return Timer("logged lease" if is_logged else "lease", lease.token, *times)

    def lease_timer(self, grant: Acquire) -> Timer | None:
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
    def wait_timer(waiter: Acquire) -> Timer:
        """Return the timer of a waiting acquire."""
        return Timer("wait", waiter.key, 0, waiter.stamp_us, waiter.wait_ms)

    def timers(self) -> Iterator[Timer]:
        """Yield every running timer, and a handover for each waiter that only awaits a sweep."""
        yield from map(self.session_timer, self.sessions)
        grants = {token: one for token, one in self.grants.items() if not self.is_orphan(one)}
        waiters = [waiter for waiter in self.waiters if waiter.session in self.sessions]
        yield from filter(None, map(self.lease_timer, grants.values()))
        yield from map(self.key_lease_timer, self.keys.leases.values())
        yield from map(self.wait_timer, waiters)
        swept = State(self.sessions, grants, waiters)
        for waiter in filter(swept.may_grant, waiters):
            yield Timer("handover", waiter.resource, 0, 0, 0)
