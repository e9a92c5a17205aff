"""Quotas by principal, on replicas in simulated time."""

import itertools
import tomllib
from collections import Counter

import pytest

from raftlock.replica.access.quotas import Quota
from raftlock.replica.tenants import usage
from raftlock.server.config.access_file import access_of
from raftlock.server.config.schema import ConfigError
from raftlock_wire import quotas
from raftlock_wire.keys import Delete, Put
from raftlock_wire.messages import ListBy, Op
from raftlock_wire.requests import GrantLease, KeepLease, RevokeLease, WriteKeys
from raftlock_wire.status import Status
from tests.unit.locks.kit import reloaded
from tests.unit.replica.key_kit import Gateway
from tests.unit.replica.kit import ACQUIRE, RELEASE, Nodes, fail_over, keep_alive, renew

OK, GET = Status.OK, int(Op.GET)
ALLOW = '[[allow]]\nwho = ["*"]\nmay = ["lock"]\n'
ids = itertools.count(10)


def parsed(text):
    return access_of(tomllib.loads(ALLOW + text), where="access.toml")


def limit(nodes, **limits):
    """Give every principal these limits, on every node."""
    lines = [f"{name} = {most}" for name, most in limits.items()]
    access = parsed("\n".join(['[[quota]]\nwho = ["*"]', *lines]) if limits else "")
    for replica in nodes.replicas.values():
        replica.allow(access)


def cluster(**limits):
    nodes = Nodes()
    nodes.lead()
    limit(nodes, **limits)
    return nodes


class Caller:
    """A connection with a session."""

    def __init__(self, nodes, principal="ann", node=0, ttl_ms=30_000):
        self.nodes = nodes
        self.conn = nodes.connect(node or nodes.leader(), principal=principal)
        self.session = nodes.open(self.conn, ttl_ms=ttl_ms)
        self._slots = itertools.count()

    def wish(self, name, *, ttl_ms=30_000, wait_ms=0, code=ACQUIRE):
        rest = () if code == ACQUIRE else ((),)
        key = self.session, next(self._slots), 1
        return (code, next(ids), *key, name, "me", ttl_ms, wait_ms, None, *rest)

    def claims(self, *claims, **terms):
        return self.wish(claims, code=int(Op.ACQUIRE_CLAIMS), **terms)

    def ask(self, code, *fields):
        return self.nodes.ask(self.conn, (int(code), next(ids), *fields))

    def acquire(self, name, **terms):
        return self.nodes.ask(self.conn, self.wish(name, **terms))

    def pipeline(self, requests):
        self.nodes.send(self.conn, *requests)
        self.nodes.run(20)
        return self.nodes.took(self.conn)


def over(name, most):
    return (Status.QUOTA_EXCEEDED, False, name, most)


def statuses(answers):
    return Counter(answer[1] for answer in answers)


def test_locks_are_one_limit_over_all_nodes_connections_and_frames():
    nodes = cluster(locks=10)
    callers = [Caller(nodes, node=node) for node in (1, 2, 3) * 2]
    for number, caller in enumerate(callers * 3):
        nodes.send(caller.conn, *(caller.wish(f"{number}/{n}") for n in range(4)))
    nodes.run(20)
    answers = [answer for caller in callers for answer in nodes.took(caller.conn)]

    assert statuses(answers) == {OK: 10, Status.QUOTA_EXCEEDED: 62}
    assert {answer[1:] for answer in answers if answer[1]} == {over(quotas.LOCKS, 10)}
    assert Caller(nodes, "bob").acquire("b")[1] == OK


def test_a_release_an_expiry_and_a_refusal_each_make_room():
    nodes = cluster(locks=1)
    ann = Caller(nodes)
    Caller(nodes, "bob").acquire("taken")

    assert ann.acquire("taken")[1] == Status.HELD
    assert ann.ask(RELEASE, "a", ann.acquire("a")[4])[1] == OK
    assert ann.acquire("b", ttl_ms=100)[1] == OK
    assert ann.acquire("c")[1:] == over(quotas.LOCKS, 1)
    nodes.run(200)
    assert ann.acquire("c")[1] == OK


