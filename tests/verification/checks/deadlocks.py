"""Decides who is deadlocked, by methods that share nothing with the leader's search (P6)."""

from tests.verification.checks.claims import Asked, Holdings, Key, fit


def stuck(holdings: Holdings) -> set[Key]:
    """Return the waiters that only a timeout can help, even if everybody else finishes.

    This is a reduction, not a search for cycles: assume that all are stuck, and strike out whoever
    could be served beside the grants that the remaining ones keep.
    """
    left = {key: asked for key, asked in holdings.waiters.items() if holdings.is_waiting(key)}
    while True:
        kept = {token for asked in left.values() for token in _kept(holdings, asked)}
        served = [
            key
            for key, asked in left.items()
            if all(holdings.fits(claim, kept) for claim in asked.claims.values())
            and not any(other.key in left for other in holdings.ahead_of(asked))
        ]
        if not served:
            return set(left)
        for key in served:
            del left[key]


def on_certain_cycles(holdings: Holdings) -> list[Key]:
    """Return the waiters that name a grant and lie on a cycle of certain edges.

    The leader must break such a cycle.
    """
    waiters = [asked for key, asked in holdings.waiters.items() if holdings.is_waiting(key)]
    kept = [(token, asked.key) for asked in waiters for token in _kept(holdings, asked)]
    if not kept:
        return []
    waits_for = {
        asked.key: {other.key for other in holdings.ahead_of(asked)}
        | {keeper for token, keeper in kept if _alone_blocks(holdings.grants[token], asked)}
        for asked in waiters
    }
    keepers = dict.fromkeys(keeper for _, keeper in kept)
    return [key for key in keepers if key in _reachable(waits_for, key)]


def _kept(holdings: Holdings, waiter: Asked) -> list[int]:
    """Return the grants that a waiter has named, and that count."""
    return [
        token
        for token in waiter.holding
        if holdings.is_held(token)
        and token not in holdings.ending
        and holdings.grants[token].key[0] == waiter.key[0]
    ]


def _alone_blocks(grant: Asked, waiter: Asked) -> bool:
    shared = grant.claims.keys() & waiter.claims.keys()
    return not all(fit([grant.claims[name], waiter.claims[name]]) for name in shared)


def _reachable(waits_for: dict[Key, set[Key]], start: Key) -> set[Key]:
    found: set[Key] = set()
    frontier = [start]
    while frontier:
        new = waits_for.get(frontier.pop(), set()) - found
        found |= new
        frontier.extend(new)
    return found
