"""`python -m bench goals RESULT.json …`: what was measured beside what is wanted, from results written with --json.

A goal is met, not met, or not measured; a run that failed has no figure, and the verdict says why. Speed is a median,
but one round that failed is not outvoted. A goal is judged on the figures as they are, also on those of a busy machine,
whose load average stands in each result.
"""

import argparse
import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench import ratios
from bench.ratios import OURS, SKELETON
from bench.report import NoResult, cell, result_in, table
from bench.rounds import median_round
from bench.scale import CYCLES

HELP = "what was measured beside what is wanted"
type Results = Mapping[str, Any]
"""By command: what its latest result holds under `results`."""
type Measure = Callable[[Results], float | None]
NOT_MEASURED = "not measured"
ROUND_FAILED = "a round failed"


class Failed(Exception):
    """A run did not do what its figure is about: the goal is not met, whatever the figure says."""


@dataclass(frozen=True, slots=True)
class Goal:
    """One figure, and its limit: at least, or at most."""

    workload: str
    text: str
    limit: float
    measure: Measure
    at_most: bool = False

    @property
    def wanted(self) -> str:
        """Return the limit, for a table."""
        return f"{'<=' if self.at_most else '>='} {self.limit:,.7g}"

    def judge(self, results: Results) -> tuple[float | None, str]:
        """Return what was measured, and the verdict."""
        try:
            measured = self.measure(results)
        except Failed as why:
            return None, f"not met: {why}"
        if measured is None:
            return None, NOT_MEASURED
        met = measured <= self.limit if self.at_most else measured >= self.limit
        return measured, "met" if met else "not met"


def _find(value: Any, path: Sequence[str]) -> Any:
    for step in path:
        value = value.get(step) if isinstance(value, Mapping) else None
    return value


def at(*path: str) -> Measure:
    """Return what reads the number at a path; None where one of its steps is not there."""

    def read(results: Results) -> float | None:
        value = _find(results, path)
        return float(value) if isinstance(value, int | float) else None

    return read


def unless(faults: Sequence[str], why: str, measure: Measure) -> Measure:
    """Return what reads a figure, and raises Failed if its run has recorded something at the path `faults`."""

    def read(results: Results) -> float | None:
        measured = measure(results)
        if measured is not None and _find(results, faults):
            raise Failed(why)
        return measured

    return read


def compared(*path: str, part: str = "closed") -> Measure:
    """Return what reads a figure of a part of `compare`."""
    return unless(("compare", "parts", part, "failed"), ROUND_FAILED, at("compare", *path))


def ratio(workload: str, peer: str) -> Measure:
    """Return what reads raftlock's ratio to a peer in a closed loop."""
    return compared(workload, "ratio", peer)


def first_of(*measures: Measure) -> Measure:
    """Return what reads the first of several that was measured."""

    def read(results: Results) -> float | None:
        return next((value for one in measures if (value := one(results)) is not None), None)

    return read


def over(above: Measure, below: Measure) -> Measure:
    """Return what divides one figure by another."""

    def read(results: Results) -> float | None:
        top, bottom = above(results), below(results)
        return round(top / bottom, 3) if top is not None and bottom else None

    return read


def _rounds_of(results: Results, workload: str, one: Results) -> Sequence[Results]:
    """Return the rounds of a comparison that a run stands for, else that run alone. Raise Failed if one of them did.

    The run was chosen by one figure, and may have the best of another.
    """
    rounds: Sequence[Results] = _find(results, ("compare", f"{workload}_rounds", OURS)) or ()
    if one not in rounds:
        return [one]
    if _find(results, ("compare", "parts", workload, "failed")):
        raise Failed(ROUND_FAILED)
    return rounds


def _median(rounds: Sequence[Results], figure: Measure) -> float | None:
    return figure(median_round(rounds, figure, higher_is_better=False))


def _largest(rounds: Sequence[Results], figure: Measure) -> float | None:
    return max((value for one in rounds if (value := figure(one)) is not None), default=None)


def open_loop(key: str, *, largest: bool = False) -> Measure:
    """Return what reads a figure of the open loop at the study's rate: the median of its rounds, or the largest."""

    def read(results: Results) -> float | None:
        runs: Sequence[Results] = results.get("latency", ())
        one = next((one for one in runs if one["rate"] == OPEN_RATE), {})
        if one.get("overflowed"):
            raise Failed("the loop gave up")
        if one.get("errors"):
            raise Failed("the loop had errors")
        rounds = _rounds_of(results, "open_67000", one)
        return _largest(rounds, at(key)) if largest else _median(rounds, at(key))

    return read


