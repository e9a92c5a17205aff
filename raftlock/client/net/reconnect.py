"""The I/O around the client's core: one connection at a time, the clock and one timer.

It chooses a node, follows the leader, detects dead connections and reconnects.
"""

import asyncio
import contextlib
import random
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from raftlock.client.access_keys import AccessKey
from raftlock.client.clock import client_now_us
from raftlock.client.core.core import ClientSession
from raftlock.client.errors import RaftlockError, Unauthenticated, Unavailable
from raftlock.client.net.alarm import Alarm
from raftlock.client.net.connection import CONNECT_TIMEOUT_S, Connection, check_hello, why_unreached
from raftlock.client.net.connector import Connector
from raftlock.client.net.credential import Credential
from raftlock.client.net.scout import LEADER_UNREACHABLE_S, Scout
from raftlock.client.net.suspect import Suspect
from raftlock.transport.dialer import Dialer
from raftlock_wire.answers import Welcome
from raftlock_wire.errors import WireError
from raftlock_wire.reading import read_frame
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.client.sharding.shard_set import ShardSet

RECONNECT_MIN_S, RECONNECT_MAX_S = 0.02, 0.5
CONNECT_TIMEOUTS_S = (0.5, 1.0, CONNECT_TIMEOUT_S)
"""The time to connect and complete the hello on each pass over the addresses, if there are several.

It starts short because a stopped process still accepts connections, and grows because all nodes may
be far away.
"""
FOLLOW_LEADER_S = 1.0
"""The least interval between moves to the leader."""
LEADERLESS_S = 0.6
"""A node without a leader for this long, about two election timeouts, may be partitioned."""
CHECK_INTERVAL_S = 0.1
"""The longest interval between checks of a connection's health."""
TIMER_STEP_S = 0.001
"""uvloop's timer resolution. It is added to a delay, so that the check does not run too early."""
SILENT_US = 150_000
"""A node that is silent for this long with a request in flight gets a probe."""
PROBE_S = 0.2
"""A node that does not answer a probe in this time may be dead, so others are tried.

Together with SILENT_US, this is about as long as the cluster takes to replace a silent leader, and
longer than a TCP retransmission.
"""
SHUTDOWN_TIMEOUT_S = 0.5
"""How long to wait for a connection to close gracefully."""
WAKE_UP_S = 0.5
"""The longest interval between readings of the client's clock while any deadline is pending."""
QUIET_WAIT_S = 0.3
"""How long a change of connection waits for a moment without a request in flight."""
FAR_US = 30_000
"""If no response is faster than this, a busy client pauses to move to the leader. It would otherwise
never be idle, and pay for the detour through another region with every request."""

_NO_KEY = "access_key"
"""The entry of `failures` that is about no endpoint."""
NO_LEADER = "the node has no leader"
_SILENT = "the node stopped responding"


class _Node(NamedTuple):
    endpoint: str
    hello_s: float
    """How long it took to answer the hello."""


class Guide(Protocol):
    """What a link needs from its client. `Router` documents each member."""

    set: ShardSet | None

    def greeted(self, link: Link, endpoint: str, welcome: Welcome) -> None: ...

    def rejected(self, error: RaftlockError) -> None: ...


