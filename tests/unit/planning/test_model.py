"""The planner's arithmetic, with round numbers."""

from dataclasses import astuple, replace

import pytest

from raftlock.locks.store.size import LOCK_SIZE
from raftlock.planning.availability import YEAR_S
from raftlock.planning.constants import Work
from raftlock.planning.fit import Sample, best_slowdown, fit
from raftlock.planning.plan import make_plan
from raftlock.planning.prices import GIB
from raftlock.planning.sizing import TooLarge
from raftlock.planning.usage import ShardLoad, entry_rate, share_of_loop, usage, with_cache_misses
from raftlock.planning.workload import Workload, table_size
from raftlock.replica.members.table_limit import default_limit
from tests.unit.planning.round_numbers import BASIS, CONSTANTS

LOAD = Workload(rate=30_000, peak=100_000, locks=4_000_000)


def plan(**changes):
    return make_plan(replace(LOAD, **changes), BASIS)


def test_the_peak_decides_the_shards():
    """50 µs an operation is 5 cores, and keep-alives leave 0.5925 of each leader's."""
    found = plan()

    assert (found.shards, found.nodes) == (9, 27)
    assert found.limits[0].used == pytest.approx(100_000 / 9 * 0.05 + 300 * 0.025)
    assert plan(rate=1).shards == 9


def test_clients_that_batch_need_fewer_shards():
    """Two clients send 2,000 frames a second, which leaves 0.54 cores for 2 of operations."""
    assert plan(clients=2).shards == 4


def test_a_large_table_needs_shards_of_its_own():
    found = plan(peak=30_000, locks=95_000_000)

    assert (found.shards, found.limits[0].name) == (10, "locks")


def test_operations_cost_more_on_a_large_table():
    slower = replace(CONSTANTS, slowdown=0.5, leader_cpu_us=Work(operation=20))
    shares = [
        usage(ShardLoad(rate=10_000, locks=locks, clients=1), slower).loop_share
        for locks in (1, 10_000, 1_000_000)
    ]

    assert shares == pytest.approx([0.2, 0.2, 0.4])


def test_renewals_cost_cpu_time_and_long_leases_also_fill_the_audit_log():
    tied, short, long = plan(), plan(ttl_s=20), plan(ttl_s=60)

    assert short.peak.renewals * short.shards == pytest.approx(600_000)
    assert short.shards > tied.shards
    assert short.audit.operations_a_day == pytest.approx(30_000 * 86_400)
    assert long.audit.operations_a_day == pytest.approx(230_000 * 86_400)
    assert plan(ttl_s=3_600).bill == tied.bill


