"""Lock operations on one shard, on behalf of a gateway's callers. Each raises `Refused` or `NotServed` if it fails."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Protocol
from weakref import WeakValueDictionary

from msgspec import to_builtins
from msgspec.structs import replace

from raftlock.client.core.handles import margin_us
from raftlock.gateways.callers import AuthenticationError, Caller
from raftlock.gateways.cluster import model
from raftlock.gateways.cluster.budget import Priority
from raftlock.gateways.cluster.watch import ShardWatch
from raftlock.gateways.core import errors
from raftlock.gateways.core.acquire import ANSWER_TIMEOUT_US, CallerAcquire, Lease, Outcome, Terms
from raftlock.gateways.core.errors import InvalidRequest, NotServed, Refused
from raftlock.gateways.core.link import LinkSession
from raftlock.upgrade.acquire import TwoStepAcquire
from raftlock_wire import answers
from raftlock_wire import requests as r
from raftlock_wire.answers import Answer
from raftlock_wire.ids import JWT_PRINCIPAL_PREFIX
from raftlock_wire.limits import NUMBER_MAX
from raftlock_wire.link import Sender
from raftlock_wire.messages import GrantState
from raftlock_wire.status import Status

ANSWER_TIMEOUT_S = ANSWER_TIMEOUT_US / 1e6
HOLDER_LOOKUP_S = 1.0
"""How long a timed-out acquire waits to learn who holds the lock."""
CHANGES_TRIED_MAX = 8
"""Attempts to change a grant's metadata or TTL, each of which a concurrent change may overtake."""
PAGES_PER_TENANT_MAX = 2
"""Lists and audit queries in flight. A node serves few at a time, and one tenant must not take them all."""


class ShardHost(Protocol):
    """What a shard's client needs from its gateway. `Router` documents each member."""

    def now_us(self) -> int: ...

    def link(self, number: int) -> LinkSession: ...

    def admit(self, number: int, caller: Caller, priority: Priority) -> None: ...

    def explain(self, number: int, error: NotServed) -> NotServed: ...