def expiry(*path: str) -> Measure:
    """Return what reads a figure of `expiry` with a million leases. After an election it says nothing: leases began anew."""

    def read(results: Results) -> float | None:
        one = results.get("expiry", {})
        if one.get("leases", 0) < LEASES or one.get("terms_passed"):
            return None
        if one["last_late_ms"] is None:
            raise Failed("not all ended")
        if one.get("early"):
            raise Failed("some ended early")
        if one.get("errors"):
            raise Failed("the run had errors")
        return _median(_rounds_of(results, "expiry", one), at(*path))

    return read


def at_locks(locks: int, *path: str) -> Measure:
    """Return what reads a figure of `scale` at a number of locks."""
    row = ("scale", "locks", str(locks))
    return unless((*row, "errors"), "the run had errors", at(*row, *path))


def speed_beside_locks(results: Results) -> float | None:
    """Return the speed beside ten million locks over an empty twin's: on the same names or on new ones, whichever is less."""
    speeds = (
        over(at_locks(LOCKS, cycle, "twin_us"), at_locks(LOCKS, cycle, "us"))(results)
        for cycle in CYCLES
    )
    return min((speed for speed in speeds if speed is not None), default=None)


def while_kept(what: str, *path: str) -> Measure:
    """Return what reads a figure of `scale` with a million locks to keep alive. It raises Failed if they were not kept."""

    def read(results: Results) -> float | None:
        one = results.get("scale", {}).get(what, {}).get(str(LEASES))
        if one is None:
            return None
        if one["errors"] or one["counted"]["locks"] < LEASES:
            raise Failed("not all were kept")
        return at(*path)(one)

    return read


def false_elections(results: Results) -> float | None:
    """Return the elections of a soak of at least half an hour of full load."""
    soak = results.get("soak", {})
    seconds = sum(one["seconds"] for one in soak.get("samples", ()) if one["rate"] is None)
    return float(soak["elections"]) if seconds >= 1_800 else None


def struck(fault: str, key: str, system: str = "raftlock") -> Measure:
    """Return what reads a gap: of `failover`, else of the kills in `compare`."""
    path = ("systems", system, fault, key)
    own = unless(("failover", "violations"), "a promise was broken", at("failover", *path))
    return first_of(own, compared("failover", *path, part="failover"))


