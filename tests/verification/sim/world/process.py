"""A simulated client process: a production client core on a simulated connection and clock."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Any, Protocol

from raftlock.client.core.core import HELLO_ID, ClientSession
from raftlock.client.net.connection import answer_in
from raftlock_wire.answers import Welcome
from raftlock_wire.membership import Membership
from raftlock_wire.messages import Op
from raftlock_wire.own import pack_own
from tests.verification.sim.profiles import FAULTS_US
from tests.verification.sim.world.client_link import SimLink
from tests.verification.sim.world.node import SimNode
from tests.verification.sim.world.world import World

HELLO_TIMEOUT_US = 500_000
LEADERLESS_US = 600_000
PRINCIPALS = ("", "alice", "alice", "bob")
STALL_CHANCE = 0.004
"""The probability that the process is descheduled right after a write to its socket."""


class Caller(Protocol):
    """A client or a gateway, as the cluster sees it."""

    number: int
    principal: str

    def receive(self, conn_id: int, payload: bytes) -> None:
        """Handle a frame from a connection."""

    def lost(self, conn_id: int) -> None:
        """Handle the node's closing of a connection."""


class Servers(Protocol):
    """The cluster, as a client sees it."""

    world: World
    nodes: dict[int, SimNode]

    def members(self) -> Membership:
        """Return the members that a client may connect to."""

    def open_connection(self, client: Caller, node_id: int, *, gateway: bool = False) -> int:
        """Connect to a node, and return the connection's id."""

    def to_node(self, client: Caller, node_id: int, conn_id: int, payload: bytes) -> None:
        """Send a frame on a connection."""

    def close_connection(self, node_id: int, conn_id: int) -> None:
        """Close a connection."""


