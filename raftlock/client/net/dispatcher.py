"""Sends an AsyncClient's calls to their shard, and waits for its response."""

from collections.abc import Callable, Sequence
from typing import Any

from msgspec import Struct, field

from raftlock.client import arguments
from raftlock.client.clock import client_now_us
from raftlock.client.core.core import ClientSession
from raftlock.client.core.handles import Handle, HandleState
from raftlock.client.core.retry import Result
from raftlock.client.errors import OutcomeUnknown, RaftlockError, Unavailable, refusal_of
from raftlock.client.lifetime import Lifetime
from raftlock.client.net.pending_calls import PendingCall, PendingCalls
from raftlock.client.net.router import Channel, Router
from raftlock_wire.answers import Answer
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

type Target = str | Channel | None
"""Where a request goes: to a name's shard, to a channel, or to the only shard that the client can mean."""

_SERVED = frozenset({Status.OK, Status.OFFERED, Status.NOT_HELD, Status.HELD, Status.ENDING})


class Dispatcher(Struct, eq=False):
    """The way from a client's coroutines to its cores. A confined client has a copy with its `shard`."""

    router: Router
    lifetime: Lifetime
    timeout_ms: int
    waiting: PendingCalls = field(default_factory=PendingCalls)
    shard: int | None = None

    def limit_us(self) -> int:
        """Return when a request that starts now times out."""
        return client_now_us() + self.timeout_ms * 1_000

    async def placed(self, until_us: int | None = None) -> None:
        """Wait until the number of shards is known, by default for the request timeout."""
        self.lifetime.check()
        router = self.router
        if router.count:
            return
        left_us = self.timeout_ms * 1_000 if until_us is None else until_us - client_now_us()
        call = PendingCall()
        router.when_placed(call.resolve)
        try:
            await self.waiting.wait(call, left_us / 1e6)
        finally:
            router.forget(call.resolve)
        if not call.done:
            raise router.unreachable(router.first)
        if call.result is not None:
            raise call.result
        self.lifetime.check_open()

    def shards_of(self, prefix: str) -> Sequence[int]:
        """Return the shards that can have names with this prefix. `placed` comes first."""
        return self.router.shards_of(prefix, is_prefix=True, within=self.shard)

    def channel_of(self, name: str) -> Channel:
        """Return the channel of a name's shard. `placed` comes first."""
        (shard,) = self.router.shards_of(name, is_prefix=False, within=self.shard)
        return self.router.channel(shard)

    async def _only_channel(self) -> Channel:
        router = self.router
        if self.shard is None and router.set is not None and not router.set.directory.set_id:
            # It may have formed since.
            await router.refresh(self.timeout_ms / 1_000)
            self.lifetime.check_open()
            if router.set is not None and not router.set.directory.set_id:
                return router.channel(router.home)
        shards = self.shards_of("")
        if len(shards) > 1:
            raise ValueError(
                f"this service has {len(shards)} shards, each with its own members, settings and"
                " audit log: choose one with client.shard(n)"
            )
        return router.channel(shards[0])

    async def request[Kind: Answer](
        self, kind: type[Kind], op: Op, *fields: Any, to: Target = None
    ) -> Kind:
        """Validate and send a request, and return its answer. Raise ValueError or RaftlockError."""
        code, _, *valid = arguments.request((op, 1, *fields))
        answer = await self.routed(
            to,
            lambda core, until_us, done: core.request(
                lambda i: (code, i, *valid), client_now_us(), until_us, done
            ),
        )
        if isinstance(answer, kind) and answer.status in _SERVED:
            return answer
        raise refusal_of(answer)

    async def routed(
        self, target: Target, begin: Callable[[ClientSession, int, Result], None]
    ) -> Answer:
        """Make a call on a shard. `begin` gets its core, the time limit and the callback."""
        until_us = self.limit_us()
        await self.placed(until_us)
        while True:
            if isinstance(target, str):
                channel = self.channel_of(target)
            else:
                channel = target or await self._only_channel()
            try:
                return await self.call(channel, lambda core, done: begin(core, until_us, done))
            except Unavailable:
                if not channel.retired or channel is target:
                    raise
                self.lifetime.check_open()

    async def call(
        self, channel: Channel, begin: Callable[[ClientSession, Result], None]
    ) -> Answer:
        """Make a call on a channel. `begin` gets its core and the callback."""
        self.lifetime.check()
        if channel.retired:
            raise self.router.unreachable(channel)
        call = PendingCall()
        begin(channel.core, call.resolve)
        channel.link.flush_soon()
        await self.waiting.wait(call)
        return self._answer(channel, call)

    async def release(self, handle: Handle) -> Answer:
        """Release a grant, and return the response."""
        self.lifetime.check()
        call = PendingCall()
        channel = _begin_release(handle, call.resolve)
        channel.link.flush_soon()
        # The core retries for as long as the lease may last, which can be far longer.
        await self.waiting.wait(call, self.timeout_ms / 1_000)
        if not call.done:
            call.resolve(OutcomeUnknown(f"the release of {handle.resource!r} timed out"))
        return self._answer(channel, call)

    def release_later(self, handle: Handle) -> None:
        """Release a grant in the background, unless the client's connections are closed."""
        if self.router.started and handle.state is not HandleState.RELEASED:
            _begin_release(handle, None).link.flush()

    def _answer(self, channel: Channel, call: PendingCall) -> Answer:
        result: Answer | RaftlockError = call.result
        if isinstance(result, RaftlockError):
            raise self.router.explained(channel, result)
        return result


def _begin_release(handle: Handle, done: Result | None) -> Channel:
    """Start a release, which the caller must flush."""
    channel: Channel = handle.channel
    if channel.retired:
        handle.release_owed = False
    channel.core.release(handle, client_now_us(), done)
    return channel
