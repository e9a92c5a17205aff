"""`python -m bench profile`: where the processor time of an operation goes, on each thread of each process.

The kernel's account of every thread (proc(5): schedstat) is divided by the operations that the leader answered in the
same time. Then py-spy samples the leader, a follower and the generator under the same load, and each thread's time is
divided among the modules that were seen running: a sample counts for the innermost frame, and what C code does counts
for the module that called it. So the rows of a thread add up to what the kernel says of it.
"""

import argparse
import contextlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

import uvloop
from prometheus_client.parser import text_string_to_metric_families

from bench.cluster import OwnCluster, own_cluster
from bench.process import TICKS, statuses
from bench.report import add_common, count, machine_line, table, write
from bench.throughput import WORKLOADS, names_of
from raftlock.client.load import find_leader

HELP = "processor time an operation takes, by process, thread and module"
SETTLE_S = 2.0
"""The load has its connections, and the heap its size, before anything is read."""
SAMPLES_PER_S = 250
LEAST_SHARE = 0.01
"""A module with less of its process' time is among the others."""
OTHERS = "other modules"
FRAME = re.compile(r" \((?P<path>[^()]*?)(:\d+)?\)$")
THREAD = re.compile(r"^thread \((?P<id>\d+)\)")


class Usage(NamedTuple):
    """Processor time of a thread so far."""

    name: str
    all_us: float
    kernel_us: float


def threads(pid: int) -> dict[int, Usage]:
    """Return what each thread of a process has used."""
    found = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            used_us = int((task / "schedstat").read_text().split()[0]) / 1e3
            kernel = int((task / "stat").read_text().rpartition(")")[2].split()[12])
            name = (task / "comm").read_text().strip()
            name = "loop" if int(task.name) == pid else name
            found[int(task.name)] = Usage(name, used_us, kernel / TICKS * 1e6)
    return found


def since(before: Mapping[int, Usage], after: Mapping[int, Usage]) -> dict[int, Usage]:
    """Return what threads used between two looks. One that ended meanwhile is left out."""
    nothing = Usage("", 0.0, 0.0)
    return {
        tid: Usage(
            usage.name,
            usage.all_us - before.get(tid, nothing).all_us,
            usage.kernel_us - before.get(tid, nothing).kernel_us,
        )
        for tid, usage in after.items()
    }


def module_of(frame: str) -> str:
    """Return the module that a frame of py-spy's runs in: `Driver.turn (raftlock/server/driver.py:217)`."""
    match = FRAME.search(frame)
    path = match["path"] if match else frame
    return path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def modules(raw: str) -> dict[int, dict[str, int]]:
    """Return by thread how many samples fell into each module. `raw`: folded stacks, with threads, as py-spy writes."""
    found: dict[int, dict[str, int]] = {}
    for line in raw.splitlines():
        stack, _, number = line.rpartition(" ")
        frames = stack.split(";")
        thread = THREAD.match(frames[0])
        if thread is None or len(frames) < 2:
            continue
        counts = found.setdefault(int(thread["id"]), {})
        module = module_of(frames[-1])
        counts[module] = counts.get(module, 0) + int(number)
    return found


def divided(whole: float, counts: Mapping[str, int], least: float) -> dict[str, float]:
    """Divide a thread's time in proportion to its samples. What gets less than `least` is put together."""
    total = sum(counts.values())
    if not total:
        return {OTHERS: whole}
    parts = {name: whole * number / total for name, number in counts.items()}
    shown = {name: part for name, part in parts.items() if part >= least}
    rest = whole - sum(shown.values())
    ordered = dict(sorted(shown.items(), key=lambda item: -item[1]))
    return ordered | ({OTHERS: rest} if len(shown) < len(parts) else {})


def answered(endpoint: str) -> float:
    """Return how many operations the node at a client address has answered."""
    port = int(endpoint.rpartition(":")[2]) + 20
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as answer:
        text = answer.read().decode()
    return sum(
        sample.value
        for family in text_string_to_metric_families(text)
        if family.name == "raftlock_operations"
        for sample in family.samples
        if sample.name.endswith("_total")
    )


@contextlib.contextmanager
def load(cluster: OwnCluster, workload: str, seconds: float) -> Iterator[int]:
    """Run the generator in a process of its own for so long. Give its pid."""
    command = [sys.executable, "-m", "bench", "throughput", "--rounds", "1"]
    command += ["--endpoints", ",".join(cluster.endpoints)]
    command += ["--workloads", workload, "--seconds", str(seconds)]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL)
    try:
        yield process.pid
    finally:
        # It has nothing to take away, and asked to end within a read it prints a traceback.
        process.kill()
        process.wait(20)


