"""A cluster of two builds, upgraded node by node: production's switch of the state machine's version (decision 7)."""

from dataclasses import replace

import pytest

from raftlock.locks import CLAIMS_SINCE, KEYS_SINCE, VERSIONS, Versions
from raftlock.replica import consensus
from raftlock.replica.peer_messages import COMPRESSED
from raftlock.replica.replica import Replica
from raftlock.upgrade.forwarding import LINKS_SINCE
from tests.verification.checks.probes import watching
from tests.verification.sim.bounds import small_bounds
from tests.verification.sim.next_version import NEXT, WITH_NEXT
from tests.verification.sim.profiles import VERSIONS as VERSION_FAULTS
from tests.verification.sim.profiles import draw
from tests.verification.sim.run import run_seed
from tests.verification.sim.world.cluster import SimCluster
from tests.verification.sim.world.node import SimNode
from tests.verification.sim.world.world import World

pytestmark = pytest.mark.slow

SECOND_US = 1_000_000
OURS = NEXT - 1


class Upgrade:
    """Three nodes without faults, of which some have the next release's build."""

    def __init__(
        self,
        *new: int,
        before_claims: bool = False,
        before_keys: bool = False,
        before_links: bool = False,
    ) -> None:
        self.world = World(1)
        setup = replace(
            draw("versions", self.world.stream("setup")),
            nodes=3, spares=0, faults=(), next_build=tuple(i in new for i in (1, 2, 3)),
            snapshot_log_size=1 << 24, compact_keep_size=0, before_claims=before_claims, claims_share=0.7,
            before_keys=before_keys, etcd=before_keys, before_links=before_links,
        )  # fmt: skip
        self.cluster = SimCluster(self.world, setup)
        self.nodes = self.cluster.nodes

    def run(self, seconds: float) -> None:
        """Let time pass, with clients at work and every invariant looked at."""
        large = small_bounds(self.world.stream("bounds"), small=False, busy=False)
        with large, watching(self.cluster):
            self.world.run(self.world.now_us + int(seconds * SECOND_US))

    def upgrade(self, node_id: int, build: Versions = WITH_NEXT) -> None:
        """Restart a node with the next build."""
        node = self.nodes[node_id]
        node.kill()
        node.versions = build
        node.start()

    @property
    def versions(self) -> list[int]:
        """Return the version in force on each node that runs, 0 for one that does not."""
        return [n.replica.table.version if n.replica else 0 for n in self.nodes.values()]

    def same_state(self) -> bool:
        """Run until all nodes have applied the same index, and return whether their states are equal."""
        for _ in range(2_000):
            tables = [n.replica.table for n in self.nodes.values() if n.replica is not None]
            if len({table.applied_index for table in tables}) == 1:
                return len({table.digest() for table in tables}) == 1
            self.run(0.001)
        raise AssertionError("the nodes never reached the same index")

    def lines(self, node: SimNode) -> list[str]:
        """Return what the trace says of a node's ends."""
        return [line for line in self.world.recent if f"n{node.node_id} ends: " in line]


def test_the_last_upgrade_switches_all_nodes_at_one_index() -> None:
    """Two of three do not; the third does, without a word from anyone; the states are one before and after.

    Before that, the first leader has raised the version that a cluster begins with to the last that all of them know.
    """
    upgrade = Upgrade(1)
    upgrade.run(3)
    upgrade.upgrade(2)
    upgrade.run(3)
    before = (upgrade.versions, upgrade.same_state())
    upgrade.upgrade(3)
    upgrade.run(3)

    after = (upgrade.versions, upgrade.same_state())
    assert (before, after) == (([OURS] * 3, True), ([NEXT] * 3, True))


def test_claims_are_refused_until_the_last_node_supports_them() -> None:
    """Exclusive locks are held through the upgrade, and shared ones are granted only after it."""
    upgrade = Upgrade(1, 2, before_claims=True)
    seen = upgrade.world.situations.counts
    upgrade.run(4)
    before = (upgrade.versions, seen["claims are refused before the switch"] > 0)
    shared_before = seen["several clients rely on one name"]
    upgrade.upgrade(3, VERSIONS)
    upgrade.run(4)

    assert (before, shared_before) == (([CLAIMS_SINCE - 1] * 3, True), 0)
    assert seen["claims come into force while locks are held"] == 1
    assert seen["several clients rely on one name"] > 0


