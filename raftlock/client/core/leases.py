"""The locks that a client holds: their deadlines, renewals, TTL changes and releases.

A deadline is counted from when the request was sent, less a margin, so it always passes before the
server expires the lease.
"""

from collections.abc import Callable, Sequence

from raftlock.client.core.handles import Handle, HandleState, margin_us
from raftlock.client.core.release import Release
from raftlock.client.core.retry import BACKOFF_MAX_US, Call, Calls, Result, must_retry
from raftlock.client.core.timers import Timers
from raftlock.client.errors import (
    OutcomeUnknown,
    RaftlockError,
    TooManyRequests,
    Unavailable,
    refusal_of,
)
from raftlock_wire.answers import Answer, LeaseAnswer, LeaseState, LeaseTerms, Record, Renewed
from raftlock_wire.errors import BadFrame
from raftlock_wire.limits import RENEW_ITEMS_MAX
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

RENEW_RETRY_US = 50_000
_NO_OUTCOME = LeaseAnswer(status=Status.UNKNOWN)


def _outcomes(answer: Answer | None, count: int) -> Sequence[LeaseAnswer]:
    """Return the outcome of each of a renewal's `count` leases. Raise BadFrame."""
    if not isinstance(answer, Renewed):
        return [_NO_OUTCOME] * count
    if len(answer.items) != count:
        raise BadFrame(f"{len(answer.items)} items answer a renewal of {count} leases")
    return answer.items


