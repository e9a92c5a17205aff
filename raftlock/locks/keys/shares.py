"""How principals share the limits of the key space, so that none can use them up for the others."""

from collections import Counter


class Shares:
    """How much each principal has of one thing."""

    def __init__(self) -> None:
        self.total = 0
        self._own: Counter[str] = Counter()

    def add(self, principal: str, amount: int) -> None:
        """Count what a principal gains, or with a negative amount, what it gives up."""
        self.total += amount
        self._own[principal] += amount
        if not self._own[principal]:
            del self._own[principal]

    def room(self, principal: str, limit: int) -> int:
        """Return how much more a principal may have. Its share is the limit less half of the others'.

        So one alone can have the whole limit, the next one half of it, and all stay below twice it.
        """
        own = self._own[principal]
        return limit - (self.total - own + 1) // 2 - own
