"""The leases that a client holds: their deadlines, their renewals, and how they end (guarantees 7 and 10).

It owns the handles. It must not know of sessions more than until when one may be believed.
"""

from collections.abc import Callable, Sequence

from raftlock.client.core.handles import Handle, HandleState, margin_us
from raftlock.client.core.retry import (
    BACKOFF_MAX_US,
    NOT_ALLOWED,
    Answer,
    Ask,
    Asking,
    Result,
    failure,
)
from raftlock.client.core.timers import Timers
from raftlock.client.errors import RaftlockError, Unavailable
from raftlock_wire.limits import RENEW_ITEMS_MAX
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

RENEW_RETRY_US = 50_000


class Leases:
    """The handles that are held. A lock that lives in its session has its session's deadline."""

    def __init__(
        self, asking: Asking, *, session_ttl_ms: int, session_alive_us: Callable[[int], int]
    ) -> None:
        """Ask through `asking`; `session_alive_us` says until when a session, by its id, may be believed."""
        self._asking = asking
        self._session_ttl_us = session_ttl_ms * 1_000
        self._session_alive_us = session_alive_us
        self._held: dict[Handle, None] = {}
        self._of_token: dict[int, Handle] = {}
        self._living: dict[int, dict[Handle, None]] = {}
        """By session: the handles whose deadline is the session's, as it stands."""
        self._deadlines: Timers[Handle] = Timers()
        """Those of all other handles."""
        self._renewals: Timers[Handle] = Timers()
        """When each lease of its own is to be renewed, while no renewal of it is under way."""
        self._retry_us = RENEW_RETRY_US
        """The next pause after a renewal without an outcome."""

    @property
    def held(self) -> list[Handle]:
        """Return the handles that are held."""
        return list(self._held)

    def of_session(self, session_id: int) -> list[Handle]:
        """Return the handles that live in a session."""
        return [h for h in self._held if h.in_session and h.session == session_id]

    def of_token(self, token: int) -> Handle | None:
        """Return the handle that is held under a token."""
        return self._of_token.get(token)

    def deadline_us(self, handle: Handle) -> int:
        """Return until when a handle may be believed: a lock in a session has its session's deadline, as it stands."""
        if not handle.in_session or handle.frozen:
            return handle.own_deadline_us
        return self._session_alive_us(handle.session)

    def add(self, handle: Handle) -> None:
        """Keep a handle, and renew it if it has a lease of its own."""
        self._held[handle] = None
        self._of_token[handle.token] = handle
        self._look_again(handle)

    def _drop(self, handle: Handle) -> None:
        """Keep a handle no longer, if it is kept."""
        self._held.pop(handle, None)
        if self._of_token.get(handle.token) is handle:
            del self._of_token[handle.token]
        self._live(handle, lives=False)
        self._deadlines.drop(handle)
        self._renewals.drop(handle)

    def _look_again(self, handle: Handle) -> None:
        """Keep the times of a handle, as they are now: whatever changes a handle ends with this."""
        if handle not in self._held:
            return
        lives = handle.in_session and not handle.frozen
        self._live(handle, lives=lives)
        self._deadlines.keep(handle, None if lives else self.deadline_us(handle))
        renews = handle.renews and not handle.in_session and not handle.frozen
        self._renewals.keep(
            handle, handle.next_renew_us if renews and not handle.renewing else None
        )

    def _live(self, handle: Handle, *, lives: bool) -> None:
        """Let a handle's deadline be its session's, or not."""
        if lives:
            self._living.setdefault(handle.session, {})[handle] = None
        elif (living := self._living.get(handle.session)) is not None:
            living.pop(handle, None)
            if not living:
                del self._living[handle.session]

    def freeze(self, handle: Handle) -> None:
        """Keep the deadline that a handle has, for good: its lease runs out (ENDING)."""
        if not handle.frozen:
            handle.own_deadline_us = self.deadline_us(handle)
            handle.frozen = True
            self._look_again(handle)

    def lose(self, handle: Handle, why: str, *, release_owed: bool = True) -> None:
        """Count a handle as lost, and say so. It is not released here: only when its body has ended (L11)."""
        if handle.state is not HandleState.HELD:
            return
        handle.state = HandleState.LOST
        handle.why_lost = why
        handle.release_owed = release_owed
        self._drop(handle)
        if handle.on_lost is not None:
            handle.on_lost(handle)

    def renew_soon(self, session_id: int) -> None:
        """Let the leases of their own that a session acquired be renewed at once: a loss is learned by the answer."""
        for handle in self._held:
            if handle.renews and not handle.in_session and handle.session == session_id:
                handle.next_renew_us = self._asking.now_us
                self._look_again(handle)

    def renew_due(self, now_us: int) -> None:
        """Renew what is due, in as few requests as hold it."""
        if not self._asking.connected:
            return
        due = self._renewals.take_due(now_us)
        for start in range(0, len(due), RENEW_ITEMS_MAX):
            self._renew(due[start : start + RENEW_ITEMS_MAX], now_us)

    def _renew(self, handles: list[Handle], now_us: int) -> None:
        items = [(h.resource, h.token) for h in handles]

        def renewed(ask: Ask, answer: Answer, sent_us: int) -> bool:
            del ask
            ended(answer[3] if answer[1] == Status.OK else no_outcomes, sent_us)
            return True

        def given_up(ask: Ask) -> None:
            ended(no_outcomes, ask.sent_us)

        def ended(outcomes: Sequence[Answer], sent_us: int) -> None:
            known = [self._renewed(h, o, sent_us) for h, o in zip(handles, outcomes, strict=True)]
            pause_us = self._pause_us(failed=not all(known))
            for handle, is_known in zip(handles, known, strict=True):
                handle.renewing = False
                handle.next_renew_us = (
                    sent_us + handle.ttl_us // 3
                    if is_known
                    else self._asking.now_us + min(pause_us, handle.ttl_us // 10)
                )
                self._look_again(handle)

        no_outcomes = [(int(Status.UNKNOWN),)] * len(handles)
        for handle in handles:
            handle.renewing = True
        # Once: some may be lost before it is asked again, and renewed they would be kept from who waits for them.
        ask = Ask(lambda i: (int(Op.RENEW), i, items), renewed, given_up, once=True)
        self._asking.start(ask, now_us)

    def _pause_us(self, *, failed: bool) -> int:
        """Return how long to wait before leases without an outcome are renewed again: ever longer while there are such."""
        if not failed:
            self._retry_us = RENEW_RETRY_US
            return 0
        pause_us, self._retry_us = self._retry_us, min(2 * self._retry_us, BACKOFF_MAX_US)
        return self._asking.jittered(pause_us)

    def _renewed(self, handle: Handle, item: Answer, sent_us: int) -> bool:
        """Take what a renewal says of a lease. Return whether it says anything."""
        status = item[0]
        if handle.state is not HandleState.HELD:
            return True
        if status == Status.OK:
            handle.learn(item[2], item[3] * 1_000)
            deadline = sent_us + handle.ttl_us - margin_us(handle.ttl_us)
            handle.own_deadline_us = max(handle.own_deadline_us, deadline)
        elif status == Status.ENDING:
            handle.frozen = True
        elif status == Status.NOT_HELD:
            self.lose(handle, "the cluster reports that it is no longer held", release_owed=False)
        else:
            return False
        return True

    def release(self, handle: Handle, now_us: int, done: Result | None = None) -> None:
        """Release a lock: asked until answered, or until its lease is over (guarantee 7).

        One that was lost at the client's own deadline too: its body has ended now, and nobody need wait for the lease.
        """
        if handle.state is HandleState.HELD and now_us >= self.deadline_us(handle):
            # Its body kept the loop busy beyond the deadline: it is told that it was lost, not that it let go in time.
            self.lose(handle, "its deadline passed")
        if handle.state is not HandleState.HELD and not handle.release_owed:
            if done is not None:
                done(None)
            return
        handle.release_owed = False
        if handle.state is HandleState.HELD:
            handle.state = HandleState.RELEASED
            # It cannot be lost any more, and who listens refers back to it.
            handle.on_lost = None
            self._drop(handle)
        self._ask_release(handle.resource, handle.token, done, now_us, self._lease_end_us(handle))

    def release_token(
        self, resource: str, token: int, now_us: int, until_us: int, done: Result
    ) -> None:
        """Release by token, for a lock that this object did not acquire."""
        self._ask_release(resource, token, done, now_us, until_us)

    def _lease_end_us(self, handle: Handle) -> int:
        """Return until when a release is worth asking: by then the lease has run out by itself."""
        return self._asking.now_us + max(handle.ttl_us or self._session_ttl_us, 1_000_000)

    def _ask_release(
        self, resource: str, token: int, done: Result | None, now_us: int, until_us: int
    ) -> None:
        def answered(ask: Ask, answer: Answer, sent_us: int) -> bool:
            del ask, sent_us
            if not answer[2] and answer[1] not in NOT_ALLOWED:
                return False
            if done is not None:
                done(answer)
            return True

        def given_up(ask: Ask) -> None:
            if done is not None:
                done(failure(ask, f"the release of {resource!r} timed out"))

        self._asking.start(
            Ask(
                lambda i: (int(Op.RELEASE), i, resource, token),
                answered,
                given_up,
                until_us=until_us,
            ),
            now_us,
        )

    def change_ttl(
        self, handle: Handle, ttl_ms: int, now_us: int, until_us: int, done: Result
    ) -> None:
        """Set the ttl of a lock with a lease of its own."""
        ttl_us = ttl_ms * 1_000

        def answered(ask: Ask, answer: Answer, sent_us: int) -> bool:
            del ask
            if not answer[2] and answer[1] not in NOT_ALLOWED:
                return False
            handle.changes.remove(ttl_us)
            if answer[1] == Status.NOT_HELD:
                self.lose(
                    handle, "the cluster reports that it is no longer held", release_owed=False
                )
            elif answer[1] in (Status.OK, Status.HELD):
                # HELD: the lease has another rev, and the answer says which, and which ttl.
                handle.learn(answer[3], answer[4] * 1_000)
            handle.count_ttl()
            if answer[1] == Status.OK:
                deadline = sent_us + handle.ttl_us - margin_us(handle.ttl_us)
                handle.own_deadline_us = max(handle.own_deadline_us, deadline)
            ended(answer)
            return True

        def given_up(error: RaftlockError) -> None:
            handle.changes.remove(ttl_us)
            if not isinstance(error, Unavailable):
                # It may take effect at any time. What no node took cannot.
                handle.doubted_ttl_us = min(handle.doubted_ttl_us or ttl_us, ttl_us)
            handle.count_ttl()
            ended(error)

        def ended(result: Answer | RaftlockError) -> None:
            # The deadline may have been cut short.
            handle.next_renew_us = self._asking.now_us
            self._look_again(handle)
            done(result)

        self._asking.bounded(
            lambda i: (int(Op.CHANGE_TTL), i, handle.resource, handle.token, ttl_ms, handle.rev),
            answered,
            until_us,
            given_up,
            now_us,
        )
        # From the sending on the shortest counts, until it is known that it has no effect (L8). One that could not be
        # asked has raised above.
        handle.changes.append(ttl_us)
        if ttl_us < handle.ttl_us:
            shorter = now_us + ttl_us - margin_us(ttl_us)
            handle.own_deadline_us = min(handle.own_deadline_us, shorter)
        handle.count_ttl()
        self._look_again(handle)

    def close(self, now_us: int) -> None:
        """Release what is renewed. What lives in the session ends with it; what is left to run out is left.

        Who holds one is told first that it is lost: its body may still run, and another client may have the lock at once.
        """
        for handle in self.held:
            if not (handle.in_session or handle.renews):
                continue
            late = now_us >= self.deadline_us(handle)
            why = "its deadline passed" if late else "the client was closed"
            self.lose(handle, why, release_owed=False)
            if not handle.in_session:
                end_us = self._lease_end_us(handle)
                self._ask_release(handle.resource, handle.token, None, now_us, end_us)

    def expire(self, now_us: int) -> None:
        """Lose what is past its deadline."""
        due = self._deadlines.take_due(now_us)
        if any(now_us >= self._session_alive_us(session) for session in self._living):
            # A session ends for all that lives in it: then all are looked at, in the order in which they were got.
            due = self.held
        for handle in due:
            if now_us >= self.deadline_us(handle):
                self.lose(handle, "its deadline passed")
            self._look_again(handle)

    def due_us(self) -> list[int]:
        """Return when `expire` and `renew_due` have work."""
        times = [self._session_alive_us(session) for session in self._living]
        own = [self._deadlines.next_us()]
        if self._asking.connected:
            own.append(self._renewals.next_us())
        return times + [time for time in own if time is not None]
