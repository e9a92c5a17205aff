"""The effect of a change: the working tree's server against a baseline, in a paired measurement.

  against main~3                    the baseline runs that commit's server
  against --env RAFTLOCK_AUDIT=off  the baseline runs with another setting
  against                           two equal clusters, which shows the noise

Both clusters run at once, and this tree's load generator alternates between them in short slices.
A difference is real only if the 95% interval of the ratio excludes 1; more rounds narrow it.

Besides those of `throughput`, the workloads are: in-session and metadata (other kinds of acquire),
mix (5% reads), skew (Zipf names), contended (an operation is a handover), turnover (see that
command), renewed (each lease three times per TTL, in batches) and renewed-changing (no batch is
repeated). The last three hold --locks locks, and need slices of a few seconds. Renewals follow a
schedule, so compare their CPU time and not their rate.

Three more: http (one acquire at a time, by wrk), command (`raftlock lock x -- true`) and tasks (200
tasks on one AsyncClient; an operation is a lock and its release). The last two run each side's own
client.
"""

import argparse
import contextlib
import os
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from bench.comparison import paired
from bench.report.machine import machine_line
from bench.report.options import (
    UsageError,
    add_seconds,
    add_turnover_options,
    count,
    names_in,
    positive,
)
from bench.report.results import write
from bench.report.table import table

ROOT = Path(__file__).parents[2]


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("commit", type=commit_of, nargs="?", metavar="COMMIT", help="the baseline's source")
    add("--python", help="the baseline's interpreter: another venv's bin/python")
    add("--env", action="append", metavar="NAME=VALUE", help="a variable for the baseline's nodes")
    add("--workload", default="pipelined", help="see above; several with commas between")
    add("--rate", type=positive, help="op/s of an open loop, instead of a closed one")
    add("--restart", action="store_true", help="at the end, time a killed follower's recovery")
    add("--rounds", type=count, default=4, help="pairs of clusters")
    add("--slices", type=count, default=10, help="for each cluster")
    add_seconds(parser, 0.6)
    add_turnover_options(parser)


def run(options: argparse.Namespace) -> int:
    workloads = names_in(options.workload, paired.ALL, "--workload")
    if options.rate and (unpaced := [name for name in workloads if name not in paired.PACED]):
        raise UsageError(f"--rate works with {', '.join(paired.PACED)}, not {unpaced[0]}")
    errors: Counter[str] = Counter()
    rounds = {}
    with sides_of(options) as sides:
        for name in workloads:
            its = argparse.Namespace(**vars(options) | {"workload": name})
            rounds[name] = [paired.one_round(sides, n, its, errors) for n in range(options.rounds)]
    figures = {name: paired.compare(each) for name, each in rounds.items()}
    rows = [
        (name, paired.FIGURES[key], *one.values())
        for name, compared in figures.items()
        for key, one in compared.items()
    ]
    print(table(("workload", "figure", *sides, "ratio", "95% from", "to"), rows))
    paced = f"at {options.rate:,g} op/s; " if options.rate else ""
    print(
        f"{paced}{options.rounds} pairs of clusters, {options.slices} slices "
        f"of {options.seconds:g} s; errors {dict(errors) or 'none'}; {machine_line()}"
    )
    write(options, {"figures": figures, "rounds": rounds, "errors": errors})
    return 1 if errors else 0


@contextlib.contextmanager
def sides_of(options: argparse.Namespace) -> Iterator[paired.Sides]:
    """Yield the environments of the candidate and the baseline, by their labels."""
    label, variables = [options.commit or "baseline"], {}
    for setting in options.env or ():
        name, equals, value = setting.partition("=")
        if not (name and equals):
            raise UsageError(f"--env: {setting!r} is not NAME=VALUE")
        variables[name] = value
        label.append(setting)
    if options.python:
        variables["PYTHON"] = options.python
        # The result file records the version, not a local path.
        options.python = version_of(options.python)
        label.append(f"on {options.python}")
    with source_of(options.commit) if options.commit else contextlib.nullcontext(ROOT) as source:
        yield {"here": importing(ROOT), " ".join(label): importing(source) | variables}


def commit_of(text: str) -> str:
    """Resolve a branch, tag or other revision to a commit."""
    command = ["git", "rev-parse", "--short", "--verify", "--end-of-options", f"{text}^{{commit}}"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode:
        raise argparse.ArgumentTypeError(f"{text} is not a commit in {ROOT}")
    return done.stdout.strip()


def version_of(python: str) -> str:
    """Return an interpreter's version, such as "Python 3.14.8"."""
    try:
        return subprocess.check_output([python, "--version"], text=True).strip()
    except (OSError, subprocess.CalledProcessError) as error:
        raise UsageError(f"--python takes a venv's bin/python: {error}") from error


@contextlib.contextmanager
def source_of(commit: str) -> Iterator[Path]:
    """Yield a temporary directory with the server's source at a commit."""
    with tempfile.TemporaryDirectory(prefix="raftlock-against-") as folder:
        archive = subprocess.check_output(["git", "archive", commit, "raftlock", "wire"], cwd=ROOT)
        subprocess.run(["tar", "--extract", "--directory", folder], input=archive, check=True)
        yield Path(folder)


def importing(source: Path) -> dict[str, str]:
    """Return the environment that makes Python import raftlock from `source` and nowhere else."""
    path = f"{source}{os.pathsep}{source / 'wire'}"
    # Without cached bytecode, a commit's programs would start more slowly than the working tree's.
    return {"PYTHONPATH": path, "PYTHONSAFEPATH": "1", "PYTHONDONTWRITEBYTECODE": ""}
