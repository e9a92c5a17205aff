"""Renewals on a leader, from their receipt to their answer (rules L3, L4, L6, L10).

It owns the leases of renew requests that are not answered yet: those that wait for their turn, for a logged command on
them, or for room in a turn after their round. It must not know how answers get to clients.

A lease goes its way alone (`_renew`, `_renewed`). The ordinary ones of a large request, which are held and renewed
without the log, go the same way together, as a cohort, with one timer for them all. A property test holds the two together.
"""

from bisect import insort
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import groupby
from operator import attrgetter, itemgetter
from typing import Any, NamedTuple

from raftlock.locks import Grant, LockTable, OwnLease, RenewalClass, Terms, own_leases
from raftlock.replica.admission.connection import Origin
from raftlock.replica.admission.fair_queue import FairQueue
from raftlock.replica.leader.batcher import Batcher
from raftlock.replica.leader.read_index import GroupRenewal, Reads, Renewal, RenewItem
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.renewal_groups import KnownRequest
from raftlock.replica.leases.repeats import Repeat
from raftlock.telemetry.counters import Counters
from raftlock_wire import limits
from raftlock_wire.messages import Op
from raftlock_wire.own import pack_own
from raftlock_wire.status import Status

type Answer = tuple[Any, ...]

TOGETHER_MIN = 4
"""Leases of one request and ttl from which on it pays to look at them together."""
TOGETHER_SHARE = 4
"""So many leases that go together take as much of a turn as one that goes alone."""
COHORT_LOOKS = 3
"""And to make a cohort as much as so many that go alone: each few leases of a request may have another ttl."""
ENCODED_MIN = 64
"""Leases from which on an answer is joined from encoded parts, and goes in a frame of its own."""
_EXTENDING = (RenewalClass.OWN, RenewalClass.OFFER, RenewalClass.LOGGED)
"""Renewals that let a lease last for longer. A tuple: an enum's hash is slower than three looks."""
_OK = int(Status.OK)
_token = _terms = itemgetter(1)
"""Of a lease as it is asked for, and as it is known."""
_receipt_us = attrgetter("receipt_us")


class _Later(NamedTuple):
    """A renew request that waits for its turn: one frame may hold 70,000 leases."""

    renewal: Renewal
    receipt_us: int
    handled_us: int
    """What came up to this time was handled when it came: leases end only up to there while it waits (L3)."""


