"""The client's session: opening, attaching, keep-alives, resynchronising and closing.

The server numbers a session's events. If a keep-alive shows that one was missed, the client lists
the session's locks before it extends their deadline (L9). A session that passes its local deadline
may still be alive on the server, so it is tracked until the server confirms its end (L11).
"""

from collections.abc import Callable
from typing import Protocol

from msgspec import Struct, field

from raftlock.client.core.handles import HandleState, margin_us
from raftlock.client.core.leases import Leases
from raftlock.client.core.retry import NOT_ALLOWED, Call, Calls
from raftlock.client.core.slots import Slots
from raftlock.client.errors import RaftlockError, refusal_of
from raftlock_wire import answers
from raftlock_wire.answers import Answer
from raftlock_wire.limits import LIST_PAGE_MAX
from raftlock_wire.messages import Event, GrantState, ListBy, Op
from raftlock_wire.status import Status

type WaitEvent = answers.GrantedEvent | answers.TimeoutEvent | answers.DeadlockEvent
"""The end of an acquire's wait."""


class PendingAcquire(Protocol):
    """What a session needs from an acquire in one of its slots. `Acquire` documents each method."""

    n: int

    def event(self, event: WaitEvent, now_us: int) -> None: ...

    def give_up(self, now_us: int) -> None: ...

    def resend(self, now_us: int) -> None: ...

    def session_timed_out(self, now_us: int) -> None: ...

    def session_expired(self, now_us: int) -> None: ...

    def cluster_gone(self) -> None: ...


class SessionView(Struct, eq=False):
    """The client's view of one session."""

    nonce: bytes
    session_id: int = 0
    """0 until it is open."""
    alive_us: int = 0
    """The session's deadline, which the locks tied to it share."""
    hi: int = 0
    """The highest event count in any response or event (L9)."""
    seen: int = 0
    next_keep_alive_us: int = 0
    keeping: Call | None = None
    resyncing: bool = False
    opening: Call | None = None
    attaching: Call | None = None
    closing: Call | None = None
    slots: Slots[PendingAcquire] = field(default_factory=Slots)


