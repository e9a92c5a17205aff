"""Renewals on a leader, from their receipt to their answer (rules L3, L4, L6, L10).

A renewal may wait three times: for its turn, for a logged command on its lease, and, after its
quorum check, for room in a turn to be answered.

`_renew` and `_renewed` handle one lease. The unlogged leases of a large request take the same steps
together, as a group with one timer, and so do those of a link's frame, as a bundle. Property tests
check that all three give the same results.
"""

from bisect import insort
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import groupby
from operator import attrgetter, is_
from typing import NamedTuple, cast

from msgspec.structs import replace

from raftlock.locks import Grant, LockTable, OwnLease, RenewalClass, Terms
from raftlock.locks.queries import own_grants, own_leases, renewal_answer, renewal_class
from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.fair_queue import FairQueue
from raftlock.replica.leader.batcher import Batcher
from raftlock.replica.leader.bundles import Bundle
from raftlock.replica.leader.read_index import (
    GroupRenewal,
    Reads,
    Renewal,
    Renewing,
    RenewItem,
    items_of,
)
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.renewal_groups import KnownRequest
from raftlock.telemetry.counters import Counters
from raftlock_wire import limits
from raftlock_wire.answers import Answer, Forbidden, LeaseAnswer, LeaseForbidden, LeaseState
from raftlock_wire.own import pack_own
from raftlock_wire.requests import LoggedRenew, Renew
from raftlock_wire.status import Status

TOGETHER_MIN = 4
"""The fewest leases of one request and TTL that form a group."""
TOGETHER_SHARE = 4
"""This many leases in a group or a bundle count as one single lease towards the work of a turn."""
GROUP_WORK = 3
"""Forming a group counts as this many single leases, since a request may form hundreds."""
ENCODED_MIN = 64
"""An answer for at least this many leases is joined from encoded parts, and has its own frame."""
_EXTENDING = (RenewalClass.OWN, RenewalClass.OFFER, RenewalClass.LOGGED)
"""Renewals that extend their lease. A tuple, because hashing an enum is slower than comparing."""
_OK = int(Status.OK)
_receipt_us = attrgetter("receipt_us")


class _DeferredRenewal(NamedTuple):
    """A renew request that waits for its turn: one frame may hold 70,000 leases."""

    renewal: Renewal | Bundle
    receipt_us: int
    handled_us: int
    """All input up to this time was handled when it arrived. No later deadline passes it (L3)."""


