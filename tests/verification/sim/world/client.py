"""A simulated client that takes locks, and reports what it is told to the checks."""

from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Protocol

from raftlock.client.core.acquire import Acquire, AcquireResult
from raftlock.client.core.core import ClientSession
from raftlock.client.core.handles import Handle, HandleState
from raftlock.client.errors import OutcomeUnknown, RaftlockError
from raftlock_wire.answers import Answer
from raftlock_wire.messages import Op
from raftlock_wire.requests import Claim
from raftlock_wire.status import Status
from tests.verification.checks.history import History
from tests.verification.checks.history import Op as Done
from tests.verification.checks.table import TableChecks
from tests.verification.sim.world.process import Servers, SimProcess

ASK_US = 2_000_000


class ClientChecks(Protocol):
    """The part of the monitor that a client reports to."""

    history: History
    table: TableChecks
    outcomes: Counter[str]
    released_by_token: set[tuple[str, str, int]]

    def counts_on(self, client: SimClient) -> None:
        """Check a client's deadlines against the leader's."""

    def holds(self, client: SimClient, handle: Handle, claims: Sequence[Claim]) -> None:
        """Check a newly acquired handle."""


class SimClient(SimProcess[ClientSession]):
    """One client process, which acquires, holds, renews, releases, gives up, sleeps and dies."""

    def __init__(
        self, cluster: Servers, monitor: ClientChecks, number: int, *, rate: float
    ) -> None:
        super().__init__(cluster, number, rate=rate)
        self._monitor = monitor
        self._last_session = (1 << 40, bytes(16))
        self.stopping = False
        self.wanted: list[Acquire] = []
        self._called_us: dict[Acquire, int] = {}

    def _new_core(self) -> ClientSession:
        return ClientSession(
            rng=self.rng,
            nonces=lambda: self.rng.randbytes(16),
            session_ttl_ms=self.rng.choice([1_000, 2_000, 5_000]),
        )

    @property
    def last_session(self) -> tuple[int, bytes]:
        """Return the id and nonce of this client's latest session, or of one that never existed."""
        if (session := self.core._sessions.open) is not None:
            self._last_session = (session.session_id, session.nonce)
        return self._last_session

    @property
    def handles(self) -> list[Handle]:
        """Return the locks that this client holds."""
        return self.core.handles

    def relies_us(self, handle: Handle) -> int:
        """Return the true time until a handle's deadline."""
        return self.real_us_until(self.core.deadline_us(handle))

    def believes(self, handle: Handle) -> bool:
        """Return whether this client still relies on a handle."""
        return (
            not self.dead
            and handle.state is HandleState.HELD
            and self.now_us() < self.core.deadline_us(handle)
        )

    # Connection

    def _received(self, conn_id: int, payload: bytes) -> None:
        super()._received(conn_id, payload)
        if conn_id == self._conn_id:
            self._leave_a_node_without_leader()

    def _run(self, step: Callable[..., None], *arguments: Any) -> None:
        super()._run(step, *arguments)
        self._monitor.counts_on(self)

    # Faults

    def resume(self) -> None:
        """Resume after a pause, which may have outlasted a lease."""
        now_us = self.now_us()
        if any(now_us >= self.core.deadline_us(handle) for handle in self.core.handles):
            self._world.saw("a client sleeps past its lease")
        super().resume()

    def _clear_process_state(self) -> None:
        super()._clear_process_state()
        self.wanted.clear()
        self._called_us.clear()

    def die(self) -> None:
        """Crash, and restart as a new process."""
        if self.stopping or self.dead:
            return
        self.note("dies")
        self._start_anew()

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
        # Within a minimum hold, a release only shortens the lease.
        if isinstance(answer, Answer) and answer.status == Status.OK and handle.hold is None:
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

    def change_metadata(self, handle: Handle, metadata: dict[str, str] | None) -> None:
        """Replace the metadata of a lock."""
        self.note(f"changes the metadata of {handle.token} to {metadata}")
        now_us = self.now_us()
        self.core.change_metadata(handle, metadata, now_us, now_us + ASK_US, lambda _: None)

    def ask(self, op: Op, *fields: Any, then: Callable[[Answer], None] | None = None) -> None:
        """Send a raw request, bypassing the client's handles.

        `then` receives the answer if it is final.
        """

        def done(answer: Any) -> None:
            if then is not None and isinstance(answer, Answer) and answer.final:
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

        def record(answer: Answer) -> None:
            held = answer.status in (Status.OK, Status.OFFERED)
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
        self._monitor.holds(self, handle, [Claim(*claim) for claim in wanted.claims])
        if wanted.given_up or self.stopping:
            self.release(handle, self.now_us())

    def _lost_handle(self, handle: Handle) -> None:
        self.note(f"loses {handle.resource} {handle.token}: {handle.why_lost}")
        until_us = self._world.now_us + min(0, self.relies_us(handle))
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
