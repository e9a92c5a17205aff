"""`python -m bench overview RESULT.json`: a whole comparison in one table, a column a system; or all rows of `scale`.

In a comparison each rate and time is the median of its own rounds, most with their spread. Fairness and a number of leases
are of the round that stands above them.
"""

import argparse
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from operator import itemgetter
from typing import Any

from bench import native, singles_on_peers
from bench.report import cell, result_in, table
from bench.rounds import median_round, spread
from bench.scale import CYCLES
from bench.singles import SINGLES

HELP = "a whole comparison, or all rows of scale, in one table"
FAILED = "failed"
"""In place of a figure: the system has the workload, and did not carry it."""
type Results = Mapping[str, Any]
type Row = tuple[str, Mapping[str, object]]
"""What a figure is, and the figure by system."""
CLOSED = {
    "pipelined": "8 x 256",
    "curve_256": "8 x 256, last in each round",
    "closed_1000": "1,000 x 1",
    "closed_64": "64 x 1",
    "closed_1": "one connection",
}
OF_SINGLES = {
    "open_67000": {"p50 ms": "open loop of 67,000/s, p50 ms", "p99 ms": "its p99 ms"},
    "renew": {"renewals/s": "renewals a second", "leases": "of so many leases"},
    "expiry": {
        "last late ms": "mass expiry, the last is late by ms",
        "leases": "of so many leases",
        "p99 ms": "others' p99 ms meanwhile",
    },
    "followers": {"linearizable/s": "linearizable reads from followers, a second", "stale/s": "stale ones"},
}  # fmt: skip
"""By workload: the heads in its own table that are shown, and what they are called here."""
OF_SCALE: dict[str, Callable[[Results], object]] = {
    "how many": itemgetter("size"),
    "op/s before": itemgetter("empty_operations_per_second"),
    "beside it": itemgetter("operations_per_second"),
    "p50 ms": itemgetter("p50_ms"),
    "p99 ms": itemgetter("p99_ms"),
    "op/s x twin": itemgetter("of_twin"),
    "processor x twin": lambda row: _over_cycles(row) or None,
    "stall ms": itemgetter("longest_stall_ms"),
    "bytes each": itemgetter("rss_bytes_per_item"),
    "peak MB": lambda row: round(row["peak_rss_bytes"] / 1e6),
    "snapshot s": itemgetter("snapshot_s"),
    "restart s": itemgetter("restart_s"),
    "empty node s": itemgetter("catch_up_s"),
}


def _with_spread(figure: float | None, rounds: Sequence[float | None]) -> str:
    if figure is None:
        return FAILED
    apart = spread(rounds)
    return f"{cell(figure)} ({apart})" if apart else cell(figure)


def _medians(
    rounds: Mapping[str, Sequence[Any]],
    figure: Callable[[Any], float | None],
    *,
    higher_is_better: bool = True,
) -> dict[str, str]:
    return {
        system: _with_spread(
            figure(median_round(each, figure, higher_is_better=higher_is_better)),
            [*map(figure, each)],
        )
        for system, each in rounds.items()
    }


def _closed(results: Results) -> Iterator[Row]:
    for name, text in CLOSED.items():
        if name in results:
            medians = results["latency"][name]
            rates = {s: [one["operations_per_second"] for one in each] for s, each in results["rounds"][name].items()}  # fmt: skip
            yield f"{text}, op/s", {s: _with_spread(medians[s]["operations_per_second"], each) for s, each in rates.items()}  # fmt: skip
            yield "its p50 ms", {system: one["p50_ms"] for system, one in medians.items()}


def _further(results: Results) -> Iterator[Row]:
    if "native" in results:
        yield "by its own generator, op/s", _medians(results["native_rounds"], native.rate)
    if "contended" in results:
        rounds = results["one_lock"]["rounds"]
        yield "one lock, handovers a second", _medians(rounds, _handovers)
        yield "their fairness, Jain's index", {s: median_round(each, _handovers)["jain"] for s, each in rounds.items()}  # fmt: skip
    if "after_release_ms" in results:
        rounds = results["one_lock"]["rounds"]
        yield "release to next holder, ms", _medians(rounds, _wait, higher_is_better=False)
    if "failover_ms" in results:
        yield "gap after kill -9, ms", results["failover_ms"]


def _handovers(one: Mapping[str, float]) -> float:
    return one["handovers_per_second"]


def _wait(one: Mapping[str, Mapping[str, float]]) -> float:
    return one["after_release"]["p50_ms"]


def _singles(results: Results) -> Iterator[Row]:
    for name, texts in OF_SINGLES.items():
        if name not in results:
            continue
        single, lacking = SINGLES[name], singles_on_peers.WORKLOADS[name].lacking
        rounds = {s: each for s, each in results[f"{name}_rounds"].items() if each[0].get("left_out") != lacking}  # fmt: skip
        for head, text in texts.items():
            figure = partial(single.figure, head=head)
            if head == "leases":
                yield text, {system: figure(single.median(each)) for system, each in rounds.items()}
            else:
                yield text, _medians(rounds, figure, higher_is_better=single.higher_is_better)


def show(results: Results) -> str:
    """Return the table of what a comparison has measured."""
    systems = list(results["systems"])
    rows = [*_closed(results), *_further(results), *_singles(results)]
    return table(("figure", *systems), [(text, *map(of.get, systems)) for text, of in rows])


def _over_cycles(row: Results) -> str:
    """Return an operation's processor time over the twin's: on the same names, and on new ones."""
    cycles = filter(None, map(row.get, CYCLES))
    return ", ".join(f"{cycle['us'] / cycle['twin_us']:.2f}" for cycle in cycles)


def show_scale(results: Results) -> str:
    """Return the table of all that `scale` has held, each kind from its smallest size on."""
    rows = [
        (what, *(figure(sizes[size]) for figure in OF_SCALE.values()))
        for what, sizes in results.items()
        for size in sorted(sizes, key=int)
    ]
    return table(("held", *OF_SCALE), rows)


def run(options: argparse.Namespace) -> int:
    """Print the table of a file. Raise NoResult if it is of another command."""
    shows = {"compare": show, "scale": show_scale}
    with result_in(options.result, shows) as document:
        print(shows[document["command"]](document["results"]))
    return 0


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    parser.add_argument(
        "result", metavar="RESULT.json", help="written by compare or scale, with --json FILE"
    )
