"""Inject faults into a real cluster, and check what its clients were told.

Other modes, each with its own --help:
  python jepsen-style abuse      run normal clients beside misbehaving ones
  python jepsen-style audit      compare the audit log with the clients' own records
  python jepsen-style known-bad  check that this harness detects known bugs

Exit codes: 0 every check passed; 1 a check failed; 77 this machine cannot run the test.
"""

import argparse
import atexit
import os
import secrets
import shutil
import sys
import tempfile
from pathlib import Path

from bench.harness import namespaces
from chaos import known_bad, languages, large_table
from chaos.abuse import command as abuse
from chaos.audit import command as audit
from chaos.conductor import Conductor, Options
from tests.verification.mutants.bugs import BUGS

EXIT_CANNOT = 77
DRIVERS = "_RAFTLOCK_CHAOS_DRIVERS"
"""Passes their temporary folder on to the program in the namespace. It is no setting."""
MODES = {"abuse": abuse.main, "audit": audit.main, "known-bad": known_bad.main}


def _arguments() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python jepsen-style",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--minutes", type=float, default=2.5, help="how long to inject faults (default: 2.5)"
    )
    parser.add_argument("--seed", type=int, help="seed for the fault schedule (default: random)")
    parser.add_argument(
        "--nodes", type=int, default=3, choices=(3, 5), help="cluster size (default: 3)"
    )
    parser.add_argument(
        "--shards",
        type=int,
        default=1,
        choices=(1, 2, 3),
        help="run a set of this many clusters, each with --nodes nodes (default: 1)",
    )
    parser.add_argument("--workers", type=int, default=2, help="client processes (default: 2)")
    parser.add_argument("--clients", type=int, default=5, help="clients per process (default: 5)")
    parser.add_argument(
        "--only",
        action="append",
        default=[],
        metavar="FAULT",
        help="inject only this fault; may be repeated",
    )
    parser.add_argument(
        "--proxies",
        action="store_true",
        help="use TCP proxies on loopback instead of network namespaces",
    )
    parser.add_argument(
        "--large-table",
        action="store_true",
        help=f"hold {large_table.LOCKS:,} additional locks, and save snapshots every few seconds",
    )
    parser.add_argument(
        "--planted",
        metavar="BUG",
        default="",
        choices=["", *BUGS],
        help="plant this bug in the nodes and clients; for the names, run python -m tests.verification.mutants --list",
    )
    parser.add_argument(
        "--folder",
        type=Path,
        help="empty directory for the results and logs (default: a new temporary one)",
    )
    return parser


def _drivers() -> Path:
    """Build the clients' drivers once, before this program starts again in a namespace without a network."""
    is_built = DRIVERS in os.environ
    if not is_built:
        os.environ[DRIVERS] = tempfile.mkdtemp(prefix="raftlock-drivers-")
    folder = Path(os.environ[DRIVERS])
    atexit.register(shutil.rmtree, folder)
    if not is_built:
        languages.build(folder)
    return folder


def main() -> int:
    """Read the command line and run. Return the exit code."""
    if len(sys.argv) > 1 and sys.argv[1] in MODES:
        return MODES[sys.argv[1]](sys.argv[2:])
    parser = _arguments()
    options = parser.parse_args()
    if options.large_table and options.shards > 1:
        parser.error("--large-table checks one cluster's table, so it cannot be used with --shards")
    proxies, drivers = options.proxies, _drivers()
    if not proxies and (why := namespaces.enter()):
        print(f"no network namespaces: {why}; using TCP proxies between the nodes instead")
        proxies = True
    folder = options.folder or Path(tempfile.mkdtemp(prefix="raftlock-chaos-"))
    folder.mkdir(parents=True, exist_ok=True)
    if any(folder.iterdir()):
        parser.error(f"--folder: {folder} is not empty")
    seed = secrets.randbelow(1 << 32) if options.seed is None else options.seed
    print(f"seed {seed}: SEED={seed} repeats the schedule; results are in {folder}")
    try:
        conductor = Conductor(
            Options(
                seed=seed,
                seconds=options.minutes * 60,
                nodes=options.nodes,
                shards=options.shards,
                workers=options.workers,
                clients=options.clients,
                folder=folder.resolve(),
                drivers=drivers,
                only=tuple(options.only),
                proxies=proxies,
                planted=options.planted,
                large_table=options.large_table,
            )
        )
    except OSError as error:
        print(f"this machine has no loopback addresses for proxies: {error}")
        return EXIT_CANNOT
    passed = conductor.run()
    print(f"report: {folder / 'report.html'}")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
