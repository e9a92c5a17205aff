"""The client algorithm of wire/PROTOCOL.md ("The client, in any language"), without I/O.

It combines one client's session, leases and acquires. Time is an argument, outgoing requests
collect in `calls.outbox`, and results are delivered by callback. AsyncClient and the simulator
drive the same object.
"""

from collections.abc import Callable, Container
from typing import Any

from raftlock.client.core.acquire import Acquire
from raftlock.client.core.handles import Handle
from raftlock.client.core.metadata import change_metadata
from raftlock.client.core.release import Release
from raftlock.client.core.retry import REQUESTS_MAX, Call, Calls, Request, Result, Rng, must_retry
from raftlock.client.core.session import Sessions, SessionView
from raftlock.client.errors import RaftlockError, TooManyRequests
from raftlock_wire.answers import Answer, Pushed, Welcome
from raftlock_wire.limits import PROTOCOL_VERSION, SLOTS_MAX
from raftlock_wire.messages import Op
from raftlock_wire.reading import Array, id_of, read_answer, read_event
from raftlock_wire.status import Status

HELLO_ID = 1


class ClientSession:
    """One client. `now_us` must be read before the resulting requests are sent."""

    def __init__(self, *, rng: Rng, nonces: Callable[[], bytes], session_ttl_ms: int) -> None:
        self.calls = Calls(rng)
        self._sessions = Sessions(
            self.calls,
            nonces=nonces,
            ttl_ms=session_ttl_ms,
            opened=self._session_opened,
            refused=self._session_refused,
        )
        self._leases = self._sessions.leases
        self._waiting: dict[Acquire, None] = {}
        """Acquires that are waiting for a session, in order."""
        self.leader_id = 0
        self.node_id = 0
        self.cluster_id = ""
        self.nodes: dict[int, str] = {}
        self.closing = False

    @property
    def now_us(self) -> int:
        """The time of the latest input."""
        return self.calls.now_us

    # The connection

    @staticmethod
    def hello(
        client_name: str, access_key: str | None = None, cluster_id: str | None = None
    ) -> tuple[Any, ...]:
        """Return a connection's first request. With `cluster_id`, other clusters refuse it."""
        versions = (PROTOCOL_VERSION, PROTOCOL_VERSION)
        return (int(Op.HELLO), HELLO_ID, *versions, cluster_id, access_key, client_name)

    def connected(self, welcome: Welcome, now_us: int) -> None:
        """Start using a connection whose hello was accepted."""
        self.calls.now_us = now_us
        self.node_id = welcome.node_id
        self.nodes = dict(welcome.nodes)
        before, self.cluster_id = self.cluster_id, welcome.cluster_id
        if before not in ("", self.cluster_id):
            self.cluster_gone(now_us)
        self.calls.got_connection()
        self._sessions.connected(now_us)
        self.tick(now_us)

    def rejected(self, error: RaftlockError, now_us: int) -> None:
        """Fail waiting callers now, rather than at their timeouts: no node accepts the API key."""
        self.calls.now_us = now_us
        self._session_refused(error)
        self.calls.rejected(error)

    def disconnected(self, now_us: int) -> None:
        """Handle the loss of the connection, which by itself ends no lock."""
        self.calls.now_us = now_us
        self.calls.lost_connection(now_us)

    def cluster_gone(self, now_us: int, why: str = "its cluster was replaced") -> None:
        """Lose every lock and session, since the cluster that now grants their names has none of them."""
        self.calls.now_us = now_us
        for handle in self.handles:
            self._leases.lose(handle, why, release_owed=False)
        self._sessions.cluster_gone()

    def abandon(self, why: str, now_us: int) -> None:
        """Lose every lock and end every call, because no connection will follow."""
        self.disconnected(now_us)
        self.cluster_gone(now_us, why)
        waiting, self._waiting = self._waiting, {}
        for acquire in waiting:
            acquire.cluster_gone()
        self.calls.expire_all(now_us)
        self.calls.tick(now_us)

    def received(self, leader_id: int, messages: list[Array], now_us: int) -> None:
        """Handle the messages of one frame. After BadFrame, close the connection."""
        self.calls.now_us = now_us
        self.calls.heard(now_us)
        self.leader_id = leader_id
        # Check deadlines first: a response that is read after one has passed must not create a
        # handle.
        self._leases.expire(now_us)
        if not self.closing:
            self._sessions.tick(now_us)
        for message in messages:
            if id_of(message):
                self.calls.answer(message, now_us)
            else:
                self.event(read_event(message), now_us)

    def event(self, event: Pushed, now_us: int) -> None:
        """Handle an event of the connection."""
        self._sessions.event(event, now_us)

    def received_late(self, calls: dict[int, Call], messages: list[Array], now_us: int) -> None:
        """Handle a frame of an earlier connection, whose unrepeated calls were `calls`.

        A renewal counts from when it was sent, so its answer is as good there as anywhere.
        """
        self.tick(now_us)
        for message in messages:
            if (call := calls.pop(id_of(message), None)) is not None:
                answer = read_answer(call.code, message)
                if answer.status == Status.OK:
                    call.on_answer(call, answer, call.sent_us)

    @property
    def why_no_session(self) -> str:
        """Why the last attempt to open or attach a session was refused, or an empty string."""
        return self._sessions.open_error

    @property
    def wants_node(self) -> str | None:
        """The leader's address, if the client is connected to another node."""
        if not self.leader_id or self.leader_id == self.node_id:
            return None
        return self.nodes.get(self.leader_id)

    # Acquires

    def acquire(self, wanted: Acquire, now_us: int) -> None:
        """Start an acquire, opening a session if needed. Its `on_done` gets the result."""
        self.calls.now_us = now_us
        if len(self.calls) + len(self._waiting) >= REQUESTS_MAX:
            raise TooManyRequests(
                f"this client already has {REQUESTS_MAX} pending requests, the maximum"
            )
        session = self._sessions.current or self._sessions.start(now_us)
        wanted.bind(self)
        if self._sessions.open is not None:
            self._begin(session, wanted, now_us)
        else:
            self._waiting[wanted] = None

    def forget(self, acquire: Acquire) -> None:
        """Drop an acquire that is still waiting for a session."""
        self._waiting.pop(acquire, None)

    def _begin(self, session: SessionView, acquire: Acquire, now_us: int) -> None:
        key = session.slots.take(acquire)
        if key is None:
            why = f"this client already has {SLOTS_MAX} pending acquires, the maximum"
            acquire.fail(TooManyRequests(why))
        else:
            acquire.begin(session, *key, now_us)

    def _session_opened(self, session: SessionView) -> None:
        waiting, self._waiting = self._waiting, {}
        for acquire in waiting:
            self._begin(session, acquire, self.now_us)

    def _session_refused(self, error: RaftlockError) -> None:
        waiting, self._waiting = self._waiting, {}
        for acquire in waiting:
            acquire.fail(error)

    def attach_again(self, session: SessionView) -> None:
        """Reattach a session that the node says is not attached to this connection."""
        self._sessions.attach_again(session)

    # Leases

    @property
    def handles(self) -> list[Handle]:
        """The handles that are held."""
        return self._leases.held

    def held_under(self, resource: str, token: int) -> Handle | None:
        """Return the handle for this resource and token, if this client holds it."""
        handle = self._leases.of_token(token)
        named = handle is not None and any(claim[0] == resource for claim in handle.claims)
        return handle if named else None

    def add_handle(self, handle: Handle) -> None:
        """Track a handle, and renew it if it has its own lease."""
        self._leases.add(handle)

    def deadline_us(self, handle: Handle) -> int:
        """Return the time until which the lock is certain to be held."""
        return self._leases.deadline_us(handle)

    def release(self, handle: Handle, now_us: int, done: Result | None = None) -> None:
        """Release a lock, retrying until answered or until the lease must have expired."""
        self.calls.now_us = now_us
        self._leases.release(handle, now_us, done)

    def release_token(
        self, resource: str, token: int, now_us: int, until_us: int, done: Result
    ) -> None:
        """Release a lock that this client has no handle for."""
        self.calls.now_us = now_us
        Release(self.calls, resource, token, done).start(now_us, until_us)

    def change_ttl(
        self, handle: Handle, ttl_ms: int, now_us: int, until_us: int, done: Result
    ) -> None:
        """Change the TTL of a lock that has its own lease."""
        self.calls.now_us = now_us
        self._leases.change_ttl(handle, ttl_ms, now_us, until_us, done)

    def change_metadata(
        self,
        handle: Handle,
        metadata: dict[str, str] | None,
        now_us: int,
        until_us: int,
        done: Result,
    ) -> None:
        """Replace a lock's metadata. `done` gets the final response or an error."""
        self.calls.now_us = now_us
        change_metadata(self.calls, self._leases, handle, metadata, until_us, done)

    # Other requests

    def request(
        self, build: Callable[[int], Request], now_us: int, until_us: int, done: Result
    ) -> None:
        """Retry a request that needs no session. `done` gets the final response or an error."""
        self.calls.now_us = now_us

        def answered(_call: Call, answer: Answer, _sent_us: int) -> bool:
            if must_retry(answer):
                return False
            done(answer)
            return True

        self.calls.bounded(build, answered, until_us, done, now_us)

    def close(self, now_us: int, in_use: Container[Handle] = ()) -> None:
        """Release the locks and close the session. If no response comes, they expire.

        The locks `in_use` stay as they are, and so does the session then, until a later call.
        """
        self.calls.now_us = now_us
        if not any(handle in in_use for handle in self.handles):
            self.closing = True
            self._leases.close(now_us)
            self._sessions.close()
            return
        session = self._sessions.current
        for acquire in (*self._waiting, *(session.slots.acquires if session else ())):
            acquire.give_up(now_us)
        for handle in self.handles:
            if handle.renews and handle not in in_use:
                self._leases.lose(handle, "the client was closed")
                self._leases.release(handle, now_us)

    # Time

    def tick(self, now_us: int) -> None:
        """Run the timers. Deadlines come first, so that nothing acts on an expired lock."""
        self.calls.now_us = now_us
        self._leases.expire(now_us)
        if not self.closing:
            self._sessions.tick(now_us)
        self.calls.tick(now_us)
        # After the calls, because a renewal that has just timed out makes its leases due again.
        self._leases.renew_due(now_us)

    def next_deadline_us(self) -> int | None:
        """Return when `tick` is next due, or None."""
        calls_us = self.calls.next_deadline_us()
        times = self._leases.due_us() + self._sessions.due_us()
        return min(times if calls_us is None else [*times, calls_us], default=None)

    @property
    def busy(self) -> bool:
        """Whether any call is unfinished."""
        return len(self.calls) > 0

    @property
    def is_needed(self) -> bool:
        """Whether a caller or a lock depends on the connection, rather than only some cleanup."""
        return self.calls.is_awaited or bool(self._waiting) or self._leases.holds_any
