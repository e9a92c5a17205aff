"""Hold times, wait times, the page's rates and principals near a quota, in simulated time."""

import pytest

from raftlock.locks import LockTable
from raftlock.raft import Raft
from raftlock.replica.access.quotas import QuotaRule, Quotas
from raftlock.replica.replica import Replica
from raftlock.replica.tenants.near_quota import NEAREST_MAX, NearQuota
from raftlock.replica.tenants.usage import Usage
from raftlock.telemetry.counters import HOLD_ENDS, WAIT_ENDS, Counters
from raftlock_wire.messages import Op
from tests.unit.replica import kit
from tests.unit.replica.kit import MS, RELEASE, Nodes, fail_over
from tests.unit.replica.tenants.test_quotas import Caller, limit


@pytest.fixture
def nodes(monkeypatch):
    monkeypatch.setattr(kit, "Replica", lambda **parts: Replica(**parts, counters=Counters()))
    nodes = Nodes()
    nodes.lead()
    return nodes


def timed(nodes, kind):
    """Return (count, whole seconds) by outcome, summed over all nodes as Prometheus would."""
    found = {}
    for end, name in {"holds": HOLD_ENDS, "waits": WAIT_ENDS}[kind].items():
        histograms = [getattr(r.counters, kind)[end] for r in nodes.replicas.values()]
        if count := sum(one.count for one in histograms):
            found[name] = (count, round(sum(one.total for one in histograms) / 1e6))
    return found


def led(nodes, field):
    return sum(getattr(one, field) for one in nodes.replicas[nodes.leader()].counters.activity)


def test_every_hold_and_wait_is_timed_once_by_its_outcome(nodes):
    ann, dies = Caller(nodes), Caller(nodes, ttl_ms=3_000)
    token = ann.acquire("released")[4]
    ann.acquire("expires", ttl_ms=2_000)
    dies.acquire("in session", ttl_ms=0)
    ann.acquire("released", wait_ms=1_000)
    cancelled = ann.wish("released", wait_ms=9_000)
    nodes.ask(ann.conn, cancelled)
    dies.acquire("released", wait_ms=9_000)
    ann.acquire("released", wait_ms=9_000)

    nodes.run(2_000)
    ann.ask(Op.CANCEL, *cancelled[2:5])
    nodes.run(2_000)
    ann.ask(RELEASE, "released", token)
    nodes.run(200)

    assert timed(nodes, "holds") == {"released": (1, 4), "expired": (1, 2), "session_ended": (1, 3)}
    assert timed(nodes, "waits") == {
        "timeout": (1, 1), "cancelled": (1, 2), "session_ended": (1, 3), "granted": (1, 4),
    }  # fmt: skip


def test_times_span_a_failover_and_catching_up_counts_nothing(nodes):
    ann, old = Caller(nodes), nodes.leader()
    ann.ask(RELEASE, "early", ann.acquire("early")[4])
    token = ann.acquire("r")[4]
    ann.acquire("r", wait_ms=20_000)
    nodes.run(2_000)

    fail_over(nodes)
    nodes.run(1_000)
    Caller(nodes).ask(RELEASE, "r", token)
    nodes.frozen.clear()
    nodes.run(1_000)

    assert nodes.table(old).applied_index == nodes.table().applied_index
    assert (timed(nodes, "holds"), timed(nodes, "waits")) == ({"released": (2, 3)}, {"granted": (1, 3)})  # fmt: skip


def test_locks_count_as_expired_with_their_session_unless_it_was_closed(nodes):
    dies, closes = Caller(nodes, ttl_ms=2_000), Caller(nodes)
    dies.pipeline([dies.wish(f"r{n}", ttl_ms=0) for n in range(200)])
    closes.acquire("closed", ttl_ms=0)
    closes.acquire("lease", ttl_ms=1_000)
    closes.ask(Op.CLOSE_SESSION, closes.session)

    nodes.run(12_000)

    assert led(nodes, "expiries") == 201


