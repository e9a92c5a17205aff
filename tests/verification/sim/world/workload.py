"""The random mix of operations that a simulated client performs."""

from collections.abc import Callable, Sequence
from functools import partial

from raftlock.client.core.acquire import Acquire, AcquireResult
from raftlock.client.core.handles import Claims, Handle, HandleState
from raftlock.client.errors import RaftlockError, TooManyRequests
from raftlock.locks import CLAIMS_SINCE
from raftlock.locks.versions import RUNS_SINCE
from raftlock_wire.answers import Answer, RunPeriod
from raftlock_wire.messages import Op
from tests.verification.model import Model
from tests.verification.sim.profiles import NAMES_MAX, Setup
from tests.verification.sim.world.client import ASK_US, SimClient
from tests.verification.sim.world.queries import Questions
from tests.verification.sim.world.world import World

WANTED_MAX = 3
QUERY_CHANCE = 0.3
"""The fraction of steps in which a client also sends queries."""
SHARED_NAMES = ("s0", "s1")
"""Seldom taken exclusively, so that they often have several holders."""
TERMS = ((1, 0),) * 6 + ((1, 1), (1, 2), (1, 3), (1, 3), (1, 5), (2, 3), (2, 5), (3, 5))
"""(weight, limit)"""


class Workload:
    """Chooses one client's operations."""

    def __init__(
        self,
        world: World,
        client: SimClient,
        others: Sequence[SimClient],
        model: Model,
        setup: Setup,
    ) -> None:
        self._world = world
        self._client = client
        self._others = others
        self._rng = client.rng
        self._model = model
        self._resources = [f"r{number}" for number in range(setup.resources)]
        self._claims_share = setup.claims_share
        self._hoards = client.number <= setup.hoarders
        self._gap_us = (20_000, 400_000) if setup.busy else (60_000, 1_200_000)
        """The range of the pause between two operations."""
        self._wanted_max = 8 if setup.busy else WANTED_MAX
        names = [*self._resources, *SHARED_NAMES]
        self._questions = Questions(client, others, model, client.rng, names)

    def start(self) -> None:
        """Perform operations at random intervals until the client stops."""
        self._world.after(self._rng.randint(0, 500_000), self._act)

    def _act(self) -> None:
        client = self._client
        if client.stopping:
            return
        if not client.paused and not client.core.closing:
            try:
                self._step(client.now_us())
                if self._rng.random() < QUERY_CHANCE:
                    self._questions.ask()
            except TooManyRequests as error:
                client.note(f"refuses by itself: {error}")
            client.flush()
        self._world.after(self._rng.randint(*self._gap_us), self._act)

    def _step(self, now_us: int) -> None:
        """Perform one random operation."""
        client, rng = self._client, self._rng
        held = client.core.handles
        choice = rng.random()
        if self._hoards and choice < 0.5 and not (held or client.wanted):
            self._hoard()
        elif choice < 0.01:
            self._pile_up()
        elif choice < 0.01 + self._claims_share / 50:
            self._embrace()
        elif choice > 0.98 and self._model.version >= RUNS_SINCE:
            self._cron()
        elif held and choice < 0.45:
            client.release(rng.choice(held), now_us)
        elif held and choice < 0.54:
            self._change(rng.choice(held), now_us)
        elif held and choice < 0.58:
            self._force(rng.choice(held))
        elif client.wanted and choice < 0.61:
            client.give_up(rng.choice(client.wanted), now_us)
        elif held and choice < 0.67 and self._may_claim():
            self._change_metadata(rng.choice(held))
        elif len(client.wanted) < self._wanted_max:
            self._acquire(now_us)

    def _may_claim(self) -> bool:
        """Return whether to use a feature of claims. A cluster without them only refuses, so ask it seldom."""
        return self._model.version >= CLAIMS_SINCE or self._rng.random() < 0.1

    def claims(self) -> Claims:
        """Draw one exclusive name, one shared name or semaphore, or several names of any kinds."""
        rng = self._rng
        if rng.random() >= self._claims_share or not self._may_claim():
            return ((rng.choice(self._resources), 1, 1),)
        if rng.random() < 0.7:
            name = rng.choice(SHARED_NAMES if rng.random() < 0.8 else self._resources)
            return ((name, *rng.choice(TERMS)),)
        names = rng.sample([*SHARED_NAMES, *self._resources[:3]], rng.choice([2, 2, NAMES_MAX]))
        return tuple(
            (name, *rng.choice([(1, 1), rng.choice(TERMS), rng.choice(TERMS)])) for name in names
        )

    def _change(self, handle: Handle, now_us: int) -> None:
        """Change a TTL: now, just as a renewal is sent, or just before an unrenewed lease expires."""
        if not handle.ttl_us:
            return
        ttl_ms = self._rng.choice([300, 1_000, 2_000, 3_000])
        at_us, early_us = now_us, self._rng.randint(0, 3_000)
        if not handle.renews:
            at_us = handle.own_deadline_us - early_us
        elif self._rng.random() < 0.4:
            at_us = handle.next_renew_us + early_us // 2
        self._client.at(at_us, lambda: self._client.change_ttl(handle, ttl_ms))

    def _change_metadata(self, handle: Handle) -> None:
        """Change the metadata. Sometimes do it twice, and repeat the first as a delayed duplicate would."""
        client = self._client
        metadata = self._rng.choice([None, {"at": str(client.now_us())}])
        client.change_metadata(handle, metadata)
        if self._rng.random() < 0.25:
            first = (handle.resource, handle.token, handle.serial, metadata)
            client.change_metadata(handle, {"then": "again"})
            client.ask(Op.CHANGE_METADATA, *first)

    def _force(self, handle: Handle) -> None:
        """Force-release a grant. Any client can act as the administrator, including the holder."""
        now = self._rng.random() < 0.4
        self._client.force(self._rng.choice(handle.claims)[0], handle.token, now=now)

    def _hoard(self) -> None:
        """Acquire several locks with the same TTL, for which only other hoarders compete."""
        ttl_ms = self._rng.choice([300, 300, 1_000])
        for number in self._rng.sample(range(8), self._rng.randint(2, 6)):
            _want(self._client, ((f"h{number}", 1, 1),), ttl_ms=ttl_ms, wait_ms=0)

    def _cron(self) -> None:
        """Start one job on a few clients at about the same time."""
        rng = self._rng
        name, period_ms = rng.choice([("j0", 1_000), ("j0", 4_000), ("j1", 60_000)])
        for host in rng.sample(self._others, 3):
            at_us = host.now_us() + rng.randint(0, 200_000)
            run = partial(self._run_job, host, period_ms, at_us)
            host.at(
                at_us, partial(_want, host, ((name, 1, 1),), ttl_ms=1_000, wait_ms=3_000, then=run)
            )

    def _run_job(self, host: SimClient, period_ms: int, since_us: int, handle: Handle) -> None:
        """Run a job if it is due. It may fail, and the host's other steps may end the lock first."""
        job = (handle.resource, handle.token, period_ms)

        def release(_: Answer) -> None:
            if handle.state is HandleState.HELD:
                host.release(handle, host.now_us())

        def begun(answer: Answer) -> None:
            if not (isinstance(answer, RunPeriod) and answer.due):
                release(answer)
                return
            finish = partial(
                host.ask, Op.FINISH_RUN, *job, self._rng.choice([0, 0, 1]), then=release
            )
            host.at(host.now_us() + self._rng.choice([0, 50_000, 1_200_000]), finish)

        host.ask(Op.BEGIN_RUN, *job, max(0, host.now_us() - since_us) // 1_000, then=begun)

    def _pile_up(self) -> None:
        """Queue many acquires for one lock and exit, while other clients queue behind those waiters."""
        rng = self._rng
        resource, exit_us = f"p{rng.randrange(4)}", rng.randint(20_000, 200_000)
        claims = self._piled(resource)
        for _ in range(rng.randint(3, 10)):
            _want(self._client, claims, ttl_ms=0, wait_ms=3_000)
        self._client.at(self._client.now_us() + exit_us, self._client.restart)
        if not claims[0][2]:
            # A writer that arrives between the end of the readers' session and its sweep.
            writer = rng.choice(self._others)
            write = partial(_want, writer, ((resource, 1, 1),), ttl_ms=300, wait_ms=0)
            writer.at(writer.now_us() + exit_us + rng.randint(0, 1_500), write)
        for other in rng.sample(self._others, 2):
            want = partial(
                _want,
                other,
                self._piled(resource),
                ttl_ms=300,
                wait_ms=rng.choice([0, 1_500, 1_500]),
            )
            other.at(other.now_us() + exit_us + rng.randint(-5_000, 8_000), want)

    def _piled(self, resource: str) -> Claims:
        """Draw a claim for a pile, whose readers take more steps to serve or to sweep than a command has."""
        is_shared = self._rng.random() < self._claims_share * 1.2 and self._may_claim()
        return ((resource, 1, 0 if is_shared else 1),)

    def _embrace(self) -> None:
        """Let a few clients each take a name, and then wait for the next one's.

        With semaphores that may only look like a deadlock: a bystander's share would be enough.
        """
        rng, count = self._rng, self._rng.choice([1, 2, 2, 3, 4])
        names = [f"d{number}" for number in rng.sample(range(40), count)]
        terms = [(1, 1)]
        if self._may_claim():
            terms = rng.choice([terms, terms, [(1, 1), (1, 0)], [(1, 2)]])
        for place, other in enumerate(rng.sample(self._others, count)):
            outer, inner = (((names[i], *rng.choice(terms)),) for i in (place - 1, place))
            nest = partial(self._nest, other, inner)
            want = partial(_want, other, outer, ttl_ms=rng.choice([0, 1_000]), wait_ms=0, then=nest)
            other.at(other.now_us(), want)
            if len(terms) > 1 or terms[0][1] > 1:
                want = partial(_want, self._client, outer, ttl_ms=1_000, wait_ms=500)
                self._client.at(self._client.now_us() + 15_000, want)

    def _nest(self, client: SimClient, claims: Claims, outer: Handle) -> None:
        """Wait inside a lock. Sometimes release that just as the leader looks for a cycle."""

        def release() -> None:
            if outer.state is HandleState.HELD:
                client.release(outer, client.now_us())

        holding = ((outer.resource, outer.token),)
        at_us = client.now_us() + 30_000
        client.at(at_us, partial(_want, client, claims, ttl_ms=0, wait_ms=3_000, holding=holding))
        if self._rng.random() < 0.35:
            client.at(at_us + self._rng.randint(49_800, 51_500), release)

    def _acquire(self, now_us: int) -> None:
        rng = self._rng
        wait_ms = rng.choice([0, 0, 500, 1_500, 3_000])
        ttl_ms = rng.choice([0, 0, 0, 300, 1_000, 2_000, 3_000, 5_000])
        is_nested = rng.random() < self._claims_share
        held = self._client.core.handles if is_nested else []
        wanted = Acquire(
            claims=self.claims(),
            holding=tuple((rng.choice(handle.claims)[0], handle.token) for handle in held),
            min_hold_ms=2_000 if ttl_ms and rng.random() < 0.05 else 0,
            owner=f"c{self._client.number}",
            ttl_ms=ttl_ms,
            wait_ms=wait_ms,
            metadata={"of": "sim"} if rng.random() < 0.1 else None,
            limit_us=now_us + wait_ms * 1_000 + rng.choice([30_000, 200_000, 2_000_000]),
            on_done=lambda result: self._client.done(wanted, result),
            renews=rng.random() < 0.8,
        )
        self._client.acquire(wanted, now_us)
        if rng.random() < 0.04:
            # Give up while the request is in flight: the cancel may overtake it on another
            # connection.
            self._client.give_up(wanted, now_us)
        if rng.random() < 0.05:
            # Break the connection while the answer is in flight, to exercise the retry.
            self._client.drop_soon(rng.randint(200, 5_000))


def _want(
    client: SimClient,
    claims: Claims,
    *,
    ttl_ms: int,
    wait_ms: int,
    holding: tuple[tuple[str, int], ...] = (),
    then: Callable[[Handle], None] | None = None,
) -> None:
    def done(result: AcquireResult | RaftlockError) -> None:
        client.done(wanted, result)
        if then and isinstance(result, AcquireResult) and result.handle:
            then(result.handle)

    now_us = client.now_us()
    wanted = Acquire(
        claims=claims,
        holding=holding,
        owner=f"c{client.number}",
        ttl_ms=ttl_ms,
        wait_ms=wait_ms,
        metadata=None,
        limit_us=now_us + wait_ms * 1_000 + ASK_US,
        on_done=done,
        renews=True,
    )
    client.acquire(wanted, now_us)