class ShardClient:
    """Runs the operations of any number of concurrent callers."""

    def __init__(self, host: ShardHost, number: int) -> None:
        self._host = host
        self._number = number
        self._loop = asyncio.get_running_loop()
        self._acquires: Mapping[CallerAcquire, None] = {}
        self._calls = 0
        self.watches = 0
        self._pages: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    @property
    def in_progress(self) -> int:
        """Return the number of requests, watches and withdrawals."""
        return len(self._acquires) + self._calls + self.watches

    def link(self) -> LinkSession:
        """Return the shard's core, for use before the next `await`."""
        return self._host.link(self._number)

    def clock(self) -> float:
        """Return the seconds of the clock on which leases end."""
        return self._host.now_us() / 1e6

    # Acquiring

    async def acquire(self, terms: Terms, caller: Caller, key: str | None = None) -> Lease:
        """Acquire a lock. With an idempotency `key`, the caller may repeat the request through any gateway.

        Without one, an acquire that is cancelled or has an unknown outcome is withdrawn in the background.
        """
        self._host.admit(
            self._number, caller, Priority.WAIT if terms.wait_ms else Priority.ORDINARY
        )
        link, sender = self.link(), Sender(caller.principal, caller.address)
        # A task may be cancelled after its future has got a result, or before this code has heard of it.
        told: list[Outcome] = []
        done: asyncio.Future[None] = self._loop.create_future()

        def tell(outcome: Outcome) -> None:
            told.append(outcome)
            if not done.done():
                done.set_result(None)

        acquire = (
            CallerAcquire(link, sender, terms, tell)
            if key is None
            else TwoStepAcquire(link, sender, terms, tell, _identity_for_key(caller, key))
        )
        self._acquires = link.acquires
        link.start(acquire)
        try:
            await done
        except asyncio.CancelledError:
            if not told:
                acquire.give_up(self.link().now_us)
            elif key is None and isinstance(told[0], Lease):
                self.abandon(told[0], caller)
            raise
        outcome = told.pop()
        if isinstance(outcome, Lease):
            return outcome
        if isinstance(outcome, errors.WaitTimedOut):
            await self._add_holder(outcome, terms, caller)
        raise outcome if isinstance(outcome, Refused) else self._host.explain(self._number, outcome)

    def abandon(self, lease: Lease, caller: Caller) -> None:
        """Release in the background a grant that its caller will never hear of."""
        link = self.link()
        request = r.Release(0, lease.resource, lease.token)
        self._send(link, caller, request, link.now_us + lease.ttl_ms * 1_000, lambda *_: None, True)

    async def _add_holder(self, error: errors.WaitTimedOut, terms: Terms, caller: Caller) -> None:
        """Add a holder that is in the way, if there is one and the cluster answers quickly."""
        until_s = self.clock() + HOLDER_LOOKUP_S
        with suppress(NotServed, Refused):
            # Among several claims, a name's holder is certain to be in the way only of an exclusive one.
            for name in [
                name for name, _, limit in terms.claims if limit == 1 or len(terms.claims) == 1
            ]:
                get = r.Get(0, name, stale=False)
                lock = (await self._ask(caller, None, get, answers.LockFound, until_s)).lock
                if lock is not None and lock.state in (GrantState.HELD, GrantState.ENDING):
                    error.holder = errors.Holder(lock.owner, lock.token, lock.since_wall_us)
                    error.resource = name
                    return

    # Holding

    async def renew(self, grant: model.Grant, caller: Caller, ttl_ms: int | None = None) -> Lease:
        """Renew a lease, and lengthen its TTL to `ttl_ms`.

        A shorter TTL is refused: a delayed request would cut a lease that a later one has promised (L8).
        """
        for _ in range(CHANGES_TRIED_MAX):
            answer, sent_us = await self._call(caller, Priority.HOLDER, r.Renew.of_one(0, *grant))
            (lease,) = errors.expect(answer, answers.Renewed).items
            if not isinstance(lease, answers.LeaseState) or lease.status != Status.OK:
                raise errors.renewal_refusal_of(lease)
            if ttl_ms is None or ttl_ms == lease.ttl_ms:
                return _lease(grant, sent_us, lease.ttl_ms)
            if not lease.ttl_ms:
                raise InvalidRequest("ttl: the lock lasts as long as its session; omit ttl", "ttl")
            if ttl_ms < lease.ttl_ms:
                why = f"ttl: the TTL is {lease.ttl_ms / 1_000} s and cannot be shortened; send at least that, or omit ttl"
                raise InvalidRequest(why, "ttl")
            # The rev ties the change to the TTL that was compared, however late it arrives.
            answer, sent_us = await self._call(
                caller, None, r.ChangeTtl(0, *grant, ttl_ms, lease.rev)
            )
            if answer.status == Status.OK:
                return _lease(grant, sent_us, ttl_ms)
            # Otherwise the next renewal says what has become of the lease.
            if answer.status not in (Status.HELD, Status.NOT_HELD, Status.ENDING):
                raise errors.refusal_of(answer)
        raise NotServed(unknown=True, why="other requests keep changing the lease; try again")

    async def release(self, grant: model.Grant, caller: Caller) -> model.ReleaseResult:
        """Release a lock."""
        answer, _ = await self._call(caller, Priority.HOLDER, r.Release(0, *grant))
        if isinstance(answer, answers.NotHeld):
            return model.ReleaseResult(released=False, forcing=errors.not_held(answer).forcing)
        errors.expect(answer, answers.Released)
        return model.ReleaseResult(released=True)

    async def change_metadata(self, request: model.MetadataRequest, caller: Caller) -> int:
        """Replace a grant's metadata, and return the change's serial."""
        grant, metadata, given = request
        serial, priority = given or 1, Priority.HOLDER
        for tried in range(CHANGES_TRIED_MAX):
            change = r.ChangeMetadata(0, *grant, serial, metadata)
            answer, _ = await self._call(caller, None if tried else priority, change)
            if isinstance(answer, answers.NotHeld):
                raise errors.not_held(answer)
            if answer.status == Status.ENDING:
                # Only the refusal of a renewal says who forced it.
                await self.renew(grant, caller)
            current = errors.expect(answer, answers.MetadataSerial).serial
            if answer.status == Status.OK:
                return current
            if given is not None or current == NUMBER_MAX:
                break
            serial = current + 1
        raise errors.StaleSerial(current)

    async def force_release(
        self, request: model.ForceReleaseRequest, caller: Caller
    ) -> model.ForceReleaseResult:
        """End a grant without its holder's consent."""
        resource, token, reason, now = request
        if token is None:
            # Name the token, so that a retry cannot end the next holder's grant as well.
            holders, _ = await self._oldest_holders(resource, caller, Priority.HOLDER, count=2)
            if not holders:
                return model.ForceReleaseResult(0, ended=False)
            if len(holders) > 1:
                why = f"{resource!r} has several holders; give the token of one"
                raise errors.SeveralHolders(why)
            token = holders[0].token
        force = r.ForceRelease(0, resource, token, reason, now)
        answer, _ = await self._call(caller, Priority.HOLDER, force)
        if not isinstance(answer, answers.NotHeld):
            errors.expect(answer, answers.Forced)
        return model.ForceReleaseResult(token, ended=answer.status == Status.OK)

    # Reading

    async def check(self, grant: model.Grant, caller: Caller) -> model.CheckResult:
        """Check whether a token holds its lock."""
        answer, _ = await self._call(caller, Priority.HOLDER, r.Check(0, *grant))
        if isinstance(answer, answers.NotHeld):
            return model.CheckResult(Status.NOT_HELD, answer.token, errors.not_held(answer).forcing)
        return model.CheckResult(Status(errors.expect(answer, answers.Checked).status), grant.token)

    async def get(self, request: model.DescribeRequest, caller: Caller) -> model.GetResult:
        """Return a name's oldest holder, and a page of its holders and queue."""
        page = await self._describe(r.Describe(0, *request), caller, Priority.ORDINARY)
        lock = next(iter(page.holders), None)
        if request.cursor or (lock is None and page.cursor):
            get = r.Get(0, request.resource, request.stale)
            found = (await self._ask(caller, None, get, answers.LockFound)).lock
            lock = None if found is None else model.LockInfo.from_wire(to_builtins(found))
        return model.GetResult(lock, page)

    async def _describe(
        self, request: r.Describe, caller: Caller, priority: Priority | None
    ) -> model.Description:
        page = await self._ask(caller, priority, request, answers.DescriptionWithKeys)
        return model.Description.from_wire(page)

    async def leader(self, resource: str, caller: Caller, *, stale: bool) -> model.LeaderResult:
        """Return the leader of an election: the exclusive holder, unless that is an offer that was not taken up."""
        holders, age_ms = await self._oldest_holders(
            resource, caller, Priority.ORDINARY, count=1, stale=stale
        )
        leaders = (one for one in holders if one.limit == 1 and not one.offer)
        return model.LeaderResult(next(leaders, None), age_ms)

    async def _oldest_holders(
        self, resource: str, caller: Caller, priority: Priority, *, count: int, stale: bool = False
    ) -> tuple[list[model.LockInfo], int]:
        request, until_s = (
            r.Describe(0, resource, "", count, stale),
            self.clock() + ANSWER_TIMEOUT_S,
        )
        found: list[model.LockInfo] = []
        while self.clock() < until_s:
            page = await self._describe(request, caller, None if request.cursor else priority)
            found += page.holders
            if len(found) >= count or page.queue or not page.cursor:
                return found[:count], page.age_ms
            request = replace(request, cursor=page.cursor)
        raise NotServed(unknown=False, why="the holders could not be read in time")

    async def watch(self, request: model.WatchRequest, caller: Caller) -> ShardWatch:
        """Open a watch, which the gateway must close."""
        watch = ShardWatch(self)
        try:
            await self._ask(caller, Priority.WAIT, r.Watch(0, watch.number, *request), Answer)
        except BaseException:
            watch.close()
            raise
        watch.opened()
        return watch

    async def list_locks(
        self, request: model.ListRequest, caller: Caller, *, patience_s: float = ANSWER_TIMEOUT_S
    ) -> model.LockPage:
        """Return a page of locks.

        Empty pages, which a node returns while it builds its index, are skipped for `patience_s`: a caller that reads only
        the first page would conclude that there are no locks.
        """
        by, what, cursor, limit, stale = request
        until_s = self.clock() + patience_s
        while True:
            asked = r.List(0, int(by), what, cursor, limit, stale)
            page = await self._page(caller, asked, answers.LockPage)
            cursor = page.cursor
            if page.locks or not cursor or self.clock() >= until_s:
                infos = [model.LockInfo.from_wire(info) for info in to_builtins(page.locks)]
                return model.LockPage(infos, cursor, page.age_ms)

    async def read_audit(self, request: model.AuditRequest, caller: Caller) -> model.AuditPage:
        """Return a page of the audit records of the node that the link leads to."""
        page = await self._page(caller, r.AuditRead(0, *request), answers.AuditPage)
        return model.AuditPage(*to_builtins(page)[3:])

    async def members(self, caller: Caller, *, within_s: float) -> model.Members:
        """Return the members, once a majority has confirmed the leader."""
        until_s = self.clock() + within_s
        listed = await self._ask(
            caller, Priority.ORDINARY, r.Members(0), answers.MemberList, until_s
        )
        return model.Members(list(listed.members), list(getattr(listed, "activity", ())))

    async def status(
        self, caller: Caller, *, within_s: float = ANSWER_TIMEOUT_S
    ) -> Mapping[str, Any]:
        """Return the status of the node that the link leads to."""
        request, until_s = r.NodeStatus(0), self.clock() + within_s
        found = await self._ask(caller, Priority.ORDINARY, request, answers.NamedValues, until_s)
        return found.values

    async def details(
        self, resources: Sequence[str], caller: Caller, *, within_s: float
    ) -> answers.Details:
        """Return that node's samples and peers, with these locks or else the most contended."""
        request, until_s = r.NodeDetails(0, tuple(resources)), self.clock() + within_s
        return await self._ask(caller, Priority.ORDINARY, request, answers.Details, until_s)

    def report_refusal(self, address: str, error: AuthenticationError) -> None:
        """Have the node count, log and audit a refused credential."""
        link, report = self.link(), r.ReportRefusal(0, error.reason, error.why)
        if link.window.has_room:
            link.send(Sender("", address), report, link.now_us + ANSWER_TIMEOUT_US, lambda *_: None)

    # Requests

    async def _page[A: Answer](self, caller: Caller, request: r.Request, kind: type[A]) -> A:
        self._host.admit(self._number, caller, Priority.ORDINARY)
        until_s = self.clock() + ANSWER_TIMEOUT_S
        turn = self._pages.setdefault(caller.principal, asyncio.Semaphore(PAGES_PER_TENANT_MAX))
        self._calls += 1
        try:
            await turn.acquire()
        finally:
            self._calls -= 1
        try:
            return await self._ask(caller, Priority.ORDINARY, request, kind, until_s)
        finally:
            turn.release()

    async def _ask[A: Answer](
        self,
        caller: Caller,
        priority: Priority | None,
        request: r.Request,
        kind: type[A],
        until_s: float | None = None,
    ) -> A:
        answer, _ = await self._call(caller, priority, request, until_s)
        return errors.expect(answer, kind)

    async def _call(
        self,
        caller: Caller,
        priority: Priority | None,
        request: r.Request,
        until_s: float | None = None,
    ) -> tuple[Answer, int]:
        """Return a request's answer, and when it was sent.

        Without a `priority` it continues an operation. It is then not shed, and waits for the principal's rate of
        requests, which if low would otherwise never let the operation finish.
        """
        if priority is not None:
            self._host.admit(self._number, caller, priority)
        link = self.link()
        until_us = link.now_us + ANSWER_TIMEOUT_US if until_s is None else int(until_s * 1e6)
        done: asyncio.Future[tuple[Answer | NotServed, int]] = self._loop.create_future()

        def reply(outcome: Answer | NotServed, sent_us: int) -> None:
            if not done.done():
                done.set_result((outcome, sent_us))

        self._send(
            link, caller, request, until_us, reply, priority is Priority.HOLDER, not priority
        )
        outcome, sent_us = await done
        if isinstance(outcome, NotServed):
            raise self._host.explain(self._number, outcome)
        return outcome, sent_us

    def _send(
        self,
        link: LinkSession,
        caller: Caller,
        request: r.Request,
        until_us: int,
        reply: Callable[[Answer | NotServed, int], None],
        is_urgent: bool,
        is_patient: bool = True,
    ) -> None:
        """Send a request. It counts as in progress until it is over, even if its caller has left."""

        def over(outcome: Answer | NotServed, sent_us: int) -> None:
            self._calls -= 1
            reply(outcome, sent_us)

        self._calls += 1
        sender = Sender(caller.principal, caller.address)
        link.send(sender, request, until_us, over, is_urgent=is_urgent, is_patient=is_patient)


def _lease(grant: model.Grant, sent_us: int, ttl_ms: int) -> Lease:
    ttl_us = ttl_ms * 1_000
    return Lease(*grant, sent_us + ttl_us - margin_us(ttl_us) if ttl_us else None, ttl_ms)


def _identity_for_key(caller: Caller, key: str) -> tuple[str, ...]:
    """Return what an idempotency key is hashed with. A JWT counts only by its principal, since it gets refreshed."""
    if caller.credential is None or caller.principal.startswith(JWT_PRINCIPAL_PREFIX):
        return caller.principal, key
    return caller.certificate, key, caller.credential