class Renewals:
    """The renewals of one leadership."""

    def __init__(
        self,
        *,
        leases: Deadlines,
        reads: Reads,
        batcher: Batcher,
        counters: Counters | None,
        forbidden: Callable[[ClientConnection, Answer], None],
        done: Callable[[Renewal, bytes | None], None],
        bundle_done: Callable[[Bundle, Sequence[Answer]], None],
    ) -> None:
        """`done` gets each request once all its leases are answered, with the answer if it is encoded.

        `bundle_done` gets the requests that are answered together.
        Renewals of another principal's lock are reported to `forbidden`, for the audit.
        """
        self.leases = leases
        self._reads = reads
        self._batcher = batcher
        self._counters = counters
        self._forbidden = forbidden
        self._done = done
        self._bundle_done = bundle_done
        self._later: FairQueue[ClientConnection, _DeferredRenewal] = FairQueue()
        self._blocked: dict[int, deque[RenewItem]] = {}
        """Renewals that wait for a logged command, by token, in the order of their receipt."""
        self._confirmed: deque[Renewing] = deque()
        """Renewals that have passed their quorum check, and that no turn had room to answer yet."""
        self._work_left = self._answers_left = 0
        self._handled_us = 0

    # turns

    def resume(self, table: LockTable, now_us: int) -> None:
        """Reset the budgets for a new turn, and continue with what earlier turns had no room for."""
        self._work_left = self._answers_left = limits.TURN_RENEWALS_MAX
        if self._confirmed:
            self.answer_confirmed(table, now_us)
        while self._later.count and self._work_left > 0:
            origin, later = self._later.take(limits.RENEW_ITEMS_MAX)
            self._later.charge(origin, later.renewal.size)
            self._start(table, later.renewal, later.receipt_us)

    @property
    def wants_turn(self) -> bool:
        """Return whether leases wait that this turn had no room for."""
        return bool(self._later.count or self._confirmed)

    def handled_until_us(self, frames_us: int) -> int:
        """Given up to when all frames are handled, return up to when their renewals are (L3)."""
        # A request that is deferred from now on records this time, not the result. Otherwise a queue
        # that is never empty would keep every lease from expiring.
        self._handled_us = frames_us
        if not self._later.count:
            return frames_us
        return min(frames_us, *[later.handled_us for later in self._later.heads()])

    # the receipt

    def admit(self, table: LockTable, renewal: Renewal | Bundle, receipt_us: int) -> None:
        """Take renew requests. `receipt_us` was read after the last input of the turn (L4)."""
        if self._work_left > 0:
            self._start(table, renewal, receipt_us)
        else:
            later = _DeferredRenewal(renewal, receipt_us, self._handled_us)
            self._later.add(renewal.origin, later, limits.RENEW_ITEMS_MAX, renewal.origin.tenant)

    def _start(self, table: LockTable, renewal: Renewal | Bundle, receipt_us: int) -> None:
        if isinstance(renewal, Bundle):
            self._renew_bundle(table, renewal)
            return
        count = len(renewal.items)
        alone: Sequence[int] = range(count)
        if count >= TOGETHER_MIN:
            alone = self._renew_together(table, renewal, receipt_us)
        self._work_left -= len(alone) + (count - len(alone)) // TOGETHER_SHARE
        for position in alone:
            self._renew(table, renewal.lease(position, receipt_us))

    def _renew_bundle(self, table: LockTable, bundle: Bundle) -> None:
        """Extend the requests that name only unlogged, exclusive locks. The others go lease by lease."""
        asked = bundle.leases()
        stored = table.grants.stored([resource for resource, _ in asked])
        grants = own_grants(table, asked, stored)
        waiting = self.leases.in_flight_among([token for _, token in asked])
        # Each None leaves with its request.
        bundle.grants, bundle.stored = cast("list[Grant]", grants), stored
        bundle, others = bundle.split(bundle.may_extend(grants, waiting))
        self._work_left -= _work_of(bundle)
        for grant in bundle.grants:
            self.leases.renew(grant, bundle.receipt_us)
        if bundle.size:
            self._reads.add(bundle)
        if others is not None:
            self._work_left -= others.size
            for item in items_of(replace(others, grants=())):
                self._renew(table, item)

    def _renew_together(self, table: LockTable, renewal: Renewal, receipt_us: int) -> list[int]:
        """Extend the leases of a request that can form groups. Return the positions of the others."""
        if self._renew_again(renewal, receipt_us):
            return []
        tokens = [token for _, token in renewal.request.leases]
        alone = set(range(len(tokens)))
        for ttl_ms, own in self._ordinary(table, renewal, tokens).items():
            if len(own) < TOGETHER_MIN:
                continue
            self._work_left -= GROUP_WORK
            some = [tokens[position] for position in own]
            members = dict(zip(some, own.values(), strict=True))
            group = self.leases.renew_all(members, ttl_ms, receipt_us)
            if group is None:
                continue
            terms = [one for _, one in own.values()]
            if len(own) == len(tokens):
                counted = self.leases.counted_among(some)
                known = KnownRequest(renewal.request.encoded, some, terms, _runs(terms), counted)
                self.leases.locks.remember(group, known)
            self._reads.add(GroupRenewal(renewal, receipt_us, list(own), some, terms, group))
            alone.difference_update(own)
        return sorted(alone)

    def _renew_again(self, renewal: Renewal, receipt_us: int) -> bool:
        """Extend a group, if this request repeats the one that formed it. Return whether it did."""
        group = self.leases.locks.requests.get(renewal.request.encoded)
        if group is None or group.request is None:
            return False
        tokens, terms = group.request.tokens, group.request.terms
        is_theirs = terms[0].principal == renewal.principal
        if not is_theirs or self.leases.in_flight_among(group.members.keys()):
            return False
        self.leases.renew_group(group, terms[0].ttl_ms, receipt_us)
        self._reads.add(GroupRenewal(renewal, receipt_us, range(len(tokens)), tokens, terms, group))
        return True

    def _ordinary(
        self, table: LockTable, renewal: Renewal, tokens: list[int]
    ) -> dict[int, dict[int, OwnLease]]:
        """Return the leases of a request that may join a group, by TTL and position."""
        asked, principal = renewal.request.leases, renewal.principal
        known, waiting = self.leases.locks.known(tokens), self.leases.in_flight_among(tokens)
        # Reading a grant is a cache miss and a decoding, so only leases outside groups are read.
        new = [pair for pair, one in zip(asked, known, strict=True) if one is None]
        read = own_leases(table, new) if new else {}
        by_ttl: defaultdict[int, dict[int, OwnLease]] = defaultdict(dict)
        for position, (resource, token) in enumerate(asked):
            lease = known[position] or read.get(token)
            if lease is not None and token not in waiting:
                name, terms = lease
                if name == resource and terms.principal == principal:
                    by_ttl[terms.ttl_ms][position] = lease
        return by_ttl

    def _renew(self, table: LockTable, item: RenewItem) -> None:
        grant = table.lookup(item.resource, item.token)
        kind = renewal_class(table, grant, item.token)
        rev = 0
        # A renewal that extends nothing must not wait: that would hold back the lease's Expire.
        if kind in _EXTENDING and not _is_foreign(grant, item):
            assert grant is not None
            if self.leases.holds_back(item.token, item.receipt_us):
                insort(self._blocked.setdefault(item.token, deque()), item, key=_receipt_us)
                return
            if kind is not RenewalClass.OWN:
                self.leases.command_begins(item.token, item.receipt_us)
                self._batcher.command(LoggedRenew(0, item.resource, item.token), item)
                return
            self.leases.renew(grant, item.receipt_us)
            rev = grant.rev
        self._reads.add(item.renewal.lease(item.position, item.receipt_us, rev=rev))

    def _forbid(self, item: RenewItem) -> None:
        why = "the lock is another principal's"
        renewal = item.renewal
        self._forbidden(renewal.origin, Forbidden(id=renewal.request.id, why=why))
        self._item_done(item, LeaseForbidden(why=why))

    # logged commands on a lease

    def logged(self, table: LockTable, item: RenewItem, answer: LeaseAnswer, now_us: int) -> None:
        """Answer a logged renewal with what apply returned."""
        self.command_ended(table, item.token, item.receipt_us)
        self._answer_item(item, answer, now_us)

    def command_ended(self, table: LockTable, token: int, receipt_us: int) -> None:
        """Note that a logged command on a lease, received at `receipt_us`, has been applied."""
        self.leases.command_ends(token, receipt_us)
        self.unblock(table, (token,))

    @property
    def blocked_tokens(self) -> Collection[int]:
        """Return the leases with a renewal that waits for a logged command."""
        return self._blocked.keys()

    def unblock(self, table: LockTable, tokens: Iterable[int]) -> None:
        """Retry the waiting renewals of these leases on the new state, each from its receipt (L3)."""
        for token in filter(self._blocked.__contains__, tokens):
            blocked = self._blocked.pop(token)
            # Whatever holds one back also holds back all that were received after it.
            while blocked and not self.leases.holds_back(token, blocked[0].receipt_us):
                self._renew(table, blocked.popleft())
            if blocked:
                self._blocked[token] = blocked

    # answers, after the quorum check

    def confirmed(self, waiting: Renewing) -> None:
        """Queue a renewal that has passed its quorum check (L4), for `answer_confirmed`."""
        self._confirmed.append(waiting)

    def answer_confirmed(self, table: LockTable, now_us: int) -> None:
        """Answer as many as one turn may. A state later than that of the quorum check is as good."""
        while self._confirmed and self._answers_left > 0:
            waiting = self._confirmed.popleft()
            if isinstance(waiting, GroupRenewal):
                self._answers_left -= 1 + len(waiting.tokens) // TOGETHER_SHARE
                self._renewed_together(table, waiting, now_us)
            elif isinstance(waiting, Bundle):
                self._renewed_bundle(table, waiting, now_us)
            else:
                self._answers_left -= 1
                self._renewed(table, waiting, now_us)

    def _renewed_bundle(self, table: LockTable, bundle: Bundle, now_us: int) -> None:
        stored = table.grants.stored([grant.resource for grant in bundle.grants])
        bundle, changed = bundle.split(list(map(is_, stored, bundle.stored, strict=True)))
        self._answers_left -= _work_of(bundle)
        if changed is not None:
            self._answers_left -= changed.size
            for item in items_of(changed):
                self._renewed(table, item, now_us)
        if bundle.size:
            self._answer_bundle(bundle, now_us)

    def _answer_bundle(self, bundle: Bundle, now_us: int) -> None:
        self.leases.renewed([grant.token for grant in bundle.grants])
        if self._counters is not None:
            self._counters.operation(Renew.code, _OK, bundle.size)
        ttls_ms = {grant.ttl_ms for grant in bundle.grants}
        left_ms = {ttl_ms: _left_ms(ttl_ms, bundle.receipt_us, now_us) for ttl_ms in ttls_ms}
        self._bundle_done(bundle, bundle.answers(left_ms))

    def _renewed_together(self, table: LockTable, together: GroupRenewal, now_us: int) -> None:
        if not together.group.is_intact:
            # Leases that an entry has ended or changed since the receipt are answered one by one.
            pairs = zip(self.leases.locks.known(together.tokens), together.terms, strict=True)
            same = [_has_terms(lease, terms) for lease, terms in pairs]
            for item in together.only([not one for one in same]).items():
                self._renewed(table, item, now_us)
            together = together.only(same)
        if together.tokens:
            self._answer_together(together, now_us)

    def _answer_together(self, together: GroupRenewal, now_us: int) -> None:
        renewal, tokens, known = together.renewal, together.tokens, together.group.request
        self.leases.renewed(tokens if known is None else known.counted)
        runs = _runs(together.terms) if known is None else known.runs
        if self._counters is not None:
            self._counters.operation(Renew.code, _OK, len(tokens))
        items = {terms: _extended(terms, together.receipt_us, now_us) for terms, _ in runs}
        if len(tokens) == len(renewal.items) >= ENCODED_MIN:
            parts = [pack_own(items[terms]) * count for terms, count in runs]
            self._done(renewal, renewal.encoded(parts))
        elif renewal.answer_all(together.positions, [items[terms] for terms in together.terms]):
            self._done(renewal, None)

    def _renewed(self, table: LockTable, item: RenewItem, now_us: int) -> None:
        grant = table.lookup(item.resource, item.token)
        if _is_foreign(grant, item):
            # Like NOT_HELD, this follows the quorum check: a quicker answer would confirm a guess.
            self._forbid(item)
            return
        kind = renewal_class(table, grant, item.token)
        if kind is RenewalClass.OWN or item.rev:
            # An entry may have changed the lease since the receipt, perhaps into the logged class,
            # whose end an unlogged renewal does not move. Unless that change restarted the lease
            # after the receipt, an OK would let the client count past the lease's end.
            if grant is not None and grant.token == item.token and grant.rev != item.rev:
                if item.rev and grant.stamp_us >= item.receipt_us:
                    self._answer_item(
                        item, renewal_answer(table, grant, item.resource, item.token), now_us
                    )
                else:
                    self._renew(table, item)
                return
        elif kind in (RenewalClass.OFFER, RenewalClass.LOGGED):
            self._renew(table, item)
            return
        answer = renewal_answer(table, grant, item.resource, item.token)
        if item.rev and isinstance(answer, LeaseState) and answer.status == _OK:
            self.leases.renewed((item.token,))
            answer.expires_in_ms = _left_ms(answer.ttl_ms, item.receipt_us, now_us)
            self._item_done(item, answer)
        else:
            self._answer_item(item, answer, now_us)

    def _answer_item(self, item: RenewItem, answer: LeaseAnswer, now_us: int) -> None:
        if isinstance(answer, LeaseState):
            # A copy, because the audit records the answer that apply returned.
            answer = replace(answer, expires_in_ms=self.leases.expires_in_ms(item.token, now_us))
        self._item_done(item, answer)

    def _item_done(self, item: RenewItem, answer: LeaseAnswer) -> None:
        """Record the answer for one lease. The request's last one sends them all."""
        if self._counters is not None:
            self._counters.operation(Renew.code, answer.status)
        if item.renewal.answer(item.position, answer):
            self._done(item.renewal, None)

    # leadership

    def begin(self, elected_us: int) -> None:
        """Start a leadership."""
        self._handled_us = elected_us

    def give_up(self, waiting: Renewing, status: Status) -> None:
        """Answer what this leadership cannot answer any more: NO_QUORUM or UNKNOWN (R4)."""
        if isinstance(waiting, Bundle):
            items = items_of(waiting)
        else:
            items = waiting.items() if isinstance(waiting, GroupRenewal) else [waiting]
        for item in items:
            self._item_done(item, LeaseAnswer(status=int(status)))

    def end(self) -> None:
        """Answer all that waits: UNKNOWN behind a logged command (L3), and NO_QUORUM otherwise."""
        while self._confirmed:
            self.give_up(self._confirmed.popleft(), Status.NO_QUORUM)
        while self._later.count:
            _, (renewal, receipt_us, _) = self._later.take(limits.RENEW_ITEMS_MAX)
            if isinstance(renewal, Bundle):
                self.give_up(renewal, Status.NO_QUORUM)
                continue
            for position in range(renewal.size):
                self.give_up(renewal.lease(position, receipt_us), Status.NO_QUORUM)
        for blocked in self._blocked.values():
            for item in blocked:
                self.give_up(item, Status.UNKNOWN)
        self._blocked.clear()

    def queue_lengths(self) -> tuple[int, int, int]:
        """Return how much waits: for room to be answered, for its turn, for a logged command."""
        return len(self._confirmed), self._later.count, sum(map(len, self._blocked.values()))


