"""The planner's arithmetic, with round numbers."""

import math
import random
from dataclasses import astuple, replace

import pytest

from raftlock.locks.store.size import LOCK_SIZE
from raftlock.planning.availability import YEAR_S
from raftlock.planning.constants import Work
from raftlock.planning.files import read_basis
from raftlock.planning.fit import Sample, best_slowdown, fit
from raftlock.planning.plan import make_plan
from raftlock.planning.prices import GIB
from raftlock.planning.sizing import TooLarge
from raftlock.planning.usage import ShardLoad, usage, with_cache_misses
from raftlock.planning.workload import Workload, readings
from raftlock.replica.members.table_limit import default_limit
from tests.unit.planning.round_numbers import BASIS, CONSTANTS

LOAD = Workload(rate=30_000, peak=100_000, locks=4_000_000)
HTTP = {"via_http": True, "ttl_s": 30, "hold_s": 30, "clients": 900_000}


def plan(**changes):
    return make_plan(replace(LOAD, **changes), BASIS)


def test_the_median_grows_with_the_share_that_requests_take():
    """An entry takes 0.5 ms and its fsync 1; a follower and two round trips add 2.3."""

    def at(rate):
        return usage(ShardLoad(rate=rate, locks=1, clients=1_000, session_ttl_s=1e12), CONSTANTS)

    assert at(1e-3).median_s == pytest.approx(0.0015 + 0.0023, rel=1e-3)
    assert at(15_000).median_s == pytest.approx(2 * (0.001 + 0.0005 / 0.25) + 0.0023)
    assert at(20_001).median_s == math.inf
    # Spare time goes into smaller entries.
    assert (at(4_000).loop_share, at(4_000).leader_cores) == pytest.approx((0.2, 0.507), rel=0.01)


def test_the_latency_at_the_peak_decides_the_shards():
    """With the headroom, an operation takes 62.5 µs and an entry 625."""
    found = plan()
    share = 1.25 * (100_000 / 9 * 50e-6 + 300 * 25e-6)

    assert (found.shards, found.nodes, plan(rate=1).shards) == (9, 27, 9)
    assert found.limits[0].used == pytest.approx(2 * (1 + 0.625 / (1 - share)) + 2.375)
    assert plan(latency_s=0.05).shards < 9 < plan(latency_s=0.007).shards
    with pytest.raises(TooLarge, match="median ms at the peak"):
        plan(latency_s=0.003)


def test_clients_that_batch_need_fewer_shards():
    """Two clients send 2,000 frames a second, which leaves 0.56 cores for 2 of operations."""
    assert plan(clients=2).shards == 4


@pytest.mark.parametrize("basis", [BASIS, read_basis()], ids=["round", "shipped"])
@pytest.mark.parametrize("seed", range(4))
def test_more_load_never_costs_less(basis, seed):
    rng = random.Random(seed)

    def dollars(load):
        try:
            return make_plan(load, basis).bill.total
        except TooLarge:
            return math.inf

    costs = []
    for _ in range(6):
        rate, via_http = 10 ** rng.uniform(0, 5), rng.random() < 0.5
        load = Workload(
            rate=rate,
            peak=rate * rng.uniform(1, 4),
            locks=10 ** rng.uniform(2, 7),
            hold_s=rng.choice([None, 10 ** rng.uniform(0, 3)]),
            clients=int(10 ** rng.uniform(0, 7 if via_http else 3.5)),
            via_http=via_http,
            ttl_s=rng.choice([30, 90, 30 if via_http else None]),
            regions=rng.choice([1, 3]),
            zones=rng.choice([1, 3]),
        )
        costs.append(dollars(load))
        for names in (("rate", "peak"), ("peak",), ("locks",), ("clients",), ("hold_s",)):
            factor = rng.choice([1.01, 1.2, 2])
            more = {name: getattr(load, name) and getattr(load, name) * factor for name in names}
            assert dollars(replace(load, **more)) >= costs[-1] - 1e-6, (load, more)
    assert min(costs) < math.inf


