"""The connections whose token was accepted, indexed so that the ended ones are found without a scan."""

from itertools import chain, islice, takewhile

from sortedcontainers import SortedList

from raftlock.server.identity.key_ring import Key
from raftlock.server.identity.verifier import Verified


class Admitted:
    """A token ends when it expires, or when its key is no longer trusted."""

    def __init__(self) -> None:
        self.tokens: dict[int, Verified] = {}
        """By connection."""
        self._by_expiry: SortedList[tuple[float, int]] = SortedList()
        self._by_key: dict[Key, dict[int, None]] = {}

    def add(self, conn_id: int, verified: Verified) -> None:
        """Admit a new connection."""
        self.tokens[conn_id] = verified
        self._by_expiry.add((verified.expires_s, conn_id))
        self._by_key.setdefault(verified.key, {})[conn_id] = None

    def discard(self, conn_id: int) -> None:
        """Forget a connection, if it was admitted."""
        if (verified := self.tokens.pop(conn_id, None)) is not None:
            self._by_expiry.remove((verified.expires_s, conn_id))
            del self._by_key[verified.key][conn_id]
            if not self._by_key[verified.key]:
                del self._by_key[verified.key]

    def ended(self, now_s: float, count_max: int) -> dict[int, Verified]:
        """Return some of the connections whose token has ended by this Unix time."""
        revoked = (
            conn_id for key, ids in self._by_key.items() if not key.trusted for conn_id in ids
        )
        expired = (
            conn_id for _, conn_id in takewhile(lambda one: one[0] <= now_s, self._by_expiry)
        )
        return {one: self.tokens[one] for one in islice(chain(revoked, expired), count_max)}