class Sessions:
    """The current session, if any, and those whose end the server has yet to confirm."""

    def __init__(
        self,
        calls: Calls,
        *,
        nonces: Callable[[], bytes],
        ttl_ms: int,
        opened: Callable[[SessionView], None],
        refused: Callable[[RaftlockError], None],
    ) -> None:
        """`opened` or `refused` is called with the outcome of opening a session."""
        self._calls = calls
        self._nonces = nonces
        self._ttl_ms = ttl_ms
        self._opened = opened
        self._refused = refused
        self.leases = Leases(calls, session_ttl_ms=ttl_ms, session_alive_us=self._alive_us)
        self.current: SessionView | None = None
        self._dying: dict[SessionView, None] = {}

    def _alive_us(self, session_id: int) -> int:
        session = self.current
        return session.alive_us if session is not None and session.session_id == session_id else 0

    @property
    def open(self) -> SessionView | None:
        """The current session, if it is open."""
        session = self.current
        return session if session is not None and session.session_id else None

    @property
    def open_error(self) -> str:
        """Why the last attempt to open or attach a session was refused, or an empty string."""
        session = self.current
        if session is None:
            return ""
        call = session.opening if self.open is None else session.attaching
        return call.why if call is not None else ""

    def connected(self, now_us: int) -> None:
        """Attach the open and the dying sessions to a new connection."""
        if (session := self.open) is not None:
            self._attach(session, now_us)
        for dying in self._dying:
            self._attach(dying, now_us)

    def cluster_gone(self) -> None:
        """End every session: the nodes now belong to another cluster, which has none of them."""
        for session in filter(None, (self.open, *self._dying)):
            self.over(session, expired=True, gone=True)

    def start(self, now_us: int) -> SessionView:
        session = SessionView(nonce=self._nonces())
        self.current = session

        def opened(call: Call, answer: Answer, sent_us: int) -> bool:
            if session is not self.current:
                return True
            if not isinstance(answer, answers.SessionOpened):
                # Give up on these even if they are not final. A session that an earlier attempt
                # opened holds nothing, and will expire.
                over = answer.final or answer.status in (*NOT_ALLOWED, Status.QUOTA_EXCEEDED)
                if over:
                    self.current = None
                    self._refused(refusal_of(answer))
                return over
            ttl_us = answer.ttl_ms * 1_000
            session.session_id = answer.session
            # Count from the first attempt: a retry gets the recorded outcome and does not extend
            # the session.
            session.alive_us = call.first_us + ttl_us - margin_us(ttl_us)
            session.next_keep_alive_us = sent_us if call.attempts > 1 else sent_us + ttl_us // 3
            self._calls.attach(session.session_id)
            self._opened(session)
            return True

        session.opening = self._calls.start(
            Call(lambda i: (int(Op.OPEN_SESSION), i, session.nonce, self._ttl_ms), opened), now_us
        )
        return session

    def _attach(self, session: SessionView, now_us: int) -> None:
        """Attach a session to the connection."""
        if session.attaching is not None:
            self._calls.finish(session.attaching)

        def attached(_call: Call, answer: Answer, _sent_us: int) -> bool:
            if not answer.final:
                return False
            session.attaching = None
            if isinstance(answer, answers.SessionOpened):
                self._note_count(session, answer.count)
                self._calls.attach(session.session_id)
                # Send a keep-alive now: its count reveals events missed while disconnected (R6).
                session.next_keep_alive_us = self._calls.now_us
            else:
                self.over(session, expired=True)
            return True

        nonce, session_id = session.nonce, session.session_id
        session.attaching = Call(lambda i: (int(Op.ATTACH), i, session_id, nonce), attached)
        self._calls.start(session.attaching, now_us)

    def attach_again(self, session: SessionView) -> None:
        """Reattach a session that the node says is not attached to this connection."""
        self._calls.detach(session.session_id)
        if session.attaching is None and self._calls.connected:
            self._attach(session, self._calls.now_us)

    def _keep_alive(self, session: SessionView, now_us: int) -> None:
        ttl_us = self._ttl_ms * 1_000

        def kept(_call: Call, answer: Answer, sent_us: int) -> bool:
            if not answer.final:
                if answer.status == Status.BAD_REQUEST:
                    self.attach_again(session)
                return False
            session.keeping = None
            if not isinstance(answer, answers.SessionAlive):
                self.over(session, expired=True)
                return True
            self._note_count(session, answer.count)
            alive_us = sent_us + ttl_us - margin_us(ttl_us)
            if answer.count != session.seen:
                # An event was missed. List the session's locks before extending them (L9).
                self._resync(session, answer.count, alive_us)
            else:
                session.alive_us = max(session.alive_us, alive_us)
            session.next_keep_alive_us = sent_us + ttl_us // 3
            return True

        session_id = session.session_id
        # No timeout of its own: `tick` ends it at the session's deadline, which can move while it
        # is in flight.
        session.keeping = Call(
            lambda i: (int(Op.KEEP_ALIVE), i, session_id), kept, session=session_id
        )
        self._calls.start(session.keeping, now_us)

    def over(self, session: SessionView, *, expired: bool, gone: bool = False) -> None:
        """End a session locally. Its locks are lost, and it creates no more handles.

        `expired` means that the server has ended it. Otherwise only the local deadline has passed
        and the server may still grant its acquires, so these are cancelled and the session is
        closed (L11). `gone` means that its whole cluster was replaced.
        """
        now_us = self._calls.now_us
        if session is self.current:
            self.current = None
            self._dying[session] = None
            if session.keeping is not None:
                self._calls.finish(session.keeping)
                session.keeping = None
            for handle in self.leases.of_session(session.session_id):
                if not handle.frozen:
                    self.leases.lose(handle, "its session ended", release_owed=False)
            if not expired:
                self._close(session)
        for acquire in session.slots.acquires:
            if gone:
                acquire.cluster_gone()
            elif expired:
                acquire.session_expired(now_us)
            else:
                acquire.session_timed_out(now_us)
        if expired:
            self._dying.pop(session, None)
            if session.closing is not None:
                self._calls.finish(session.closing)

    def _close(self, session: SessionView) -> None:
        session_id = session.session_id

        def closed(_call: Call, answer: Answer, _sent_us: int) -> bool:
            if answer.final:
                self.over(session, expired=True)
            elif answer.status == Status.BAD_REQUEST:
                self.attach_again(session)
            return answer.final

        session.closing = Call(
            lambda i: (int(Op.CLOSE_SESSION), i, session_id), closed, session=session_id
        )
        self._calls.start(session.closing, self._calls.now_us)

    @staticmethod
    def _note_count(session: SessionView, count: int) -> None:
        session.hi = max(session.hi, count)

    def _resync(self, session: SessionView, count: int, alive_us: int) -> None:
        """List the session's locks. A handle that was held beforehand and is not listed is lost."""
        if session.resyncing:
            return
        session.resyncing = True
        held = self.leases.of_session(session.session_id)
        found: dict[int, int] = {}

        def done() -> None:
            session.resyncing = False
            if session is not self.current:
                return
            for handle in held:
                state = found.get(handle.token)
                if state is None:
                    self.leases.lose(handle, "the cluster no longer lists it in this session")
                elif state == GrantState.ENDING:
                    self.leases.freeze(handle)
            forced = [
                handle
                for handle in held
                if handle.state is not HandleState.RELEASED
                and found.get(handle.token, GrantState.ENDING) == GrantState.ENDING
            ]
            self.leases.explain(forced, self._calls.now_us)
            # The missed event may concern a lock with its own lease, which this list does not
            # settle. A renewal does.
            self.leases.renew_soon(session.session_id)
            for acquire in session.slots.acquires:
                acquire.resend(self._calls.now_us)
            session.seen = max(session.seen, count)
            session.alive_us = max(session.alive_us, alive_us)

        def page(cursor: str) -> None:
            fields = (int(ListBy.SESSION), session.session_id, cursor, LIST_PAGE_MAX, False)
            call = Call(lambda i: (int(Op.LIST), i, *fields), listed, timed_out, session.alive_us)
            call.session = session.session_id
            self._calls.start(call, self._calls.now_us)

        def listed(_call: Call, answer: Answer, _sent_us: int) -> bool:
            if not (answer.final and isinstance(answer, answers.LockPage)):
                return False
            found.update((info.token, info.state) for info in answer.locks if info.token)
            if answer.cursor:
                page(answer.cursor)
            else:
                done()
            return True

        def timed_out(_call: Call) -> None:
            session.resyncing = False

        page("")

    def event(self, event: answers.Pushed, now_us: int) -> None:
        """Handle an event. If an unknown one is counted, the next keep-alive finds the gap."""
        if (session := self.open) is None:
            return
        if isinstance(event, answers.RoutesLost):
            session.next_keep_alive_us = now_us
        elif isinstance(event, answers.SessionEvent) and event.session == session.session_id:
            self._session_event(session, event, now_us)

    def _session_event(
        self, session: SessionView, event: answers.SessionEvent, now_us: int
    ) -> None:
        if isinstance(event, answers.SessionEndedEvent):
            self.over(session, expired=True)
            return
        self._note_count(session, event.count)
        if event.count == session.seen + 1:
            session.seen = event.count
        else:
            # A gap or a duplicate. A keep-alive's count tells which (L9).
            session.next_keep_alive_us = now_us
        if isinstance(event, answers.GrantedEvent | answers.TimeoutEvent | answers.DeadlockEvent):
            acquire = session.slots.get(event.slot)
            if acquire is not None and acquire.n == event.n:
                acquire.event(event, now_us)
        elif isinstance(event, answers.LockEvent) and (handle := self.leases.of_token(event.token)):
            handle.learn_forcing(event)
            if event.code == Event.CUT:
                self.leases.freeze(handle)
            else:
                self.leases.lose(handle, "it was taken away", release_owed=False)

    def close(self) -> None:
        """End the current session locally, and close it on the server."""
        session, was_open, self.current = self.current, self.open, None
        if session is not None and was_open is not None:
            if session.keeping is not None:
                self._calls.finish(session.keeping)
            self._dying[session] = None
            self._close(session)

    def tick(self, now_us: int) -> None:
        """End the session at its deadline, or send a keep-alive if one is due."""
        if (session := self.open) is None:
            return
        if now_us >= session.alive_us:
            self.over(session, expired=False)
        elif session.keeping is None and now_us >= session.next_keep_alive_us:
            self._keep_alive(session, now_us)

    def due_us(self) -> list[int]:
        """Return the times at which `tick` has work."""
        if (session := self.open) is None:
            return []
        return [session.alive_us] + [session.next_keep_alive_us] * (session.keeping is None)
