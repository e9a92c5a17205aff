"""The rule of self-bootstrap, under random schedules with stale answers, crashes and lost disks."""

import itertools
import random
from dataclasses import dataclass, field

import pytest

from raftlock.replica.handshake import BootstrapSet, BootstrapTell, PledgeTell
from raftlock.server.bootstrap.rule import Pledge, Report, Wait, decide
from raftlock.server.config.addresses import format_nodes
from raftlock_wire.membership import decode_membership

PEERS = {1: "a:1", 2: "b:1", 3: "c:1"}
_incarnations = itertools.count()


@dataclass
class Node:
    node_id: int
    peers: dict = field(default_factory=PEERS.copy)
    incarnation: str = field(default_factory=lambda: f"{next(_incarnations):032x}")
    pledge: str = ""
    cluster: BootstrapSet | None = None
    answers: dict = field(default_factory=dict)
    version: int = 3
    has_file: bool = True

    def report(self):
        cluster_id = self.cluster.cluster_id if self.cluster else ""
        identity = BootstrapTell(
            self.node_id, self.incarnation, cluster_id, "", f"{self.node_id}:2"
        )
        empty = PledgeTell(format_nodes(self.peers), self.pledge, self.version)
        return Report(identity, None if self.cluster else empty)

    def step(self):
        answers = {i: self.answers.get(i, "down") for i in self.peers}
        step = decide(
            self.node_id, self.peers, self.pledge, answers, has_new_cluster_file=self.has_file
        )
        if isinstance(step, Pledge):
            assert not self.pledge
            self.pledge, self.has_file = step.cluster_id, False
        elif isinstance(step, BootstrapSet):
            self.cluster = step
        return step

    def greet(self, other):
        if self.cluster and not other.cluster:
            first = decode_membership(self.cluster.first_membership)
            if first.lists(other.node_id, other.incarnation):
                other.cluster = self.cluster


def settle(nodes):
    """Let the nodes poll and connect until nothing changes. Return the empty ones' last steps."""
    for _ in range(4):
        steps = {}
        for node in nodes.values():
            if not node.cluster:
                node.answers = {i: other.report() for i, other in nodes.items()}
                steps[node.node_id] = node.step()
        for one, other in itertools.permutations(nodes.values(), 2):
            one.greet(other)
    return steps


def scramble(nodes, rng, *, may_lose=(), new_disks_have_file=True):
    """Run a random schedule, and return the IDs of all clusters that were created."""
    created = set()
    for _ in range(rng.randrange(400)):
        node, other = rng.choices(list(nodes.values()), k=2)
        action = rng.random()
        if action < 0.6:
            node.answers[other.node_id] = other.report()
        elif action < 0.93:
            if not node.cluster and isinstance(step := node.step(), BootstrapSet):
                created.add(step.cluster_id)
        elif action < 0.95:
            node.greet(other)
        elif action < 0.98:
            node.answers = {}
        elif node.node_id in may_lose:
            nodes[node.node_id] = Node(node.node_id, has_file=new_disks_have_file)
    return created


def test_any_schedule_with_crashes_ends_in_one_cluster_of_all():
    for seed in range(200):
        nodes = {i: Node(i, has_file=i == 1 + seed % 3) for i in PEERS}
        scramble(nodes, random.Random(seed))

        assert settle(nodes) == {}, seed
        assert len({node.cluster for node in nodes.values()}) == 1, seed


@pytest.mark.parametrize("survivor", PEERS)
def test_no_second_cluster_forms_while_one_disk_survives(survivor):
    counts = set()
    for seed in range(500):
        nodes = {i: Node(i) for i in PEERS}
        created = scramble(nodes, random.Random(seed), may_lose=PEERS.keys() - {survivor})
        settle(nodes)
        counts.add(len(created | {n.cluster.cluster_id for n in nodes.values() if n.cluster}))

    assert counts == {0, 1}


def test_one_file_forms_at_most_one_cluster_whichever_disks_are_lost():
    counts = set()
    for seed in range(500):
        nodes = {i: Node(i, has_file=i == 1 + seed % 3) for i in PEERS}
        created = scramble(nodes, random.Random(seed), may_lose=PEERS, new_disks_have_file=False)
        settle(nodes)
        counts.add(len(created | {n.cluster.cluster_id for n in nodes.values() if n.cluster}))

    assert counts == {0, 1}


def test_empty_nodes_without_the_file_name_both_bootstrap_and_recover():
    nodes = {i: Node(i, has_file=False) for i in PEERS}
    (wait,) = set(settle(nodes).values())

    assert wait.why == "not_bootstrapped"
    assert "`raftlock bootstrap --nodes 1=a:1,2=b:1,3=c:1`" in wait.remedy
    assert "`raftlock recover`" in wait.remedy
    assert not any(node.pledge for node in nodes.values())


def test_disks_that_are_lost_one_after_another_form_no_cluster():
    nodes = {i: Node(i) for i in PEERS}
    settle(nodes)
    whys = []
    for i in PEERS:
        nodes[i] = Node(i)
        whys.append({step.why for step in settle(nodes).values()})

    assert whys == [{"cluster_exists"}, {"cluster_exists"}, {"earlier_cluster"}]


@pytest.mark.parametrize(
    ("nodes", "why", "detail"),
    [
        ({1: Node(1), 2: Node(2)}, "unreached", "node 3 at c:1: down"),
        ({1: Node(1), 2: Node(2), 3: Node(3, {})}, "misconfigured", "node 3 has other peers: none"),
        ({1: Node(1), 2: Node(2), 3: Node(4)}, "misconfigured", "at c:1 has ID 4, not 3"),
        ({1: Node(1, {2: "b:1"}), 2: Node(2)}, "not_listed", "node 1 is not in peers"),
    ],
)
def test_a_waiting_node_says_what_is_missing(nodes, why, detail):
    step = settle(nodes)[1]

    assert isinstance(step, Wait)
    assert step.why == why
    assert detail in step.detail
    assert not any(node.pledge or node.cluster for node in nodes.values())


def test_the_cluster_starts_at_the_version_that_all_support():
    nodes = {1: Node(1), 2: Node(2, version=2), 3: Node(3)}
    settle(nodes)

    assert nodes[1].cluster.first_version == 2
