"""The single entry point through which simulated nodes and clients report to all the checks."""

from collections import Counter
from collections.abc import Mapping, Sequence

from raftlock.client.core.handles import Handle
from raftlock.locks import Applied, LockTable
from raftlock.locks.state_machine import Group
from raftlock.replica.effects import Effects
from raftlock_wire.messages import Op
from raftlock_wire.requests import Claim
from raftlock_wire.status import Status
from tests.verification.checks.answers import AnswerChecks
from tests.verification.checks.callers import CallerChecks
from tests.verification.checks.expiry import ExpiryChecks
from tests.verification.checks.history import History
from tests.verification.checks.key_watches import KeyWatchChecks
from tests.verification.checks.keys import KeyChecks
from tests.verification.checks.leases import Holder, LeaseChecks
from tests.verification.checks.model import ModelChecks
from tests.verification.checks.pending import PendingChecks
from tests.verification.checks.promises import PromiseChecks
from tests.verification.checks.raft import RaftChecks
from tests.verification.checks.table import TableChecks
from tests.verification.checks.watches import WatchChecks
from tests.verification.sim.world.node import SimNode
from tests.verification.sim.world.world import World

WHOLE_EVERY = 4
"""Comparing the whole table with the model is slow. `TableChecks` sees what each command changes."""


class Monitor:
    """Dispatches the events of a run to the checks."""

    def __init__(self, world: World, nodes: Mapping[int, SimNode]) -> None:
        self._nodes = nodes
        self.raft = RaftChecks(world, nodes)
        self.table = TableChecks(world, self._applied_first)
        self.models = ModelChecks(whole_every=WHOLE_EVERY)
        self.expiries = ExpiryChecks(world, self.models, self.table.holdings)
        self.pending = PendingChecks(world)
        self.callers = CallerChecks(world, self.models)
        self.keys = KeyChecks(world, self.models)
        self.key_watches = KeyWatchChecks(world, self.models)
        self.answers = AnswerChecks(
            world, self.models, self.expiries, self.pending, self.key_watches
        )
        self.leases = LeaseChecks(world, nodes, self._current_leader)
        self.promises = PromiseChecks(nodes)
        self.watches = WatchChecks(self.models)
        self.history = History()
        self.released_by_token: set[tuple[str, str, int]] = set()
        """(principal, resource, token) of releases that were requested by token, without the holder's handle.
        """
        self.granted = 0
        self.outcomes: Counter[str] = Counter()

    def _current_leader(self) -> SimNode | None:
        """Return the leader of the newest term, if it is still serving."""
        leaders = self.raft.leaders
        if not leaders:
            return None
        node = self._nodes[leaders[max(leaders)]]
        return node if node.replica is not None and node.replica.serving else None

    # Nodes

    def before_frames(self, node: SimNode, effects: Effects) -> None:
        """Check what a turn is about to write and send."""
        self.raft.before_frames(node, effects)
        self.answers.turned(node, effects.client_frames)
        self.pending.turned(node, effects.peer_frames)

    def started(self, node: SimNode) -> None:
        """Check the disk of a node that has recovered and is about to join the cluster."""
        self.raft.started(node)

    def wrote(self, node: SimNode) -> None:
        """Check a disk that has reported a write as durable."""
        self.raft.wrote(node)

    def after_turn(self, node: SimNode) -> None:
        """Check a node after a turn."""
        self.raft.after_turn(node)
        self.leases.after_turn(node)
        self.expiries.after_turn(node)

    def _applied_first(self, table: LockTable, groups: Sequence[Group], applied: Applied) -> None:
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
                # The holder may rely on the lock until it is told (guarantee 3).
                self.leases.forced.add(request[3])
                self.history.forced.add(request[3])
        self.expiries.applied(table.stamp_us, commands)
        self.keys.check_leases()
        self.key_watches.applied(self.models.model.key_changes)
        self.watches.applied(table.applied_index, applied.transitions)
        for _, grant in applied.transitions:
            self.callers.granted(grant)
            claims = self.table.asked[grant.token].claims.values()
            self.history.claims[grant.token] = [(c.resource, c.weight, c.limit) for c in claims]

    # Clients

    def counts_on(self, client: Holder) -> None:
        """Check a client's deadlines against the leader's."""
        self.leases.counts_on(client)

    def holds(self, client: Holder, handle: Handle, claims: Sequence[Claim]) -> None:
        """Check a newly acquired handle, whose caller has asked for `claims`."""
        self.granted += 1
        self.leases.holds(client, handle, claims)
