"""The link of one client to the cluster: it carries out what the core wants, over one connection at a time.

It owns the connection, the reading of the clock and the one timer. It must not know what is asked, or why.
"""

import asyncio
import contextlib
import random
import ssl
from collections.abc import Sequence
from typing import Any

from raftlock.client.clock import client_now_us
from raftlock.client.core.core import ClientSession
from raftlock.client.errors import Unauthenticated, Unavailable
from raftlock.client.net.connection import CONNECT_TIMEOUT_S, Connection, check_hello, why_unreached
from raftlock.transport.dialer import Dialer
from raftlock_wire.codec import unpack
from raftlock_wire.errors import WireError
from raftlock_wire.status import Status

RECONNECT_MIN_S, RECONNECT_MAX_S = 0.02, 0.5
PATIENCES_S = (0.5, 1.0, CONNECT_TIMEOUT_S)
"""A node is given so long to take a call and answer its hello, if there are others: a stopped one takes calls too. In the next
rounds they are given longer, as all may be far away."""
FOLLOW_LEADER_S = 1.0
"""A connection moves to the leader at most so often."""
OUT_OF_REACH_S = 60.0
"""A leader that cannot be reached from here is not followed again for so long."""
LEADERLESS_S = 0.6
"""A node that knows no leader for so long, twice an election timeout, may be cut off from the others: another is tried."""
LOOK_S = 0.1
"""A connection is looked at so often, and besides when its node's silence, or the time for a probe, is over."""
TIMER_STEP_S = 0.001
"""uvloop rounds its timers to that: a look that came early would have to be repeated."""
SILENT_US = 150_000
"""A node that has said nothing for so long, while something is asked, is asked how it is."""
PROBE_S = 0.2
"""Who does not answer that within so long is stopped or gone, and says so to nobody: another node is tried. The two together
are about as long as the other nodes take to replace a silent leader, and longer than TCP takes to send a lost packet again."""
GOODBYE_S = 0.5
"""A node is given so long to take note of the end of a connection."""
WAKE_UP_S = 0.5
"""The client's clock is looked at so often while anything has a deadline (guarantee 10)."""


