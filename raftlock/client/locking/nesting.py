"""Which `with` blocks a thread or task is inside, for re-entry and deadlock detection (P6)."""

import asyncio
import threading
import weakref
from contextvars import ContextVar
from itertools import islice
from typing import NamedTuple

from raftlock.client.core.handles import Claims, Handle, HandleState
from raftlock.client.core.results import AcquireResult, deadlocked
from raftlock.client.locking.generators import Generators, is_at_yield, running_generators
from raftlock.client.locking.lock import Lock
from raftlock.client.locking.terms import Terms
from raftlock_wire.cycles import Wait
from raftlock_wire.limits import CLAIMS_MAX


class _Identity:
    """The identity of a thread or task in one context."""

    __slots__ = ("runner",)

    def __init__(self, runner: object) -> None:
        # Weak, because a task refers to its context, which refers to this.
        self.runner = weakref.ref(runner)


class Caller(NamedTuple):
    """Who asks for a lock, and in which generators."""

    identity: _Identity
    generators: Generators

    def given(self, lock: Lock, terms: Terms) -> Lock:
        """Return a new lock, whose block counts as running from now on."""
        if terms.in_block:
            lock.begin_block(self.generators)
        return lock

    def is_inside(self, lock: Lock) -> bool:
        """Return whether a block of its lock cannot end before its call does. A paused generator's can."""
        return any(not around or around[0] in self.generators for around in lock.running_blocks)

    def may_reenter(self, lock: Lock) -> bool:
        """Return False if another thread or task is running the generator that its lock's block is in."""
        innermost = (around[0] for around in lock.running_blocks if around)
        return all(each in self.generators or is_at_yield(each) for each in innermost)


_identity: ContextVar[_Identity | None] = ContextVar("raftlock caller", default=None)


def current_caller(terms: Terms) -> Caller:
    """Return the caller of an acquire.

    The context alone would not identify it, since child tasks inherit it. Nor would the thread alone: web
    frameworks enter a context manager on a pool's thread, and then give that thread other requests,
    each in a context of its own.
    """
    loop = asyncio._get_running_loop()
    runner = (loop and asyncio.current_task(loop)) or threading.current_thread()
    identity = _identity.get()
    if identity is None or identity.runner() is not runner:
        _identity.set(identity := _Identity(runner))
    return Caller(identity, () if _only_asks(terms) else running_generators())


def _only_asks(terms: Terms) -> bool:
    """Return whether it is an `acquire` without a wait, to which enclosing blocks mean nothing."""
    return terms.wait_ms == 0 and not (terms.in_block or terms.reentrant)


class _Inside:
    """The locks of one caller."""

    __slots__ = ("blocks", "by_name")

    def __init__(self) -> None:
        self.blocks: dict[Lock, None] = {}
        """Those of its blocks, outermost first."""
        self.by_name: dict[str, list[Lock]] = {}
        """Those of its blocks, and the results of `acquire(reentrant=True)`."""


class Nesting:
    """The open blocks of one client. Only its event loop uses it."""

    def __init__(self) -> None:
        self._inside: dict[_Identity, _Inside] = {}
        self._grants: dict[Handle, tuple[_Identity, Lock]] = {}

    def enter(self, caller: Caller, lock: Lock, terms: Terms) -> None:
        """Record a new grant, if it is that of a block or may be re-entered."""
        if not (terms.in_block or terms.reentrant):
            return
        handle = lock.handle
        self._grants[handle] = caller.identity, lock
        if (inside := self._inside.get(caller.identity)) is None:
            inside = self._inside[caller.identity] = _Inside()
        for resource, _, _ in handle.claims:
            inside.by_name.setdefault(resource, []).append(lock)
        if terms.in_block:
            inside.blocks[lock] = None
        else:
            # No block will end, and a lost lock need not be released.
            lock.on_lost(lambda lost: self.leave(lost.handle))

    def leave(self, handle: Handle) -> None:
        """Forget a grant that is over, if it was recorded, and tell what has re-entered it."""
        if (grant := self._grants.pop(handle, None)) is None:
            return
        identity, outer = grant
        inside = self._inside[identity]
        inside.blocks.pop(outer, None)
        for resource, _, _ in handle.claims:
            locks = inside.by_name[resource]
            if len(locks) == 1:
                del inside.by_name[resource]
            else:
                locks[:] = [lock for lock in locks if lock.handle is not handle]
        if not inside.by_name:
            del self._inside[identity]
        outer.end_reentries("the lock that it re-entered was released")

    def holding(self, caller: Caller, channel: object) -> tuple[tuple[str, int], ...]:
        """Return the grants of the caller's blocks on one shard: the innermost, if there are too many."""
        if (inside := self._inside.get(caller.identity)) is None:
            return ()
        around = (lock.handle for lock in reversed(inside.blocks) if caller.is_inside(lock))
        here = (h for h in around if h.channel is channel)
        held = (h for h in here if h.state is HandleState.HELD and not h.frozen)
        return tuple((h.resource, h.token) for h in islice(held, CLAIMS_MAX))

    def settle(self, caller: Caller, terms: Terms, owner: str) -> Lock | AcquireResult | None:
        """Return the lock to re-enter, a certain deadlock, or None if the cluster must be asked."""
        if (inside := self._inside.get(caller.identity)) is None or _only_asks(terms):
            return None
        if terms.reentrant:
            # A lost lock is re-entered too, to raise LockLost: a new grant would hide the gap.
            for lock in inside.by_name.get(terms.claims[0][0], ()):
                if _covers(lock.handle.claims, terms.claims) and caller.may_reenter(lock):
                    return lock
        for resource, weight, limit in terms.claims:
            locks = inside.by_name.get(resource, ())
            around = (lock for lock in locks if lock in inside.blocks and caller.is_inside(lock))
            own = [lock.handle for lock in around if lock.is_granted]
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
