"""Checks that no node drops a request. A client asks again when no answer comes, so it would never tell."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from raftlock.replica import peer_messages
from raftlock.testing.checks.invariants import Violation
from raftlock.testing.model import Request
from raftlock.testing.sim.world.node import SimNode
from raftlock.testing.sim.world.world import World
from raftlock_wire.codec import unpack
from raftlock_wire.limits import LEADERLESS_MS

LOOK_EVERY_US = 100_000
LOOKS_MAX = 2 * LEADERLESS_MS * 1_000 // LOOK_EVERY_US
"""Time is counted in looks, which are taken in a node's turns: so a pause does not count."""


@dataclass(slots=True)
class Pending:
    """A request without an answer, on a connection that is open."""

    node_id: int
    conn_id: int
    request: Request
    arrived_us: int
    forwarded: bool = False
    looks: int = 0
    """How often in a row it was seen in a node that neither leads nor has forwarded it."""


class PendingChecks:
    """The requests that nodes have read and not answered, by address and request id."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._pending: dict[tuple[str, int], Pending] = {}
        self._looked_us: dict[int, int] = {}

    def arrived(self, node: SimNode, conn_id: int, address: str, request: Request) -> None:
        """Learn that a node has read a request."""
        self._pending[address, request[1]] = Pending(
            node.node_id, conn_id, request, self._world.now_us
        )

    def answered(self, address: str, request_id: int) -> None:
        """Learn that a request was answered, finally or not."""
        self._pending.pop((address, request_id), None)

    def closed(self, conn_id: int) -> None:
        """Learn that a connection is gone."""
        self._pending = {key: one for key, one in self._pending.items() if one.conn_id != conn_id}

    def turned(self, node: SimNode, peer_frames: Iterable[tuple[int, bytes]]) -> None:
        """Check that a node which does not lead keeps a request only while it waits for an election (R7)."""
        assert node.replica is not None
        for _, payload in peer_frames:
            if payload[1] == peer_messages.FORWARD:
                self._forwarded(peer_messages.decode(payload))
        if self._world.now_us < self._looked_us.get(node.node_id, 0) + LOOK_EVERY_US:
            return
        self._looked_us[node.node_id] = self._world.now_us
        for (address, _), one in self._pending.items():
            if one.node_id == node.node_id and not one.forwarded:
                one.looks = 0 if node.replica.is_leader else one.looks + 1
                if one.looks > LOOKS_MAX:
                    text = f"node {node.node_id} neither answers nor forwards {one.request} of {address}"
                    raise Violation("all answered", text)

    def _forwarded(self, message: Any) -> None:
        for _, _, address, frame in message[1]:
            for request in unpack(frame):
                if one := self._pending.get((address, request[1])):
                    one.forwarded = True

    def check_none_left(self, before_us: int) -> None:
        """Check that all requests which arrived before that time are answered."""
        for (address, _), one in self._pending.items():
            if one.arrived_us < before_us:
                raise Violation("all answered", f"{address} gets no answer to {one.request}")
