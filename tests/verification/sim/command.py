"""Run the deterministic simulator: `python -m tests.verification.sim --seeds 0-199`.

Each seed runs a simulated cluster under its own faults. On the same code, a seed always gives the same run.

Exit codes: 0 passed, 127 crash, 128 liveness failure, 129 safety violation,
1 a rare situation never occurred (--require-all) or a repeated seed gave a different trace (--again).
"""

import argparse
import gc
import hashlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, as_completed
from pathlib import Path
from typing import Any

from tests.verification.sim import situations
from tests.verification.sim.ledger import Ledger
from tests.verification.sim.profiles import PROFILES, Fault
from tests.verification.sim.run import SeedResult, run_seed
from tests.verification.sim.shrink import shrink
from tests.verification.sources import source_id

EXIT_RARE, EXIT_CRASH, EXIT_LIVENESS, EXIT_SAFETY = 1, 127, 128, 129
CODES = {"crash": EXIT_CRASH, "liveness": EXIT_LIVENESS, "safety": EXIT_SAFETY}
SHRINK_RUNS_MAX = 200
ONE_TRACE = (
    "import sys; from tests.verification.sim.run import run_seed\n"
    "print(run_seed(int(sys.argv[1]), sys.argv[2]).trace_hash)"
)


def seeds_of(text: str) -> range:
    """Parse a single seed, or a range FIRST-LAST."""
    first, _, last = text.partition("-")
    try:
        seeds = range(int(first), int(last or first) + 1)
    except ValueError:
        raise argparse.ArgumentTypeError(
            f"{text!r} is not a seed or a range such as 0-199"
        ) from None
    if not seeds:
        raise argparse.ArgumentTypeError(
            f"{text!r} names no seed: the start of the range is greater than its end"
        )
    return seeds


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.verification.sim",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--seeds",
        type=seeds_of,
        default="0-19",
        help="a seed, or a range FIRST-LAST (default: 0-19)",
    )
    parser.add_argument(
        "--jobs", type=int, default=1, help="number of parallel processes (default: 1)"
    )
    parser.add_argument(
        "--profile",
        choices=sorted(PROFILES),
        default="default",
        help="which faults to inject (default: default)",
    )
    parser.add_argument(
        "--resume",
        type=Path,
        metavar="FILE",
        help="record finished seeds in FILE, and skip those already run on the same code",
    )
    parser.add_argument(
        "--trace", type=Path, metavar="FILE", help="write each seed's events to FILE"
    )
    parser.add_argument(
        "--history",
        type=Path,
        metavar="FILE",
        help="write the clients' history to FILE, as JSON lines",
    )
    parser.add_argument(
        "--shrink",
        action="store_true",
        help="reduce the first failure to fewer faults",
    )
    parser.add_argument(
        "--situations", action="store_true", help="print how often each rare situation occurred"
    )
    parser.add_argument(
        "--json", type=Path, metavar="FILE", help="write a summary of the run to FILE"
    )
    parser.add_argument(
        "--require-all", action="store_true", help="fail unless every rare situation occurred"
    )
    parser.add_argument(
        "--again",
        type=int,
        default=0,
        metavar="N",
        help="repeat N of the seeds under different PYTHONHASHSEED values, and fail if a trace differs",
    )
    return parser.parse_args()


def _run(seed: int, profile: str, *, keep_trace: bool) -> SeedResult:
    """Run a seed and then collect its garbage. Until it ends, nearly all its objects are alive."""
    gc.disable()
    try:
        return run_seed(seed, profile, keep_trace=keep_trace)
    finally:
        gc.enable()
        gc.collect()


def _results(
    seeds: Iterable[int], *, profile: str, jobs: int, keep_trace: bool
) -> Iterator[SeedResult]:
    """Yield results in completion order."""
    if jobs <= 1:
        for seed in seeds:
            yield _run(seed, profile, keep_trace=keep_trace)
        return
    with ProcessPoolExecutor(max_workers=jobs) as pool:
        futures = [pool.submit(_run, seed, profile, keep_trace=keep_trace) for seed in seeds]
        for future in as_completed(futures):
            yield future.result()


def _line(result: SeedResult) -> dict[str, Any]:
    """Return a seed's record for the ledger."""
    return {
        "seed": result.seed,
        "failure": result.failure.strip().splitlines()[-1] if result.failure else "",
        "kind": result.kind,
        "invariant": result.invariant,
        "trace_hash": result.trace_hash,
        "events": result.events,
        "simulated_us": result.simulated_us,
        "elections": result.elections,
        "crashes": result.crashes,
        "granted": result.granted,
        "took_s": round(result.took_s, 2),
        "situations": result.situations,
    }


def _print_failure(result: SeedResult) -> None:
    print(f"seed {result.seed} ({result.profile}): {result.kind}: {result.failure.strip()}")
    print("\n".join(f"    {line}" for line in result.recent[-60:]), flush=True)


def _write(options: argparse.Namespace, result: SeedResult) -> None:
    if options.trace is not None:
        with options.trace.open("a") as file:
            file.write("\n".join((f"seed {result.seed} {result.profile}", *result.recent)) + "\n")
    if options.history is not None:
        with options.history.open("a") as file:
            for op in result.history:
                file.write(json.dumps({"seed": result.seed, **op}) + "\n")