def test_refusals_include_quotas_and_timeouts(nodes):
    limit(nodes, locks=2)
    ann = Caller(nodes)
    ann.acquire("r")
    ann.acquire("r")
    ann.acquire("r", wait_ms=500)
    ann.acquire("over quota")

    nodes.run(12_000)

    assert led(nodes, "refusals") == 3


def grants_of(nodes):
    return [[s.grants for s in r.sampler.samples if s and s.grants] for r in nodes.replicas.values()]  # fmt: skip


def restart(nodes, node, monkeypatch):
    """Restart a node from its log, with nothing known to be committed."""
    raft = nodes.replicas[node].raft
    writes = [w for job in nodes.jobs[node] for w in getattr(job, "writes", ())]
    stored = {
        "hard_state": kit.HardState(raft.term, kit.NO_NODE),
        "entries": [entry for write in writes for entry in write.entries],
    }
    with monkeypatch.context() as patch:
        patch.setattr(kit, "Raft", lambda **given: Raft(**given | stored))
        nodes.start(node)


@pytest.mark.slow
@pytest.mark.parametrize("restarted", ["all", "a follower"])
def test_a_replay_shows_no_grants(nodes, monkeypatch, restarted):
    ann = Caller(nodes, ttl_ms=300_000)
    for n in range(300):
        ann.acquire(f"r{n}", ttl_ms=0)
    nodes.run(12_000)
    assert any(grants_of(nodes))
    term = nodes.replicas[nodes.leader()].raft.term
    which = [*nodes.replicas] if restarted == "all" else [nodes.follower()]

    for node in which:
        restart(nodes, node, monkeypatch)
    # With slow disks, a new leader sends heartbeats before it can commit anything.
    if restarted == "all":
        nodes.until(lambda: all(replica.raft.term > term for replica in nodes.replicas.values()))
    nodes.slow_disks.update(which)
    nodes.run(100)
    for node in which:
        nodes.disk_goes_on(node)
    nodes.run(23_000)

    for node in which:
        assert (nodes.replicas[node].sampler.samples[-1].locks, grants_of(nodes)[node - 1]) == (300, [])  # fmt: skip


def test_a_new_leader_knows_a_silent_principal_near_its_quota(nodes):
    limit(nodes, locks=10)
    for principal, count in (("ann", 8), ("bob", 7)):
        caller = Caller(nodes, principal, ttl_ms=300_000)
        caller.pipeline([caller.wish(f"{principal}{n}", ttl_ms=0) for n in range(count)])
    nodes.run(11_000)

    quotas = nodes.replicas[fail_over(nodes)].quotas
    assert quotas.near.by_quota == {"locks": [(0.8, "ann")], "waiters": [], "sessions": []}
    for limits, expected in (({"locks": 7}, ["ann", "bob"]), ({"locks": 99}, []), ({}, [])):
        limit(nodes, **limits)
        nodes.run(5)
        assert [principal for _, principal in quotas.near.by_quota.get("locks", ())] == expected


def test_only_the_nearest_of_many_principals_are_kept():
    usage, near = Usage(LockTable()), NearQuota()
    counts = {f"user{n}": 8_000 + n for n in range(3_000)} | {"small": 4, "unlimited": 99_999}
    for principal, count in counts.items():
        usage.locks.add(principal, count)
    limits = {"*": 10_000, "small": 2, "unlimited": None}
    quotas = Quotas([QuotaRule(frozenset({who}), {"locks": most}) for who, most in limits.items()])

    near.review(usage, quotas, 0)
    assert not near.by_quota
    for step in range(19):
        near.review(usage, quotas, step * 100 * MS)

    users = [f"user{2_999 - n}" for n in range(NEAREST_MAX - 1)]
    assert [principal for _, principal in near.by_quota["locks"]] == ["small", *users]
