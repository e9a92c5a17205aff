"""The random mix of operations that a simulated client performs."""

from collections.abc import Sequence
from functools import partial

from raftlock.client.core.acquire import Acquire
from raftlock.client.core.handles import Handle
from raftlock.client.errors import TooManyRequests
from raftlock.testing.model import Model
from raftlock.testing.sim.profiles import Setup
from raftlock.testing.sim.world.client import ASK_US, SimClient
from raftlock.testing.sim.world.queries import Questions
from raftlock.testing.sim.world.world import World

WANTED_MAX = 3
QUERY_CHANCE = 0.3
"""The fraction of steps in which a client also sends queries."""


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
        self._resources = setup.resources
        self._hoards = client.number <= setup.hoarders
        self._gap_us = (20_000, 300_000) if setup.busy else (60_000, 900_000)
        """The range of the pause between two operations."""
        self._wanted_max = 8 if setup.busy else WANTED_MAX
        self._questions = Questions(client, others, model, client.rng, setup.resources)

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
        elif held and choice < 0.45:
            client.release(rng.choice(held), now_us)
        elif held and choice < 0.54:
            self._change(rng.choice(held), now_us)
        elif held and choice < 0.58:
            self._force(rng.choice(held))
        elif client.wanted and choice < 0.61:
            client.give_up(rng.choice(client.wanted), now_us)
        elif len(client.wanted) < self._wanted_max:
            self._acquire(now_us)

    def _resource(self) -> str:
        return f"r{self._rng.randrange(self._resources)}"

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

    def _force(self, handle: Handle) -> None:
        """Force-release a grant. Any client can act as the administrator, including the holder."""
        now = self._rng.random() < 0.4
        self._client.force(handle.resource, handle.token, now=now)

    def _hoard(self) -> None:
        """Acquire several locks with the same TTL, for which only other hoarders compete."""
        ttl_ms = self._rng.choice([300, 300, 1_000])
        for number in self._rng.sample(range(8), self._rng.randint(2, 6)):
            _want(self._client, f"h{number}", ttl_ms=ttl_ms, wait_ms=0)

    def _pile_up(self) -> None:
        """Queue many acquires for one lock and exit, while other clients queue behind those waiters."""
        rng = self._rng
        resource, exit_us = f"p{rng.randrange(4)}", rng.randint(20_000, 200_000)
        for _ in range(rng.randint(3, 10)):
            _want(self._client, resource, ttl_ms=0, wait_ms=3_000)
        self._client.at(self._client.now_us() + exit_us, self._client.restart)
        for other in rng.sample(self._others, 2):
            want = partial(
                _want, other, resource, ttl_ms=300, wait_ms=rng.choice([0, 1_500, 1_500])
            )
            other.at(other.now_us() + exit_us + rng.randint(-5_000, 8_000), want)

    def _acquire(self, now_us: int) -> None:
        rng = self._rng
        wait_ms = rng.choice([0, 0, 500, 1_500, 3_000])
        wanted = Acquire(
            resource=self._resource(),
            owner=f"c{self._client.number}",
            ttl_ms=rng.choice([0, 0, 0, 300, 1_000, 2_000, 3_000, 5_000]),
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


def _want(client: SimClient, resource: str, *, ttl_ms: int, wait_ms: int) -> None:
    now_us = client.now_us()
    wanted = Acquire(
        resource=resource,
        owner=f"c{client.number}",
        ttl_ms=ttl_ms,
        wait_ms=wait_ms,
        metadata=None,
        limit_us=now_us + wait_ms * 1_000 + ASK_US,
        on_done=lambda result: client.done(wanted, result),
        renews=True,
    )
    client.acquire(wanted, now_us)
