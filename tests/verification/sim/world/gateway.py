"""A simulated gateway: the production link, shard client and etcd services, on a simulated connection, clock and event loop."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, cast

from raftlock.client.core.core import HELLO_ID
from raftlock.gateways.callers import Caller
from raftlock.gateways.cluster.budget import Priority
from raftlock.gateways.cluster.shard import ShardClient
from raftlock.gateways.core.errors import STOPPING, NotServed, Refused
from raftlock.gateways.core.link import LinkSession
from raftlock.gateways.etcd.link.client import Identities, KeyClient
from raftlock.gateways.etcd.rpc import RpcError
from raftlock.gateways.etcd.services.contenders import Contenders
from raftlock.gateways.etcd.services.locks import ElectionService, LockService
from raftlock.gateways.etcd.services.responses import Headers
from raftlock.upgrade.forwarding import LINKS_SINCE
from raftlock_wire.limits import PROTOCOL_VERSION
from raftlock_wire.own import pack_own
from raftlock_wire.requests import OpenLink
from tests.verification.sim.profiles import FAULTS_US
from tests.verification.sim.world.loop import SimLoop
from tests.verification.sim.world.process import Servers, SimProcess

DELAYS_US = {2_000: 88, 300_000: 9, 2_500_000: 3}
"""The longest delay of a call on its way to a gateway, and the weight of each, while the faults last."""
MOVE_CHANCE = 0.02
"""The probability that the link breaks right after a call has arrived."""
DRAIN_US = 200_000
CLOSE_US = 20_000


class Disconnected(Exception):
    """The gateway's process has ended during a call."""


FAILURES = (Refused, NotServed, RpcError, Disconnected)
"""What a caller may be told. Any other exception is a bug."""


class Worker:
    """One life of a gateway's process. It is the `ShardHost`, in place of the `Router` and its sockets."""

    def __init__(
        self, core: LinkSession, loop: SimLoop, now_us: Callable[[], int], is_own: bool
    ) -> None:
        self.core = core
        self.loop = loop
        self.now_us = now_us
        self.shard = ShardClient(self, 0)
        # Every call comes with its caller, so nothing is left to authenticate.
        self.keys = KeyClient(self.shard, cast("Identities", None), has_own_node=is_own)
        services = self.keys, Headers(self.keys.view), Contenders(self.keys)
        self.locks, self.elections = LockService(*services), ElectionService(*services)
        self.calls: dict[asyncio.Future[Any], None] = {}
        """The callers' ends of the calls in progress."""
        self.with_next_frame: list[Callable[[], object]] = []
        self._withdrawn: dict[str, Callable[[], None]] = {}

    def link(self, _number: int) -> LinkSession:
        """Return the core, at the present time."""
        self.core.calls.now_us = self.now_us()
        return self.core

    def admit(self, _number: int, _caller: Caller, _priority: Priority) -> None:
        """Raise NotServed if the gateway stops."""
        if self.core.is_stopping:
            raise NotServed(unknown=False, why=STOPPING)

    def explain(self, _number: int, error: NotServed) -> NotServed:
        """Return the error as it is."""
        return error

    def when_withdrawn(self, owner: str, then: Callable[[], None]) -> bool:
        """Call `then` once the core has finished an owner's acquire. Return False if it has none."""
        if is_unfinished := any(acquire.owner == owner for acquire in self.core.acquires):
            self._withdrawn[owner] = then
        return is_unfinished

    def report_withdrawn(self) -> None:
        """Make the calls of `when_withdrawn` that are due."""
        if self._withdrawn:
            unfinished = {acquire.owner for acquire in self.core.acquires}
            for owner in [owner for owner in self._withdrawn if owner not in unfinished]:
                self._withdrawn.pop(owner)()