class SimProcess[Core: ClientSession](ABC):
    """Connects to any member, reconnects, sleeps and restarts. A subclass does the work."""

    is_gateway = False

    def __init__(self, cluster: Servers, number: int, *, rate: float) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self.number = number
        self.principal = PRINCIPALS[number % len(PRINCIPALS)]
        self.rng = self._world.stream(f"client {number}")
        self._rate = rate
        self._base_us = self.rng.randint(0, 10**9)
        self.core = self._new_core()
        self._link = SimLink(self)
        self._conn_id = 0
        self._node = 0
        self._leaderless_since_us = 0
        self._timer = 0
        self._timer_us = 0
        self.paused = False
        self.dead = False
        self._postponed: list[Callable[[], object]] = []
        self._world.after(self.rng.randint(0, 200_000), self._connect)

    @abstractmethod
    def _new_core(self) -> Core:
        """Return the core of a process that has just started."""

    def note(self, text: str) -> None:
        """Add a line about this client to the trace."""
        self._world.note(f"c{self.number} {text}")

    # Clocks

    def now_us(self) -> int:
        """Return the client's own clock, which drifts."""
        return self._base_us + int(self._world.now_us * self._rate)

    def real_us_until(self, time_us: int) -> int:
        """Return the true time until this client's clock reads `time_us`."""
        return int((time_us - self.now_us()) / self._rate)

    # Connection

    @property
    def _greeted(self) -> bool:
        return self._link.wire is not None

    def _choose_node(self, members: Sequence[int]) -> int:
        node = self.rng.choice(members)
        if self.core.leader_id in self._cluster.nodes and self.rng.random() < 0.5:
            return self.core.leader_id
        return node

    def _connect(self) -> None:
        if self.dead or self._conn_id:
            return
        self._node = self._choose_node([m.node_id for m in self._cluster.members().members])
        self._conn_id = self._cluster.open_connection(self, self._node, gateway=self.is_gateway)
        conn_id = self._conn_id
        self._cluster.to_node(self, self._node, conn_id, pack_own([self._hello()]))

        def check_hello() -> None:
            if self._conn_id == conn_id and not self._greeted:
                self.drop()

        self._world.after(HELLO_TIMEOUT_US, check_hello)

    def _hello(self) -> object:
        return ClientSession.hello(f"c{self.number}")

    def _encode(self, messages: Sequence[Any]) -> bytes:
        return pack_own(messages)

    def send(self, messages: list[tuple[object, ...]]) -> None:
        """Write a frame to the connection."""
        self._cluster.to_node(self, self._node, self._conn_id, self._encode(messages))

    def drop(self, pause_us: int = 0) -> None:
        """Close the connection, and reconnect after `pause_us` or soon."""
        if not self._conn_id:
            return
        self._cluster.close_connection(self._node, self._conn_id)
        self._conn_id = 0
        if self._greeted:
            self.core.disconnected(self.now_us())
        self._link.wire = None
        self._world.after(pause_us or self.rng.randint(5_000, 100_000), self._connect)
        self.flush()

    def drop_soon(self, delay_us: int) -> None:
        """Close the connection after a delay."""
        self._world.after(delay_us, lambda: self._when_running(self.drop))

    def reconnect_perhaps(self) -> None:
        """Randomly reconnect, as some clients do after a partition heals."""
        if not self.paused and self.rng.random() < 0.3:
            self.drop()

    def _leave_a_node_without_leader(self) -> None:
        """Reconnect if this node has had no leader for a while: it may be partitioned or removed."""
        if self.core.leader_id:
            self._leaderless_since_us = 0
        elif not self._leaderless_since_us:
            self._leaderless_since_us = self._world.now_us
        elif self._world.now_us - self._leaderless_since_us > LEADERLESS_US:
            self._leaderless_since_us = 0
            self.drop()

    def lost(self, conn_id: int) -> None:
        """Handle the node's closing of a connection."""
        self._when_running(lambda: self.drop() if self._conn_id == conn_id else None)

    def receive(self, conn_id: int, payload: bytes) -> None:
        """Handle a frame from a connection."""
        self._when_running(lambda: self._received(conn_id, payload))

    def _received(self, conn_id: int, payload: bytes) -> None:
        if conn_id != self._conn_id or self.dead:
            return
        if self._greeted:
            self._run(self._link._received, payload)
        else:
            hello = answer_in(payload, Op.HELLO, HELLO_ID)
            if not isinstance(hello, Welcome):
                self.drop()
                return
            self._link.connect()
            self.core.connected(hello, self.now_us())
            self.flush()

    def flush(self) -> None:
        """Send the core's pending requests."""
        self._run(self._link.flush)

    def _run(self, step: Callable[..., None], *arguments: Any) -> None:
        self._link.run(step, *arguments)

    def tick_after(self, delay_us: int) -> None:
        """Set the timer, by the client's own clock."""
        at_us = self._world.now_us + int(delay_us / self._rate) + 1
        if self._timer_us and self._world.now_us < self._timer_us <= at_us:
            # The earlier timer will set a new one. Most flushes only postpone the deadline.
            return
        self._timer += 1
        timer = self._timer
        self._timer_us = at_us

        def tick() -> None:
            if timer == self._timer:
                self._timer_us = 0
                self._when_running(self._tick)

        self._world.at(at_us, tick)

    def _tick(self) -> None:
        if not self.dead:
            self._run(self._link._tick)

    # Faults

    def _when_running(self, action: Callable[[], object]) -> None:
        if self.paused:
            self._postponed.append(action)
        elif not self.dead:
            action()

    def pause(self) -> None:
        """Freeze the process or suspend its machine. CLOCK_BOOTTIME keeps running either way."""
        self.note("pauses")
        self.paused = True

    def stall_perhaps(self) -> int:
        """Randomly freeze the process in the middle of a call.

        Return the duration on its own clock.
        """
        if self.paused or self._world.now_us > FAULTS_US or self.rng.random() >= STALL_CHANCE:
            return 0
        stall_us = self.rng.randint(5_000, 80_000)
        self.pause()
        self._world.after(stall_us, self.resume)
        return int(stall_us * self._rate)

    def resume(self) -> None:
        """Resume, running timers before input as a process does when it wakes up."""
        self.paused = False
        if self.dead:
            return
        self.note("resumes")
        self._tick()
        postponed, self._postponed = self._postponed, []
        for action in postponed:
            self._when_running(action)
        self.flush()

    def _clear_process_state(self) -> None:
        if self._conn_id:
            self._cluster.close_connection(self._node, self._conn_id)
        self._conn_id = 0
        self._link.wire = None
        self._postponed.clear()

    def _start_anew(self) -> None:
        self._clear_process_state()
        self.core = self._new_core()
        self._link = SimLink(self)
        self._world.after(self.rng.randint(10_000, 500_000), self._connect)