def test_each_name_and_each_wait_counts_as_a_lock():
    nodes = cluster(locks=3)
    ann = Caller(nodes)
    Caller(nodes, "bob").acquire("taken")

    assert ann.pipeline([ann.claims(("a", 1, 1), ("b", 1, 0))])[0][1] == OK
    assert ann.pipeline([ann.claims(("c", 1, 1), ("d", 1, 0))])[0][1:] == over(quotas.LOCKS, 3)
    assert ann.acquire("taken", wait_ms=9_000)[1] == Status.QUEUED
    assert ann.acquire("e")[1:] == over(quotas.LOCKS, 3)


def test_only_acquires_that_must_wait_count_as_waiters():
    ann = Caller(cluster(waiters=2))
    wishes = [ann.wish("one", wait_ms=9_000) for _ in range(6)]

    assert statuses(ann.pipeline(wishes)) == {OK: 1, Status.QUEUED: 2, Status.QUOTA_EXCEEDED: 3}
    assert ann.acquire("one", wait_ms=9_000)[1:] == over(quotas.WAITERS, 2)
    assert ann.acquire("one")[1] == Status.HELD
    shared = [ann.claims(("shared", 1, 0), wait_ms=9_000) for _ in range(4)]
    assert statuses(ann.pipeline([*shared, ann.wish("free", wait_ms=9_000)])) == {OK: 5}
    ann.ask(Op.CANCEL, *wishes[1][2:5])
    assert ann.acquire("one", wait_ms=9_000)[1] == Status.QUEUED


def test_sessions_and_etcd_leases_share_a_limit():
    nodes = cluster(sessions=2)
    gateway = Gateway(nodes, conn=nodes.connect(nodes.follower(), gateway=True, principal="ann"))
    ann = Caller(nodes)
    lease = gateway.ask(GrantLease, 0, 30_000)[4]

    assert gateway.ask(GrantLease, 0, 30_000)[1:] == over(quotas.SESSIONS, 2)
    assert ann.ask(Op.OPEN_SESSION, b"a" * 16, 9_000)[1:] == over(quotas.SESSIONS, 2)
    gateway.ask(RevokeLease, lease)
    opened = ann.ask(Op.OPEN_SESSION, b"a" * 16, 9_000)
    assert ann.ask(Op.OPEN_SESSION, b"a" * 16, 9_000)[1:4] == (OK, True, opened[3])
    ann.ask(Op.CLOSE_SESSION, opened[3])
    assert gateway.ask(GrantLease, 0, 30_000)[1] == OK


def test_no_lock_gets_a_longer_ttl_and_an_older_one_may_keep_its_own():
    nodes = cluster()
    ann = Caller(nodes)
    *_, token, rev = ann.acquire("old", ttl_ms=20_000)
    limit(nodes, ttl_ms=5_000)
    refused = over(quotas.TTL, 5_000)

    assert ann.acquire("a", ttl_ms=5_000)[1] == OK
    assert ann.acquire("b", ttl_ms=5_001)[1:] == refused
    assert ann.acquire("in a session of 30 s", ttl_ms=0)[1:] == refused
    assert Caller(nodes, ttl_ms=5_000).acquire("in a session of 5 s", ttl_ms=0)[1] == OK
    assert Gateway(nodes).ask(GrantLease, 0, 6_000)[1:] == refused
    assert ann.ask(Op.CHANGE_TTL, "old", token, 20_001, rev)[1:] == refused
    assert ann.ask(Op.CHANGE_TTL, "old", token, 10_000, rev)[1] == OK


def test_the_rate_is_one_limit_over_all_nodes():
    nodes = cluster(requests_per_second=50)
    callers = [Caller(nodes, node=node) for node in (1, 2, 3)]
    for _ in range(100):
        for caller in callers:
            nodes.send(caller.conn, (GET, next(ids), "r", False), caller.wish(str(next(ids))))
        nodes.run(20)
    answers = [answer for caller in callers for answer in nodes.took(caller.conn)]
    refused = [answer for answer in answers if answer[1]]

    # A burst of 50, and then 50 in each of two seconds.
    assert 148 <= statuses(answers)[OK] <= 150
    assert {(one[1], *one[4:]) for one in refused} == {(Status.OVERLOADED, quotas.RATE, 50)}
    assert max(one[3] for one in refused) <= 20


