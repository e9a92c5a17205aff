"""Whole runs of the `raftlock` command, from the start of its process to its exit."""

import contextlib
import csv
import json
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import IO

from bench.harness.process import peak_rss, program
from bench.interfaces.runner import Measure, Sample, Side
from bench.interfaces.stage import Holding, Stage, Target, etcd, held_prefix, logged, plain
from bench.report.results import BenchError, expect

POLL_S = 0.02

type Count = Callable[[IO[str]], int]
"""Counts what a command has printed."""


def raftlock(*arguments: str) -> list[str]:
    """Return the command line that a user types."""
    if (script := program("raftlock")) is None:
        raise BenchError("the raftlock command is not installed (make setup)")
    return [script, *arguments]


def run(command: Sequence[str], environment: Mapping[str, str], out: IO[str] | None) -> Sample:
    """Run a program, and return its time and memory. Raise BenchError unless it succeeds."""
    began, exited = time.perf_counter(), threading.Event()
    with (
        tempfile.TemporaryFile("w+") as errors,
        subprocess.Popen(command, env=environment, stdout=out, stderr=errors) as process,
        ThreadPoolExecutor(1) as pool,
    ):
        try:
            peak = pool.submit(_peak_rss, process.pid, exited)
            _, status, usage = os.wait4(process.pid, 0)
            took = time.perf_counter() - began
        finally:
            exited.set()
            process.kill()
        if status:
            errors.seek(0)
            code = os.waitstatus_to_exitcode(status)
            raise BenchError(f"{' '.join(command[1:])} exited with {code}: {errors.read()[-500:]}")
    return {"s": took, "cpu_s": usage.ru_utime + usage.ru_stime, "peak_mb": peak.result() / 1e6}


def _peak_rss(pid: int, exited: threading.Event) -> int:
    """Follow a process's peak. The one in its rusage is never below that of its parent."""
    peak = 0
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        while not exited.wait(POLL_S):
            peak = peak_rss(pid)
    return peak


def repeated(command: Sequence[str], environment: Mapping[str, str], seconds: float) -> Sample:
    """Run a program again and again for `seconds`, and return its median time."""
    took: list[float] = []
    while sum(took) < seconds:
        took.append(run(command, environment, None)["s"])
    return {"ms": statistics.median(took) * 1e3}


def lock_command(stage: Stage) -> Measure:
    return partial(repeated, raftlock("lock", "x", "--", "true"), stage.get(plain).environment)


def etcdctl_lock(stage: Stage) -> Measure:
    if (etcdctl := program("etcdctl")) is None:
        raise BenchError("etcdctl is not installed (make etcd)")
    command = [etcdctl, "--endpoints", stage.get(etcd), "lock", "x", "--", "true"]
    return partial(repeated, command, os.environ)


def bare_python(_stage: Stage) -> Measure:
    return partial(repeated, [sys.executable, "-c", "import asyncio"], os.environ)


def _once(target: Target, arguments: Sequence[str], count: Count, expected: int) -> Measure:
    def measure(_seconds: float) -> Sample:
        with tempfile.TemporaryFile("w+", newline="") as out:
            sample = run(raftlock(*arguments), target.environment, out)
            out.seek(0)
            expect(count(out), expected, f"results of raftlock {' '.join(arguments)}")
        return sample

    return measure


def _listed(out: IO[str]) -> int:
    """Count the lines that are in the order of their names, which come first in each."""
    count, last = 0, ""
    for line in out:
        count, last = count + (line > last), line
    return count if json.loads(last)["state"] == "held" else 0


def list_command(locks: int) -> Side:
    """Return `list --json` of so many locks."""
    arguments = "list", "--json", "--prefix", held_prefix(locks)
    return lambda stage: _once(stage.get(Holding(locks)), arguments, _listed, locks)


def _reported(out: IO[str]) -> int:
    counts = json.load(out)["operations"]
    return sum(one["count"] for one in counts if one["operation"] in ("acquire", "release"))


def _exported(out: IO[str]) -> int:
    column = next(rows := csv.reader(out)).index("operation")
    return sum(row[column] in ("acquire", "release") for row in rows)


AUDIT_COMMANDS = {
    "report": (("report", "--json"), _reported),
    "csv": (("query", "--format", "csv"), _exported),
}


def audit_command(kind: str, *, from_disk: bool) -> Side:
    """Return a command that reads the whole of a filled audit log."""
    arguments, count = AUDIT_COMMANDS[kind]

    def side(stage: Stage) -> Measure:
        target = stage.get(logged)
        nodes = "--endpoints", ",".join(target.cluster.endpoints)
        source = ("--data", str(target.cluster.folder / "node-1")) if from_disk else nodes
        return _once(target, ("audit", *arguments, *source), count, stage.sizes.records)

    return side
