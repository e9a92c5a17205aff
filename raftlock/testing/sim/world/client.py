"""A simulated client: the production client session on a simulated connection and clock."""

from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from raftlock.client.core.acquire import Acquire, AcquireResult
from raftlock.client.core.core import ClientSession
from raftlock.client.core.handles import Handle, HandleState
from raftlock.client.errors import OutcomeUnknown, RaftlockError
from raftlock.testing.checks.history import History
from raftlock.testing.checks.history import Op as Done
from raftlock.testing.checks.table import TableChecks
from raftlock.testing.sim.profiles import FAULTS_US
from raftlock.testing.sim.world.client_link import SimLink
from raftlock.testing.sim.world.node import SimNode
from raftlock.testing.sim.world.world import World
from raftlock_wire.codec import pack, unpack
from raftlock_wire.membership import Membership
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

HELLO_TIMEOUT_US = 500_000
LEADERLESS_US = 600_000
PRINCIPALS = ("", "alice", "alice", "bob")
STALL_CHANCE = 0.004
"""The probability that the process is descheduled right after a write to its socket."""
ASK_US = 2_000_000


class Servers(Protocol):
    """The cluster, as a client sees it."""

    world: World
    nodes: dict[int, SimNode]

    def members(self) -> Membership:
        """Return the members that a client may connect to."""

    def open_connection(self, client: SimClient, node_id: int) -> int:
        """Connect to a node, and return the connection's id."""

    def to_node(self, client: SimClient, node_id: int, conn_id: int, payload: bytes) -> None:
        """Send a frame on a connection."""

    def close_connection(self, node_id: int, conn_id: int) -> None:
        """Close a connection."""


class ClientChecks(Protocol):
    """The part of the monitor that a client reports to."""

    history: History
    table: TableChecks
    outcomes: Counter[str]
    released_by_token: set[tuple[str, str, int]]

    def counts_on(self, client: SimClient) -> None:
        """Check a client's deadlines against the leader's."""

    def holds(self, client: SimClient, handle: Handle) -> None:
        """Check a newly acquired handle."""


