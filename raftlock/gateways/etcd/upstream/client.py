"""Sends a call's requests to the node, and repeats them where that is safe."""

import asyncio
from collections.abc import Awaitable
from enum import Enum, auto

from msgspec.structs import replace

from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.rpc import Call, Code, RpcError
from raftlock.gateways.etcd.upstream.answers import KeyRejected, error_of, is_transient
from raftlock.gateways.etcd.upstream.pool import Dial, Pool
from raftlock.gateways.etcd.upstream.view import ClusterView
from raftlock_wire.answers import Answer, Overloaded
from raftlock_wire.ids import NO_NODE, is_jwt
from raftlock_wire.keys import KeyOperation, KeysAnswer, KeysResult, Txn
from raftlock_wire.requests import NodeStatus, ReadKeys, Request, WriteKeys
from raftlock_wire.status import Status

REQUEST_TIMEOUT_S = 7.0
"""As in etcd with its default election timeout."""
PAUSE_MIN_S = 0.002
PAUSE_MAX_S = 0.1
"""The pause between attempts doubles up to this. During an election the node holds them anyway."""
ENDLESS_PAUSE_MAX_S = 1.0
"""The same for watches and waiters, of which there may be thousands."""
NOTHING = Txn((), ())
"""Reading it tells the revision, and needs no permission."""


class Retry(Enum):
    """Which attempts are repeated. Those that had no effect always are."""

    AT_MOST_ONCE = auto()
    IDEMPOTENT = auto()
    """Also those whose outcome is unknown."""
    ENDLESS = auto()
    """The same, for as long as the call lasts. It is for calls that block, such as a watch."""


class Upstream:
    """The cluster, as the services use it."""

    def __init__(self, dial: Dial, *, has_access_rules: bool) -> None:
        self.view = ClusterView()
        self.pool = Pool(dial, self.view, has_access_rules=has_access_rules)
        self.joining = asyncio.Lock()
        """Held by the one watch that may collect the parts of a large revision."""
        self._now_s = asyncio.get_running_loop().time

    async def ask[A: Answer](
        self,
        call: Call,
        request: Request,
        accepted: type[A],
        retry: Retry,
        sent: list[asyncio.Future[Answer]] | None = None,
    ) -> A:
        """Return the answer that accepts a request. Raise RpcError.

        `sent` gets the attempts. They are answered even if the call is cancelled, so that it can undo them.
        """
        attempts = Attempts(self.view, call, retry, self._now_s())
        while True:
            attempt = self.pool.connection(call).send(request, attempts.until_s)
            if sent is None:
                answer = await attempt
            else:
                sent.append(attempt)
                answer = await asyncio.shield(attempt)
            if not answer.status:
                break
            await attempts.pause_after(answer)
        view = self.view
        if isinstance(answer, KeysAnswer) and answer.revision > view.revision:
            view.revision = answer.revision
        if view.term_is_old:
            await self.pool.connection(call).send(NodeStatus(0), attempts.until_s)
        assert isinstance(answer, accepted)
        return answer

    def write(
        self, call: Call, operation: KeyOperation, retry: Retry = Retry.AT_MOST_ONCE
    ) -> Awaitable[KeysResult]:
        """Carry out an operation through the log."""
        return self.ask(call, WriteKeys(0, operation), KeysResult, retry)

    def read(
        self, call: Call, operation: KeyOperation, retry: Retry = Retry.IDEMPOTENT
    ) -> Awaitable[KeysResult]:
        """Read linearizably."""
        return self.ask(call, ReadKeys(0, operation, stale=False), KeysResult, retry)

    async def read_serializable(self, call: Call, operation: KeyOperation) -> KeysResult:
        """Read from this node. While there is a leader, never go back behind a reported revision.

        A follower relays the answer to a write before it applies that write, whereas an etcd member
        answers from its own state. Clients therefore expect to read their writes from one member.
        """
        reported = self.view.revision
        try:
            request = ReadKeys(0, operation, stale=True)
            local = await self.ask(call, request, KeysResult, Retry.IDEMPOTENT)
        except RpcError as error:
            if Failure.FUTURE_REVISION.matches(error) and self.view.leader != NO_NODE:
                return await self.read(call, operation)
            raise
        if self.view.leader == NO_NODE:
            if call.requires_leader:
                return await self.read(call, operation)
            if self.view.lacks_leader:
                return local
        if local.revision >= reported:
            return local
        try:
            return await self.read(replace(call, requires_leader=True), operation)
        except RpcError as error:
            if error.code is Code.UNAVAILABLE and not call.requires_leader:
                return local
            raise


class Attempts:
    """Decides whether a request that was not accepted is sent again, and when."""

    __slots__ = ("_call", "_is_in_doubt", "_pause_s", "_retry", "_view", "until_s")

    def __init__(self, view: ClusterView, call: Call, retry: Retry, now_s: float) -> None:
        self._view = view
        self._call = call
        self._retry = retry
        self._pause_s = PAUSE_MIN_S
        self._is_in_doubt = False
        """Whether an earlier attempt may have taken effect."""
        self.until_s = now_s + REQUEST_TIMEOUT_S
        """When the next attempt is given up."""

    async def pause_after(self, refusal: Answer) -> None:
        """Wait until the next attempt is due. Raise RpcError if there is to be none."""
        if refusal.status == Status.UNKNOWN and self._retry is not Retry.AT_MOST_ONCE:
            self._is_in_doubt = True
        elif (
            type(refusal) is KeyRejected and self._call.explains_token and is_jwt(self._call.token)
        ):
            raise Failure.INVALID_TOKEN.because(refusal.why)
        elif not is_transient(refusal):
            raise error_of(refusal)
        if self._call.requires_leader and self._view.lacks_leader:
            raise Failure.NO_LEADER.error()
        pause_s = self._pause_s
        if isinstance(refusal, Overloaded):
            pause_s = max(pause_s, refusal.retry_after_ms / 1_000)
        next_s = asyncio.get_running_loop().time() + pause_s
        is_endless = self._retry is Retry.ENDLESS
        if is_endless:
            self.until_s = next_s + REQUEST_TIMEOUT_S
        elif next_s >= self.until_s:
            raise Failure.TIMED_OUT.error() if self._is_in_doubt else error_of(refusal)
        self._pause_s = min(2 * self._pause_s, ENDLESS_PAUSE_MAX_S if is_endless else PAUSE_MAX_S)
        await asyncio.sleep(pause_s)