def shrunk(result: SeedResult, *, runs_max: int = SHRINK_RUNS_MAX) -> tuple[list[Fault], int]:
    """Return a subset of a failed run's faults that violates the same invariant, and the runs needed."""

    def fails(faults: Sequence[Fault]) -> bool:
        return run_seed(result.seed, result.profile, faults=faults).invariant == result.invariant

    # First try dropping all faults that come after the failure.
    before = [fault for fault in result.faults if fault.at_us <= result.simulated_us]
    return shrink(before if fails(before) else list(result.faults), fails, runs_max=runs_max)


def _print_shrunk(result: SeedResult) -> None:
    kept, runs = shrunk(result)
    print(
        f"seed {result.seed} breaks {result.invariant!r} with {len(kept)} of {len(result.faults)} faults ({runs} runs):"
    )
    for fault in kept:
        print(
            f"    {fault.at_us / 1e6:.6f} {fault.kind} pick={fault.pick} amount={fault.amount} way={fault.way}"
        )
    again = run_seed(result.seed, result.profile, faults=kept)
    print(f"    {again.failure.strip().splitlines()[-1]}")
    print("\n".join(f"    {line}" for line in again.recent[-60:]))


def _summary(lines: Sequence[dict[str, Any]], ran: int, took_s: float) -> str:
    hours = sum(line["simulated_us"] for line in lines) / 3.6e9
    return (
        f"{len(lines)} seeds ({ran} run now, {took_s:.1f} s), {sum(bool(line['failure']) for line in lines)} failed, "
        f"{hours:.2f} simulated hours, {sum(line['elections'] for line in lines)} elections won, "
        f"{sum(line['crashes'] for line in lines)} crashes, {sum(line['granted'] for line in lines)} locks granted, "
        f"{sum(line['events'] for line in lines)} events"
    )


def run_again(
    lines: Sequence[dict[str, Any]], profile: str, count: int
) -> Iterator[tuple[int, bool]]:
    """Repeat `count` evenly spaced seeds in new processes.

    Yield (seed, whether its trace matched).
    """
    ordered = sorted(lines, key=lambda line: int(line["seed"]))
    count = min(count, len(ordered))
    for number in range(count):
        line = ordered[number * len(ordered) // count]
        done = subprocess.run(
            [sys.executable, "-c", ONE_TRACE, str(line["seed"]), profile],
            env={**os.environ, "PYTHONHASHSEED": str(number + 1)},
            stdout=subprocess.PIPE,
            text=True,
            check=True,
        )
        yield line["seed"], done.stdout.strip() == line["trace_hash"]


def evidence(profile: str, source: str, lines: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Return a compact summary of a run: totals, failures and rare situations."""
    ordered = sorted(lines, key=lambda line: int(line["seed"]))
    counts, seeds = situations.total(line["situations"] for line in ordered)
    keys = ("events", "elections", "crashes", "granted")
    hashes = "".join(line["trace_hash"] for line in ordered)
    return {
        "profile": profile,
        "source": source,
        "seeds": len(ordered),
        "first_seed": ordered[0]["seed"],
        "last_seed": ordered[-1]["seed"],
        "failed": [
            {key: line[key] for key in ("seed", "kind", "invariant", "failure")}
            for line in ordered
            if line["failure"]
        ],
        "simulated_hours": round(sum(line["simulated_us"] for line in ordered) / 3.6e9, 3),
        "processor_hours": round(sum(line["took_s"] for line in ordered) / 3_600, 3),
        **{key: sum(line[key] for line in ordered) for key in keys},
        "hash_of_all_traces": hashlib.sha256(hashes.encode()).hexdigest(),
        "never_met": situations.missing(counts),
        "situations": {name: [counts[name], seeds[name]] for name in situations.SITUATIONS},
    }


def main() -> int:
    """Run the seeds given on the command line, and return the exit code."""
    options = _arguments()
    for path in (options.trace, options.history):
        if path is not None:
            path.write_text("")
    ledger = None
    source = source_id(__name__)
    if options.resume is not None:
        ledger = Ledger(options.resume, source=source, profile=options.profile)
    done = {} if ledger is None else {s: ledger.done[s] for s in options.seeds if s in ledger.done}
    lines = list(done.values())
    todo = [seed for seed in options.seeds if seed not in done]
    began = time.perf_counter()
    keep_trace = options.trace is not None or options.history is not None
    first: SeedResult | None = None
    for result in _results(todo, profile=options.profile, jobs=options.jobs, keep_trace=keep_trace):
        lines.append(_line(result))
        if ledger is not None:
            ledger.add(lines[-1])
        _write(options, result)
        if result.failure:
            _print_failure(result)
            first = first or result
    if options.shrink and first is not None:
        _print_shrunk(first)
    print(_summary(lines, len(todo), time.perf_counter() - began))
    counts, seeds = situations.total(line["situations"] for line in lines)
    if options.situations or options.require_all:
        print(
            "\n".join(
                [
                    "rare situations: occurrences, and seeds in which they occurred",
                    *situations.table(counts, seeds),
                ]
            )
        )
    again = dict(run_again(lines, options.profile, options.again))
    for seed, same in again.items():
        print(f"seed {seed} repeated in another process: {'same' if same else 'DIFFERENT'} trace")
    if options.json is not None:
        found = {**evidence(options.profile, source, lines), "run_again": again}
        options.json.write_text(json.dumps(found, indent=1) + "\n")
    missing = situations.missing(counts)
    if options.require_all and missing:
        print(f"never occurred: {', '.join(missing)}")
    code = max((CODES[line["kind"]] for line in lines if line["kind"]), default=0)
    short = (options.require_all and missing) or not all(again.values())
    return code or (EXIT_RARE if short else 0)
