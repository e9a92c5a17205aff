"""When a leader raises the version of the state machine: when every member has said that it knows it."""

from raftlock.locks import VERSIONS
from raftlock.replica.members.versions import MemberVersions
from raftlock_wire.ids import NodeId
from tests.unit.replica.kit import Nodes, versions_of
from tests.verification.sim.next_version import NEXT, WITH_NEXT

ALL = [NodeId(1), NodeId(2), NodeId(3)]


def announced(**versions: int) -> MemberVersions:
    """Return what node 1, which knows version 3, has heard: n2=3 for node 2."""
    heard = MemberVersions(node_id=NodeId(1), version_max=3)
    for name, version in versions.items():
        heard.announced(NodeId(int(name[1:])), version)
    return heard


def test_version_is_raised_once_to_the_highest_common_one() -> None:
    """A leader's command is on its way, or applied: it does not propose it again, and proposes a later one later."""
    heard = announced(n2=2, n3=3)

    first, again = heard.to_raise(ALL, 1), heard.to_raise(ALL, 1)
    heard.announced(NodeId(2), 3)

    assert (first, again, heard.to_raise(ALL, 2), heard.to_raise(ALL, 3)) == (2, 0, 3, 0)


def test_member_without_a_reported_version_blocks_the_upgrade() -> None:
    """Silence of a learner or of a node that is down is not consent."""
    assert (announced(n2=3).to_raise(ALL, 1), announced(n2=3).to_raise(ALL[:2], 1)) == (0, 3)


def test_reported_version_is_dropped_with_the_link() -> None:
    """The process that calls again may be of an older build."""
    heard = announced(n2=3, n3=3)
    heard.lost(NodeId(3))
    before = heard.to_raise(ALL, 1)
    heard.announced(NodeId(3), 1)

    assert (before, heard.to_raise(ALL, 1)) == (0, 0)


def test_a_new_leadership_proposes_again() -> None:
    """What an earlier one proposed may have been cut off; a second one that is applied does nothing."""
    heard = announced(n2=3, n3=3)
    heard.to_raise(ALL, 1)
    heard.begin()

    assert heard.to_raise(ALL, 1) == 3


def test_replicas_switch_once_the_last_member_reports_support() -> None:
    """Not with two of three; then all of them at one index, and the state stays one."""
    nodes = Nodes(versions=WITH_NEXT)
    leader = nodes.lead()
    others = [i for i in nodes.replicas if i != leader]
    nodes.replicas[leader].versions.announced(NodeId(others[0]), NEXT)
    nodes.run(50)
    before = versions_of(nodes)
    nodes.replicas[leader].versions.announced(NodeId(others[1]), NEXT)
    nodes.until(lambda: set(versions_of(nodes)) == {NEXT})
    nodes.open(nodes.connect(leader))
    nodes.run(200)

    states = {(d.table.applied_index, d.table.digest()) for d in nodes.replicas.values()}
    assert (before, len(states)) == ([NEXT - 1] * 3, 1)


def test_a_lost_link_is_forgotten_at_once() -> None:
    """Also when the turn that hears of it would have raised the version."""
    nodes = Nodes(versions=WITH_NEXT)
    leader = nodes.lead()
    replica = nodes.replicas[leader]
    for i in nodes.replicas:
        if i != leader:
            replica.versions.announced(NodeId(i), NEXT)
    replica.link_lost(NodeId(next(i for i in nodes.replicas if i != leader)))
    nodes.run(50)

    assert versions_of(nodes) == [NEXT - 1] * 3


def test_a_new_cluster_begins_at_the_newest_version_with_a_member_down() -> None:
    """The bootstrap has learnt that every founding member knows it."""
    nodes = Nodes()
    nodes.frozen.add(3)
    nodes.open(nodes.connect(nodes.lead()))

    assert nodes.table().version == max(VERSIONS)