class Leases:
    """The held handles. A lock that is tied to a session shares the session's deadline."""

    def __init__(
        self, calls: Calls, *, session_ttl_ms: int, session_alive_us: Callable[[int], int]
    ) -> None:
        """`session_alive_us` returns the deadline of the session with a given ID."""
        self._calls = calls
        self._session_ttl_us = session_ttl_ms * 1_000
        self._session_alive_us = session_alive_us
        self._held: dict[Handle, None] = {}
        self._of_token: dict[int, Handle] = {}
        self._living: dict[int, dict[Handle, None]] = {}
        """The handles that follow their session's deadline, by session ID."""
        self._deadlines: Timers[Handle] = Timers()
        """The deadlines of all other handles."""
        self._renewals: Timers[Handle] = Timers()
        """The next renewal of each lease that has none in flight."""
        self._retry_us = RENEW_RETRY_US
        """The backoff for the next renewal whose outcome is unknown."""

    @property
    def held(self) -> list[Handle]:
        """The held handles, in the order of acquisition."""
        return list(self._held)

    @property
    def holds_any(self) -> bool:
        """Whether any handle is held."""
        return bool(self._held)

    def of_session(self, session_id: int) -> list[Handle]:
        """Return the handles that are tied to a session."""
        return [h for h in self._held if h.in_session and h.session == session_id]

    def of_token(self, token: int) -> Handle | None:
        """Return the held handle with this token, if any."""
        return self._of_token.get(token)

    def deadline_us(self, handle: Handle) -> int:
        """Return the time until which the lock is certain to be held."""
        if not handle.in_session or handle.frozen:
            return handle.own_deadline_us
        return self._session_alive_us(handle.session)

    def add(self, handle: Handle) -> None:
        """Track a handle, and renew it if it has its own lease."""
        self._held[handle] = None
        self._of_token[handle.token] = handle
        if handle.stretched:
            handle.next_renew_us = self._shorten_at_us(handle)
        self._reschedule(handle)

    def _drop(self, handle: Handle) -> None:
        self._held.pop(handle, None)
        if self._of_token.get(handle.token) is handle:
            del self._of_token[handle.token]
        self._follow_session(handle, follows=False)
        self._deadlines.drop(handle)
        self._renewals.drop(handle)

    def _reschedule(self, handle: Handle) -> None:
        """Update a handle's timers. Every change to a handle must end with this."""
        if handle not in self._held:
            return
        follows = handle.in_session and not handle.frozen
        self._follow_session(handle, follows=follows)
        self._deadlines.schedule(handle, None if follows else self.deadline_us(handle))
        renews = handle.renews and not handle.in_session and not handle.frozen
        self._renewals.schedule(
            handle, handle.next_renew_us if renews and not handle.renewing else None
        )

    def _follow_session(self, handle: Handle, *, follows: bool) -> None:
        """Set whether a handle follows its session's deadline."""
        if follows:
            self._living.setdefault(handle.session, {})[handle] = None
        elif (living := self._living.get(handle.session)) is not None:
            living.pop(handle, None)
            if not living:
                del self._living[handle.session]

    def freeze(self, handle: Handle) -> None:
        """Fix a handle's deadline, because its grant is ENDING and can no longer be renewed."""
        if not handle.frozen:
            handle.own_deadline_us = self.deadline_us(handle)
            handle.frozen = True
            self._reschedule(handle)

    def lose(self, handle: Handle, why: str, *, release_owed: bool = True) -> None:
        """Mark a handle as lost and notify its holder.

        It is not released here, because the work that it protects may still be running (L11).
        """
        if handle.state is not HandleState.HELD:
            return
        handle.state = HandleState.LOST
        handle.why_lost = why
        handle.release_owed = release_owed
        self._drop(handle)
        if handle.on_lost is not None:
            handle.on_lost(handle)

    def not_held(self, handle: Handle, answer: Record) -> None:
        """Lose a handle for which the cluster has answered NOT_HELD."""
        handle.learn_forcing(answer)
        self.lose(handle, "the cluster reports that it is no longer held", release_owed=False)

    def explain(self, handles: Sequence[Handle], now_us: int) -> None:
        """Ask once who forced out grants that are over or ENDING, which no renewal can extend."""
        handles = [handle for handle in handles if handle.forcing is None][:RENEW_ITEMS_MAX]
        items = [(h.resource, h.token) for h in handles]

        def answered(_call: Call, answer: Answer, _sent_us: int) -> bool:
            for handle, item in zip(handles, _outcomes(answer, len(handles)), strict=True):
                handle.learn_forcing(item)
            return True

        if items:
            call = Call(lambda i: (int(Op.RENEW), i, items), answered, once=True)
            self._calls.start(call, now_us)

    def renew_soon(self, session_id: int) -> None:
        """Renew now the leases that a session acquired, to learn whether any was lost."""
        for handle in self._held:
            if handle.renews and not handle.in_session and handle.session == session_id:
                handle.next_renew_us = self._calls.now_us
                self._reschedule(handle)

    def renew_due(self, now_us: int) -> None:
        """Renew the leases that are due, in as few requests as possible."""
        if not self._calls.connected:
            return
        due = []
        for handle in self._renewals.take_due(now_us):
            if handle.stretched:
                self._shorten(handle, now_us)
            else:
                due.append(handle)
        for start in range(0, len(due), RENEW_ITEMS_MAX):
            self._renew(due[start : start + RENEW_ITEMS_MAX], now_us)

    @staticmethod
    def _shorten_at_us(handle: Handle) -> int:
        """Return when a stretched lease has as much left as an ordinary one at its renewal."""
        assert handle.hold is not None
        return handle.own_deadline_us - handle.hold.ttl_ms * 2_000 // 3

    def _shorten(self, handle: Handle, now_us: int) -> None:
        """Change a stretched lease to its ordinary TTL, in place of a renewal.

        The margin of a long lease can exceed that TTL. The lease is then changed to the rest of the
        hold first, whose margin is a hundred times smaller.
        """
        assert handle.hold is not None

        def changed(result: Answer | RaftlockError) -> None:
            status = None if isinstance(result, RaftlockError) else result.status
            pause_us = self._pause_us(failed=status not in (Status.OK, Status.HELD))
            handle.renewing = False
            handle.next_renew_us = self._calls.now_us + pause_us
            if status == Status.OK:
                handle.next_renew_us = self._shorten_at_us(handle)
            elif status == Status.ENDING:
                self.freeze(handle)
                self.explain([handle], self._calls.now_us)
            self._reschedule(handle)

        handle.renewing = True
        try:
            self.change_ttl(handle, handle.hold.ttl_ms, now_us, handle.own_deadline_us, changed)
        except TooManyRequests as error:
            changed(error)

    def _renew(self, handles: list[Handle], now_us: int) -> None:
        items = [(h.resource, h.token) for h in handles]

        def renewed(_call: Call, answer: Answer, sent_us: int) -> bool:
            ended(answer, sent_us)
            return True

        def timed_out(call: Call) -> None:
            ended(None, call.sent_us)

        def ended(answer: Answer | None, sent_us: int) -> None:
            outcomes = _outcomes(answer, len(handles))
            known = [self._renewed(h, o, sent_us) for h, o in zip(handles, outcomes, strict=True)]
            pause_us = self._pause_us(failed=not all(known))
            for handle, is_known in zip(handles, known, strict=True):
                handle.renewing = False
                handle.next_renew_us = (
                    sent_us + handle.ttl_us // 3
                    if is_known
                    else self._calls.now_us + min(pause_us, handle.ttl_us // 10)
                )
                self._reschedule(handle)

        for handle in handles:
            handle.renewing = True
        # One attempt only. A retry could renew leases that were lost in the meantime, and keep them
        # from their waiters.
        call = Call(lambda i: (int(Op.RENEW), i, items), renewed, timed_out, once=True)
        self._calls.start(call, now_us)

    def _pause_us(self, *, failed: bool) -> int:
        """Return the delay before the next renewal, which doubles while outcomes are unknown."""
        if not failed:
            self._retry_us = RENEW_RETRY_US
            return 0
        pause_us, self._retry_us = self._retry_us, min(2 * self._retry_us, BACKOFF_MAX_US)
        return self._calls.jittered(pause_us)

    def _renewed(self, handle: Handle, item: LeaseAnswer, sent_us: int) -> bool:
        """Apply one lease's renewal result. Return False if its outcome is unknown."""
        status = item.status
        if handle.state is not HandleState.HELD:
            return True
        if isinstance(item, LeaseState) and status == Status.OK:
            handle.learn(item.rev, item.ttl_ms * 1_000)
            deadline = sent_us + handle.ttl_us - margin_us(handle.ttl_us)
            handle.own_deadline_us = max(handle.own_deadline_us, deadline)
        elif status == Status.ENDING:
            handle.frozen = True
            handle.learn_forcing(item)
        elif status == Status.NOT_HELD:
            self.not_held(handle, item)
        else:
            return False
        return True

    def release(self, handle: Handle, now_us: int, done: Result | None = None) -> None:
        """Release a lock, retrying until answered or until the lease must have expired.

        A lock that was lost at the local deadline is released too: the protected work has now
        ended, so waiters need not wait for the expiry.
        """
        if handle.state is HandleState.HELD and now_us >= self.deadline_us(handle):
            # The holder blocked the event loop past the deadline. Report a loss, not a timely
            # release.
            self.lose(handle, "its deadline passed")
        if handle.state is not HandleState.HELD and not handle.release_owed:
            if done is not None:
                done(None)
            return
        handle.release_owed = False
        if handle.state is HandleState.HELD:
            handle.state = HandleState.RELEASED
            # It can no longer be lost, and the callback forms a reference cycle.
            handle.on_lost = None
            self._drop(handle)
        self._give_back(handle, done, now_us)

    def _give_back(self, handle: Handle, done: Result | None, now_us: int) -> None:
        """End a grant on the server: now, or at the end of its minimum hold."""
        # By then the lease has expired anyway.
        until_us = self._calls.now_us + max(handle.ttl_us or self._session_ttl_us, 1_000_000)
        held_back = None if handle.hold is None else handle
        Release(self._calls, handle.resource, handle.token, done, held_back).start(now_us, until_us)

    def change_ttl(
        self, handle: Handle, ttl_ms: int, now_us: int, until_us: int, done: Result
    ) -> None:
        """Change the TTL of a lock that has its own lease. It still covers a minimum hold."""
        wanted_ms, hold = ttl_ms, handle.hold
        if hold is not None:
            ttl_ms = hold.covering_ms(now_us, wanted_ms)
        ttl_us = ttl_ms * 1_000

        def answered(call: Call, answer: Answer, sent_us: int) -> bool:
            if must_retry(answer):
                return False
            if not answer.final and call.attempts > call.refused_attempts + 1:
                error = refusal_of(answer)
                timed_out(OutcomeUnknown(f"the TTL may have changed, but a retry got {error}"))
                return True
            handle.changes.remove(ttl_us)
            if answer.status == Status.NOT_HELD:
                self.not_held(handle, answer)
            elif isinstance(answer, LeaseTerms):
                # HELD means that the revision did not match. Both carry the current one and TTL.
                handle.learn(answer.rev, answer.ttl_ms * 1_000)
                if hold is not None and answer.ttl_ms == ttl_ms:
                    hold.ttl_ms = wanted_ms
            handle.update_ttl()
            if answer.status == Status.OK:
                deadline = sent_us + handle.ttl_us - margin_us(handle.ttl_us)
                handle.own_deadline_us = max(handle.own_deadline_us, deadline)
            ended(answer)
            return True

        def timed_out(error: RaftlockError) -> None:
            handle.changes.remove(ttl_us)
            if not isinstance(error, Unavailable):
                # The change may still take effect at any time, unless no node accepted it.
                handle.unconfirmed_ttl_us = min(handle.unconfirmed_ttl_us or ttl_us, ttl_us)
            handle.update_ttl()
            ended(error)

        def ended(result: Answer | RaftlockError) -> None:
            # Renew now, because the deadline may have been shortened.
            handle.next_renew_us = self._calls.now_us
            self._reschedule(handle)
            done(result)

        self._calls.bounded(
            lambda i: (int(Op.CHANGE_TTL), i, handle.resource, handle.token, ttl_ms, handle.rev),
            answered,
            until_us,
            timed_out,
            now_us,
        )
        # Assume the shorter TTL from the moment of sending until the change is known to have had no
        # effect (L8). This comes after `bounded`, which raises if there are too many calls.
        handle.changes.append(ttl_us)
        if ttl_us < handle.ttl_us:
            shorter = now_us + ttl_us - margin_us(ttl_us)
            handle.own_deadline_us = min(handle.own_deadline_us, shorter)
        handle.update_ttl()
        self._reschedule(handle)

    def close(self, now_us: int) -> None:
        """Release the leases that are being renewed.

        Locks tied to the session end with it, and unrenewed leases are left to expire. Holders are
        notified first, because they may still be working when another client gets the lock.
        """
        for handle in self.held:
            if not (handle.in_session or handle.renews):
                continue
            late = now_us >= self.deadline_us(handle)
            why = "its deadline passed" if late else "the client was closed"
            self.lose(handle, why, release_owed=False)
            if not handle.in_session:
                self._give_back(handle, None, now_us)

    def expire(self, now_us: int) -> None:
        """Mark the handles that are past their deadline as lost."""
        due = self._deadlines.take_due(now_us)
        if any(now_us >= self._session_alive_us(session) for session in self._living):
            # A session's deadline ends all its locks at once. Scan every handle, so that losses are
            # reported in the order of acquisition.
            due = self.held
        for handle in due:
            if now_us >= self.deadline_us(handle):
                self.lose(handle, "its deadline passed")
            self._reschedule(handle)

    def due_us(self) -> list[int]:
        """Return the times at which `expire` or `renew_due` has work."""
        times = [self._session_alive_us(session) for session in self._living]
        own = [self._deadlines.next_us()]
        if self._calls.connected:
            own.append(self._renewals.next_us())
        return times + [time for time in own if time is not None]
