"""The deadlines of locks, where leases that were renewed together share one timer.

A client that holds many leases sends the same renew request again and again. While no member has
left its group, that request is one timer write and touches no member: a million per-lease records
do not fit the CPU cache, so each would be a miss.

A group caches what the table says of its members. So every grant that apply changes must be set
apart, and every grant that it ends disarmed, before the next renewal is handled.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple, cast

from raftlock.locks import OwnLease, Terms
from raftlock.replica.leases.timers import NEVER_US, Drain, Timers

REQUESTS_MAX = 32_768
"""How many requests are remembered. A larger dict would stall the event loop when it grows."""


class KnownRequest(NamedTuple):
    """A renew request that names all members of a group and nothing else, in columns."""

    encoded: bytes
    """Its array of leases, as on the wire."""
    tokens: Sequence[int]
    terms: Sequence[Terms]
    runs: Sequence[tuple[Terms, int]]
    """The same terms, run-length encoded."""
    counted: Sequence[int]
    """The tokens whose renewals are counted for the audit."""


class RenewalGroup:
    """Leases of one TTL, last renewed by the same unlogged request. Members leave, but none joins."""

    __slots__ = ("capacity", "is_intact", "key", "members", "request")

    def __init__(self, key: int, members: dict[int, OwnLease]) -> None:
        self.key = key
        """The key of its timer, which is negative so that it is no token."""
        self.members = members
        self.capacity = len(members)
        """How many members that dict was built for."""
        self.is_intact = True
        """Whether no member has left, so that each is as it was when the group was formed."""
        self.request: KnownRequest | None = None
        """The request that formed it, while it is intact."""


class LockTimers:
    """Deadlines by token. A lease behaves the same whether it is armed alone or in a group.

    The item of a lease that is armed alone is its resource. The item of a member is its group, and
    its own deadline is NEVER_US. Groups are timers of the same `Timers`, so that one schedule
    orders them all.
    """

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        """Forget everything, without touching what `parts` returned."""
        self._timers: Timers[str | RenewalGroup] = Timers()
        self._group_count = 0
        self._last_key = 0
        self.requests: dict[bytes, RenewalGroup] = {}
        """The groups whose request is remembered, by its encoding."""

    # reading

    def __len__(self) -> int:
        return len(self._timers) - self._group_count

    def __contains__(self, token: int) -> bool:
        return token in self._timers

    def get(self, token: int) -> int | None:
        """Return the deadline of a lease, or None if it is not armed."""
        return self._timers.get(self._key_of(token))

    def items(self) -> Iterator[tuple[int, int]]:
        """Iterate over the armed tokens and their deadlines, in no particular order."""
        for key, deadline_us in self._timers.items():
            if key < 0:
                group = self._timers.item(key)
                assert isinstance(group, RenewalGroup)
                yield from dict.fromkeys(group.members, deadline_us).items()
            elif deadline_us != NEVER_US:
                yield key, deadline_us

    def latest_us(self, tokens: Iterable[int]) -> int:
        """Return the latest deadline of these tokens, or 0 if none is armed."""
        keys = set(map(self._key_of, tokens))
        return max(filter(None, map(self._timers.get, keys)), default=0)

    def known(self, tokens: Sequence[int]) -> list[OwnLease | None]:
        """Return the resource and terms of each token that is in a group, and None for the others."""
        return [
            item.members.get(token) if isinstance(item, RenewalGroup) else None
            for token, item in zip(tokens, map(self._timers.item, tokens), strict=True)
        ]

    def _key_of(self, token: int) -> int:
        """Return the key of the timer that holds a lease's deadline."""
        item = self._timers.item(token) if self._group_count else None
        return item.key if isinstance(item, RenewalGroup) else token

    @property
    def dead(self) -> int:
        """Return how many tombstones the timers hold."""
        return self._timers.dead

    # single leases

    def arm(self, token: int, resource: str, deadline_us: int) -> None:
        """Give a lease a deadline of its own, whatever it had before."""
        self._leave(token, self._timers.arm(token, resource, deadline_us))

    def arm_new(
        self, tokens: Sequence[int], resources: Sequence[str], deadlines: Sequence[int]
    ) -> None:
        """Arm ascending tokens that have just been granted."""
        self._timers.arm_new(tokens, resources, deadlines)

    def extend(self, token: int, deadline_us: int) -> bool:
        """Move the deadline of a lease, but never backwards. Return whether it is armed."""
        self.set_apart(token)
        return self._timers.extend(token, deadline_us)

    def set_apart(self, token: int) -> None:
        """Take a lease out of its group, which forgets its terms. It keeps its deadline."""
        group = self._timers.item(token) if self._group_count else None
        if isinstance(group, RenewalGroup):
            (resource, _), deadline_us = group.members[token], self._timers.get(group.key)
            assert deadline_us is not None
            self.arm(token, resource, deadline_us)

    def disarm_all(self, tokens: Iterable[int]) -> None:
        """Forget these leases, as far as they are armed."""
        removed = self._timers.disarm_all(tokens)
        if self._group_count:
            for token, item in removed.items():
                self._leave(token, item)

    # groups

    def gather(self, members: dict[int, OwnLease], deadline_us: int) -> RenewalGroup:
        """Form a group of one or more leases, however they were armed before."""
        self._last_key -= 1
        self._group_count += 1
        group = RenewalGroup(self._last_key, members)
        self._timers.arm(group.key, group, deadline_us)
        for token in members:
            self._leave(token, self._timers.arm(token, group, NEVER_US))
        return group

    def remember(self, group: RenewalGroup, request: KnownRequest) -> None:
        """Keep the request that has just formed a group, if there is room."""
        if len(self.requests) < REQUESTS_MAX:
            group.request = request
            self.requests[request.encoded] = group

    def extend_group(self, group: RenewalGroup, deadline_us: int) -> None:
        """Extend every member, with one write."""
        self._timers.extend(group.key, deadline_us)

    def _leave(self, token: int, previous: str | RenewalGroup | None) -> None:
        """Remove a token from the group that was its item until now, if it was in one."""
        if isinstance(previous, RenewalGroup):
            del previous.members[token]
            self._shrink(previous)

    def _shrink(self, group: RenewalGroup) -> None:
        if group.request is not None:
            del self.requests[group.request.encoded]
        group.is_intact, group.request = False, None
        # A dict never shrinks: one remaining member would keep the memory of a thousand.
        if 2 * len(group.members) < group.capacity:
            group.members = dict(group.members.items())
            group.capacity = len(group.members)
        if not group.members:
            self._timers.disarm(group.key)
            self._group_count -= 1

    # expiry

    def next_us(self) -> int | None:
        """Return a time before which nothing is due, or None if nothing ever is."""
        return self._timers.next_us()

    @property
    def behind(self) -> bool:
        """Return whether the last `iter_due` ran out of its slice."""
        return self._timers.behind

    def iter_due(self, now_us: int) -> Iterator[dict[int, str]]:
        """Iterate over batches of due tokens with their resources, as `Timers.iter_due` does."""
        for due in self._timers.iter_due(now_us):
            # A page holds either tokens or the negative keys of groups.
            if next(iter(due)) >= 0:
                yield cast("dict[int, str]", due)
                continue
            for group in cast("dict[int, RenewalGroup]", due).values():
                yield {token: resource for token, (resource, _) in group.members.items()}

    def parts(self) -> list[Any]:
        """Return the contents for DeferredFree. Call `clear` before they are freed."""
        schedule, items = self._timers.parts()
        # The requests are last, so they go first, while the timers still keep their groups alive.
        return [schedule, Drain(_pop_members(items.steps), 2 * len(items)), self.requests]


def _pop_members(items: Iterable[object]) -> Iterator[object]:
    """Step through the items, and empty each group on the way: it would free all members at once."""
    for item in items:
        if isinstance(item, RenewalGroup):
            item.request = None
            while item.members:
                yield item.members.popitem()
        yield item