OPEN_RATE = 67_000.0
LOCKS = 10_000_000
LEASES = 1_000_000
PIPELINED, THOUSAND, ONE = "pipelined", "closed_1000", "closed_1"
GOALS = (
    Goal(PIPELINED, "op/s, 8 x 256", 200_000, compared(PIPELINED, "raftlock")),
    Goal(PIPELINED, "p50 ms", 10, compared("latency", PIPELINED, "raftlock", "p50_ms"), at_most=True),
    Goal(PIPELINED, "x Redis AOF-always, redis-benchmark -P 32", 1.0, over(first_of(compared("native", "raftlock", "operations_per_second", part="native"), compared(PIPELINED, "raftlock")), at("compare", "native", "redis", "operations_per_second"))),
    Goal(PIPELINED, "x Redis AOF-always, 8 x 256", 1.0, ratio(PIPELINED, "redis")),
    Goal(PIPELINED, "x PySyncObj", 13, ratio(PIPELINED, "pysyncobj")),
    Goal(PIPELINED, "x etcd", 40, ratio(PIPELINED, "etcd")),
    Goal(THOUSAND, "op/s", 40_000, compared(THOUSAND, "raftlock")),
    Goal(THOUSAND, "x Redis AOF-always", 1.0, ratio(THOUSAND, "redis")),
    Goal("closed_64", "op/s", 30_000, compared("closed_64", "raftlock")),
    Goal(ONE, "p50 ms", 0.6, compared("latency", ONE, "raftlock", "p50_ms"), at_most=True),
    Goal(ONE, "x (a sync + 2 round trips)", 2.5, over(compared("latency", ONE, "raftlock", "p50_ms"), at("compare", "floor", "floor_ms")), at_most=True),
    Goal("open loop 67,000/s", "largest backlog, operations", 0, open_loop("backlog_max", largest=True), at_most=True),
    Goal("open loop 67,000/s", "p50 ms", 3, open_loop("p50_ms"), at_most=True),
    Goal("open loop 67,000/s", "p99 ms", 15, open_loop("p99_ms"), at_most=True),
    Goal("failover, kill -9", "median ms", 100, struck("kill", "gap_median_ms"), at_most=True),
    Goal("failover, kill -9", "max ms", 500, struck("kill", "gap_max_ms"), at_most=True),
    Goal("failover, kill -9", "x etcd's", 0.1, over(struck("kill", "gap_median_ms"), struck("kill", "gap_median_ms", "etcd")), at_most=True),
    Goal("failover, SIGSTOP", "median ms", 600, struck("stop", "gap_median_ms"), at_most=True),
    Goal("failover, SIGSTOP", "max ms", 600, struck("stop", "gap_max_ms"), at_most=True),
    Goal("failover, cut network", "median ms", 600, struck("cut", "gap_median_ms"), at_most=True),
    Goal("failover, cut network", "max ms", 600, struck("cut", "gap_max_ms"), at_most=True),
    Goal("10 M locks", "operations a processor second, x the empty table's", 0.9, speed_beside_locks),
    Goal("10 M locks", "memory of a node, GB", 2.5, over(at_locks(LOCKS, "peak_rss_bytes"), lambda _: 1e9), at_most=True),
    Goal("10 M locks", "longest stall ms", 50, at_locks(LOCKS, "longest_stall_ms"), at_most=True),
    Goal("10 M locks", "restart s", 30, at_locks(LOCKS, "restart_s"), at_most=True),
    Goal("1 M leases expire together", "the last late by ms", 5_000, expiry("last_late_ms"), at_most=True),
    Goal("1 M leases expire together", "out of order, of 1,000", 0, expiry("out_of_order"), at_most=True),
    Goal("1 M leases expire together", "others p99 ms", 50, expiry("others_meanwhile", "p99_ms"), at_most=True),
    Goal("1 M leases of 10 s, renewed", "share of the throughput", 0.2, while_kept("renewed", "keeping", "of_throughput"), at_most=True),
    Goal("1 M leases of 10 s, renewed", "dead entries of the timers", LEASES, while_kept("renewed", "dead_timer_entries"), at_most=True),
    Goal("1 M locks in 1,000 sessions", "share of the processors", 0.01, while_kept("in-sessions", "keeping", "of_processors"), at_most=True),
    Goal("half an hour of full load", "elections", 0, unless(("soak", "errors"), "the run had errors", false_elections), at_most=True),
    Goal("one contended lock", "handovers, x etcd's", 5, compared("contended", "ratio", "etcd", part="one_lock")),
)  # fmt: skip