class SimClient:
    """One client process, which acquires, holds, renews, releases, gives up, sleeps and dies."""

    def __init__(
        self, cluster: Servers, monitor: ClientChecks, number: int, *, rate: float
    ) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._monitor = monitor
        self.number = number
        self.principal = PRINCIPALS[number % len(PRINCIPALS)]
        self.rng = self._world.stream(f"client {number}")
        self._rate = rate
        self._base_us = self.rng.randint(0, 10**9)
        self.core = self._new_core()
        self._link = SimLink(self)
        self._last_session = (1 << 40, bytes(16))
        self._conn_id = 0
        self._node = 0
        self._timer = 0
        self._timer_us = 0
        self._leaderless_since_us = 0
        self.paused = False
        self.dead = False
        self.stopping = False
        self.wanted: list[Acquire] = []
        self._called_us: dict[Acquire, int] = {}
        self._postponed: list[Callable[[], None]] = []
        self._world.after(self.rng.randint(0, 200_000), self._connect)

    def _new_core(self) -> ClientSession:
        return ClientSession(
            rng=self.rng,
            nonces=lambda: self.rng.randbytes(16),
            session_ttl_ms=self.rng.choice([1_000, 2_000, 5_000]),
        )

    def note(self, text: str) -> None:
        """Add a line about this client to the trace."""
        self._world.note(f"c{self.number} {text}")

    @property
    def last_session(self) -> tuple[int, bytes]:
        """Return the id and nonce of this client's latest session, or of one that never existed."""
        if (session := self.core._sessions.open) is not None:
            self._last_session = (session.session_id, session.nonce)
        return self._last_session

    # Clocks

    def now_us(self) -> int:
        """Return the client's own clock, which drifts."""
        return self._base_us + int(self._world.now_us * self._rate)

    def believes(self, handle: Handle) -> bool:
        """Return whether this client still relies on a handle."""
        return (
            not self.dead
            and handle.state is HandleState.HELD
            and self.now_us() < self.core.deadline_us(handle)
        )

    def real_us_until(self, time_us: int) -> int:
        """Return the true time until this client's clock reads `time_us`."""
        return int((time_us - self.now_us()) / self._rate)

    # Connection

    @property
    def _greeted(self) -> bool:
        return self._link.wire is not None

    def _connect(self) -> None:
        if self.dead or self._conn_id:
            return
        members = [m.node_id for m in self._cluster.members().members]
        node: int = self.rng.choice(members)
        if self.core.leader_id in self._cluster.nodes and self.rng.random() < 0.5:
            node = self.core.leader_id
        self._node = node
        self._conn_id = self._cluster.open_connection(self, node)
        conn_id = self._conn_id
        self.send([ClientSession.hello(f"c{self.number}")])

        def check_hello() -> None:
            if self._conn_id == conn_id and not self._greeted:
                self.drop()

        self._world.after(HELLO_TIMEOUT_US, check_hello)

    def send(self, messages: list[tuple[object, ...]]) -> None:
        """Write a frame to the connection."""
        self._cluster.to_node(self, self._node, self._conn_id, pack(messages))

    def drop(self) -> None:
        """Close the connection, and reconnect soon."""
        if not self._conn_id:
            return
        self._cluster.close_connection(self._node, self._conn_id)
        self._conn_id = 0
        if self._greeted:
            self.core.disconnected(self.now_us())
        self._link.wire = None
        self._world.after(self.rng.randint(5_000, 100_000), self._connect)
        self.flush()

    def drop_soon(self, delay_us: int) -> None:
        """Close the connection after a delay."""
        self._world.after(delay_us, lambda: self._when_running(self.drop))

    def reconnect_perhaps(self) -> None:
        """Randomly reconnect, as some clients do after a partition heals."""
        if not self.paused and self.rng.random() < 0.3:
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
            hello = unpack(payload)[1]
            if hello[0] == 0 or hello[1] != Status.OK:
                self.drop()
                return
            self._link.connect()
            self.core.connected(hello, self.now_us())
            self.flush()
        self._leave_a_node_without_leader()

    def _leave_a_node_without_leader(self) -> None:
        """Reconnect if this node has had no leader for a while: it may be partitioned or removed."""
        if self.core.leader_id:
            self._leaderless_since_us = 0
        elif not self._leaderless_since_us:
            self._leaderless_since_us = self._world.now_us
        elif self._world.now_us - self._leaderless_since_us > LEADERLESS_US:
            self._leaderless_since_us = 0
            self.drop()

    def flush(self) -> None:
        """Send the core's pending requests."""
        self._run(self._link.flush)

    def _run(self, step: Callable[..., None], *arguments: Any) -> None:
        self._link.run(step, *arguments)
        self._monitor.counts_on(self)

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

    def _when_running(self, action: Callable[[], None]) -> None:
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
        now_us = self.now_us()
        if any(now_us >= self.core.deadline_us(handle) for handle in self.core.handles):
            self._world.saw("a client sleeps past its lease")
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
        self.wanted.clear()
        self._called_us.clear()

    def die(self) -> None:
        """Crash, and restart as a new process."""
        if self.stopping or self.dead:
            return
        self.note("dies")
        self._clear_process_state()
        self.core = self._new_core()
        self._link = SimLink(self)
        self._world.after(self.rng.randint(10_000, 500_000), self._connect)

    def restart(self) -> None:
        """Close the session without cancelling its waiters, and restart as a new process."""
        self.note("exits")
        self.core.close(self.now_us())
        self._world.after(20_000, self.die)

    def die_for_good(self) -> list[Handle]:
        """Crash permanently, and return the handles that were held."""
        self.note("dies for good")
        held = self.core.handles
        self._clear_process_state()
        self.dead = self.stopping = True
        return held

    def stop(self) -> None:
        """Shut down cleanly: cancel pending acquires, release held locks and close the session."""
        self.note("stops")
        self.stopping = True
        for wanted in list(self.wanted):
            wanted.give_up(self.now_us())
        self.core.close(self.now_us())
        self.flush()

    # Operations

    def acquire(self, wanted: Acquire, now_us: int) -> None:
        """Begin an acquire."""
        self.wanted.append(wanted)
        self._called_us[wanted] = self._world.now_us
        self.core.acquire(wanted, now_us)

    def give_up(self, wanted: Acquire, now_us: int) -> None:
        """Withdraw an acquire."""
        self.note(f"gives up {wanted.resource} slot {wanted.slot} n {wanted.n}")
        wanted.give_up(now_us)

    def release(self, handle: Handle, now_us: int) -> None:
        """Release a lock."""
        self.note(f"releases {handle.resource} {handle.token}")
        called_us = self._world.now_us
        self._record("release", handle.resource, handle.token, called_us, "")
        self.core.release(handle, now_us, partial(self._released, handle, called_us))

    def _released(self, handle: Handle, called_us: int, answer: Any) -> None:
        if isinstance(answer, tuple) and answer[1] == Status.OK:
            self._record("release", handle.resource, handle.token, called_us, "OK")

    def at(self, time_us: int, action: Callable[[], None]) -> None:
        """Run `action` at a time on this client's clock, or now if that has passed."""

        def act() -> None:
            if self.core is core and not core.closing:
                action()
                self.flush()

        core = self.core
        self._world.after(
            max(0, self.real_us_until(time_us)),
            lambda: self._when_running(act),
        )

    def change_ttl(self, handle: Handle, ttl_ms: int) -> None:
        """Change the ttl of a lock that is still held."""
        now_us = self.now_us()
        if handle.state is HandleState.HELD and handle.ttl_us:
            self.note(f"changes the ttl of {handle.token} to {ttl_ms}")
            self.core.change_ttl(handle, ttl_ms, now_us, now_us + ASK_US, lambda _: None)

    def ask(
        self, op: Op, *fields: Any, then: Callable[[tuple[Any, ...]], None] | None = None
    ) -> None:
        """Send a raw request, bypassing the client's handles.

        `then` receives the answer if it is final.
        """

        def done(answer: Any) -> None:
            if then is not None and isinstance(answer, tuple) and answer[2]:
                then(answer)

        if op == Op.RELEASE:
            self._monitor.released_by_token.add((self.principal, fields[0], fields[1]))
        now_us = self.now_us()
        self.core.request(lambda i: (int(op), i, *fields), now_us, now_us + ASK_US, done)

    def force(self, resource: str, token: int, *, now: bool) -> None:
        """Force-release a grant, as an administrator."""
        self.note(f"forces {resource} {token} now={now}")
        self.ask(Op.FORCE_RELEASE, resource, token, "the simulator wants it", now)

    def check(self, resource: str, token: int) -> None:
        """Ask whether a token is the current grant, and record the answer in the history."""
        called_us = self._world.now_us

        def record(answer: tuple[Any, ...]) -> None:
            held = answer[1] in (Status.OK, Status.OFFERED)
            self._record("check", resource, token, called_us, "OK" if held else "NOT_HELD")

        self.ask(Op.CHECK, resource, token, then=record)

    def _record(self, kind: str, resource: str, token: int, called_us: int, result: str) -> None:
        now_us = self._world.now_us
        self._monitor.history.add(
            Done(self.number, kind, resource, token, called_us, now_us, result)
        )

    def done(self, wanted: Acquire, result: AcquireResult | RaftlockError) -> None:
        """Handle the result of an acquire."""
        if wanted in self.wanted:
            self.wanted.remove(wanted)
        called_us = self._called_us.pop(wanted, self._world.now_us)
        handle = result.handle if isinstance(result, AcquireResult) else None
        if handle is None:
            self._acquire_failed(wanted, result)
            return
        self.note(f"holds {handle.resource} {handle.token} rev {handle.rev}")
        handle.on_lost = self._lost_handle
        self._record("acquire", handle.resource, handle.token, called_us, "OK")
        self._monitor.holds(self, handle)
        if wanted.given_up or self.stopping:
            self.release(handle, self.now_us())

    def _lost_handle(self, handle: Handle) -> None:
        self.note(f"loses {handle.resource} {handle.token}: {handle.why_lost}")
        until_us = self._world.now_us + min(0, self.real_us_until(self.core.deadline_us(handle)))
        self._monitor.history.add(
            Done(
                self.number,
                "lost",
                handle.resource,
                handle.token,
                until_us,
                until_us,
                handle.why_lost,
            )
        )

    def _acquire_failed(self, wanted: Acquire, result: AcquireResult | RaftlockError) -> None:
        status = result.status.name if isinstance(result, AcquireResult) else type(result).__name__
        self.note(f"got {wanted.resource} {status} slot {wanted.slot} n {wanted.n}")
        self._monitor.outcomes[status] += 1
        if wanted.n and not isinstance(result, OutcomeUnknown):
            self._monitor.table.close((wanted.session.session_id, wanted.slot, wanted.n), status)