@pytest.mark.parametrize("changes", [{}, {"nodes": 5}, {"peak": 30_000, "locks": 50_000_000}])
def test_the_machines_hold_the_nodes_and_the_nodes_their_tables(changes):
    found = plan(**changes)
    node, machines = found.node, found.machines
    on_each = -(-found.nodes // machines.count)

    assert machines.count % found.workload.nodes == 0
    assert on_each * node.cores < machines.cores
    assert on_each * node.memory_bytes < machines.memory_gib * GIB
    assert default_limit(node.memory_bytes) > found.peak.locks * LOCK_SIZE
    assert node.disk_bytes > node.audit_bytes >= 30_000 / found.shards * 50 * 7 * 86_400


def test_traffic_is_charged_where_it_crosses_zones_or_regions():
    zones, one_zone, spanning = plan(), plan(zones=1), plan(regions=3, is_global=True)
    # An operation with its frame and two packets, and each shard's 300 keep-alives.
    to_clients = 30_000 * (100 + 2 * 78) + 9 * 300 * (10 + 2 * 78)

    assert zones.bill.client_traffic == pytest.approx(to_clients * 2 / 3 * 2.592e-3 * 0.02)
    assert zones.bill.replication_traffic > 2 * 30_000 * 70 * 2.592e-3 * 0.02
    assert (one_zone.bill.client_traffic, one_zone.bill.replication_traffic) == (0, 0)
    assert spanning.bill.replication_traffic == pytest.approx(zones.bill.replication_traffic * 2.5)


def test_each_region_has_a_set_for_its_part_of_the_load():
    whole, part = plan(regions=3, clients=3_000), plan(rate=1e4, peak=1e5 / 3, locks=4e6 / 3)

    assert (whole.shards, whole.machines.count) == (3 * part.shards, 3 * part.machines.count)
    assert whole.bill.total == pytest.approx(3 * part.bill.total)


def test_availability_counts_failovers_reconnects_and_lost_quorums():
    three, one = plan().availability, plan(zones=1).availability
    down = (4 * 1_800 + 4 * 3_600) / YEAR_S

    assert three.failover_s == pytest.approx(0.5 + 1_000 * 0.0023 / 2)
    assert three.without_quorum_s == pytest.approx(3 * down**2 * YEAR_S, rel=0.01)
    assert three.share == pytest.approx(1 - (57 * 1.65 + three.without_quorum_s) / YEAR_S, abs=1e-9)
    assert one.without_quorum_s == pytest.approx(4 * 3_600, rel=0.01)


def test_more_shards_do_not_help_clients_that_use_all_of_them():
    with pytest.raises(TooLarge, match=r"even with 64 shards.*reconnect"):
        plan(clients=100_000)

    keyed = plan(clients=100_000, shards_per_client=1)
    assert (keyed.shards, keyed.node.cores) == (35, 1)


@pytest.mark.parametrize(
    ("locks", "hold_s", "planned", "says"),
    [
        (None, None, 45_000, ""),
        (None, 10, 15_000, ""),
        (7, None, 7, ""),
        (5_000, 10, 5_000, ""),
        (50_000, 10, 50_000, "each held for 100 s"),
        (100, 10, 15_000, "the 15,000 that they make at the peak"),
    ],
)
def test_locks_and_hold_are_reconciled(locks, hold_s, planned, says):
    found, note = table_size(1_000, 3_000, locks, hold_s)

    assert (found, bool(note), says in note) == (planned, bool(says), True)


def test_a_fit_recovers_the_constants_that_made_the_samples():
    truth = replace(CONSTANTS, slowdown=0.4, crowding=1.5)

    def sample(locks, **rates):
        work = Work(second=1, **rates)
        if work.frame:
            share = share_of_loop(work, locks, truth)
            work = replace(work, entry=entry_rate(work.frame, share, 0.002, 1.5))
        cpu = with_cache_misses(work, locks, truth.slowdown)
        traffic = ("client_bytes", "peer_bytes", "peer_frames", "wal_bytes")
        return Sample(
            work=work,
            locks=locks,
            connections=1,
            nodes=3,
            leader_cpu_us=truth.leader_cpu_us.times(cpu),
            follower_cpu_us=truth.follower_cpu_us.times(cpu),
            memory_bytes=0,
            **{name: getattr(truth, name).times(work) for name in traffic},
        )

    samples = [
        sample(locks, frame=frames, operation=rate)
        for locks in (10_000, 700_000)
        for frames, rate in ((300, 300), (1_000, 16_000), (4_000, 4_000))
    ]
    samples += [sample(0), sample(0, keep_alive=8_000), sample(0, keep_alive=500, renewal=25_000)]
    blank = replace(truth, leader_cpu_us=Work(), wal_bytes=Work(), commit_s=1, crowding=1)

    found = fit(samples, blank, "here")

    assert best_slowdown(samples) == 0.4
    for name in ("leader_cpu_us", "follower_cpu_us", "client_bytes", "peer_bytes", "wal_bytes"):
        costs = astuple(getattr(found, name))
        assert costs == pytest.approx(astuple(getattr(truth, name)), abs=0.1), name
    assert (found.commit_s, found.crowding) == pytest.approx((0.002, 1.5), rel=0.1)
