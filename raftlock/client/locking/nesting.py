"""Which `with` blocks a thread or task is inside, for re-entry and deadlock detection (P6)."""

import asyncio
import threading
import weakref
from contextvars import ContextVar
from itertools import islice

from raftlock.client.core.handles import Claims, Handle, HandleState
from raftlock.client.core.results import AcquireResult, deadlocked
from raftlock.client.locking.lock import Lock
from raftlock.client.locking.terms import Terms
from raftlock_wire.cycles import Wait
from raftlock_wire.limits import CLAIMS_MAX


class Caller:
    """The identity of a thread or task in one context."""

    __slots__ = ("runner",)

    def __init__(self, runner: object) -> None:
        # Weak, because a task refers to its context, which refers to this.
        self.runner = weakref.ref(runner)


_caller: ContextVar[Caller | None] = ContextVar("raftlock caller", default=None)


def current_caller() -> Caller:
    """Return the caller's identity.

    The context alone would not do, since child tasks inherit it. Nor would the thread alone: web
    frameworks enter a context manager on a pool's thread, and then give that thread other requests,
    each in a context of its own.
    """
    loop = asyncio._get_running_loop()
    runner = (loop and asyncio.current_task(loop)) or threading.current_thread()
    caller = _caller.get()
    if caller is None or caller.runner() is not runner:
        _caller.set(caller := Caller(runner))
    return caller


class _Inside:
    """The locks of one caller."""

    __slots__ = ("blocks", "by_name")

    def __init__(self) -> None:
        self.blocks: dict[Handle, None] = {}
        """Those of its blocks, outermost first."""
        self.by_name: dict[str, list[Lock]] = {}
        """Those of its blocks, and the results of `acquire(reentrant=True)`."""


class Nesting:
    """The open blocks of one client. Only its event loop uses it."""

    def __init__(self) -> None:
        self._inside: dict[Caller, _Inside] = {}
        self._callers: dict[Handle, Caller] = {}

    def enter(self, caller: Caller, lock: Lock, terms: Terms) -> None:
        """Record a new grant, if it is that of a block or may be re-entered."""
        if not (terms.in_block or terms.reentrant):
            return
        handle = lock.handle
        self._callers[handle] = caller
        if (inside := self._inside.get(caller)) is None:
            inside = self._inside[caller] = _Inside()
        for resource, _, _ in handle.claims:
            inside.by_name.setdefault(resource, []).append(lock)
        if terms.in_block:
            inside.blocks[handle] = None
        else:
            # No block will end, and a lost lock need not be released.
            lock.on_lost(lambda lost: self.leave(lost.handle))

    def leave(self, handle: Handle) -> None:
        """Forget a grant, if it was recorded."""
        if (caller := self._callers.pop(handle, None)) is None:
            return
        inside = self._inside[caller]
        inside.blocks.pop(handle, None)
        for resource, _, _ in handle.claims:
            locks = inside.by_name[resource]
            if len(locks) == 1:
                del inside.by_name[resource]
            else:
                locks[:] = [lock for lock in locks if lock.handle is not handle]
        if not inside.by_name:
            del self._inside[caller]

    def holding(self, caller: Caller, channel: object) -> tuple[tuple[str, int], ...]:
        """Return the grants of the caller's blocks on one shard: the innermost, if there are too many."""
        if (inside := self._inside.get(caller)) is None:
            return ()
        here = (h for h in reversed(inside.blocks) if h.channel is channel)
        held = (h for h in here if h.state is HandleState.HELD and not h.frozen)
        return tuple((h.resource, h.token) for h in islice(held, CLAIMS_MAX))

    def settle(self, caller: Caller, terms: Terms, owner: str) -> Lock | AcquireResult | None:
        """Return the lock to re-enter, a certain deadlock, or None if the cluster must be asked."""
        if (inside := self._inside.get(caller)) is None:
            return None
        if terms.reentrant:
            # A lost lock is re-entered too, to raise LockLost: a new grant would hide the gap.
            for lock in inside.by_name.get(terms.claims[0][0], ()):
                if _covers(lock.handle.claims, terms.claims):
                    return lock
        if terms.wait_ms == 0 and not (terms.in_block or terms.reentrant):
            # `acquire` without a wait only asks whether the name is free.
            return None
        for resource, weight, limit in terms.claims:
            locks = inside.by_name.get(resource, ())
            own = [lock.handle for lock in locks if lock.handle in inside.blocks and lock.held]
            if own and not _fits(own, resource, weight, limit):
                covered = any(_covers(handle.claims, terms.claims) for handle in own)
                advice = " in an enclosing block; " + (
                    "pass reentrant=True to enter it again"
                    if covered
                    else "a held lock cannot be upgraded or extended, so ask for everything at once"
                )
                return deadlocked([Wait(resource, owner, own[0].owner, own[0].token)], advice)
        return None


def _fits(holders: list[Handle], resource: str, weight: int, limit: int) -> bool:
    """Return whether a claim would fit if these were the only holders (P1)."""
    claims = [claim for handle in holders for claim in handle.claims if claim[0] == resource]
    total = weight + sum(claim[1] for claim in claims)
    return all(total <= stated for stated in (limit, *(claim[2] for claim in claims)) if stated)


def _covers(held: Claims, wanted: Claims) -> bool:
    """Return whether a grant keeps out everybody whom the wanted claims would keep out."""
    have = {resource: (weight, limit) for resource, weight, limit in held}
    for resource, weight, limit in wanted:
        if resource not in have:
            return False
        own_weight, own_limit = have[resource]
        alone = own_weight == own_limit
        if not (alone or (weight <= own_weight and (not limit or 0 < own_limit <= limit))):
            return False
    return True