class SimGateway(SimProcess[LinkSession]):
    """Serves calls, pauses, stops and crashes.

    One that `is_own` stays with the first node that it reaches, and ends with it. A separate one moves.
    """

    is_gateway = True

    def __init__(self, cluster: Servers, number: int, *, rate: float, is_own: bool) -> None:
        super().__init__(cluster, number, rate=rate)
        self.principal = "" if is_own else "gateway"
        self._is_own = is_own
        self._home: tuple[int, int] | None = None
        """The own node, and that node's life."""
        self.worker = self._new_worker()

    def _new_core(self) -> LinkSession:
        return LinkSession(rng=self.rng, nonces=lambda: self.rng.randbytes(16))

    def _new_worker(self) -> Worker:
        def iterate(action: Callable[[], None]) -> None:
            if self.core is core:
                action()
                self.flush()

        def after(delay_us: int, action: Callable[[], None]) -> None:
            run = partial(self._when_running, partial(iterate, action))
            self._world.after(int(delay_us / self._rate) + 1, run)

        core = self.core
        loop = SimLoop(self.now_us, after)
        return loop.run(Worker, core, loop, self.now_us, self._is_own)

    # Calls

    def call[T](self, handle: Callable[[Worker], Awaitable[T]]) -> asyncio.Future[T]:
        """Have this gateway run a handler, after some delay. Cancel the future to hang up."""
        world, rng = self._world, self.rng
        answer: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        delays_us = DELAYS_US if world.now_us < FAULTS_US else {2_000: 1}
        [most_us] = rng.choices(list(delays_us), list(delays_us.values()))
        arrival_us = world.now_us + rng.randint(50, most_us)

        def arrive() -> None:
            if answer.cancelled():
                world.saw("a call arrives after its caller has hung up")
            if world.now_us < FAULTS_US and rng.random() < MOVE_CHANCE:
                self.drop_soon(rng.randint(100, 3_000))
            worker = self.worker
            worker.calls[answer] = None
            task = worker.loop.create_task(self._serve(worker, handle, answer))
            task.add_done_callback(lambda _: worker.calls.pop(answer))
            answer.add_done_callback(partial(self._hang_up, worker, task))

        world.at(arrival_us, arrive)
        return answer

    async def _serve[T](
        self, worker: Worker, handle: Callable[[Worker], Awaitable[T]], answer: asyncio.Future[T]
    ) -> None:
        try:
            self._reply(answer, answer.set_result, await handle(worker))
        except FAILURES as error:
            self._reply(answer, answer.set_exception, error)

    def _reply(self, answer: asyncio.Future[Any], settle: Callable[[Any], None], what: Any) -> None:
        self._world.after(
            self.rng.randint(50, 1_000), lambda: None if answer.done() else settle(what)
        )

    def _hang_up(
        self, worker: Worker, task: asyncio.Task[None], answer: asyncio.Future[Any]
    ) -> None:
        """Cancel an abandoned handler soon, or after the frame that may answer it and before it has seen that."""
        if not answer.cancelled():
            return
        delay_us = self.rng.randint(50, self.rng.choice((2_000, 2_000, 200_000)))
        if self.rng.random() < 0.3:
            worker.with_next_frame.append(task.cancel)
            delay_us += 200_000
        self._world.after(delay_us, lambda: self._when_running(task.cancel))

    # Connection

    def _choose_node(self, members: Sequence[int]) -> int:
        """Choose a node whose build accepts links. Until there is one, any will do."""
        able = [one for one in members if self._cluster.nodes[one].ran_max >= LINKS_SINCE]
        if self._home is not None:
            return self._home[0]
        if able and (self._is_own or len(able) < len(members)):
            return self.rng.choice(able)
        return super()._choose_node(members)

    def _connect(self) -> None:
        nodes, members = self._cluster.nodes, self._cluster.members().members
        if self._home in (None, *((one.node_id, nodes[one.node_id].life) for one in members)):
            super()._connect()
        else:
            self.die()

    def _hello(self) -> object:
        versions = PROTOCOL_VERSION, PROTOCOL_VERSION
        return OpenLink(HELLO_ID, *versions, None, None, f"g{self.number}", authenticates=False)

    def _encode(self, messages: Sequence[Any]) -> bytes:
        return pack_own(list(zip(*messages, strict=True)))

    def _received(self, conn_id: int, payload: bytes) -> None:
        super()._received(conn_id, payload)
        if self._is_own and self._greeted and self._home is None:
            self._home = self._node, self._cluster.nodes[self._node].life
        actions, self.worker.with_next_frame = self.worker.with_next_frame, []
        for action in actions:
            action()
        if conn_id == self._conn_id and not (self._is_own and self._world.now_us < FAULTS_US):
            self._leave_a_node_without_leader()

    def _run(self, step: Callable[..., None], *arguments: Any) -> None:
        self.worker.loop.run(super()._run, step, *arguments)
        self.worker.report_withdrawn()

    # Faults

    def die(self) -> None:
        """Crash, and restart as a new process."""
        self.note("dies")
        worker = self.worker
        if worker.core.acquires:
            self._world.saw("a gateway dies with acquires in progress")
        worker.loop.close()
        for answer in worker.calls:
            self._reply(answer, answer.set_exception, Disconnected())
        self._start_anew()
        self.worker, self._home = self._new_worker(), None

    def restart(self) -> None:
        """Stop as after SIGTERM: end the waits, let other calls finish, close the sessions and exit."""
        core = self.core

        def step(action: Callable[[], None]) -> None:
            if self.core is core:
                self._run(action)
                self.flush()

        self.note("stops")
        for delay_us, action in (
            (0, lambda: core.stop(self.now_us())),
            (DRAIN_US, lambda: core.close(self.now_us())),
            (DRAIN_US + CLOSE_US, self.die),
        ):
            self._world.after(delay_us, partial(self._when_running, partial(step, action)))