class Renewals:
    """The renewals of one leadership."""

    def __init__(
        self,
        *,
        leases: Deadlines,
        reads: Reads,
        batcher: Batcher,
        counters: Counters | None,
        forbidden: list[tuple[Origin, Answer]],
        done: Callable[[Renewal, bytes | None], None],
    ) -> None:
        """`done` gets each request when all its leases have their answers, and these if they are encoded already.

        What is forbidden is added to `forbidden`.
        """
        self.leases = leases
        self._reads = reads
        self._batcher = batcher
        self._counters = counters
        self._forbidden = forbidden
        self._done = done
        self._later: FairQueue[Origin, _Later] = FairQueue()
        self._blocked: dict[int, deque[RenewItem]] = {}
        """Renewals that wait for a logged command, by token, in the order of their receipt."""
        self._confirmed: deque[RenewItem | GroupRenewal] = deque()
        """What a majority has confirmed, and no turn had room to answer yet."""
        self._looks_left = self._answers_left = 0
        self._handled_us = 0

    # turns

    def go_on(self, table: LockTable, now_us: int) -> None:
        """Go on with the leases that the turns before had no room for, and give this turn its own room."""
        self._looks_left = self._answers_left = limits.TURN_RENEWALS_MAX
        if self._confirmed:
            self.answer_confirmed(table, now_us)
        while self._later.count and self._looks_left > 0:
            origin, later = self._later.take(limits.RENEW_ITEMS_MAX)
            self._later.charge(origin, len(later.renewal.items))
            self._look_at(table, later.renewal, later.receipt_us)

    @property
    def wants_turn(self) -> bool:
        """Return whether leases wait that this turn had no room for."""
        return bool(self._later.count or self._confirmed)

    def handled_until_us(self, frames_us: int) -> int:
        """Learn until when all frames that came are handled. Return until when the renewals in them are (L3)."""
        # What comes now came after this. Not after what waits: as long as anything did, nothing would ever be due.
        self._handled_us = frames_us
        if not self._later.count:
            return frames_us
        return min(frames_us, *[later.handled_us for later in self._later.heads()])

    # the receipt

    def admit(self, table: LockTable, renewal: Renewal, receipt_us: int) -> None:
        """Take a renew request. `receipt_us` was read after the last input of the turn (L4)."""
        if self._looks_left > 0:
            self._look_at(table, renewal, receipt_us)
        else:
            later = _Later(renewal, receipt_us, self._handled_us)
            self._later.add(renewal.origin, later, limits.RENEW_ITEMS_MAX)

    def _look_at(self, table: LockTable, renewal: Renewal, receipt_us: int) -> None:
        count = len(renewal.items)
        alone: Sequence[int] = range(count)
        if count >= TOGETHER_MIN:
            alone = self._renew_together(table, renewal, receipt_us)
        self._looks_left -= len(alone) + (count - len(alone)) // TOGETHER_SHARE
        for position in alone:
            self._renew(table, renewal.lease(position, receipt_us))

    def _renew_together(self, table: LockTable, renewal: Renewal, receipt_us: int) -> list[int]:
        """Re-arm the ordinary leases of a request. Return the positions of the others."""
        asked = renewal.request[2]
        encoded = asked.encoded if isinstance(asked, Repeat) else pack_own(asked)
        if self._renew_again(renewal, encoded, receipt_us):
            return []
        alone = set(range(len(asked)))
        tokens = list(map(_token, asked))
        for ttl_ms, own in self._ordinary(table, renewal, tokens).items():
            if len(own) < TOGETHER_MIN:
                continue
            self._looks_left -= COHORT_LOOKS
            some = list(map(tokens.__getitem__, own))
            members = dict(zip(some, own.values(), strict=True))
            cohort = self.leases.renew_all(members, ttl_ms, receipt_us)
            if cohort is None:
                continue
            terms = list(map(_terms, own.values()))
            if len(own) == len(asked):
                counted = self.leases.counted_among(some)
                request = KnownRequest(encoded, some, terms, _runs(terms), counted)
                self.leases.locks.remember(cohort, request)
            self._reads.add(GroupRenewal(renewal, receipt_us, list(own), some, terms, cohort))
            alone.difference_update(own)
        return sorted(alone)

    def _renew_again(self, renewal: Renewal, encoded: bytes, receipt_us: int) -> bool:
        """Re-arm a cohort, if this is the request that made it. Return whether it was done."""
        cohort = self.leases.locks.requests.get(encoded)
        if cohort is None or cohort.request is None:
            return False
        tokens, terms = cohort.request.tokens, cohort.request.terms
        is_theirs = terms[0].principal == renewal.origin.principal
        if not is_theirs or self.leases.in_flight_among(cohort.members.keys()):
            return False
        self.leases.locks.extend_cohort(cohort, receipt_us + terms[0].ttl_ms * 1_000)
        self._reads.add(
            GroupRenewal(renewal, receipt_us, range(len(tokens)), tokens, terms, cohort)
        )
        return True

    def _ordinary(
        self, table: LockTable, renewal: Renewal, tokens: list[int]
    ) -> dict[int, dict[int, OwnLease]]:
        """Return the leases of a request that may go together, by ttl and position."""
        asked, principal = renewal.request[2], renewal.origin.principal
        known, waiting = self.leases.locks.known(tokens), self.leases.in_flight_among(tokens)
        # A name leads to any place in a large table, and a packed grant has to be decoded: only what is in no cohort is read.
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
        grant = table.lookup(item.resource)
        kind = table.renewal_class(grant, item.token)
        rev = 0
        # A renewal that extends nothing waits for no command: it would keep the lease's Expire from being proposed.
        if kind in _EXTENDING and not _is_foreign(grant, item):
            assert grant is not None
            if self.leases.holds_back(item.token, item.receipt_us):
                insort(self._blocked.setdefault(item.token, deque()), item, key=_receipt_us)
                return
            if kind is not RenewalClass.OWN:
                self.leases.command_begins(item.token, item.receipt_us)
                self._batcher.command((int(Op.LOGGED_RENEW), 0, item.resource, item.token), item)
                return
            self.leases.renew(grant, item.receipt_us)
            rev = grant.rev
        self._reads.add(item.renewal.lease(item.position, item.receipt_us, rev=rev))

    def _forbid(self, item: RenewItem) -> None:
        why = "the lock is another principal's"
        renewal = item.renewal
        answer = (renewal.request[1], int(Status.FORBIDDEN), True, why)
        self._forbidden.append((renewal.origin, answer))
        self._item_done(item, (int(Status.FORBIDDEN), why))

    # logged commands on a lease

    def logged(self, table: LockTable, item: RenewItem, answer: Answer, now_us: int) -> None:
        """Take what apply answered to a renewal that went through the log."""
        self.command_ended(table, item.token, item.receipt_us)
        self._answer_item(item, answer, now_us)

    def command_ended(self, table: LockTable, token: int, receipt_us: int) -> None:
        """Learn that the logged command on a lease that was received at `receipt_us` is applied."""
        self.leases.command_ends(token, receipt_us)
        self.unblock(table, (token,))

    @property
    def blocked_tokens(self) -> Collection[int]:
        """Return the leases with a renewal that waits for a logged command."""
        return self._blocked.keys()

    def unblock(self, table: LockTable, tokens: Iterable[int]) -> None:
        """Let waiting renewals of these leases go on, by the new state, each with its own receipt (L3)."""
        for token in filter(self._blocked.__contains__, tokens):
            blocked = self._blocked.pop(token)
            # Whatever holds one back also holds back all that were received after it.
            while blocked and not self.leases.holds_back(token, blocked[0].receipt_us):
                self._renew(table, blocked.popleft())
            if blocked:
                self._blocked[token] = blocked

    # answers by the state, after a confirmed round

    def confirmed(self, waiting: RenewItem | GroupRenewal) -> None:
        """Take what a majority has confirmed (L4), for `answer_confirmed`."""
        self._confirmed.append(waiting)

    def answer_confirmed(self, table: LockTable, now_us: int) -> None:
        """Answer as much as a turn may. A later state is as good as that of the round: it holds all that came before."""
        while self._confirmed and self._answers_left > 0:
            waiting = self._confirmed.popleft()
            if isinstance(waiting, GroupRenewal):
                self._answers_left -= 1 + len(waiting.tokens) // TOGETHER_SHARE
                self._renewed_together(table, waiting, now_us)
            else:
                self._answers_left -= 1
                self._renewed(table, waiting, now_us)

    def _renewed_together(self, table: LockTable, together: GroupRenewal, now_us: int) -> None:
        if not together.cohort.is_intact:
            # Those that were ended or changed in the log since the receipt have left it, and are looked at anew.
            pairs = zip(self.leases.locks.known(together.tokens), together.terms, strict=True)
            same = [lease is not None and lease[1] is terms for lease, terms in pairs]
            for item in together.only([not one for one in same]).items():
                self._renewed(table, item, now_us)
            together = together.only(same)
        if together.tokens:
            self._answer_together(together, now_us)

    def _answer_together(self, together: GroupRenewal, now_us: int) -> None:
        renewal, receipt_us, positions, tokens, terms, cohort = together
        known = cohort.request
        self.leases.renewed(tokens if known is None else known.counted)
        runs = _runs(terms) if known is None else known.runs
        if self._counters is not None:
            self._counters.operation(int(Op.RENEW), _OK, len(tokens))
        items = {
            one: (_OK, None, one.rev, one.ttl_ms, _left_ms(one.ttl_ms, receipt_us, now_us))
            for one, _ in runs
        }
        if len(tokens) == len(renewal.items) >= ENCODED_MIN:
            parts = [pack_own(items[one]) * count for one, count in runs]
            self._done(renewal, renewal.encoded(parts))
        elif renewal.answer_all(positions, list(map(items.__getitem__, terms))):
            self._done(renewal, None)

    def _renewed(self, table: LockTable, item: RenewItem, now_us: int) -> None:
        grant = table.lookup(item.resource)
        if _is_foreign(grant, item):
            # Only after the round, like NOT_HELD: a quicker answer would confirm a guessed token.
            self._forbid(item)
            return
        kind = table.renewal_class(grant, item.token)
        if kind is RenewalClass.OWN or item.rev:
            # The lease was changed in the log since the receipt, perhaps into the logged class, whose end an unlogged
            # renewal does not move. Unless the change itself restarted the lease after the receipt, answering OK now
            # would let the client count past the lease's end.
            if grant is not None and grant.token == item.token and grant.rev != item.rev:
                if item.rev and grant.stamp_us >= item.receipt_us:
                    self._answer_item(item, table.renewal_answer(grant, item.token), now_us)
                else:
                    self._renew(table, item)
                return
        elif kind in (RenewalClass.OFFER, RenewalClass.LOGGED):
            self._renew(table, item)
            return
        answer = table.renewal_answer(grant, item.token)
        if item.rev and answer[0] == Status.OK:
            self.leases.renewed((item.token,))
            self._item_done(item, (*answer[:4], _left_ms(answer[3], item.receipt_us, now_us)))
        else:
            self._answer_item(item, answer, now_us)

    def _answer_item(self, item: RenewItem, answer: Answer, now_us: int) -> None:
        if answer[0] in (Status.OK, Status.ENDING):
            answer = (*answer[:4], self.leases.expires_in_ms(item.token, now_us))
        self._item_done(item, answer)

    def _item_done(self, item: RenewItem, answer: Answer) -> None:
        """Take the answer to one item; the last one sends the whole."""
        if self._counters is not None:
            self._counters.operation(int(Op.RENEW), answer[0])
        if item.renewal.answer(item.position, answer):
            self._done(item.renewal, None)

    # the ends of leadership

    def begin(self, elected_us: int) -> None:
        """Start a leadership."""
        self._handled_us = elected_us

    def give_up(self, waiting: RenewItem | GroupRenewal, status: Status) -> None:
        """Answer what this leadership cannot answer any more: NO_QUORUM or UNKNOWN (R4)."""
        for item in waiting.items() if isinstance(waiting, GroupRenewal) else [waiting]:
            self._item_done(item, (int(status),))

    def end(self) -> None:
        """Answer all that waits here: UNKNOWN behind a command in the log (L3), "not taken" for the rest."""
        while self._confirmed:
            self.give_up(self._confirmed.popleft(), Status.NO_QUORUM)
        while self._later.count:
            _, (renewal, receipt_us, _) = self._later.take(limits.RENEW_ITEMS_MAX)
            for position in range(len(renewal.items)):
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
    principal = item.renewal.origin.principal
    return grant is not None and grant.token == item.token and grant.principal != principal


def _runs(terms: Iterable[Terms]) -> list[tuple[Terms, int]]:
    """Return the terms, each with how many neighbours share it."""
    return [(one, len(list(run))) for one, run in groupby(terms)]


def _left_ms(ttl_ms: int, receipt_us: int, now_us: int) -> int:
    """Return what is left of the time that a renewal without the log gave its lease."""
    return max(0, ttl_ms + (receipt_us - now_us) // 1_000)
