"""How AsyncClient's calls find their shard, and wait for its response."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Any

from raftlock.client import arguments
from raftlock.client.clock import client_now_us
from raftlock.client.core.core import ClientSession
from raftlock.client.core.retry import Result
from raftlock.client.errors import RaftlockError, Unavailable, refusal_of
from raftlock.client.net.pending_calls import PendingCall, PendingCalls
from raftlock.client.net.router import Channel, Router
from raftlock_wire.answers import Answer
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

type Target = str | Channel | None
"""Where a request goes: to a name's shard, to a channel, or to the only shard that the client can mean."""

_SERVED = frozenset({Status.OK, Status.OFFERED, Status.NOT_HELD, Status.HELD, Status.ENDING})


class Routing(ABC):
    """The part of AsyncClient that sends requests. AsyncClient sets these attributes."""

    _router: Router
    _waiting: PendingCalls
    _timeout_ms: int
    _shard: int | None = None
    """The shard that this client is confined to."""

    @abstractmethod
    def _check_open(self) -> None:
        """Raise ClientClosed if the client is closed."""

    @abstractmethod
    def _check_process(self) -> None:
        """Raise unless the client is open, started, and belongs to this process and event loop."""

    async def _placed(self, until_us: int | None = None) -> None:
        """Wait until the number of shards is known, by default for the request timeout."""
        self._check_process()
        router = self._router
        if router.count:
            return
        left_us = self._timeout_ms * 1_000 if until_us is None else until_us - client_now_us()
        call = PendingCall()
        router.when_placed(call.resolve)
        try:
            await self._waiting.wait(call, left_us / 1e6)
        finally:
            router.forget(call.resolve)
        if not call.done:
            raise router.unreachable(router.first)
        if call.result is not None:
            raise call.result
        self._check_open()

    def _shards_of(self, prefix: str) -> Sequence[int]:
        return self._router.shards_of(prefix, is_prefix=True, within=self._shard)

    def _channel_of(self, name: str) -> Channel:
        (shard,) = self._router.shards_of(name, is_prefix=False, within=self._shard)
        return self._router.channel(shard)

    async def _only_channel(self) -> Channel:
        router = self._router
        if self._shard is None and router.set is not None and not router.set.directory.set_id:
            # It may have formed since.
            await router.refresh(self._timeout_ms / 1_000)
            self._check_open()
            if router.set is not None and not router.set.directory.set_id:
                return router.channel(router.home)
        shards = self._shards_of("")
        if len(shards) > 1:
            raise ValueError(
                f"this service has {len(shards)} shards, each with its own members, settings and"
                " audit log: choose one with client.shard(n)"
            )
        return router.channel(shards[0])

    async def _request[Kind: Answer](
        self, kind: type[Kind], op: Op, *fields: Any, to: Target = None
    ) -> Kind:
        """Validate and send a request, and return its answer. Raise ValueError or RaftlockError."""
        code, _, *valid = arguments.request((op, 1, *fields))
        answer = await self._routed(
            to,
            lambda core, until_us, done: core.request(
                lambda i: (code, i, *valid), client_now_us(), until_us, done
            ),
        )
        if isinstance(answer, kind) and answer.status in _SERVED:
            return answer
        raise refusal_of(answer)

    async def _routed(
        self, target: Target, begin: Callable[[ClientSession, int, Result], None]
    ) -> Answer:
        """Make a call on a shard. `begin` gets its core, the time limit and the callback."""
        until_us = client_now_us() + self._timeout_ms * 1_000
        await self._placed(until_us)
        while True:
            if isinstance(target, str):
                channel = self._channel_of(target)
            else:
                channel = target or await self._only_channel()
            try:
                return await self._call(channel, lambda core, done: begin(core, until_us, done))
            except Unavailable:
                if not channel.retired or channel is target:
                    raise
                self._check_open()

    async def _call(
        self, channel: Channel, begin: Callable[[ClientSession, Result], None]
    ) -> Answer:
        self._check_process()
        if channel.retired:
            raise self._router.unreachable(channel)
        call = PendingCall()
        begin(channel.core, call.resolve)
        channel.link.flush_soon()
        await self._waiting.wait(call)
        return self._answer(channel, call)

    def _answer(self, channel: Channel, call: PendingCall) -> Answer:
        result: Answer | RaftlockError = call.result
        if isinstance(result, RaftlockError):
            raise self._router.explained(channel, result)
        return result