class Link:
    """Maintains a connection to one shard, preferably to the leader, from `start` to `stop`."""

    def __init__(
        self,
        core: ClientSession,
        endpoints: Sequence[str],
        rng: random.Random,
        connector: Connector,
        access_key: AccessKey,
        guide: Guide,
        shard: int,
    ) -> None:
        self._core = core
        self._guide = guide
        self.shard = shard
        self._connector = connector
        self.credential = Credential(access_key)
        self._endpoints = endpoints
        self._rng = rng
        self._dialer = Dialer()
        self._scout = Scout(connector)
        self._suspect = Suspect()
        self._position = 0
        """The place in the rotation of addresses."""
        self._tried = 0
        """The number of attempts to connect since a node last knew a leader."""
        self._alarm = Alarm(self._tick)
        self._soon: asyncio.Handle | None = None
        self._runner: asyncio.Task[None] | None = None
        self._idle: asyncio.Event | None = None
        """What `settle` waits for. `flush` sets it when no call is unfinished."""
        self._follow_from = 0.0
        self.wire: Connection | None = None
        self.failures: dict[str, str] = {}
        """The latest failure of each endpoint since a leader was last reached."""
        self._rejection: tuple[Any, ...] = ()
        """The details of an API key rejection, if there was one since the last accepted hello."""
        self._failed_count = 0
        """The number of failed attempts since the first such rejection, including it."""

    @property
    def why_unreached(self) -> str:
        """The message for a request that found no connection."""
        return "; ".join(["no node could be reached in time", *self.failures.values()])

    def leave_unless(self, cluster_id: str) -> None:
        """Lose the locks and the connection if they are of a cluster that this one has replaced."""
        if self._core.cluster_id not in ("", cluster_id):
            self._core.cluster_gone(client_now_us())
            self._abort()

    def _abort(self) -> None:
        if (wire := self.wire or self._suspect.wire) is not None:
            wire.abort()

    def start(self) -> None:
        """Start connecting, unless already started."""
        if self._runner is None:
            self._runner = asyncio.get_running_loop().create_task(self._run())

    async def settle(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` for unfinished calls, unless no node was ever reached."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while self._core.busy and self._core.node_id:
                    self._idle = asyncio.Event()
                    await self._idle.wait()

    async def stop(self) -> None:
        """Close the connection and cancel the timer."""
        runner, self._runner = self._runner, None
        wire = self.wire
        if runner is not None:
            runner.cancel()
            self._scout.stop()
            await asyncio.wait({runner})
        if wire is not None:
            # Wait for the TLS shutdown, because the caller's loop may stop right after this.
            await asyncio.wait({wire.lost}, timeout=SHUTDOWN_TIMEOUT_S)
            wire.abort()
        self._alarm.cancel()
        self.credential.close()

    async def _run(self) -> None:
        """Stay connected, preferably to the leader."""
        loop = asyncio.get_running_loop()
        try:
            node = await self._connect(None, "")
            while True:
                began, endpoint = loop.time(), node.endpoint
                wanted = await self._stay(node)
                if self._core.leader_id:
                    self._tried = 0
                    self.failures = {e: why for e, why in self.failures.items() if e == endpoint}
                if wanted == _SILENT:
                    node = await self._replace(node)
                    continue
                self._hang_up()
                if loop.time() - began < FOLLOW_LEADER_S:
                    await asyncio.sleep(RECONNECT_MIN_S * (0.5 + self._rng.random()))
                node = await self._connect(wanted, endpoint)
        finally:
            self._suspect.close()
            self._hang_up()

    def _hang_up(self) -> None:
        wire, self.wire = self.wire, None
        if wire is not None:
            wire.close()
        if self._core.calls.connected:
            self._core.disconnected(client_now_us())

    async def _replace(self, node: _Node) -> _Node:
        """Connect to whichever node answers first. The renewals in flight count in either case."""

        def received_late(payload: bytes) -> None:
            _, messages = read_frame(payload)
            self._core.received_late(in_flight, messages, client_now_us())
            self.flush()

        calls = self._core.calls
        wire, self.wire = self.wire, None
        assert wire is not None
        calls.hold_back(holds=True)
        in_flight = calls.unrepeated
        async with self._suspect.while_silent(wire, calls.silence_us(client_now_us()) / 1e6):
            node = await self._connect(None, node.endpoint)
        if self.wire is None:
            self.wire = self._suspect.take()
            self.failures.pop(node.endpoint, None)
            calls.arriving(client_now_us())
        else:
            self._suspect.replaced(received_late)
        calls.hold_back(holds=False)
        self.flush()
        return node

    async def _connect(self, wanted: str | None, left: str) -> _Node:
        """Connect to the leader at `wanted`, or to the next node in rotation that accepts the hello."""
        loop = asyncio.get_running_loop()
        pause_s = RECONNECT_MIN_S
        while True:
            key = await self._key()
            # The membership may have changed since this client was configured. Once its endpoints
            # have all failed, also try the addresses that a node last reported.
            known = self._preferred()
            if self._tried >= self._address_count(known):
                known = self._all_known()
                shards = self._guide.set
                if shards and self._tried >= self._address_count(known) and self._core.is_needed:
                    shards.survey_soon(key)
            if wanted is None and known[self._position % len(known)] == left:
                # Skip the node just left: a stopped process accepts connections but never answers.
                self._position += 1
            endpoint = wanted or known[self._position % len(known)]
            self._position += wanted is None
            earlier, self._tried = self._tried, self._tried + 1
            timeout_s = self._connect_timeout_s(known, earlier)
            # Skip it only once, since it may be the only reachable node.
            follows, came_from, wanted, left = wanted is not None, left, None, ""
            expected = self._expected(endpoint, follows=follows)
            wire = self._connector.connection(self._received, key, expected)
            began, rejected, is_outdated = loop.time(), False, False
            try:
                async with asyncio.timeout(timeout_s) as limit:
                    await self._connector.open(wire, endpoint, self._dialer)
                    # Only now is the name resolved, and the number of its addresses known.
                    timeout_s = self._connect_timeout_s(known, earlier)
                    limit.reschedule(began + timeout_s)
                    asked = loop.time()
                    answer = await wire.hello
                    hello_s = loop.time() - asked
                welcome = check_hello(answer)
                if self._suspect.wire is not None:
                    # If it has answered at the same moment, the silent node is preferred.
                    await asyncio.sleep(0)
                self._failed_count, self._rejection = 0, ()
                self.failures.pop(endpoint, None)
                self._guide.greeted(self, endpoint, welcome)
                self._adopt(wire, key, welcome)
                return _Node(endpoint, hello_s)
            except TimeoutError:
                self.failures[endpoint] = f"{endpoint} did not answer within {timeout_s:g} s"
            except OSError as error:
                self.failures[endpoint] = f"{endpoint}: {why_unreached(error)}"
            except (WireError, Unavailable) as error:
                self.failures[endpoint] = f"{endpoint}: {error}"
            except Unauthenticated as error:
                self.failures[endpoint] = f"{endpoint}: {error}"
                is_outdated = self.credential.rejected()
                if not is_outdated:
                    self._rejection, rejected = error.details, True
            finally:
                if self.wire is not wire:
                    wire.close()
                    # A graceful TLS shutdown would wait 30 s for a silent peer.
                    wire.abort()
            if is_outdated:
                # This was no failure of the node, so try again at once with a new token.
                wanted, left = (endpoint if follows else None), came_from
                continue
            if follows:
                # The leader is unreachable from here. Go back to the previous node, which forwards
                # requests.
                wanted = came_from
                self._follow_from = loop.time() + LEADER_UNREACHABLE_S
            else:
                self._attempt_failed(rejected=rejected)
            # Most endpoints of a set are other shards', and a pause after each would add up.
            is_searching = self._guide.set is not None and self._tried < len(known)
            if loop.time() - began < FOLLOW_LEADER_S and not is_searching:
                await asyncio.sleep(pause_s * (0.5 + self._rng.random()))
                pause_s = min(pause_s * 2, RECONNECT_MAX_S)

    def _preferred(self) -> Sequence[str]:
        shards = self._guide.set
        return self._endpoints if shards is None else shards.directory.preferred(self.shard)

    def _all_known(self) -> list[str]:
        members = self._core.nodes.values()
        if (shards := self._guide.set) is None:
            return list(dict.fromkeys([*self._endpoints, *members]))
        is_current = shards.directory.routes[self.shard].cluster_id == self._core.cluster_id
        return shards.directory.addresses(
            self.shard, members if is_current else (), search=self._core.is_needed
        )

    def _expected(self, endpoint: str, *, follows: bool) -> str | None:
        """Return the cluster ID for a hello, or None if the endpoint may lead to any cluster."""
        if (shards := self._guide.set) is not None:
            return shards.directory.routes[self.shard].cluster_id or None
        # A reported address may belong to another cluster: a restored copy reports those of its
        # original. Only configured endpoints may lead to a new cluster, as they do after a restore
        # in place.
        return self._core.cluster_id if follows or endpoint not in self._endpoints else None

    async def _key(self) -> str | None:
        """Return the key for the next connection, once there is one."""
        while True:
            key = await self.credential.current()
            self.failures.pop(_NO_KEY, None)
            if self.credential.last_error:
                self.failures[_NO_KEY] = self.credential.last_error
            if not self.credential.is_missing:
                return key
            await asyncio.sleep(CHECK_INTERVAL_S)

    def _adopt(self, wire: Connection, key: str | None, welcome: Welcome) -> None:
        self.credential.accepted(key, welcome)
        if self._core.calls.connected:
            self._core.disconnected(client_now_us())
        self.wire = wire
        self._core.connected(welcome, client_now_us())
        self.flush()

    async def _stay(self, node: _Node) -> str | None:
        """Use a node as `_use` does, through as many connections as the tokens' lifetimes require."""
        refreshing = None
        if self.credential.can_be_refreshed:
            refreshing = asyncio.get_running_loop().create_task(self._refresh(node.endpoint))
        try:
            while True:
                wire = self.wire
                assert wire is not None
                wanted = await self._use(wire, *node)
                if self.wire is wire:
                    return wanted
        finally:
            if refreshing is not None:
                refreshing.cancel()

    async def _refresh(self, endpoint: str) -> None:
        """Replace the connection before its token expires, but only with one that the node has accepted."""
        while self.credential.can_be_refreshed:
            key = await self.credential.successor()
            wire = self._connector.connection(self._received, key, self._core.cluster_id)
            try:
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    await self._connector.open(wire, endpoint, self._dialer)
                    answer = await wire.hello
                welcome = check_hello(answer)
                await self._wait_until_idle()
                self._abort()
                self._adopt(wire, key, welcome)
            except OSError, WireError, Unavailable, Unauthenticated:
                # The old token is still good. If it expires first, `_run` reports what is wrong.
                continue
            finally:
                if self.wire is not wire:
                    wire.close()
                    wire.abort()

    async def _wait_until_idle(self) -> None:
        """Wait briefly until no request would have to be repeated on another connection."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(QUIET_WAIT_S):
                while self._core.calls.awaits_answer:  # noqa: ASYNC110 - the core has no callback for this
                    await asyncio.sleep(TIMER_STEP_S)

    def _address_count(self, endpoints: Sequence[str]) -> int:
        return sum(map(self._dialer.address_count, endpoints))

    def _connect_timeout_s(self, known: Sequence[str], tried: int) -> float:
        count = self._address_count(known)
        timeout_s = CONNECT_TIMEOUTS_S[min(tried // count, 2)] if count > 1 else CONNECT_TIMEOUT_S
        return max(timeout_s, self._suspect.patience_s)

    def _attempt_failed(self, *, rejected: bool) -> None:
        """Report a rejected key only after trying every address: one access file may be stale."""
        if not self._rejection:
            return
        self._failed_count += 1
        untried = self._address_count(self._preferred()) - self._failed_count
        if untried == 0 or (untried < 0 and rejected):
            fetch_error = (self.credential.last_error,) if self.credential.last_error else ()
            error = Unauthenticated(Status.UNAUTHENTICATED, self._rejection + fetch_error)
            self._core.rejected(error, client_now_us())
            self._guide.rejected(error)
            self.flush()

    async def _use(self, wire: Connection, endpoint: str, hello_s: float) -> str | None:
        """Use a connection until it is lost, or its node is silent, leaderless or a follower.

        Return the leader's address for a follower, _SILENT for a silent node, and otherwise None.
        """
        loop = asyncio.get_running_loop()
        led_at = loop.time()
        leader_checked_at = max(led_at, self._follow_from)
        probed_at: float | None = None
        partial_size, stays = 0, self._connector.stays_with(endpoint)
        left_s = CHECK_INTERVAL_S
        while True:
            try:
                async with asyncio.timeout(min(CHECK_INTERVAL_S, left_s + TIMER_STEP_S)):
                    await asyncio.shield(wire.lost)
                return None
            except TimeoutError:
                now = loop.time()
            if wire.partial_size > partial_size:
                self._core.calls.arriving(client_now_us())
            partial_size = wire.partial_size
            # Allow for a distant node. The hello, like a probe, takes just one round trip.
            round_trip_s = min(hello_s, self._core.calls.round_trip_us / 1e6)
            patience_s = self._suspect.patience_s
            left_s = (SILENT_US - self._core.calls.silence_us(client_now_us())) / 1e6
            if left_s > 0:
                probed_at = None
            elif probed_at is None:
                probed_at, left_s = now, PROBE_S
                self._core.calls.probe()
                self.flush()
            elif stays:
                probed_at, left_s = None, CHECK_INTERVAL_S
            elif (left_s := probed_at + max(PROBE_S, 2 * round_trip_s, patience_s) - now) <= 0:
                self.failures[endpoint] = f"{endpoint}: {_SILENT}"
                return _SILENT
            if stays:
                continue
            if self._core.leader_id or not self._core.busy:
                led_at = now
            elif now - led_at >= max(LEADERLESS_S, 2 * round_trip_s):
                self.failures[endpoint] = f"{endpoint}: {NO_LEADER}"
                return None
            # Among slow nodes, a move would keep renewals waiting for several of their delays.
            if now - leader_checked_at >= FOLLOW_LEADER_S and not patience_s:
                leader_checked_at = now
                leader = self._core.wants_node
                is_far = FAR_US < self._core.calls.round_trip_us < QUIET_WAIT_S * 1e6
                if (
                    (
                        is_far
                        or self._connector.moves_when_busy
                        or not self._core.calls.awaits_answer
                    )
                    and leader
                    and (leader in self._endpoints or self._scout.has_reached(leader))
                    and await self._drain()
                ):
                    return leader

    async def _drain(self) -> bool:
        """Hold back new requests briefly. Return whether those in flight were answered meanwhile."""
        calls = self._core.calls
        if calls.awaits_answer:
            calls.hold_back(holds=True)
            try:
                await self._wait_until_idle()
            finally:
                calls.hold_back(holds=False)
                self.flush()
        return not calls.awaits_answer

    def _received(self, payload: bytes) -> None:
        """Pass a frame to the core."""
        try:
            self._core.received(*read_frame(payload), client_now_us())
        finally:
            # Also after a malformed message: those before it may have set deadlines.
            self.flush()

    def flush_soon(self) -> None:
        """Flush after the tasks that are ready have run, so that their requests share a frame."""
        if self._soon is None:
            self._soon = asyncio.get_running_loop().call_soon(self.flush)

    def flush(self) -> None:
        """Send the core's outbox, and set the timer for its next deadline."""
        if self._soon is not None:
            self._soon.cancel()
            self._soon = None
        outbox = self._core.calls.outbox
        if outbox and self.wire is not None:
            self.wire.send(outbox)
            outbox.clear()
        next_us = self._core.next_deadline_us()
        if next_us is not None:
            # The loop's timers stop during suspend, so cap the delay to notice a resume soon.
            delay_s = min(max(0.0, (next_us - client_now_us()) / 1e6), WAKE_UP_S)
            self._alarm.ring_within(delay_s)
        if self._idle is not None and not self._core.busy:
            self._idle.set()

    def _tick(self) -> None:
        self._core.tick(client_now_us())
        if self._core.calls.silent:
            # The node may have vanished without closing the connection. Try the next one.
            self._abort()
        self.flush()
