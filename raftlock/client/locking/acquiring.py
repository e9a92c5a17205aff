"""How AsyncClient gets a lock: it repeats acquires until the wait is over, and asks who was in the way."""

import asyncio
import contextlib
from dataclasses import replace

from msgspec import Struct

from raftlock.client.clock import client_now_us
from raftlock.client.core.acquire import Acquire, by_strictness
from raftlock.client.core.results import AcquireResult
from raftlock.client.errors import OutcomeUnknown, RaftlockError, Unavailable
from raftlock.client.locking.nesting import Caller, Nesting
from raftlock.client.locking.terms import Terms
from raftlock.client.net.dispatcher import Dispatcher
from raftlock.client.net.pending_calls import PendingCall
from raftlock_wire import limits
from raftlock_wire.answers import LockFound
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

HOLDER_TIMEOUT_S = 1.0
GIVE_UP_S = 2.0
"""How long to wait for the cancel of a timed-out acquire before raising OutcomeUnknown."""
_PLACE_LOST = (Status.SESSION_EXPIRED, Status.NOT_HELD)
"""An acquire loses its place in the queue if its session expires or it misses an offer."""


class Acquirer(Struct, eq=False):
    """Acquires for one client. `owner` and `session_ttl_ms` are the client's."""

    dispatcher: Dispatcher
    nesting: Nesting
    owner: str
    session_ttl_ms: int

    async def acquire(self, wanted: Terms, caller: Caller) -> AcquireResult:
        """Return a new grant, or why there is none."""
        if wanted.wait_ms is None:
            result = await self._for_ever(wanted, caller)
        else:
            result = await self._within(wanted, caller, wanted.wait_ms)
        if result.handle is not None:
            return result
        result = replace(result, resource=result.resource or wanted.claims[0][0])
        return result if wanted.wait_ms == 0 else await self._with_holder(wanted, result)

    async def _within(self, wanted: Terms, caller: Caller, wait_ms: int) -> AcquireResult:
        end_us = client_now_us() + wait_ms * 1_000
        while True:
            result = await self._once(wanted, caller, wait_ms)
            if result.status not in _PLACE_LOST:
                return result
            left_ms = round((end_us - client_now_us()) / 1_000)
            if left_ms <= -self.dispatcher.timeout_ms:
                return result
            wait_ms = max(0, left_ms)

    async def _for_ever(self, wanted: Terms, caller: Caller) -> AcquireResult:
        """Wait as long as the protocol allows, again and again. Only a refusal is an error."""
        while True:
            with contextlib.suppress(Unavailable, OutcomeUnknown):
                result = await self._once(wanted, caller, limits.WAIT_MS_MAX)
                if result.status not in (*_PLACE_LOST, Status.TIMEOUT, Status.ENDING):
                    return result

    async def _once(self, asked: Terms, caller: Caller, wait_ms: int) -> AcquireResult:
        dispatcher, router = self.dispatcher, self.dispatcher.router
        dispatcher.lifetime.check_open()
        call = PendingCall()
        now_us = client_now_us()
        # The server times the wait. This limit covers a cluster that does not respond.
        limit_us = now_us + (wait_ms + dispatcher.timeout_ms) * 1_000
        if not router.count:
            await dispatcher.placed(limit_us)
            now_us = client_now_us()
        if router.set is not None and len(asked.claims) > 1:
            router.set.check_together([claim[0] for claim in asked.claims])
        channel = dispatcher.channel_of(asked.claims[0][0])
        wanted = Acquire(
            claims=asked.claims,
            owner=asked.owner or self.owner,
            # A minimum hold must outlive the session, so it needs a lease of its own.
            ttl_ms=asked.ttl_ms or (self.session_ttl_ms if asked.min_hold_ms else 0),
            wait_ms=wait_ms,
            metadata=asked.metadata,
            limit_us=limit_us,
            on_done=call.resolve,
            renews=asked.renew,
            holding=self.nesting.holding(caller, channel) if wait_ms else (),
            min_hold_ms=asked.min_hold_ms,
        )
        channel.core.acquire(wanted, now_us)
        channel.link.flush_soon()
        try:
            await dispatcher.waiting.wait(call, (limit_us - now_us) / 1e6)
            if not call.done and wanted.begun:
                await dispatcher.waiting.wait(call, GIVE_UP_S)
        except asyncio.CancelledError:
            # The caller is gone. Release or cancel in the background, so no grant is orphaned.
            result = call.result
            if isinstance(result, AcquireResult) and result.handle is not None:
                result.handle.hold, result.handle.channel = None, channel
                dispatcher.release_later(result.handle)
            wanted.give_up(client_now_us())
            channel.link.flush()
            raise
        if not call.done:
            if not wanted.begun:
                wanted.give_up(client_now_us())
                raise router.unreachable(channel)
            late = OutcomeUnknown(f"the acquire of {wanted.resource!r} timed out")
            raise router.explained(channel, late)
        answer: AcquireResult | RaftlockError = call.result
        if isinstance(answer, RaftlockError):
            raise router.explained(channel, answer)
        if answer.handle is None:
            dispatcher.lifetime.check_open()
        else:
            answer.handle.channel = channel
        return answer

    async def _with_holder(self, wanted: Terms, result: AcquireResult) -> AcquireResult:
        """Add a current holder to a TIMEOUT, which does not name one. It is only a hint."""
        if result.status is not Status.TIMEOUT or result.overloaded == "version":
            return result
        with contextlib.suppress(TimeoutError, RaftlockError):
            async with asyncio.timeout(HOLDER_TIMEOUT_S):
                for resource, _, _ in by_strictness(wanted.claims):
                    found = await self.dispatcher.request(
                        LockFound, Op.GET, resource, False, to=resource
                    )
                    if (info := found.lock) is not None:
                        return replace(
                            result, resource=resource, holder=info.owner, holder_token=info.token
                        )
        return result