def py_spy() -> str | None:
    """Return the program: beside this Python, where `make setup` puts it, or on the PATH."""
    return shutil.which("py-spy", path=str(Path(sys.executable).parent)) or shutil.which("py-spy")


def sample(pid: int, seconds: int) -> dict[int, dict[str, int]]:
    """Let py-spy look at a process without stopping it."""
    with tempfile.TemporaryDirectory(prefix="raftlock-bench-") as folder:
        path = Path(folder) / "stacks"
        command = [py_spy() or "py-spy", "record", "--pid", str(pid), "--duration", str(seconds)]
        command += ["--rate", str(SAMPLES_PER_S), "--format", "raw", "--threads"]
        command += ["--nonblocking", "--output", str(path)]
        subprocess.run(command, check=True, capture_output=True)
        return modules(path.read_text())


def measure(workload: str, seconds: int) -> dict[str, Any]:
    """Account for one workload on a cluster of its own."""
    with own_cluster() as cluster:
        leader = uvloop.run(find_leader(cluster.endpoints))
        at = cluster.endpoints.index(leader)
        pids = [node.pid for node in uvloop.run(statuses(cluster.endpoints)).values()]
        followers = [pid for i, pid in enumerate(pids) if i != at]
        # A second for each sampler to attach: the load must outlast all three.
        with load(cluster, workload, SETTLE_S + 4 * seconds + 6) as generator:
            time.sleep(SETTLE_S)
            named = {"leader": pids[at], "follower": followers[0], "other follower": followers[1]}
            named["generator"] = generator
            before = {name: threads(pid) for name, pid in named.items()}
            began, operations = time.monotonic(), answered(leader)
            time.sleep(seconds)
            used = {name: since(before[name], threads(pid)) for name, pid in named.items()}
            operations = answered(leader) - operations
            took_s = time.monotonic() - began
            # The other follower does the same work: its threads are accounted for as one row each.
            sampled = {
                name: sample(pid, seconds)
                for name, pid in named.items()
                if name != "other follower"
            }
    return account(operations, took_s, used, sampled)


def account(
    operations: float,
    took_s: float,
    used: Mapping[str, Mapping[int, Usage]],
    sampled: Mapping[str, Mapping[int, Mapping[str, int]]],
) -> dict[str, Any]:
    """Return microseconds an operation: of each thread, by module, and what the cores had."""
    cores = os.cpu_count() or 1
    rows = []
    for process, usages in used.items():
        whole = sum(usage.all_us for usage in usages.values()) / operations
        for tid, usage in sorted(usages.items()):
            each = usage.all_us / operations
            if each < LEAST_SHARE * whole:
                continue
            counts = sampled.get(process, {}).get(tid, {})
            rows.append(
                {
                    "process": process,
                    "thread": usage.name,
                    "us": each,
                    "kernel_us": usage.kernel_us / operations,
                    "modules": divided(each, counts, LEAST_SHARE * whole) if counts else {},
                }
            )
    return {
        "operations_per_second": round(operations / took_s),
        "cores_us": cores * took_s * 1e6 / operations,
        "used_us": sum(row["us"] for row in rows),
        "threads": rows,
    }


def show(workload: str, found: Mapping[str, Any]) -> str:
    """Return the account as a table that adds up."""
    rows: list[tuple[Any, ...]] = []
    for row in found["threads"]:
        rows.append((row["process"], row["thread"], "all of it", row["us"], row["kernel_us"]))
        rows += [(" ", " ", name, us, None) for name, us in row["modules"].items()]
    rest = found["cores_us"] - found["used_us"]
    rows.append(("other and idle", "", "", rest, None))
    rows.append(("the cores", "", "", float(found["cores_us"]), None))
    heads = ("process", "thread", "module", "us/op", "kernel us/op")
    return f"{workload}: {found['operations_per_second']:,} op/s\n{table(heads, rows)}"


def run(options: argparse.Namespace) -> int:
    """Account for each workload, print the tables, and write JSON."""
    workloads = names_of(options.workloads)
    if workloads is None:
        return 2
    if py_spy() is None:
        print("profile needs py-spy: make setup, or pip install py-spy", file=sys.stderr)
        return 2
    results = {}
    for workload in workloads:
        results[workload] = measure(workload, options.seconds)
        print(show(workload, results[workload]))
    print(machine_line())
    write(options, results)
    return 0


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    add_common(parser, endpoints=False)
    parser.add_argument(
        "--seconds", type=count, default=5, help="whole seconds of each look (default: 5)"
    )
    parser.add_argument(
        "--workloads", default="pipelined", help=f"of {', '.join(WORKLOADS)} (default: pipelined)"
    )