def test_a_node_limits_the_reads_that_it_answers_itself():
    nodes = cluster(requests_per_second=5)
    ann = Caller(nodes, node=nodes.follower())
    answers = ann.pipeline([(GET, next(ids), "r", True) for _ in range(8)])

    assert statuses(answers) == {OK: 5, Status.OVERLOADED: 3}


def test_nothing_that_keeps_or_frees_a_lock_is_refused():
    nodes = cluster()
    ann, gateway = Caller(nodes), Gateway(nodes)
    *_, token, rev = ann.acquire("a")
    waiting = ann.wish("a", wait_ms=9_000)
    ann.pipeline([waiting])
    lease = gateway.ask(GrantLease, 0, 30_000)[4]
    limit(nodes, locks=0, waiters=0, sessions=0, ttl_ms=100, requests_per_second=1)
    assert [ann.ask(GET, "a", False)[1] for _ in range(2)] == [OK, Status.OVERLOADED]
    assert [gateway.ask(WriteKeys, Put(b"k", b""))[1] for _ in range(2)] == [OK, Status.OVERLOADED]

    answers = [
        nodes.ask(ann.conn, renew(5, ("a", token))),
        nodes.ask(ann.conn, keep_alive(6, ann.session)),
        ann.ask(Op.LIST, int(ListBy.SESSION), ann.session, "", 10, False),
        ann.ask(Op.CHANGE_TTL, "a", token, 9_000, rev),
        ann.ask(Op.CANCEL, *waiting[2:5]),
        ann.ask(RELEASE, "a", token),
        ann.ask(Op.CLOSE_SESSION, ann.session),
        gateway.ask(KeepLease, lease),
        gateway.ask(WriteKeys, Delete(b"k", b"")),
        gateway.ask(RevokeLease, lease),
    ]
    assert statuses(answers) == {OK: 9, Status.CANCELLED: 1}


@pytest.mark.parametrize("limits", [{"locks": 1}, {"requests_per_second": 1}])
def test_a_retry_gets_the_outcome_of_its_first_attempt(limits):
    nodes = cluster(**limits)
    ann = Caller(nodes)
    code, _, *fields = ann.wish("a")
    nodes.slow_disks = {1, 2, 3}
    assert ann.pipeline([(code, 1, *fields)]) == []
    assert ann.pipeline([(code, 2, *fields)]) == []
    assert ann.acquire("b")[1] in (Status.QUOTA_EXCEEDED, Status.OVERLOADED)
    for node in nodes.replicas:
        nodes.disk_goes_on(node)
    nodes.run(20)
    answers = [*nodes.took(ann.conn), ann.ask(code, *fields)]

    assert [(one[1], one[4]) for one in answers] == [(OK, nodes.table().lookup("a").token)] * 3


def test_a_new_leader_knows_the_usage_at_once(monkeypatch):
    monkeypatch.setattr(usage, "COUNT_SLICE", 1)
    nodes = cluster(locks=40)
    ann = Caller(nodes, node=nodes.follower())
    ann.pipeline([ann.wish(str(n)) for n in range(40)])
    ann.pipeline([])
    fail_over(nodes)

    assert Caller(nodes).acquire("more")[1:] == over(quotas.LOCKS, 40)


def test_a_leader_that_steps_down_ends_its_reservations():
    nodes = cluster(locks=5)
    old, ann = nodes.leader(), Caller(nodes)
    nodes.isolate(old)
    ann.pipeline([ann.wish("a"), ann.wish("b")])
    tenant = nodes.replicas[old].clients.local[ann.conn].tenant
    assert (tenant.allowance.locks, tenant.logged, tenant.requests) == (2, 2, 2)
    nodes.until(lambda: not nodes.replicas[old].is_leader)

    assert (tenant.allowance.locks, tenant.logged, tenant.requests) == (0, 0, 0)


