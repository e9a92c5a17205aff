"""What a leader has read in the table of the leases that it renews without the log, by token.

It owns that copy. Each grant that apply changes or ends must be forgotten here before the next renewal is looked at.

A name leads to any place in a large table, which no cache holds, and a packed grant has to be decoded. Tokens that are renewed
together were nearly always granted together, and lie side by side in a dict (bench/PROFILE.md).
"""

from collections.abc import Sequence
from itertools import repeat
from typing import Any

from raftlock.locks import LockTable, OwnLease, Terms, own_leases
from raftlock.server.key_ranges import KeyRanges

NOT_KNOWN: OwnLease = ("", Terms(0, 0, ""))
"""Stands for a token that is no such lease. No resource has an empty name."""


class KnownLeases:
    """Leases of the class OWN, from their first renewal in a large request until the log touches them."""

    def __init__(self) -> None:
        self._leases: KeyRanges[OwnLease] = KeyRanges()
        self.changes = 0
        """Grows whenever a lease is forgotten: while it stays the same, all are as they were."""

    def __len__(self) -> int:
        return len(self._leases)

    def get_all(self, tokens: Sequence[int]) -> list[OwnLease]:
        """Return what is known of each token."""
        return list(map(dict.get, self._leases.of_all(tokens), tokens, repeat(NOT_KNOWN)))

    def learn(self, table: LockTable, asked: Sequence[tuple[str, int]]) -> None:
        """Look into the table for those of these (resource, token) that are not known."""
        leases = self.get_all([token for _, token in asked])
        new = [pair for pair, lease in zip(asked, leases, strict=True) if lease is NOT_KNOWN]
        self._leases.update(own_leases(table, new))

    def columns(self, tokens: Sequence[int]) -> tuple[tuple[str, ...], tuple[Terms, ...]]:
        """Return the resources and the terms that `get_all` gives for one token or more."""
        resources, terms = zip(*self.get_all(tokens), strict=True)
        return resources, terms

    def forget(self, tokens: Sequence[int]) -> None:
        """Forget grants that were changed, or are over."""
        if any(self._leases.dicts):
            known = list(map(dict.pop, self._leases.of_all(tokens), tokens, repeat(None)))
            self.changes += any(known)

    def tidy(self) -> None:
        """Keep its containers small."""
        self._leases.balance()

    def parts(self) -> list[Any]:
        """Return the containers that it is made of."""
        return self._leases.dicts
