"""A member that is up is not removed until one that stays has all of its audit records."""

import pytest

from raftlock.replica import peer_messages
from raftlock.replica.members.audit_copies import DOWN_AFTER_US, Needs
from raftlock_wire.status import Status
from tests.unit.replica.kit import Nodes
from tests.unit.replica.members.test_replica_members import remove

NEW = peer_messages.AUDIT_NEEDS_SINCE


class Cluster(Nodes):
    """Three linked nodes, none of which lacks a record until `need` says so."""

    def __init__(self):
        super().__init__()
        self.first = self.lead()
        self.second, self.third = (node for node in self.replicas if node != self.first)
        self.conn = self.connect(self.first)
        for node in self.replicas:
            self.runs(node, NEW)
            self.need(node)

    def runs(self, node, version):
        self.replicas[node].audit_copies.found = None
        for peer, replica in self.replicas.items():
            if peer != node:
                replica.link_made(node, version)

    def need(self, node, *peers):
        self.replicas[node].audit_copies.found = Needs(0, frozenset(peers))

    def removal(self, node):
        self.run(200)
        answer = self.ask(self.conn, remove(node))
        return answer[3] if answer[1] == Status.REFUSED else Status(answer[1]).name


@pytest.mark.parametrize("leaves", ["first", "second"])
@pytest.mark.parametrize("fetches", [0, 1])
def test_a_removal_is_refused_until_one_member_no_longer_needs_the_node(leaves, fetches):
    nodes = Cluster()
    leaving = getattr(nodes, leaves)
    staying = [node for node in nodes.replicas if node != leaving]
    for node in staying:
        nodes.need(node, leaving)
    assert nodes.removal(leaving) == "audit"

    nodes.need(staying[fetches])

    assert nodes.removal(leaving) == "OK"


@pytest.mark.parametrize("is_noticed", [True, False])
def test_a_dead_node_is_removed_whatever_it_has(is_noticed):
    nodes = Cluster()
    nodes.need(nodes.first, nodes.third)
    nodes.need(nodes.second, nodes.third)
    nodes.isolate(nodes.third)
    if is_noticed:
        nodes.link_lost(nodes.first, nodes.third)
    else:
        nodes.run(DOWN_AFTER_US // 1_000)

    assert nodes.removal(nodes.third) == "OK"


def test_snapshot_invalidates_earlier_backfill_results():
    nodes = Cluster()
    for node in (nodes.second, nodes.third):
        nodes.replicas[node].recorder.installed(7, None)

    assert nodes.removal(nodes.first) == "audit"


def test_an_older_release_does_not_vouch_for_a_new_node_that_lacks_records():
    nodes = Cluster()
    nodes.runs(nodes.second, NEW - 1)
    nodes.runs(nodes.third, NEW - 1)
    nodes.need(nodes.first, nodes.second, nodes.third)

    assert nodes.removal(nodes.second) == "audit"
    assert nodes.removal(nodes.first) == "OK"


def test_needs_are_not_sent_to_an_older_leader_which_would_hang_up():
    nodes = Cluster()
    nodes.runs(nodes.first, NEW - 1)

    nodes.run(200)

    assert peer_messages.encode_audit_needs([]) not in [frame for *_, frame in nodes.peer_frames]
