"""Runs a job to success once in each period. The cluster decides whether it is due (P8)."""

import contextlib
from collections.abc import Mapping
from typing import TypedDict, Unpack

from raftlock.client import arguments
from raftlock.client.arguments import Seconds
from raftlock.client.clock import client_now_us
from raftlock.client.errors import (
    OutcomeUnknown,
    RaftlockError,
    Unavailable,
    refusal_of,
)
from raftlock.client.locking.lock import Lock
from raftlock.client.net.dispatcher import Dispatcher
from raftlock_wire import limits
from raftlock_wire.answers import Answer, BadRequest, RunPeriod
from raftlock_wire.messages import Op
from raftlock_wire.shards import explained
from raftlock_wire.status import Status


class JobOptions(TypedDict, total=False):
    """The keyword arguments of `once_per`."""

    ttl: Seconds | None
    wait: Seconds
    owner: str | None
    metadata: Mapping[str, str] | None


def default_wait_s(period_s: float) -> float:
    """Return how long to wait for another host's run. After a period, newer attempts are waiting."""
    return min(period_s, limits.WAIT_MS_MAX / 1_000)


class Attempt:
    """One host's attempt at a job. It belongs to the period in which this object is created."""

    def __init__(self, period: Seconds) -> None:
        """Raise ValueError."""
        self._period_ms = arguments.milliseconds(
            "period", period, limits.PERIOD_MS_MIN, limits.PERIOD_MS_MAX
        )
        self._since_us = client_now_us()

    def lock_options(self, **options: Unpack[JobOptions]) -> JobOptions:
        """Return the options of the job's lock. Raise TypeError."""
        if unknown := options.keys() - JobOptions.__annotations__.keys():
            raise TypeError(f"once_per() got an unexpected keyword argument {min(unknown)!r}")
        return {"wait": default_wait_s(self._period_ms / 1_000), **options}

    async def begin(self, dispatcher: Dispatcher, lock: Lock) -> RunPeriod:
        """Ask whether the job is due. Raise RaftlockError."""
        answer = await self._ask(dispatcher, lock, Op.BEGIN_RUN, None)
        assert isinstance(answer, RunPeriod)
        lock.raise_if_lost()
        return answer

    async def finish(self, dispatcher: Dispatcher, lock: Lock, exit_code: int) -> None:
        """Record the outcome. Raise RaftlockError if a success may not have been recorded."""
        if exit_code:
            # Only the audit log needs it, and the job's own failure matters more.
            with contextlib.suppress(RaftlockError):
                await self._ask(dispatcher, lock, Op.FINISH_RUN, exit_code)
            return
        while True:
            with contextlib.suppress(Unavailable, OutcomeUnknown):
                await self._ask(dispatcher, lock, Op.FINISH_RUN, 0)
                return

    async def _ask(
        self, dispatcher: Dispatcher, lock: Lock, op: Op, exit_code: int | None
    ) -> Answer:
        def build(request_id: int) -> tuple[int | str, ...]:
            # The wait is measured for each attempt, so that retries do not move it to a later period.
            last = (client_now_us() - self._since_us) // 1_000 if exit_code is None else exit_code
            return (int(op), request_id, lock.resource, lock.token, self._period_ms, last)

        lock.raise_if_lost()
        if lock.handle.channel.retired:
            raise lock.loss()
        until_us = dispatcher.limit_us()
        answer = await dispatcher.call(
            lock.handle.channel,
            lambda core, done: core.request(build, client_now_us(), until_us, done),
        )
        if answer.status in (Status.NOT_HELD, Status.ENDING):
            raise lock.refused(ending=answer.status == Status.ENDING)
        if isinstance(answer, BadRequest) and answer.field == "code":
            raise Unavailable(explained("version"))
        if answer.status != Status.OK:
            raise refusal_of(answer)
        return answer
