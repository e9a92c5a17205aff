"""One acquire, from its session to a lease or a refusal.

An acquire has its connection and that connection's session to itself, and uses the request key (session, 0, n). Without
an idempotency key it takes over the session of the caller's previous acquire, with the next n, and is then one command.
With one, the key determines the session, and n is 1. Every lock has a TTL of its own, so none ends with its session.

Without an idempotency key nobody can ask for the outcome again, so an abandoned acquire is cancelled until the cluster
confirms it. With one, the caller may be retrying successfully through another node, so it is never cancelled here: the
leader times the wait out, an offer that nobody accepts passes on, and a grant after a short wait expires (L10).

The gateway cannot know which grants a caller keeps, so an acquire names none, and never ends in DEADLOCK (P6).
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from raftlock.gateways.local.connection import ANSWER_TIMEOUT_S, LocalConnection, Reply, Session
from raftlock.gateways.local.errors import (
    Cancelled,
    ForceReleased,
    InvalidCredentials,
    KeySessionExpired,
    NotServed,
    QuotaExceeded,
    Refused,
    WaitTimedOut,
    WaitUnconfirmed,
    refusal_of,
)
from raftlock.gateways.local.holders import find_holders, get
from raftlock.gateways.local.model import AcquireRequest, Holder, Lease, LockInfo, lease_deadline_s
from raftlock_wire import answers
from raftlock_wire.messages import Event, GrantState, Op
from raftlock_wire.status import Status

SESSION_TTL_MS = 60_000
SESSION_REUSE_S = 30.0
"""A session that has been idle for longer is left to expire, rather than kept alive or found expired."""
SLOT = 0
HOLDER_LOOKUP_S = 1.0
"""How long a timed-out acquire waits to learn who holds the lock."""
KEEP_ALIVE_S = 15.0
KEYED_POLL_S = 0.5
"""Another request with the same key may receive the session's events, so each polls, at least four times per TTL."""
TOKEN_ENDS = "the token expires during the wait; repeat the request with a new one (the same Idempotency-Key keeps its place in the queue)"


