"""Checks that no node drops a request. Clients retry, which would otherwise hide the loss."""

from collections.abc import Iterable
from dataclasses import dataclass

from raftlock_wire.limits import LEADERLESS_MS
from tests.verification.checks.frames import forwarded_in
from tests.verification.checks.invariants import Violation
from tests.verification.model import Request
from tests.verification.sim.world.node import SimNode
from tests.verification.sim.world.world import World

CHECK_EVERY_US = 100_000
CHECKS_MAX = 2 * LEADERLESS_MS * 1_000 // CHECK_EVERY_US
"""Time is counted in checks, which run in a node's turns, so that a paused node is not blamed."""


@dataclass(slots=True)
class Pending:
    """An unanswered request on an open connection."""

    node_id: int
    conn_id: int
    request: Request
    arrived_us: int
    forwarded: bool = False
    check_count: int = 0
    """The number of consecutive checks that found it unforwarded on a node that is not the leader."""


class PendingChecks:
    """The requests that nodes have read and not answered, by address and request id."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._pending: dict[tuple[str, int], Pending] = {}
        self._checked_us: dict[int, int] = {}

    def arrived(self, node: SimNode, conn_id: int, address: str, request: Request) -> None:
        """Record a request that a node has read."""
        self._pending[address, request[1]] = Pending(
            node.node_id, conn_id, request, self._world.now_us
        )

    def answered(self, address: str, request_id: int) -> None:
        """Record an answer, whether final or not."""
        self._pending.pop((address, request_id), None)

    def closed(self, conn_id: int) -> None:
        """Forget the requests of a closed connection."""
        self._pending = {
            key: pending for key, pending in self._pending.items() if pending.conn_id != conn_id
        }

    def turned(self, node: SimNode, peer_frames: Iterable[tuple[int, bytes]]) -> None:
        """Check that a non-leader holds a request only for as long as it may wait for an election (R7)."""
        assert node.replica is not None
        for _, payload in peer_frames:
            for sender, request in forwarded_in(payload):
                if pending := self._pending.get((sender.address, request[1])):
                    pending.forwarded = True
        if self._world.now_us < self._checked_us.get(node.node_id, 0) + CHECK_EVERY_US:
            return
        self._checked_us[node.node_id] = self._world.now_us
        for (address, _), pending in self._pending.items():
            if pending.node_id == node.node_id and not pending.forwarded:
                pending.check_count = 0 if node.replica.is_leader else pending.check_count + 1
                if pending.check_count > CHECKS_MAX:
                    text = f"node {node.node_id} neither answers nor forwards {pending.request} of {address}"
                    raise Violation("all answered", text)

    def check_none_left(self, before_us: int) -> None:
        """Check that every request which arrived before `before_us` was answered."""
        for (address, _), pending in self._pending.items():
            if pending.arrived_us < before_us:
                raise Violation("all answered", f"{address} got no answer to {pending.request}")
