"""Cycles of waits (P6): the leader's search for one, and the check of it when it is applied.

A waiter waits for another in two ways, and both are certain: the other is ahead in one of its queues,
or the other's caller keeps a grant that alone leaves no room for it. New waiters join at the end of
their queues, so only one that holds grants can close a cycle, and it is then the cycle's youngest.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import takewhile

from raftlock.locks.granting import fits
from raftlock.locks.model import ClaimWaiter, Grant, Queued, Waiter, claim_on
from raftlock.locks.state import State
from raftlock.locks.store.holders import NO_LIMIT, Load
from raftlock_wire import limits
from raftlock_wire.cycles import Wait
from raftlock_wire.messages import GrantState
from raftlock_wire.requests import Edge

SEARCH_STEPS_MAX = 2_000
"""Waiters and resources that one search looks at. A deadlock beyond that ends by its timeouts."""


def held_by_session(
    state: State, session_id: int, named: Iterable[tuple[str, int]]
) -> tuple[tuple[str, int], ...]:
    """Return those of the named grants that count: the session's own, unless they are ending."""
    return tuple(
        (resource, token) for resource, token in named if _held(state, session_id, resource, token)
    )


def _held(state: State, session_id: int, resource: str, token: int) -> Grant | None:
    grant = state.lookup(resource, token)
    if grant is None or grant.token != token or grant.session != session_id:
        return None
    return None if grant.state is GrantState.ENDING else grant


def _grants_of(state: State, waiter: Waiter) -> list[Grant]:
    """Return the grants that a waiter has named, and that still count."""
    named = waiter.holding if type(waiter) is ClaimWaiter else ()
    return [grant for pair in named if (grant := _held(state, waiter.session, *pair))]


def _blocks(grant: Grant, waiter: Waiter, resource: str) -> bool:
    """Return whether a grant alone keeps a waiter's claim on a resource from fitting."""
    held, asked = claim_on(resource, grant), claim_on(resource, waiter)
    return bool(held and asked and not fits(asked, Load(held.weight, held.limit or NO_LIMIT)))


def confirm(state: State, edges: Sequence[Edge]) -> tuple[Wait, ...]:
    """Return the cycle that these edges make, or nothing if one of them does not hold."""
    found = [state.waiting(edge.session, edge.slot, edge.n) for edge in edges]
    waiters = [waiter for waiter in found if waiter is not None]
    if len(waiters) < len(edges):
        return ()
    steps = list(zip(edges, waiters, waiters[1:] + waiters[:1], strict=True))
    if not all(_holds(state, *step) for step in steps):
        return ()
    return tuple(Wait(e.resource, waiter.owner, other.owner, e.token) for e, waiter, other in steps)


def _holds(state: State, edge: Edge, waiter: Waiter, other: Waiter) -> bool:
    if edge.token:
        named = [grant for grant in _grants_of(state, other) if grant.token == edge.token]
        return bool(named) and _blocks(named[0], waiter, edge.resource)
    if not (claim_on(edge.resource, waiter) and claim_on(edge.resource, other)):
        return False
    queue = state.queues.by_resource[edge.resource]
    return queue.position(other) < queue.position(waiter)


class Search:
    """A breadth-first search from one waiter, backwards: who waits for it, and who for those.

    Younger waiters are left out, because a cycle with one of them is found by that one's search.
    """

    def __init__(self, state: State, origin: Waiter) -> None:
        self._state = state
        self._origin = origin
        self.steps = 0

    def cycle(self) -> tuple[Edge, ...]:
        """Return a cycle that begins with the origin, or nothing."""
        origin = self._origin
        paths: deque[tuple[Waiter, tuple[Edge, ...]]] = deque([(origin, ())])
        seen = {(origin.session, origin.slot)}
        while paths and self.steps < SEARCH_STEPS_MAX:
            awaited, path = paths.popleft()
            for waiter, resource, token in self._waiting_for(awaited):
                longer = (Edge(waiter.session, waiter.slot, waiter.n, resource, token), *path)
                if waiter is origin:
                    return longer
                key = waiter.session, waiter.slot
                if key not in seen and len(longer) < limits.CYCLE_WAITERS_MAX:
                    seen.add(key)
                    paths.append((waiter, longer))
        return ()

    def _waiting_for(self, awaited: Waiter) -> Iterator[tuple[Waiter, str, int]]:
        """Yield (waiter, resource, token) of the edges that lead to a waiter."""
        queues = self._state.queues.by_resource
        held = [(g, c.resource) for g in _grants_of(self._state, awaited) for c in g.claims]
        named = len(awaited.holding) if type(awaited) is ClaimWaiter else 0
        self.steps += max(len(held), named) + len(awaited.claims)
        # The origin comes first, since it is last in queues that may be too long to go through.
        for grant, resource in held:
            if _blocks(grant, self._origin, resource):
                yield self._origin, resource, grant.token
        for grant, resource in held:
            for waiter in self._live(queues.get(resource, ())):
                if _blocks(grant, waiter, resource):
                    yield waiter, resource, grant.token
        for claim in awaited.claims:
            for waiter in self._live(queues[claim.resource].behind(awaited)):
                # A plain waiter holds nothing, and those behind it are behind this one too.
                if type(waiter) is ClaimWaiter:
                    yield waiter, claim.resource, 0

    def _live(self, queue: Iterable[Queued]) -> Iterator[Waiter]:
        for queued in takewhile(lambda one: one.wall_us <= self._origin.wall_us, queue):
            self.steps += 1
            if self.steps >= SEARCH_STEPS_MAX:
                return
            if queued.session not in self._state.sessions.ending:
                yield self._state.waiter(queued)
