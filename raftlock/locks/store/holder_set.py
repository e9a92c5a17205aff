"""An index of a resource that has many holders, so that no command or read goes through them all.

It is derived from the grants and the sessions, and is not part of the replicated state.
"""

from collections.abc import Iterable, Iterator
from itertools import islice

from sortedcontainers import SortedList

from raftlock.locks.model import Grant
from raftlock.locks.store.sessions import Sessions


class HolderSet:
    """The holders' tokens in order, and the sessions that some of them live with."""

    __slots__ = ("_bound", "_end_count", "_ended", "_tokens", "orphans_until")

    def __init__(self, grants: Iterable[Grant]) -> None:
        self._tokens: SortedList | None = None
        """Made by the first seek, since keeping it costs each grant a tenth more."""
        self.orphans_until = 0
        """Every holder up to this token is known to be an orphan, which it then stays."""
        self._bound: dict[int, int] = {}
        """By session: how many of the holders live with it."""
        self._ended: set[int] = set()
        """Those of these sessions that had ended when `Sessions.end_count` was `_end_count`."""
        self._end_count: int | None = None
        for grant in grants:
            self.add(grant)

    def add(self, grant: Grant) -> None:
        """Add a holder."""
        if self._tokens is not None:
            self._tokens.add(grant.token)
        if not grant.ttl_ms:
            self._bound[grant.session] = self._bound.get(grant.session, 0) + 1

    def remove(self, grant: Grant) -> None:
        """Remove a holder."""
        if self._tokens is not None:
            self._tokens.remove(grant.token)
        if not grant.ttl_ms:
            self._bound[grant.session] -= 1
            if not self._bound[grant.session]:
                del self._bound[grant.session]
                self._ended.discard(grant.session)

    def after(self, token: int, tokens: Iterable[int]) -> Iterator[int]:
        """Iterate over the tokens above one. `tokens` are all of them."""
        if self._tokens is None:
            self._tokens = SortedList(tokens)
        later: Iterator[int] = self._tokens.irange(token + 1)
        return later

    def has_orphans(self, sessions: Sessions) -> bool:
        """Return whether a holder has ended with its session. Each end is looked at only once."""
        ending = sessions.ending
        unseen = len(ending) if self._end_count is None else sessions.end_count - self._end_count
        if unseen < len(self._bound):
            self._ended.update(filter(self._bound.__contains__, islice(reversed(ending), unseen)))
        else:
            self._ended.update(filter(ending.__contains__, self._bound))
        self._end_count = sessions.end_count
        return bool(self._ended)