def test_gateways_follow_the_average_and_the_peak_with_a_spare_in_each_zone():
    """200 µs a request and 1,000 verifications a second make 6.3 and 20.3 cores, at 60%."""
    found = plan(**HTTP)

    assert (found.http.gateways_min, found.http.gateways_max) == (3 * (4 + 1), 3 * (12 + 1))
    assert found.bill.gateways == pytest.approx((15 + 24 * 4 / 24) * (20 + 2 * 2))
    assert (found.peak.clients, found.steady.renewals) == (39, 0)
    assert found.audit.tiers[0].bytes_an_operation > 70


def test_callers_need_cached_tokens_only_if_that_is_cheaper_than_verifying_each_request():
    many = HTTP | {"clients": 7_000_000}

    assert plan(**many, rate=100).http.gateways_min == 3 * (1 + 1)
    assert plan(**many, rate=40_000).http.gateways_min == 3 * (10 + 1)


@pytest.mark.parametrize(("clients", "peak"), [(900_000, 100_000), (9_000_000, 30_000)])
def test_balancers_hold_the_requests_and_the_connections_with_one_down_in_each_zone(clients, peak):
    balancers = plan(**HTTP | {"clients": clients, "peak": peak}).http.balancers
    left = balancers.count - 3

    assert left * balancers.cores * 0.6 > peak * 60e-6 + clients / 600 * 1_200e-6
    assert left * balancers.memory_gib * GIB * 0.8 > clients * 24_096


def test_a_caller_renews_its_locks_in_one_request_that_reaches_some_of_the_shards():
    load = replace(LOAD, **HTTP | {"hold_s": None, "clients": 2_000_000})

    assert load.renewals(1, 2) == pytest.approx((400_000, 200_000, 200_000 * 1.5))
    assert replace(load, shards_per_client=1).renewals(1, 2)[2] == pytest.approx(200_000)
    assert replace(load, clients=1).renewals(1, 1) == pytest.approx((400_000, 400, 400))


def test_a_large_table_needs_shards_of_its_own():
    found = plan(peak=30_000, locks=95_000_000)

    assert (found.shards >= 10, found.limits[0].name) == (True, "locks")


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
    assert plan(ttl_s=3_600, hold_s=300).bill == tied.bill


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
    assert keyed.shards == 35
    assert keyed.node.cores >= 1


@pytest.mark.parametrize(
    ("locks", "hold_s", "expected"),
    [
        (7, None, [(7, None)]),
        (15_000, 10, [(15_000, 10)]),
        (5_000, 10, [(15_000, 10)]),
        (50_000, 10, [(50_000, 10), (50_000, None)]),
        (100, 10, [(15_000, 10), (100, None)]),
    ],
)
def test_locks_and_holds_that_disagree_have_two_readings(locks, hold_s, expected):
    found = readings(Workload(rate=1_000, peak=3_000, locks=locks, hold_s=hold_s))

    assert [(one.locks, one.hold_s) for one in found] == expected


def test_a_fit_recovers_the_constants_of_a_cluster_that_is_twice_as_slow():
    truth = replace(CONSTANTS, slowdown=0.4).slower(2)

    def sample(locks, **rates):
        work = Work(second=1, **rates)
        cpu = with_cache_misses(work, locks, truth.slowdown)
        traffic = ("client_bytes", "peer_bytes", "peer_frames")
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
        sample(locks, entry=entries, frame=frames, operation=rate)
        for locks in (10_000, 700_000)
        for entries, frames, rate in ((280, 300, 300), (150, 1_000, 16_000), (300, 4_000, 4_000))
    ]
    samples += [sample(0), sample(0, keep_alive=8_000), sample(0, keep_alive=500, renewal=25_000)]
    wrong = replace(truth.slower(0.5), follower_cpu_us=Work(http_operation=20), peer_frames=Work())

    found = fit(samples, wrong, "here")

    assert best_slowdown(samples) == 0.4
    for name in ("leader_cpu_us", "follower_cpu_us", "gateway_cpu_us", "peer_bytes", "peer_frames"):
        costs = astuple(getattr(found, name))
        assert costs == pytest.approx(astuple(getattr(truth, name)), abs=0.1), name
