"""etcd's own Go client on three nodes of etcd, and on three of raftlock with their gateways.

  mutex, service  locks and unlocks per second, by concurrency.Mutex and by the Lock service;
                  each client has a lock of its own
  mutex-contended, service-contended
                  the same with one lock for all clients
  go-client       raftlock's own Go client over HTTP, against concurrency.Mutex on etcd;
                  the goroutines share one client object, unless --connections says otherwise
  failover        a client's median gap after SIGKILL of the leader
  expiry          the time until leases that end together are gone, each with its key
  idle            raftlock's native locks beside idle gateways, against no gateways

The systems take turns, and each figure is that of the median round. A ratio above 1 means that
raftlock is better. The client checks that no lock has two holders, that revisions grow, that
acknowledged locks survive a failover, and that no lease ends early. Needs `make etcd go`.
"""

import argparse
from collections import Counter
from pathlib import Path

from bench.etcd import go_client, parts
from bench.etcd.systems import Gateways, Reference
from bench.report.machine import machine_line
from bench.report.options import UsageError, add_seconds, count, names_in, positive
from bench.report.results import write
from bench.report.table import records_table

COLUMNS = {
    "load": "load",
    "unit": "unit",
    "raftlock": "raftlock",
    "other": "etcd",
    "ratio": "ratio",
    "target": "target",
    "raftlock_us": "raftlock CPU us/op",
    "other_us": "etcd CPU us/op",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--loads", default=",".join(parts.ALL), help="see above")
    add("--clients", type=count, default=64, help="each with a session")
    add("--connections", type=count, help="to each node, shared by the clients (default: one each)")
    add("--rounds", type=count, default=3, help="of each closed loop, and of idle")
    add("--kills", type=count, default=3, help="of each leader")
    add("--leases", type=count, default=30_000, help="that end together")
    add("--fill", type=positive, help="seconds in which to grant them (default: from a trial)")
    add("--go", default=str(go_client.GO), help="a go command that finds etcd's client")
    add_seconds(parser, 2.0)


def run(options: argparse.Namespace) -> int:
    names = names_in(options.loads, parts.ALL, "--loads")
    # The path is of this machine, and so no part of a result.
    with go_client.built(Path(vars(options).pop("go"))) as client:
        ours, etcd = systems = Gateways(client), Reference(client)
        for system in systems:
            if problem := system.missing():
                raise UsageError(problem)
        rows = parts.measure(names, systems, options)
    print(records_table(COLUMNS, ({"load": name, **row} for name, row in rows.items())))
    if "idle" in rows:
        low, high = rows["idle"]["interval"]
        interval = f"; 95% interval of the ratio: {low} to {high}" if low else ""
        print(f"idle: the second figure is raftlock without gateways{interval}")
    errors = {
        system.name: dict(sum((row["errors"][system.name] for row in rows.values()), Counter()))
        for system in systems
    }
    violations = {system.name: system.violations for system in systems}
    for system in systems:
        print(f"{system.name}: errors {errors[system.name] or 'none'}")
        for violation in system.violations:
            print(f"VIOLATION on {system.name}: {violation}")
    versions = {system.name: system.version.partition(",")[0] for system in systems}
    print(f"CPU time is that of all servers; etcd {versions[etcd.name]}; {machine_line()}")
    write(options, {"versions": versions, "loads": rows, "violations": violations})
    # etcd's errors are only shown; raftlock's fail the run.
    return int(bool(errors[ours.name] or ours.violations))
