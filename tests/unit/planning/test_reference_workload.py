"""A reference workload, whose sums were worked out by hand for a conventional design.

Given that design's assumptions, the planner's arithmetic must arrive at the same figures. Those
were rounded at each step, hence the tolerances.
"""

from dataclasses import replace

import pytest

from raftlock.planning.audit import Measured, Retention, estimate
from raftlock.planning.constants import Work
from raftlock.planning.prices import gb_a_month
from raftlock.planning.sizing import Machines
from raftlock.planning.usage import usage
from raftlock.planning.workload import OPERATIONS_PER_LOCK, Workload, locks_held
from tests.unit.planning.round_numbers import CONSTANTS, PRICES

CLIENTS = 2_000_000
RATE = CLIENTS * 2 / 60
LOAD = Workload(rate=RATE, peak=3 * RATE, locks=5 * CLIENTS, clients=CLIENTS)
REFERENCE = replace(
    CONSTANTS,
    leader_cpu_us=Work(operation=1_000),
    client_bytes=Work(operation=450 + 200),
    memory=replace(
        CONSTANTS.memory, base=0, lock=250, session=0, connection=0, tls=0, node_gateway=0
    ),
)


def used(rate, constants=REFERENCE):
    return usage(LOAD.on_one_shard(1, rate), constants)


def test_servers_and_their_price():
    servers = used(LOAD.peak).leader_cores
    with_spares = Machines(count=round(servers * LOAD.nodes * 1.2), cores=1, memory_gib=0)

    assert (servers, with_spares.count) == (pytest.approx(200), 720)
    assert with_spares.dollars(replace(PRICES, core_month=0.10 * 24 * 30)) == pytest.approx(51_840)


def test_locks_and_their_memory():
    # The reference takes every operation for an acquire here. The planner takes every other one.
    assert locks_held(RATE * OPERATIONS_PER_LOCK, 30) == pytest.approx(2_000_000)
    assert used(RATE).memory_bytes == 2.5e9


def test_bandwidth():
    def payload(rate):
        # The reference counts no packet headers.
        bare = used(rate, replace(REFERENCE, client_bytes=Work()))
        return used(rate).client_bytes - bare.client_bytes

    steady, peak = payload(RATE), payload(LOAD.peak)

    assert (steady, steady * 8, peak * 8) == pytest.approx((43.3e6, 347e6, 1_041e6), rel=0.002)
    assert gb_a_month(steady) == pytest.approx(112_000, rel=0.005)


def test_the_audit_log_and_its_tiers():
    found = estimate(
        rate=RATE,
        measured=Measured(batch=1, raw_bytes=300, node_bytes=300, parquet_bytes=300),
        prices=PRICES,
        retention=Retention(node_days=7, warm_days=90, cold_days=12 * 30),
        nodes=1,
    )

    assert (found.operations_a_day, found.size_a_day) == pytest.approx((5.76e9, 1.728e12))
    assert [t.size for t in found.tiers] == pytest.approx([12.1e12, 156e12, 624e12], rel=0.005)
    assert [t.dollars for t in found.tiers] == pytest.approx([1_200, 3_120, 2_496], rel=0.01)
    assert found.dollars == pytest.approx(6_816, rel=0.002)
