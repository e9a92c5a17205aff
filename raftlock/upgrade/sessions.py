"""A session for each caller, on a shard that may still have nodes of 0.2.0.

Such a node serves a session only to its own principal, so the worker's sessions cannot lend their slots there. Any
connection may fail over to one, so this holds until the shard has switched to the version that they refuse.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, cast

from raftlock.client.core.retry import Call, Calls, Rng
from raftlock.client.core.session import Sessions, SessionView
from raftlock.client.errors import RaftlockError
from raftlock.gateways.core.acquire import ANSWER_TIMEOUT_US, CallerAcquire
from raftlock.gateways.core.link import LinkSession
from raftlock.gateways.core.sessions import SessionPool
from raftlock.upgrade.forwarding import LINKS_SINCE
from raftlock_wire.answers import Answer, NamedValues
from raftlock_wire.link import Sender
from raftlock_wire.requests import NodeStatus


class MixedLinkSession(LinkSession):
    """Polls the shard's version, and uses the worker's sessions only once that is LINKS_SINCE."""

    def __init__(self, *, rng: Rng, nonces: Callable[[], bytes]) -> None:
        super().__init__(rng=rng, nonces=nonces)
        self._new_pool = partial(SessionPool, nonces=nonces)
        self._pools = _Pools(self.calls, self._pool)
        self._sessions = cast("Sessions", self._pools)
        self._version: int | None = None
        self.calls.start(Call(NodeStatus, self._status_told), 0)

    def _status_told(self, _call: Call, answer: Answer, _sent_us: int) -> bool:
        if not isinstance(answer, NamedValues):
            return False
        self._version = version = int(answer.values.get("state_machine_version", 0))
        self._session_opened(SessionView(b""))
        return version >= LINKS_SINCE

    def place(self, acquire: CallerAcquire, now_us: int) -> None:
        """Give an acquire a slot, once it is known in whose session."""
        if self._version is None:
            self._waiting[acquire] = None
            self.patience.schedule(acquire, acquire.limit_us)
            return
        self._pool, sender = self._pools.shared, acquire.sender
        if self._version < LINKS_SINCE:
            calls = cast("Calls", _CallsOf(self.calls, sender))
            answered = partial(self._open_answered, sender)
            new = self._new_pool(calls, opened=answered, refused=answered)
            self._pool = self._pools.callers.setdefault(sender, new)
            self._pools.placed_us[sender] = now_us
        super().place(acquire, now_us)

    def _open_answered(self, sender: Sender, outcome: SessionView | RaftlockError) -> None:
        for acquire in cast("list[CallerAcquire]", list(self._waiting)):
            if acquire.sender == sender:
                self.forget(acquire)
                self.patience.drop(acquire)
                if isinstance(outcome, SessionView):
                    self.place(acquire, self.now_us)
                else:
                    acquire.fail(outcome)


class _CallsOf:
    """The calls of a link, for sessions that belong to one sender."""

    def __init__(self, calls: Calls, sender: Sender) -> None:
        self._calls, self._sender = calls, sender

    def __getattr__(self, name: str) -> Any:
        return getattr(self._calls, name)

    def start(self, call: Call, now_us: int) -> Call:
        call.sender, call.is_urgent = self._sender, True
        return self._calls.start(call, now_us)


class _Pools(SessionPool):
    """The worker's sessions and those of its recent callers, as one pool."""

    def __init__(self, calls: Calls, shared: SessionPool) -> None:
        self._calls, self.shared = calls, shared
        self.callers: dict[Sender, SessionPool] = {}
        self.placed_us: dict[Sender, int] = {}

    @property
    def _all(self) -> list[Sessions]:  # type: ignore[override]
        return [kept for pool in (self.shared, *self.callers.values()) for kept in pool._all]

    def tick(self, now_us: int) -> None:
        """Also leave the sessions of idle callers to expire."""
        self.shared.tick(now_us)
        for sender, pool in list(self.callers.items()):
            sessions = [one for kept in pool._all for one in (kept.current, *kept._dying) if one]
            is_recent = now_us <= self.placed_us[sender] + ANSWER_TIMEOUT_US
            if is_recent or any(session.slots for session in sessions):
                pool.tick(now_us)
                continue
            del self.callers[sender], self.placed_us[sender]
            for one in sessions:
                self._calls.detach(one.session_id)
                for call in filter(None, (one.opening, one.attaching, one.keeping, one.closing)):
                    self._calls.finish(call)