def _is_foreign(grant: Grant | None, item: RenewItem) -> bool:
    """Return whether a renewal names the current grant of another principal (R8)."""
    principal = item.renewal.principal
    return grant is not None and grant.token == item.token and grant.principal != principal


def _work_of(bundle: Bundle) -> int:
    """Return how many single leases a bundle counts as. A request costs about as much as a lease."""
    return 1 + (len(bundle.requests) + bundle.size) // TOGETHER_SHARE


def _has_terms(lease: OwnLease | None, terms: Terms) -> bool:
    """Return whether a lease is in a group, under exactly these terms."""
    if lease is None:
        return False
    _, current = lease
    return current is terms


def _extended(terms: Terms, receipt_us: int, now_us: int) -> LeaseAnswer:
    """Return the answer for the members of a group that have these terms."""
    left_ms = _left_ms(terms.ttl_ms, receipt_us, now_us)
    return LeaseState(
        status=_OK, count=None, rev=terms.rev, ttl_ms=terms.ttl_ms, expires_in_ms=left_ms
    )


def _runs(terms: Iterable[Terms]) -> list[tuple[Terms, int]]:
    """Return the terms, run-length encoded."""
    return [(one, len(list(run))) for one, run in groupby(terms)]


def _left_ms(ttl_ms: int, receipt_us: int, now_us: int) -> int:
    """Return what is left of the time that an unlogged renewal gave its lease."""
    return max(0, ttl_ms + (receipt_us - now_us) // 1_000)
