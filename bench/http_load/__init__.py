"""Many callers with JWTs, in an open loop through HAProxy and two gateways to two shards.

    from bench.http_load.measure import run
    from bench.http_load.schedule import Load
    from bench.http_load.tiers import running_tiers

    measured = run(Load(rate=200, seconds=20, ttl_s=5, hold_s=5, bursts=0))
    measured.phases["steady"].cpu_us["gateways"]

    with running_tiers() as tiers:
        tiers.pids()["leaders"], tiers.port, tiers.tls

`run` starts tiers of its own, and returns a `Measured`. Every caller's first request has its JWT
verified, so a `Load` with few `callers` leaves that cost out. `Load.settings` reach the nodes and
the gateways as environment variables. `tokens.signed` returns JWTs that the tiers accept.
"""
