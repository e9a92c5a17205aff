"""Sends a call's requests on the link, as its caller's, and tells the link which of them it may repeat."""

import asyncio
from collections import Counter
from collections.abc import Awaitable
from enum import Enum, auto
from typing import Protocol

from msgspec.msgpack import encode
from msgspec.structs import replace

from raftlock.gateways import callers
from raftlock.gateways.callers import Authenticator, Caller
from raftlock.gateways.cluster.shard import ShardClient
from raftlock.gateways.core.errors import InvalidCredentials, NotServed
from raftlock.gateways.etcd.errors import Failure
from raftlock.gateways.etcd.link.refusals import error_of, is_transient
from raftlock.gateways.etcd.link.view import ClusterView
from raftlock.gateways.etcd.rpc import Call, Code, RpcError
from raftlock_wire.answers import Answer
from raftlock_wire.ids import NO_NODE, is_jwt
from raftlock_wire.keys import Delete, KeyOperation, KeysResult, Txn
from raftlock_wire.limits import FRAME_SIZE_MAX
from raftlock_wire.link import Sender
from raftlock_wire.requests import KeepLease, NodeStatus, ReadKeys, Request, RevokeLease, WriteKeys

REQUEST_TIMEOUT_US = 7_000_000
"""As in etcd with its default election timeout."""
REQUEST_SIZE_MAX = FRAME_SIZE_MAX - 16
"""With its sender. The rest of a frame is for its id and the headers of two arrays."""
PROBE_EVERY_S = 2.0
"""Watches of keys are silent, so without requests a link would never notice that a remote node has vanished."""
NOTHING = Txn((), ())
"""Reading it tells the revision, and needs no permission."""

type Outcome = asyncio.Future[Answer | NotServed]


class Retry(Enum):
    """Which attempts are repeated. Those that had no effect always are."""

    AT_MOST_ONCE = auto()
    IDEMPOTENT = auto()
    """Also those whose outcome is unknown."""
    ENDLESS = auto()
    """The same, for as long as the call and its credential last. It is for calls that block, such as a watch."""


class Identities(Protocol):
    """The part of `Backend` that authenticates."""

    @property
    def authenticator(self) -> Authenticator: ...

    async def caller(self, address: str, certificate: str, credential: str | None) -> Caller: ...


class KeyClient:
    """Takes time only from the running loop and the shard's host, so the simulator can run it."""

    def __init__(self, shard: ShardClient, identities: Identities, *, has_own_node: bool) -> None:
        self.link = shard.link
        self._identities = identities
        self.has_own_node = has_own_node
        """If not, the link moves between nodes."""
        self.view = ClusterView()
        self.watches: Counter[tuple[str, str]] = Counter()
        """By host and principal."""
        self.joining = asyncio.Lock()
        """Held by the one watch that may collect the parts of a large revision."""
        self._loop = asyncio.get_running_loop()
        if not has_own_node:
            self._probe()

    async def caller(self, call: Call) -> Caller:
        """Authenticate a call. Raise RpcError."""
        peer = call.peer
        try:
            return call.caller or await self._identities.caller(
                peer.address, peer.certificate_name or "", call.token or None
            )
        except InvalidCredentials as error:
            raise _invalid_token(call, error.why) from None
        except NotServed as error:
            raise RpcError(Code.UNAVAILABLE, f"raftlock: {error.why}") from None

    async def while_valid[T](self, call: Call, caller: Caller, future: asyncio.Future[T]) -> T:
        """Wait for a result. Raise RpcError when the caller's credential expires or is revoked."""
        if caller.key is None:
            return await future
        try:
            async with self._identities.authenticator.while_valid(caller):
                return await future
        except callers.InvalidCredentials as error:
            raise _invalid_token(call, error.why) from None

    async def ask[A: Answer](
        self,
        call: Call,
        request: Request,
        accepted: type[A],
        retry: Retry,
        sent: list[Outcome] | None = None,
        *,
        patience_us: int = REQUEST_TIMEOUT_US,
    ) -> A:
        """Return the answer that accepts a request. Raise RpcError.

        `sent` gets the outcome of the last attempt even if the call is cancelled, so that it can undo that.
        """
        caller = await self.caller(call)
        sender = Sender(caller.principal, caller.address)
        if (size := len(encode((sender, request)))) > REQUEST_SIZE_MAX:
            raise Failure.TOO_LARGE.error()
        link, view, is_idempotent = self.link(), self.view, retry is not Retry.AT_MOST_ONCE
        done: Outcome = self._loop.create_future()
        outcomes = [done]
        if sent is not None:
            outcomes.append(self._loop.create_future())
            sent.append(outcomes[-1])

        def ends(answer: Answer) -> bool:
            view.heard(link, answer)
            if not is_transient(answer, is_idempotent=is_idempotent):
                return True
            return done.cancelled() or (call.requires_leader and view.lacks_leader)

        def reply(outcome: Answer | NotServed, _sent_us: int) -> None:
            for future in outcomes:
                if not future.done():
                    future.set_result(outcome)

        if view.take_status_due():
            # It goes first, so that the term is known when the other answers come.
            self._read_status()
        # If no node can be reached, none says that there is no leader.
        is_endless = retry is Retry.ENDLESS and (self.has_own_node or not call.requires_leader)
        attempts = link.send(
            sender,
            request,
            None if is_endless else link.now_us + REQUEST_TIMEOUT_US,
            reply,
            is_urgent=_keeps_or_frees(request),
            is_patient=True,
            ends=ends,
            once=not is_idempotent,
            patience_us=patience_us,
            size=size,
        )
        try:
            answer = await (
                self.while_valid(call, caller, done) if retry is Retry.ENDLESS else done
            )
        finally:
            if not attempts.over:
                done.cancel()
                link.give_up(attempts)
        if isinstance(answer, NotServed):
            if answer.unknown:
                raise Failure.TIMED_OUT.error()
            raise error_of(attempts.refusal) if attempts.refusal else Failure.NO_LEADER.error()
        if is_transient(answer, is_idempotent=is_idempotent):
            raise Failure.NO_LEADER.error()
        if answer.status:
            raise error_of(answer)
        if view.term_is_old:
            await self._read_status()
        assert isinstance(answer, accepted)
        return answer

    def _read_status(self) -> asyncio.Future[None]:
        link, done = self.link(), self._loop.create_future()

        def reply(outcome: Answer | NotServed, _sent_us: int) -> None:
            if isinstance(outcome, Answer):
                self.view.heard(link, outcome)
            if not done.done():
                done.set_result(None)

        until_us = link.now_us + REQUEST_TIMEOUT_US
        link.send(None, NodeStatus(0), until_us, reply, patience_us=REQUEST_TIMEOUT_US)
        return done

    def _probe(self) -> None:
        self._loop.call_later(PROBE_EVERY_S, self._probe)
        if self.watches and self.view.take_status_due():
            self._read_status()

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
        """Read from the link's node. While there is a leader, never go back behind a reported revision.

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


def _keeps_or_frees(request: Request) -> bool:
    if type(request) is WriteKeys:
        return type(request.operation) is Delete
    return type(request) in (KeepLease, RevokeLease)


def _invalid_token(call: Call, why: str) -> RpcError:
    explains = call.explains_token and is_jwt(call.token)
    return Failure.INVALID_TOKEN.because(why) if explains else Failure.INVALID_TOKEN.error()