class Acquisition:
    """The state of one acquire."""

    def __init__(
        self,
        connection: LocalConnection,
        request: AcquireRequest,
        *,
        nonce: Callable[[], bytes],
        keyed: bool,
        clock: Callable[[], float],
    ) -> None:
        self._connection = connection
        self._request = request
        self._nonce = nonce
        self.keyed = keyed
        self._clock = clock
        self._session = 0
        self._n = 0
        self.has_waited = False
        self._in_log = False
        """Whether the cluster has answered an attempt, so that the acquire must be assumed to be in the log."""
        self.unresolved = False
        """Whether the cluster may have a waiter or a grant that the caller does not know of."""
        self._attempts = 0
        self._first_sent_s = 0.0
        """When the key was first sent. No later time is certain to precede its grant."""
        self._wait_until_s = clock() + request.wait_ms / 1_000
        self._event_count = 0
        self._node_stops = False

    async def run(self) -> Lease:
        """Acquire the lock, or raise `Refused` or `NotServed`."""
        session = self._connection.session
        if session is None or self._clock() - session.used_s > SESSION_REUSE_S:
            session = await self._open_session()
        self._take_key(session)
        try:
            lease = await self._acquire()
        except WaitTimedOut as error:
            await self._add_holder(error)
            raise
        except NotServed as error:
            if error.unknown or not self._in_log or not self.unresolved:
                raise
            # Only a renewal or a repeat was not taken. The acquire itself was, and may hold the lock.
            raise NotServed(
                unknown=True, why=error.why, retry_after_ms=error.retry_after_ms
            ) from error
        self.unresolved = False
        return lease

    def node_stops(self) -> None:
        """Withdraw from the queue now, unless an idempotency key lets the caller resume elsewhere."""
        self._node_stops = not self.keyed
        self._connection.wake()

    def undelivered(self) -> None:
        """Record that the caller left before it could be told of the grant."""
        self.unresolved = True

    # Requesting

    def _call(self, op: Op, *fields: object) -> Awaitable[Reply]:
        return self._connection.call(op, *fields, until_s=self._clock() + ANSWER_TIMEOUT_S)

    async def _open_session(self) -> Session:
        nonce = self._nonce()
        try:
            reply = await self._call(Op.OPEN_SESSION, nonce, SESSION_TTL_MS)
        except NotServed as error:
            # No lock was requested. At worst there is a session, which expires by itself.
            error.unknown = False
            raise
        reply.expect(Status.OK)
        session = Session(reply.read(answers.SessionOpened).session, nonce, reply.first_sent_s)
        self._connection.session = session
        return session

    def _take_key(self, session: Session) -> None:
        session.n += 1
        self._session, self._n = session.id, session.n
        self._in_log, self._attempts = False, 0

    async def _send_acquire(self) -> Reply:
        """Send the acquire. Its request key makes a repeat harmless."""
        self.unresolved = True
        try:
            reply = await self._call(*acquire_fields(self._session, self._n, self._request))
        except NotServed as error:
            # If no attempt can have been appended, there is nothing to withdraw (R4).
            self.unresolved = self._in_log or error.unknown
            raise
        except QuotaExceeded:
            self.unresolved = self._in_log
            raise
        if not self._in_log:
            self._in_log, self._first_sent_s = True, reply.first_sent_s
        self._attempts += reply.attempts
        if (session := self._connection.session) is not None:
            session.used_s = reply.sent_s
        return reply

    async def _acquire(self) -> Lease:
        while True:
            reply = await self._send_acquire()
            match reply.status:
                case Status.OK:
                    return await self._granted(reply.read(answers.Granted).token)
                case Status.OFFERED:
                    return await self._renew(token=reply.read(answers.Granted).token)
                case Status.QUEUED:
                    self.has_waited = True
                    self._event_count = reply.read(answers.Queued).count
                    if event := await self._wait():
                        return await (self._granted if event.held else self._renew)(event.token)
                case _ if _session_is_gone(reply):
                    await self._replace_session()
                case _:
                    await self._refuse(reply)

    async def _replace_session(self) -> None:
        """Start again in a new session if a kept one had expired. Otherwise raise the error for an expiry."""
        if self.keyed:
            # The caller may have been told of a grant under this key, so it is not ours to release.
            raise KeySessionExpired(
                unknown=True, why="the session for this idempotency key has expired"
            )
        await self._release_orphan(until_s=self._clock() + ANSWER_TIMEOUT_S)
        if self._n == 1 or self.has_waited:
            raise Cancelled("the request's session expired before the lock was granted; try again")
        self._take_key(await self._open_session())

    async def _refuse(self, reply: Reply) -> None:
        """Raise the error for a refusal, after making sure that the acquire leaves nothing behind."""
        only_this_attempt = not reply.final and self._attempts > 1
        if reply.status is Status.ENDING or only_this_attempt:
            # An earlier attempt may still take effect, or has done so and must be undone (R4).
            await self._cancel()
        self.unresolved = False
        if self.keyed and reply.status is Status.QUOTA_EXCEEDED and reply.is_in_doubt:
            # An acquire with a key is not cancelled, so that attempt may still take effect.
            raise NotServed(unknown=True, why=refusal_of(reply.array).why)
        raise refusal_of(reply.array)

    # Grants

    async def _granted(self, token: int) -> Lease:
        request = self._request
        deadline_s = lease_deadline_s(self._first_sent_s, request.ttl_ms)
        # With an idempotency key this may repeat an old outcome, and a repeat does not restart the lease.
        if self.keyed or deadline_s - self._clock() < request.ttl_ms / 2_000:
            return await self._renew(token)
        return Lease(request.resource, token, deadline_s, request.ttl_ms)

    async def _renew(self, token: int) -> Lease:
        """Renew once, which accepts an offer (L10) and gives the lease a known start."""
        resource = self._request.resource
        reply = await self._call(Op.RENEW, [(resource, token)])
        if reply.status is not Status.OK:
            # The access rules have changed since the acquire, which must not keep the lock.
            await self._cancel()
            raise refusal_of(reply.array)
        try:
            ttl_ms = reply.renewed_ttl_ms()
        except Refused as refusal:
            if isinstance(refusal, ForceReleased):
                await self._cancel()
            self.unresolved = False
            raise
        return Lease(resource, token, lease_deadline_s(reply.sent_s, ttl_ms), ttl_ms)

    # Waiting

    async def _wait(self) -> answers.GrantedEvent | None:
        """Wait in the queue. Return the news of a grant or an offer, or None if the acquire must be repeated to learn its state."""
        poll_s = KEEP_ALIVE_S
        if self.keyed:
            poll_s = min(KEYED_POLL_S, self._request.ttl_ms / 4_000)
        while True:
            if self._node_stops:
                await self._cancel()
                raise NotServed(unknown=False, why="this node is being stopped")
            usable_s = self._connection.usable_until_s - self._clock()
            if usable_s <= 0:
                # Withdraw while the token still allows it, or the waiter would be left in the queue.
                await self._cancel()
                raise InvalidCredentials(unknown=self.keyed, why=TOKEN_ENDS)
            left_s = self._wait_until_s - self._clock()
            if left_s <= 0 and not self.keyed:
                await self._cancel()
                raise self._timed_out()
            if left_s <= -ANSWER_TIMEOUT_S:
                raise WaitUnconfirmed(
                    unknown=True, why="the cluster has not confirmed how the wait ended"
                )
            event = await self._connection.event(min(poll_s, usable_s, max(left_s, 0.05)))
            if self._connection.closed_because:
                raise NotServed(unknown=True, why=self._connection.closed_because)
            if event is None:
                is_over = self._node_stops or self._clock() >= self._connection.usable_until_s
                if not is_over and not await self._nothing_missed():
                    return None
                continue
            code = answers.Pushed.from_array(event).code
            if code == Event.OFFERED:
                offer = answers.GrantedEvent.from_array(event)
                return offer if self._is_ours(offer) else None
            if code == Event.TIMEOUT and self._is_ours(answers.TimeoutEvent.from_array(event)):
                self.unresolved = False
                raise self._timed_out()
            return None

    def _is_ours(self, event: answers.GrantedEvent | answers.TimeoutEvent) -> bool:
        # An event can be late or repeated, and so be about the session's previous acquire.
        return (event.session, event.slot, event.n) == (self._session, SLOT, self._n)

    async def _nothing_missed(self) -> bool:
        """Keep the session alive. Return False if its event count shows that an event was missed (R6)."""
        if self._wait_until_s <= self._clock():
            return not self.keyed
        try:
            reply = await self._call(Op.KEEP_ALIVE, self._session)
        except NotServed as error:
            if self._connection.closed_because:
                raise NotServed(unknown=True, why=error.why) from error
            return True
        return (
            reply.status is Status.OK
            and reply.read(answers.SessionAlive).count == self._event_count
        )

    async def _add_holder(self, error: WaitTimedOut) -> None:
        """Add a holder that is in the way, if there is one and the cluster answers quickly."""
        claims = self._request.claims
        until_s = self._clock() + HOLDER_LOOKUP_S
        with suppress(NotServed, Refused):
            # Among several claims, a name's holder is certain to be in the way only of an exclusive one.
            for claim in [one for one in claims if one.exclusive or len(claims) == 1]:
                lock = await get(self._connection, claim.resource, until_s=until_s)
                if lock is not None and lock.state in (GrantState.HELD, GrantState.ENDING):
                    error.holder = Holder(lock.owner, lock.token, lock.since_us)
                    error.resource = claim.resource
                    return

    def _timed_out(self) -> WaitTimedOut:
        return WaitTimedOut(f"not granted within {self._request.wait_ms / 1_000:g} s")

    # Withdrawing

    async def _cancel(self) -> None:
        """Withdraw the acquire before reporting failure, unless a request with the same key may be succeeding."""
        if not self.keyed:
            await self.withdraw(until_s=self._clock() + ANSWER_TIMEOUT_S)

    async def withdraw(self, *, until_s: float | None) -> None:
        """Cancel the acquire until that is confirmed. From now on, no answer to the acquire counts (R3)."""
        reply = await self._connection.call(
            Op.CANCEL, self._session, SLOT, self._n, until_s=until_s
        )
        if _session_is_gone(reply):
            await self._release_orphan(until_s=until_s)
        self.unresolved = False

    async def _release_orphan(self, *, until_s: float | None) -> None:
        """Release this acquire's grant if it has outlived the session, as a lock with a TTL does (R9)."""
        self._connection.session, self._connection.is_underway = None, True
        try:
            lock = await self._find_orphan(until_s=until_s)
        except Refused as refusal:
            # The access rules have changed and forbid the lookup, so the outcome cannot be known.
            raise NotServed(unknown=True, why=str(refusal)) from None
        if lock is not None:
            await self._connection.call(Op.RELEASE, lock.resource, lock.token, until_s=until_s)
        self.unresolved = False

    async def _find_orphan(self, *, until_s: float | None) -> LockInfo | None:
        def is_ours(lock: LockInfo) -> bool:
            key = (lock.session, lock.slot, lock.sequence)
            return key == (self._session, SLOT, self._n) and lock.state is not GrantState.WAITING

        for claim in self._request.claims:
            if claim.exclusive:
                lock = await get(self._connection, claim.resource, until_s=until_s)
                return lock if lock is not None and is_ours(lock) else None
        # A GET shows only the oldest holder, and ours may be any.
        found, _ = await find_holders(
            self._connection, self._request.resource, count=1, where=is_ours, until_s=until_s
        )
        return found[0] if found else None


def acquire_fields(session: int, n: int, request: AcquireRequest) -> tuple[Any, ...]:
    """Return the code and the fields of an acquire. One exclusive name takes the code that every release knows."""
    claims, *terms = request
    if len(request.claims) == 1 and request.claims[0].exclusive:
        return (Op.ACQUIRE, session, SLOT, n, request.resource, *terms)
    holding = ()
    return (Op.ACQUIRE_CLAIMS, session, SLOT, n, claims, *terms, holding)


def _session_is_gone(reply: Reply) -> bool:
    """Return whether the session has expired, which also detaches it from the connection."""
    detached = (
        reply.status is Status.BAD_REQUEST
        and not reply.final
        and reply.read(answers.BadRequest).field == "session"
    )
    return detached or reply.status is Status.SESSION_EXPIRED
