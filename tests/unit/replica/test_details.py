"""What the web page reads of a node: NODE_DETAILS, its samples, and the age of its table."""

import itertools

from msgspec import convert

from raftlock.replica.access.authorization import Access, Rule
from raftlock.replica.access.quotas import QuotaRule, Quotas
from raftlock.telemetry.counters import Counters
from raftlock_wire import limits
from raftlock_wire.answers import Details
from raftlock_wire.messages import Op
from raftlock_wire.quotas import RATE
from raftlock_wire.status import Status
from tests.unit.replica.kit import MS, Nodes, with_lock

DETAILS, STATUS = int(Op.NODE_DETAILS), int(Op.NODE_STATUS)
READS_MINE = [Rule(frozenset({"bob"}), frozenset({"read"}), ("mine/",))]


def with_queues(lengths):
    nodes, slots = Nodes(), itertools.count()
    conn = nodes.connect(nodes.lead())
    session = nodes.open(conn)
    for name, length in lengths.items():
        for slot in itertools.islice(slots, length + 1):
            nodes.acquire(conn, session, name, slot=slot, ttl_ms=9_000, wait_ms=9_000)
    nodes.run(200)
    return nodes


def details(nodes, conn, *names):
    return convert(nodes.ask(conn, (DETAILS, 7, names)), Details)


def test_a_follower_names_only_the_queues_that_the_caller_may_read(monkeypatch):
    monkeypatch.setattr(limits, "LONGEST_QUEUES_MAX", 2)
    nodes = with_queues({"secret": 4, "mine/a": 1, "mine/b": 3, "mine/c": 2})
    nodes.replicas[nodes.follower()].allow(Access({}, READS_MINE))
    bob, nobody = (nodes.connect(nodes.follower(), principal=name) for name in ("bob", ""))

    longest, named = details(nodes, bob), details(nodes, bob, "mine/a", "mine/free")

    assert [(one.resource, one.waiters) for one in longest.summaries] == [
        ("mine/b", 3),
        ("mine/c", 2),
    ]
    assert [(one.holders, one.owner) for one in named.summaries] == [(1, "ann"), (0, None)]
    assert not details(nodes, nobody).summaries
    assert nodes.ask(bob, (DETAILS, 7, ("mine/a", "secret")))[1] == Status.FORBIDDEN


def test_it_says_when_it_has_not_compared_every_queue(monkeypatch):
    nodes = with_queues({"a": 1, "b": 2})
    conn = nodes.connect(nodes.follower())
    whole = details(nodes, conn)
    monkeypatch.setattr(limits, "QUEUES_COMPARED_MAX", 1)

    part = details(nodes, conn)

    assert [(len(one.summaries), one.sampled) for one in (whole, part)] == [(2, False), (1, True)]


def test_it_counts_in_the_budget_of_a_turn_and_in_the_rate_quota():
    nodes = with_queues({})
    quotas = Quotas([QuotaRule(frozenset({"bob"}), {"requests_per_second": 1})])
    nodes.replicas[nodes.follower()].allow(Access({}, READS_MINE, quotas=quotas))
    bob, other = (nodes.connect(nodes.follower(), principal=name) for name in ("bob", "eve"))

    nodes.send(other, (DETAILS, 1, ()), (DETAILS, 2, ()))
    nodes.send(bob, (DETAILS, 1, ("mine/a",)), (DETAILS, 2, ("mine/a",)))
    nodes.run(5)

    for conn, reason in ((other, "queue"), (bob, RATE)):
        first, second = sorted(nodes.took(conn))
        assert (first[1], second[1], second[4]) == (Status.OK, Status.OVERLOADED, reason)


def test_samples_count_grants_and_leave_a_gap_where_the_node_stood_still():
    nodes = Nodes(1)
    nodes.replicas[1].counters = Counters()
    conn = nodes.connect(nodes.lead())
    session = nodes.open(conn, ttl_ms=300_000)
    for slot in range(3):
        nodes.acquire(conn, session, f"r{slot}", slot=slot, ttl_ms=0)

    for seconds in (10, 30):
        nodes.step(seconds * 1_000 * MS)
        nodes.step()

    first, *gap, last = details(nodes, conn).samples
    assert (first.grants, first.locks, first.led.renewals) == (3, 3, 0)
    assert (gap, last.grants) == ([None, None], 0)


def test_a_former_leaders_table_is_as_old_as_the_last_answer_of_a_majority():
    nodes, _, conn, _ = with_lock(ttl_ms=60_000)
    nodes.run(5_000)
    leader = nodes.leader()
    nodes.isolate(nodes.follower())
    nodes.run(1_000)
    nodes.isolate(leader)
    nodes.run(2_000)

    assert 2_000 <= nodes.ask(conn, (STATUS, 5))[3]["age_ms"] < 2_300


def test_status_tells_the_age_of_a_followers_table():
    nodes, _, leaders, _ = with_lock(ttl_ms=9_000)
    nodes.run(200)
    follower, new = nodes.follower(), Nodes()
    conn = nodes.connect(follower)
    nodes.isolate(follower)
    nodes.run(3_000)

    assert 3_000 <= nodes.ask(conn, (STATUS, 5))[3]["age_ms"] < 3_300
    assert not {"age_ms", "never_current"} & set(nodes.ask(leaders, (STATUS, 5))[3])
    assert new.ask(new.connect(1), (STATUS, 5))[3]["never_current"]
