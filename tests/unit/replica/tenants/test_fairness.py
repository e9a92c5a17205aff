"""A principal without a quota gets no more of a node by opening more connections."""

from collections import Counter

import pytest

from raftlock.replica.admission import budget
from raftlock.replica.clients.fair_queue import FairQueue
from raftlock_wire import limits
from raftlock_wire.codec import pack
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.unit.replica.kit import ACQUIRE, RELEASE, Nodes, renew


def connections(nodes, principal, count, node=0):
    """Return (connection, session) pairs."""
    conns = [nodes.connect(node or nodes.leader(), principal=principal) for _ in range(count)]
    return [(conn, nodes.open(conn, ttl_ms=60_000)) for conn in conns]


def flood(nodes, callers, each):
    for conn, session in callers:
        terms = ("me", 60_000, 0, None)
        wishes = [(ACQUIRE, 10 + n, session, n, 1, f"{conn}/{n}", *terms) for n in range(each)]
        for start in range(0, each, 50):
            nodes.send(conn, *wishes[start : start + 50])


def answered(nodes, callers):
    return Counter(answer[1] for conn, _ in callers for answer in nodes.received(conn))


@pytest.fixture
def nodes():
    made = Nodes()
    made.lead()
    return made


def test_groups_get_equal_shares_whatever_their_number_of_sources():
    queue = FairQueue()
    for item in range(200):
        queue.add(("many", item % 50), item, 4, "many")
        queue.add(("one", 0), item, 4, "one")
    served = Counter()
    for _ in range(200):
        source, _ = queue.take(4)
        queue.charge(source, 1)
        served[source[0]] += 1

    assert served == {"many": 100, "one": 100}


@pytest.mark.parametrize("through", ["the leader", "a follower"])
def test_forty_connections_get_no_more_than_one(nodes, through):
    node = nodes.leader() if through == "the leader" else nodes.follower()
    many, one = connections(nodes, "many", 40, node), connections(nodes, "one", 1, node)
    flood(nodes, many, 200)
    flood(nodes, one, 2_000)
    nodes.until(lambda: answered(nodes, one).total() == 2_000)

    assert answered(nodes, many).total() < 3_000


def test_a_light_tenant_does_not_queue_behind_many_light_connections(nodes):
    many, one = connections(nodes, "many", 40), connections(nodes, "one", 1)
    nodes.slow_disks = {1, 2, 3}
    flood(nodes, many, 200)
    nodes.run(20)
    flood(nodes, one, 1)
    for node in nodes.replicas:
        nodes.disk_goes_on(node)
    nodes.until(lambda: answered(nodes, one))

    assert answered(nodes, many).total() < 1_500


def test_a_tenant_leaves_room_in_the_budget_of_acquires(nodes, monkeypatch):
    monkeypatch.setattr(limits, "ORDINARY_REQUESTS_MAX", 1_000)
    many, one = connections(nodes, "many", 20), connections(nodes, "one", 1)
    nodes.slow_disks = {1, 2, 3}
    flood(nodes, many, 100)
    nodes.run(20)
    flood(nodes, one, 100)
    nodes.run(5)

    assert answered(nodes, many)[Status.OVERLOADED] >= 1_400
    assert answered(nodes, one) == {}


def test_a_tenant_leaves_room_for_renewals(nodes, monkeypatch):
    monkeypatch.setattr(budget, "REQUESTS_MAX", 2_000)
    many, [(holder, _)] = connections(nodes, "many", 30), connections(nodes, "one", 1)
    nodes.slow_disks = {1, 2, 3}
    for conn, _ in many:
        nodes.send(conn, *((RELEASE, 10 + n, "r", 1) for n in range(100)))
    nodes.run(20)

    assert nodes.ask(holder, renew(5, *(("r", 1 + n) for n in range(500))))[1] == Status.OK


def test_a_tenant_leaves_room_in_the_inbox(nodes, monkeypatch):
    monkeypatch.setattr(limits, "WAITING_SIZE_MAX", 50_000)
    many, one = connections(nodes, "many", 50), connections(nodes, "one", 1)
    flood(nodes, many, 100)
    flood(nodes, one, 200)
    nodes.run(30)

    assert answered(nodes, many)[Status.OVERLOADED] > 0
    assert answered(nodes, one) == {Status.OK: 200}


def test_a_tenant_leaves_room_for_pages(nodes):
    many, one = connections(nodes, "many", 10), connections(nodes, "one", 1)
    for conn, _ in many + one:
        nodes.send(conn, *((int(Op.LIST), 10 + n, 0, "", "", 10, False) for n in range(2)))
    nodes.run(10)

    assert answered(nodes, many)[Status.OVERLOADED] > 0
    assert answered(nodes, one) == {Status.OK: 2}


def test_a_renewal_does_not_wait_for_its_own_tenants_flood(nodes):
    many, holder = connections(nodes, "many", 60), connections(nodes, "many", 1)
    flood(nodes, many, 150)
    nodes.send(holder[0][0], renew(5, ("r", 1)))
    nodes.until(lambda: answered(nodes, holder))

    assert answered(nodes, many).total() < 1_500


def test_frames_that_come_with_the_hello_count_for_their_principal(nodes):
    replica, conn = nodes.replicas[nodes.leader()], nodes.connect(nodes.leader(), greet=False)
    origin = replica.clients.local[conn]
    replica.client_frame(conn, pack([(int(Op.HELLO), 1, 1, 1, None, None, "test")]))
    anonymous = origin.tenant
    origin.name("ann")
    replica.client_frame(conn, pack([(RELEASE, 2, "r", 1)]))

    assert (anonymous.size, origin.tenant.size) == (0, origin.waiting_size)
    assert origin.tenant is replica.admission.inbox.tenants.of("ann")
