"""The leader's memory of deadlines (rules L1 to L10, R5): leases, sessions, offers and waits.

It owns when each is due, and which logged commands on a lease are in flight. It must not decide what a due lease
means: only an applied command ends one (L2).
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import filterfalse
from typing import Any, NamedTuple

from raftlock.locks import Grant, Lease, LockTable, OwnLease, PlainGrant
from raftlock.replica.leases.due_window import DueWindow
from raftlock.replica.leases.far_timers import NEVER_US
from raftlock.replica.leases.first_revs import FirstRevs
from raftlock.replica.leases.in_flight import InFlight
from raftlock.replica.leases.renewal_groups import LockTimers, RenewalGroup
from raftlock.replica.leases.timers import BUCKET_US, Timers
from raftlock_wire.limits import (
    DUE_STEPS_PER_ENTRY_MAX,
    EXPIRIES_PER_ENTRY_MAX,
    OFFER_MS_MAX,
    RENEWALS_COUNTED_MAX,
    STEPS_PER_COMMAND_MAX,
)
from raftlock_wire.messages import GrantState, Op

type Command = tuple[Any, ...]

_EXPIRE_LOCK = int(Op.EXPIRE_LOCK)
ARM_SLICE = 2_000
"""Leases armed a turn by a new leader (L5)."""
FIRST_SLICE = 100
FIRST_US = 250_000
"""And only so many in its first moments: all its clients are waiting then, and each needs several turns until it is served."""
AHEAD_US = 60_000_000
"""Leases that were found are armed so long before they are due, at the latest. The table is looked at no more often."""


class Wait(NamedTuple):
    """A waiting acquire, for its WaitTimeout (R5)."""

    session: int
    slot: int
    n: int


class Deadlines:
    """All deadlines of one leadership, on the lease clock."""

    def __init__(self) -> None:
        self.locks = LockTimers()
        self.sessions: Timers[int] = Timers()
        self.waits: Timers[Wait] = Timers()
        self._timers: list[Timers[Any]] = [self.locks, self.sessions, self.waits]
        self._revs = FirstRevs()
        self._in_flight = InFlight()
        self._expiring: set[int] = set()
        """Keys whose Expire is in flight: arming them again would lead to a second one of the same rev (L3).

        No token here is armed: one that gets another rev meanwhile leaves.
        """
        self._window = DueWindow()
        self._waits_window = DueWindow()
        """Their own: no wait is held back by a mass expiry (R5), and no lease by waits."""
        self.timeouts_in_flight = 0
        self.renewals: dict[int, int] = {}
        """Token to how often its lease was renewed without the log since a command of it carried that, for the audit."""
        self._elected_us = 0
        self._token_found = 0
        """The last token before this leadership: later ones are armed when they are granted."""
        self._arming: Iterator[int] | None = None
        self._look_us = NEVER_US
        """When leases that were found, and are due late, must be looked at again."""

    # leadership

    def begin(self, elected_us: int) -> None:
        """Start with nothing armed. `elected_us`: the lease clock when the majority was had, not the campaign (L5)."""
        self.end()
        self._elected_us = elected_us

    def parts(self) -> list[Any]:
        """Return the containers of the deadlines: who keeps them beyond `end` can free them in slices."""
        return [part for timers in self._timers for part in timers.parts()]

    def end(self) -> None:
        """Drop all deadlines: they belong to one node and term (L1)."""
        for timers in self._timers:
            timers.clear()
        self._revs = FirstRevs()
        self._in_flight.clear()
        self._expiring.clear()
        self._window, self._waits_window = DueWindow(), DueWindow()
        self.timeouts_in_flight = 0
        self.renewals.clear()
        self._arming = None
        self._look_us = NEVER_US

    def start_arming(self, table: LockTable) -> None:
        """Begin to arm what the table held when the own entry was applied (L5)."""
        self._token_found = table.token
        self._arming = self._arm(table)

    def arm_slice(self, table: LockTable, now_us: int) -> bool:
        """Arm the next leases of those that the table held. Return whether any are left to be looked at now."""
        if self._arming is None:
            if now_us < self._look_us:
                return False
            # Until this look is over there is no next one: that time would pass for work that is overdue.
            self._look_us = NEVER_US
            self._arming = self._arm_locks(table, now_us)
        left = min(FIRST_SLICE, ARM_SLICE) if now_us < self._elected_us + FIRST_US else ARM_SLICE
        for count in self._arming:
            left -= count
            if left <= 0:
                return True
        self._arming = None
        return False

    @property
    def wants_turn(self) -> bool:
        """Return whether the table is being looked at: what is due and not armed yet cannot end, however idle the node is."""
        return self._arming is not None

    def _arm(self, table: LockTable) -> Iterator[int]:
        elected = self._elected_us
        for session, ttl_ms in table.iter_sessions():
            if session not in self.sessions and -session not in self._expiring:
                self.sessions.arm(session, session, elected + ttl_ms * 1_000)
            yield 1
        yield from self._arm_locks(table, elected)
        for session, slot, n, wait_ms in table.iter_waiters():
            key = wait_key(session, slot)
            if key not in self.waits:
                self.waits.arm(key, Wait(session, slot, n), elected + wait_ms * 1_000)
            yield 1

    def _arm_locks(self, table: LockTable, now_us: int) -> Iterator[int]:
        """Arm what is due before long. The table itself remembers the others: it is looked at again in time.

        To arm ten million leases of hours takes a minute, in which an elected leader would do little else. The next look is
        as long after this one as the leadership is old, so that a day has eleven of them.
        """
        elected, found = self._elected_us, self._token_found
        # AHEAD_US more than the time to the next look: where some lease ends at any moment, looks would follow one another.
        until_us = now_us + max(AHEAD_US, now_us - elected) + AHEAD_US
        next_us = NEVER_US
        for bucket in range(table.bucket_count):
            leases = table.iter_leases(bucket)
            for resource, lease in leases:
                token = lease.token
                if token > found:
                    continue
                deadline_us = self._found_us(table, lease)
                if deadline_us > until_us:
                    next_us = min(next_us, deadline_us)
                elif not has_deadline(lease) or token in self.locks or token in self._expiring:
                    continue
                elif deadline_us:
                    self.locks.arm(token, resource, deadline_us)
                elif (grant := table.grant(resource)) is not None:
                    self._arm_grant(table, grant, elected, after_failover=True)
            yield 1 + len(leases)
        self._look_us = next_us - AHEAD_US

    def _found_us(self, table: LockTable, grant: Grant | Lease) -> int:
        """Return when a lease that the table held ends if nobody touches it (L5, L6); 0: it is armed at once, or never."""
        # Who renews a lease that an administrator lets run out is told what is left of it, and arms nothing by that.
        if not grant.ttl_ms or grant.offer or grant.state is GrantState.ENDING:
            return 0
        return self._counts_from_us(table, grant) + grant.ttl_ms * 1_000

    def _counts_from_us(self, table: LockTable, grant: Grant | Lease) -> int:
        """Return from when a lease counts that a new leader finds: its last logged renewal (L6), else the election (L5)."""
        return grant.stamp_us if table.is_logged_class(grant) else self._elected_us

    def _arm_grant(
        self, table: LockTable, grant: Grant, now_us: int, *, after_failover: bool
    ) -> None:
        lease_ms = grant.ttl_ms
        if grant.state == GrantState.OFFERED or (grant.offer and grant.state == GrantState.ENDING):
            if not lease_ms:
                view = table.session(grant.session)
                lease_ms = view.ttl_ms if view is not None else OFFER_MS_MAX
            self.locks.arm(
                grant.token, grant.resource, now_us + min(lease_ms, OFFER_MS_MAX) * 1_000
            )
        elif lease_ms:
            from_us = self._counts_from_us(table, grant) if after_failover else grant.stamp_us
            self.locks.shorten(grant.token, grant.resource, from_us + lease_ms * 1_000)

    # what apply did

    def made(self, grants: Sequence[PlainGrant]) -> None:
        """Arm the leases of grants that acquires of one entry got at once."""
        stamp_us = grants[0][14]
        self._revs.add(range(grants[0][1], grants[-1][1] + 1), rev=grants[0][2])
        # Nearly always all have one ttl, and so one deadline: they are armed together, at the speed of C.
        by_ttl: defaultdict[int, dict[int, str]] = defaultdict(dict)
        for grant in grants:
            by_ttl[grant[8]][grant[1]] = grant[0]
        for ttl_ms, leases in by_ttl.items():
            if ttl_ms:
                self.locks.arm_together(leases, stamp_us + ttl_ms * 1_000)

    def granted(self, table: LockTable, grants: Sequence[Grant], now_us: int) -> None:
        """Arm grants just made out of a queue, taken up, changed or renewed in the log."""
        tokens = [grant.token for grant in grants]
        self.locks.set_apart(tokens)
        self._revs.forget(tokens)
        for grant in grants:
            if grant.state == GrantState.ENDING:
                self._ending(table, grant, now_us)
                continue
            self._expiring.discard(grant.token)
            if grant.state == GrantState.HELD and grant.token not in self.locks:
                if grant.ttl_ms:
                    self.locks.arm(
                        grant.token, grant.resource, grant.stamp_us + grant.ttl_ms * 1_000
                    )
            elif grant.state == GrantState.HELD and not grant.ttl_ms:
                self.locks.disarm(grant.token)  # an offer that was taken up into its session
            else:
                self._arm_grant(table, grant, now_us, after_failover=False)

    def _ending(self, table: LockTable, grant: Grant, now_us: int) -> None:
        # at_expiry refuses further renewals and lets the lease run out: a deadline that is armed stays as it is. One
        # that is not armed is a lock just cut out of its session (L9: the session's ttl from the apply), or one that
        # a new leader has not come to yet: that has what every lease has after an election (L5, L6).
        # Its rev stays too, so an Expire that is in flight still ends it (seed 3040 of `everything`).
        if grant.token in self.locks or grant.token in self._expiring:
            return
        if grant.cut:
            self.locks.arm(grant.token, grant.resource, now_us + grant.ttl_ms * 1_000)
        else:
            self._arm_grant(table, grant, self._elected_us, after_failover=True)

    def ended(self, tokens: Sequence[int]) -> None:
        """Forget grants that are over."""
        expiring = self._expiring
        self.locks.disarm_all(
            list(filterfalse(expiring.__contains__, tokens)) if expiring else tokens
        )
        renewals = self.renewals
        if renewals:
            for token in tokens:
                renewals.pop(token, None)

    # renewals

    def renew(self, grant: Grant, receipt_us: int) -> None:
        """Re-arm an unlogged lease from the receipt of its renewal (L3, L4)."""
        deadline_us = receipt_us + grant.ttl_ms * 1_000
        if grant.token in self.locks:
            self.locks.extend(grant.token, deadline_us)
        else:
            self.locks.arm(
                grant.token,
                grant.resource,
                max(deadline_us, self._elected_us + grant.ttl_ms * 1_000),
            )

    def renew_all(
        self, own: dict[int, OwnLease], ttl_ms: int, receipt_us: int
    ) -> RenewalGroup | None:
        """Do as `renew` for leases of one ttl, and make them a cohort. None: nothing was done, since one is due later (L3)."""
        deadline_us = max(receipt_us, self._elected_us) + ttl_ms * 1_000
        if self.locks.latest_us(own) > deadline_us:
            return None
        return self.locks.gather(own, deadline_us)

    def counted_among(self, tokens: Sequence[int]) -> Sequence[int]:
        """Return those of these tokens that `renewed` would count now."""
        if len(self.renewals) < RENEWALS_COUNTED_MAX:
            return tokens
        return list(filter(self.renewals.__contains__, tokens))

    def renewed(self, tokens: Sequence[int]) -> None:
        """Count renewals without the log that are about to be answered OK."""
        renewals = self.renewals
        for token in self.counted_among(tokens):
            if token in renewals:
                renewals[token] += 1
            elif len(renewals) < RENEWALS_COUNTED_MAX:
                renewals[token] = 1

    def keep_alive(self, session: int, ttl_ms: int, receipt_us: int) -> None:
        """Re-arm a session from the receipt of a request of it (L4)."""
        deadline_us = receipt_us + ttl_ms * 1_000
        if not self.sessions.extend(session, deadline_us):
            self.sessions.arm(session, session, max(deadline_us, self._elected_us + ttl_ms * 1_000))

    def expires_in_ms(self, token: int, now_us: int) -> int | None:
        """Return the estimate for an answer; None when the lease has no deadline of its own, or none is known."""
        deadline_us = self.locks.get(token)
        return None if deadline_us is None else max(0, (deadline_us - now_us) // 1_000)

    def shown_ms(self, table: LockTable, resource: str, token: int, now_us: int) -> int | None:
        """Return what `expires_in_ms` does, also for a lease that the table held and that is not armed yet."""
        left_ms = self.expires_in_ms(token, now_us)
        if left_ms is not None or token > self._token_found:
            return left_ms
        grant = table.grant(resource)
        deadline_us = 0 if grant is None or grant.token != token else self._found_us(table, grant)
        return max(0, (deadline_us - now_us) // 1_000) if deadline_us else None

    # commands in flight (L3)

    def command_begins(self, token: int, receipt_us: int) -> None:
        """Note a logged command that can affect a lease, other than an Expire."""
        self._in_flight.add(token, receipt_us)

    def command_ends(self, token: int, receipt_us: int) -> None:
        """Note that it was applied."""
        self._in_flight.remove(token, receipt_us)

    def holds_back(self, token: int, receipt_us: int) -> bool:
        """Return whether a renewal received at `receipt_us` must wait for a command on its lease (L3)."""
        return self._in_flight.holds_back(token, receipt_us)

    def in_flight(self, key: int) -> bool:
        """Return whether a lease (its token) or a session (minus its id) has a command in flight."""
        return key in self._in_flight

    def in_flight_among(self, tokens: Collection[int]) -> set[int]:
        """Return those of these tokens that are `in_flight`."""
        return self._in_flight.among(tokens)

    # expiry

    def due(self, table: LockTable, now_us: int, renewing: Collection[int] = ()) -> list[Command]:
        """Return the Expires for what is due, as many as one entry may hold, sessions first. Note them as in flight.

        `renewing`: tokens of leases with a renewal that waits. These get no Expire, and come due again shortly (L3).
        """
        self._window.tick(now_us)
        if not self._window.has_room(len(self._expiring)):
            return []
        found: list[Command] = []
        sessions_max = min(EXPIRIES_PER_ENTRY_MAX, DUE_STEPS_PER_ENTRY_MAX)
        for session, _ in self.sessions.due(now_us, sessions_max):
            view = table.session(session)
            if view is not None and not view.ended:
                found.append((int(Op.EXPIRE_SESSION), 0, session, view.rev))
        locks = self.locks.due(now_us, EXPIRIES_PER_ENTRY_MAX - len(found))
        if renewing:
            spared = {token: resource for token, resource in locks if token in renewing}
            for token, resource in spared.items():
                self.locks.arm(token, resource, now_us + BUCKET_US)
            locks = [lock for lock in locks if lock[0] not in spared]
        if locks:
            self._expire_locks(table, locks, found)
        if found:
            self._window.proposed(len(found), now_us)
            keys = _keys_of(found)
            self._expiring.update(keys)
            self._in_flight.add_expires(keys)
        return found

    def _expire_locks(
        self, table: LockTable, locks: list[tuple[int, str]], found: list[Command]
    ) -> None:
        """Add the commands for leases that are due. What is too much work for this entry is the first of the next."""
        steps, queues = len(found), table.queues
        revs = self._revs_of(table, locks)
        if queues.keys().isdisjoint([resource for _, resource in locks]):
            pairs = zip(locks, revs, strict=True)
            found += [(_EXPIRE_LOCK, 0, name, token, rev) for (token, name), rev in pairs if rev]
            return
        for at, rev in enumerate(revs):
            if steps >= DUE_STEPS_PER_ENTRY_MAX:
                self.locks.put_back(locks[at:])
                break
            if rev:
                token, resource = locks[at]
                found.append((_EXPIRE_LOCK, 0, resource, token, rev))
                # Each may pass over hundreds of dead waiters, and all nodes apply the entry in one go.
                queue = queues.get(resource)
                steps += min(STEPS_PER_COMMAND_MAX, 1 + len(queue)) if queue else 0

    def _revs_of(self, table: LockTable, locks: list[tuple[int, str]]) -> list[int]:
        """Return what `LockTable.revs_of` does for leases that were armed: no grant that is over is among them."""
        revs = self._revs.get_all([token for token, _ in locks])
        if all(revs):
            return revs
        read = iter(table.revs_of([lock for lock, rev in zip(locks, revs, strict=True) if not rev]))
        return [rev or next(read) for rev in revs]

    def expires_applied(
        self, table: LockTable, commands: Sequence[Command], ended: Iterable[int], now_us: int
    ) -> list[int]:
        """Learn that an entry with these Expires `ended` these tokens. Return the keys whose renewals may go on."""
        keys, over = _keys_of(commands), set(ended)
        self._expiring.difference_update(keys)
        if not over.issuperset(keys):
            for key, command in zip(keys, commands, strict=True):
                if key not in over:
                    self._leave_due(table, command, now_us)
        self._in_flight.remove_expires(keys)
        return keys

    def _leave_due(self, table: LockTable, command: Command, now_us: int) -> None:
        """Arm what an Expire has not ended, so that it is proposed again (L3)."""
        if command[0] == _EXPIRE_LOCK:
            _, _, resource, token, _ = command
            current = table.lookup(resource)
            # One that was taken up into its session meanwhile ends with the session: nothing is left to be due, and an
            # Expire of its new rev would end it early (seed 0 of `overload` with other bounds; commits took a second).
            if (
                current is not None
                and current.token == token
                and has_deadline(current)
                and token not in self.locks
            ):
                self.locks.arm(token, resource, now_us)
        else:
            session = command[2]
            view = table.session(session)
            if view is not None and not view.ended and session not in self.sessions:
                self.sessions.arm(session, session, now_us)

    def waits_due(self, now_us: int, most: int) -> list[Command]:
        """Return the WaitTimeout commands that are due (R5), at most so many, and count them as in flight."""
        self._waits_window.tick(now_us)
        if not self._waits_window.has_room(self.timeouts_in_flight):
            return []
        waits = self.waits.due(now_us, most)
        if waits:
            self._waits_window.proposed(len(waits), now_us)
            self.timeouts_in_flight += len(waits)
        return [(int(Op.WAIT_TIMEOUT), 0, wait.session, wait.slot, wait.n) for _, wait in waits]

    def waits_changed(
        self,
        queued: Sequence[tuple[int, int, int, int]],
        over: Sequence[tuple[int, int, int]],
        now_us: int,
    ) -> None:
        """Forget the waits that one entry ended, and arm those that it began and did not end."""
        # The slots' old waits go first: an acquire that takes the place of one that waits ends and begins a wait of
        # the same slot in one command, and its own must stay armed.
        for session, slot, _ in over:
            self.waits.disarm(wait_key(session, slot))
        ended = set(over)
        for session, slot, n, wait_ms in queued:
            if (session, slot, n) not in ended:
                # Not armed beside what is there: a new leader arms waits from a copy of their queue, and one that ended
                # meanwhile would stand for the slot's next one, which then never times out.
                wait = Wait(session, slot, n)
                self.waits.shorten(wait_key(session, slot), wait, now_us + wait_ms * 1_000)

    @property
    def behind(self) -> bool:
        """Return whether `due` and `waits_due` have more to look at: they do so in slices."""
        leases = self.locks.behind or self.sessions.behind
        waits = self.waits.behind and self._waits_window.has_room(self.timeouts_in_flight)
        return waits or (leases and self._window.has_room(len(self._expiring)))

    def has_due(self, now_us: int) -> bool:
        """Return whether `due` or `waits_due` have something to look at."""
        due_us = self.next_us()
        return self.behind or (due_us is not None and due_us <= now_us)

    @property
    def commands_in_flight(self) -> int:
        """Return how many leases and sessions have a logged command under way."""
        return len(self._in_flight)

    def next_us(self) -> int | None:
        """Return the lease clock's time of the next work, or None."""
        earliest_us = None if self._look_us >= NEVER_US - AHEAD_US else self._look_us
        for timers in self._timers:
            next_us = timers.next_us()
            if next_us is not None and (earliest_us is None or next_us < earliest_us):
                earliest_us = next_us
        return earliest_us

    def tidy(self, now_us: int) -> None:
        """Keep the dead entries below the living, and what is due late small."""
        self.locks.settle(now_us)
        self._revs.tidy(armed=len(self.locks))
        for timers in self._timers:
            timers.tidy()


def _keys_of(expires: Iterable[Command]) -> list[int]:
    """Return what each is in flight under: the token of a lease, or minus the id of a session."""
    return [one[3] if one[0] == _EXPIRE_LOCK else -one[2] for one in expires]


def has_deadline(grant: Grant | Lease) -> bool:
    """Return whether a grant ends by a deadline of its own: it has a ttl, or is an offer that was not taken up."""
    ending_offer = grant.offer and grant.state == GrantState.ENDING
    return bool(grant.ttl_ms) or grant.state == GrantState.OFFERED or bool(ending_offer)


def wait_key(session: int, slot: int) -> int:
    """Return one number for a slot of a session: a slot is below 4,096."""
    return session << 12 | slot
