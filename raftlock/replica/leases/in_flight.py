"""Logged commands that are accepted but not applied yet, and which renewals wait for them (L3)."""

from bisect import bisect_left, insort
from collections.abc import Collection, Iterable

from raftlock.locks import LockTable
from raftlock_wire.requests import ChangeMetadata, ChangeTtl, LeaseRequest, Release


def can_affect_lease(table: LockTable, principal: str, command: LeaseRequest) -> bool:
    """Return whether apply may still accept a command on a lease.

    Tokens are consecutive and easy to guess, so a token alone ties no command to a lease. A grant's
    name and principal never change, and its rev only moves to the index of a later entry, so what is
    ruled out here stays ruled out.
    """
    grant = table.lookup(command.resource, command.token)
    if grant is None or grant.token != command.token:
        return False
    if isinstance(command, ChangeTtl | ChangeMetadata | Release) and grant.principal != principal:
        return False
    if isinstance(command, ChangeTtl):
        return command.rev == grant.rev or command.rev > table.applied_index
    return True


class InFlight:
    """Commands by key: the token of a lease, or the negated id of a session."""

    def __init__(self) -> None:
        self._expires: dict[int, int] = {}
        """How many Expires each key has in flight."""
        self._receipts: dict[int, list[int]] = {}
        """When each of the other commands on a lease was received, in ascending order."""

    def __len__(self) -> int:
        return len(self._expires) + sum(key not in self._expires for key in self._receipts)

    def __contains__(self, key: int) -> bool:
        return key in self._expires or key in self._receipts

    def among(self, tokens: Collection[int]) -> set[int]:
        """Return those of these tokens that have a command in flight."""
        found: set[int] = set()
        for keys in (self._expires.keys(), self._receipts.keys()):
            if keys:
                found |= keys & tokens
        return found

    def holds_back(self, token: int, receipt_us: int) -> bool:
        """Return whether a renewal must wait: for an Expire, or for a command received no later."""
        receipts = self._receipts.get(token)
        return token in self._expires or (receipts is not None and receipts[0] <= receipt_us)

    def add(self, token: int, receipt_us: int) -> None:
        """Note a change of TTL, a force-release or a logged renewal."""
        insort(self._receipts.setdefault(token, []), receipt_us)

    def remove(self, token: int, receipt_us: int) -> None:
        """Forget such a command once it is applied, which need not happen in the order of receipt."""
        receipts = self._receipts[token]
        del receipts[bisect_left(receipts, receipt_us)]
        if not receipts:
            del self._receipts[token]

    def add_expires(self, keys: Iterable[int]) -> None:
        """Note an Expire for each key."""
        expires = self._expires
        for key in keys:
            expires[key] = expires.get(key, 0) + 1

    def remove_expires(self, keys: Iterable[int]) -> None:
        """Forget an Expire for each key."""
        expires = self._expires
        for key in keys:
            if (count := expires.pop(key, 0)) > 1:
                expires[key] = count - 1