class Link:
    """A connection, to the leader when it can be; kept up from `start` on."""

    def __init__(
        self,
        core: ClientSession,
        endpoints: Sequence[str],
        rng: random.Random,
        tls: ssl.SSLContext | None,
        access_key: str | None,
    ) -> None:
        self._core = core
        self._tls = tls
        self._access_key = access_key
        self._endpoints = endpoints
        self._rng = rng
        self._dialer = Dialer()
        self._timer: asyncio.TimerHandle | None = None
        self._soon: asyncio.Handle | None = None
        self._runner: asyncio.Task[None] | None = None
        self._follow_from = 0.0
        self.wire: Connection | None = None
        self.trouble = ""
        """Why the last attempt to connect failed."""
        self._rejection: tuple[Any, ...] = ()
        """Why a node rejected the access key, if one did since the last hello that was accepted."""
        self._failed_count = 0
        """The attempts that failed since the first such rejection, that one included."""

    @property
    def started(self) -> bool:
        """Return whether it was started, and not stopped since."""
        return self._runner is not None

    def start(self) -> None:
        """Begin to connect, if that has not begun."""
        if self._runner is None:
            self._runner = asyncio.get_running_loop().create_task(self._run())

    async def settle(self, timeout_s: float) -> None:
        """Wait until all that is asked is answered, for so long at most. Where no node was ever reached nothing was sent."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._core.busy and self._core.node_id:  # noqa: ASYNC110 - the core tells no one when it is idle
                    await asyncio.sleep(0.005)

    async def stop(self) -> None:
        """Close the connection and let the timer go."""
        runner, self._runner = self._runner, None
        wire = self.wire
        if runner is not None:
            runner.cancel()
            await asyncio.wait({runner})
        if wire is not None:
            # TLS says goodbye, too, and the caller's loop may end with what follows.
            await asyncio.wait({wire.lost}, timeout=GOODBYE_S)
            wire.abort()
        if self._timer is not None:
            self._timer.cancel()

    async def _run(self) -> None:
        """Keep a connection: to the node that leads when it is known, else to the next in turn."""
        loop = asyncio.get_running_loop()
        pause_s = RECONNECT_MIN_S
        position = tried = 0
        wanted: str | None = None
        left = ""
        while True:
            # The members may be others by now than when this client was configured: where none of its own endpoints
            # is of use, those that a node named last are tried too.
            known = (
                self._endpoints
                if tried < self._address_count(self._endpoints)
                else self._all_known()
            )
            if wanted is None and known[position % len(known)] == left:
                # Not the one again that was just left: a stopped node takes calls and answers none.
                position += 1
            endpoint = wanted or known[position % len(known)]
            position += wanted is None
            earlier, tried = tried, tried + 1
            patience_s = self._patience_s(known, earlier)
            # It is passed over once: where no other node can be reached it is the one to come back to.
            follows, came_from, wanted, left = wanted is not None, left, None, ""
            # An address that a node named may belong to another cluster: a restored copy names those of its original.
            # Only the configured endpoints may lead to a new cluster, as they do after a restore in place.
            learnt = follows or endpoint not in self._endpoints
            cluster_id = self._core.cluster_id if learnt else None
            wire = Connection(self._received, self._access_key, cluster_id)
            began, rejected = loop.time(), False
            try:
                async with asyncio.timeout(patience_s) as limit:
                    await self._dialer.connect(lambda wire=wire: wire, endpoint, self._tls)  # type: ignore[misc]
                    # Only now is it known whether the name has other addresses to try.
                    patience_s = self._patience_s(known, earlier)
                    limit.reschedule(began + patience_s)
                    asked = loop.time()
                    answer = await wire.hello
                    hello_s = loop.time() - asked
                check_hello(answer)
                self._failed_count, self._rejection = 0, ()
                self.wire = wire
                self._core.connected(answer, client_now_us())
                self.flush()
                left = endpoint
                wanted = await self._use(wire, hello_s)
                if self._core.leader_id:
                    tried = 0
                pause_s = RECONNECT_MIN_S
            except TimeoutError:
                self.trouble = f"{endpoint} did not answer within {patience_s:g} s"
            except OSError as error:
                self.trouble = f"{endpoint}: {why_unreached(error)}"
            except (WireError, Unavailable) as error:
                self.trouble = f"{endpoint}: {error}"
            except Unauthenticated as error:
                self.trouble = f"{endpoint}: {error}"
                self._rejection, rejected = error.details, True
            finally:
                wire.close()
                if self.wire is wire:
                    self.wire = None
                    self._core.disconnected(client_now_us())
                else:
                    # It was of no use: TLS would wait for half a minute for a goodbye of one that says nothing.
                    wire.abort()
            if not follows and not left:
                self._attempt_failed(rejected=rejected)
            if follows and not left:
                # The leader cannot be reached from here: the node that was left for it passes requests on.
                wanted = came_from
                self._follow_from = loop.time() + OUT_OF_REACH_S
            if loop.time() - began < FOLLOW_LEADER_S:
                await asyncio.sleep(pause_s * (0.5 + self._rng.random()))
                pause_s = min(pause_s * 2, RECONNECT_MAX_S)

    def _address_count(self, endpoints: Sequence[str]) -> int:
        return sum(map(self._dialer.address_count, endpoints))

    def _patience_s(self, known: Sequence[str], tried: int) -> float:
        count = self._address_count(known)
        return PATIENCES_S[min(tried // count, 2)] if count > 1 else CONNECT_TIMEOUT_S

    def _attempt_failed(self, *, rejected: bool) -> None:
        """Report a rejected key once every configured address has been tried: one node's access file may lag behind."""
        if not self._rejection:
            return
        self._failed_count += 1
        untried = self._address_count(self._endpoints) - self._failed_count
        if untried == 0 or (untried < 0 and rejected):
            error = Unauthenticated(Status.UNAUTHENTICATED, self._rejection)
            self._core.rejected(error, client_now_us())
            self.flush()

    def _all_known(self) -> list[str]:
        return list(dict.fromkeys([*self._endpoints, *self._core.nodes.values()]))

    async def _use(self, wire: Connection, hello_s: float) -> str | None:
        """Stay on a connection until it is lost, or another node leads, or this one knows of no leader or says nothing.

        Return the address of the node that leads, if it is known.
        """
        loop = asyncio.get_running_loop()
        led_at = loop.time()
        looked_at = max(led_at, self._follow_from)
        probed_at: float | None = None
        begun_size = 0
        left_s = LOOK_S
        while True:
            try:
                async with asyncio.timeout(min(LOOK_S, left_s + TIMER_STEP_S)):
                    await asyncio.shield(wire.lost)
                return None
            except TimeoutError:
                now = loop.time()
            if wire.begun_size > begun_size:
                self._core.asking.arriving(client_now_us())
            begun_size = wire.begun_size
            # The way there and back may be long. A hello is answered at once, as a probe is.
            way_s = min(hello_s, self._core.asking.quickest_us / 1e6)
            left_s = (SILENT_US - self._core.asking.silence_us(client_now_us())) / 1e6
            if left_s > 0:
                probed_at = None
            elif probed_at is None:
                probed_at, left_s = now, PROBE_S
                self._core.asking.probe()
                self.flush()
            elif (left_s := probed_at + max(PROBE_S, 2 * way_s) - now) <= 0:
                self.trouble = "the node stopped responding"
                return None
            if self._core.leader_id or not self._core.busy:
                led_at = now
            elif now - led_at >= max(LEADERLESS_S, 2 * way_s):
                self.trouble = "the node has no leader"
                return None
            if now - looked_at >= FOLLOW_LEADER_S:
                looked_at = now
                leader = self._core.wants_node
                if leader is not None and not self._core.asking.awaits_answer:
                    return leader

    def _received(self, payload: bytes) -> None:
        """Take a frame of the connection in use."""
        leader_id, *messages = unpack(payload, array_count_max=1 << 20)
        self._core.received(leader_id, messages, client_now_us())
        self.flush()

    def flush_soon(self) -> None:
        """Flush after the tasks that are ready to run: what they ask goes in the same frame."""
        if self._soon is None:
            self._soon = asyncio.get_running_loop().call_soon(self.flush)

    def flush(self) -> None:
        """Send what the core wants to say, and set the timer for its next deadline."""
        if self._soon is not None:
            self._soon.cancel()
            self._soon = None
        outbox = self._core.asking.outbox
        if outbox and self.wire is not None:
            self.wire.send(outbox)
            outbox.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        next_us = self._core.next_deadline_us()
        if next_us is not None:
            # The loop's timers stand still while the machine sleeps: look at the clock again soon after it woke up.
            delay_s = min(max(0.0, (next_us - client_now_us()) / 1e6), WAKE_UP_S)
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._tick)

    def _tick(self) -> None:
        self._timer = None
        self._core.tick(client_now_us())
        if self._core.asking.silent and self.wire is not None:
            # The next node in turn, then: this one says nothing, and may be gone without a word.
            self.wire.abort()
        self.flush()
