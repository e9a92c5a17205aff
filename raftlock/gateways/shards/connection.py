"""A caller's connection to another shard, which outlives the node that it goes through.

It does what any client does after a disconnect: it says hello to another node, attaches its session there, and repeats
its request. The attempt that was cut off has an unknown outcome.
"""

import asyncio
from collections.abc import Callable

from raftlock.gateways.local.connection import (
    ANSWER_TIMEOUT_S,
    RETRIED,
    LocalConnection,
    attempt_timeout_s,
)
from raftlock.gateways.local.errors import NotServed
from raftlock.gateways.local.model import Caller
from raftlock.transport.ports import LocalNode
from raftlock_wire.answers import Answer, Goodbye
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status

PAUSE_MIN_S = 0.002
PAUSE_MAX_S = 0.1
"""Between two looks at whether the shard can be reached again."""


class RoutedConnection(LocalConnection):
    """A `LocalConnection` whose node may refuse it for a while, or lose it."""

    def __init__(
        self,
        node: LocalNode,
        caller: Caller,
        *,
        clock: Callable[[], float],
        jitter: Callable[[], float],
        label: str,
        cluster_id: str,
    ) -> None:
        super().__init__(node, caller, clock=clock, jitter=jitter, label=label)
        self.cluster_id = cluster_id
        """It never moves to a cluster that has replaced this one, where its session's ID would be another's."""
        self.certified = caller.principal
        """The name in the caller's certificate. A node may replace `principal` with that of a JWT."""
        self._client_name = ""
        self._has_channel = False
        self._is_bound = False

    def open(self, client_name: str) -> None:
        """Attach and send the hello now, or else before the first request."""
        self._client_name = client_name
        self._is_interrupted = bool(self._join())

    async def greeted(self) -> None:
        """Wait until the hello is answered or the connection closed, or raise NotServed."""
        until_s = self.clock() + ANSWER_TIMEOUT_S
        while not (self._is_welcome or self.closed_because):
            why = await self._restore(until_s)
            if not self.closed_because and (why or self.clock() >= until_s):
                raise NotServed(unknown=False, why=self._label + (why or self._lost_because))
            await self._greeted.wait()

    def bind(self) -> None:
        """Close instead of moving to another node from now on."""
        self._is_bound = True
        if self._is_interrupted:
            self.end("the connection to its node was lost")

    # Called by the remote shard

    def displace(self) -> None:
        """Make the next attempt through another node. The current one may still be answered."""
        if not self._is_bound:
            self._is_interrupted, self._has_channel = True, False

    def lose(self, why: str) -> None:
        """Note that the channel has ended. Unless the node has turned the caller away, a request goes on."""
        if self.closed_because or self._is_bound:
            self.end(why)
            return
        self._lost_because = why
        self.displace()
        self._end_attempt()
        self._greeted.set()
        # As after a change of leader, a waiter must ask for what it may have missed (R6).
        self._event((0, int(Event.ROUTES_LOST)))

    def end(self, why: str) -> None:
        """Close for this reason, unless the node has given one."""
        self.closed_because = self.closed_because or why
        self.close()

    def _goodbye(self, goodbye: Goodbye) -> None:
        # A node that stops has nothing against the caller.
        if goodbye.cause != "stopping":
            super()._goodbye(goodbye)

    # Reconnecting

    def _join(self) -> str:
        why = self._node.attach(self)
        if not why:
            self._has_channel, self._is_welcome = True, False
            self._greeted.clear()
            self._send_hello(self._client_name)
        return why

    async def _restore(self, until_s: float | None) -> str:
        pause_s = PAUSE_MIN_S
        while self._is_interrupted and not self.closed_because:
            why = "" if self._has_channel else self._join()
            why = why or await self._attach_session(until_s)
            if self._has_channel and not why:
                self._is_interrupted = False
            elif until_s is not None and self.clock() + pause_s >= until_s:
                return why or "the connection to its node was lost"
            else:
                await asyncio.sleep(pause_s * (0.5 + self._jitter()))
                pause_s = min(pause_s * 2, PAUSE_MAX_S)
        return self.closed_because

    async def _attach_session(self, until_s: float | None) -> str:
        """Attach the session, if there is one. Return why that is not settled, or "".

        No request may go before that: the refusal of a session that is not attached would be taken for its expiry.
        """
        if self.session is None:
            return ""
        fields = (self.session.id, self.session.nonce)
        array = await self._attempt(Op.ATTACH, fields, attempt_timeout_s(self.clock(), until_s))
        status = Status.UNKNOWN if array is None else Answer.from_array(array).status
        if status in (Status.OK, Status.SESSION_EXPIRED):
            return ""
        if status not in RETRIED:
            self.end("the session could not be resumed through another node")
        return "the cluster did not confirm the session in time"