def test_keys_are_refused_until_the_last_node_supports_them():
    upgrade = Upgrade(1, 2, before_keys=True)
    seen, model = upgrade.world.situations.counts, upgrade.cluster.monitor.models.model
    upgrade.run(3)
    before = (upgrade.versions, seen["keys are refused before the switch"] > 0)
    revision_before = model.state.keys.revision
    upgrade.upgrade(3, VERSIONS)
    upgrade.run(3)

    assert (before, revision_before) == (([KEYS_SINCE - 1] * 3, True), 1)
    assert model.state.keys.revision > 1


def test_keyed_acquires_take_two_steps_until_the_last_node_supports_them():
    upgrade = Upgrade(1, 2, before_links=True)
    seen, model = upgrade.world.situations.counts, upgrade.cluster.monitor.models.model
    upgrade.run(4)
    before = (upgrade.versions, seen["keyed acquires are refused before the switch"] > 0)
    outcomes_before = len(model.state.keyed)
    upgrade.upgrade(3, VERSIONS)
    upgrade.run(4)

    assert (before, outcomes_before) == (([LINKS_SINCE - 1] * 3, True), 0)
    assert model.state.keyed


def test_entries_are_compressed_only_for_upgraded_nodes(monkeypatch):
    receivers, peer_frame = set(), Replica.peer_frame

    def receive(replica, peer, payload):
        if payload[1] == COMPRESSED:
            receivers.add(replica.config.node_id)
        return peer_frame(replica, peer, payload)

    monkeypatch.setattr(Replica, "peer_frame", receive)
    # Few simulated entries are large enough otherwise.
    monkeypatch.setattr(consensus, "COMPRESS_SIZE_MIN", 64)
    upgrade = Upgrade(1, 2, before_links=True)
    upgrade.run(3)
    before = set(receivers)
    upgrade.upgrade(3, VERSIONS)
    upgrade.run(3)

    assert before in ({1}, {2}, {1, 2})
    assert 3 in receivers


def test_node_can_be_downgraded_before_the_version_switch() -> None:
    """Nothing of the next version is in its log; the others wait for it again."""
    upgrade = Upgrade(1, 2)
    upgrade.run(2)
    node = upgrade.nodes[1]
    node.kill()
    node.versions = upgrade.nodes[3].versions
    node.start()
    upgrade.upgrade(3)
    upgrade.run(4)

    assert (upgrade.versions, upgrade.same_state()) == ([OURS] * 3, True)


@pytest.mark.parametrize("compacted", [False, True])
def test_node_downgraded_after_the_version_switch_exits_with_a_reason(compacted: bool) -> None:
    """From its log it ends when the command is applied; from a snapshot it does not even start. The next build goes on."""
    upgrade = Upgrade(1, 2, 3)
    upgrade.run(3)
    node = upgrade.nodes[2]
    if compacted:
        assert node.replica is not None
        node.replica.snapshots._log_size = 1 << 40
        node.wake()
        upgrade.run(1)
    node.kill()
    node.versions = VERSIONS
    started = node.start()
    upgrade.run(1)
    said = upgrade.lines(node)
    upgrade.run(4)

    why = f"the cluster uses state machine version {NEXT} from index"
    assert (started, [why in line for line in said], upgrade.versions, upgrade.same_state()) == (
        not compacted,
        [True],
        [NEXT, NEXT, NEXT],
        True,
    )


def test_everything_profile_mixes_builds_in_some_seeds() -> None:
    """About a quarter of them, with each kind of change; the others draw none."""
    setups = [draw("everything", World(seed).stream("setup")) for seed in range(80)]
    mixed = [setup for setup in setups if setup.next_build]
    kinds = {f.kind for setup in mixed for f in setup.faults} & set(VERSION_FAULTS)
    elsewhere = {f.kind for s in setups if not s.next_build for f in s.faults} & set(VERSION_FAULTS)

    assert (10 <= len(mixed) <= 30, kinds, elsewhere) == (True, set(VERSION_FAULTS), set())


def test_mixed_build_run_reaches_the_version_switch() -> None:
    """The profile is about what its name says: most of its seeds switch, under faults."""
    seen = [run_seed(seed, "versions").situations for seed in (26, 30)]

    assert [found.get("the state machine's version is raised") for found in seen] == [1, 1]
