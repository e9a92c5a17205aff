"""Check histories of lock operations for linearizability.

Exit codes: 0 passed; 1 a violation, or the search was undecided; 2 a file is invalid or empty.
"""

import argparse
import sys
from pathlib import Path

from tests.verification.linearizability import HistoryError, Limits, check_history, read_history
from tests.verification.linearizability.check import EMPTY


def main() -> int:
    """Check the histories that the command line names. Return the exit code."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.verification.linearizability", description=__doc__
    )
    parser.add_argument(
        "files", nargs="+", type=Path, metavar="FILE", help="a history, as JSON lines"
    )
    parser.add_argument(
        "--seconds",
        type=float,
        default=60.0,
        help="time limit for the search of each group of linked names (default: 60)",
    )
    options = parser.parse_args()
    failed = 0
    for file in options.files:
        try:
            report = check_history(read_history(file), Limits(seconds_max=options.seconds))
        except (HistoryError, OSError) as error:
            print(f"{file}: {error}", file=sys.stderr)
            return 2
        if report.empty:
            print(f"{file}: {EMPTY}", file=sys.stderr)
            return 2
        print(f"{file}: {report}")
        failed += not report.passed
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
