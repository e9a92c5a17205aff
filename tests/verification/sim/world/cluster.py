"""A simulated cluster: nodes and clients, and the routing of frames and connections between them."""

from collections.abc import Callable
from functools import partial
from itertools import count, permutations
from pathlib import Path

from raftlock.locks import VERSIONS, UnknownVersion
from raftlock.replica.effects import Effects
from raftlock.replica.handshake import BootstrapSet, judge_hello
from raftlock.server.config.load import ServerConfig
from raftlock_wire.ids import NodeId
from raftlock_wire.membership import Member, Membership, cluster_id_of, membership
from tests.verification.checks.invariants import Violation
from tests.verification.checks.monitor import Monitor
from tests.verification.sim.profiles import Setup
from tests.verification.sim.versions import MixedVersions
from tests.verification.sim.world.client import SimClient
from tests.verification.sim.world.gateway import SimGateway
from tests.verification.sim.world.http_caller import HttpCaller
from tests.verification.sim.world.key_workload import KeyWorkload
from tests.verification.sim.world.loop import SimLoop
from tests.verification.sim.world.network import Network, NetworkFaults
from tests.verification.sim.world.node import SimNode, Sizes
from tests.verification.sim.world.process import Caller
from tests.verification.sim.world.redis_caller import RedisCaller
from tests.verification.sim.world.watcher import SimWatcher
from tests.verification.sim.world.workload import Workload
from tests.verification.sim.world.world import World

FORWARD_FIRST = 16
"""Peer messages with this code or higher are sent as a stream, and lost only with their link."""
OLD_CLUSTERS = 0.25
"""The fraction of clusters bootstrapped at a random version. The rest start at the newest."""
RESTART_US = 1_500_000
"""The delay before a supervisor restarts a process that exited."""


