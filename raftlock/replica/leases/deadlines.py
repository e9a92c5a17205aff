"""A leader's deadlines of leases, offers, sessions and waits (rules L1 to L10, R5).

This module knows when each is due, and which logged commands on a lease are in flight. A deadline
that passes only produces a command: nothing ends until that command is applied (L2).
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Any

from raftlock.locks import Grant, LockTable, OwnLease
from raftlock.replica.leases.due_window import DueWindow
from raftlock.replica.leases.expiry import Expire, expire_locks, expire_sessions, key_of
from raftlock.replica.leases.in_flight import InFlight
from raftlock.replica.leases.inherited import InheritedLeases
from raftlock.replica.leases.lease_end import lease_end_us
from raftlock.replica.leases.renewal_groups import LockTimers, RenewalGroup
from raftlock.replica.leases.suspects import Suspects
from raftlock.replica.leases.timers import NEVER_US, Timers
from raftlock.replica.leases.waits import wait_key
from raftlock_wire.limits import RENEWALS_COUNTED_MAX
from raftlock_wire.messages import GrantState
from raftlock_wire.requests import ExpireLock, WaitTimeout


class Deadlines:
    """All deadlines of one leadership, in microseconds on the lease clock."""

    def __init__(self) -> None:
        self.locks = LockTimers()
        self.sessions: Timers[int] = Timers()
        self.waits: Timers[WaitTimeout] = Timers()
        self.suspects = Suspects()
        self._timers = (self.locks, self.sessions, self.waits, self.suspects.timers)
        self.renewals: dict[int, int] = {}
        """For the audit, by token: the unlogged renewals that no entry has reported yet."""
        self._reset(0)

    # leadership

    def begin(self, elected_us: int) -> None:
        """Start with nothing armed, because deadlines belong to one node and one term (L1).

        `elected_us` is when the majority was reached, not when the campaign began (L5).
        """
        self.inherited.stop()
        for timers in self._timers:
            timers.clear()
        self.renewals.clear()
        self._reset(elected_us)

    def _reset(self, elected_us: int) -> None:
        self._in_flight = InFlight()
        self._expiring: set[int] = set()
        """Keys whose current rev has an Expire in flight. Arming one would lead to a second (L3)."""
        self._window = DueWindow()
        self._waits_window = DueWindow()
        """Separate, so that a mass expiry delays no timeout (R5), and timeouts delay no expiry."""
        self.timeouts_in_flight = 0
        self.inherited = InheritedLeases(
            locks=self.locks,
            sessions=self.sessions,
            waits=self.waits,
            suspects=self.suspects,
            expiring=self._expiring,
            elected_us=elected_us,
        )

    def parts(self) -> list[Any]:
        """Return the contents for DeferredFree. Call `end` before they are freed."""
        return [part for timers in self._timers for part in timers.parts()]

    def end(self) -> None:
        """Drop all deadlines."""
        self.begin(0)

    def start_arming(self, table: LockTable) -> None:
        """Begin to arm what the table holds once this leader's first entry is applied (L5)."""
        self.inherited.start(table)

    def arm_slice(self, table: LockTable, now_us: int) -> bool:
        """Arm the next inherited leases. Return whether the scan of the table is unfinished."""
        return self.inherited.arm_slice(table, now_us)

    @property
    def wants_turn(self) -> bool:
        """Return whether a scan is under way. Even an idle node must finish it, or nothing expires."""
        return self.inherited.is_scanning

    # what apply did

    def made(self, table: LockTable, grants: Sequence[Grant]) -> None:
        """Arm the grants that the acquires of one entry got at once, which are in token order."""
        leases = [grant for grant in grants if grant.ttl_ms]
        # They share the entry's stamp, so those of one TTL share a deadline.
        by_ttl = {grant.ttl_ms: grant for grant in leases}
        ends: dict[int, Any] = {
            ttl_ms: lease_end_us(table, grant, grant.stamp_us) for ttl_ms, grant in by_ttl.items()
        }
        self.locks.arm_new(
            [grant.token for grant in leases],
            [grant.resource for grant in leases],
            [ends[grant.ttl_ms] for grant in leases],
        )

    def granted(self, table: LockTable, grants: Sequence[Grant], now_us: int) -> None:
        """Arm grants that an entry has given to waiters, changed, renewed or forced to run out."""
        for grant in grants:
            if grant.state is GrantState.ENDING:
                self._let_run_out(table, grant, now_us)
            else:
                # It has a new rev, so an Expire that is in flight will have no effect.
                self._expiring.discard(grant.token)
                self._arm(table, grant, now_us if grant.offer else grant.stamp_us)

    def _let_run_out(self, table: LockTable, grant: Grant, now_us: int) -> None:
        """Follow a force-release at expiry, which keeps the lease's deadline and its rev."""
        self.locks.set_apart(grant.token)
        if grant.token in self.locks or grant.token in self._expiring:
            return
        # It has either just been detached from its session (L9), or is inherited and not armed yet.
        self._arm(table, grant, now_us if grant.detached else self.inherited.elected_us)

    def _arm(self, table: LockTable, grant: Grant, since_us: int) -> None:
        end_us = lease_end_us(table, grant, since_us)
        if end_us is None:
            self.locks.disarm_all((grant.token,))
        else:
            self.locks.arm(grant.token, grant.resource, end_us)

    def ended(self, tokens: Sequence[int]) -> None:
        """Forget grants that are over."""
        self.locks.disarm_all(tokens)
        if self.renewals:
            for token in tokens:
                self.renewals.pop(token, None)

    def waits_changed(
        self,
        queued: Sequence[tuple[int, int, int, int]],
        over: Sequence[tuple[int, int, int]],
        now_us: int,
    ) -> None:
        """Forget the waits that one entry ended, and arm those that it began and did not end."""
        # Disarm first: one acquire can end a slot's wait and begin the next, which must stay armed.
        self.waits.disarm_all([wait_key(session, slot) for session, slot, _ in over])
        ended = set(over)
        for session, slot, n, wait_ms in queued:
            if (session, slot, n) not in ended:
                timeout = WaitTimeout(0, session, slot, n)
                self.waits.arm(wait_key(session, slot), timeout, now_us + wait_ms * 1_000)

    # unlogged renewals

    def _renewed_until_us(self, ttl_ms: int, receipt_us: int) -> int:
        """Return the end of a TTL that counts from a receipt (L4), but not before the election (L5)."""
        return max(receipt_us, self.inherited.elected_us) + ttl_ms * 1_000

    def renew(self, grant: Grant, receipt_us: int) -> None:
        """Extend a lease from the receipt of its renewal."""
        deadline_us = self._renewed_until_us(grant.ttl_ms, receipt_us)
        if not self.locks.extend(grant.token, deadline_us):
            self.locks.arm(grant.token, grant.resource, deadline_us)

    def renew_all(
        self, own: dict[int, OwnLease], ttl_ms: int, receipt_us: int
    ) -> RenewalGroup | None:
        """Extend leases of one TTL, and make them a group.

        Do nothing and return None if one of them already has a later deadline (L3).
        """
        deadline_us = self._renewed_until_us(ttl_ms, receipt_us)
        if self.locks.latest_us(own) > deadline_us:
            return None
        return self.locks.gather(own, deadline_us)

    def renew_group(self, group: RenewalGroup, ttl_ms: int, receipt_us: int) -> None:
        """Extend every member of a group from the receipt of their renewal."""
        self.locks.extend_group(group, self._renewed_until_us(ttl_ms, receipt_us))

    def keep_alive(self, session: int, ttl_ms: int, receipt_us: int) -> None:
        """Extend a session from the receipt of one of its requests."""
        deadline_us = self._renewed_until_us(ttl_ms, receipt_us)
        if not self.sessions.extend(session, deadline_us):
            self.sessions.arm(session, session, deadline_us)

    def counted_among(self, tokens: Sequence[int]) -> Sequence[int]:
        """Return those of these tokens that `renewed` would count now."""
        if len(self.renewals) < RENEWALS_COUNTED_MAX:
            return tokens
        return list(filter(self.renewals.__contains__, tokens))

    def renewed(self, tokens: Sequence[int]) -> None:
        """Count unlogged renewals that are about to be answered OK."""
        renewals = self.renewals
        for token in self.counted_among(tokens):
            if token in renewals:
                renewals[token] += 1
            elif len(renewals) < RENEWALS_COUNTED_MAX:
                renewals[token] = 1

    # estimates for answers

    def expires_in_ms(self, token: int, now_us: int) -> int | None:
        """Return the time that a lease has left, or None if it is not armed."""
        return _left_ms(self.locks.get(token), now_us)

    def shown_ms(self, table: LockTable, resource: str, token: int, now_us: int) -> int | None:
        """Return `expires_in_ms`, also for an inherited lease that is not armed yet."""
        left_ms = self.expires_in_ms(token, now_us)
        if left_ms is not None or token > self.inherited.last_token:
            return left_ms
        grant = table.grants.get(resource, token)
        if grant is None or grant.token != token:
            return None
        return _left_ms(self.inherited.deferred_end_us(table, grant), now_us)

    # commands in flight (L3)

    def command_begins(self, token: int, receipt_us: int) -> None:
        """Note a logged command that can affect a lease, other than an Expire."""
        self._in_flight.add(token, receipt_us)

    def command_ends(self, token: int, receipt_us: int) -> None:
        """Note that such a command was applied."""
        self._in_flight.remove(token, receipt_us)

    def holds_back(self, token: int, receipt_us: int) -> bool:
        """Return whether a renewal received at `receipt_us` must wait for a command on its lease."""
        return self._in_flight.holds_back(token, receipt_us)

    def in_flight(self, key: int) -> bool:
        """Return whether a lease (its token) or a session (its negated id) has a command in flight."""
        return key in self._in_flight

    def in_flight_among(self, tokens: Collection[int]) -> set[int]:
        """Return those of these tokens that have a command in flight."""
        return self._in_flight.among(tokens)

    @property
    def commands_in_flight(self) -> int:
        """Return how many leases and sessions have a command in flight."""
        return len(self._in_flight)

    # expiry

    def due(self, table: LockTable, now_us: int, renewing: Collection[int] = ()) -> list[Expire]:
        """Return the Expires for one entry, sessions first, and note them as in flight.

        `renewing` holds the tokens of leases with a renewal that waits. They get no Expire (L3).
        """
        self._window.tick(now_us)
        if not self._window.has_room(len(self._expiring)):
            return []
        expires = expire_sessions(self.sessions, table, now_us)
        expires += expire_locks(self.locks, table, now_us, used=len(expires), renewing=renewing)
        if expires:
            self._window.proposed(len(expires), now_us)
            keys = list(map(key_of, expires))
            self._expiring.update(keys)
            self._in_flight.add_expires(keys)
        return expires

    def expires_applied(
        self, table: LockTable, expires: Sequence[Expire], ended: Iterable[int], now_us: int
    ) -> list[int]:
        """Note that an entry with these Expires has `ended` these tokens.

        Return the keys of the Expires: the renewals that waited for them may go on.
        """
        keys, over = list(map(key_of, expires)), set(ended)
        self._expiring.difference_update(keys)
        for key, expire in zip(keys, expires, strict=True):
            if key not in over:
                self._leave_due(table, expire, now_us)
        self._in_flight.remove_expires(keys)
        return keys

    def _leave_due(self, table: LockTable, expire: Expire, now_us: int) -> None:
        """Arm what an Expire has not ended, so that it is proposed again (L3)."""
        if isinstance(expire, ExpireLock):
            grant = table.lookup(expire.resource, expire.token)
            if grant is None or grant.token != expire.token or grant.token in self.locks:
                return
            # An offer that was taken up into its session meanwhile has no deadline any more, and an
            # Expire of its new rev would end it early.
            if lease_end_us(table, grant, now_us) is not None:
                self.locks.arm(grant.token, grant.resource, now_us)
        else:
            session = table.session(expire.session)
            if session is not None and not session.ended and expire.session not in self.sessions:
                self.sessions.arm(expire.session, expire.session, now_us)

    def waits_due(self, now_us: int, count_max: int) -> list[WaitTimeout]:
        """Return up to `count_max` timeouts that are due (R5), and count them as in flight."""
        self._waits_window.tick(now_us)
        if not self._waits_window.has_room(self.timeouts_in_flight):
            return []
        timeouts = [timeout for _, timeout in self.waits.take_due(now_us, count_max)]
        if timeouts:
            self._waits_window.proposed(len(timeouts), now_us)
            self.timeouts_in_flight += len(timeouts)
        return timeouts

    @property
    def behind(self) -> bool:
        """Return whether `due` or `waits_due` ran out of its slice, and can continue at once."""
        leases = self.locks.behind or self.sessions.behind
        waits = self.waits.behind and self._waits_window.has_room(self.timeouts_in_flight)
        return waits or (leases and self._window.has_room(len(self._expiring)))

    def next_us(self) -> int | None:
        """Return when there is work next, or None if none is planned."""
        earliest_us = self.inherited.next_scan_us
        for timers in self._timers:
            earliest_us = min(earliest_us, timers.next_us() or NEVER_US)
        return earliest_us if earliest_us < NEVER_US else None


def _left_ms(deadline_us: int | None, now_us: int) -> int | None:
    return None if deadline_us is None else max(0, (deadline_us - now_us) // 1_000)
