"""CPU time of each kind of command in each stage of its path, without network or disk.

One process runs the real code of each stage on the same frames for many rounds. The fastest round
counts, since noise only adds time. The total is that of one leader and two followers.

A handover is a release that passes the lock to a waiter. Both kinds of renewal go through the log:
the first has a request for each lease, and the batched one a request for each connection.
"""

import argparse
import gc

from bench.report.machine import machine_line
from bench.report.options import UsageError, count
from bench.report.results import write
from bench.report.table import table
from bench.stages.script import Script
from bench.stages.timing import FOLLOWER, LEADER
from raftlock.replica.leader.batcher import BATCH_COMMANDS_MAX

type Stages = dict[str, dict[str, float]]
"""Microseconds per operation, by node and stage."""


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--connections", type=count, default=4, help="frames per log entry")
    parser.add_argument("--depth", type=count, default=256, help="requests per frame")
    parser.add_argument("--rounds", type=count, default=200, help="of which the fastest counts")


def run(options: argparse.Namespace) -> int:
    if options.connections * options.depth > BATCH_COMMANDS_MAX:
        raise UsageError(
            f"--connections times --depth: a log entry holds at most {BATCH_COMMANDS_MAX} requests"
        )
    found = measure(connections=options.connections, depth=options.depth, rounds=options.rounds)
    rows = [
        (node, stage, *(stages[node].get(stage) for stages in found.values()))
        for node, of_node in found["acquire"].items()
        for stage in of_node
    ]
    print(table(("CPU us/op", "stage", *found), rows), end="\n\n")
    totals = totals_of(found)
    heads = ("command", LEADER, FOLLOWER, "three nodes", "x acquire")
    print(table(heads, [(kind, *one.values()) for kind, one in totals.items()]))
    print(
        "excluding network, disk, consensus, metrics and the event loop; "
        f"fastest of {options.rounds} rounds of {options.connections} x {options.depth}; "
        f"{machine_line('one process')}"
    )
    write(options, {"stages_us": found, "per_operation_us": totals})
    return 0


def measure(*, connections: int, depth: int, rounds: int) -> dict[str, Stages]:
    """Return the stages of each kind of command."""
    script = Script(connections, depth)
    gc.collect()
    gc.disable()
    try:
        for _ in range(rounds):
            script.round()
    finally:
        gc.enable()
    found: dict[str, Stages] = {kind: {LEADER: {}, FOLLOWER: {}} for kind in script.accounts}
    for kind, account in script.accounts.items():
        for (node, stage), least_us in account.timed.least_us.items():
            found[kind][node][stage] = round(least_us, 3)
    return found


def totals_of(found: dict[str, Stages]) -> dict[str, dict[str, float]]:
    """Return each kind's time on a leader, a follower and three nodes, and its ratio to an acquire."""
    totals = {}
    for kind, stages in found.items():
        leader, follower = (sum(stages[node].values()) for node in (LEADER, FOLLOWER))
        totals[kind] = {LEADER: leader, FOLLOWER: follower, "three_nodes": leader + 2 * follower}
    acquire_us = totals["acquire"]["three_nodes"]
    for one in totals.values():
        one["of_acquire"] = one["three_nodes"] / acquire_us
    return {kind: {key: round(us, 3) for key, us in one.items()} for kind, one in totals.items()}
