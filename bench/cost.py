"""`python -m bench cost`: what the audit and the metrics cost, each against a cluster without it, in short turns."""

import argparse
from collections import Counter

from bench import pairs
from bench.report import write

HELP = "what the audit and the metrics cost"
OFF = {"audit": {"RAFTLOCK_AUDIT": "off"}, "metrics": {"RAFTLOCK_METRICS": "off"}, "nothing": {}}
"""What is turned off, and by which settings. Two clusters that differ in nothing show what the method itself gives."""


def run(options: argparse.Namespace) -> int:
    """Measure each pair in each round, print the table, and write JSON. Return 1 if an answer was refused or wrong."""
    errors: Counter[str] = Counter()
    rounds = {
        what: pairs.measure({"on": {}, "off": OFF[what]}, options, errors) for what in options.of
    }
    results = {what: pairs.compare(measured) for what, measured in rounds.items()}
    print(pairs.show(results, "on", "off"))
    print(pairs.foot(options, errors))
    write(options, {"figures": results, "rounds": rounds, "errors": errors})
    return 1 if errors else 0


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    pairs.add_options(parser, rounds=8, slices=20)
    parser.add_argument(
        "--of", nargs="+", choices=OFF, default=["audit", "metrics"], help="default: audit metrics"
    )
