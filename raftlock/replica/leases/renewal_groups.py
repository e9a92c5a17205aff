"""The deadlines of locks, of which those that were renewed together share one.

It owns who is in which cohort, and what the leader has read of each member in the table. Each grant that apply changes must
be set apart here, and each that it ends disarmed, before the next renewal is looked at.

A holder of many leases sends the same request again and again. While no member has left, that is one write to one timer, and
nothing that the leader keeps of a single lease is touched: a million such records do not fit the CPU cache, so each would be a miss.
"""

from collections.abc import Collection, Iterator, Sequence
from itertools import repeat
from typing import Any, NamedTuple

from raftlock.locks import OwnLease, Terms
from raftlock.replica.leases.int_map import ShardedIntMap
from raftlock.replica.leases.timers import Timers

REQUESTS_MAX = 32_768
"""Requests that are kept: one dict of more would stall the loop when it grows."""


class KnownRequest(NamedTuple):
    """A renew request that names all members of a cohort and nothing else, in columns."""

    encoded: bytes
    """Its array of leases."""
    tokens: Sequence[int]
    terms: Sequence[Terms]
    runs: Sequence[tuple[Terms, int]]
    """The same terms, each with how many neighbours share it."""
    counted: Sequence[int]
    """The tokens whose renewals are counted for the audit."""


class RenewalGroup:
    """Leases of the class OWN and of one ttl, whose last renewal was the same request. Members leave, and none joins."""

    __slots__ = ("is_intact", "key", "members", "request", "room")

    def __init__(self, key: int, members: dict[int, OwnLease]) -> None:
        self.key = key
        """Of its timer: below zero, where no token is."""
        self.members = members
        self.room = len(members)
        """For how many members that dict was made."""
        self.is_intact = True
        """Whether no member has left: then each is as it was when the cohort began."""
        self.request: KnownRequest | None = None
        """The one that made it, while it is intact."""