def test_a_table_is_counted_in_slices_while_it_changes(monkeypatch):
    monkeypatch.setattr(usage, "COUNT_SLICE", 1)
    nodes = cluster()
    ann = Caller(nodes)
    wishes = [ann.wish(f"p{n}") for n in range(60)] + [
        ann.claims((f"s{n}", 1, 0)) for n in range(6)
    ]
    tokens = [answer[4] for answer in ann.pipeline(wishes)]
    ann.pipeline([ann.wish(f"p{n}", wait_ms=9_000) for n in range(5)])
    limit(nodes, locks=100)
    for n in range(0, 60, 2):
        change = (int(Op.CHANGE_METADATA), next(ids), f"p{n + 1}", tokens[n + 1], 1, {"a": "b"})
        nodes.send(ann.conn, (RELEASE, next(ids), f"p{n}", tokens[n]), change, ann.wish(f"q{n}"))
        nodes.step()
    assert not nodes.table().ledger.meter.is_complete
    nodes.run(500)
    nodes.took(ann.conn)

    # Of 66 locks and 5 waiters, 30 locks have gone and 30 have come.
    assert statuses(ann.pipeline([ann.wish(f"r{n}") for n in range(40)]))[OK] == 100 - 71


def test_a_table_from_a_snapshot_is_counted_anew():
    nodes = cluster(locks=2)
    ann = Caller(nodes)
    ann.acquire("a")
    ann.acquire("b")
    applier = nodes.replicas[nodes.leader()].applier
    applier.installed(reloaded(applier.table), applier.applied_index)

    assert ann.acquire("c")[1:] == over(quotas.LOCKS, 2)


def test_without_quotas_nothing_is_counted():
    nodes = cluster(locks=0)
    ann = Caller(nodes)
    assert ann.acquire("a")[1:] == over(quotas.LOCKS, 0)
    limit(nodes)

    assert ann.acquire("a")[1] == OK
    assert [replica.table.ledger.meter for replica in nodes.replicas.values()] == [None] * 3


def test_an_idle_principal_takes_no_memory():
    nodes = cluster(locks=5, requests_per_second=5)
    for number in range(20):
        caller = Caller(nodes, f"user {number}", ttl_ms=1_000)
        caller.acquire(str(number), ttl_ms=100)
    tenants, counts = (
        nodes.replicas[nodes.leader()].admission.inbox.tenants,
        nodes.table().ledger.meter,
    )
    assert (len(tenants) >= 20, any(counts.parts())) == (True, True)
    nodes.run(2_100)

    assert (len(tenants), any(counts.parts())) == (0, False)


def test_requests_that_share_an_id_are_each_answered():
    ann = Caller(cluster(locks=1))
    answers = ann.pipeline([(ACQUIRE, 7, *ann.wish(name)[2:]) for name in "ab"])

    assert statuses(answers) == {OK: 1, Status.QUOTA_EXCEEDED: 1}
    assert ann.acquire("c")[1] == Status.QUOTA_EXCEEDED


def test_each_limit_is_from_the_most_specific_table():
    rules = parsed("""
        [[quota]]
        who = "jwt:api:big"
        locks = "Unlimited"
        [[quota]]
        who = ["*"]
        locks = 1e3
        ttl_ms = 500
        [[quota]]
        who = ["jwt:api:*", "billing"]
        locks = 5
        sessions = 2
    """).quotas

    assert rules.of("") == rules.of("other") == Quota(locks=1_000, ttl_ms=500)
    assert rules.of("jwt:api:ann") == rules.of("billing") == Quota(5, None, 2, 500)
    assert rules.of("jwt:api:big") == Quota(sessions=2, ttl_ms=500)


@pytest.mark.parametrize(
    ("table", "problem"),
    [
        ("locks = 1", "quota 1: who is missing"),
        ("who = ['a']", "sets no limit"),
        ("who = ['a']\nttl = 5", "did you mean ttl_ms"),
        ("who = ['a']\nlocks = -1", "quota 1, locks: expected a whole number of at least 0"),
        ("who = ['a']\nlocks = true", "expected a whole number"),
        ("who = ['a']\nlocks = inf", "expected a whole number"),
        ("who = ['a']\nlocks = ['billing/']", "expected a whole number"),
        ("who = ['a']\nttl_ms = 30", "at least 100"),
        ("who = ['a']\nrequests_per_second = 0", "at least 1,"),
        ("who = ['a']\nlocks = 1\n[[quota]]\nwho = ['a']\nlocks = 2", "quota 1 already sets it"),
    ],
)
def test_a_mistake_in_the_file_is_located(table, problem):
    with pytest.raises(ConfigError, match=problem):
        parsed(f"[[quota]]\n{table}")
