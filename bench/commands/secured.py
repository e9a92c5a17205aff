"""What TLS, an API key and quotas cost together, in a paired measurement.

One cluster has TLS on every port, an API key, and all five quotas, set too high to refuse anything.
The other has none of them. Both run at once, and the load alternates between them in short slices.
Each round uses a new pair, and the 95% interval is taken over the rounds.
"""

import argparse
import statistics
from collections import Counter
from collections.abc import Mapping

import uvloop

from bench.interfaces.stage import Sizes, Stage, Target, plain, secure
from bench.loads.closed_loop import WORKLOADS, Shape, drive
from bench.report.machine import machine_line
from bench.report.options import add_seconds, count
from bench.report.results import EMPTY_SLICE, BenchError, write
from bench.report.table import table
from bench.stats.summaries import mean_ratio
from raftlock.loadgen.load import find_leader
from raftlock.replica.access.quotas import Quota

MEASURED = ("pipelined", "closed_64", "closed_1")
QUOTAS = '[[quota]]\nwho = ["*"]\n' + "".join(f"{name} = 10_000_000\n" for name in Quota._fields)
WARM_UP_S = 0.1
type Rates = dict[str, float]
"""Operations per second, by side."""


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=count, default=4, help="pairs of clusters")
    parser.add_argument("--slices", type=count, default=6, help="for each cluster and workload")
    add_seconds(parser, 0.4)


def run(options: argparse.Namespace) -> int:
    errors: Counter[str] = Counter()
    rounds = [one_round(number, options, errors) for number in range(options.rounds)]
    figures = {}
    for workload in MEASURED:
        rates = [one[workload] for one in rounds]
        ratio, low, high = mean_ratio([one["secured"] / one["plain"] for one in rates])
        medians = {
            side: round(statistics.median(one[side] for one in rates))
            for side in ("secured", "plain")
        }
        figures[workload] = {**medians, "ratio": ratio, "low": low, "high": high}
    heads = ("workload", "secured op/s", "plain op/s", "ratio", "95% from", "to")
    print(table(heads, [(name, *one.values()) for name, one in figures.items()]))
    print(f"{options.rounds} pairs of clusters; errors {dict(errors) or 'none'}; {machine_line()}")
    write(options, {"figures": figures, "rounds": rounds, "errors": errors})
    return 1 if errors else 0


def one_round(number: int, options: argparse.Namespace, errors: Counter[str]) -> dict[str, Rates]:
    """Start a new pair of clusters, and measure each workload. Rounds alternate which goes first."""
    with Stage(Sizes(0, 0, 0, 0)) as stage:
        starts = {"secured": lambda: stage.get(secure, QUOTAS), "plain": lambda: stage.get(plain)}
        pair = {side: starts[side]() for side in list(starts)[:: -1 if number % 2 else 1]}
        # The first slices are dropped: a new cluster is still preallocating its WAL.
        uvloop.run(_alternate(pair, WORKLOADS[MEASURED[0]], 1, options.seconds, errors))
        return {
            name: uvloop.run(
                _alternate(pair, WORKLOADS[name], options.slices, options.seconds, errors)
            )
            for name in MEASURED
        }


async def _alternate(
    pair: Mapping[str, Target], shape: Shape, slices: int, seconds: float, errors: Counter[str]
) -> Rates:
    """Load the sides in the order A, B, B, A, ..., so that a steady drift cancels out."""
    order, rates = list(pair), dict.fromkeys(pair, 0.0)
    for _ in range(slices):
        for side in order:
            target = pair[side]
            leader = await find_leader(target.cluster.endpoints, tls=target.tls)
            tally, took = await drive(
                leader,
                shape,
                seconds,
                warmup=WARM_UP_S,
                tls=target.tls,
                access_key=target.access_key,
            )
            errors.update(tally.statuses)
            rates[side] += tally.operations / took / slices
        order.reverse()
    if not all(rates.values()):
        raise BenchError(EMPTY_SLICE)
    return rates
