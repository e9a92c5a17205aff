"""Sends callers' requests to one shard. Each raises `Refused` or `NotServed` if it fails.

`grants`, `batches` and `reads` build the operations that may take several requests on these.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Protocol
from weakref import WeakValueDictionary

from msgspec.structs import asdict, replace

from raftlock.gateways.callers import AuthenticationError, Caller
from raftlock.gateways.cluster.budget import Priority
from raftlock.gateways.cluster.watch import ShardWatch
from raftlock.gateways.core import errors
from raftlock.gateways.core.acquire import ANSWER_TIMEOUT_US, CallerAcquire, Lease, Outcome, Terms
from raftlock.gateways.core.errors import NotServed, Refused
from raftlock.gateways.core.keyed import nonce_of
from raftlock.gateways.core.link import LinkSession
from raftlock.upgrade.acquire import TwoStepAcquire
from raftlock_wire import answers
from raftlock_wire import requests as r
from raftlock_wire.answers import Answer
from raftlock_wire.ids import JWT_PRINCIPAL_PREFIX
from raftlock_wire.link import Sender
from raftlock_wire.messages import GrantState

ANSWER_TIMEOUT_S = ANSWER_TIMEOUT_US / 1e6
HOLDER_LOOKUP_S = 1.0
"""How long a timed-out acquire waits to learn who holds the lock."""
PAGES_PER_TENANT_MAX = 2
"""Lists and audit queries in flight. A node serves few at a time, and one tenant must not take them all."""
TURN_TIMEOUT_S = ANSWER_TIMEOUT_S - 1
"""A page that was sent any later might time out, and pass on its turn, while the node still works on it."""
LOCKS_PER_REQUEST = 16
"""So many locks of a batch count as one more request in progress, which takes about as much memory."""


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
        raise outcome if isinstance(outcome, Refused) else self.explain(outcome)

    async def cancel(self, terms: Terms, caller: Caller, key: str) -> None:
        """Withdraw the acquire with this idempotency key, whether or not it has arrived (R3)."""
        self._host.admit(self._number, caller, Priority.HOLDER)
        link, claims = self.link(), tuple([r.Claim(*claim) for claim in terms.claims])

        def build(request_id: int) -> r.CancelKeyed:
            # The link knows its cluster only once it is connected.
            nonce = nonce_of(link.cluster_id, *_identity_for_key(caller, key))
            return r.CancelKeyed(request_id, nonce, claims, *terms[1:])

        sent = self._send(build, caller, Priority.HOLDER, ANSWER_TIMEOUT_S, is_patient=True)
        answer = self._served((await sent)[0])
        if isinstance(answer, answers.QuotaExceeded):
            # There is no room to record the key yet, and the caller must not give up.
            why = errors.refusal_of(answer).why
            raise self.explain(NotServed(unknown=False, why=why, retry_after_ms=1_000))
        errors.expect(answer, answers.Cancelled)

    def abandon(self, lease: Lease, caller: Caller) -> None:
        """Release in the background a grant that its caller will never hear of."""
        release = r.Release(0, lease.resource, lease.token)
        self._send(release, caller, Priority.HOLDER, lease.ttl_ms / 1_000, is_patient=True)

    async def _add_holder(self, error: errors.WaitTimedOut, terms: Terms, caller: Caller) -> None:
        """Add a holder that is in the way, if there is one and the cluster answers quickly."""
        # Among several claims, a name's holder is certain to be in the way only of an exclusive one.
        names = [name for name, _, limit in terms.claims if limit == 1 or len(terms.claims) == 1]
        until_s = self.clock() + HOLDER_LOOKUP_S
        with suppress(NotServed, Refused):
            for name in names:
                get, left_s = r.Get(0, name, stale=False), until_s - self.clock()
                found = await self.ask(
                    get, caller, answers.LockFound, continues=True, within_s=left_s
                )
                if (lock := found.lock) and lock.state in (GrantState.HELD, GrantState.ENDING):
                    error.holder = errors.Holder(lock.owner, lock.token, lock.since_wall_us)
                    error.resource = name
                    return

    # Other requests

    async def call(
        self,
        request: r.Request,
        caller: Caller,
        priority: Priority,
        *,
        continues: bool = False,
        within_s: float = ANSWER_TIMEOUT_S,
    ) -> tuple[Answer, int]:
        """Repeat an idempotent request until it is answered. Return the answer, and when that attempt was sent.

        One that `continues` an operation is not shed. It also waits for the principal's rate of requests, which if low
        would otherwise never let the operation finish.
        """
        if not continues:
            self._host.admit(self._number, caller, priority)
        outcome, sent_us = await self._send(
            request, caller, priority, within_s, is_patient=continues
        )
        return self._served(outcome), sent_us

    async def call_all(
        self,
        requests: Sequence[r.Request],
        caller: Caller,
        locks_each: int = 1,
        *,
        until_s: float | None = None,
    ) -> list[tuple[Answer | NotServed, int]]:
        """`call` a holder's requests together, and return their failures instead of raising them.

        With `until_s` they continue an operation that ends then, and are not shed.
        """
        try:
            if until_s is None:
                self._host.admit(self._number, caller, Priority.HOLDER)
            link = self.link()
        except NotServed as error:
            return [(error, 0)] * len(requests)
        replies: dict[int, tuple[Answer | NotServed, int]] = {}
        done: asyncio.Future[None] = self._loop.create_future()
        counted = 1 + len(requests) * locks_each // LOCKS_PER_REQUEST

        def over(position: int, reply: Answer | NotServed, sent_us: int) -> None:
            replies[position] = reply, sent_us
            if len(replies) == len(requests):
                self._calls -= counted
                if not done.done():
                    done.set_result(None)

        self._calls += counted
        sender = Sender(caller.principal, caller.address)
        until_us = link.now_us + ANSWER_TIMEOUT_US if until_s is None else round(until_s * 1e6)
        for position, request in enumerate(requests):
            tell = partial(over, position)
            link.send(sender, request, until_us, tell, is_urgent=True, locks=locks_each)
        await done
        for reply, _ in replies.values():
            if isinstance(reply, NotServed):
                self.explain(reply)
        return [replies[position] for position in range(len(requests))]

    def explain(self, error: NotServed) -> NotServed:
        """Add to an error which shard it concerns, and why that has no link."""
        return self._host.explain(self._number, error)

    async def ask[A: Answer](
        self,
        request: r.Request,
        caller: Caller,
        kind: type[A],
        priority: Priority = Priority.ORDINARY,
        *,
        continues: bool = False,
        within_s: float = ANSWER_TIMEOUT_S,
    ) -> A:
        """Return the answer of a `call` if it is of this kind, and raise its refusal otherwise."""
        answer, _ = await self.call(
            request, caller, priority, continues=continues, within_s=within_s
        )
        return errors.expect(answer, kind)

    async def page[A: Answer](
        self, request: r.List | r.AuditRead, caller: Caller, kind: type[A]
    ) -> A:
        """`ask` for a page, after the tenant's earlier ones."""
        self._host.admit(self._number, caller, Priority.ORDINARY)
        until_s = self.clock() + ANSWER_TIMEOUT_S
        turn = self._pages.setdefault(caller.principal, asyncio.Semaphore(PAGES_PER_TENANT_MAX))
        self._calls += 1
        try:
            await asyncio.wait_for(turn.acquire(), TURN_TIMEOUT_S)
        except TimeoutError:
            why = "this principal's earlier lists and audit queries are still in progress"
            raise self.explain(NotServed(unknown=False, why=why)) from None
        finally:
            self._calls -= 1
        done = self._send(request, caller, Priority.ORDINARY, until_s - self.clock())
        # The node works on the page even if its caller leaves.
        done.add_done_callback(lambda _: turn.release())
        outcome, _ = await asyncio.shield(done)
        return errors.expect(self._served(outcome), kind)

    def _send(
        self,
        request: r.Request | Callable[[int], r.Request],
        caller: Caller,
        priority: Priority,
        within_s: float,
        *,
        is_patient: bool = False,
    ) -> asyncio.Future[tuple[Answer | NotServed, int]]:
        """Send a request. It counts as in progress until it is over, even if the future is cancelled."""
        link, done = self.link(), self._loop.create_future()

        def over(outcome: Answer | NotServed, sent_us: int) -> None:
            self._calls -= 1
            if not done.done():
                done.set_result((outcome, sent_us))

        self._calls += 1
        link.send(
            Sender(caller.principal, caller.address),
            request,
            link.now_us + round(within_s * 1e6),
            over,
            is_urgent=priority is Priority.HOLDER,
            is_patient=is_patient,
        )
        return done

    def _served(self, outcome: Answer | NotServed) -> Answer:
        if isinstance(outcome, NotServed):
            raise self.explain(outcome)
        return outcome

    async def watch(self, request: r.Watch, caller: Caller) -> ShardWatch:
        """Open a watch, which the gateway must close. The request's number is replaced."""
        watch = ShardWatch(self)
        try:
            await self.ask(replace(request, watch=watch.number), caller, Answer, Priority.WAIT)
        except BaseException:
            watch.close()
            raise
        watch.opened()
        return watch

    # The node that the link leads to

    async def members(self, caller: Caller, *, within_s: float) -> answers.MembersAndActivity:
        """Return the members, once a majority has confirmed the leader. The activity may be empty."""
        listed = await self.ask(r.Members(0), caller, answers.MemberList, within_s=within_s)
        return answers.MembersAndActivity(**{"activity": (), **asdict(listed)})

    async def status(
        self, caller: Caller, *, within_s: float = ANSWER_TIMEOUT_S
    ) -> Mapping[str, Any]:
        """Return the node's status."""
        found = await self.ask(r.NodeStatus(0), caller, answers.NamedValues, within_s=within_s)
        return found.values

    async def details(
        self, resources: Sequence[str], caller: Caller, *, within_s: float
    ) -> answers.Details:
        """Return the node's samples and peers, with these locks or else the most contended."""
        request = r.NodeDetails(0, tuple(resources))
        return await self.ask(request, caller, answers.Details, within_s=within_s)

    def report_refusal(self, address: str, error: AuthenticationError) -> None:
        """Have the node count, log and audit a refused credential."""
        link, report = self.link(), r.ReportRefusal(0, error.reason, error.why)
        if link.window.has_room:
            link.send(Sender("", address), report, link.now_us + ANSWER_TIMEOUT_US, lambda *_: None)


def _identity_for_key(caller: Caller, key: str) -> tuple[str, ...]:
    """Return what an idempotency key is hashed with. A JWT counts only by its principal, since it gets refreshed."""
    if caller.credential is None or caller.principal.startswith(JWT_PRINCIPAL_PREFIX):
        return caller.principal, key
    return caller.certificate, key, caller.credential
