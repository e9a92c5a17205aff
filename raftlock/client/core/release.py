"""The request that ends a grant: now, or at the end of its minimum hold."""

from raftlock.client.core.handles import Handle
from raftlock.client.core.retry import NOT_ALLOWED, Call, Calls, Request, Result, failure
from raftlock_wire.answers import Answer, LeaseTerms
from raftlock_wire.messages import Op
from raftlock_wire.status import Status


class Release:
    """One release, retried until it is answered or its time is up."""

    __slots__ = ("_calls", "_done", "_held_back", "_resource", "_token")

    def __init__(
        self,
        calls: Calls,
        resource: str,
        token: int,
        done: Result | None,
        held_back: Handle | None = None,
    ) -> None:
        """`held_back` is the grant's handle, if it has a minimum hold."""
        self._calls = calls
        self._resource = resource
        self._token = token
        self._done = done
        self._held_back = held_back

    def start(self, now_us: int, until_us: int) -> None:
        """Send it. `done` gets the final response, or an error at `until_us`."""
        self._calls.start(Call(self._build, self._answered, self._timed_out, until_us), now_us)

    def _build(self, request_id: int) -> Request:
        resource, token, held_back = self._resource, self._token, self._held_back
        if held_back and (hold := held_back.hold) and self._calls.now_us < hold.until_us:
            # The lease then expires on time, whether or not this client is still there.
            ttl_ms = hold.covering_ms(self._calls.now_us)
            return (int(Op.CHANGE_TTL), request_id, resource, token, ttl_ms, held_back.rev)
        return (int(Op.RELEASE), request_id, resource, token)

    def _answered(self, _call: Call, answer: Answer, _sent_us: int) -> bool:
        if not answer.final and answer.status not in NOT_ALLOWED:
            return False
        if self._held_back and isinstance(answer, LeaseTerms) and answer.status == Status.HELD:
            self._held_back.learn(answer.rev, answer.ttl_ms * 1_000)
            return False
        if self._done is not None:
            self._done(answer)
        return True

    def _timed_out(self, call: Call) -> None:
        if self._done is not None:
            self._done(failure(call, f"the release of {self._resource!r} timed out"))
