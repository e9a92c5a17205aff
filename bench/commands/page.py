"""Measure all figures of docs/performance.md and the README, and update both.

Each part is another command, whose --json result is saved as PART.json if it succeeds. After a
failure the other parts still run, so repeat only that one: `page failover`. Once every part has a
result, the plots are drawn and the manual is regenerated.

All parts take about 22 minutes on two cores. They need 12 GB of memory, root for the partition, wrk,
Redis, ZooKeeper, the JavaScript client's packages and `make etcd go`.
"""

import argparse
import subprocess
import sys
import time
from pathlib import Path

from bench.harness.process import DIE_WITH_PARENT
from bench.loads.closed_loop import WORKLOADS
from bench.report.options import UsageError

ROOT = Path(__file__).parents[2]
RESULTS = ROOT / "bench/results/page"
ROWS = (
    "http,http-512,http-keyed-512,tls-http,tasks,threads,command,handover,"
    "javascript-tasks,javascript-handover,mutex-64"
)
PARTS = {
    "compare": (
        f"compare --curve --peers etcd,redis --workloads {','.join(WORKLOADS)} --seconds 1.5",
        "--rounds 1 --seconds 0.5",
    ),
    "interfaces": (f"interfaces --rows {ROWS} --rounds 3", "--rounds 1"),
    "failover": ("failover --fault kill,cut --kills 7 --full 10", "--kills 1 --full 1"),
    "turnover": (
        "turnover --peers etcd,zookeeper --locks 1e6 --seconds 20",
        "--locks 2e4 --seconds 1",
    ),
    "turnover-large": ("turnover --locks 1e7 --seconds 30", "--locks 4e4 --seconds 1"),
}
"""Each part's arguments, and those that override them in a quick run."""
PLOTTED = ("compare", "failover")


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("parts", nargs="*", choices=PARTS, metavar="PART", help=f"{', '.join(PARTS)}; or all")
    add("--into", type=Path, metavar="FOLDER", help="for results and plots; spares the manual")
    add("--quick", action="store_true", help="a smoke test at tiny sizes; needs --into")


def run(options: argparse.Namespace) -> int:
    if options.quick and not options.into:
        raise UsageError("--quick needs --into, because its figures must not reach the manual")
    folder = (options.into or RESULTS).absolute()
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise UsageError(f"{folder}: {error.strerror}") from error
    files = {part: folder / f"{part}.json" for part in PARTS}
    chosen = options.parts or list(PARTS)
    # Up front, so that not even an interrupted run mixes new results with old ones.
    for part in chosen:
        files[part].unlink(missing_ok=True)
    for part in chosen:
        measure(part, files[part], quick=options.quick)
    if missing := [part for part, file in files.items() if not file.exists()]:
        print(f"page: still to be measured: {' '.join(missing)}", file=sys.stderr)
        return int(any(part in missing for part in chosen))
    plots = ["--into", str(folder)] if options.into else []
    code = python("bench", "plot", *(str(files[part]) for part in PLOTTED), *plots)
    return code if code or options.into else python("docs.generate")


def measure(part: str, file: Path, *, quick: bool) -> None:
    """Run a part. If it fails, whatever it has saved stays in PART.unfinished.json."""
    full, smaller = PARTS[part]
    arguments = [*full.split(), *(smaller.split() if quick else ())]
    unfinished, began = file.with_suffix(".unfinished.json"), time.monotonic()
    print(f"$ python -m bench {' '.join(arguments)}", flush=True)
    code = python("bench", *arguments, "--json", str(unfinished))
    if not code:
        unfinished.replace(file)
    print(f"{part} {'FAILED after' if code else 'took'} {time.monotonic() - began:.0f} s\n")


def python(module: str, *arguments: str) -> int:
    """Run a module in a process of its own: `failover` moves into a network namespace."""
    return subprocess.call([*DIE_WITH_PARENT, sys.executable, "-m", module, *arguments], cwd=ROOT)
