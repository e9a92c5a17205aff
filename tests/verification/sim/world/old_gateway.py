"""A simulated etcd gateway: one connection to a node, shared by scripts that play etcd's clients.

A real gateway stays with its node, and its clients move to another gateway. Here the connection
moves, which is the same to the nodes. No partition separates it from a node, so it meets stale ones.
"""

from collections.abc import Callable, Generator
from itertools import count
from typing import NamedTuple

from msgspec import convert
from msgspec.structs import replace

from raftlock.client.core.core import ClientSession
from raftlock_wire.codec import unpack
from raftlock_wire.keys import KeysWatched
from raftlock_wire.messages import Event
from raftlock_wire.own import pack_own
from raftlock_wire.requests import AckKeyEvents, KeyRequest
from raftlock_wire.status import Status
from tests.verification.model import Answer
from tests.verification.sim.profiles import FAULTS_US
from tests.verification.sim.world.process import Servers

TIMEOUT_US = 1_200_000
"""After this long without an answer, the gateway moves to another node."""
MOVE_CHANCE = 0.02
"""The probability that it moves instead of sending a request, while the faults last."""
UNKNOWN: Answer = (Status.UNKNOWN, False)
NOT_SENT: Answer = (Status.NO_QUORUM, False)
SILENT: Answer = (Status.TIMEOUT, False)


class EventOf(NamedTuple):
    """Waits for the event of a watch. The answer is (OK, event), SILENT, or UNKNOWN if it is lost."""

    watch: int
    timeout_us: int


type Script[Result] = Generator[KeyRequest | EventOf | int, Answer, Result]
"""Yields a request, whose id is filled in, a wait for an event, or the microseconds to sleep."""
type Then = Callable[[Answer], None]


class SimGateway:
    """Runs scripts. It repeats no request, and fails those that a lost connection leaves open."""

    def __init__(self, cluster: Servers, number: int, principal: str) -> None:
        self._cluster = cluster
        self.world = cluster.world
        self.number = number
        self.principal = principal
        self.rng = self.world.stream(f"gateway {number}")
        self.ids = count(2)
        """For requests and watches. The hello has 1."""
        self._node = self._conn_id = 0
        self._is_greeted = False
        self._asked: dict[int, Then] = {}
        self._awaited: dict[int, Then] = {}
        self._watches: dict[int, KeysWatched | None] = {}
        """The open watches of this connection, each with its event if nobody has taken it yet."""
        self.world.after(self.rng.randint(0, 200_000), self._connect)

    def note(self, text: str) -> None:
        """Add a line about this gateway to the trace."""
        self.world.note(f"g{self.number} {text}")

    # Scripts

    def run(self, script: Script[None], answer: Answer | None = None) -> None:
        """Start a script, or continue it with the answer to its last step."""
        try:
            step = next(script) if answer is None else script.send(answer)
        except StopIteration:
            return

        def then(answer: Answer) -> None:
            self.run(script, answer)

        if isinstance(step, int):
            self.world.after(step, lambda: then(()))
        elif isinstance(step, EventOf):
            self._await(step, then)
        else:
            self._ask(step, then)

    def _ask(self, request: KeyRequest, then: Then) -> None:
        if self._moves():
            self.lost(self._conn_id)
        if not self._is_greeted:
            self.world.after(50_000, lambda: then(NOT_SENT))
            return
        self._send(replace(request, id=(request_id := next(self.ids))), request_id, then)

    def _moves(self) -> bool:
        if self.world.now_us < FAULTS_US:
            return self.rng.random() < MOVE_CHANCE
        # A removed node that still runs refuses everything at once, so nothing would time out.
        return all(member.node_id != self._node for member in self._cluster.members().members)

    def expect(self) -> int:
        """Return the id for a new watch. Its event may come together with the answer."""
        self._watches[watch := next(self.ids)] = None
        return watch

    def forget(self, watch: int) -> None:
        """Ignore a watch's event from now on."""
        self._watches.pop(watch, None)

    def _await(self, wait: EventOf, then: Then) -> None:
        def time_out() -> None:
            if self._awaited.get(wait.watch) is then:
                self._awaited.pop(wait.watch)(SILENT)

        if wait.watch not in self._watches:
            then(UNKNOWN)
        elif event := self._watches[wait.watch]:
            then((Status.OK, event))
        else:
            self._awaited[wait.watch] = then
            self.world.after(wait.timeout_us, time_out)

    # Connection

    def _connect(self) -> None:
        self._node = self.rng.choice([m.node_id for m in self._cluster.members().members])
        self._conn_id = self._cluster.open_connection(self, self._node, gateway=True)
        self._send(ClientSession.hello(f"g{self.number}"), 1, self._greeted)

    def _greeted(self, answer: Answer) -> None:
        self._is_greeted = answer[0] == Status.OK
        if not self._is_greeted:
            self.lost(self._conn_id)

    def _send(self, request: object, request_id: int, then: Then) -> None:
        conn_id = self._conn_id
        self._asked[request_id] = then
        self._cluster.to_node(self, self._node, conn_id, pack_own([request]))

        def time_out() -> None:
            if request_id in self._asked:
                self.lost(conn_id)

        self.world.after(TIMEOUT_US, time_out)

    def lost(self, conn_id: int) -> None:
        """Give up a connection, and open another soon."""
        if not conn_id or conn_id != self._conn_id:
            return
        self._cluster.close_connection(self._node, conn_id)
        self._conn_id, self._is_greeted = 0, False
        waiting = [*self._asked.values(), *self._awaited.values()]
        self._asked, self._awaited, self._watches = {}, {}, {}
        self.world.after(self.rng.randint(2_000, 60_000), self._connect)
        for then in waiting:
            then(UNKNOWN)

    def receive(self, conn_id: int, payload: bytes) -> None:
        """Handle a frame from a connection."""
        for message in unpack(payload)[1:]:
            if conn_id != self._conn_id:
                return
            if message[0]:
                self._asked.pop(message[0])(message[1:])
            elif message[1] == Event.KEYS_WATCHED:
                self._watched(convert(message, KeysWatched))

    def _watched(self, event: KeysWatched) -> None:
        if event.wants_ack:
            self.world.saw("a gateway must acknowledge events")
            self._send(AckKeyEvents(request_id := next(self.ids)), request_id, lambda _: None)
        if event.watch in self._watches:
            self._watches[event.watch] = event
            if then := self._awaited.pop(event.watch, None):
                then((Status.OK, event))