class SimCluster:
    """Nodes 1 to n, then the spares, and the clients, all in one World."""

    def __init__(self, world: World, setup: Setup) -> None:
        self.world = world
        self.setup = setup
        self.network = Network(world, NetworkFaults())
        self._next_conn_id = 1
        self._connections: dict[int, tuple[Caller, int, int]] = {}
        self.nodes: dict[int, SimNode] = {}
        self.on_admin_frame: Callable[[SimNode, int, bytes], None] | None = None
        """Receives the frames that nodes send on connections which belong to no simulated client."""
        self.links_are_checked = False
        """Whether to run the handshake for links.

        It is skipped until a membership or an incarnation changes.
        """
        self._handshakes: dict[tuple[NodeId, NodeId], tuple[tuple[object, ...], bool]] = {}
        """(source, target) to the inputs and the result of their last handshake."""
        self._outages: dict[tuple[NodeId, NodeId], list[range]] = {}
        """(node, peer) to the times at which the node knows that their link is down."""
        sizes = Sizes(
            segment=setup.segment_size,
            snapshot_log=setup.snapshot_log_size,
            compact_keep=setup.compact_keep_size,
        )
        for node_id in range(1, setup.nodes + setup.spares + 1):
            config = ServerConfig(
                node_id=node_id,
                data_dir=Path("/simulated"),
                client_address=f"node{node_id}:7401",
                peer_address=f"node{node_id}:7411",
                leader_preference=setup.leader_preferences.get(node_id, "neutral"),
            )
            self.nodes[node_id] = SimNode(
                world, config, around=self, rate=setup.node_rates[node_id - 1], sizes=sizes
            )
        self.monitor = Monitor(world, self.nodes)
        self.mixed: MixedVersions | None = None
        """None unless the run has mixed builds."""
        if setup.next_build:
            self.mixed = MixedVersions(self, setup)
        self._bootstrap()
        for node_id in range(1, setup.nodes + 1):
            self.nodes[node_id].start()
        self.clients: list[SimClient] = []
        workloads = []
        for number, rate in enumerate(setup.client_rates, 1):
            client = SimClient(self, self.monitor, number, rate=rate)
            self.clients.append(client)
            workload = Workload(world, client, self.clients, self.monitor.models.model, setup)
            workloads.append(workload)
            workload.start()
        numbers = count(len(self.clients) + 1)
        self.watchers = [
            SimWatcher(self, self.monitor.watches, next(numbers)) for _ in range(setup.watchers)
        ]
        self.gateways = [
            SimGateway(self, next(numbers), rate=rate, is_own=place == 0)
            for place, rate in enumerate(setup.gateway_rates)
        ]
        self.callers = [
            HttpCaller(world, self.gateways, self.monitor, next(numbers), workload.claims)
            for workload in workloads[: setup.http_callers]
        ]
        self.callers += [
            RedisCaller(world, self.gateways, self.monitor, next(numbers), workload.claims)
            for workload in workloads[: setup.redis_callers]
        ]
        self._loop = loop = SimLoop(lambda: world.now_us, world.after)
        self.calling = [loop.create_task(caller.run()) for caller in self.callers]
        self.key_workload: KeyWorkload | None = None
        if setup.etcd:
            self.key_workload = loop.run(
                KeyWorkload, world, self.gateways, self.monitor, next(numbers)
            )
        if self.mixed is not None:
            self.mixed.start()

    def close(self) -> None:
        """End the coroutines of callers and gateways."""
        for loop in (self._loop, *(gateway.worker.loop for gateway in self.gateways)):
            loop.close()

    def _bootstrap(self) -> None:
        stores = {i: node.open() for i, node in self.nodes.items() if i <= self.setup.nodes}
        first = membership(
            Member(store.node_id, store.incarnation, f"node{i}:7411", f"node{i}:7401")
            for i, store in stores.items()
        )
        rng = self.world.stream("first version")
        known = VERSIONS if self.mixed is None else self.mixed.older
        version = rng.choice(list(known)) if rng.random() < OLD_CLUSTERS else max(known)
        self.bootstrap = BootstrapSet(
            cluster_id_of(first),
            first.encode(),
            self.setup.logged_renewal_ttl_ms,
            first_version=version,
        )
        self.first_membership = first
        for store in stores.values():
            store.set_cluster(self.bootstrap)
            store.close()

    # Effects

    def carry_out(self, node: SimNode, effects: Effects) -> None:
        """Check a turn's effects, and put its frames on the network."""
        source = node.node_id
        self.monitor.before_frames(node, effects)
        for peer, payload in effects.peer_frames:
            target = self.nodes[peer]
            if self.links_are_checked and not self._handshake_succeeds(node, target):
                continue
            deliver = partial(self._reach, target, source, payload, self.world.now_us)
            # Raft tolerates the loss of single messages. Forwarded traffic is lost only with its
            # link.
            if payload[1] < FORWARD_FIRST:
                deliver = partial(self._reach_echo, target, target.life, deliver)
                self.network.datagram(source, peer, deliver)
            elif self.network.tears():
                self._link_breaks(node, target)
            else:
                self.network.stream(source, peer, deliver)
        for conn_id, payload in effects.client_frames:
            connection = self._connections.get(conn_id)
            if connection is None:
                if self.on_admin_frame is not None:
                    self.on_admin_frame(node, conn_id, payload)
                continue
            client = connection[0]
            if self.network.tears():
                self._breaks(conn_id)
                continue
            arrive = partial(client.receive, conn_id, payload)
            self.network.stream(source, -client.number, arrive)
        for (conn_id,) in effects.client_closes:
            self._lose(conn_id)
        self.monitor.after_turn(node)

    def started(self, node: SimNode) -> None:
        """Check the disk of a node that has just recovered."""
        self.monitor.started(node)

    def wrote(self, node: SimNode) -> None:
        """Check a disk that has reported a write as durable."""
        self.monitor.wrote(node)

    def _reach(self, target: SimNode, source: NodeId, payload: bytes, sent_us: int) -> None:
        target.when_running(partial(self._to_replica, target, source, payload, sent_us))

    def _reach_echo(self, target: SimNode, life: int, deliver: Callable[[], None]) -> None:
        if target.life != life and target.up:
            self.world.saw("a message from before a restart arrives")
        deliver()

    def _to_replica(self, target: SimNode, source: NodeId, payload: bytes, sent_us: int) -> None:
        assert target.replica is not None
        if payload[1] < FORWARD_FIRST:
            self.monitor.answers.quorum.received(target.node_id, source, sent_us)
        else:
            self.monitor.expiries.forwarded(target, payload)
        if target.replica.peer_frame(source, payload):
            target.wake()

    # Links between members

    def linked(self, source: SimNode, target: SimNode) -> bool:
        """Return whether a link from `source` to `target` is up, or could be established now."""
        return (
            source.up
            and target.up
            and self.network.connected(source.node_id, target.node_id)
            and self.network.connected(target.node_id, source.node_id)
            and (not self.links_are_checked or self._handshake_succeeds(source, target))
        )

    def _handshake_succeeds(self, source: SimNode, target: SimNode) -> bool:
        """Return whether the production handshake accepts a link from `source` to `target`.

        This includes the caller's check that the callee has the incarnation that it expects.
        """
        if source.store is None or target.store is None or source.replica is None:
            return False
        pair = (source.node_id, target.node_id)
        # Cache by the handshake's inputs: this runs for every frame, but they rarely change.
        inputs = (*_handshake_inputs(source), *_handshake_inputs(target))
        last = self._handshakes.get(pair)
        if last is None or last[0] != inputs:
            last = self._handshakes[pair] = (inputs, self._run_handshake(source, target))
        return last[1]

    def _run_handshake(self, source: SimNode, target: SimNode) -> bool:
        assert target.store is not None
        wanted = self._expected_member(source, target)
        if wanted is not None and wanted.incarnation != target.store.incarnation:
            return False
        return self._accepts(target, source)

    def _expected_member(self, source: SimNode, target: SimNode) -> Member | None:
        """Return the member that `source` expects at `target`.

        It comes from the source's membership or, if that is outdated, from the target's own hello.
        A newly added node may not know the current leader in any other way.
        """
        assert source.replica is not None
        assert target.store is not None
        known = source.replica.raft.membership
        if (
            target.replica is not None
            and not known.lists(target.node_id, target.store.incarnation)
            and self._accepts(source, target)
        ):
            introduced = target.replica.raft.membership.get(target.node_id)
            if introduced is not None:
                return introduced
        return known.get(target.node_id)

    @staticmethod
    def _accepts(callee: SimNode, caller: SimNode) -> bool:
        """Return whether `callee` accepts the hello of `caller`."""
        assert callee.store is not None
        assert caller.store is not None
        assert caller.replica is not None
        version_max = caller.replica.versions.version_max
        hello = caller.store.hello(callee.node_id, caller.replica.raft.membership, version_max)
        known = (Membership(), Membership())
        if callee.replica is not None:
            raft = callee.replica.raft
            known = (raft.membership, raft.committed_membership)
        return judge_hello(hello, callee.store.callee(*known)) is None

    def check_is_refused(self, node: SimNode) -> None:
        """Check that no member links to a node whose data directory was replaced."""
        assert node.store is not None
        for other in self.nodes.values():
            if other is not node and other.up and self._handshake_succeeds(other, node):
                raise Violation(
                    "incarnation refused",
                    f"node {other.node_id} links to the emptied node {node.node_id}",
                )
        self.world.saw("a node with an emptied directory is refused")

    def _link_breaks(self, a: SimNode, b: SimNode) -> None:
        pairs = (a.node_id, b.node_id), (b.node_id, a.node_id)
        self._replace_links({pair: self.network.delay_us(50, 5_000) for pair in pairs})

    def _replace_links(self, delays_us: dict[tuple[NodeId, NodeId], int]) -> None:
        """Let each (node, peer) notice the loss of their link after its delay, and reconnect."""
        now_us = self.world.now_us
        for (node_id, peer), delay_us in delays_us.items():
            self._links_lost(self.nodes[node_id], self.nodes[peer], delay_us)
            # A connection is replaced only after both ends have dropped it.
            restored_us = now_us + max(delay_us, delays_us[peer, node_id]) + 1
            down = range(now_us + delay_us, restored_us)
            self._outages.setdefault((node_id, peer), []).append(down)

    def reaches(self, node_id: NodeId, peer: NodeId) -> bool:
        """Return whether a node believes that both of its connections with a peer are up."""
        outages = self._outages.get((node_id, peer))
        if not outages:
            return True
        outages[:] = [down for down in outages if self.world.now_us < down.stop]
        return not any(self.world.now_us in down for down in outages)

    def _links_lost(self, node: SimNode, peer: SimNode, delay_us: int) -> None:
        def lost() -> None:
            assert node.replica is not None
            node.replica.link_lost(peer.node_id)
            node.wake()

        self.world.after(delay_us, lambda: node.when_running(lost))

    # Client connections

    def new_conn_id(self) -> int:
        """Return an unused connection id."""
        self._next_conn_id += 1
        return self._next_conn_id - 1

    def open_connection(self, client: Caller, node_id: int, *, gateway: bool = False) -> int:
        """Connect a client to a node. If the node is down, the client times out."""
        conn_id = self.new_conn_id()
        node = self.nodes[node_id]
        self._connections[conn_id] = (client, node_id, node.life)
        address = f"c{client.number}:{conn_id}"
        self.monitor.answers.opened(conn_id, address, client.principal)

        def opened() -> None:
            if node.replica is not None:
                node.replica.client_opened(conn_id, address, client.principal, gateway=gateway)

        self.network.stream(-client.number, node_id, lambda: node.when_running(opened))
        return conn_id

    def to_node(self, client: Caller, node_id: int, conn_id: int, payload: bytes) -> None:
        """Send a client's frame to a node."""
        if self.network.tears():
            self._breaks(conn_id)
            return
        node = self.nodes[node_id]

        def arrive() -> None:
            if conn_id in self._connections and node.replica is not None:
                self.monitor.answers.arrived(node, conn_id, payload)
                node.replica.client_frame(conn_id, payload)
                if node.replica.needs_turn(payload):
                    node.wake()

        self.network.stream(-client.number, node_id, lambda: node.when_running(arrive))

    def close_connection(self, node_id: int, conn_id: int) -> None:
        """Close a connection from the client's side."""
        if self._connections.pop(conn_id, None) is not None:
            self.monitor.pending.closed(conn_id)
            self._tell_node(node_id, conn_id)

    def _tell_node(self, node_id: int, conn_id: int) -> None:
        node = self.nodes[node_id]

        def closed() -> None:
            if node.replica is not None:
                node.replica.client_closed(conn_id)
                node.wake()

        delay_us = self.network.delay_us(50, 5_000)
        self.world.after(delay_us, lambda: node.when_running(closed))

    def _breaks(self, conn_id: int) -> None:
        """Break a connection in mid-frame. The frame is lost, and both ends see the close."""
        connection = self._connections.get(conn_id)
        if connection is not None:
            self._tell_node(connection[1], conn_id)
            self._lose(conn_id)

    def _lose(self, conn_id: int) -> None:
        connection = self._connections.pop(conn_id, None)
        if connection is not None:
            self.monitor.pending.closed(conn_id)
            client = connection[0]
            self.world.after(self.network.delay_us(50, 5_000), lambda: client.lost(conn_id))

    # Node failures and partitions

    def refused_version(self, node: SimNode, error: UnknownVersion) -> None:
        """Handle a node's exit on an unsupported version, which only a mixed-version run allows."""
        if self.mixed is None:
            raise error
        self.mixed.refused(node)

    def crashed(self, node: SimNode) -> None:
        """Close a crashed node's connections and links, and schedule its restart."""
        for conn_id, (_, node_id, _) in list(self._connections.items()):
            if node_id == node.node_id:
                self._lose(conn_id)
        for other in self.nodes.values():
            if other is not node:
                self._links_lost(other, node, self.network.delay_us(100, 3_000))
        if not any(other.up for other in self.nodes.values()):
            self.world.saw("all nodes are down at once")
        life = node.life
        self.world.after(RESTART_US, lambda: node.start() if node.life == life else None)

    def cut(self, side: set[int], *, both_ways: bool, clients: set[int]) -> None:
        """Partition some nodes and clients from the rest.

        Links across the partition break after a while.
        """
        rest = set(self.nodes) - side
        self.network.cut(sorted(side), sorted(rest), both_ways=both_ways)
        others = [-c.number for c in self.clients if c.number not in clients]
        self.network.cut([-c for c in sorted(clients)], sorted(rest), both_ways=True)
        self.network.cut(others, sorted(side), both_ways=True)
        for a in sorted(side):
            for b in sorted(rest):
                self.lose_links_late(a, b)

    def lose_links_late(self, a: int, b: int) -> None:
        """Make both ends of a cut link notice it after a delay, as with a TCP timeout."""
        delay_us = self.network.delay_us(1_000, 2_000_000)
        self._links_lost(self.nodes[a], self.nodes[b], delay_us)
        self._links_lost(self.nodes[b], self.nodes[a], delay_us)

    def abandon(self, node_id: int) -> None:
        """Isolate a node from its peers, which see their links close at once.

        It and the clients notice nothing.
        """
        rest = sorted(set(self.nodes) - {node_id})
        self.network.cut({node_id}, rest, both_ways=True)
        for peer in rest:
            delay_us = self.network.delay_us(100, 2_000)
            self._links_lost(self.nodes[peer], self.nodes[node_id], delay_us)

    def mend_links(self, host: int) -> None:
        """End a gateway's partition. As with TCP, a connection that has lost frames cannot go on."""
        for conn_id, (client, node_id, _) in list(self._connections.items()):
            if client.number == -host and not self.network.connected(node_id, host):
                self._breaks(conn_id)
        self.network.join(host)

    def heal(self) -> None:
        """Remove all partitions."""
        self.world.note("the network heals")
        for gateway in self.gateways:
            self.mend_links(-gateway.number)
        self.network.heal()
        pairs = permutations((node.node_id for node in self.nodes.values()), 2)
        self._replace_links({pair: self.network.delay_us(100, 20_000) for pair in pairs})
        for client in self.clients:
            client.reconnect_perhaps()

    def leader(self) -> SimNode | None:
        """Return the serving leader with the highest term, if any."""
        serving = [node for node in self.nodes.values() if node.serving]
        return max(serving, key=lambda n: n.replica.raft.term if n.replica else 0, default=None)

    def members(self) -> Membership:
        """Return the newest membership that any running node knows."""
        running = [n.replica.raft for n in self.nodes.values() if n.replica is not None]
        if not running:
            return self.first_membership
        return max(running, key=lambda raft: (raft.commit_index, raft.term)).membership


def _handshake_inputs(node: SimNode) -> tuple[object, ...]:
    """Return the state that determines a node's hello and its verdict on others' hellos."""
    assert node.store is not None
    if node.replica is None:
        return (node.store, node.store.cluster_id)
    raft = node.replica.raft
    return (node.store, node.replica, raft.membership, raft.committed_membership)
