"""`python -m bench compiled`: what the compiled build gives, beside the files as they are, in short turns.

Only the nodes differ. `make compiled-bench` makes that build anew if the source has changed, and then runs this.
"""

import argparse
import os
import subprocess
import sys
import sysconfig
from collections.abc import Mapping
from pathlib import Path

from bench import pairs
from bench.against import ROOT, running

HELP = "what the compiled build gives"
VENV = ROOT / ".venv-compiled"


def build_of(variables: Mapping[str, str]) -> str:
    """Return which build a node runs that is started with these variables."""
    ask = "from raftlock.server.build import build_name; print(build_name())"
    said = subprocess.check_output([sys.executable, "-c", ask], env={**os.environ, **variables})
    return said.decode().strip()


def run(options: argparse.Namespace) -> int:
    """Measure, print the table, and write JSON. Return 1 if an answer was refused or wrong, 2 without the build."""
    installed = Path(sysconfig.get_path("platlib", "venv", {"platbase": str(VENV)}))
    sides = {"compiled": running(installed), "plain": running(ROOT)}
    # Where nothing is installed the nodes would take the source, and the two sides be the same.
    if build_of(sides["compiled"]) != "compiled":
        print(f"{VENV} holds no compiled build: `make compiled` makes it", file=sys.stderr)
        return 2
    return pairs.report(sides, options)


def add_options(parser: argparse.ArgumentParser) -> None:
    """Declare the command's options."""
    pairs.add_options(parser, rounds=4, slices=10)
