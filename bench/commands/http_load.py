"""A share of two million callers with JWTs, through HAProxy and two gateways to two shards.

The full load is 66,667 operations per second. Callers acquire with a TTL of 30 s, and release just
within it. 5% of operations are reads, 1% of leases are left to expire, and 2% of acquires contend
for four names. Bursts to three times the rate take a tenth of the time. Every connection has TLS,
and the audit log is on. The loop is open, so latency counts from each request's scheduled time.

The run fails if a lock had two holders or was lost, if the audit log does not name a caller, or if
a failed request misstates or omits its outcome. A closed connection counts as an unknown outcome.
Without --kill, any error or election fails the run too. It needs haproxy and ss.
"""

import argparse
from dataclasses import asdict

from bench.http_load import measure
from bench.http_load.measure import Measured
from bench.http_load.schedule import DOWN_S, FAULTS, RECOVERY_S, STEADY, Load
from bench.report.machine import machine_line
from bench.report.options import UsageError, count, names_in, positive
from bench.report.results import write
from bench.report.table import LATENCY_COLUMNS, cell, table

KILL_SECONDS_MIN = 3 * (DOWN_S + RECOVERY_S)


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--rate", type=positive, default=Load.rate, help="operations per second, without renewals")
    add("--seconds", type=count, default=Load.seconds, help="measured, after a warm-up of one hold")
    add("--ttl", type=positive, default=Load.ttl_s, help="in seconds")
    add(
        "--hold",
        type=positive,
        help="seconds; beyond the TTL, leases are renewed (default: the TTL)",
    )
    add("--bursts", type=int, choices=range(11), default=Load.bursts, metavar="N", help="0 to 10")
    add("--callers", type=count, help="how many (default: in proportion to the rate)")
    add("--kill", metavar="gateway,leader", help=f"kill with SIGKILL, and restart after {DOWN_S} s")


def run(options: argparse.Namespace) -> int:
    load = Load(
        rate=options.rate,
        seconds=options.seconds,
        ttl_s=options.ttl,
        hold_s=options.hold or options.ttl,
        bursts=options.bursts,
        callers=options.callers,
        kill=tuple(names_in(options.kill, FAULTS, "--kill")) if options.kill else (),
    )
    if load.kill and load.seconds < KILL_SECONDS_MIN:
        raise UsageError(f"--kill needs --seconds {KILL_SECONDS_MIN} or more")
    if STEADY not in load.phases():
        raise UsageError("the bursts leave no steady second: increase --seconds")
    measured = measure.run(load)
    print(report(measured), machine_line(), sep="\n")
    write(options, asdict(measured))
    is_disturbed = measured.errors or measured.elections
    return 1 if measured.violations or (is_disturbed and not load.kill) else 0


def report(measured: Measured) -> str:
    """Format the latency of each phase, the costs at the steady rate, and the checks."""
    steady = measured.phases[STEADY]
    phases = [
        (
            *(name, one.seconds, one.rate),
            *(one.latency[key] for key in LATENCY_COLUMNS),
            *(one.lateness["p50_ms"], one.lateness["p99_ms"]),
        )
        for name, one in measured.phases.items()
    ]
    tiers = [
        (tier, us, us * steady.rate / 1e6, steady.memory_mb.get(tier))
        for tier, us in steady.cpu_us.items()
    ]
    paths = [(path, *one.values()) for path, one in steady.traffic.items()]
    events = ", ".join(f"{name} {cell(value)}" for name, value in steady.events.items())
    lines = [
        f"{measured.share:.2%} of the full load, with {measured.callers:,} callers\n",
        table(("phase", "s", "op/s", *LATENCY_COLUMNS.values(), "late p50", "late p99"), phases),
        "\nAt the steady rate:\n",
        table(("tier", "CPU us/op", "cores", "MB"), tiers) + "\n",
        table(("per operation", "bytes to", "bytes back", "packets to", "packets back"), paths),
        f"\nper operation: {events}",
        f"elections: {len(measured.elections)}",
        f"errors: {cell(measured.errors)}",
        f"checked: {cell(measured.checked)}",
        f"violations: {'; '.join(measured.violations) or 'none'}",
    ]
    return "\n".join(lines)
