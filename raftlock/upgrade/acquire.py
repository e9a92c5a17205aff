"""A keyed acquire on a cluster that lacks ACQUIRE_KEYED: open the session of the key's nonce, and acquire in it."""

from raftlock.client.core.acquire import Acquire
from raftlock.client.core.retry import Call, Request
from raftlock.gateways.core.keyed import KeyedAcquire
from raftlock_wire.answers import (
    Answer,
    BadRequest,
    Granted,
    Overloaded,
    Queued,
    SessionExpired,
    SessionOpened,
)
from raftlock_wire.link import Sender
from raftlock_wire.messages import Op

SESSION_TTL_MS = 60_000


class _Alone(Sender):
    """A sender that shares its channel to an old node with nobody, since a channel can attach only so many sessions."""

    __hash__ = object.__hash__


class TwoStepAcquire(KeyedAcquire):
    """Falls back to two commands when the cluster refuses the one. Each "version" refusal switches ways."""

    _step = Op.ACQUIRE_KEYED

    def _build(self, request_id: int) -> Request:
        if self._step is Op.ACQUIRE_KEYED:
            return super()._build(request_id)
        if self._step is Op.OPEN_SESSION:
            return (int(Op.OPEN_SESSION), request_id, self._nonce, SESSION_TTL_MS)
        return Acquire._build(self, request_id)

    def _answered(self, call: Call, answer: Answer, sent_us: int) -> bool:
        step, lacks = self._step, isinstance(answer, Overloaded) and answer.reason == "version"
        bad_field = answer.field if isinstance(answer, BadRequest) else ""
        if step is Op.ACQUIRE_KEYED:
            # A node of 0.2.0 does not know the code.
            if lacks or bad_field == "code":
                self.sender = call.sender = _Alone(*self.sender)
                return self._go_to(Op.OPEN_SESSION, call, answer)
        elif isinstance(answer, SessionOpened):
            self._unfollow()
            self.session.session_id = answer.session
            return self._go_to(Op.ACQUIRE, call, answer)
        elif bad_field == "session":
            # The channel to an old node is new. Opening the session again attaches it.
            return self._go_to(Op.OPEN_SESSION, call, answer)
        elif lacks:
            self._step = Op.ACQUIRE_KEYED
        elif isinstance(answer, SessionExpired):
            # The key has been forgotten, so this is a new acquire.
            return self._go_to(Op.ACQUIRE_KEYED, call, answer)
        elif isinstance(answer, Granted):
            # It may repeat an old outcome, and does not say so.
            self._accept_offer(answer.token, self._link.now_us)
            return True
        elif isinstance(answer, Queued):
            self._follow(self.session.session_id, answer.count)
        return super()._answered(call, answer, sent_us)

    def _go_to(self, step: Op, call: Call, answer: Answer) -> bool:
        self._step = step
        self._link.calls.again(call, self._link.now_us)
        # If the next attempt has to wait, `Calls` counts an OVERLOADED itself.
        call.refused_attempts += bool(call.request_id) or not isinstance(answer, Overloaded)
        return False
