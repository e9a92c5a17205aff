"""TOP: exact on small tables, unbiased on large ones, and blind to what the client may not read."""

from statistics import mean

import pytest

from raftlock.client.top import merge
from raftlock.locks import LockTable
from raftlock.locks.model import Grant
from raftlock.locks.store.grants import BUCKETS, number_of
from raftlock.replica.tenants import census
from raftlock.replica.tenants.usage import Usage
from raftlock_wire.messages import GrantState, Op
from raftlock_wire.reading import read_answer
from raftlock_wire.status import Status
from raftlock_wire.top import Rankings
from tests.unit.replica.access.test_access import written
from tests.unit.replica.access.test_concealing import RULES, Scene, through_any_node
from tests.unit.replica.kit import ACQUIRE

QUOTA = '[[quota]]\nwho = ["*"]\nlocks = 50\n'


def hold(table, names, who):
    for name in names:
        table.token += 1
        terms = 1, 0, 1, 60_000, 0, None, who, "", 0, 0, False, False
        table.grants.add(Grant(name, table.token, 1, GrantState.HELD, f"{who}-pod", *terms))


def counted(table, prefixes=(), seed=0):
    one = census.Census(table, prefixes, seed)
    list(one.count_table())
    return one.rankings()


def locks(ranking):
    return {group.name: group.locks for group in ranking.groups}


@pytest.fixture
def crowded(monkeypatch):
    """A leak in the first tenth of the buckets, among principals with two locks each."""
    monkeypatch.setattr(census, "SAMPLE_MAX", 1_000)
    table = LockTable()
    for n in range(2_500):
        hold(table, [f"user/{n}/a", f"user/{n}/b"], f"u{n}")
    names = [name for n in range(5_000) if number_of(name := f"leak:{n}") < BUCKETS // 10]
    hold(table, names[:400], "svc")
    return table


def test_sample_is_not_biased_by_the_layout_and_shows_no_chance_hits(crowded):
    samples = [counted(crowded, seed=seed)[census.PRINCIPAL] for seed in range(12)]

    assert {name for one in samples for name in locks(one)} == {"svc"}
    assert mean(locks(one)["svc"] for one in samples) == pytest.approx(400, rel=0.15)
    assert all(one.sampled[0] and one.floor and not one.is_complete for one in samples)


def test_principals_are_exact_where_quotas_count_them(crowded):
    crowded.ledger.meter = usage = Usage(crowded)
    while not usage.is_complete:
        usage.count_slice(crowded)
    by_principal, by_owner, _ = counted(crowded)

    assert (locks(by_principal)["svc"], by_principal.sampled[0]) == (400, False)
    assert by_owner.sampled[0]


@pytest.mark.parametrize("count", [30, 3_000])
def test_figures_of_a_prefix_do_not_depend_on_the_rest(crowded, count):
    alone = LockTable()
    for table in (alone, crowded):
        hold(table, [f"billing/eu/{n}" for n in range(count)], "svc")

    assert counted(crowded, ("billing/",)) == counted(alone, ("billing/",))
    assert list(locks(counted(alone, ("billing/",))[census.PREFIX])) == ["billing/eu/"]


def test_prefix_ends_at_a_separator_or_else_before_a_digit():
    table = LockTable()
    hold(table, ["a/b/c", "a/d", "/etc/x", "order:1", "job-17", "job-2", "nightly", "42"], "p")

    found = locks(counted(table)[census.PREFIX])
    assert found == {"a/": 2, "/etc/": 1, "order:": 1, "job-": 2, "nightly": 1, "": 1}


def top(scene, client, meanwhile=()):
    """Return (locks, waiters, sessions, rate, limits) by name, for each ranking."""
    nodes, request = scene.nodes, (int(Op.TOP), 9, ())
    assert nodes.ask(client, request)[4] == ()
    for one in meanwhile:
        nodes.ask(scene.ops, one)
    nodes.run(600)
    answer = read_answer(Op.TOP, nodes.ask(client, request))
    assert isinstance(answer, Rankings)
    assert not any(any(ranking.sampled) for ranking in answer.rankings)
    return [
        {g.name: (g.locks, g.waiters, g.sessions, g.rate, tuple(g.limits)) for g in ranking.groups}
        for ranking in answer.rankings
    ]


@through_any_node
@pytest.mark.parametrize("quota", ["", QUOTA], ids=["counted", "from quotas"])
def test_small_table_is_exact_and_a_reader_sees_only_its_prefix(tmp_path, through, quota):
    scene = Scene(tmp_path, through, ttl_ms=60_000)
    written(tmp_path, RULES + quota)
    scene.guarded.allow()
    nodes, limits = scene.nodes, (50 if quota else None, None, None, None)
    # After stalls, the lease clock is no longer the machine's.
    for _ in range(7):
        nodes.step(100_000)
        nodes.run(50)
    session = nodes.open(scene.billing)
    nodes.ask(scene.billing, (ACQUIRE, 3, session, 0, 1, "billing/1", "b", 60_000, 60_000, None))
    both = (("secret", 1, 1), ("billing/1", 1, 1))
    claims = (
        int(Op.ACQUIRE_CLAIMS),
        3,
        nodes.open(scene.ops),
        0,
        1,
        both,
        "me",
        0,
        60_000,
        None,
        (),
    )
    nodes.ask(scene.ops, claims)
    gets = [(int(Op.GET), 5, name, False) for name in ("secret", "secret", "billing/1")]
    gets.append((int(Op.RELEASE), 6, "billing/1", 1))

    assert top(scene, scene.ops, gets) == [
        {"ops": (4, 1, 2, 6, limits), "billing": (1, 1, 1, 0, limits)},
        {"me": (4, 1, None, 0, ()), "b": (1, 1, None, 0, ())},
        {"secret": (2, 1, None, 4, ()), "billing/": (3, 1, None, 2, ())},
    ]
    assert top(scene, scene.billing, gets) == [
        {"ops": (2, 1, None, 2, ()), "billing": (1, 1, None, 0, limits)},
        {"me": (2, 1, None, 0, ()), "b": (1, 1, None, 0, ())},
        {"billing/": (3, 2, None, 2, ())},
    ]
    assert nodes.ask(scene.billing, (int(Op.TOP), 9, ("bill",)))[1] == Status.FORBIDDEN


def test_a_small_principal_near_its_quota_is_named_among_larger_ones(tmp_path):
    scene = Scene(tmp_path, "the leader", ttl_ms=60_000)
    written(tmp_path, RULES + '[[quota]]\nwho = ["small"]\nlocks = 2\n')
    table = scene.nodes.table()
    for n in range(2 * census.RANKED_MAX):
        hold(table, [f"user/{n}/{part}" for part in "abc"], f"u{n}")
    hold(table, ["small/a", "small/b"], "small")
    scene.guarded.allow()
    scene.nodes.run(300)

    request = (int(Op.TOP), 9, ())
    scene.nodes.ask(scene.ops, request)
    scene.nodes.run(600)
    report = merge({0: read_answer(Op.TOP, scene.nodes.ask(scene.ops, request))}, None)

    assert {row.name: row.quota for row in report.tables["principal"]}["small"] == "100% of 2 locks"
