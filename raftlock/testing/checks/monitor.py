"""The invariants of a simulated run, checked as it goes: one face for nodes and clients, the checks behind it."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from raftlock.client.core.handles import Handle
from raftlock.locks import Applied, LockTable
from raftlock.replica.effects import Effects
from raftlock.testing.checks.answers import AnswerChecks
from raftlock.testing.checks.expiry import ExpiryChecks
from raftlock.testing.checks.history import History
from raftlock.testing.checks.leases import LeaseChecks
from raftlock.testing.checks.model import ModelChecks
from raftlock.testing.checks.pending import PendingChecks
from raftlock.testing.checks.promises import PromiseChecks
from raftlock.testing.checks.raft import RaftChecks
from raftlock.testing.checks.table import TableChecks
from raftlock.testing.sim.world.node import SimNode
from raftlock.testing.sim.world.world import World
from raftlock_wire.messages import Op
from raftlock_wire.status import Status

if TYPE_CHECKING:
    from raftlock.testing.sim.world.client import SimClient


class Monitor:
    """What is known of the whole run."""

    def __init__(self, world: World, nodes: Mapping[int, SimNode]) -> None:
        self._nodes = nodes
        self.raft = RaftChecks(world, nodes)
        self.table = TableChecks(world, self._applied_first)
        self.models = ModelChecks()
        self.expiries = ExpiryChecks(world, self.models)
        self.pending = PendingChecks(world)
        self.answers = AnswerChecks(world, self.models, self.expiries, self.pending)
        self.leases = LeaseChecks(world, nodes, self._in_office)
        self.promises = PromiseChecks(nodes)
        self.history = History()
        self.released_by_token: set[tuple[str, str, int]] = set()
        """(principal, resource, token) of the releases that were asked for without the holder's handle."""
        self.granted = 0
        self.outcomes: Counter[str] = Counter()

    def _in_office(self) -> SimNode | None:
        """Return the leader of the newest term, if it still leads and has its deadlines."""
        leaders = self.raft.leaders
        if not leaders:
            return None
        node = self._nodes[leaders[max(leaders)]]
        return node if node.replica is not None and node.replica.serving else None

    # nodes

    def before_frames(self, node: SimNode, effects: Effects) -> None:
        """Check what a turn is about to write and send."""
        self.raft.before_frames(node, effects)
        self.answers.turned(node, effects.client_frames)
        self.pending.turned(node, effects.peer_frames)

    def started(self, node: SimNode) -> None:
        """Check the disk of a node that is about to take part."""
        self.raft.started(node)

    def wrote(self, node: SimNode) -> None:
        """Check a disk that says that a write is durable."""
        self.raft.wrote(node)

    def after_turn(self, node: SimNode) -> None:
        """Check a node that has just taken a turn."""
        self.raft.after_turn(node)
        self.leases.after_turn(node)
        self.expiries.after_turn(node)

    def _applied_first(self, table: LockTable, groups: Sequence[Any], applied: Applied) -> None:
        commands = self.models.applied(table, groups, applied)
        for command in commands:
            self.answers.logged(command)
            request = command.request
            forces = request[0] == Op.FORCE_RELEASE and request[5]
            releases = (
                request[0] == Op.RELEASE
                and (command.principal, *request[2:]) in self.released_by_token
            )
            if (forces or releases) and command.answer[0] == Status.OK:
                # Its holder may go on believing in it until it hears of this (guarantee 3).
                self.leases.forced.add(request[3])
                self.history.forced.add(request[3])
        self.expiries.applied(table.stamp_us, commands)

    # clients

    def counts_on(self, client: SimClient) -> None:
        """Check what a client believes."""
        self.leases.counts_on(client)

    def holds(self, client: SimClient, handle: Handle) -> None:
        """Check a handle that was just made."""
        self.granted += 1
        self.leases.holds(client, handle)