def by_command(documents: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Return the results by command. A later document of a command stands over an earlier one, figure by figure."""
    found: dict[str, Any] = {}
    for document in documents:
        if "command" not in document or "results" not in document:
            continue
        command, results = document["command"], document["results"]
        before = found.get(command)
        if isinstance(before, dict) and isinstance(results, dict):
            found[command] = _merged(before, results)
        elif isinstance(before, list) and isinstance(results, list):
            # Runs of one command at several sizes or rates: the later ones are looked at first.
            found[command] = results + before
        else:
            found[command] = results
    return found


def _merged(before: Any, later: Any) -> Any:
    if not (isinstance(before, dict) and isinstance(later, dict) and later):
        return later
    return before | {key: _merged(before.get(key), value) for key, value in later.items()}


def judged(documents: Sequence[Mapping[str, Any]]) -> list[tuple[Goal, float | None, str]]:
    """Return each goal, what was measured, and the verdict."""
    results = by_command(documents)
    return [(goal, *goal.judge(results)) for goal in GOALS]


def show(documents: Sequence[Mapping[str, Any]], *, all_of_them: bool = True) -> str:
    """Return the table of the goals, or of those that something was measured for."""
    rows = [
        (goal.workload, goal.text, measured, goal.wanted, verdict)
        for goal, measured, verdict in judged(documents)
        if all_of_them or verdict != NOT_MEASURED
    ]  # fmt: skip
    return table(("workload", "figure", "measured", "goal", "verdict"), rows)


def _skeleton_as_ours(results: Results) -> Results:
    """Return the closed loops of a comparison with the skeleton in raftlock's place."""
    loops = {name: of for name, of in results.get("latency", {}).items() if SKELETON in of}
    rates = {
        name: ratios.figure(name, {system: results[name][system] for system in of} | {OURS: results[name][SKELETON]})
        for name, of in loops.items()
    }  # fmt: skip
    latency = {name: {OURS: of[SKELETON]} for name, of in loops.items()}
    failed = any(of[SKELETON]["errors"] or of[SKELETON]["token_errors"] for of in loops.values())
    parts = {"closed": {"failed": failed}}
    return {**rates, "latency": latency, "floor": results.get("floor"), "parts": parts}


def beside_skeleton(documents: Sequence[Mapping[str, Any]]) -> str:
    """Return the table of the goals that the skeleton of `compare --skeleton` was measured for. Raise NoResult if none."""
    ours = by_command(documents)
    its = {"compare": _skeleton_as_ours(ours.get("compare", {}))}
    rows = []
    for goal in GOALS:
        measured, verdict = goal.judge(its)
        if verdict != NOT_MEASURED:
            rows.append((goal.workload, goal.text, goal.wanted, goal.judge(ours)[0], measured, verdict))  # fmt: skip
    if not rows:
        raise NoResult("no result has the skeleton: run compare with --skeleton")
    return table(("workload", "figure", "goal", OURS, SKELETON, "by the skeleton"), rows)


def _marked(measured: float | None, verdict: str) -> str | None:
    if verdict == NOT_MEASURED:
        return None
    figure = "failed" if measured is None else cell(measured)
    return figure if verdict == "met" else f"{figure} *"


def _share_met(verdicts: Sequence[str]) -> str:
    return f"{verdicts.count('met')} of {len(verdicts) - verdicts.count(NOT_MEASURED)}"


def side_by_side(runs: Mapping[str, Sequence[Mapping[str, Any]]]) -> str:
    """Return the table of the goals with a column for each file's documents. A star marks what is not met."""
    columns = [[goal.judge(by_command(run)) for goal in GOALS] for run in runs.values()]
    rows = [
        (goal.workload, goal.text, goal.wanted, *(_marked(*one) for one in row))
        for goal, *row in zip(GOALS, *columns, strict=True)
        if any(verdict != NOT_MEASURED for _, verdict in row)
    ]
    met = (_share_met([verdict for _, verdict in column]) for column in columns)
    files = [Path(name).absolute() for name in runs]
    folder = os.path.commonpath(file.parent for file in files)
    heads = (str(file.relative_to(folder).with_suffix("")) for file in files)
    return table(("workload", "figure", "goal", *heads), [*rows, ("all", "met", None, *met)])


def run(options: argparse.Namespace) -> int:
    """Print the goals beside what the files hold. Return 1 if one is not met, with --strict. Raise NoResult."""
    runs = {name: _documents_in(name) for name in options.results}
    for name, (document, *_) in runs.items():
        about = document.get("machine", {})
        print(f"{name}: {document['command']}, load average {about.get('load_average')}")
    documents = [document for name in options.results for document in runs[name]]
    if options.each:
        print(side_by_side(runs))
    else:
        print(beside_skeleton(documents) if options.skeleton else show(documents))
    verdicts = (row[2] for run in (runs.values() if options.each else [documents]) for row in judged(run))  # fmt: skip
    return 1 if options.strict and any(one.startswith("not met") for one in verdicts) else 0


def _documents_in(name: str) -> list[Mapping[str, Any]]:
    """Return a file's result, and those of commands of their own that a comparison holds."""
    with result_in(name) as document:
        parts = document["results"].values() if isinstance(document["results"], dict) else ()
    return [document, *(one for one in parts if isinstance(one, Mapping) and {"command", "results"} <= set(one))]  # fmt: skip


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    parser.add_argument("results", nargs="+", metavar="RESULT.json", help="written by --json FILE")
    shown = parser.add_mutually_exclusive_group()
    shown.add_argument("--each", action="store_true", help="judge each file by itself, side by side; a star marks what is not met")  # fmt: skip
    shown.add_argument("--skeleton", action="store_true", help="only those that `compare --skeleton` has measured, with its figures")  # fmt: skip
    parser.add_argument("--strict", action="store_true", help="exit with 1 if a goal is not met")
