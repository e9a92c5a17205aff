"""Constants and prices that make the sums easy, so that no test depends on a benchmark's result."""

from raftlock.planning.audit import Measured
from raftlock.planning.constants import Assumed, Constants, HttpWork, Memory, Work
from raftlock.planning.plan import Basis
from raftlock.planning.prices import Prices

CONSTANTS = Constants(
    source="a test",
    rate_max=10_000,
    locks_max=1_000_000,
    connections_max=1_000,
    yardstick_ms=2,
    slowdown=0,
    failover_s=0.5,
    leader_cpu_us=Work(
        entry=500,
        frame=30,
        operation=20,
        keep_alive=25,
        renewal=2,
        http_operation=30,
        http_renew=10,
    ),
    follower_cpu_us=Work(entry=300, frame=5, operation=15, http_operation=20),
    gateway_cpu_us=HttpWork(request=150, link_request=50, renewal=10, credential=300),
    balancer_cpu_us=HttpWork(request=60, credential=1_200),
    client_bytes=Work(
        frame=20, operation=80, keep_alive=10, renewal=50, http_operation=120, http_renew=40
    ),
    peer_bytes=Work(entry=40, frame=15, operation=55, http_operation=90),
    peer_frames=Work(entry=2),
    memory=Memory(
        base=100e6,
        lock=300,
        lease=250,
        session=1_000,
        connection=4_000,
        tls=55_000,
        node_gateway=25e6,
        gateway=60e6,
        token=400,
        balancer=20e6,
        caller=20_000,
    ),
    assumed=Assumed(round_trip_s=0.001, fsync_s=0.001, token_s=900, connection_s=600),
)
PRICES = Prices(
    core_month=20,
    memory_gib_month=2,
    zone_traffic_gb=0.02,
    region_traffic_gb=0.05,
    node_gb_month=0.1,
    warm_gb_month=0.02,
    cold_gb_month=0.004,
    put_1000=0,
    move_1000=0,
)
BASIS = Basis(
    constants=CONSTANTS,
    prices=PRICES,
    audit_sizes=[
        Measured(batch=1, raw_bytes=100, node_bytes=50, parquet_bytes=20),
        Measured(batch=1, via_http=True, raw_bytes=160, node_bytes=90, parquet_bytes=36),
        Measured(batch=10, via_http=True, raw_bytes=120, node_bytes=70, parquet_bytes=30),
    ],
)