class LockTimers(Timers[str]):
    """Timers by token, with the resource as their item. A token is armed by itself or in one cohort, and fares alike in both."""

    def __init__(self) -> None:
        super().__init__()
        self._of: ShardedIntMap[RenewalGroup] = ShardedIntMap()
        """By the token of each member."""
        self._cohorts: ShardedIntMap[RenewalGroup] = ShardedIntMap()
        """By minus their keys, which grows as tokens do."""
        self._cohort_count = 0
        self._last_key = 0
        self.requests: dict[bytes, RenewalGroup] = {}
        """The cohorts that have a request, by its encoding."""

    # cohorts

    def gather(self, members: dict[int, OwnLease], deadline_us: int) -> RenewalGroup:
        """Make one or more leases a cohort that is due at `deadline_us`, wherever they were armed before."""
        self.disarm_all(members)
        self._last_key -= 1
        cohort = RenewalGroup(self._last_key, members)
        self._cohorts.of(-cohort.key)[-cohort.key] = cohort
        self._cohort_count += 1
        self._of.update(dict.fromkeys(members, cohort))
        super().arm(cohort.key, "", deadline_us)
        return cohort

    def remember(self, cohort: RenewalGroup, request: KnownRequest) -> None:
        """Keep the request that has just made a cohort, if there is room."""
        if len(self.requests) < REQUESTS_MAX:
            cohort.request = request
            self.requests[request.encoded] = cohort

    def extend_cohort(self, cohort: RenewalGroup, deadline_us: int) -> None:
        """Do as `extend` for each member."""
        super().extend(cohort.key, deadline_us)

    def _cohort_of(self, token: int) -> RenewalGroup | None:
        return self._of.of(token).get(token)

    def _cohorts_of(self, tokens: Collection[int]) -> list[RenewalGroup | None]:
        return list(map(dict.get, self._of.of_all(tokens), tokens, repeat(None)))

    def known(self, tokens: Sequence[int]) -> list[OwnLease | None]:
        """Return resource and terms of each token that is in a cohort, and None for the others."""
        pairs = zip(tokens, self._cohorts_of(tokens), strict=True)
        return [None if cohort is None else cohort.members[token] for token, cohort in pairs]

    def latest_us(self, tokens: Collection[int]) -> int:
        """Return the latest deadline of these tokens; 0 if none is armed."""
        pairs = zip(tokens, self._cohorts_of(tokens), strict=True)
        keys = {token if cohort is None else cohort.key for token, cohort in pairs}
        return max(filter(None, map(self.get, keys)), default=0)

    def set_apart(self, tokens: Collection[int]) -> None:
        """Take tokens out of their cohorts, and forget their terms. Each keeps its deadline."""
        if not self._cohort_count:
            return
        for token in tokens:
            cohort = self._cohort_of(token)
            if cohort is not None:
                resource, deadline_us = cohort.members[token][0], self._deadline_us(cohort)
                self._leave((token,))
                super().arm(token, resource, deadline_us)

    def _leave(self, tokens: Collection[int]) -> Collection[int]:
        """Take tokens out of their cohorts, and leave them without a deadline. Return those that were in none."""
        cohorts = list(map(dict.pop, self._of.of_all(tokens), tokens, repeat(None)))
        if not any(cohorts):
            return tokens
        others = []
        for token, cohort in zip(tokens, cohorts, strict=True):
            if cohort is None:
                others.append(token)
            else:
                del cohort.members[token]
        for cohort in dict.fromkeys(cohorts):
            if cohort is not None:
                self._shrink(cohort)
        return others

    def _shrink(self, cohort: RenewalGroup) -> None:
        if cohort.request is not None:
            del self.requests[cohort.request.encoded]
        cohort.is_intact, cohort.request = False, None
        # A dict keeps the room of all that it had: one lease that stays would hold on to that of a thousand.
        if 2 * len(cohort.members) < cohort.room:
            cohort.members = dict(cohort.members.items())
            cohort.room = len(cohort.members)
        if not cohort.members:
            del self._cohorts.of(-cohort.key)[-cohort.key]
            self._cohort_count -= 1
            super().disarm_all((cohort.key,))

    def _deadline_us(self, cohort: RenewalGroup) -> int:
        deadline_us = super().get(cohort.key)
        assert deadline_us is not None
        return deadline_us

    # timers

    def __len__(self) -> int:
        return super().__len__() - self._cohort_count + len(self._of)

    def get(self, key: int) -> int | None:
        """See Timers."""
        cohort = self._cohort_of(key) if self._cohort_count else None
        return super().get(key if cohort is None else cohort.key)

    def items(self) -> Iterator[tuple[int, int]]:
        """See Timers."""
        alone = [(key, deadline_us) for key, deadline_us in super().items() if key >= 0]
        return iter(alone + [(token, self._deadline_us(of)) for token, of in self._of.items()])

    def arm(self, key: int, item: str, deadline_us: int) -> None:
        """See Timers."""
        self.set_apart((key,))
        super().arm(key, item, deadline_us)

    def extend(self, key: int, deadline_us: int) -> bool:
        """See Timers."""
        self.set_apart((key,))
        return super().extend(key, deadline_us)

    def disarm_all(self, keys: Collection[int]) -> None:
        """See Timers."""
        super().disarm_all(self._leave(keys) if self._cohort_count else keys)

    def due(self, now_us: int, count_max: int) -> list[tuple[int, str]]:
        """See Timers. A cohort that is due ends, and its members take its place in the order."""
        found = super().due(now_us, count_max)
        if not (self._cohort_count and found):
            return found
        leases: list[tuple[int, str]] = []
        for key, item in found:
            if key >= 0 or len(leases) >= count_max:
                leases.append((key, item))
                continue
            members = self._cohorts.of(-key)[-key].members
            leases += [(token, resource) for token, (resource, _) in members.items()]
            self._leave(list(members))
        if len(leases) > count_max:
            self.put_back(leases[count_max:])
        return leases[:count_max]

    def tidy(self) -> None:
        """See Timers."""
        super().tidy()
        self._of.balance()
        self._cohorts.balance()

    def parts(self) -> list[Any]:
        """See Timers. What refers to the members comes last, and so is freed before them."""
        members = [cohort.members for _, cohort in self._cohorts.items()]
        return [*super().parts(), *members, self.requests, *self._cohorts.dicts, *self._of.dicts]

    def clear(self) -> None:
        """See Timers."""
        super().clear()
        self._of, self._cohorts = ShardedIntMap(), ShardedIntMap()
        self._cohort_count = self._last_key = 0
        self.requests = {}
