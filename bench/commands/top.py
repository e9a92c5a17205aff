"""`raftlock top` on a large table, in which the eight pods of one service have leaked locks.

One real node runs. To save minutes, the grants are put straight into its table, so it has no
timers for them. The node reports each of its turns that took more than a millisecond.
"""

import argparse
import gc
import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from bench.harness.process import DIE_WITH_PARENT
from bench.harness.servers import free_ports
from bench.report.machine import machine_line
from bench.report.options import count
from bench.report.results import BenchError, write
from raftlock.cli.main import main as command_line
from raftlock.locks import LockTable
from raftlock.locks.model import Grant
from raftlock.replica.access.quotas import QuotaRule, Quotas
from raftlock.replica.effects import Effects
from raftlock.replica.replica import Replica
from raftlock.replica.tenants.usage import Usage
from raftlock_wire.messages import GrantState

LEAKER, PODS = "billing", 8
PAUSE_S = 8
"""Until the node no longer shares its last result."""


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--locks", type=count, default=10_000_000, help="locks in the table")
    add("--principals", type=count, default=2_000_000, help="who hold them")
    add("--leaked", type=count, default=2_000, help="further locks of one principal")
    add("--rounds", type=count, default=3, help="runs of the command")
    add("--quotas", action="store_true", help="the node has quotas, and so counts each principal")


def run(options: argparse.Namespace) -> int:
    client, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    sizes = [options.locks, options.principals, options.leaked, int(options.quotas)]
    with tempfile.TemporaryDirectory(prefix="raftlock-bench-") as folder:
        data, turns = Path(folder, "data"), Path(folder, "turns")
        data.mkdir()
        (data / "new-cluster").touch()
        command = [*DIE_WITH_PARENT, sys.executable, "-m", __name__, json.dumps(sizes), str(turns)]
        command += ["--node-id", "1", "--data-dir", str(data), "--http-enabled", "off"]
        command += ["--client", client, "--peer", peer, "--peers", f"1={peer}"]
        with subprocess.Popen(
            command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        ) as node:
            try:
                while not turns.exists():
                    if node.poll() is not None:
                        raise BenchError("the node has exited")
                    time.sleep(0.2)
                rounds = [_measure(client, turns) for _ in range(options.rounds)]
            finally:
                node.kill()
    print(
        rounds[-1]["output"], *(one["summary"] for one in rounds), machine_line("1 node"), sep="\n"
    )
    write(options, {"rounds": rounds})
    return int(not all(one["is_first"] for one in rounds))


def _measure(endpoint: str, turns: Path) -> dict[str, Any]:
    time.sleep(PAUSE_S)
    before, began_s = len(turns.read_text()), time.monotonic()
    command = [sys.executable, "-m", "raftlock.cli.main", "top", "--endpoints", endpoint]
    output = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
    wall_s = time.monotonic() - began_s
    # The node frees its sample afterwards.
    time.sleep(1)
    taken = [json.loads(line) for line in turns.read_text()[before:].splitlines()] or [[0, 0]]
    cpu_ms, wall_ms = zip(*taken, strict=True)
    first = output.splitlines()[1].split()
    summary = (
        f"{first[0]} has {first[1]} locks, found in {wall_s:.2f} s; node: {sum(cpu_ms):.0f} ms of CPU time,"
        f" longest turn {max(wall_ms):.1f} ms ({max(cpu_ms):.1f} ms of CPU time)"
    )
    return {"output": output, "summary": summary, "is_first": first[0] == LEAKER}


# In the node's process


def _fill(table: LockTable, locks: int, principals: int, leaked: int) -> None:
    def hold(name: str, owner: str, principal: str) -> None:
        table.token += 1
        terms = 1, 0, 1, 10_000, 0, None, principal, "10.0.0.1:50000", 0, 0, False, False
        table.grants.add(Grant(name, table.token, 1, GrantState.HELD, owner, *terms))

    for n in range(locks):
        hold(f"order:{n}", f"host-{n % principals}", f"jwt:corp:user-{n % principals}")
    for n in range(leaked):
        hold(f"invoice/{n}", f"{LEAKER}-pod-{n % PODS}", LEAKER)


def _serve(sizes: str, turns: str, *flags: str) -> None:
    locks, principals, leaked, has_quotas = json.loads(sizes)
    turn, report = Replica.turn, Path(turns)

    def timed(replica: Replica, now_us: int, wall_us: int) -> Effects:
        cpu_s, wall_s = time.thread_time(), time.monotonic()
        effects = turn(replica, now_us, wall_us)
        taken_ms = [(time.thread_time() - cpu_s) * 1e3, (time.monotonic() - wall_s) * 1e3]
        table = replica.applier.table
        if table.lock_count and taken_ms[1] > 1:
            with report.open("a") as file:
                print(json.dumps(taken_ms), file=file)
        elif table.initialised and not table.lock_count:
            if has_quotas:
                replica.quotas.configure(Quotas([QuotaRule(frozenset("*"), {"locks": 2_500})]))
            if isinstance(table.ledger.meter, Usage) or not has_quotas:
                _fill(table, locks, principals, leaked)
                gc.freeze()
                report.touch()
        return effects

    Replica.turn = timed  # type: ignore[method-assign, assignment]
    command_line(["server", *flags])


if __name__ == "__main__":
    _serve(*sys.argv[1:])
